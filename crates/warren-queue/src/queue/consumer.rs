//! The consumers of one queue, and the order in which they are served.
//!
//! Deliveries go round robin to the highest-priority consumers that have capacity. A consumer without
//! capacity does not block those of lower priority. If the queue has a single active consumer, only that one
//! is served; `single` chooses it. This module does not handle messages.

mod credit;
mod single;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_proto::session::{ConsumerCredit, Delivery, PREFETCH_PAUSED, Subscribe};
use warren_proto::shard::PublishKey;
use warren_types::history::Actor;
use warren_types::{AckMode, SessionId, SubscriptionId};

use super::{Get, MESSAGE_OVERHEAD_BYTES};
use single::SingleActiveState;
pub(crate) use single::SubscribeContext;

/// Identifies a consumer on a host.
pub(crate) type ConsumerKey = (SessionId, SubscriptionId);

/// The limit on deliveries in flight to one consumer's socket. If `messages` is 0, nothing is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InFlightLimit {
    pub(crate) messages: u32,
    pub(crate) bytes: u64,
    /// The most unacknowledged deliveries that the consumer may hold, whatever its prefetch count.
    pub(crate) unacked: u32,
}

#[derive(Debug)]
pub(crate) struct Consumer {
    /// Maximum number of unacknowledged deliveries. 0 means no limit, and [`PREFETCH_PAUSED`] pauses deliveries.
    pub(crate) prefetch: u32,
    /// The consumer's credit, if its client grants credit itself.
    credit: Option<ConsumerCredit>,
    pub(crate) exclusive: bool,
    pub(crate) priority: i32,
    /// Whether the home node settles deliveries at once, since the client does not acknowledge.
    pub(crate) auto_ack: bool,
    /// Number of unacknowledged deliveries.
    pub(crate) unacked: u32,
    /// The number of deliveries sent for which the home node has not returned credit yet.
    pub(crate) in_flight_messages: u32,
    pub(crate) in_flight_bytes: u64,
    /// Whether the consumer's session is disconnected and may reattach.
    pub(crate) suspended: bool,
    /// Deliveries chosen in this flush, to be sent in one frame.
    pub(crate) outbox: Vec<Delivery>,
    /// The publishes of the last ones, which are not committed.
    pub(super) uncommitted: Vec<PublishKey>,
    in_rotation: bool,
    actor: Actor,
    /// The consumer's place in the order of subscription.
    order: u64,
}

impl Consumer {
    /// Returns how many more messages the consumer may receive under its prefetch and in-flight limits.
    pub(crate) fn capacity(&self, in_flight_limit: InFlightLimit) -> u32 {
        if self.suspended {
            return 0;
        }
        let prefetch = match self.prefetch {
            0 => u32::MAX,
            PREFETCH_PAUSED => 0,
            limit => limit.saturating_sub(self.unacked),
        };
        // One message is always allowed. Otherwise a body larger than the window could never be
        // delivered.
        let messages = if self.in_flight_messages == 0 {
            in_flight_limit.messages
        } else if self.in_flight_bytes >= in_flight_limit.bytes {
            0
        } else {
            in_flight_limit.messages.saturating_sub(self.in_flight_messages)
        };
        let credit = self.credit.map_or(u64::MAX, |credit| credit.remaining());
        let held =
            if self.auto_ack { u32::MAX } else { in_flight_limit.unacked.saturating_sub(self.unacked) };
        prefetch.min(held).min(messages).min(u32::try_from(credit).unwrap_or(u32::MAX))
    }

