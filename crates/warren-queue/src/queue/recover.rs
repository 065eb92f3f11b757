//! Recovers a queue after a leader change, including the deliveries that home nodes claim when they attach.

use std::collections::BTreeMap;

use warren_proto::shard::{QueueState, StoredMessage};
use warren_types::{Position, PositionRange, SessionId, SubscriptionId, UnixMillis};

use super::cache::enqueued_at;
use super::deletion::Refusal;
use super::policy::NO_EXPIRY;
use super::priority::OrderMark;
use super::settings::TtlMark;
use super::ungranted::Claimant;
use super::{Cache, ConsumerKey, EVERYTHING, Holder, Lane, Queue, ReturnMode, before, size_of, stored_size};
use crate::held::RETURNING_SUBSCRIPTION;
use crate::lane::LaneId;
use crate::positions::PositionSet;
use crate::rate_limiter::RateLimiter;
use crate::read::Read;
use crate::scheduler::Status;

impl Queue {
    /// Loads one lane's state from the replica. Messages that an earlier leader may have delivered are
    /// withheld until a home node claims them or the grace period ends.
    pub(crate) fn open(&mut self, id: LaneId, state: &QueueState) {
        if id.is_bucket() {
            self.inventory.scheduled_or_default().open(id, state);
            return;
        }
        match id {
            LaneId::KEYS => return self.window.get_or_insert_default().open(state),
            LaneId::STATE => {
                self.usage.set_ranked(state.used);
                return self.stored.get_or_insert_default().lane_mut().open(state);
            }
            LaneId::SETTINGS => return self.settings.set_ttl_mark(TtlMark::new(state.mark)),
            LaneId::ORDER => return self.lanes.order_mut().restore(OrderMark::new(state.mark)),
            LaneId::GROUP_INDEX => return self.stored.get_or_insert_default().index_mut().open(state),
            LaneId::MESSAGE_KEYS => return self.message_keys.get_or_insert_default().lane_mut().open(state),
            LaneId::DELETING => return self.usage.deletion_mut().open(Refusal::Consumers, state),
            LaneId::DELETING_EMPTY => {
                return self.usage.deletion_mut().open(Refusal::ConsumersAndPublishes, state);
            }
            _ => {}
        }
        if state.mark > Position(0) {
            // The previous leader may have delivered a moment ago, and rate limits must hold across the change.
            *self.deadlines.rate_mut() = RateLimiter::after_delivery_at(self.usage.last_used()).assumed();
        }
        let withheld: PositionSet = state.maybe_delivered.iter().map(|range| id.range(*range)).collect();
        let next = id.position(state.next_position.max(Position(1)));
        let mark = id.position(state.mark);
        // Every live message at or below the mark is in `maybe_delivered`, and so is withheld.
        let accounted = mark.min(before(next)).max(withheld.last().unwrap_or_default());
        let ready_bytes = state.live_bytes.saturating_sub(state.maybe_delivered_bytes);
        self.inventory.enqueue(state.live.saturating_sub(withheld.count()), ready_bytes);
        self.inventory.inherit(&withheld, state.maybe_delivered_bytes);
        self.usage.record_consumer(state.used);
        // Whether stored messages can expire is not known until the head has been read.
        self.deadlines.expect_expiry(state.live > 0);
        let mark = if self.lanes.uses_delivered_marks() { mark } else { Position(u64::MAX) };
        *self.lanes.get_mut(id) = Lane::new(id, next, mark, accounted);
    }

    /// Records that the queue has an exclusive or prioritized consumer. Returns true if that must be stored.
    pub(crate) fn mark_ranked(&mut self) -> bool {
        let is_new =
            !self.usage.is_ranked() && self.lanes.uses_delivered_marks() && !self.schedule.is_stream();
        if is_new {
            self.usage.set_ranked(true);
            self.stored.get_or_insert_default();
        }
        is_new
    }

