//! Migration: moves the queues of another broker (the old broker) to this cluster while clients use both.
//!
//! Each queue has a link of its own, defined by a parameter with the queue's name. One global parameter holds the
//! old broker's address and the mode. A cluster runs at most one migration at a time. Streams are copied by
//! links of another kind, in `stream`.

mod comparison;
pub(crate) mod control;
mod counter;
mod demand;
mod dual;
mod follow;
mod imported;
mod mixed_end;
mod old_queue;
mod replies;
mod retained;
mod rollback;
mod stream;
mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::stream::iter;
use serde_json::{Map, Value, json};
use warren_api::MigrationStreamOptions as StreamOptions;
use warren_api::migrate::{Mode, fingerprint, parse_address};
use warren_broker::admin::{AdminError, Operator, ParameterRecord};
use warren_broker::{AWAITS_BACKLOG, BacklogQueue, LinkLimits, LinkedQueue};
use warren_types::MIGRATION_PARAMETER;

pub(crate) use self::replies::ReplyLink;
pub(crate) use self::retained::{RetainedLink, retained_links};
pub(crate) use self::stream::{StreamLink, stream_links};
use crate::client::{ClientError, Stream, dial};
use crate::cluster::Cluster;
use crate::pump::LinkContext;
use crate::status::Status;
use crate::uri::{AmqpUri, Endpoint, parse_migration_source, without_credentials};

/// Maximum number of concurrent parameter writes.
const CONCURRENT_WRITES: usize = 64;
/// Delay before a link reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// How often a link checks whether its deleted queue has been declared again.
const LOCAL_QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A migration in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Migration {
    /// Distinguishes this migration's counts from those of earlier ones.
    pub(crate) id: u64,
    /// The old broker's URI, including the password.
    pub(crate) uri: String,
    /// The URL of the old broker's HTTP API, which `warren migrate` queries. If empty, the default URL is
    /// used.
    pub(crate) http: String,
    /// The current mode.
    pub(crate) mode: Mode,
    /// Whether a rollback converts AMQP 1.0 messages to AMQP 0-9-1.
    pub(crate) converts: bool,
    /// How streams are read.
    pub(crate) streams: StreamOptions,
}

impl Migration {
    /// The migration in progress, if any.
    #[must_use]
    pub(crate) fn current(parameters: &[ParameterRecord]) -> Option<Self> {
        Self::parse(
            &parameters.iter().find(|one| one.vhost.is_none() && one.name == MIGRATION_PARAMETER)?.value,
        )
    }

    fn parse(record: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(record).ok()?;
        let text = |key: &str| value.get(key).and_then(Value::as_str);
        let optional = |key: &str| text(key).unwrap_or_default().to_owned();
        let streams = StreamOptions {
            address: optional("stream_address"),
            filter_property: optional("filter_property"),
        };
        Some(Self {
            id: value.get("id").and_then(Value::as_u64).unwrap_or_default(),
            uri: text("uri")?.to_owned(),
            http: optional("http"),
            mode: Mode::named(text("mode")?)?,
            converts: value.get("converts") == Some(&Value::Bool(true)),
            streams,
        })
    }

    fn record(&self) -> ParameterRecord {
        let value = json!({
            "id": self.id, "uri": self.uri, "http": self.http, "mode": self.mode.name(), "converts": self.converts,
            "stream_address": self.streams.address, "filter_property": self.streams.filter_property,
        })
        .to_string();
        ParameterRecord { vhost: None, component: String::new(), name: MIGRATION_PARAMETER.to_owned(), value }
    }
}

fn queue_record(vhost: &str, queue: &str, waits: bool) -> ParameterRecord {
    ParameterRecord {
        vhost: Some(vhost.to_owned()),
        component: AWAITS_BACKLOG.to_owned(),
        name: queue.to_owned(),
        value: waits.to_string(),
    }
}

/// Returns the linked queues. Each entry has the virtual host, the queue's name, and whether locally
/// published messages wait behind the old broker's backlog.
#[must_use]
pub(crate) fn queues(parameters: &[ParameterRecord]) -> Vec<(String, String, bool)> {
    let of_queues = parameters.iter().filter(|one| one.component == AWAITS_BACKLOG);
    of_queues.filter_map(|one| Some((one.vhost.clone()?, one.name.clone(), one.value == "true"))).collect()
}

/// Connects to another listener of the old broker, with the TLS settings of its URI.
async fn dial_listener(
    uri: &AmqpUri,
    (host, port): (&str, u16),
    limits: &LinkLimits,
) -> Result<Box<dyn Stream>, ClientError> {
    let tls = match &uri.endpoint {
        Endpoint::Remote { tls, .. } => tls.as_ref(),
        Endpoint::Local => None,
    };
    dial(host, port, tls, Duration::from_millis(uri.connection_timeout_ms), limits).await
}

