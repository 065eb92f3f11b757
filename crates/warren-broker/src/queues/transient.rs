//! The store of one slot's transient queues. The newest messages are in memory, and the others are spilled to disk.
//! Within a queue, every spilled message is older than those in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use warren_proto::history::queue_of;
use warren_proto::shard::{AppliedRecord, Import, Op, QueueState, Record, StoredMessage};
use warren_queue::MemoryStore;
use warren_types::{Position, QueueId, Slot, UnixMillis};

use super::memory::HostMemory;

/// Messages are spilled in this many steps per window, so that no step delays the host for long.
const STEPS_PER_WINDOW: u64 = 8;

/// The messages of one host of transient queues.
pub(crate) struct TransientStore {
    /// Its lock also keeps a read from missing the messages that are being spilled.
    newest: Mutex<Newest>,
    memory: Arc<HostMemory>,
}

#[derive(Default)]
struct Newest {
    store: MemoryStore,
    /// The value of [`MemoryStore::arrived_bytes`] up to which the messages have been spilled.
    spilled_to: u64,
    /// Whether the store has had a message, and so has a part of the window.
    is_used: bool,
}

impl TransientStore {
    pub(super) fn new(memory: Arc<HostMemory>) -> Self {
        Self { newest: Mutex::default(), memory }
    }

    pub(super) fn apply(&self, record: Record) -> AppliedRecord {
        let mut newest = self.newest.lock();
        if newest.spilled_to > 0 {
            self.memory.spill().apply(&record);
        }
        let applied = newest.store.apply(record);
        self.spill_oldest(&mut newest);
        applied
    }

    /// Spills what a smaller window no longer has room for.
    pub(super) fn fit_window(&self) {
        self.spill_oldest(&mut self.newest.lock());
    }

    /// Returns the part in memory.
    pub(super) fn in_memory(&self) -> parking_lot::MappedMutexGuard<'_, MemoryStore> {
        MutexGuard::map(self.newest.lock(), |newest| &mut newest.store)
    }

    /// Returns whether [`Self::load`] may block.
    pub(super) fn has_spilled(&self, queue: QueueId) -> bool {
        self.memory.spill().has_messages(queue)
    }

    /// Works like [`MemoryStore::load`].
    pub(super) fn load(
        &self,
        queue: QueueId,
        after: Position,
        max_messages: u32,
        max_bytes: u64,
    ) -> (Vec<StoredMessage>, bool) {
        let newest = self.newest.lock();
        let Some(read) = self.memory.spill().plan(queue, after, max_messages as usize) else {
            return newest.store.load(queue, after, max_messages, max_bytes);
        };
        drop(newest);
        (read.execute(usize::try_from(max_bytes).unwrap_or(usize::MAX)), false)
    }

    /// Works like [`MemoryStore::time_at`].
    pub(super) fn time_at(&self, queue: QueueId, position: Position) -> Option<UnixMillis> {
        let newest = self.newest.lock();
        self.memory.spill().time_at(queue, position).or_else(|| newest.store.time_at(queue, position))
    }

    fn spill_oldest(&self, newest: &mut Newest) {
        if !newest.is_used && newest.store.arrived_bytes() > 0 {
            newest.is_used = true;
            self.memory.add_used_slot();
        }
        let window = self.memory.transient_window();
        let oldest_kept = newest.store.arrived_bytes().saturating_sub(window);
        if oldest_kept > newest.spilled_to + window / STEPS_PER_WINDOW {
            newest.spilled_to = oldest_kept;
            self.memory.add_spilled(newest.store.evict(oldest_kept));
        }
    }
}

/// The queues that are arriving from another node. Once they exceed a slot's part of the window, all further messages are spilled.
#[derive(Default)]
pub(super) struct Arrivals {
    staged: MemoryStore,
    begun: BTreeSet<QueueId>,
    spills: bool,
}

impl Arrivals {
    /// Returns the queues that `ops` are the first to mention. The store must drop them before [`Self::stage`].
    pub(super) fn begin(&mut self, ops: &[Op]) -> Vec<QueueId> {
        ops.iter().filter_map(imported_queue).filter(|queue| self.begun.insert(*queue)).collect()
    }

    /// Moves the queues that `ops` complete to `store`, and returns the state of their lanes.
    pub(super) fn stage(&mut self, store: &TransientStore, ops: Vec<Op>) -> Vec<(QueueId, Vec<QueueState>)> {
        let (complete, mut newest) = (self.staged.stage(ops), store.newest.lock());
        self.spills |= self.staged.arrived_bytes() > store.memory.transient_window() / u64::from(Slot::COUNT);
        if self.spills {
            newest.spilled_to = newest.spilled_to.max(1);
            store.memory.add_spilled(self.staged.evict(u64::MAX));
        }
        let open = |lane| if self.spills { store.memory.spill().open(lane) } else { lane };
        let take = |(id, lanes): (_, Vec<_>)| {
            (id, newest.store.take_staged(&mut self.staged, &lanes).into_iter().map(open).collect())
        };
        complete.into_iter().map(take).collect()
    }

    /// Drops the queues that are incomplete.
    pub(super) fn end(self, store: &TransientStore) {
        let lanes = self.staged.opening_state().queues.into_iter();
        let ops = lanes.map(|lane| Op::DropQueue { queue: lane.queue }).collect();
        store.memory.spill().apply(&Record { ops, ..Record::default() });
    }
}

/// Returns the queue that an operation of a move belongs to.
pub(crate) fn imported_queue(op: &Op) -> Option<QueueId> {
    if let Op::Import(Import::Message(imported)) = op {
        imported.places.first().map(|place| queue_of(place.queue))
    } else if let Op::Import(Import::Queue { queue, .. }) = op {
        Some(queue_of(*queue))
    } else {
        None
    }
}
