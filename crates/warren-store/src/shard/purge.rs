//! The `Purge` and `DropQueue` operations, which remove many messages at once.

use warren_types::{Position, PositionRange, QueueId};

use super::apply::ShardState;
use super::history::to_range;
use super::ranges::RangeSet;

impl ShardState {
    pub(super) fn purge(&mut self, id: QueueId, up_to: Position, keep: &[PositionRange]) {
        let mut kept = RangeSet::default();
        for range in keep {
            kept.insert(range.first.0, range.last.0);
        }
        self.settle(id, &Vec::from_iter(kept.gaps_in(0, up_to.0).into_iter().map(to_range)));
    }

    pub(super) fn drop_queue(&mut self, id: QueueId) {
        if self.streams.remove(&id).is_some() {
            self.changed_streams.insert(id);
        }
        if self.empty_queues.remove(&id).is_some() {
            self.dropped_queues.insert(id);
        }
        let queue = self.queues.remove(&id);
        self.drop_history_lane(id);
        let Some(queue) = queue else { return };
        for run in queue.runs.iter() {
            self.journal.release(run.entry, run.live, run.live_bytes());
        }
        self.changed_queues.remove(&id);
        // A deletion writes range tombstones, which RocksDB keeps in memory until a compaction.
        if queue.changed.saved_next > 0 {
            self.dropped_queues.insert(id);
        }
    }
}
