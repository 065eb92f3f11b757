//! Tracks a home node's unacknowledged deliveries from one host, and the settlements and returns that the
//! leader has not confirmed yet.
//!
//! This is part of [`HomeSession`](super::HomeSession), which sends the frames that are built here.

use std::collections::{BTreeMap, VecDeque};

use warren_proto::session::{Delivery, EarlyClaim, Held as HeldFrame, HomeFrame, Location, Uncommitted};
use warren_types::link::Modification;
use warren_types::request::{ReturnReason, Settlement};
use warren_types::{Position, PositionRange, QueueId, SubscriptionId};

use super::early::{EarlyDeliveries, parts};
use super::void::VoidDeliveries;
use crate::held::{Held, RETURNING_SUBSCRIPTION, SUPERSEDED_LANE};
use crate::positions::PositionSet;

#[derive(Debug)]
pub(super) struct DeliveryTracker {
    /// Messages delivered to this home node and neither settled nor returned.
    held: BTreeMap<QueueId, Held<Option<SubscriptionId>>>,
    /// The settlements of this batch that are not in a frame yet.
    settling: BTreeMap<QueueId, PositionSet>,
    /// Rejected deliveries in the order of rejection, which is the order of dead-lettering. The
    /// ranges of each entry are ascending, and its flag is whether the deliveries count as failed.
    rejecting: Vec<(QueueId, bool, Vec<PositionRange>)>,
    returning: BTreeMap<(QueueId, ReturnReason), PositionSet>,
    /// The settlement and return frames that the leader has not confirmed yet. The first has the sequence
    /// number `first_seq`.
    unsettled: VecDeque<HomeFrame>,
    first_seq: u64,
    /// The messages of each of those frames that were redelivered before the leader confirmed it.
    superseded: BTreeMap<u64, Vec<PositionRange>>,
    /// Whether a client is waiting for the pending settlements and returns to be recorded.
    awaited: bool,
    early: EarlyDeliveries,
}

