//! Holds the older messages of transient queues in a swap file, unsynced and unreplicated.
//!
//! The messages are imported into a [`ShardState`] like those of a standby, so they have the same compact index as a
//! replica's, and a body is stored once for all of its queues. This module does not know which messages to spill, or
//! which ones are still in memory.

mod read;
mod tidy;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_proto::shard::{Import, ImportedMessage, Op, QueueState, Record};
use warren_types::{LogIndex, Position, QueueId, Term, UnixMillis};

pub use self::read::SpilledRead;
use crate::bodies::BodyFiles;
use crate::paging::{Page, Swap};
use crate::shard::ShardState;

/// The size at which an entry is complete. A read or a repack handles a whole entry.
const ENTRY_BYTES: usize = 256 << 10;
/// The size of a message's place in a queue, for that limit.
const PLACE_BYTES: usize = 32;

/// The spilled messages of a node.
#[derive(Debug)]
pub struct Spill {
    content: Mutex<Content>,
    swap: Swap,
    /// Pages out the index.
    files: Arc<BodyFiles>,
}

#[derive(Debug, Default)]
struct Content {
    state: ShardState,
    entries: BTreeMap<u64, Entry>,
    /// The entry at which the next [`Spill::tidy`] continues.
    next_tidied: u64,
}

/// A record with messages.
#[derive(Debug)]
struct Entry {
    page: Page,
    /// The weight of its messages when the page was written.
    initial_weight: u64,
    /// Their weight when [`Spill::tidy`] last came by.
    last_weight: u64,
    /// The queue that has most of its bytes.
    main_queue: QueueId,
}

/// The size of the spilled messages, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpillUsage {
    /// The messages that have not been written yet.
    pub memory: u64,
    /// The others.
    pub disk: u64,
}

impl Spill {
    pub(crate) fn new(swap: Swap, files: Arc<BodyFiles>) -> Self {
        Self { content: Mutex::default(), swap, files }
    }

    /// Takes messages. Each queue's positions must ascend, also from one call to the next. They stay in memory until
    /// [`Self::write`].
    pub fn add(&self, messages: Vec<ImportedMessage>) {
        let (mut ops, mut bytes, mut by_queue) = (Vec::new(), 0, BTreeMap::<QueueId, usize>::new());
        let mut messages = messages.into_iter().peekable();
        while let Some(imported) = messages.next() {
            let size = imported.message.size() + PLACE_BYTES;
            imported.places.iter().for_each(|place| *by_queue.entry(place.queue).or_default() += size);
            bytes += imported.message.size() + imported.places.len() * PLACE_BYTES;
            ops.push(Op::Import(Import::Message(Box::new(imported))));
            if bytes >= ENTRY_BYTES || messages.peek().is_none() {
                let main_queue = std::mem::take(&mut by_queue).into_iter().max_by_key(|(_, bytes)| *bytes);
                self.add_entry(
                    std::mem::take(&mut ops),
                    main_queue.map(|(queue, _)| queue).unwrap_or_default(),
                );
                bytes = 0;
            }
        }
    }

    /// Applies the operations of a record that settle or return spilled messages.
    pub fn apply(&self, record: &Record) {
        let mut content = self.content.lock();
        let applies = |op: &&Op| match op {
            Op::Settle { queue, .. } | Op::Return { queue, .. } | Op::Purge { queue, .. } => {
                content.state.has_messages(*queue)
            }
            // Its positions start again.
            Op::DropQueue { .. } => content.state.applied().0 > 0,
            Op::Enqueue(_)
            | Op::Reserve { .. }
            | Op::Unreserve { .. }
            | Op::Skip { .. }
            | Op::CloseSession { .. }
            | Op::Refuse { .. }
            | Op::MarkUsed { .. }
            | Op::History(_)
            | Op::OpenStream { .. }
            | Op::TrimStream { .. }
            | Op::Import(_) => false,
        };
        let ops = Vec::from_iter(record.ops.iter().filter(applies).cloned());
        if !ops.is_empty() {
            content.apply(&Record { time: record.time, ops });
        }
    }

    /// Returns the state of a queue whose messages have all been spilled, given its state without them.
    #[must_use]
    pub fn open(&self, empty: QueueState) -> QueueState {
        let QueueState { queue, next_position: next, mark, used, .. } = empty;
        let mut content = self.content.lock();
        if !content.state.has_messages(queue) {
            return empty;
        }
        let ops = vec![Op::Import(Import::Queue { queue, next, mark, used })];
        content.apply(&Record { ops, ..Record::default() });
        content.state.state_of(queue).unwrap_or(empty)
    }

    /// Drops all messages.
    pub fn clear(&self) {
        let content = &mut *self.content.lock();
        // A repack in progress must not find another entry under its number.
        let applied = content.state.applied();
        *content = Content::default();
        content.state.set_applied(applied, Term(1)).unwrap_or_default();
    }

    /// Returns whether a queue has spilled messages.
    #[must_use]
    pub fn has_messages(&self, queue: QueueId) -> bool {
        self.content.lock().state.has_messages(queue)
    }

    /// Returns the queues that have spilled messages, each with the size of their bodies.
    #[must_use]
    pub fn queues(&self) -> Vec<(QueueId, u64)> {
        let content = self.content.lock();
        content
            .state
            .full_queues()
            .filter(|(_, queue)| queue.live > 0)
            .map(|(id, queue)| (id, queue.live_bytes))
            .collect()
    }

    /// Returns when the first spilled message at or after `position` was recorded.
    #[must_use]
    pub fn time_at(&self, queue: QueueId, position: Position) -> Option<UnixMillis> {
        self.content.lock().state.time_at(queue, position)
    }

    /// Returns the size of the messages. It includes those that were settled since the last [`Self::tidy`].
    #[must_use]
    pub fn usage(&self) -> SpillUsage {
        SpillUsage { memory: self.swap.resident_bytes() as u64, disk: self.swap.disk_bytes() }
    }

    /// Returns the queues whose messages have not been written yet, each with an estimate of their size.
    #[must_use]
    pub fn unwritten(&self) -> BTreeMap<QueueId, u64> {
        let (content, mut by_queue) = (self.content.lock(), BTreeMap::new());
        let newest = content.entries.values().rev();
        for (queue, bytes) in newest.map_while(|entry| Some((entry.main_queue, entry.page.resident()?.len())))
        {
            *by_queue.entry(queue).or_default() += bytes as u64;
        }
        by_queue
    }

    /// Writes messages to the disk. If it is full or fails, they stay in memory. Blocks.
    pub fn write(&self) {
        self.swap.write_surplus();
        self.files.swap().write_surplus();
    }

    fn add_entry(&self, ops: Vec<Op>, main_queue: QueueId) {
        let record = Record { ops, ..Record::default() };
        let page = Page::new(record.encode());
        let mut content = self.content.lock();
        let index = content.apply(&record);
        let weight = content.state.weight_of(index);
        self.swap.add([page.clone()]);
        content.entries.insert(index, Entry { page, initial_weight: weight, last_weight: 0, main_queue });
    }
}

impl Content {
    /// Returns the record's index.
    fn apply(&mut self, record: &Record) -> u64 {
        let index = self.state.applied().0 + 1;
        let applied = self.state.apply(LogIndex(index), Term(1), record);
        debug_assert!(applied.is_ok(), "the indexes ascend");
        index
    }
}
