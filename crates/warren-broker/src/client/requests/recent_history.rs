//! Replays the history of an `x-recent-history` exchange to a newly bound queue or exchange.
//!
//! The nodes hold back new publishes to the exchange from before the binding until after the replay, and the history is
//! read once the earlier ones are stored. A message therefore arrives either through the history or, after it, through
//! the binding.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use warren_catalogue::Catalogue;
use warren_catalogue::routing::RouteSet;
use warren_message::Properties;
use warren_proto::catalogue::{BindingRecord, Command, Destination};
use warren_proto::operate::OperatorRequest;
use warren_proto::session::{Delivery, SessionRequest, SessionResponse};
use warren_types::{AmqpError, Message, Position, QueueHost, QueueId, ReplyCode, SessionPublish};

use crate::cluster::requests::NODE_TIMEOUT;
use crate::context::Broker;
use crate::publishing::delay::MessageVariants;
use crate::publishing::publisher::InternalPublisher;
use crate::publishing::replay_holds::HOLD_MAX;
use crate::publishing::routing::route_message;
use crate::random::random_u64;
use crate::session::ask::{ask, unexpected};

/// The number of history messages that are read and published per batch.
const BATCH_MESSAGES: u32 = 256;
/// How long to wait for the confirms of one batch.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a binding and, if it is new, replays the source exchange's history to the destination. Returns
/// whether the binding is new.
///
/// # Errors
/// Returns the catalogue's error if it rejects the binding. Returns 541 if the history cannot be read or is
/// not confirmed in time, in which case the binding has still been created.
pub(crate) async fn bind(broker: &Arc<Broker>, record: BindingRecord) -> Result<bool, AmqpError> {
    if let Destination::Queue(name) = &record.destination {
        crate::queues::internal::check_not_internal(&record.vhost, name)?;
    }
    let history = {
        let catalogue = broker.catalogue().read();
        catalogue
            .history(&record.vhost, &record.source)
            .filter(|_| !catalogue.has_binding(&record))
            .map(|spec| spec.id)
    };
    let _hold = OptionFuture::from(history.map(|history| Hold::start(broker, history))).await;
    let applied = broker.change(Command::Bind(record.clone())).await?;
    // Another client may have created the same binding a moment ago.
    broker.wait_for_catalogue_sync().await;
    if applied.created
        && let Some(replay) = Replay::new(broker, &record)
    {
        replay.run().await?;
    }
    Ok(applied.created)
}

/// A hold on all nodes' publishes to a history, which ends when it is dropped.
struct Hold {
    broker: Arc<Broker>,
    queue: QueueId,
    token: u64,
}

impl Hold {
    /// A node that does not respond must not prevent new bindings.
    async fn start(broker: &Arc<Broker>, queue: QueueId) -> Self {
        let hold = Self { broker: Arc::clone(broker), queue, token: random_u64() };
        set_hold(Arc::clone(broker), queue, hold.token, true).await;
        hold
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.broker.spawn_serving(set_hold(Arc::clone(&self.broker), self.queue, self.token, false));
    }
}

async fn set_hold(broker: Arc<Broker>, queue: QueueId, token: u64, is_held: bool) {
    broker.replay_holds.set(queue, token, is_held);
    broker.broadcast_request(&OperatorRequest::HoldHistory { queue, token, is_held }, HOLD_MAX / 3).await;
}

/// A replay in progress.
struct Replay<'a> {
    broker: &'a Arc<Broker>,
    binding: &'a BindingRecord,
    history: Arc<warren_types::QueueSpec>,
}

impl<'a> Replay<'a> {
    /// Prepares a replay. Returns `None` if the source exchange keeps no history.
    fn new(broker: &'a Arc<Broker>, binding: &'a BindingRecord) -> Option<Self> {
        let history = broker.catalogue().read().history(&binding.vhost, &binding.source).cloned()?;
        Some(Self { broker, binding, history })
    }

    async fn run(&self) -> Result<(), AmqpError> {
        self.wait_for_earlier_publishes().await;
        let (mut after, mut end) = (Position(0), None);
        loop {
            let question =
                SessionRequest::Browse { queue: self.history.id, after, max_messages: BATCH_MESSAGES };
            let (deliveries, last) = match ask(&self.broker.sessions, &self.history, question).await {
                Ok(SessionResponse::Browsed { deliveries, last }) => (deliveries, last),
                Ok(other) => return Err(unexpected(&other)),
                // The exchange was deleted meanwhile.
                Err(error) if error.code == ReplyCode::NotFound => return Ok(()),
                Err(error) => return Err(error),
            };
            // Later messages arrive through the binding.
            let end = *end.get_or_insert(last);
            let wanted: Vec<Delivery> =
                deliveries.into_iter().take_while(|delivery| delivery.position <= end).collect();
            let Some(newest) = wanted.last().map(|delivery| delivery.position) else { return Ok(()) };
            after = newest;
            self.publish(wanted).await?;
            if after >= end {
                return Ok(());
            }
        }
    }

    /// Waits for the publishes that were routed without the binding, because only the replay can deliver them. A node
    /// that does not respond must not prevent new bindings.
    async fn wait_for_earlier_publishes(&self) {
        let (revision, queue) = (self.broker.catalogue().current_revision(), self.history.id);
        let request = OperatorRequest::PublishBarrier { revision, queue };
        tokio::join!(
            self.broker.publish_barrier(revision, |_| vec![self.history.host]),
            self.broker.broadcast_request(&request, NODE_TIMEOUT)
        );
    }

    /// Publishes one batch, and waits until it is stored or rejected.
    async fn publish(&self, deliveries: Vec<Delivery>) -> Result<(), AmqpError> {
        let route = |delivery: Delivery| self.route(&self.broker.catalogue().read(), delivery.message);
        let messages = deliveries.into_iter().map(route).collect();
        let outcomes = InternalPublisher::new(&self.broker.sessions).publish(messages, CONFIRM_TIMEOUT).await;
        // A rejection does not fail the binding.
        if outcomes.contains(&None) {
            let BindingRecord { source, vhost, .. } = self.binding;
            let text = format!("timed out replaying the history of exchange '{source}' in vhost '{vhost}'");
            return Err(AmqpError::new(ReplyCode::InternalError, text));
        }
        Ok(())
    }

    /// Routes a history message to the newly bound queue, or through the newly bound exchange.
    fn route(&self, catalogue: &Catalogue, message: Message) -> Vec<(QueueHost, SessionPublish)> {
        let vhost = &self.binding.vhost;
        let mut set = RouteSet::default();
        let targets: Vec<_> = match &self.binding.destination {
            Destination::Queue(name) => {
                catalogue.queue(vhost, name).map(|spec| (spec.host, spec.id)).into_iter().collect()
            }
            Destination::Exchange(name) => {
                let properties = Properties::new(&message.properties);
                // The properties were checked when the message was published.
                let more = properties.extra_routing_keys().unwrap_or_default();
                let more = more.iter().filter_map(|key| std::str::from_utf8(key).ok());
                let key = message.routing_key.to_string_lossy();
                let keys: Vec<&str> = std::iter::once(&*key).chain(more).collect();
                // The exchange may have been deleted.
                set = route_message(catalogue, vhost, name, &keys, &message, Some(&self.broker.cluster))
                    .unwrap_or_default();
                set.iter().chain(set.histories()).collect()
            }
        };
        MessageVariants::new(message, set.delays()).publishes(targets, &set)
    }
}
