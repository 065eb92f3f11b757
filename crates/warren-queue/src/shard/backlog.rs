//! The migration link's requests about a queue's backlog on another broker.

use warren_types::{QueueId, UnixMillis};

use super::{HostLeader, touch};
use crate::{BacklogState, Output, QueueDirectory};

impl HostLeader {
    /// Releases what `snapshot` has of the messages that wait for the queue's backlog, if it is the last one, and
    /// takes another; 0 releases nothing. `None` when this host has not used the queue.
    pub fn release_held(&mut self, now: UnixMillis, id: QueueId, snapshot: u64) -> Option<BacklogState> {
        let queue = self.queues.get_mut(&id)?;
        // Unique among all leaders of the queue: a snapshot of an earlier one means nothing here.
        self.last_snapshot = now.0.max(self.last_snapshot + 1);
        let state = queue.release(snapshot, self.last_snapshot, now);
        touch(queue, &mut self.touched);
        Some(state)
    }

    /// Deletes the auto-delete queues that only a migration kept. One with messages waits for its next consumer.
    pub(super) fn resume_auto_deletes(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        for id in std::mem::take(&mut self.deferred_auto_deletes) {
            match self.queues.get(&id) {
                Some(queue) if queue.live > 0 || queue.admitted > 0 => {
                    self.deferred_auto_deletes.insert(id);
                }
                Some(_) => self.auto_delete(now, directory, id, outputs),
                None => {}
            }
        }
    }
}
