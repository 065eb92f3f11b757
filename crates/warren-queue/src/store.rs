//! The store of a node's transient queues. It applies records like a replica, but in memory and
//! without a log.
//!
//! It assigns positions by the same rules as the replicated store, so a
//! [`HostLeader`](crate::HostLeader) works the same on both. Its owner limits its size by
//! taking the oldest messages out of it (`store/eviction.rs`).

mod eviction;
mod history;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::history::HistoryIndex;
use warren_proto::shard::{AppliedRecord, Enqueue, Op, OpeningState, QueueState, Record, StoredMessage};
use warren_types::{LogIndex, Message, Position, PositionRange, QueueId, SessionId, Term, UnixMillis};

use crate::buffers::detach_scattered;

pub use transfer::ExportedLane;

#[derive(Clone, Debug, Default)]
struct MemoryQueue {
    last: Position,
    mark: Position,
    used: bool,
    messages: BTreeMap<Position, MemoryMessage>,
    bytes: u64,
}

#[derive(Clone, Debug)]
struct MemoryMessage {
    /// The value of [`MemoryStore::arrived_bytes`] with this message, which its copies in other queues share.
    arrival: u64,
    delivery_count: u32,
    time: UnixMillis,
    message: Message,
}

/// An in-memory message store.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    applied: u64,
    arrived_bytes: u64,
    queues: BTreeMap<QueueId, MemoryQueue>,
    sessions: BTreeMap<SessionId, u64>,
    refused: BTreeMap<SessionId, Vec<u64>>,
    archived: BTreeMap<(QueueId, Position), MemoryMessage>,
    /// Those of them that are parked.
    parked: BTreeMap<(QueueId, Position), warren_types::parking::ParkCause>,
    histories: BTreeMap<QueueId, HistoryIndex>,
}

impl MemoryStore {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the record and returns the positions that it assigned. Messages that would pin a much larger buffer
    /// are copied, and the returned record shares those copies.
    pub fn apply(&mut self, mut record: Record) -> AppliedRecord {
        for op in &mut record.ops {
            if let Op::Enqueue(enqueue) = op {
                detach_scattered(&mut enqueue.messages);
            }
        }
        self.applied += 1;
        let mut positions = Vec::new();
        for op in &record.ops {
            match op {
                Op::Enqueue(enqueue) => self.enqueue(enqueue, record.time, &mut positions),
                Op::Settle { queue, reason: _, ranges } => self.settle(*queue, ranges),
                Op::Return { queue, ranges } => self.return_deliveries(*queue, ranges),
                Op::Reserve { queue, up_to } => {
                    let queue = self.queues.entry(*queue).or_default();
                    queue.mark = queue.mark.max(*up_to);
                }
                Op::Unreserve { queue, after } => {
                    let queue = self.queues.entry(*queue).or_default();
                    queue.mark = queue.mark.min(*after);
                }
                Op::Skip { queue, up_to } => {
                    let queue = self.queues.entry(*queue).or_default();
                    queue.last = queue.last.max(*up_to);
                }
                Op::Purge { queue, up_to, keep } => self.purge(*queue, *up_to, keep),
                Op::DropQueue { queue } => {
                    self.queues.remove(queue);
                    self.drop_history_lane(*queue);
                }
                Op::CloseSession { session } => {
                    self.sessions.remove(session);
                    self.refused.remove(session);
                }
                Op::Refuse { session, learned, sequences } => {
                    let refused = self.refused.entry(*session).or_default();
                    refused.extend(sequences);
                    refused.retain(|sequence| sequence > learned);
                }
                Op::MarkUsed { queue } => self.queues.entry(*queue).or_default().used = true,
                Op::History(change) => self.change_history(change, record.time),
                // Streams are always replicated, and only replicated shards are imported.
                Op::OpenStream { .. } | Op::TrimStream { .. } | Op::Import(_) => {}
            }
        }
        AppliedRecord { index: LogIndex(self.applied), term: Term(1), record, positions }
    }

    /// Loads live messages after `after`, up to the limits but at least one. Also returns whether
    /// the read reached the end of the queue.
    #[must_use]
    pub fn load(
        &self,
        queue: QueueId,
        after: Position,
        max_messages: u32,
        max_bytes: u64,
    ) -> (Vec<StoredMessage>, bool) {
        let mut loaded = Vec::new();
        let Some(queue) = self.queues.get(&queue) else { return (loaded, true) };
        let mut bytes = 0_u64;
        for (position, stored) in queue.messages.range(after.next()..) {
            bytes = bytes.saturating_add(stored.message.size() as u64);
            if !loaded.is_empty() && (loaded.len() >= max_messages as usize || bytes > max_bytes) {
                return (loaded, false);
            }
            loaded.push(StoredMessage {
                position: *position,
                delivery_count: stored.delivery_count,
                time: stored.time,
                message: stored.message.clone(),
            });
        }
        (loaded, true)
    }