    /// Counts a delivery of `bytes` against all of the consumer's limits.
    fn count_delivery(&mut self, bytes: u64) {
        self.unacked = self.unacked.saturating_add(1);
        self.in_flight_messages = self.in_flight_messages.saturating_add(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_add(bytes);
        if let Some(credit) = &mut self.credit {
            credit.used = credit.used.saturating_add(1);
        }
    }

    /// Returns the memory that the deliveries in flight take.
    fn in_flight_memory(&self) -> u64 {
        self.in_flight_bytes + u64::from(self.in_flight_messages) * MESSAGE_OVERHEAD_BYTES
    }
}

/// Maximum number of delivery rounds that a new consumer waits for existing consumers to be served. Without a
/// limit it could starve, because under steady load a delivery to another consumer is always in flight.
const MAX_DEFERRED_ROUNDS: u8 = 8;

/// The consumers of one queue.
#[derive(Debug)]
pub(crate) struct Consumers {
    in_flight_limit: InFlightLimit,
    all: BTreeMap<ConsumerKey, Consumer>,
    /// The round-robin order of consumers with capacity, for each priority. Some may have run out of capacity
    /// since they were added.
    rotation: BTreeMap<Reverse<i32>, VecDeque<ConsumerKey>>,
    single: Option<SingleActiveState>,
    /// New consumers that subscribed while existing ones were about to receive the ready messages. They are
    /// not served until those deliveries are sent.
    deferred: Vec<ConsumerKey>,
    /// The number of delivery rounds that the consumers in `deferred` have waited.
    deferred_rounds: u8,
    last_order: u64,
    /// Bytes in flight to all consumers.
    in_transit: u64,
    /// The consumers that have requested a drain. Some may have left or cancelled the drain since.
    draining: BTreeSet<ConsumerKey>,
    /// The pending `basic.get` requests, which are served before the consumers.
    gets: VecDeque<Get>,
}

impl Consumers {
    pub(crate) fn new(in_flight_limit: InFlightLimit) -> Self {
        Self {
            in_flight_limit,
            all: BTreeMap::new(),
            rotation: BTreeMap::new(),
            single: None,
            deferred: Vec::new(),
            deferred_rounds: 0,
            last_order: 0,
            in_transit: 0,
            draining: BTreeSet::new(),
            gets: VecDeque::new(),
        }
    }

    /// Bytes in flight to all consumers.
    pub(crate) fn in_transit(&self) -> u64 {
        self.in_transit
    }

