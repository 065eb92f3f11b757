//! Migration: moves the queues of another broker (the old broker) to this cluster while clients use both.
//!
//! Each queue has a link of its own, defined by a parameter with the queue's name. One global parameter holds the
//! old broker's address and the mode. A cluster runs at most one migration at a time. Streams are copied by
//! links of another kind, in `stream`.

mod demand;
mod follow;
mod imported;
mod old_queue;
mod replies;
mod rollback;
mod stream;
mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use futures_util::stream::iter;
use serde_json::{Map, Value, json};
use warren_broker::admin::{Admin, AdminError, ParameterRecord};
use warren_broker::{AWAITS_BACKLOG, BacklogQueue, LinkedQueue};

pub use self::imported::{fingerprint, imported, record_imported};
pub use self::replies::REPLY_QUEUE_PREFIX;
pub(crate) use self::replies::ReplyLink;
pub use self::stream::{
    COPY_REFERENCE, NO_STREAM_ADDRESS, References, StreamOptions, Tracking, link_stream, set_stream_options,
};
pub(crate) use self::stream::{StreamLink, stream_links};
use crate::cluster::Cluster;
use crate::pump::LinkContext;
use crate::status::Status;
use crate::uri::{AmqpUri, Endpoint, without_credentials};

/// The global parameter that describes the migration. Listings and exports hide it.
const MIGRATION_PARAMETER: &str = "internal_migration";
/// Maximum number of concurrent parameter writes.
const CONCURRENT_WRITES: usize = 64;
/// Delay before a link reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// How often a link checks whether its deleted queue has been declared again.
const LOCAL_QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The direction in which the links move messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Messages move to this cluster when its consumers need them.
    Follow,
    /// All messages move to this cluster.
    Drain,
    /// All messages move back to the old broker.
    Return,
}

impl Mode {
    /// The mode's name in the HTTP API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Follow => "following",
            Self::Drain => "finishing",
            Self::Return => "returning",
        }
    }

    /// Parses a mode from its name in the HTTP API.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Follow, Self::Drain, Self::Return].into_iter().find(|mode| mode.name() == name)
    }
}

/// A migration in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Migration {
    /// The old broker's URI, including the password.
    pub uri: String,
    /// The URL of the old broker's HTTP API, which `warren migrate` queries. If empty, the default URL is
    /// used.
    pub http: String,
    /// The current mode.
    pub mode: Mode,
    /// How streams are read.
    pub streams: StreamOptions,
}