/// Starts a migration and links these queues.
///
/// # Errors
/// Returns an [`AdminError`] if a write fails. The migration may then have started with only some of the
/// queues. Call [`link`] to add the rest.
pub(crate) async fn begin(
    admin: &Operator,
    uri: &str,
    http: &str,
    queues: &[(String, String)],
) -> Result<(), AdminError> {
    // An earlier release may have ended a migration without removing its fingerprints and stream links.
    imported::clear(admin).await?;
    stream::clear(admin).await?;
    retained::clear(admin).await?;
    // Write the migration record first. Without it, a linked queue would hold messages back with no status to
    // show why.
    let migration = Migration {
        id: admin.revision(),
        uri: uri.to_owned(),
        http: http.to_owned(),
        mode: Mode::Follow,
        converts: false,
        streams: StreamOptions::default(),
    };
    admin.set_parameter(migration.record()).await?;
    link(admin, queues).await
}

/// Links more queues to the old broker's queues of the same names. The queues need not exist yet. Linking a
/// queue before declaring it ensures that it cannot expire between the two steps.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if a write
/// fails.
pub(crate) async fn link(admin: &Operator, new: &[(String, String)]) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    let migration = Migration::current(&parameters).ok_or(AdminError::NotFound)?;
    let linked: BTreeSet<_> = queues(&parameters).into_iter().map(|(vhost, name, _)| (vhost, name)).collect();
    let new = new.iter().filter(|queue| !linked.contains(*queue));
    let waits = migration.mode != Mode::Return;
    set_all(admin, new.map(|(vhost, queue)| queue_record(vhost, queue, waits)).collect()).await
}

/// Changes the migration's mode. While messages move back to the old broker, no local queue holds messages
/// back.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if no migration is in progress, or another [`AdminError`] if a write
/// fails.
pub(crate) async fn set_mode(admin: &Operator, mode: Mode, converts: bool) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    let migration = Migration::current(&parameters).ok_or(AdminError::NotFound)?;
    let was_returning = migration.mode == Mode::Return;
    admin.set_parameter(Migration { mode, converts, ..migration }.record()).await?;
    let should_wait = mode != Mode::Return;
    if should_wait && !was_returning {
        // Queues that the operator has released stay released.
        return Ok(());
    }
    let changed = queues(&parameters).into_iter().filter(|(.., waits)| *waits != should_wait);
    set_all(admin, changed.map(|(vhost, queue, _)| queue_record(&vhost, &queue, should_wait)).collect()).await
}

/// Sets parameters concurrently, because a broker may have very many queues.
async fn set_all(admin: &Operator, records: Vec<ParameterRecord>) -> Result<(), AdminError> {
    let set = |record| async { admin.set_parameter(record).await.map(drop) };
    iter(records.into_iter().map(Ok)).try_for_each_concurrent(CONCURRENT_WRITES, set).await
}

/// Stops holding back the messages that are published to a local queue. They may then overtake the old
/// broker's backlog.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if the queue is not linked, or another [`AdminError`] if the write fails.
pub(crate) async fn release(admin: &Operator, vhost: &str, queue: &str) -> Result<(), AdminError> {
    let linked = queues(&admin.parameters());
    if !linked.iter().any(|(linked_vhost, name, _)| linked_vhost == vhost && name == queue) {
        return Err(AdminError::NotFound);
    }
    admin.set_parameter(queue_record(vhost, queue, false)).await.map(drop)
}

/// Ends the migration. All of its links stop, and all held messages are released.
///
/// # Errors
/// Returns an [`AdminError`] if a write fails. The call is safe to retry.
pub(crate) async fn end(admin: &Operator) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    let linked = iter(queues(&parameters).into_iter().map(Ok));
    linked
        .try_for_each_concurrent(CONCURRENT_WRITES, |(vhost, queue, _)| async move {
            admin.clear_parameter(Some(&vhost), AWAITS_BACKLOG, &queue).await
        })
        .await?;
    stream::clear(admin).await?;
    retained::clear(admin).await?;
    // Remove the migration record after the queues, so that an interrupted call can be retried.
    if parameters.iter().any(|one| one.vhost.is_none() && one.name == MIGRATION_PARAMETER) {
        admin.clear_parameter(None, "", MIGRATION_PARAMETER).await?;
    }
    imported::clear(admin).await
}

/// The link that migrates one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueueLink {
    pub(crate) vhost: String,
    pub(crate) queue: String,
    migration: u64,
    uri: String,
    mode: Mode,
    converts: bool,
}

