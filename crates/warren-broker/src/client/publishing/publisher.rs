//! Groups the publishes of one socket read into one batch per host, using `router`, and passes them to the
//! hosts' sessions.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::Instant;
use warren_api::calls::Traffic;
use warren_types::chunk::Chunk;
use warren_types::request::{Publish, Settlement};
use warren_types::{
    AmqpError, ChannelNumber, DeliveryRef, Message, PublishToken, QueueHost, QueueId, ReplyCode,
    SessionPublish, ShortStr, SubscriptionId,
};

use super::confirms::Confirms;
use super::inspect::{Inspection, check_keyed_queues, check_user, inspect, is_plain};
use super::publish::check_reroute;
use super::redrive::Redrive;
use super::reroute::RerouteOrder;
use super::router::{Route, Router};
use crate::access::Gate;
use crate::audit::Protocol;
use crate::client::caller::Caller;
use crate::client::requests::dead_letter_barrier::DeadLetterBarrier;
use crate::client::stats::channel_counts::{ChannelCounters, Subject};
use crate::client::stats::unroutable::UnroutableBatch;
use crate::connections::sizes::Sizes;
use crate::connections::traffic::Counters;
use crate::limits::admission::TURN_BYTES;
use crate::publishing::replay_holds::HOLD_MAX;

/// Maximum number of publishes that are collected before they are routed.
const BATCH_MAX: usize = 1024;

/// The bit that is set in the confirm number of a publish that belongs to a commit.
pub(super) const COMMIT_FLAG: u64 = 1 << 63;

/// The publishes for one host.
pub(crate) type HostBatch = (QueueHost, Vec<(PublishToken, SessionPublish)>);

/// The outcome of a batch entry that needs handling other than being sent to a host.
pub(crate) enum Verdict {
    /// The publish is unroutable. If it is mandatory, it is returned to the client before it is confirmed.
    Unroutable(Publish),
    /// The publish is unroutable and is returned. It is confirmed when an exchange's history has stored it.
    Returned(Publish),
    /// It is unknown whether the publish is routable, or it cannot be rerouted. A publisher in confirm mode gets a nack.
    Rejected(Publish),
    /// The publish failed with an error that closes its channel.
    Refused(PublishToken, AmqpError),
    /// A settlement that was queued behind earlier publishes and can now be applied.
    Settled(Settlement, Vec<DeliveryRef>),
    /// A settlement that is discarded because an earlier publish closed its channel.
    Discarded(Vec<DeliveryRef>),
}

/// A batched publish or settlement.
enum BatchEntry {
    Publish(Publish),
    /// A publish whose queues were deleted before it arrived.
    Rerouted(Publish),
    /// A settlement that is queued behind a publish, because that publish may close the channel.
    Settle {
        channel: ChannelNumber,
        outcome: Settlement,
        deliveries: Vec<DeliveryRef>,
    },
}

impl BatchEntry {
    fn message_bytes(&self) -> usize {
        match self {
            Self::Publish(publish) | Self::Rerouted(publish) => publish.message.size(),
            Self::Settle { .. } => 0,
        }
    }
}

/// How to interpret an object that is missing from this node's catalogue.
#[derive(Clone, Debug)]
pub(crate) enum View {
    /// The catalogue may be stale, so the object may exist.
    MaybeStale,
    /// The catalogue was just refreshed, so the object does not exist.
    Current,
    /// The cluster did not respond, so it is unknown whether the object exists.
    Unknown(AmqpError),
}

impl From<Result<(), AmqpError>> for View {
    fn from(read: Result<(), AmqpError>) -> Self {
        read.map_or_else(Self::Unknown, |()| Self::Current)
    }
}

/// Batches and routes one connection's publishes.
pub(crate) struct Publisher {
    router: Router,
    reroute_order: RerouteOrder,
    batch: Vec<BatchEntry>,
    /// The length of the previous batch. Reserving it avoids reallocation, and an idle connection holds no
    /// memory.
    previous_len: usize,
    bytes: usize,
    /// The channels that a publish in this batch has closed. Their later entries are discarded.
    closed: Vec<(ChannelNumber, u32)>,
    /// When the batch stops waiting for replays, if it has begun to.
    hold_deadline: Option<Instant>,
    /// Whether the client speaks AMQP 1.0, in which a failed publish closes no channel.
    is_amqp_10: bool,
    /// The channels with a direct reply-to consumer, and their reply queues.
    reply_queues: HashMap<ChannelNumber, (SubscriptionId, ShortStr)>,
    /// Whether the virtual host is traced.
    is_traced: bool,
    /// Traced publishes whose copies have not been sent, with the queues that they were routed to.
    traced: Vec<(ChannelNumber, Message, Vec<QueueId>)>,
    /// Traffic counts that have not been added to the node's counters yet.
    pending_traffic: Traffic,
    /// Message size counts that have not been added to the node's counters yet.
    sizes: Sizes,
    unroutable: UnroutableBatch,
    /// The counters by channel, exchange and queue.
    pub(crate) channels: ChannelCounters,
}

