//! Read-only queries on a replica's state: the message counts and delivered marks that a new leader starts
//! from, and message locations.

use std::collections::BTreeMap;

use warren_proto::shard::{OpeningState, QueueState, References, StreamState};
use warren_types::{Position, QueueId, UnixMillis};

use super::apply::ShardState;
use super::journal::UnmovedEntry;
use super::queue::{Queue, QueueMeta};
use super::runs::Run;
use super::stream::Stream;
use crate::simulated::{InjectedBug, is_bug_injected};

/// The live messages to load from one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlannedRead {
    pub(crate) run: Run,
    /// Whether the bodies have left the log.
    pub(crate) moved: bool,
    /// The position and delivery count of each message.
    pub(crate) messages: Vec<(u64, u32)>,
}

impl ShardState {
    /// Returns the state that a new leader starts from. The cost is linear in the number of runs, not of
    /// messages.
    #[must_use]
    pub fn opening(&self) -> OpeningState {
        OpeningState {
            applied: self.applied,
            queues: self.all_queues().map(|(id, queue)| queue_state(id, &queue)).collect(),
            sessions: self.sessions().collect(),
            refused: self
                .refused
                .keys()
                .map(|session| (*session, self.refused_sequences(*session)))
                .collect(),
            streams: self.streams.iter().map(|(id, stream)| stream_state(*id, stream)).collect(),
        }
    }

    /// Returns a queue's first live position, if any, its next position, and the size of its live messages.
    pub(crate) fn queue_bounds(&self, id: QueueId) -> (Option<Position>, Position, u64) {
        let Some(queue) = self.queues.get(&id) else { return (None, self.next_position(id), 0) };
        let live = queue.runs.iter().next().map(|run| queue.live_in(run, run.first, run.last()));
        let first = live.and_then(|live| live.first().map(|(first, _)| Position(*first)));
        (first, Position(queue.meta.next), queue.live_bytes)
    }

    /// Returns the time of the run that holds a queue's first live message at or after `position`.
    pub(crate) fn time_at(&self, id: QueueId, position: Position) -> Option<UnixMillis> {
        let queue = self.queues.get(&id)?;
        let run = queue.runs.iter_from(position.0).find(|run| {
            let (first, last) = (run.first.max(position.0), run.last());
            queue.settled.in_range(first, last).next() != Some((first, last))
        });
        run.map(|run| run.time)
    }

    /// Returns the first position of a queue's first run that is not older than `since`.
    pub(crate) fn first_run_since(&self, id: QueueId, since: UnixMillis) -> Option<Position> {
        self.queues.get(&id)?.runs.iter().find(|run| run.time >= since).map(|run| Position(run.first))
    }

    /// Returns the first position of a queue's first run that arrived after the log entry `entry`.
    pub(crate) fn first_run_after(&self, id: QueueId, entry: u64) -> Option<Position> {
        self.queues.get(&id)?.runs.iter().find(|run| run.entry > entry).map(|run| Position(run.first))
    }

    /// Returns the first queue or stream that is not below `from` and may have messages.
    pub(crate) fn next_queue(&self, from: QueueId) -> Option<QueueId> {
        let queue = self.queues.range(from..).next().map(|(id, _)| *id);
        queue.into_iter().chain(self.streams.range(from..).next().map(|(id, _)| *id)).min()
    }

    /// Plans a read of up to `max` live messages after position `after`, and returns the plan with a flag
    /// that is true if it reaches the end of the queue. Messages from entries at or below `moved` are read
    /// from body files or the message store.
    pub(crate) fn plan(
        &self,
        id: QueueId,
        after: Position,
        max: usize,
        moved: u64,
    ) -> (Vec<PlannedRead>, bool) {
        let Some(queue) = self.queues.get(&id) else {
            return (Vec::new(), true);
        };
        let mut reads: Vec<PlannedRead> = Vec::new();
        let mut left = max;
        for run in queue.runs.iter_from(after.0.saturating_add(1)) {
            let live = queue.live_in(run, after.0.saturating_add(1), u64::MAX);
            let mut positions = live.into_iter().flat_map(|(first, last)| first..=last).peekable();
            if positions.peek().is_some() && left == 0 {
                return (reads, false);
            }
            let messages: Vec<(u64, u32)> = positions
                .by_ref()
                .take(left)
                .map(|position| (position, queue.counts.get(&position).copied().unwrap_or_default()))
                .collect();
            left -= messages.len();
            if !messages.is_empty() {
                reads.push(PlannedRead { run: *run, moved: run.entry <= moved, messages });
            }
            if positions.next().is_some() {
                return (reads, false);
            }
        }
        (reads, true)
    }

    /// Returns the log entry that contains the message, if the message is live.
    pub(crate) fn entry_of(&self, id: QueueId, position: u64) -> Option<u64> {
        self.queues.get(&id).and_then(|queue| queue.entry_of(position))
    }

    /// Returns whether some live message of the log entry may be shared between queues.
    pub(crate) fn has_shared_bodies(&self, entry: u64) -> bool {
        self.journal.has_shared_bodies(entry)
    }

    /// Returns the log entries above `entry` that contain live messages, with their runs. The cost is linear
    /// in the total number of runs.
    pub(crate) fn entries_after(&self, entry: u64) -> Vec<UnmovedEntry> {
        let mut entries: BTreeMap<u64, Vec<(QueueId, u64)>> = BTreeMap::new();
        for (id, queue) in &self.queues {
            for run in queue.runs.iter().filter(|run| run.entry > entry) {
                entries.entry(run.entry).or_default().push((*id, run.first));
            }
        }
        entries.into_iter().map(|(entry, runs)| UnmovedEntry { entry, runs }).collect()
    }

    /// Returns a queue's runs that arrived in a log entry.
    pub(crate) fn runs_of_entry(&self, id: QueueId, entry: u64) -> impl Iterator<Item = &Run> {
        self.queues.get(&id).into_iter().flat_map(move |queue| queue.runs.of_entry(entry))
    }

    /// Returns the run that starts at `first` and its live ranges, if the run exists.
    pub(crate) fn run_with_live_ranges(&self, id: QueueId, first: u64) -> Option<(Run, Vec<(u64, u64)>)> {
        let queue = self.queues.get(&id)?;
        let run = queue.runs.at(first)?;
        Some((*run, queue.live_in(run, run.first, run.last())))
    }

    /// Returns the total number of runs in all queues.
    #[must_use]
    pub fn runs(&self) -> usize {
        self.queues.values().map(|queue| queue.runs.len()).sum()
    }

    /// Returns the approximate memory used by the queues and their runs, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let full: usize = self.queues.values().map(|queue| queue.runs.memory() + size_of::<Queue>()).sum();
        full + self.empty_queues.len() * size_of::<(QueueId, QueueMeta)>()
    }
}

fn queue_state(id: QueueId, queue: &Queue) -> QueueState {
    QueueState {
        queue: id,
        next_position: Position(queue.meta.next),
        live: queue.live,
        live_bytes: queue.live_bytes,
        mark: Position(queue.meta.mark),
        maybe_delivered: queue.live_up_to(queue.meta.mark),
        maybe_delivered_bytes: queue.live_bytes_up_to(queue.meta.mark),
        used: queue.meta.used,
    }
}

fn stream_state(id: QueueId, stream: &Stream) -> StreamState {
    let producers = match is_bug_injected(InjectedBug::ForgetProducers) {
        true => References::default(),
        false => stream.producers.clone(),
    };
    StreamState {
        queue: id,
        head: stream.meta.head,
        last: stream.meta.last.position,
        tail: stream.meta.tail,
        producers,
    }
}
