//! A dynamic shovel. It connects to both ends, declares what is missing, and moves messages until it is asked
//! to stop or has completed its work.

mod access;
mod addresses;
mod cursor;
pub(crate) mod definition;
mod ends;
mod position;
mod probe;
mod protocol;
mod rules;

use std::time::Duration;

use serde_json::{Map, Value};
use tokio::time::Instant;
use warren_broker::admin::{Admin, AdminError};
pub(crate) use warren_broker::interfaces::links::SHOVEL as COMPONENT;

use self::addresses::Attachment;
use self::definition::{Definition, Destination, Source};
use self::position::Position;
use self::probe::Probe;
use self::protocol::{Protocol, ShovelEnd};
use self::rules::{Countdown, ShovelRules, shovelled_entry};
use crate::client::ClientError;
use crate::cluster::{Cluster, Identity};
use crate::login::LocalEnd;
use crate::pump::{self, Exit, LinkContext, Side};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::records::{Id, Records};
use crate::status::Status;
use crate::uri::AmqpUri;

/// The delay before another attempt to delete a finished shovel.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a shovel that disconnects waits for its position to be stored.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the ends of a shovel that depend on its owner's permissions, or a message for an unsupported address.
pub(crate) fn local_ends(admin: &dyn Admin, value: &Value) -> Result<Vec<LocalEnd>, String> {
    Definition::parse(value).map_or(Ok(Vec::new()), |definition| access::local_ends(admin, &definition))
}

/// Returns the fields of the status report that describe the shovel's definition.
pub(crate) fn static_fields(vhost: &str, name: &str, value: &Value) -> Map<String, Value> {
    let mut static_fields = Map::new();
    let mut put = |key: &str, value: &Value| drop(static_fields.insert(key.to_owned(), value.clone()));
    put("name", &name.into());
    put("vhost", &vhost.into());
    put("type", &"dynamic".into());
    for side in ["src", "dest"] {
        let protocol = value.get(format!("{side}-protocol"));
        put(&format!("{side}_protocol"), protocol.unwrap_or(&"amqp091".into()));
        for end in ["queue", "exchange", "exchange-key", "address"] {
            if let Some(value) = value.get(format!("{side}-{end}")) {
                put(&format!("{side}_{}", end.replace('-', "_")), value);
            }
        }
    }
    static_fields
}

/// A shovel to run.
pub(crate) struct Shovel {
    pub(crate) id: Id,
    /// Differs from that of a deleted shovel with the same id.
    pub(crate) generation: u64,
    pub(crate) identity: Identity,
    pub(crate) vhost: String,
    pub(crate) name: String,
    /// The parameter's stored value.
    pub(crate) value: String,
    pub(crate) definition: Definition,
}