    /// Replaces a session's deliveries with those that its home node claims, by consumer.
    pub(crate) fn apply_claims(
        &mut self,
        session: SessionId,
        claims: Vec<(Option<SubscriptionId>, PositionSet)>,
        cache: &mut Cache,
    ) {
        self.inventory.ungranted_mut().take(session, &[EVERYTHING]);
        self.cancel_relocations(session);
        self.reconcile(session, &claims);
        for (subscription, positions) in &claims {
            self.claim(session, *subscription, &Vec::from_iter(positions.ranges()), cache);
        }
        // A transient queue's positions restart with its host, so a claim may name another message.
        if !claims.is_empty() && self.lanes.uses_delivered_marks() {
            self.keep_ungranted(session, claims);
        }
    }

    fn keep_ungranted(&mut self, session: SessionId, claims: Vec<(Option<SubscriptionId>, PositionSet)>) {
        let unacked = self.inventory.unacked();
        let mut granted = PositionSet::from_iter(unacked.ranges(|holder| holder.session == session));
        let mut of_others = PositionSet::from_iter(unacked.ranges(|holder| holder.session != session));
        let ungranted = self.inventory.ungranted_mut();
        for (subscription, mut rest) in
            claims.into_iter().filter(|(of, _)| *of != Some(RETURNING_SUBSCRIPTION))
        {
            for range in Vec::from_iter(rest.ranges()) {
                for found in granted.take_range(range) {
                    rest.take_range(found);
                }
                for found in of_others.take_range(range) {
                    rest.take_range(found);
                    ungranted.add(Claimant { session, subscription, is_contender: true }, found);
                }
            }
            if subscription.is_some() {
                let claimant = Claimant { session, subscription, is_contender: false };
                rest.ranges().for_each(|range| ungranted.add(claimant, range));
            }
        }
    }

    /// Assigns deliveries to a session that claims them. Claims are granted for withheld messages, and for
    /// returned ones that have not been redelivered, including those whose return is still in flight. Other positions
    /// are settled or held by another session.
    pub(super) fn claim(
        &mut self,
        session: SessionId,
        subscription: Option<SubscriptionId>,
        ranges: &[PositionRange],
        cache: &mut Cache,
    ) {
        for range in ranges {
            for found in self.inventory.take_withheld(*range) {
                self.hold(session, subscription, found);
            }
            if subscription != Some(RETURNING_SUBSCRIPTION) {
                self.take_over_returning(session, subscription, *range);
            }
            for found in self.inventory.retries_mut().take_range(*range) {
                self.hold(session, subscription, found);
            }
            // Individual message sizes are not kept, so subtract the mean size.
            let size = self.inventory.ready_bytes() / self.ready().max(1);
            let mut found = Vec::new();
            for lane in self.lanes.iter_mut() {
                found.extend(lane.take_returned(*range));
                if lane.requeued.is_empty() || range.count() == 0 {
                    continue;
                }
                let back: Vec<Position> =
                    lane.requeued.range(range.first..=range.last).map(|(position, _)| *position).collect();
                for position in back {
                    if let Some(ready) = lane.requeued.remove(&position) {
                        cache.remove(size_of(&ready.message));
                        found.push(PositionRange::one(position));
                    }
                }
            }
            for found in found {
                found.iter().for_each(|position| self.inventory.leave_ready(position, size));
                self.hold(session, subscription, found);
            }
        }
    }

    /// Reassigns deliveries that another session has claimed only in order to return them. An earlier leader has
    /// processed that return and delivered them to `session`, whose ack would otherwise be ignored.
    fn take_over_returning(
        &mut self,
        session: SessionId,
        subscription: Option<SubscriptionId>,
        range: PositionRange,
    ) {
        let is_returning = |of, consumer| consumer == Some(RETURNING_SUBSCRIPTION) && of != session;
        for (position, holder) in self.inventory.take_unacked(range, is_returning) {
            self.inventory.hold(position, Holder { session, subscription, ..holder });
        }
    }

