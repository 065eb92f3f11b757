//! Reads the transient queues of hosts that have ended, from memory and from the spill. Reading removes nothing, so a queue
//! whose move fails can be read again.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::shard::{Import, ImportedMessage, ImportedPlace, Op, Record, StoredMessage};
use warren_queue::ExportedLane;
use warren_types::{Position, QueueId, QueueSpec};

use super::memory::HostMemory;

/// The size at which a read or a record is complete.
const PART_BYTES: usize = 1 << 20;
const PART_MESSAGES: usize = 4096;

/// A queue that is leaving this node.
pub(crate) struct OutgoingQueue {
    pub(crate) spec: Arc<QueueSpec>,
    pub(crate) messages: u64,
    pub(crate) lanes: Vec<ExportedLane>,
}

/// A cursor over queues. A clone reads independently.
#[derive(Clone)]
pub(crate) struct Outgoing {
    memory: Arc<HostMemory>,
    /// The queues with their sizes in bytes.
    queues: Arc<[(u64, OutgoingQueue)]>,
    queue: usize,
    within: QueueCursor,
}

#[derive(Clone, Copy, Default)]
struct QueueCursor {
    lane: usize,
    /// The last spilled position, and the number of entries in memory, that have been read from that lane.
    spilled: Position,
    in_memory: usize,
    /// The bytes that have been read from the whole queue.
    bytes: u64,
}

impl Outgoing {
    /// Orders the queues by size, so that one large backlog does not use up the time of all others.
    pub(crate) fn new(memory: &Arc<HostMemory>, queues: Vec<OutgoingQueue>) -> Self {
        let spilled = BTreeMap::from_iter(memory.spill().queues());
        let size = |lane: &ExportedLane| {
            spilled.get(&lane.id).copied().unwrap_or_default() + size_of(&lane.entries) as u64
        };
        let mut queues =
            Vec::from_iter(queues.into_iter().map(|queue| (queue.lanes.iter().map(size).sum(), queue)));
        queues.sort_by_key(|(bytes, _)| *bytes);
        Self { memory: Arc::clone(memory), queues: queues.into(), queue: 0, within: QueueCursor::default() }
    }

    /// Returns the number of messages in the queues that have not been read completely.
    pub(crate) fn remaining_messages(&self) -> u64 {
        self.queues.iter().skip(self.queue).map(|(_, queue)| queue.messages).sum()
    }

    /// Returns the unread bytes of the current queue.
    pub(crate) fn remaining_bytes_of_queue(&self) -> u64 {
        self.queues.get(self.queue).map_or(0, |(bytes, _)| bytes.saturating_sub(self.within.bytes))
    }

    /// Returns to the start of the current queue.
    pub(crate) fn rewind_queue(&mut self) {
        self.within = QueueCursor::default();
    }

    /// Returns the next record for a node that adopts the queues with all of their state. Blocks.
    pub(crate) fn next_part(&mut self) -> Option<Record> {
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES && ops.len() < PART_MESSAGES {
            if let Some(entries) = self.read() {
                bytes += size_of(&entries);
                ops.extend(entries.into_iter().map(|entry| Op::Import(Import::Message(Box::new(entry)))));
            } else {
                let Some((_, queue)) = self.queues.get(self.queue) else { break };
                ops.extend(queue.lanes.iter().map(ExportedLane::completion));
                self.finish_queue();
            }
        }
        (!ops.is_empty()).then(|| Record { ops, ..Record::default() })
    }

    /// Returns the next messages to save, with their queue and lane. Blocks.
    pub(crate) fn next_batch(&mut self) -> Option<(Arc<QueueSpec>, QueueId, Vec<ImportedMessage>)> {
        loop {
            let entries = self.read();
            let (_, queue) = self.queues.get(self.queue)?;
            let Some((entries, lane)) = entries.zip(queue.lanes.get(self.within.lane)) else {
                self.finish_queue();
                continue;
            };
            let messages = lane.to_saved(entries);
            if !messages.is_empty() {
                return Some((Arc::clone(&queue.spec), lane.id, messages));
            }
        }
    }

    fn finish_queue(&mut self) {
        self.queue += 1;
        self.rewind_queue();
    }

    /// Returns the next entries of one lane, or `None` at the end of the current queue.
    fn read(&mut self) -> Option<Vec<ImportedMessage>> {
        let (at, (_, queue)) = (&mut self.within, self.queues.get(self.queue)?);
        loop {
            let lane = queue.lanes.get(at.lane)?;
            // Spilled messages are older than those in memory.
            let planned = self.memory.spill().plan(lane.id, at.spilled, PART_MESSAGES);
            let spilled = planned.map(|read| read.execute(PART_BYTES)).unwrap_or_default();
            let entries = if let Some(last) = spilled.last() {
                at.spilled = last.position;
                let import = |StoredMessage { position, delivery_count, time, message }| ImportedMessage {
                    places: vec![ImportedPlace { queue: lane.id, position, delivery_count }],
                    time,
                    message,
                };
                Vec::from_iter(spilled.into_iter().map(import))
            } else {
                let mut bytes = 0;
                let unread = lane.entries.iter().skip(at.in_memory).take(PART_MESSAGES);
                let fits = |entry: &&ImportedMessage| {
                    let has_space = bytes < PART_BYTES;
                    bytes += entry.message.size();
                    has_space
                };
                let entries = Vec::from_iter(unread.take_while(fits).cloned());
                at.in_memory += entries.len();
                entries
            };
            if !entries.is_empty() {
                at.bytes += size_of(&entries) as u64;
                return Some(entries);
            }
            *at = QueueCursor { lane: at.lane + 1, bytes: at.bytes, ..QueueCursor::default() };
        }
    }
}

fn size_of(entries: &[ImportedMessage]) -> usize {
    entries.iter().map(|entry| entry.message.size()).sum()
}
