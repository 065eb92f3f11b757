//! A dynamic shovel. It connects to both ends, declares what is missing, and moves messages until it is asked
//! to stop or has completed its work.

mod access;
mod addresses;
mod countdown;
mod cursor;
pub(crate) mod definition;
mod ends;
mod exchange_queue;
mod parking;
mod position;
mod probe;
mod protocol;
mod queue_length;
mod rules;
mod source;

use std::time::Duration;

use serde_json::{Map, Value};
use warren_amqp10::address::Address;
use warren_broker::admin::{AdminError, Operator, ParameterRecord};
pub(crate) use warren_broker::interfaces::links::SHOVEL as COMPONENT;
use warren_types::Feature;

use self::addresses::Attachment;
use self::countdown::{Countdown, CountdownStore};
use self::definition::{Definition, Destination, Source};
use self::parking::{Parking, Routing};
use self::position::Position;
use self::protocol::{Protocol, ShovelEnd};
use self::rules::{ShovelRules, shovelled_entry};
use self::source::ConnectedSource;
use crate::claim::Claim;
use crate::client::ClientError;
use crate::cluster::{Cluster, Identity, is_enabled};
use crate::login::LocalEnd;
use crate::pump::{self, AckMode, Ends, LinkContext, LinkEnd as _, Reopener, Side};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::records::{Id, Records};
use crate::status::Status;
use crate::uri::{AmqpUri, Endpoint};

/// The virtual host to use if a shovel's URI does not specify one.
pub(crate) const DEFAULT_VHOST: &str = "/";
/// The delay before another attempt to delete a finished shovel.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a shovel that disconnects waits for its position and its count to be stored.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the ends of a shovel that depend on its owner's permissions, or a message for an unsupported address or key.
pub(crate) fn local_ends(admin: &Operator, value: &Value) -> Result<Vec<LocalEnd>, String> {
    if value.get("src-temporary-queue").is_some() && !is_enabled(admin, Feature::ShovelQueues) {
        return Err(
            "src-temporary-queue needs a finished upgrade; until then, the queue is temporary anyway"
                .to_owned(),
        );
    }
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
    if let Some(definition) = Definition::parse(value) {
        let source = common_vhost(&definition.source_uris, matches!(definition.source, Source::Address(_)));
        let is_amqp10 = matches!(definition.destination, Destination::Address(_));
        for (key, vhost) in
            [("src_vhost", source), ("dest_vhost", common_vhost(&definition.destination_uris, is_amqp10))]
        {
            vhost.into_iter().for_each(|vhost| put(key, &vhost.into()));
        }
    }
    static_fields
}

/// Returns the virtual host of an end if all of its URIs agree. Another AMQP 1.0 broker chooses its own default.
fn common_vhost(uris: &[AmqpUri], is_amqp10: bool) -> Option<&str> {
    let mut vhosts = uris.iter().map(|uri| {
        uri.vhost.as_deref().or((!is_amqp10 || uri.endpoint == Endpoint::Local).then_some(DEFAULT_VHOST))
    });
    let first = vhosts.next()?;
    first.filter(|_| vhosts.all(|other| other == first))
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

/// The state of a shovel that survives reconnects.
struct Progress<'a> {
    count: Countdown,
    count_store: CountdownStore<'a>,
    position: Position<'a>,
    routing: Routing,
}

impl Shovel {
    /// Runs the shovel until it is asked to stop. Removes its parameter when it has completed its work.
    pub(crate) async fn run(&self, cluster: &Cluster, status: &Status, mut context: LinkContext) {
        if self.run_attempts(cluster, status, &mut context).await {
            self.delete(cluster, status, &context).await;
        }
    }

    /// Returns the queue that the shovel needs on its source, if any.
    pub(crate) fn claims(&self, cluster: &Cluster) -> Vec<Claim> {
        exchange_queue::claims(self, cluster)
    }

    /// Returns whether the shovel has completed its work.
    async fn run_attempts(&self, cluster: &Cluster, status: &Status, context: &mut LinkContext) -> bool {
        let (count_store, count) = CountdownStore::load(self, cluster);
        let has_count = count.remaining().is_some();
        let position = Position::load(
            cluster,
            &self.definition,
            self.id.clone(),
            self.generation,
            &self.identity.vhost,
            has_count,
        );
        let mut progress = Progress { count, count_store, position, routing: Routing::default() };
        let mut reconnect = Reconnect::new(self.reconnect_delay());
        loop {
            match Box::pin(self.run_once(cluster, status, context, &mut progress)).await {
                None => continue,
                Some(AttemptOutcome::Stopped) => return false,
                Some(AttemptOutcome::Finished) => return true,
                Some(AttemptOutcome::Failed { was_stable, reason }) => {
                    status.set_failed(&reason);
                    reconnect.record_failure(was_stable, &self.identity, &reason);
                }
            }
            if !wait_to_reconnect(&mut reconnect, &context.stop).await {
                return false;
            }
        }
    }

    fn reconnect_delay(&self) -> Duration {
        Duration::from_secs(self.definition.reconnect_delay_s)
    }