    /// Sets the limit on deliveries in flight to each consumer.
    pub(crate) fn set_in_flight_limit(&mut self, in_flight_limit: InFlightLimit) {
        let before = std::mem::replace(&mut self.in_flight_limit, in_flight_limit);
        // A consumer whose capacity has shrunk is skipped when its turn comes.
        if in_flight_limit.messages > before.messages
            || in_flight_limit.bytes > before.bytes
            || in_flight_limit.unacked > before.unacked
        {
            let keys: Vec<ConsumerKey> = self.all.keys().copied().collect();
            keys.into_iter().for_each(|key| self.refresh(key));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ConsumerKey, &Consumer)> {
        self.all.iter()
    }

    pub(crate) fn contains(&self, key: ConsumerKey) -> bool {
        self.all.contains_key(&key)
    }

    /// Returns a consumer's place in the order of subscription, or 0 if the queue does not have it.
    pub(crate) fn order(&self, key: ConsumerKey) -> u64 {
        self.all.get(&key).map_or(0, |consumer| consumer.order)
    }

    /// Whether this consumer must be refused, because it or an existing consumer is exclusive.
    pub(crate) fn refuses(&self, key: ConsumerKey, exclusive: bool) -> bool {
        self.all.iter().any(|(other, consumer)| *other != key && (exclusive || consumer.exclusive))
    }

    /// Adds a consumer, or updates one whose session has reattached.
    pub(crate) fn add(&mut self, session: SessionId, subscribe: &Subscribe, arrival: SubscribeContext) {
        let key = (session, subscribe.subscription);
        self.remove_from_rotation(key);
        let old = self.all.get(&key);
        // A consumer keeps its place unless a leader has dropped it. New places follow those of earlier terms.
        let kept = old.map(|old| old.order).or_else(|| subscribe.order.filter(|_| arrival.recovery));
        let order = kept.unwrap_or_else(|| self.last_order.max(arrival.term.0 << 32).saturating_add(1));
        self.last_order = self.last_order.max(order);
        let consumer = Consumer {
            prefetch: subscribe.prefetch,
            credit: subscribe.credit,
            exclusive: subscribe.exclusive,
            priority: subscribe.priority,
            auto_ack: subscribe.ack_mode == AckMode::Automatic,
            unacked: old.map_or(0, |old| old.unacked),
            in_flight_messages: 0,
            in_flight_bytes: 0,
            suspended: false,
            outbox: Vec::new(),
            uncommitted: Vec::new(),
            in_rotation: false,
            actor: subscribe.actor.clone(),
            order,
        };
        let is_new = old.is_none();
        self.in_transit -= self.all.get(&key).map_or(0, Consumer::in_flight_memory);
        self.all.insert(key, consumer);
        if subscribe.credit.is_some_and(|credit| credit.grant.drain) {
            self.draining.insert(key);
        }
        if subscribe.single_active {
            self.join_waiting_list(key, subscribe.active, arrival);
        } else if arrival.deferred && is_new {
            self.deferred.push(key);
        }
        self.refresh(key);
    }

    /// Returns a consumer's user and tag.
    pub(crate) fn actor(&self, key: Option<ConsumerKey>) -> Option<Actor> {
        Some(self.all.get(&key?)?.actor.clone())
    }

    pub(super) fn holds_deliveries(&self, key: ConsumerKey) -> bool {
        self.all.get(&key).is_some_and(|consumer| consumer.unacked > 0)
    }

    /// Removes a consumer. Returns false if the queue does not have it.
    pub(crate) fn remove(&mut self, key: ConsumerKey) -> bool {
        self.remove_from_rotation(key);
        let removed = self.all.remove(&key);
        self.deferred.retain(|other| *other != key);
        self.leave_waiting_list(key);
        self.in_transit -= removed.as_ref().map_or(0, Consumer::in_flight_memory);
        removed.is_some()
    }

    /// Stops deliveries until the consumer's session reattaches.
    pub(crate) fn suspend(&mut self, key: ConsumerKey) {
        self.remove_from_rotation(key);
        if let Some(consumer) = self.all.get_mut(&key) {
            consumer.suspended = true;
        }
        // The deferred consumers may have been waiting for the suspended one.
        self.admit_deferred(false);
    }

    /// Ends a delivery round, and adds the consumers in `deferred` to the rotation unless earlier consumers are
    /// still waiting for older messages. Returns true if any consumer was added.
    pub(crate) fn admit_deferred(&mut self, others_wait: bool) -> bool {
        if self.deferred.is_empty() {
            return false;
        }
        self.deferred_rounds += 1;
        if others_wait && self.deferred_rounds < MAX_DEFERRED_ROUNDS {
            return false;
        }
        self.deferred_rounds = 0;
        std::mem::take(&mut self.deferred).into_iter().for_each(|key| self.refresh(key));
        true
    }

    /// Updates a consumer, and queues it for service if it now has capacity.
    pub(crate) fn update(&mut self, key: ConsumerKey, change: impl FnOnce(&mut Consumer)) -> bool {
        let Some(consumer) = self.all.get_mut(&key) else { return false };
        let before = consumer.in_flight_memory();
        change(consumer);
        self.in_transit = self.in_transit - before + consumer.in_flight_memory();
        self.complete_handover();
        self.refresh(key);
        true
    }

    pub(crate) fn push_get(&mut self, get: Get) {
        self.gets.push_back(get);
    }

    pub(super) fn pop_get(&mut self) -> Option<Get> {
        self.gets.pop_front()
    }

    pub(crate) fn take_gets(&mut self) -> impl Iterator<Item = Get> {
        self.gets.drain(..)
    }

    pub(crate) fn cancel_gets(&mut self, session: SessionId) {
        self.gets.retain(|get| get.session != session);
    }

    pub(crate) fn has_gets(&self) -> bool {
        !self.gets.is_empty()
    }

    pub(super) fn get_count(&self) -> u64 {
        self.gets.len() as u64
    }

    /// Whether a consumer or a `basic.get` can accept a message.
    pub(super) fn has_demand(&mut self) -> bool {
        self.has_gets() || self.has_capacity()
    }

    /// Frees the credit of deliveries that a consumer no longer holds. A `basic.get` has no consumer.
    pub(super) fn release(&mut self, (key, count): (Option<ConsumerKey>, u32)) {
        if let Some(key) = key {
            self.update(key, |consumer| consumer.unacked = consumer.unacked.saturating_sub(count));
        }
    }

    /// Whether any consumer can accept a message.
    pub(crate) fn has_capacity(&mut self) -> bool {
        self.skip_full_consumers();
        !self.rotation.is_empty()
    }

    /// Estimates how many messages the consumers could accept, up to `max`.
    pub(crate) fn capacity(&self, max: u64) -> u64 {
        let mut capacity = 0_u64;
        for key in self.rotation.values().flatten() {
            if capacity >= max {
                break;
            }
            let consumer = self.all.get(key);
            capacity += consumer.map_or(0, |consumer| u64::from(consumer.capacity(self.in_flight_limit)));
        }
        capacity.min(max)
    }

    /// Serves the next consumer by calling `deliver_to`, which returns the number of bytes delivered. If the
    /// consumer still has capacity, it moves to the back of the rotation for its priority.
    pub(crate) fn serve(
        &mut self,
        deliver_to: impl FnOnce(ConsumerKey, &mut Consumer) -> u64,
    ) -> Option<ConsumerKey> {
        self.skip_full_consumers();
        let mut turn = self.rotation.first_entry()?;
        let key = turn.get_mut().pop_front()?;
        if turn.get().is_empty() {
            turn.remove();
        }
        let consumer = self.all.get_mut(&key)?;
        consumer.in_rotation = false;
        let bytes = deliver_to(key, consumer);
        consumer.count_delivery(bytes);
        self.in_transit = self.in_transit.saturating_add(bytes + MESSAGE_OVERHEAD_BYTES);
        self.refresh(key);
        Some(key)
    }

    /// Returns how many more messages the consumer may receive now.
    pub(crate) fn capacity_of(&self, key: ConsumerKey) -> u32 {
        self.all.get(&key).map_or(0, |consumer| consumer.capacity(self.in_flight_limit))
    }

    /// Delivers a message to this consumer, bypassing the rotation. Returns false if it has no
    /// capacity.
    pub(crate) fn deliver_to(&mut self, key: ConsumerKey, delivery: Delivery) -> bool {
        let Some(consumer) = self.all.get_mut(&key) else { return false };
        if consumer.capacity(self.in_flight_limit) == 0 {
            return false;
        }
        let bytes = delivery.message.size() as u64;
        consumer.count_delivery(bytes);
        self.in_transit = self.in_transit.saturating_add(bytes + MESSAGE_OVERHEAD_BYTES);
        consumer.outbox.push(delivery);
        true
    }

    /// Whether the consumer's home node settles deliveries at once.
    pub(crate) fn is_auto_ack(&self, key: ConsumerKey) -> bool {
        self.all.get(&key).is_some_and(|consumer| consumer.auto_ack)
    }

    /// Takes the deliveries chosen for the consumer in this flush, and the publishes of those that are not committed.
    pub(crate) fn take_outbox(&mut self, key: ConsumerKey) -> (Vec<Delivery>, Vec<PublishKey>) {
        let take = |of: &mut Consumer| (std::mem::take(&mut of.outbox), std::mem::take(&mut of.uncommitted));
        self.all.get_mut(&key).map(take).unwrap_or_default()
    }

    /// Removes all consumers.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = ConsumerKey> + use<> {
        self.rotation.clear();
        self.deferred.clear();
        self.single = None;
        self.in_transit = 0;
        std::mem::take(&mut self.all).into_keys()
    }

