//! A leader's decision to delete a queue, from the check until the catalogue has removed the queue.
//!
//! The command to the catalogue can be delayed for any length of time, so the decision is never withdrawn, and a shard
//! stores it for its later leaders. No client can therefore start to rely on a queue that a late command deletes.

use warren_proto::shard::QueueState;
use warren_types::UnixMillis;

use crate::lane::LaneId;

/// What a queue refuses until it is deleted. It always refuses new consumers and declarations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    Consumers,
    /// The deletion also depends on the queue being empty.
    ConsumersAndPublishes,
}

impl Refusal {
    /// The lane whose `used` flag stores the decision.
    fn lane(self) -> LaneId {
        match self {
            Self::Consumers => LaneId::DELETING,
            Self::ConsumersAndPublishes => LaneId::DELETING_EMPTY,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct PendingDeletion {
    refusal: Option<Refusal>,
    requested: UnixMillis,
    has_lanes: bool,
}

impl PendingDeletion {
    /// Whether the queue is going to be deleted.
    pub(crate) fn is_decided(&self) -> bool {
        self.refusal.is_some()
    }

    pub(crate) fn refuses_publishes(&self) -> bool {
        self.refusal == Some(Refusal::ConsumersAndPublishes)
    }

    /// Decides the deletion, which the caller requests now.
    pub(crate) fn decide(&mut self, now: UnixMillis, refusal: Refusal) {
        (self.refusal, self.requested) = (self.refusal.max(Some(refusal)), now);
    }

    /// Returns the lane to mark as used in order to store the decision.
    pub(crate) fn store(&mut self) -> Option<LaneId> {
        self.has_lanes = true;
        self.refusal.map(Refusal::lane)
    }

    /// Loads an earlier leader's decision. The promotion of a standby clears the flag, and leaves the lane.
    pub(super) fn open(&mut self, refusal: Refusal, state: &QueueState) {
        self.has_lanes = true;
        self.refusal = self.refusal.max(state.used.then_some(refusal));
    }

    /// Returns whether the deletion must be requested again, and if so restarts the interval.
    pub(crate) fn take_retry(&mut self, now: UnixMillis, interval_ms: u64) -> bool {
        let is_due = self.is_decided() && now.0 >= self.requested.0.saturating_add(interval_ms);
        if is_due {
            self.requested = now;
        }
        is_due
    }

    /// The lanes to drop with the queue.
    pub(super) fn lanes(&self) -> impl Iterator<Item = LaneId> {
        [LaneId::DELETING, LaneId::DELETING_EMPTY].into_iter().filter(|_| self.has_lanes)
    }
}
