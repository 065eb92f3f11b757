//! The deliveries that a home node holds of one host's queues, and the settlements and returns that are not
//! known to be recorded.
//!
//! Part of [`HomeSession`](super::HomeSession), which sends the frames made here.

use std::collections::{BTreeMap, VecDeque};

use warren_proto::session::{Held as HeldFrame, HomeFrame};
use warren_types::request::ReturnReason;
use warren_types::{Position, PositionRange, QueueId, SubscriptionId};

use crate::held::Held;
use crate::positions::PositionSet;

#[derive(Debug)]
pub(super) struct Holding {
    /// Messages delivered to this home node and neither settled nor returned.
    held: BTreeMap<QueueId, Held<Option<SubscriptionId>>>,
    /// Settles and returns of this batch, not in a frame yet.
    settling: BTreeMap<QueueId, PositionSet>,
    /// Rejected deliveries in the order of their rejection, in which they become dead letters; the ranges of
    /// each are ascending.
    rejecting: Vec<(QueueId, Vec<PositionRange>)>,
    returning: BTreeMap<(QueueId, ReturnReason), PositionSet>,
    /// Settles and returns that are not known to be recorded; the first has sequence `first_seq`.
    unsettled: VecDeque<HomeFrame>,
    first_seq: u64,
    /// Whether a client is waiting for all of these to be recorded.
    awaited: bool,
}