/// The queue links of the migration in progress.
pub(crate) fn links(parameters: &[ParameterRecord]) -> Vec<QueueLink> {
    let Some(Migration { id, uri, mode, converts, .. }) = Migration::current(parameters) else {
        return Vec::new();
    };
    let link =
        |(vhost, queue, _)| QueueLink { vhost, queue, migration: id, uri: uri.clone(), mode, converts };
    queues(parameters).into_iter().map(link).collect()
}

/// Returns the links that send replies back to the old broker. There is one for each virtual host with linked
/// queues, since requests may have moved from any of them.
pub(crate) fn reply_links(parameters: &[ParameterRecord]) -> Vec<ReplyLink> {
    let Some(Migration { uri, .. }) = Migration::current(parameters) else { return Vec::new() };
    let vhosts: BTreeSet<String> = queues(parameters).into_iter().map(|(vhost, ..)| vhost).collect();
    vhosts.into_iter().map(|vhost| ReplyLink { vhost, uri: uri.clone() }).collect()
}

impl QueueLink {
    /// The fields of the link's report that are known before it runs.
    pub(crate) fn static_fields(&self) -> Map<String, Value> {
        let static_fields = json!({
            "vhost": self.vhost,
            "queue": self.queue,
            "uri": without_credentials(&self.uri),
            "mode": self.mode.name(),
        });
        static_fields.as_object().cloned().unwrap_or_default()
    }

    /// Returns the values that restart the link when they change. Switching between following and draining
    /// must not restart it, because the old broker deletes an auto-delete queue and its messages if the link
    /// was its last consumer.
    pub(crate) fn restart_key(&self) -> (u64, &str, Option<bool>) {
        (self.migration, &self.uri, (self.mode == Mode::Return).then_some(self.converts))
    }

    /// The connection name. `warren migrate` distinguishes links from clients by its prefix.
    fn name(&self) -> String {
        format!("Migration of {}", self.queue)
    }

    /// Runs the link until it is stopped.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Arc<Status>, context: LinkContext) {
        let uri = match AmqpUri::parse(&self.uri) {
            // The queue's virtual host overrides the URI's.
            Ok(mut uri) => {
                uri.vhost = Some(self.vhost.clone());
                uri
            }
            Err(error) => {
                status.set_failed(&error.to_string());
                return context.stop.cancelled().await;
            }
        };
        match self.mode {
            Mode::Follow | Mode::Drain => follow::run(&self, &uri, cluster, status, context).await,
            Mode::Return => rollback::run(&self, &uri, cluster, status, context).await,
        }
    }
}

/// Waits until the linked queue exists on this cluster.
async fn wait_for_local_queue(local: &BacklogQueue, status: &Status) -> LinkedQueue {
    let mut is_reported = false;
    loop {
        if let Some(queue) = local.definition() {
            return queue;
        }
        if !std::mem::replace(&mut is_reported, true) {
            status.set_failed("the queue does not exist on this cluster");
        }
        tokio::time::sleep(LOCAL_QUEUE_POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn migration(mode: Mode) -> Migration {
        let streams = StreamOptions { address: "old:2".to_owned(), filter_property: "region".to_owned() };
        Migration {
            id: 7,
            uri: "amqp://u:secret@old/v".to_owned(),
            http: "http://old:1".to_owned(),
            mode,
            converts: true,
            streams,
        }
    }

    #[test]
    fn a_record_round_trips_and_reports_contain_no_password() {
        let migration = migration(Mode::Drain);
        let records = [migration.record(), queue_record("v", "q", true)];
        assert_eq!(Migration::current(&records), Some(migration.clone()));
        assert!(!without_credentials(&migration.uri).contains("secret"));
        let found = links(&records);
        assert_eq!((found[0].queue.as_str(), found[0].mode), ("q", Mode::Drain));
        assert!(!Value::Object(found[0].static_fields()).to_string().contains("secret"));
        assert!(links(&records[1..]).is_empty());
    }

    #[test]
    fn only_a_change_of_direction_restarts_a_link() {
        let link = |mode| links(&[migration(mode).record(), queue_record("v", "q", true)]).remove(0);
        assert_eq!(link(Mode::Follow).restart_key(), link(Mode::Drain).restart_key());
        assert_ne!(link(Mode::Follow).restart_key(), link(Mode::Return).restart_key());
    }

    #[test]
    fn a_cluster_cannot_migrate_to_itself() {
        assert!(parse_migration_source("amqp:///v").is_err());
        assert!(parse_migration_source("amqp://old").is_ok());
    }
}
