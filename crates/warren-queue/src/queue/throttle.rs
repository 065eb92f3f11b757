//! What can stop a queue's deliveries although consumers are waiting: an operator's pause, the queue's rate limit, and
//! stored state that has yet to be read or committed.

use warren_types::UnixMillis;

use super::Queue;

impl Queue {
    /// Whether an operator has paused the queue.
    pub(crate) fn is_paused(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.queue().is_paused)
    }

    /// Whether the queue is paused or has used up its rate.
    pub(super) fn is_throttled(&self, now: UnixMillis) -> bool {
        self.is_paused() || self.rate.blocked_until(self.settings.delivery_rate, now).is_some()
    }

    /// Whether a consumer's credit alone does not get it the next message.
    pub(super) fn restricts_deliveries(&self) -> bool {
        self.groups.is_some() || self.settings.delivery_rate.is_some() || self.is_paused()
    }

    /// Whether deliveries must wait for the stored state. A queue that had groups also waits until this node's
    /// catalogue has its settings.
    pub(super) fn awaits_stored_state(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            stored.blocks_deliveries() || (!self.known && !stored.queue().group_by.is_empty())
        })
    }

    /// Returns when a rate limit next allows a delivery, or the groups need attention.
    pub(super) fn next_delivery_wake(&self, now: UnixMillis) -> Option<UnixMillis> {
        let rate = self.rate.blocked_until(self.settings.delivery_rate, now).filter(|_| self.ready() > 0);
        let groups = self.groups.as_ref().and_then(|groups| groups.next_wake());
        rate.into_iter().chain(groups.filter(|at| *at > now)).min()
    }
}