/// The result of routing a batch.
pub(crate) enum Routing {
    /// The whole batch is routed.
    Done,
    /// The next publish's exchange or queue is missing from this node's catalogue, or a backend must be asked
    /// about its permissions. The caller must see to that and route again.
    NeedsRefresh,
    /// The next publish must wait for the replays of this history, until the deadline at most.
    Held(QueueId, Instant),
    /// The next publish must wait for the outcome of the previous one.
    Sequenced,
}

impl Publisher {
    pub(crate) fn new(caller: &Caller, protocol: Protocol) -> Self {
        let broker = Arc::downgrade(&caller.broker);
        let is_local = move |host| broker.upgrade().is_some_and(|broker| broker.serves(host));
        let router = Router::new(
            caller.broker.catalogue().clone(),
            Arc::clone(&caller.vhost),
            caller.principal.clone(),
            is_local,
        );
        Self {
            router,
            reroute_order: RerouteOrder::default(),
            batch: Vec::new(),
            previous_len: 0,
            bytes: 0,
            closed: Vec::new(),
            hold_deadline: None,
            is_amqp_10: protocol == Protocol::Amqp10,
            reply_queues: HashMap::new(),
            is_traced: false,
            traced: Vec::new(),
            pending_traffic: Traffic::default(),
            sizes: Sizes::default(),
            unroutable: UnroutableBatch::default(),
            channels: ChannelCounters::new(caller),
        }
    }

    /// Enables direct reply-to on a channel.
    pub(crate) fn enable_direct_reply(
        &mut self,
        channel: ChannelNumber,
        consumer: SubscriptionId,
        queue: ShortStr,
    ) {
        self.reply_queues.insert(channel, (consumer, queue));
    }

    /// Disables direct reply-to on the channel of this consumer, if it was the reply consumer.
    pub(crate) fn disable_direct_reply(&mut self, consumer: SubscriptionId) {
        self.reply_queues.retain(|_, (known, _)| *known != consumer);
    }

    /// Whether the channel has a direct reply-to consumer.
    pub(crate) fn has_reply_consumer(&self, channel: ChannelNumber) -> bool {
        self.reply_queues.contains_key(&channel)
    }

    /// Adds a publish to the batch. Returns whether the batch is full.
    pub(crate) fn push(&mut self, publish: Publish) -> bool {
        self.bytes += publish.message.size();
        if self.batch.is_empty() {
            self.batch.reserve(self.previous_len);
        }
        self.batch.push(BatchEntry::Publish(publish));
        self.batch.len() >= BATCH_MAX || self.bytes >= TURN_BYTES
    }

    /// Puts publishes whose queues were deleted at the front of the batch, in the order of their channels' numbers.
    pub(crate) fn reroute(&mut self, mut publishes: Vec<Publish>) {
        publishes.sort_by_key(|publish| publish.number);
        self.bytes += publishes.iter().map(|publish| publish.message.size()).sum::<usize>();
        self.batch.splice(..0, publishes.into_iter().map(BatchEntry::Rerouted));
    }

    /// Queues a settlement behind the batched publishes. If the batch is empty, returns the deliveries for
    /// the caller to settle immediately.
    pub(crate) fn queue_settlement(
        &mut self,
        channel: ChannelNumber,
        outcome: Settlement,
        deliveries: Vec<DeliveryRef>,
    ) -> Option<Vec<DeliveryRef>> {
        if self.batch.is_empty() {
            return Some(deliveries);
        }
        self.batch.push(BatchEntry::Settle { channel, outcome, deliveries });
        None
    }

