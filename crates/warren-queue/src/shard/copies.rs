//! Tracks which originals a queue has received copies of, so that a replay adds one copy of each.
//!
//! A message that goes round a retry loop, or is replayed and consumed, has several entries with the same origin.
//! Receipts store the origin and the position of each copy.

use std::collections::BTreeMap;

use warren_proto::history::{CopyRun, ReplayReceipt};
use warren_proto::operate::history::{Appended, CountDuplicates, SelectionId};
use warren_proto::shard::Enqueue;
use warren_types::history::MessageOrigin;
use warren_types::{Position, QueueId, UnixMillis};

use super::HostLeader;
use super::pins::PIN_LEASE_MS;
use crate::PositionSet;
use crate::lane::{self, LaneId};

/// Returns whether the store has a message in its queue, given its lane and its position there.
pub(super) type IsQueued<'a> = &'a dyn Fn(QueueId, Position) -> bool;

/// Why an entry needs no copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duplicate {
    /// The same replay has made one. That decision is final.
    SameReplay,
    /// The copy of another replay is still in the queue.
    StillQueued,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    position: Position,
    count: u64,
    selection: u64,
    /// The position of the receipt in its lane.
    receipt: Position,
}

impl Run {
    fn skip(self, count: u64) -> Self {
        Self { position: Position(self.position.0.saturating_add(count)), count: self.count - count, ..self }
    }
}

/// The latest copy of each original in one queue.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The committed copies, by their first origin. Runs do not overlap.
    runs: BTreeMap<MessageOrigin, Run>,
    /// The selection of each copy that is not committed yet.
    pending: BTreeMap<MessageOrigin, u64>,
    /// The origins that each dry run has counted, and when to forget them.
    counted: BTreeMap<(u64, u64), (UnixMillis, BTreeMap<QueueId, PositionSet>)>,
}

impl Copies {
    pub(super) fn duplicate(
        &self,
        queue: QueueId,
        origin: MessageOrigin,
        selection: SelectionId,
        is_queued: IsQueued<'_>,
    ) -> Option<Duplicate> {
        let (made_by, position) = match self.pending.get(&origin) {
            Some(made_by) => (*made_by, None),
            None => self.find(origin).map(|run| (run.selection, Some(run.position)))?,
        };
        if made_by == selection.id {
            return (!selection.is_operation).then_some(Duplicate::SameReplay);
        }
        position
            .is_none_or(|position| is_queued(LaneId::at(position).of(queue), lane::stored(position)))
            .then_some(Duplicate::StillQueued)
    }

    /// Returns whether another replay has made a copy of this original.
    pub(super) fn is_repeat(&self, origin: MessageOrigin, selection: SelectionId) -> bool {
        !selection.is_operation && self.find(origin).is_some_and(|run| run.selection != selection.id)
    }

    /// Counts the duplicates and the repeats in a batch of a dry run.
    pub(super) fn count(
        &mut self,
        now: UnixMillis,
        batch: &CountDuplicates,
        is_queued: IsQueued<'_>,
    ) -> Appended {
        let CountDuplicates { queue, selection, run, ref origins } = *batch;
        let (_, mut seen) = self.counted.remove(&(selection.id, run)).unwrap_or_default();
        let mut counts = Appended::default();
        for &origin in origins {
            if self.duplicate(queue, origin, selection, is_queued).is_some()
                || (!selection.is_operation && !seen.entry(origin.queue).or_default().insert(origin.position))
            {
                counts.duplicates += 1;
            } else if self.is_repeat(origin, selection) {
                counts.repeated += 1;
            }
        }
        self.counted.insert((selection.id, run), (UnixMillis(now.0.saturating_add(PIN_LEASE_MS)), seen));
        counts
    }

    pub(super) fn on_accepted(&mut self, origin: MessageOrigin, selection: SelectionId) {
        self.pending.insert(origin, selection.id);
    }

    /// Adds the copies of the receipt at `position`.
    pub(super) fn on_stored(&mut self, position: Position, receipt: &ReplayReceipt) {
        for copy in receipt.copies.iter().filter(|copy| copy.count > 0) {
            let origins = copy.origin..after(copy.origin, copy.count);
            self.pending.extract_if(origins, |_, made_by| *made_by == receipt.selection).for_each(drop);
            self.remove(copy, |_| true);
            let (count, selection) = (copy.count, receipt.selection);
            self.runs
                .insert(copy.origin, Run { position: copy.position, count, selection, receipt: position });
        }
    }

    /// Drops the copies of an expired receipt, except those that a later one has replaced.
    pub(super) fn on_expired(&mut self, position: Position, receipt: &ReplayReceipt) {
        receipt.copies.iter().for_each(|copy| self.remove(copy, |run| run.receipt == position));
    }

    pub(super) fn forget_dry_runs(&mut self, now: UnixMillis) {
        self.counted.retain(|_, (end, _)| now < *end);
    }

    /// Returns the rest of the run that has this origin.
    fn find(&self, origin: MessageOrigin) -> Option<Run> {
        let (first, run) =
            self.runs.range(..=origin).next_back().filter(|(first, _)| first.queue == origin.queue)?;
        let offset = origin.position.0 - first.position.0;
        (offset < run.count).then(|| run.skip(offset))
    }

    fn remove(&mut self, copy: &CopyRun, is_meant: impl Fn(&Run) -> bool) {
        let end = after(copy.origin, copy.count);
        for boundary in [copy.origin, end] {
            let Some(rest) = self.find(boundary).filter(|_| !self.runs.contains_key(&boundary)) else {
                continue;
            };
            if let Some((_, head)) = self.runs.range_mut(..boundary).next_back() {
                head.count -= rest.count;
            }
            self.runs.insert(boundary, rest);
        }
        self.runs.extract_if(copy.origin..end, |_, run| is_meant(run)).for_each(drop);
    }
}

impl HostLeader {
    /// Completes the receipt that ends a record of replayed messages with the positions that they will get.
    pub(super) fn locate_copies(&mut self, enqueue: &mut Enqueue) {
        let Some((last, copies)) = enqueue.messages.split_last_mut() else { return };
        let Some((id, LaneId::RECEIPTS)) = last.queues.first().copied().map(LaneId::split) else { return };
        let (Some(queue), Ok(mut receipt)) =
            (self.queues.get_mut(&id), ReplayReceipt::decode(&last.message.body))
        else {
            return;
        };
        let (mut next, mut runs) = (BTreeMap::<LaneId, Position>::new(), Vec::<CopyRun>::new());
        let lanes = copies.iter().flat_map(|copy| &copy.queues).map(|lane| LaneId::split(*lane).1);
        for (CopyRun { origin, .. }, lane) in receipt.copies.iter().copied().zip(lanes) {
            let next = next.entry(lane).or_insert_with(|| match lane.is_bucket() {
                true => *queue.inventory.scheduled_or_default().predicted(lane),
                false => queue.lanes.get_mut(lane).predicted,
            });
            let position = *next;
            *next = position.next();
            match runs.last_mut() {
                Some(run)
                    if after(run.origin, run.count) == origin && run.position.0 + run.count == position.0 =>
                {
                    run.count += 1;
                }
                Some(_) | None => runs.push(CopyRun { origin, position, count: 1 }),
            }
        }
        receipt.copies = runs;
        last.message.body = receipt.encode();
    }
}

fn after(origin: MessageOrigin, count: u64) -> MessageOrigin {
    MessageOrigin { position: Position(origin.position.0.saturating_add(count)), ..origin }
}