impl Shovel {
    /// Runs the shovel until it is asked to stop. Removes its parameter when it has completed its work.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Status, mut context: LinkContext) {
        let mut count = Countdown::default();
        let mut position =
            Position::load(cluster, &self.definition, self.id.clone(), self.generation, &self.identity.vhost);
        let until = self
            .definition
            .delete_after_s
            .and_then(|seconds| Instant::now().checked_add(Duration::from_secs(seconds)));
        let delay = Duration::from_secs(self.definition.reconnect_delay_s);
        let mut reconnect = Reconnect::new(delay);
        loop {
            let outcome =
                self.run_once(cluster, status, &mut context, &mut count, &mut position, until).await;
            match outcome {
                AttemptOutcome::Stopped => return,
                AttemptOutcome::Finished => return self.delete(cluster, status, &context).await,
                AttemptOutcome::Failed { was_stable, reason } => {
                    status.set_failed(&reason);
                    reconnect.record_failure(was_stable, &self.identity, &reason);
                }
            }
            if !wait_to_reconnect(&mut reconnect, &context.stop).await {
                return;
            }
        }
    }

    /// Removes the parameter of a finished shovel. A stopping shovel tries once too, or it would run again.
    async fn delete(&self, cluster: &Cluster, status: &Status, context: &LinkContext) {
        let (vhost, name) = (self.vhost.as_str(), self.name.as_str());
        tracing::info!(vhost, name, "shovel finished; deleting it");
        while let Err(error) = self.clear_own_parameter(cluster.admin.as_ref()).await {
            status.set_failed(&format!("failed to delete the finished shovel: {error}"));
            if context.stop.run_until_cancelled(tokio::time::sleep(DELETE_RETRY_DELAY)).await.is_none() {
                return;
            }
        }
    }

    /// Keeps a parameter that has been changed or created again, which the supervisor may not have noticed yet.
    async fn clear_own_parameter(&self, admin: &dyn Admin) -> Result<(), AdminError> {
        admin.linearize().await?;
        let (vhost, parameters) = (Some(self.vhost.as_str()), admin.parameters());
        let is_unchanged = parameters.iter().any(|one| {
            one.component == COMPONENT
                && one.vhost.as_deref() == vhost
                && one.name == self.name
                && one.value == self.value
        });
        if is_unchanged && Records::read(&parameters).generation(&self.id) == self.generation {
            admin.clear_parameter(vhost, COMPONENT, &self.name).await?;
        }
        Ok(())
    }

    async fn run_once(
        &self,
        cluster: &Cluster,
        status: &Status,
        context: &mut LinkContext,
        count: &mut Countdown,
        position: &mut Position<'_>,
        until: Option<Instant>,
    ) -> AttemptOutcome {
        status.set_starting();
        let definition = &self.definition;
        let opening = self.open(cluster, status, count, position);
        let opened = match context.stop.run_until_cancelled(opening).await {
            None => return AttemptOutcome::Stopped,
            Some(Err((side, error))) => return AttemptOutcome::failed(None, side, &error),
            Some(Ok(opened)) => opened,
        };
        let ConnectedEnds { mut source, mut destination, queue, uris } = opened;
        let mut ends = Map::new();
        ends.insert("src_uri".to_owned(), uris.0.as_str().into());
        ends.insert("dest_uri".to_owned(), uris.1.as_str().into());
        status.set_running(ends);
        let names = (self.vhost.as_str(), self.name.as_str());
        let shovelled_entry =
            shovelled_entry(&cluster.admin.cluster_identity(), names, (&uris.0, &uris.1), definition);
        let mut rules = ShovelRules::new(definition, count, queue, shovelled_entry, until);
        let since = Instant::now();
        let both = (&mut source, &mut destination);
        let exit = tokio::select! {
            exit = pump::run(both, definition.ack_mode, &mut rules, status, context) => exit,
            never = position.save_continuously() => match never {},
        };
        if !context.lease.is_valid() {
            return AttemptOutcome::Stopped;
        }
        if !context.is_deleted() {
            // A failure only causes duplicates.
            drop(tokio::time::timeout(SAVE_TIMEOUT, position.save()).await);
        }
        tokio::join!(source.close(), destination.close());
        match exit {
            Exit::Finished => AttemptOutcome::Finished,
            Exit::Stopped => AttemptOutcome::Stopped,
            Exit::Failed(side, error) => AttemptOutcome::failed(Some(since), side, &error),
        }
    }

    async fn open(
        &self,
        cluster: &Cluster,
        status: &Status,
        count: &mut Countdown,
        position: &mut Position<'_>,
    ) -> Result<ConnectedEnds, (Side, ClientError)> {
        let destination = status.track_request(Side::Destination, self.open_destination(cluster)).await;
        let (destination, destination_uri) = destination.map_err(|error| (Side::Destination, error))?;
        let opening = async {
            let probe = Probe { cluster, identity: &self.identity, definition: &self.definition };
            // This precedes the shovel's own connection, because the broker may allow only one.
            let missing = Box::pin(position.find_missing_marker(&probe)).await?;
            let mut opened = self.open_source(cluster, count, position).await;
            if opened.as_ref().is_err_and(|error| position.forget_if_refused(error)) {
                opened = self.open_source(cluster, count, position).await;
            }
            let (mut source, queue, uri) = opened?;
            // A shovel that has nothing left to move has no consumer.
            if count.remaining() != Some(0) {
                Box::pin(position.start(&mut source, &probe, missing)).await?;
            }
            Ok((source, queue, uri))
        };
        let source = status.track_request(Side::Source, opening).await;
        let (source, queue, source_uri) = match source {
            Ok(opened) => opened,
            Err(error) => {
                destination.close().await;
                return Err((Side::Source, error));
            }
        };
        let uris = (source_uri.to_string(), destination_uri.to_string());
        Ok(ConnectedEnds { source, destination, queue, uris })
    }

    async fn open_destination(&self, cluster: &Cluster) -> Result<(ShovelEnd, &AmqpUri), ClientError> {
        let definition = &self.definition;
        if let Destination::Address(address) = &definition.destination {
            let attachment = Attachment::destination(definition, &self.name, address);
            let (end, uri) = attachment.open(cluster, &self.identity).await?;
            return Ok((ShovelEnd::new(Protocol::Amqp10(Box::new(end))), uri));
        }
        let (connection, uri) = cluster.connect(&definition.destination_uris, &self.identity).await?;
        Ok((
            ShovelEnd::new(Protocol::Amqp091(Box::new(
                ends::open_destination(definition, connection).await?,
            ))),
            uri,
        ))
    }

    /// Also returns the name or the address of the queue that the shovel consumes from.
    async fn open_source(
        &self,
        cluster: &Cluster,
        count: &mut Countdown,
        position: &mut Position<'_>,
    ) -> Result<(ShovelEnd, String, &AmqpUri), ClientError> {
        let definition = &self.definition;
        if let Source::Address(address) = &definition.source {
            let needed = count.remaining().or(definition.delete_after.messages());
            let arguments = position.consumer_arguments().await?;
            let attachment = Attachment::source(
                definition,
                &self.name,
                address,
                definition.prefetch_for(needed),
                &arguments,
                position.has_read_stream(),
            );
            let (end, uri) = attachment.open(cluster, &self.identity).await?;
            count.initialize(definition.delete_after, 0);
            return Ok((ShovelEnd::new(Protocol::Amqp10(Box::new(end))), address.clone(), uri));
        }
        let (connection, uri) = cluster.connect(&definition.source_uris, &self.identity).await?;
        let (end, queue) = ends::open_source(definition, connection, count, position).await?;
        Ok((ShovelEnd::new(Protocol::Amqp091(Box::new(end))), queue, uri))
    }
}

/// The two connected ends of a shovel, ready to move messages.
struct ConnectedEnds {
    source: ShovelEnd,
    destination: ShovelEnd,
    queue: String,
    uris: (String, String),
}
