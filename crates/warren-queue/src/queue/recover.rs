//! Recovers a queue after a leader change, including the deliveries that home nodes claim when they attach.

use std::sync::Arc;

use warren_proto::shard::QueueState;
use warren_types::{Position, PositionRange, QueueId, SessionId, SubscriptionId, UnixMillis};

use super::policy::NO_EXPIRY;
use super::{Cache, Consumers, Holder, InFlightLimit, Lane, Queue, ReturnMode, before, size_of};
use crate::held::{Held, RETURNING_SUBSCRIPTION};
use crate::lane::LaneId;
use crate::positions::PositionSet;
use crate::rate_limiter::RateLimiter;
use crate::scheduler::Status;

impl Queue {
    /// Creates an empty queue. `uses_delivered_marks` is whether deliveries need a committed delivered mark.
    pub(crate) fn new(
        id: QueueId,
        in_flight_limit: InFlightLimit,
        uses_delivered_marks: bool,
        now: UnixMillis,
    ) -> Self {
        Self {
            id,
            default_lane: Lane::empty(LaneId::DEFAULT, uses_delivered_marks),
            priority_lanes: std::collections::BTreeMap::new(),
            uses_delivered_marks,
            live: 0,
            ready_bytes: 0,
            unknown_size: PositionSet::new(),
            unknown_size_mean: 0,
            withheld: PositionSet::new(),
            seen_to: Position(0),
            unacked: Held::default(),
            retries: super::DelayedRetries::default(),
            counts: std::collections::BTreeMap::new(),
            annotations: super::annotations::Annotations::default(),
            acquired: std::collections::BTreeMap::new(),
            consumers: Consumers::new(in_flight_limit),
            gets: std::collections::VecDeque::new(),
            used: false,
            deleting: None,
            refuse_until: UnixMillis(0),
            touched: false,
            served_at: now,
            is_tracked: false,
            may_be_cached: false,
            counted_in_flight_bytes: 0,
            waits_for_mark: false,
            settings: Arc::default(),
            known: false,
            configured_at: 0,
            admitted: 0,
            admitted_bytes: 0,
            may_expire: false,
            timer: None,
            removed: Vec::new(),
            dead_letters: super::dead_letters::DeadLetters::default(),
            expiring: None,
            after_dead_letters: Vec::new(),
            delayed: None,
            window: None,
            hold: None,
            stream: None,
            groups: None,
            message_keys: None,
            stored: None,
            rate: RateLimiter::default(),
            last_used: now,
            last_polled: UnixMillis(0),
            last_fetched: UnixMillis(0),
            meter: super::meter::Meter::default(),
            capacity: super::capacity::Capacity::default(),
            withdrawn: super::Withdrawn::default(),
        }
    }

    /// Loads one lane's state from the replica. Messages that an earlier leader may have delivered are
    /// withheld until a home node claims them or the grace period ends.
    pub(crate) fn open(&mut self, id: LaneId, state: &QueueState) {
        if id.is_bucket() {
            self.delayed.get_or_insert_default().open(id, state);
            return;
        }
        match id {
            LaneId::KEYS => return self.window.get_or_insert_default().open(state),
            LaneId::STATE => return self.stored.get_or_insert_default().lane.open(state),
            LaneId::GROUP_INDEX => return self.stored.get_or_insert_default().index.open(state),
            LaneId::MESSAGE_KEYS => return self.message_keys.get_or_insert_default().lane.open(state),
            _ => {}
        }
        if state.mark > Position(0) {
            // The previous leader may have delivered a moment ago, and rate limits must hold across the change.
            self.rate = RateLimiter::after_delivery_at(self.last_used);
        }
        let withheld: PositionSet = state.maybe_delivered.iter().map(|range| id.range(*range)).collect();
        let next = id.position(state.next_position.max(Position(1)));
        let mark = id.position(state.mark);
        // Every live message at or below the mark is in `maybe_delivered`, and so is withheld.
        let accounted = mark.min(before(next)).max(withheld.last().unwrap_or_default());
        self.live += state.live.max(withheld.count());
        self.ready_bytes += state.live_bytes.saturating_sub(state.maybe_delivered_bytes);
        let priority_lanes = self.withheld.count();
        for range in withheld.ranges() {
            self.withheld.insert_range(range);
        }
        let bytes = self.unknown_size_mean * priority_lanes + state.maybe_delivered_bytes;
        self.unknown_size_mean = bytes / self.withheld.count().max(1);
        self.used |= state.used;
        // Whether stored messages can expire is not known until the head has been read.
        self.may_expire |= state.live > 0;
        let mark = if self.uses_delivered_marks { mark } else { Position(u64::MAX) };
        *self.lane_mut(id) = Lane::new(id, next, mark, accounted);
    }

