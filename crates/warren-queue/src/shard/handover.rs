//! Prepares a planned change of leader that clients do not notice.
//!
//! After a crash, the new leader flags the undelivered messages below the delivered mark as redelivered, and publishes
//! the dead letters in flight again. A handover lets those dead letters finish, commits everything that the leader has
//! accepted, and lowers the marks. It does not transfer leadership itself.

use warren_proto::shard::{Op, Record};
use warren_types::UnixMillis;

use super::HostLeader;

/// The maximum number of active queues in a shard that moves because of its traffic. Each check scans them all.
const QUEUES_MAX: usize = 10_000;

/// The stages of a handover, in order. [`HostLeader::release_marks`] follows the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverStage {
    /// New dead letters are left to the next leader, and those in flight finish. Publishes continue, because a dead
    /// letter's destination may be on this host.
    Finishing,
    /// No frames are read. The pending operations are committed, and their messages delivered.
    Flushing,
}

impl HostLeader {
    /// Starts a stage of a handover. Call [`flush`](Self::flush) afterwards.
    pub fn start_handover_stage(&mut self, stage: HandoverStage) {
        self.handover = Some(stage);
    }

    /// Whether the current stage is complete. Call it after a [`flush`](Self::flush). The cost of the first stage's check
    /// is linear in the number of queues.
    #[must_use]
    pub fn is_handover_stage_complete(&self) -> bool {
        match self.handover {
            Some(HandoverStage::Finishing) => {
                !self.admission.has_dead_letters_in_flight()
                    && !self.queues.values().any(|queue| queue.inventory.dead_letters().has_in_flight())
            }
            Some(HandoverStage::Flushing) => !self.batcher.has_ops() && self.proposals.in_flight() == 0,
            None => false,
        }
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.handover == Some(HandoverStage::Flushing)
    }

    /// Returns the leader's last record, which gives back the positions that it has reserved and not delivered.
    ///
    /// This is safe at any stage. The leader must not be stepped or flushed afterwards, because it would deliver
    /// messages above the new marks.
    #[must_use]
    pub fn release_marks(&self, now: UnixMillis) -> Option<Record> {
        let marks = self.queues.values().flat_map(|queue| queue.lowered_marks());
        let ops = Vec::from_iter(marks.map(|(queue, after)| Op::Unreserve { queue, after }));
        (!ops.is_empty()).then_some(Record { time: now, ops })
    }

    /// Resumes normal operation. Call [`flush`](Self::flush) afterwards.
    pub fn cancel_handover(&mut self) {
        self.handover = None;
        for queue in self.queues.values_mut().filter(|queue| !queue.inventory.dead_letters().is_empty()) {
            self.worklist.touch(queue);
        }
    }

    /// Describes why clients would notice a change of leader even after a handover, if they would. An optional move
    /// must then wait.
    #[must_use]
    pub fn handover_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
        if self.queues.len() > QUEUES_MAX {
            Some("the shard has too many active queues")
        } else if self.awaits_claims() {
            Some("a node has not attached")
        } else if self.has_expiring_queues() {
            // Each move restarts the timer, so a shard with periodic bursts would never delete the queue.
            Some("a queue's x-expires timer is running")
        } else {
            self.queues.values().find_map(|queue| queue.handover_obstacle(now))
        }
    }
}
