//! A replica's state for a single queue.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Position, PositionRange};

use super::archived::Archived;
use super::ranges::RangeSet;
use super::runs::{MESSAGE_WEIGHT, Run, Runs};

/// A queue's stored metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueMeta {
    /// The position to assign to the next message.
    pub next: u64,
    /// The delivered mark: the position up to which messages may have been delivered.
    pub mark: u64,
    /// Whether the queue has ever had a consumer.
    pub used: bool,
}

/// A queue's state in a replica. A position is live if a run covers it and it is not settled.
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    pub(crate) meta: QueueMeta,
    pub(crate) runs: Runs,
    /// Settled positions within the remaining runs.
    pub(crate) settled: RangeSet,
    /// The non-zero delivery counts of live positions.
    pub(crate) counts: BTreeMap<u64, u32>,
    pub(crate) archived: Archived,
    pub(crate) live: u64,
    pub(crate) live_bytes: u64,
    pub(crate) changed: QueueChanges,
}

/// The changes to a queue since the last checkpoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueChanges {
    /// The queue's next position at the last checkpoint. Runs that start at or after it have not been saved
    /// yet. It is 0 if no checkpoint has the queue.
    pub(crate) saved_next: u64,
    /// The first positions of saved runs that have changed.
    pub(crate) dirty: BTreeSet<u64>,
    /// Saved runs that have been removed.
    pub(crate) removed: RemovedRuns,
    /// Settled positions whose bodies are in the message store.
    pub(crate) freed: RangeSet,
    /// Whether the queue is in the shard's list of changed queues.
    pub(crate) is_tracked: bool,
}

impl Queue {
    pub(crate) fn new() -> Self {
        Self::with(QueueMeta { next: 1, mark: 0, used: false }, 0)
    }

    /// Creates a queue without runs whose metadata is in the last checkpoint.
    pub(crate) fn saved(meta: QueueMeta) -> Self {
        Self::with(meta, meta.next)
    }

    fn with(meta: QueueMeta, saved_next: u64) -> Self {
        Self {
            meta,
            runs: Runs::default(),
            settled: RangeSet::default(),
            counts: BTreeMap::new(),
            archived: Archived::default(),
            live: 0,
            live_bytes: 0,
            changed: QueueChanges { saved_next, ..QueueChanges::default() },
        }
    }

    /// Adds a finished run.
    pub(crate) fn push(&mut self, run: Run) {
        self.live += u64::from(run.live);
        self.live_bytes += run.live_bytes();
        self.runs.push(run);
    }

    /// Returns the sum of the runs' weights, including the archived messages; see [`Run::weight`].
    pub(crate) fn weight(&self) -> u64 {
        self.live_bytes + self.live * MESSAGE_WEIGHT
    }

    /// Returns the log entry that contains the message at `position`, if the message is live.
    pub(crate) fn entry_of(&self, position: u64) -> Option<u64> {
        let run = self.runs.next_from(position).filter(|run| run.first <= position)?;
        (self.settled.count_in(position, position) == 0).then_some(run.entry)
    }

    /// Returns the live positions of `run` inside `first..=last`.
    pub(crate) fn live_in(&self, run: &Run, first: u64, last: u64) -> Vec<(u64, u64)> {
        let (first, last) = (first.max(run.first), last.min(run.last()));
        if first > last { Vec::new() } else { self.settled.gaps_in(first, last) }
    }

    /// Returns the live positions at or below `last`, as ranges.
    pub(crate) fn live_up_to(&self, last: u64) -> Vec<PositionRange> {
        let mut ranges: Vec<PositionRange> = Vec::new();
        for run in self.runs.iter().take_while(|run| run.first <= last) {
            self.live_in(&run, run.first, last).into_iter().for_each(|range| extend(&mut ranges, range));
        }
        ranges
    }

    /// Returns the queued positions at or below `last`, and their total body size.
    pub(crate) fn queued_up_to(&self, last: u64) -> (Vec<PositionRange>, u64) {
        let (mut ranges, mut bytes) = (Vec::new(), 0);
        for (run, queued) in self.queued_in(0, last) {
            bytes += run.bytes_of(queued.iter().map(|(first, last)| last - first + 1).sum());
            queued.into_iter().for_each(|range| extend(&mut ranges, range));
        }
        (ranges, bytes)
    }

    /// Records that a saved run changed.
    pub(crate) fn touch(&mut self, run: &Run) {
        if run.first < self.changed.saved_next {
            self.changed.dirty.insert(run.first);
        }
    }
}

/// Appends a range, or merges it with the last one.
fn extend(ranges: &mut Vec<PositionRange>, (first, last): (u64, u64)) {
    match ranges.last_mut() {
        Some(range) if range.last.0.saturating_add(1) == first => range.last = Position(last),
        Some(_) | None => ranges.push(PositionRange { first: Position(first), last: Position(last) }),
    }
}

/// Removed runs as ranges of positions. Adjacent ranges merge, so a queue that is consumed in order needs one
/// entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemovedRuns(BTreeMap<u64, (u64, u32)>);

impl RemovedRuns {
    pub(crate) fn insert(&mut self, run: &Run) {
        let (mut first, mut last, mut runs) = (run.first, run.last(), 1);
        if let Some((&before, &(end, count))) = self.0.range(..first).next_back()
            && end.saturating_add(1) == first
        {
            self.0.remove(&before);
            first = before;
            runs += count;
        }
        if let Some((end, count)) = self.0.remove(&last.saturating_add(1)) {
            last = end;
            runs += count;
        }
        self.0.insert(first, (last, runs));
    }

    /// Returns the removed ranges as `(first position, last position, number of runs)`.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64, u32)> {
        self.0.iter().map(|(first, (last, runs))| (*first, *last, *runs))
    }
}