impl Holding {
    pub(super) fn new() -> Self {
        Self {
            held: BTreeMap::new(),
            settling: BTreeMap::new(),
            rejecting: Vec::new(),
            returning: BTreeMap::new(),
            unsettled: VecDeque::new(),
            first_seq: 1,
            awaited: false,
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

    /// Frames that are not known to be recorded, in order.
    pub(super) fn unsettled(&self) -> &VecDeque<HomeFrame> {
        &self.unsettled
    }

    /// Whether this batch may settle a delivery of one of these queues. Rejections are not searched by queue.
    pub(super) fn is_settling(&self, queues: &[QueueId]) -> bool {
        !self.rejecting.is_empty() || queues.iter().any(|queue| self.settling.contains_key(queue))
    }

    /// Notes deliveries; those of `basic.get` have no subscription.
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

    /// Settles deliveries: acknowledged, or `rejected` without requeue.
    pub(super) fn settle(
        &mut self,
        queue: QueueId,
        positions: impl IntoIterator<Item = Position>,
        rejected: bool,
    ) {
        let mut run: Option<PositionRange> = None;
        for position in positions {
            match &mut run {
                Some(run) if run.last.next() == position => run.last = position,
                Some(_) | None => {
                    if let Some(done) = run.replace(PositionRange::one(position)) {
                        self.settle_range(queue, done, rejected);
                    }
                }
            }
        }
        if let Some(done) = run {
            self.settle_range(queue, done, rejected);
        }
    }

    /// Returns deliveries to their place.
    pub(super) fn give_back(&mut self, queue: QueueId, ranges: &[PositionRange], reason: ReturnReason) {
        for range in ranges {
            self.let_go(queue, *range);
            self.returning.entry((queue, reason)).or_default().insert_range(*range);
        }
    }

    /// Returns messages that were never noted as held, because their consumer is gone.
    pub(super) fn refuse(&mut self, queue: QueueId, positions: impl IntoIterator<Item = Position>) {
        for range in PositionRange::collect(positions) {
            self.returning.entry((queue, ReturnReason::NeverDelivered)).or_default().insert_range(range);
        }
    }

    /// Drops the frames up to this sequence, which are recorded.
    pub(super) fn recorded(&mut self, up_to_seq: u64) {
        while self.first_seq <= up_to_seq && self.unsettled.pop_front().is_some() {
            self.first_seq += 1;
        }
    }

    /// The sequence of the first settlement or return that is not known to be recorded, and that of the next
    /// one to come.
    pub(super) fn marks(&self) -> (u64, u64) {
        (self.first_seq, self.next_seq())
    }

    /// Asks the leader to record the settlements so far without delay.
    pub(super) fn hurry(&mut self) {
        self.awaited = true;
    }

    /// Gives each gathered settlement and return its sequence.
    pub(super) fn collect(&mut self) {
        let patient = !std::mem::take(&mut self.awaited);
        for (queue, positions) in std::mem::take(&mut self.settling) {
            let (seq, ranges) = (self.next_seq(), positions.ranges().collect());
            self.unsettled.push_back(HomeFrame::Settle { seq, queue, ranges, rejected: false, patient });
        }
        for (queue, ranges) in std::mem::take(&mut self.rejecting) {
            let seq = self.next_seq();
            self.unsettled.push_back(HomeFrame::Settle { seq, queue, ranges, rejected: true, patient });
        }
        for ((queue, reason), positions) in std::mem::take(&mut self.returning) {
            let (seq, ranges) = (self.next_seq(), positions.ranges().collect());
            self.unsettled.push_back(HomeFrame::Return {
                seq,
                queue,
                ranges,
                failed: reason.has_failed(),
                delivered: reason.was_delivered(),
            });
        }
        if !patient && self.ends_patiently() {
            // The awaited settlement was already sent; an empty one asks the leader to flush it.
            let (seq, queue) = (self.next_seq(), QueueId(0));
            self.unsettled.push_back(HomeFrame::Settle {
                seq,
                queue,
                ranges: Vec::new(),
                rejected: false,
                patient,
            });
        }
    }

    /// Whether the last settlement that is not known to be recorded may wait.
    fn ends_patiently(&self) -> bool {
        let last = self.unsettled.iter().rev().find_map(|frame| match frame {
            HomeFrame::Settle { patient, .. } => Some(*patient),
            _ => None,
        });
        last.unwrap_or(false)
    }

    /// Removes positions from the frames to be repeated that were delivered again since and are held, or were
    /// settled or returned once more. The leader knows of the first settlement, since it delivered a second
    /// time; repeated, the frame would settle the second delivery, and its message would go to others while
    /// it is held here.
    pub(super) fn forget_superseded(&mut self) {
        let mut later: BTreeMap<QueueId, PositionSet> = BTreeMap::new();
        for (queue, held) in &self.held {
            let positions = later.entry(*queue).or_default();
            held.iter().for_each(|(position, _)| {
                positions.insert(position);
            });
        }
        for frame in self.unsettled.iter_mut().rev() {
            let (HomeFrame::Settle { queue, ranges, .. } | HomeFrame::Return { queue, ranges, .. }) = frame
            else {
                continue;
            };
            let later = later.entry(*queue).or_default();
            let mut kept = PositionSet::new();
            for range in std::mem::take(ranges) {
                kept.insert_range(range);
                for superseded in later.take_range(range) {
                    kept.take_range(superseded);
                }
                later.insert_range(range);
            }
            // A frame without ranges stays, since its sequence counts.
            *ranges = kept.ranges().collect();
        }
    }

    /// The deliveries that must not go to others: those held, and those settled or returned without being
    /// recorded yet.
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
            if let HomeFrame::Settle { queue, ranges, .. } | HomeFrame::Return { queue, ranges, .. } = frame {
                claims.push(HeldFrame { queue: *queue, subscription: None, ranges: ranges.clone() });
            }
        }
        claims
    }

    fn settle_range(&mut self, queue: QueueId, range: PositionRange, rejected: bool) {
        self.let_go(queue, range);
        if !rejected {
            self.settling.entry(queue).or_default().insert_range(range);
            return;
        }
        match self.rejecting.last_mut() {
            Some((known, ranges))
                if *known == queue && ranges.last().is_some_and(|last| last.last < range.first) =>
            {
                match ranges.last_mut().filter(|last| last.last.next() == range.first) {
                    Some(last) => last.last = range.last,
                    None => ranges.push(range),
                }
            }
            Some(_) | None => self.rejecting.push((queue, vec![range])),
        }
    }

    fn let_go(&mut self, queue: QueueId, range: PositionRange) {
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