    fn refresh(&mut self, key: ConsumerKey) {
        if self.single.as_ref().is_some_and(|single| !single.may_receive(key)) {
            return;
        }
        if !self.deferred.is_empty() && self.deferred.contains(&key) {
            return;
        }
        if let Some(consumer) = self.all.get_mut(&key)
            && !consumer.in_rotation
            && consumer.capacity(self.in_flight_limit) > 0
        {
            consumer.in_rotation = true;
            self.rotation.entry(Reverse(consumer.priority)).or_default().push_back(key);
        }
    }

    fn remove_from_rotation(&mut self, key: ConsumerKey) {
        let Some(consumer) = self.all.get_mut(&key) else { return };
        if !std::mem::take(&mut consumer.in_rotation) {
            return;
        }
        if let Some(turn) = self.rotation.get_mut(&Reverse(consumer.priority)) {
            turn.retain(|other| *other != key);
            if turn.is_empty() {
                self.rotation.remove(&Reverse(consumer.priority));
            }
        }
    }

    /// Removes consumers from the front of the rotation that have no capacity because their prefetch was
    /// lowered.
    fn skip_full_consumers(&mut self) {
        while let Some(mut turn) = self.rotation.first_entry() {
            let Some(key) = turn.get().front().copied() else {
                turn.remove();
                continue;
            };
            match self.all.get_mut(&key) {
                Some(consumer) if consumer.capacity(self.in_flight_limit) > 0 => return,
                Some(consumer) => consumer.in_rotation = false,
                None => {}
            }
            turn.get_mut().pop_front();
            if turn.get().is_empty() {
                turn.remove();
            }
        }
    }
}