    /// Assigns deliveries to a session that claims them. Claims are granted for withheld messages, and for
    /// returned ones that have not been redelivered, including those whose return is still in flight. Other positions
    /// are ignored, because they are settled or held by another session.
    pub(crate) fn claim(
        &mut self,
        session: SessionId,
        subscription: Option<SubscriptionId>,
        ranges: &[PositionRange],
        cache: &mut Cache,
    ) {
        for range in ranges {
            for found in self.withheld.take_range(*range) {
                self.hold(session, subscription, found);
            }
            if subscription != Some(RETURNING_SUBSCRIPTION) {
                self.take_over_returning(session, subscription, *range);
            }
            let mut found = self.retries.take_range(*range);
            let size = self.ready_bytes / self.ready().max(1);
            let mut known_size = 0;
            for lane in self.lanes_mut() {
                let returned = lane.take_returned(*range);
                known_size += returned.iter().map(|found| found.count()).sum::<u64>();
                found.extend(returned);
                if lane.requeued.is_empty() || range.count() == 0 {
                    continue;
                }
                let back: Vec<Position> =
                    lane.requeued.range(range.first..=range.last).map(|(position, _)| *position).collect();
                for position in back {
                    if let Some(ready) = lane.requeued.remove(&position) {
                        cache.remove(size_of(&ready.message));
                        known_size += 1;
                        found.push(PositionRange::one(position));
                    }
                }
            }
            for found in found {
                known_size -=
                    self.unknown_size.take_range(found).iter().map(|found| found.count()).sum::<u64>();
                self.hold(session, subscription, found);
            }
            // Individual message sizes are not kept, so subtract the mean size.
            self.ready_bytes = self.ready_bytes.saturating_sub(size.saturating_mul(known_size));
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
        let mut taken = Vec::new();
        self.unacked.take_range(
            range,
            |_, holder| holder.subscription == Some(RETURNING_SUBSCRIPTION) && holder.session != session,
            |position, holder| taken.push((position, Holder { session, subscription, ..holder })),
        );
        for (position, holder) in taken {
            self.unacked.insert(position, holder);
        }
    }

    /// Reconciles a reattached session's deliveries with those that it reports in `held`. Reported deliveries
    /// are assigned to the consumer that the session names. The others were lost in transit and never reached
    /// a client, so they are requeued.
    pub(crate) fn reconcile(&mut self, session: SessionId, held: &[(Option<SubscriptionId>, PositionSet)]) {
        let mut unacked = std::mem::take(&mut self.unacked);
        let (mut kept, mut lost) = (Vec::new(), Vec::new());
        unacked.take_all(
            |_, holder| holder.session == session,
            |position, holder| match held.iter().find(|(_, positions)| positions.contains(position)) {
                Some((subscription, _)) => {
                    kept.push((position, Holder { subscription: *subscription, ..holder }));
                }
                None => {
                    self.requeue(
                        position,
                        holder,
                        ReturnMode { delay_ms: None, failed: false, seen: false, maybe_redelivered: false },
                    );
                    lost.push(position);
                }
            },
        );
        for (position, holder) in kept {
            unacked.insert(position, holder);
        }
        self.unacked = unacked;
        lost.sort_unstable();
        self.mark_out_of_order_redelivered(&lost);
    }

    /// Recounts the deliveries that each of the session's consumers holds.
    pub(crate) fn recount(&mut self, session: SessionId) {
        if self.stream.is_some() {
            return;
        }
        let mut counts: std::collections::BTreeMap<super::ConsumerKey, u32> =
            self.consumers.iter().filter(|((of, _), _)| *of == session).map(|(key, _)| (*key, 0)).collect();
        if counts.is_empty() {
            return;
        }
        for (_, holder) in self.unacked.iter() {
            if let Some(count) = holder.consumer().and_then(|key| counts.get_mut(&key)) {
                *count = count.saturating_add(1);
            }
        }
        for (key, count) in counts {
            self.consumers.update(key, |consumer| consumer.unacked = count);
        }
    }

    /// Requeues the messages that an earlier leader may have delivered, once no home node can claim them any
    /// more.
    pub(crate) fn release_withheld(&mut self) {
        self.apply_deferred_retries();
        for range in std::mem::take(&mut self.withheld).ranges() {
            self.unknown_size.insert_range(range);
            let lane = self.lane_at(range.first);
            lane.head_expires_at = None;
            lane.returned.insert_range(range);
            self.report_released(range);
        }
    }

    fn hold(&mut self, session: SessionId, subscription: Option<SubscriptionId>, range: PositionRange) {
        for position in range.iter() {
            self.report_status(position, Status::InFlight);
            // The client has received the message, so it is `redelivered` if it is returned.
            self.unacked.insert(
                position,
                Holder {
                    session,
                    subscription,
                    size: 0,
                    expires: NO_EXPIRY,
                    redelivered: true,
                    auto_ack: false,
                },
            );
        }
    }
}
