//! The `Reserve`, `Unreserve`, `Skip` and `MarkUsed` operations, which tell future leaders which positions may have been
//! delivered and whether the queue has had a consumer. They create the queue if necessary, because a leader may raise
//! the delivered mark in the entry that contains the queue's first message.

use warren_types::{Position, QueueId};

use super::apply::ShardState;

impl ShardState {
    pub(super) fn reserve(&mut self, id: QueueId, up_to: Position) {
        let queue = self.queue_mut(id);
        queue.meta.mark = queue.meta.mark.max(up_to.0);
    }

    pub(super) fn unreserve(&mut self, id: QueueId, after: Position) {
        let queue = self.queue_mut(id);
        queue.meta.mark = queue.meta.mark.min(after.0);
    }

    pub(super) fn skip(&mut self, id: QueueId, up_to: Position) {
        // A stream's offsets have no gaps.
        if self.streams.contains_key(&id) {
            return;
        }
        let queue = self.queue_mut(id);
        queue.meta.next = queue.meta.next.max(up_to.0.saturating_add(1));
    }

    pub(super) fn mark_used(&mut self, id: QueueId) {
        self.queue_mut(id).meta.used = true;
    }
}
