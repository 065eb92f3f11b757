//! Handles a migration link's requests about a queue whose backlog is on another broker.

use warren_types::{QueueId, UnixMillis};

use super::{HostLeader, touch};
use crate::{BacklogState, Output, QueueDirectory};

impl HostLeader {
    /// Releases the held-back messages of `snapshot` if it is the latest one, and takes a new snapshot. Pass
    /// 0 to release nothing. Returns `None` if this host has not used the queue.
    pub fn release_held(&mut self, now: UnixMillis, id: QueueId, snapshot: u64) -> Option<BacklogState> {
        let queue = self.queues.get_mut(&id)?;
        // The id must be unique across leaders, because an earlier leader's snapshot is meaningless
        // here.
        self.last_snapshot = now.0.max(self.last_snapshot + 1);
        let state = queue.release(snapshot, self.last_snapshot, now);
        touch(queue, &mut self.touched);
        Some(state)
    }

    /// Deletes the auto-delete queues whose deletion was deferred during a migration. A queue that still has
    /// messages is kept for its next consumer.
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