    /// Returns when the first live message at or after `position` was recorded.
    #[must_use]
    pub fn time_at(&self, queue: QueueId, position: Position) -> Option<UnixMillis> {
        self.queues.get(&queue)?.messages.range(position..).next().map(|(_, stored)| stored.time)
    }

    /// Returns the initial state for a new leader.
    #[must_use]
    pub fn opening_state(&self) -> OpeningState {
        let queues = self.queues.iter().map(|(id, queue)| QueueState {
            queue: *id,
            next_position: queue.last.next(),
            live: queue.messages.len() as u64,
            live_bytes: queue.messages.values().map(|stored| stored.message.body.len() as u64).sum(),
            mark: queue.mark,
            maybe_delivered: PositionRange::collect(
                queue.messages.range(..=queue.mark).map(|(position, _)| *position),
            ),
            maybe_delivered_bytes: {
                let delivered = queue.messages.range(..=queue.mark);
                delivered.map(|(_, stored)| stored.message.body.len() as u64).sum()
            },
            used: queue.used,
        });
        OpeningState {
            applied: LogIndex(self.applied),
            queues: queues.collect(),
            sessions: self.sessions.iter().map(|(session, seq)| (*session, *seq)).collect(),
            refused: self.refused.iter().map(|(session, refused)| (*session, refused.clone())).collect(),
            streams: Vec::new(),
            archived: Vec::from_iter(BTreeSet::from_iter(self.archived.keys().map(|(lane, _)| *lane))),
        }
    }

    /// Total size of all stored messages, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.queues.values().map(|queue| queue.bytes).sum()
    }

    /// The live positions of a queue.
    #[must_use]
    pub fn live(&self, queue: QueueId) -> Vec<Position> {
        self.queues.get(&queue).map_or_else(Vec::new, |queue| queue.messages.keys().copied().collect())
    }

    fn enqueue(&mut self, enqueue: &Enqueue, time: UnixMillis, positions: &mut Vec<Position>) {
        let passed = self.sessions.entry(enqueue.session).or_default();
        for enqueued in &enqueue.messages {
            let skip = enqueued.seq <= *passed;
            self.arrived_bytes += eviction::memory_of(&enqueued.message, enqueued.queues.len());
            for id in &enqueued.queues {
                if skip {
                    positions.push(Position(0));
                    continue;
                }
                let queue = self.queues.entry(*id).or_default();
                queue.last = queue.last.next();
                queue.bytes = queue.bytes.saturating_add(enqueued.message.size() as u64);
                let stored = MemoryMessage {
                    arrival: self.arrived_bytes,
                    delivery_count: 0,
                    time,
                    message: enqueued.message.clone(),
                };
                queue.messages.insert(queue.last, stored);
                positions.push(queue.last);
            }
        }
        *passed = enqueue.last_seq.max(*passed);
    }

    fn settle(&mut self, queue: QueueId, ranges: &[PositionRange]) {
        let Some(queue) = self.queues.get_mut(&queue) else { return };
        for range in ranges {
            while let Some((position, _)) =
                queue.messages.range(range.first..=range.last.max(range.first)).next()
            {
                if *position > range.last {
                    break;
                }
                let position = *position;
                queue.remove(position);
            }
        }
    }

    fn return_deliveries(&mut self, queue: QueueId, ranges: &[PositionRange]) {
        let Some(queue) = self.queues.get_mut(&queue) else { return };
        for range in ranges.iter().filter(|range| range.count() > 0) {
            for (_, stored) in queue.messages.range_mut(range.first..=range.last) {
                stored.delivery_count = stored.delivery_count.saturating_add(1);
            }
        }
    }

    fn purge(&mut self, queue: QueueId, up_to: Position, keep: &[PositionRange]) {
        let Some(queue) = self.queues.get_mut(&queue) else { return };
        let keep: crate::PositionSet = keep.iter().copied().collect();
        let gone: Vec<Position> = queue
            .messages
            .range(..=up_to)
            .map(|(position, _)| *position)
            .filter(|position| !keep.contains(*position))
            .collect();
        for position in gone {
            queue.remove(position);
        }
    }
}

impl MemoryQueue {
    fn remove(&mut self, position: Position) -> Option<MemoryMessage> {
        let stored = self.messages.remove(&position)?;
        self.bytes = self.bytes.saturating_sub(stored.message.size() as u64);
        if self.messages.is_empty() {
            // An emptied map keeps its last node, which is over 1 KiB.
            self.messages = BTreeMap::new();
        }
        Some(stored)
    }
}
