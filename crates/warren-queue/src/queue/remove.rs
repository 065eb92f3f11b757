//! Removes a waiting message from anywhere in a queue, given its position and size, without reading it.

use warren_types::{Position, PositionRange};

use super::{Cache, Queue, size_of};
use crate::scheduler::Status;
use crate::{DeathReason, PositionSet};

impl Queue {
    /// Removes a message that is ready or waits for a retry, without dead-lettering it. The caller records the
    /// settlement. Returns false if there is no such message.
    pub(crate) fn remove_waiting(&mut self, position: Position, size: u32, cache: &mut Cache) -> bool {
        if self.inventory.retries_mut().take_range(PositionRange::one(position)).is_empty()
            && !self.take_ready(position, size, cache)
        {
            return false;
        }
        self.inventory.remove(1);
        self.redeliveries.forget(position);
        self.schedule.report_status(position, Status::Leaving);
        true
    }

    /// Dead-letters or drops a ready message.
    pub(super) fn discard_at(
        &mut self,
        position: Position,
        size: u32,
        reason: DeathReason,
        cache: &mut Cache,
    ) {
        if let Some(ready) = self.lanes.at(position).take_requeued(position) {
            self.discard(ready, reason, cache);
        } else if self.take_ready(position, size, cache) {
            self.inventory.remove(1);
            self.discard_unread(position, size, reason);
        }
    }

    /// Takes a ready message out of its lane. It still counts as live. Returns false if it is not ready.
    pub(super) fn take_ready(&mut self, position: Position, size: u32, cache: &mut Cache) -> bool {
        let is_removed = self.deadlines.is_removed(position);
        let lane = self.lanes.at(position);
        let is_first = position <= lane.first_ready();
        if lane.returned.remove(position) {
            lane.unseen.remove(position);
        } else if position <= lane.loaded_to {
            let wanted = PositionSet::from_iter([PositionRange::one(position)]);
            let Some(ready) = lane.remove_loaded(&wanted).pop() else { return false };
            cache.remove(size_of(&ready.message));
        } else if is_removed {
            return false;
        }
        let lane = self.lanes.at(position);
        lane.head_expires_at = lane.head_expires_at.filter(|_| !is_first);
        if position > lane.delivered_to {
            // The store has the message until its settlement is applied, and a read must not bring it back.
            self.deadlines.mark_removed(position);
        } else {
            self.deadlines.untrack_expiry(position);
        }
        self.inventory.leave_ready(position, size.into());
        true
    }
}