    fn is_defined_by(&self, parameter: &ParameterRecord) -> bool {
        parameter.component == COMPONENT
            && parameter.vhost.as_ref() == Some(&self.vhost)
            && parameter.name == self.name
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
    async fn clear_own_parameter(&self, admin: &Operator) -> Result<(), AdminError> {
        admin.linearize().await?;
        let (vhost, parameters) = (Some(self.vhost.as_str()), admin.parameters());
        let is_unchanged = parameters.iter().any(|one| self.is_defined_by(one) && one.value == self.value);
        if is_unchanged && Records::read(&parameters).generation(&self.id) == self.generation {
            admin.clear_parameter(vhost, COMPONENT, &self.name).await?;
        }
        Ok(())
    }

    /// Returns `None` if the shovel has to connect again at once, without having failed.
    async fn run_once(
        &self,
        cluster: &Cluster,
        status: &Status,
        context: &mut LinkContext,
        Progress { count, count_store, position, routing }: &mut Progress<'_>,
    ) -> Option<AttemptOutcome> {
        status.set_starting();
        let definition = &self.definition;
        let opening = self.open(cluster, status, count, position);
        let (source, destination, destination_uri) = match context.open(opening).await {
            None => return Some(AttemptOutcome::Stopped),
            Some(Err((side, error))) => return Some(AttemptOutcome::failed(None, side, &error)),
            Some(Ok(opened)) => opened,
        };
        let ConnectedSource { end: source, uri, window, queue, exchange_queue } = source;
        let uris = (uri.to_string(), destination_uri.to_string());
        let mut fields = Map::new();
        fields.insert("src_uri".to_owned(), uris.0.as_str().into());
        fields.insert("dest_uri".to_owned(), uris.1.as_str().into());
        status.set_running(fields);
        let names = (self.vhost.as_str(), self.name.as_str());
        let shovelled_entry =
            shovelled_entry(&cluster.admin.cluster_identity(), names, (&uris.0, &uris.1), definition);
        // A stream keeps its messages anyway.
        let parking = (parks_returns(definition) && !position.has_read_stream())
            .then(|| (Parking::new(self, cluster, uri), routing));
        let mut rules =
            ShovelRules::new(definition, count, (queue, exchange_queue), parking, shovelled_entry);
        rules.aligns_count = position.reads_whole_stream();
        let reopener = Reopener::new(&self.identity, self.reconnect_delay(), || async {
            let (end, uri) = self.open_destination(cluster).await?;
            status.set_end("dest_uri", uri.to_string().into());
            Ok(end)
        });
        let ends = Ends { source, window, destination, reopener };
        let outcome = tokio::select! {
            outcome = pump::run(ends, definition.ack_mode, &mut rules, status, context) => outcome,
            never = position.save_continuously() => match never {},
            never = count_store.save_continuously() => match never {},
        };
        if context.lease.is_valid() && !context.is_deleted() {
            // A failure only causes duplicates, or moves more messages.
            let saving = async { tokio::join!(position.save(), count_store.save()) };
            drop(tokio::time::timeout(SAVE_TIMEOUT, saving).await);
        }
        (!rules.has_switched).then_some(outcome)
    }

    /// Opens the destination first, so that the shovel consumes nothing that it cannot forward.
    async fn open<'a>(
        &'a self,
        cluster: &'a Cluster,
        status: &Status,
        count: &mut Countdown,
        position: &mut Position<'_>,
    ) -> Result<(ConnectedSource<'a>, ShovelEnd, &'a AmqpUri), (Side, ClientError)> {
        // Connecting to the destination can take a minute, and the queue collects the exchange's messages meanwhile.
        let prepare = || status.track_request(Side::Source, Box::pin(exchange_queue::prepare(self, cluster)));
        if exchange_queue::is_unbound(self, cluster) {
            prepare().await.map_err(|error| (Side::Source, error))?;
        }
        let destination = status.track_request(Side::Destination, self.open_destination(cluster)).await;
        let (destination, uri) = match destination {
            Ok(opened) => opened,
            Err(error) => {
                // The queue or its binding may have been deleted. The destination's failure is the one to report.
                drop(prepare().await);
                return Err((Side::Destination, error));
            }
        };
        match status.track_request(Side::Source, source::open(self, cluster, count, position)).await {
            Ok(source) => Ok((source, destination, uri)),
            Err(error) => {
                destination.close().await;
                Err((Side::Source, error))
            }
        }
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
}

/// Whether a shovel parks what its destination exchange returns. A message from an exchange is an ordinary unroutable one.
fn parks_returns(definition: &Definition) -> bool {
    let is_from_exchange = match &definition.source {
        Source::Queue(_) => false,
        Source::Exchange(..) => true,
        Source::Address(address) => {
            matches!(
                Address::parse(address).or_else(|| Address::parse_v1(address)),
                Some(Address::Exchange { .. })
            )
        }
    };
    let is_to_exchange =
        matches!(definition.destination, Destination::Exchange(..) | Destination::OriginalExchange(_));
    definition.ack_mode == AckMode::OnConfirm && is_to_exchange && !is_from_exchange
}
