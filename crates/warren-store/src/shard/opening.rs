//! Read-only queries on a replica's state: the message counts and delivered marks that a new leader starts
//! from, and message locations.

use warren_proto::shard::{OpeningState, QueueState, References, StreamState};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::apply::ShardState;

use super::queue::{Queue, QueueMeta};
use super::runs::Run;
use super::stream::Stream;
use crate::simulated::{InjectedBug, is_bug_injected};

/// The messages that a read asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted<'a> {
    /// Those after a position that are not archived.
    QueuedAfter(Position),
    /// Those in ascending ranges that are not archived.
    Queued(&'a [PositionRange]),
    /// The archived ones in ascending ranges.
    Archived(&'a [PositionRange]),
}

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
            archived: self
                .full_queues()
                .filter(|(_, queue)| queue.archived.messages() > 0)
                .map(|(id, _)| id)
                .collect(),
        }
    }

    /// Returns the state of a queue that has messages.
    pub(crate) fn state_of(&self, id: QueueId) -> Option<QueueState> {
        self.queues.get(&id).map(|queue| queue_state(id, queue))
    }

    /// Returns whether a queue has live messages.
    pub(crate) fn has_messages(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.live > 0)
    }

    /// Returns a queue's first live position, if any, its next position, and the size of its live messages.
    pub(crate) fn queue_bounds(&self, id: QueueId) -> (Option<Position>, Position, u64) {
        let Some(queue) = self.queues.get(&id) else { return (None, self.next_position(id), 0) };
        let live = queue.runs.iter().next().map(|run| queue.live_in(&run, run.first, run.last()));
        let first = live.and_then(|live| live.first().map(|(first, _)| Position(*first)));
        (first, Position(queue.meta.next), queue.live_bytes)
    }

    /// Returns the time of the run that holds a queue's first queued message at or after `position`.
    pub(crate) fn time_at(&self, id: QueueId, position: Position) -> Option<UnixMillis> {
        self.queues.get(&id)?.queued_in(position.0, u64::MAX).next().map(|(run, _)| run.time)
    }

    /// Returns the first position of a queue's first run that is not older than `since`.
    pub(crate) fn first_run_since(&self, id: QueueId, since: UnixMillis) -> Option<Position> {
        self.queues.get(&id)?.runs.iter().find(|run| run.time >= since).map(|run| Position(run.first))
    }

    /// Returns the first position of a queue's first run that arrived after the log entry `entry`.
    pub(crate) fn first_run_after(&self, id: QueueId, entry: u64) -> Option<Position> {
        self.queues.get(&id)?.runs.since_entry(entry.saturating_add(1)).next().map(|run| Position(run.first))
    }

    /// Returns the first queue or stream that is not below `from` and may have messages.
    pub(crate) fn next_queue(&self, from: QueueId) -> Option<QueueId> {
        let queue = self.queues.range(from..).next().map(|(id, _)| *id);
        queue.into_iter().chain(self.streams.range(from..).next().map(|(id, _)| *id)).min()
    }

    /// Plans a read of up to `max` messages, and returns the plan with a flag that is true if it has all that are
    /// wanted. Messages from entries at or below `moved` are read from body files or the message store.
    pub(crate) fn plan(
        &self,
        id: QueueId,
        wanted: Wanted<'_>,
        max: usize,
        moved: u64,
    ) -> (Vec<PlannedRead>, bool) {
        let Some(queue) = self.queues.get(&id) else {
            return (Vec::new(), true);
        };
        match wanted {
            Wanted::QueuedAfter(after) => {
                plan(queue, queue.queued_in(after.0.saturating_add(1), u64::MAX), max, moved)
            }
            Wanted::Queued(ranges) => {
                let by_run = ranges.iter().flat_map(|range| queue.queued_in(range.first.0, range.last.0));
                plan(queue, by_run, max, moved)
            }
            Wanted::Archived(ranges) => {
                let archived = ranges
                    .iter()
                    .flat_map(|range| queue.archived.positions().in_range(range.first.0, range.last.0));
                let by_run = archived.flat_map(|(first, last)| {
                    let runs = queue.runs.iter_from(first).take_while(move |run| run.first <= last);
                    runs.map(move |run| (run, vec![(first.max(run.first), last.min(run.last()))]))
                });
                plan(queue, by_run, max, moved)
            }
        }
    }

    /// Returns the log entry that contains the message, if the message is live.
    pub(crate) fn entry_of(&self, id: QueueId, position: u64) -> Option<u64> {
        self.queues.get(&id).and_then(|queue| queue.entry_of(position))
    }

    /// Returns whether some live message of the log entry may be shared between queues.
    pub(crate) fn has_shared_bodies(&self, entry: u64) -> bool {
        self.journal.has_shared_bodies(entry)
    }

    /// Returns whether this state has `run`, with every message that is not in the ascending ranges `settled`.
    pub(crate) fn has_messages_of(&self, id: QueueId, run: &Run, settled: &[(u64, u64)]) -> bool {
        self.queues.get(&id).is_some_and(|queue| {
            let is_settled = |(first, last): (u64, u64)| {
                settled
                    .get(settled.partition_point(|(_, end)| *end < last))
                    .is_some_and(|(start, _)| *start <= first)
            };
            queue.runs.at(run.first).is_some_and(|mut own| {
                own.live = run.live;
                own == *run
            }) && queue.settled.in_range(run.first, run.last()).all(is_settled)
        })
    }

    /// Returns a queue's runs that arrived in a log entry, each with its live ranges.
    pub(crate) fn runs_of_entry(
        &self,
        id: QueueId,
        entry: u64,
    ) -> impl Iterator<Item = (Run, Vec<(u64, u64)>)> {
        self.queues.get(&id).into_iter().flat_map(move |queue| {
            let runs = queue.runs.since_entry(entry).take_while(move |run| run.entry == entry);
            runs.map(|run| (run, queue.live_in(&run, run.first, run.last())))
        })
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

fn plan(
    queue: &Queue,
    by_run: impl Iterator<Item = (Run, Vec<(u64, u64)>)>,
    mut left: usize,
    moved: u64,
) -> (Vec<PlannedRead>, bool) {
    let mut reads: Vec<PlannedRead> = Vec::new();
    for (run, ranges) in by_run {
        if left == 0 {
            return (reads, false);
        }
        let mut positions = ranges.into_iter().flat_map(|(first, last)| first..=last);
        let with_count = |position| (position, queue.counts.get(&position).copied().unwrap_or_default());
        let messages: Vec<(u64, u32)> = positions.by_ref().take(left).map(with_count).collect();
        left -= messages.len();
        match reads.last_mut() {
            Some(last) if last.run.first == run.first => last.messages.extend(messages),
            Some(_) | None => reads.push(PlannedRead { run, moved: run.entry <= moved, messages }),
        }
        if positions.next().is_some() {
            return (reads, false);
        }
    }
    (reads, true)
}

fn queue_state(id: QueueId, queue: &Queue) -> QueueState {
    let (maybe_delivered, maybe_delivered_bytes) = queue.queued_up_to(queue.meta.mark);
    QueueState {
        queue: id,
        next_position: Position(queue.meta.next),
        live: queue.live - queue.archived.messages(),
        live_bytes: queue.live_bytes.saturating_sub(queue.archived.bytes()),
        mark: Position(queue.meta.mark),
        maybe_delivered,
        maybe_delivered_bytes,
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
