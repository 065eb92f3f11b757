//! Prepares a planned change of leader that clients do not notice.
//!
//! After an ordinary change, the new leader flags the undelivered messages below the delivered mark as redelivered, and
//! repeats the requests whose responses were lost. A handover first lets the consumers use up the marks, and then
//! commits and confirms everything that it has accepted. It does not transfer leadership itself.

use warren_types::UnixMillis;

use super::HostLeader;
use super::phase::{HandoverStage, Phase};
use crate::queue::Queue;
use crate::session::leader::Blocker;

/// The maximum number of active queues in a shard that is handed over. Each check scans them all.
const QUEUES_MAX: usize = 10_000;

impl HostLeader {
    /// Starts or continues a handover, and returns its stage. Call it after a [`flush`](Self::flush), every few
    /// milliseconds. The cost is linear in the number of queues.
    ///
    /// # Errors
    /// Returns the reason why clients would notice a change of leader. The handover is then cancelled.
    pub fn advance_handover(&mut self, now: UnixMillis) -> Result<HandoverStage, &'static str> {
        if let Some(obstacle) = self.handover_obstacle(now) {
            self.cancel_handover();
            return Err(obstacle);
        }
        let fits = |queue: &Queue| queue.reserved_undelivered() <= queue.immediate_capacity();
        let is_drained =
            |queue: &Queue| queue.reserved_undelivered() == 0 && !queue.has_unclaimable_deliveries();
        let is_shrinking = self.phase.handover().is_none_or(|stage| stage == HandoverStage::Shrinking);
        let stage = if is_shrinking && !self.queues.values().all(|queue| fits(queue)) {
            HandoverStage::Shrinking
        } else if !self.queues.values().all(|queue| is_drained(queue))
            || self.sessions.is_blocked(Blocker::Publish)
        {
            HandoverStage::Draining
        } else if self.batcher.has_ops() || self.proposals.in_flight() > 0 {
            HandoverStage::Flushing
        } else {
            HandoverStage::Ready
        };
        // Waiting for the timeout would needlessly pause the deliveries of all other queues.
        if stage == HandoverStage::Draining && self.queues.values().any(|queue| queue.needs_mark_to_drain()) {
            self.cancel_handover();
            return Err("a message with a higher priority is ahead of the reserved ones");
        }
        self.phase = Phase::HandingOver(stage);
        Ok(stage)
    }

    /// Resumes normal operation. Call [`flush`](Self::flush) afterwards.
    pub fn cancel_handover(&mut self) {
        if self.phase.handover().is_some() {
            self.phase = Phase::Serving;
            for queue in self.queues.values_mut().filter(|queue| queue.lanes.waits_for_mark()) {
                self.worklist.touch(queue);
            }
        }
    }

    /// Describes why clients would notice a change of leader even after a handover, if they would.
    #[must_use]
    pub fn handover_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
        if self.queues.len() > QUEUES_MAX {
            Some("the shard has too many active queues")
        } else if self.awaits_claims() {
            Some("a node has not attached")
        } else if self.admission.has_dead_letters_in_flight() {
            Some("dead letters are in flight")
        } else if !self.catalogue.supports_takeover()
            && self.queues.values().any(|queue| queue.needs_takeover_support())
        {
            Some("a node with an older release would not restore the state of a queue")
        } else if self.has_expiring_queues() {
            // Each move restarts the timer, so a shard with periodic bursts would never delete the queue.
            Some("a queue's x-expires timer is running")
        } else {
            self.queues.values().find_map(|queue| queue.handover_obstacle(now))
        }
    }
}