    /// The size of the batch in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of publishes and settlements in the batch.
    pub(crate) fn len(&self) -> usize {
        self.batch.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Routes one message immediately.
    ///
    /// # Errors
    /// Returns 403 if access is refused, 404 if the exchange does not exist, or 406 if a property is invalid.
    /// Each of these errors closes the channel.
    pub(crate) fn route_one(
        &mut self,
        caller: &Caller,
        publish: &mut Publish,
    ) -> Result<Arc<Route>, AmqpError> {
        let route = self.resolve(caller, publish)?;
        self.reroute_order.on_routed(route.queues());
        caller
            .broker
            .peers()
            .bodies()
            .share(&publish.message.body, || route.copies_beyond(caller.broker.node()));
        Ok(route)
    }

    fn resolve(&mut self, caller: &Caller, publish: &mut Publish) -> Result<Arc<Route>, AmqpError> {
        if publish.message.format.is_for_streams() {
            return self.router.resolve_stream(&publish.message.routing_key);
        }
        let (mut extra, mut on_duplicate_error) = (Vec::new(), None);
        let plain = is_plain(&publish.message);
        if !plain {
            self.router.allow(&caller.broker.catalogue().read(), &publish.message)?;
            let reply_queue = self.reply_queues.get(&publish.channel).map(|(_, queue)| queue);
            Inspection { extra_keys: extra, on_duplicate_error } = inspect(reply_queue, publish)?;
        }
        let route = match self.router.cached(&publish.message) {
            // Only MQTT clients have an identifier.
            _ if !plain && !caller.client_id.is_empty() => {
                self.router.resolve_mqtt(&caller.broker.catalogue().read(), &publish.message)?
            }
            Some(route) if extra.is_empty() => route,
            Some(_) | None => {
                self.router.resolve(&caller.broker.catalogue().read(), &publish.message, &extra)?
            }
        };
        if !plain {
            check_user(caller, &publish.message)?;
            if let Some(error) = on_duplicate_error {
                check_keyed_queues(&caller.broker.catalogue().read(), &route, error)?;
            }
        }
        Ok(route)
    }

    /// Checks the exchange and topic permissions for a message without publishing it. Returns `None` if a backend
    /// must be asked.
    pub(crate) fn authorize(&mut self, caller: &Caller, message: &Message) -> Option<Result<(), AmqpError>> {
        self.refresh(caller);
        let result = match self.router.cached(message) {
            Some(_) => Ok(()),
            None => self.router.resolve(&caller.broker.catalogue().read(), message, &[]).map(drop),
        };
        self.gate().ask().is_none().then_some(result)
    }

    /// Returns when the router of `publisher` has freed an idle cache. Cancel safe.
    pub(crate) async fn release_idle_routes(publisher: Option<&mut Self>) {
        match publisher {
            Some(publisher) => publisher.router.release_idle_cache().await,
            None => std::future::pending().await,
        }
    }

    /// The gate that checks the permissions of publishes.
    pub(crate) fn gate(&mut self) -> &mut Gate {
        &mut self.router.gate
    }

    /// Clears cached routes and permissions if a change of the catalogue has invalidated all of them.
    pub(crate) fn refresh(&mut self, caller: &Caller) {
        if self.router.refresh() {
            let catalogue = caller.broker.catalogue().read();
            self.is_traced = catalogue.vhost_metadata(&caller.vhost).is_some_and(|vhost| vhost.traced);
        }
    }

    /// Whether the connection's virtual host is traced, as of the last refresh.
    pub(crate) fn is_traced(&self) -> bool {
        self.is_traced
    }

    /// Counts a publish that was routed.
    pub(crate) fn count(&mut self, route: &Route, publish: &Publish) {
        if let Some(chunk) = Chunk::of(&publish.message) {
            self.sizes.add_chunk(&chunk);
            self.pending_traffic.routed += u64::from(chunk.records);
            return;
        }
        if route.targets.is_empty() {
            self.unroutable.add(&publish.message);
        }
        let mandatory = publish.mandatory;
        self.sizes.add(&publish.message, publish.number != 0);
        self.pending_traffic.return_unroutable += u64::from(route.unroutable && mandatory);
        self.pending_traffic.drop_unroutable += u64::from(route.targets.is_empty() && !mandatory);
        let queues = route.targets.iter().map(|(_, queues)| queues.len() as u64).sum::<u64>();
        self.pending_traffic.routed += queues;
        self.channels.count(publish.channel, Subject::Exchange(publish.message.exchange.bytes()), |counts| {
            counts.publish += 1;
            counts.return_unroutable += u64::from(route.unroutable && mandatory);
            counts.drop_unroutable += u64::from(route.targets.is_empty() && !mandatory);
            counts.routed += queues;
        });
    }

    /// Tracks the confirm of the publish that was counted last. An unroutable publish is confirmed at once.
    pub(crate) fn count_confirm(&mut self, route: &Route, token: PublishToken) {
        self.channels.await_confirm(&token);
        if route.targets.is_empty() {
            self.channels.resolve(&[token], true);
        }
    }

    /// Adds the local counts to the node's counters, and to the per-protocol counters in `own`, if any.
    pub(crate) fn add_to_totals(&mut self, caller: &Caller, own: Option<&Counters>) {
        self.channels.flush();
        self.unroutable.flush(caller);
        let traffic: &Counters = caller.broker.clients.traffic();
        let (sizes, pending_traffic) =
            (std::mem::take(&mut self.sizes), std::mem::take(&mut self.pending_traffic));
        for counters in std::iter::once(traffic).chain(own) {
            counters.published().add(&sizes);
            counters.add(pending_traffic);
        }
    }

    /// Returns the number of channels that have published, capped at `open`.
    pub(crate) fn publishing(&self, open: usize) -> u32 {
        self.channels.publishing(open)
    }

    /// Records a publish for the firehose, if the virtual host is traced.
    pub(crate) fn trace(&mut self, channel: ChannelNumber, message: &Message, route: &Route) {
        if self.is_traced && !message.format.is_for_streams() {
            self.traced.push((channel, message.clone(), route.queues().collect()));
        }
    }

    /// Takes the traced publishes that have not been copied to the firehose yet.
    pub(crate) fn take_traced(&mut self) -> Vec<(ChannelNumber, Message, Vec<QueueId>)> {
        std::mem::take(&mut self.traced)
    }

    /// Routes the batch in order.
    pub(crate) fn route(
        &mut self,
        caller: &Caller,
        confirms: &mut Confirms,
        barrier: &mut DeadLetterBarrier,
        view: &View,
        hosts: &mut Vec<HostBatch>,
        verdicts: &mut Vec<Verdict>,
    ) -> Routing {
        self.refresh(caller);
        // `closed` is kept across a catalogue refresh, because it also applies to publishes that were decoded
        // before the refresh and are only routed now.
        let mut closed = std::mem::take(&mut self.closed);
        let mut entries = std::mem::take(&mut self.batch).into_iter();
        (self.previous_len, self.bytes) = (entries.len(), 0);
        while let Some(next) = entries.next() {
            if confirms.sequence.as_ref().is_some_and(|sequence| sequence.must_wait()) {
                self.put_back(next, entries, closed);
                return Routing::Sequenced;
            }
            let (mut publish, is_rerouted) = match next {
                BatchEntry::Publish(publish) => (publish, false),
                BatchEntry::Rerouted(publish) => (publish, true),
                BatchEntry::Settle { channel, outcome, deliveries } => {
                    verdicts.push(match closed.iter().any(|(closed, _)| *closed == channel) {
                        true => Verdict::Discarded(deliveries),
                        false => Verdict::Settled(outcome, deliveries),
                    });
                    continue;
                }
            };
            let Publish { channel, opening, number, .. } = publish;
            let token = PublishToken { connection: caller.connection, channel, opening, number };
            // Publishes created by `Publish::independent` have `opening` 0 and are not affected by earlier
            // failures.
            if opening != 0 && closed.contains(&(channel, opening)) {
                continue;
            }
            if confirms.sequence.as_ref().is_some_and(|sequence| sequence.is_stopped()) {
                verdicts.push(Verdict::Rejected(publish));
                continue;
            }
            // Routing modifies the properties. Keep the originals in case routing has to be retried.
            let properties = (!is_plain(&publish.message)).then(|| publish.message.properties.clone());
            let mut route = if is_rerouted {
                self.resolve(caller, &mut publish)
            } else {
                self.route_one(caller, &mut publish)
            };
            let is_undecided = route.is_err() && self.router.gate.is_undecided();
            let is_miss = is_miss(&route);
            let wait = match &route {
                Ok(route) if route.has_history => self.wait_for_replays(caller, route),
                Ok(_) | Err(_) => None,
            };
            let needs_refresh = is_undecided || (is_miss && matches!(view, View::MaybeStale));
            if let Some(wait) = wait.or(needs_refresh.then_some(Routing::NeedsRefresh)) {
                if let Some(properties) = properties {
                    publish.message.properties = properties;
                }
                let entry =
                    if is_rerouted { BatchEntry::Rerouted(publish) } else { BatchEntry::Publish(publish) };
                self.put_back(entry, entries, closed);
                if is_undecided {
                    self.collect_undecided(caller);
                }
                return wait;
            }
            if let Some(sequence) = confirms.sequence.as_mut().filter(|_| is_miss) {
                sequence.stop();
            }
            if is_miss && let View::Unknown(error) = view {
                if route.is_ok() {
                    verdicts.push(Verdict::Rejected(publish));
                    continue;
                }
                route = Err(error.clone());
            }
            if is_rerouted && let Some(verdict) = check_reroute(&route, token, &mut self.reroute_order) {
                confirms.sequence.iter_mut().for_each(|sequence| sequence.stop());
                verdicts.push(verdict(publish));
                continue;
            }
            if let Ok(route) = &route {
                self.trace(channel, &publish.message, route);
                self.count(route, &publish);
                if (1..COMMIT_FLAG).contains(&number) && !publish.message.format.is_for_streams() {
                    self.count_confirm(route, token);
                }
            }
            match route {
                Ok(route) if route.targets.is_empty() => verdicts.push(Verdict::Unroutable(publish)),
                Ok(route) => {
                    if route.unroutable && publish.mandatory {
                        // An exchange's history or holding queue stores the message, but no queue does.
                        verdicts.push(Verdict::Returned(publish.clone()));
                    }
                    barrier.published(&route);
                    if let Some(sequence) = &mut confirms.sequence {
                        sequence.on_routed(token, &route, &caller.broker.catalogue().read());
                    }
                    // Only MQTT clients have an identifier.
                    let has_trusted_id = properties.is_some() && !caller.client_id.is_empty();
                    let redrive = properties.as_ref().and_then(|sent| Redrive::of(caller, &route, sent));
                    let route = match &redrive {
                        Some(redrive) => Arc::new(route.separating(&redrive.queues)),
                        None => route,
                    };
                    confirms.expect(
                        token,
                        route.targets.len(),
                        properties.filter(|_| route.changes_message()),
                    );
                    distribute(&route, token, publish, has_trusted_id, redrive.as_ref(), hosts);
                    // Most batches go to a single host.
                    if let [(_, batch)] = hosts.as_mut_slice() {
                        batch.reserve(entries.len());
                    }
                }
                Err(error) => {
                    if !self.is_amqp_10 {
                        closed.push((channel, opening));
                    }
                    verdicts.push(Verdict::Refused(token, error));
                }
            }
        }
        self.router.gate.finish();
        self.hold_deadline = None;
        Routing::Done
    }

    /// Keeps the rest of a batch for the next call of [`Self::route`].
    fn put_back(
        &mut self,
        first: BatchEntry,
        rest: impl Iterator<Item = BatchEntry>,
        closed: Vec<(ChannelNumber, u32)>,
    ) {
        self.batch.extend(std::iter::once(first).chain(rest));
        self.bytes = self.batch.iter().map(BatchEntry::message_bytes).sum();
        self.closed = closed;
    }

    fn wait_for_replays(&mut self, caller: &Caller, route: &Route) -> Option<Routing> {
        let history = route.queues().find(|queue| caller.broker.replay_holds.end_of(*queue).is_some())?;
        let deadline = *self.hold_deadline.get_or_insert_with(|| Instant::now() + HOLD_MAX);
        (Instant::now() < deadline).then_some(Routing::Held(history, deadline))
    }

    /// Has the gate note the checks of the rest of the batch, so that the backend gets them together.
    fn collect_undecided(&mut self, caller: &Caller) {
        for entry in self.batch.iter().skip(1) {
            if let BatchEntry::Publish(Publish { message, .. }) = entry
                && self.router.cached(message).is_none()
            {
                let _decided_later = self.router.resolve(&caller.broker.catalogue().read(), message, &[]);
            }
        }
    }
}

/// Returns whether routing found no exchange or no queue for the message in this node's catalogue.
pub(crate) fn is_miss(route: &Result<Arc<Route>, AmqpError>) -> bool {
    match route {
        Ok(route) => route.unroutable,
        Err(error) => error.code == ReplyCode::NotFound,
    }
}

/// Adds a routed publish to the batches of its hosts.
pub(super) fn distribute(
    route: &Route,
    token: PublishToken,
    publish: Publish,
    has_trusted_id: bool,
    redrive: Option<&Redrive>,
    hosts: &mut Vec<HostBatch>,
) {
    for (host, mut message) in route.publishes_with_id(publish.message, has_trusted_id) {
        (message.is_mandatory, message.awaits_commit) = (publish.mandatory, publish.is_transactional);
        if let Some(redrive) =
            redrive.filter(|redrive| message.queues.iter().any(|queue| redrive.queues.contains(queue)))
        {
            message.round = redrive.round;
        }
        match hosts.iter_mut().find(|(known, _)| *known == host) {
            Some((_, batch)) => batch.push((token, message)),
            None => hosts.push((host, vec![(token, message)])),
        }
    }
}