    /// Reconciles a reattached session's deliveries with those that it reports in `held`. Reported deliveries
    /// are assigned to the consumer that the session names. The others were lost in transit and never reached
    /// a client, so they are requeued.
    fn reconcile(&mut self, session: SessionId, held: &[(Option<SubscriptionId>, PositionSet)]) {
        let mode = ReturnMode { delay_ms: None, failed: false, seen: false, maybe_redelivered: false };
        let deliveries = self.inventory.take_unacked(EVERYTHING, |of, _| of == session);
        let mut unreported: PositionSet =
            deliveries.iter().map(|(position, _)| PositionRange::one(*position)).collect();
        // If two consumers report a delivery, the first gets it.
        let mut reported = BTreeMap::new();
        for (subscription, positions) in held {
            for found in positions.ranges().flat_map(|range| unreported.take_range(range)) {
                reported.extend(found.iter().map(|position| (position, *subscription)));
            }
        }
        let mut lost = Vec::new();
        for (position, holder) in deliveries {
            if let Some(&subscription) = reported.get(&position) {
                self.inventory.hold(position, Holder { subscription, ..holder });
            } else {
                self.requeue(position, holder, mode);
                lost.push(position);
            }
        }
        lost.sort_unstable();
        self.mark_out_of_order_redelivered(&lost);
    }

    /// Recounts the deliveries that each of the session's consumers holds.
    pub(crate) fn recount(&mut self, session: SessionId) {
        if self.schedule.is_stream() {
            return;
        }
        let keys =
            Vec::from_iter(self.consumers.iter().map(|(key, _)| *key).filter(|(of, _)| *of == session));
        if keys.is_empty() {
            return;
        }
        let counts = self.delivery_counts(|(of, _)| of == session);
        for key in keys {
            self.consumers
                .update(key, |consumer| consumer.unacked = counts.get(&key).copied().unwrap_or_default());
        }
    }

    /// Counts the deliveries of each wanted consumer, even if it has not been added yet.
    pub(crate) fn delivery_counts(&self, wanted: impl Fn(ConsumerKey) -> bool) -> BTreeMap<ConsumerKey, u32> {
        let mut counts: BTreeMap<ConsumerKey, u32> = BTreeMap::new();
        let granted = self.inventory.unacked().values().filter_map(|holder| Some((holder.consumer()?, 1)));
        for (key, messages) in
            granted.chain(self.inventory.ungranted().counts()).filter(|(key, _)| wanted(*key))
        {
            let count = counts.entry(key).or_default();
            *count = count.saturating_add(messages);
        }
        counts
    }

    /// Requeues the messages that an earlier leader may have delivered, once no home node can claim them any
    /// more.
    pub(crate) fn release_withheld(&mut self) {
        self.apply_deferred_retries();
        for range in self.inventory.release_withheld().ranges() {
            self.lanes.at(range.first).add_returned(range);
            self.report_released(range);
        }
    }

    /// Starts reading the messages whose size only an earlier leader knew. A grouped queue learns most from its index.
    pub(crate) fn start_sizes_read(&mut self) -> Option<Read> {
        let is_due = self.inventory.has_unknown_sizes()
            && (!self.inventory.defers_sizes() || self.settings.max_length_bytes.is_some())
            && !self.is_loading_stored_state()
            && !self.is_loading_groups();
        is_due.then(|| self.inventory.start_sizes_read())?
    }

    pub(super) fn on_sizes_read(
        &mut self,
        messages: &[StoredMessage],
        covered: &[PositionRange],
        now: UnixMillis,
    ) {
        for stored in messages {
            let (position, size) = (stored.position, stored_size(&stored.message));
            let expires = self.expires(position, enqueued_at(stored, now), &stored.message);
            self.inventory.learn_size(position, size.into());
            self.inventory.learn_expiry(position, expires, size);
        }
        self.inventory.finish_sizes_read(covered);
    }

    fn hold(&mut self, session: SessionId, subscription: Option<SubscriptionId>, range: PositionRange) {
        self.inventory.record_unmeasured(range);
        for position in range.iter() {
            self.schedule.report_status(position, Status::InFlight);
            self.stored.iter_mut().for_each(|stored| stored.recheck_if_replaced(position));
            // The client has received the message, so it is `redelivered` if it is returned.
            self.inventory.hold(
                position,
                Holder {
                    session,
                    subscription,
                    size: 0,
                    expires: NO_EXPIRY,
                    delivered_at: UnixMillis(0),
                    redelivered: true,
                    auto_ack: false,
                    is_claimed: true,
                },
            );
        }
    }
}