impl DeliveryTracker {
    pub(super) fn new() -> Self {
        Self {
            held: BTreeMap::new(),
            settling: BTreeMap::new(),
            rejecting: Vec::new(),
            returning: BTreeMap::new(),
            unsettled: VecDeque::new(),
            first_seq: 1,
            superseded: BTreeMap::new(),
            awaited: false,
            early: EarlyDeliveries::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
            && self.settling.is_empty()
            && self.rejecting.is_empty()
            && self.returning.is_empty()
            && self.unsettled.is_empty()
    }

    /// The number of unsettled deliveries.
    pub(super) fn len(&self) -> usize {
        self.held.values().map(Held::len).sum()
    }

    /// Returns the settlement and return frames that the leader has not confirmed yet, in order.
    pub(super) fn unsettled(&self) -> &VecDeque<HomeFrame> {
        &self.unsettled
    }

    /// Returns whether the current batch may settle a delivery from one of `queues`. Any pending rejection
    /// counts, whatever its queue.
    pub(super) fn is_settling(&self, queues: &[QueueId]) -> bool {
        !self.rejecting.is_empty() || queues.iter().any(|queue| self.settling.contains_key(queue))
    }

    /// Adds deliveries. Those from `basic.get` have no subscription.
    pub(super) fn hold(
        &mut self,
        queue: QueueId,
        positions: impl IntoIterator<Item = Position>,
        subscription: Option<SubscriptionId>,
    ) {
        let held = self.held.entry(queue).or_default();
        for position in positions {
            held.insert(position, subscription);
        }
    }

    /// Records that the last of these deliveries are not committed.
    pub(super) fn mark_early(&mut self, queue: QueueId, deliveries: &[Delivery], uncommitted: Uncommitted) {
        self.early.on_delivered(queue, deliveries, uncommitted);
    }

    /// Returns the claims to the deliveries that may not be stored. Pending settlements and returns must be collected first.
    pub(super) fn early_claims(&mut self) -> Vec<EarlyClaim> {
        let is_held =
            |queue, position| self.held.get(&queue).is_some_and(|held| held.get(position).is_some());
        self.early.claims(&mut self.unsettled, is_held)
    }

    /// Applies the leader's response to such a claim. Pending settlements and returns must be collected first.
    pub(super) fn locate(&mut self, queue: QueueId, Location { position, moved_to }: Location) {
        let seq = self.next_seq();
        self.unsettled.extend(self.early.locate((queue, position), moved_to, seq));
        let consumer = self.held.get(&queue).and_then(|held| held.get(position)).copied();
        if let Some((to, consumer)) = moved_to.zip(consumer) {
            self.release(queue, PositionRange::one(position));
            self.hold(queue, [to], consumer);
        }
    }

    /// Settles deliveries that are not requeued.
    pub(super) fn settle(
        &mut self,
        queue: QueueId,
        positions: impl IntoIterator<Item = Position>,
        outcome: Settlement,
    ) {
        let mut run: Option<PositionRange> = None;
        for position in positions {
            match &mut run {
                Some(run) if run.last.next() == position => run.last = position,
                Some(_) | None => {
                    if let Some(done) = run.replace(PositionRange::one(position)) {
                        self.settle_range(queue, done, outcome);
                    }
                }
            }
        }
        if let Some(done) = run {
            self.settle_range(queue, done, outcome);
        }
    }

    /// Requeues deliveries.
    pub(super) fn return_deliveries(
        &mut self,
        queue: QueueId,
        ranges: &[PositionRange],
        reason: ReturnReason,
    ) {
        for range in ranges {
            self.release(queue, *range);
            self.returning.entry((queue, reason)).or_default().insert_range(*range);
        }
    }

    /// Requeues or rejects deliveries with changes. Pending settlements and returns must be collected first.
    pub(super) fn modify(&mut self, queue: QueueId, ranges: Vec<PositionRange>, modification: Modification) {
        ranges.iter().for_each(|range| self.release(queue, *range));
        self.push(HomeFrame::Modify { seq: self.next_seq(), queue, ranges, modification });
    }

    /// Requeues deliveries that arrived for a cancelled consumer and were never held.
    pub(super) fn refuse(&mut self, queue: QueueId, positions: impl IntoIterator<Item = Position>) {
        for range in PositionRange::collect(positions) {
            self.returning.entry((queue, ReturnReason::NeverDelivered)).or_default().insert_range(range);
        }
    }

    /// Drops the unrecorded settlements and returns, and replaces the deliveries that clients hold with placeholders.
    pub(super) fn void_all(&mut self, void: &mut VoidDeliveries) {
        self.collect();
        self.superseded.clear();
        // The empty frames are kept, because sequence numbers must have no gaps.
        self.unsettled.iter_mut().filter_map(parts).for_each(|(_, _, ranges)| ranges.clear());
        let moved_from = std::mem::take(&mut self.early).into_former_positions();
        let mut all = Vec::new();
        for (queue, held) in std::mem::take(&mut self.held) {
            let known = |position| moved_from.get(&(queue, position)).copied().unwrap_or(position);
            all.extend(held.iter().map(|(position, consumer)| (queue, known(position), *consumer)));
        }
        void.add(&mut all);
        all.into_iter().for_each(|(queue, position, consumer)| self.hold(queue, [position], consumer));
    }

    /// Drops the frames up to `up_to_seq`, which the leader has recorded.
    pub(super) fn recorded(&mut self, up_to_seq: u64) {
        while self.first_seq <= up_to_seq && self.unsettled.pop_front().is_some() {
            self.superseded.remove(&self.first_seq);
            self.first_seq += 1;
        }
    }

    /// Returns the sequence number of the first unrecorded settlement or return, and the next sequence number
    /// to assign.
    pub(super) fn seq_range(&self) -> (u64, u64) {
        (self.first_seq, self.next_seq())
    }

    /// Asks the leader to record the pending settlements without delay.
    pub(super) fn expedite(&mut self) {
        self.awaited = true;
    }

    /// Turns the pending settlements and returns into numbered frames.
    pub(super) fn collect(&mut self) {
        let deferrable = !std::mem::take(&mut self.awaited);
        for (queue, positions) in std::mem::take(&mut self.settling) {
            let (seq, ranges) = (self.next_seq(), positions.ranges().collect());
            self.push(HomeFrame::Settle { seq, queue, ranges, rejected: false, failed: false, deferrable });
        }
        for (queue, failed, ranges) in std::mem::take(&mut self.rejecting) {
            let seq = self.next_seq();
            self.push(HomeFrame::Settle { seq, queue, ranges, rejected: true, failed, deferrable });
        }
        for ((queue, reason), positions) in std::mem::take(&mut self.returning) {
            let (seq, ranges) = (self.next_seq(), positions.ranges().collect());
            self.push(HomeFrame::Return {
                seq,
                queue,
                ranges,
                failed: reason.has_failed(),
                delivered: reason.was_delivered(),
            });
        }
        if !deferrable && self.last_is_deferrable() {
            // The awaited settlement was already sent; an empty one asks the leader to flush it.
            let (seq, queue) = (self.next_seq(), QueueId(0));
            self.push(HomeFrame::Settle {
                seq,
                queue,
                ranges: Vec::new(),
                rejected: false,
                failed: false,
                deferrable,
            });
        }
    }

    /// Whether the last unrecorded settlement was sent as deferrable.
    fn last_is_deferrable(&self) -> bool {
        let last = self.unsettled.iter().rev().find_map(|frame| match frame {
            HomeFrame::Settle { deferrable, .. } => Some(*deferrable),
            _ => None,
        });
        last.unwrap_or(false)
    }

    /// Removes positions from the unrecorded frames if they were redelivered since, whether they
    /// are still held or settled again. The redelivery proves that the leader processed the first
    /// frame. Resending it would settle the second delivery, and the message would go to another
    /// consumer while it is held here.
    pub(super) fn remove_superseded(&mut self) {
        let mut later: BTreeMap<QueueId, PositionSet> = BTreeMap::new();
        for (queue, held) in &self.held {
            let positions = later.entry(*queue).or_default();
            held.iter().for_each(|(position, _)| {
                positions.insert(position);
            });
        }
        for frame in self.unsettled.iter_mut().rev() {
            let Some((seq, queue, ranges)) = parts(frame) else { continue };
            let later = later.entry(queue).or_default();
            let mut kept = PositionSet::new();
            for range in std::mem::take(ranges) {
                kept.insert_range(range);
                for superseded in later.take_range(range) {
                    kept.take_range(superseded);
                    self.superseded.entry(*seq).or_default().push(superseded);
                }
                later.insert_range(range);
            }
            // An empty frame is kept, because sequence numbers must have no gaps.
            *ranges = kept.ranges().collect();
        }
    }

    /// Returns the frames to resend. A return is followed by a copy for its superseded messages, whose counts and
    /// annotations may not have been recorded.
    pub(super) fn frames_to_resend(&self) -> impl Iterator<Item = HomeFrame> {
        self.unsettled
            .iter()
            .flat_map(|frame| std::iter::once(frame.clone()).chain(self.superseded_part(frame)))
    }

    fn superseded_part(&self, frame: &HomeFrame) -> Option<HomeFrame> {
        let mut copy = frame.clone();
        let (HomeFrame::Return { seq, queue, ranges, delivered: true, .. }
        | HomeFrame::Modify {
            seq,
            queue,
            ranges,
            modification: Modification { outcome: Settlement::Requeue { .. }, .. },
        }) = &mut copy
        else {
            return None;
        };
        *ranges = self.superseded.get(seq)?.iter().copied().collect::<PositionSet>().ranges().collect();
        *queue = SUPERSEDED_LANE.of(*queue);
        Some(copy)
    }

    /// Returns the deliveries that a leader must not redeliver, because clients still hold them or their
    /// settlement or return is not recorded yet.
    pub(super) fn claims(&self) -> Vec<HeldFrame> {
        let mut claims = Vec::new();
        for (queue, held) in &self.held {
            let mut by_consumer: BTreeMap<Option<SubscriptionId>, Vec<Position>> = BTreeMap::new();
            for (position, subscription) in held.iter() {
                by_consumer.entry(*subscription).or_default().push(position);
            }
            for (subscription, mut positions) in by_consumer {
                positions.sort_unstable();
                let ranges = PositionRange::collect(positions);
                claims.push(HeldFrame { queue: *queue, subscription, ranges });
            }
        }
        for frame in &self.unsettled {
            let (queue, ranges, is_return) = match frame {
                HomeFrame::Settle { queue, ranges, .. } => (queue, ranges, false),
                HomeFrame::Return { queue, ranges, .. } => (queue, ranges, true),
                HomeFrame::Modify { queue, ranges, modification, .. } => {
                    (queue, ranges, matches!(modification.outcome, Settlement::Requeue { .. }))
                }
                _ => continue,
            };
            let subscription = is_return.then_some(RETURNING_SUBSCRIPTION);
            claims.push(HeldFrame { queue: *queue, subscription, ranges: ranges.clone() });
        }
        claims
    }

    fn settle_range(&mut self, queue: QueueId, range: PositionRange, outcome: Settlement) {
        self.release(queue, range);
        if outcome == Settlement::Ack {
            self.settling.entry(queue).or_default().insert_range(range);
            return;
        }
        let failed = outcome == Settlement::Reject;
        match self.rejecting.last_mut() {
            Some((known, has_failed, ranges))
                if (*known, *has_failed) == (queue, failed)
                    && ranges.last().is_some_and(|last| last.last < range.first) =>
            {
                match ranges.last_mut().filter(|last| last.last.next() == range.first) {
                    Some(last) => last.last = range.last,
                    None => ranges.push(range),
                }
            }
            Some(_) | None => self.rejecting.push((queue, failed, vec![range])),
        }
    }

    fn push(&mut self, mut frame: HomeFrame) {
        for (queue, moved) in self.early.on_settled(&mut frame) {
            self.release(queue, PositionRange::one(moved));
        }
        self.unsettled.push_back(frame);
    }

    fn release(&mut self, queue: QueueId, range: PositionRange) {
        if let Some(held) = self.held.get_mut(&queue) {
            held.take_range(range, |_, _| true, |_, _| {});
            if held.is_empty() {
                self.held.remove(&queue);
            }
        }
    }

    fn next_seq(&self) -> u64 {
        self.first_seq + self.unsettled.len() as u64
    }
}