impl Migration {
    /// The migration in progress, if any.
    #[must_use]
    pub fn current(parameters: &[ParameterRecord]) -> Option<Self> {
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
            uri: text("uri")?.to_owned(),
            http: optional("http"),
            mode: Mode::named(text("mode")?)?,
            streams,
        })
    }

    fn record(&self) -> ParameterRecord {
        let value = json!({
            "uri": self.uri, "http": self.http, "mode": self.mode.name(),
            "stream_address": self.streams.address, "filter_property": self.streams.filter_property,
        })
        .to_string();
        ParameterRecord { vhost: None, component: String::new(), name: MIGRATION_PARAMETER.to_owned(), value }
    }

    /// The old broker's URI without its credentials.
    #[must_use]
    pub fn redacted_uri(&self) -> String {
        without_credentials(&self.uri)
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
pub fn queues(parameters: &[ParameterRecord]) -> Vec<(String, String, bool)> {
    let of_queues = parameters.iter().filter(|one| one.component == AWAITS_BACKLOG);
    of_queues.filter_map(|one| Some((one.vhost.clone()?, one.name.clone(), one.value == "true"))).collect()
}

/// Parses the old broker's URI.
///
/// # Errors
/// Returns an error message if the URI is invalid, or if it has no host and therefore refers to this cluster.
pub fn parse_uri(uri: &str) -> Result<AmqpUri, String> {
    let parsed = AmqpUri::parse(uri).map_err(|error| error.to_string())?;
    if parsed.endpoint == Endpoint::Local {
        return Err("the URI has no host, and this cluster cannot migrate to itself".to_owned());
    }
    Ok(parsed)
}

/// Starts a migration and links these queues.
///
/// # Errors
/// Returns an [`AdminError`] if a write fails. The migration may then have started with only some of the
/// queues. Call [`link`] to add the rest.
pub async fn begin(
    admin: &dyn Admin,
    uri: &str,
    http: &str,
    queues: &[(String, String)],
) -> Result<(), AdminError> {
    // An earlier release may have ended a migration without removing its fingerprints and stream links.
    imported::clear(admin).await?;
    stream::clear(admin).await?;
    // Write the migration record first. Without it, a linked queue would hold messages back with no status to
    // show why.
    let migration = Migration {
        uri: uri.to_owned(),
        http: http.to_owned(),
        mode: Mode::Follow,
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
pub async fn link(admin: &dyn Admin, new: &[(String, String)]) -> Result<(), AdminError> {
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
pub async fn set_mode(admin: &dyn Admin, mode: Mode) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    let migration = Migration::current(&parameters).ok_or(AdminError::NotFound)?;
    let was_returning = migration.mode == Mode::Return;
    admin.set_parameter(Migration { mode, ..migration }.record()).await?;
    let should_wait = mode != Mode::Return;
    if should_wait && !was_returning {
        // Queues that the operator has released stay released.
        return Ok(());
    }
    let changed = queues(&parameters).into_iter().filter(|(.., waits)| *waits != should_wait);
    set_all(admin, changed.map(|(vhost, queue, _)| queue_record(&vhost, &queue, should_wait)).collect()).await
}

/// Sets parameters concurrently, because a broker may have very many queues.
async fn set_all(admin: &dyn Admin, records: Vec<ParameterRecord>) -> Result<(), AdminError> {
    let set = |record| async { admin.set_parameter(record).await.map(drop) };
    iter(records.into_iter().map(Ok)).try_for_each_concurrent(CONCURRENT_WRITES, set).await
}

/// Stops holding back the messages that are published to a local queue. They may then overtake the old
/// broker's backlog.
///
/// # Errors
/// Returns [`AdminError::NotFound`] if the queue is not linked, or another [`AdminError`] if the write fails.
pub async fn release(admin: &dyn Admin, vhost: &str, queue: &str) -> Result<(), AdminError> {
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
pub async fn end(admin: &dyn Admin) -> Result<(), AdminError> {
    let parameters = admin.parameters();
    let linked = iter(queues(&parameters).into_iter().map(Ok));
    linked
        .try_for_each_concurrent(CONCURRENT_WRITES, |(vhost, queue, _)| async move {
            admin.clear_parameter(Some(&vhost), AWAITS_BACKLOG, &queue).await
        })
        .await?;
    stream::clear(admin).await?;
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
    uri: String,
    mode: Mode,
}

/// The queue links of the migration in progress.
pub(crate) fn links(parameters: &[ParameterRecord]) -> Vec<QueueLink> {
    let Some(Migration { uri, mode, .. }) = Migration::current(parameters) else { return Vec::new() };
    let link = |(vhost, queue, _)| QueueLink { vhost, queue, uri: uri.clone(), mode };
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
    pub(crate) fn restart_key(&self) -> (&str, bool) {
        (&self.uri, self.mode == Mode::Return)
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
        Migration { uri: "amqp://u:secret@old/v".to_owned(), http: "http://old:1".to_owned(), mode, streams }
    }

    #[test]
    fn a_record_round_trips_and_reports_contain_no_password() {
        let migration = migration(Mode::Drain);
        let records = [migration.record(), queue_record("v", "q", true)];
        assert_eq!(Migration::current(&records), Some(migration.clone()));
        assert!(!migration.redacted_uri().contains("secret"));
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
        assert!(parse_uri("amqp:///v").is_err());
        assert!(parse_uri("amqp://old").is_ok());
    }
}
