//! Drives a handover, which is how every planned leadership of a shard ends: for a stop, a drain, a removal, the return
//! of the preferred leader, or a move towards the traffic. Only the last of these is cancelled if it is not clean.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, info};
use warren_proto::session::LeaderFrame;
use warren_queue::{HandoverStage, LeaderMove};
use warren_raft::{HANDOVER_TIMEOUT, HandoverRequest};
use warren_store::simulation::{InjectedBug, is_bug_injected};

use super::HostTask;
use crate::queues::hosts::HostInput;

/// Interval between checks of a handover's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// How long dead letters may take. An at-least-once dead letter may never be accepted.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long each of the two steps may take during which the shard is paused.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(500);
const _: () =
    assert!(FINISH_TIMEOUT.as_millis() + 2 * PAUSE_TIMEOUT.as_millis() < HANDOVER_TIMEOUT.as_millis());

/// A handover in progress.
pub(super) struct Handover {
    purpose: Purpose,
    stage: HandoverStage,
    next_poll: Instant,
    deadline: Instant,
}

pub(super) enum Purpose {
    Requested(HandoverRequest),
    Traffic(LeaderMove),
}

/// Waits until a handover must be polled, or for the request that starts one. Cancel safe.
pub(super) async fn next_event(
    handover: Option<&Handover>,
    requests: Option<&mut mpsc::Receiver<HandoverRequest>>,
) -> Option<HandoverRequest> {
    if let Some(handover) = handover {
        tokio::time::sleep_until(handover.next_poll).await;
        return None;
    }
    if let Some(requests) = requests
        && let Some(request) = requests.recv().await
    {
        return Some(request);
    }
    std::future::pending().await
}

impl HostTask {
    pub(super) fn start_handover(&mut self, purpose: Purpose) {
        self.start_stage(purpose, HandoverStage::Finishing, FINISH_TIMEOUT);
    }

    /// Starts a handover if the shard should move towards its traffic.
    pub(super) fn follow_traffic(&mut self) {
        let Some(planned) = self.locality.as_mut().and_then(|locality| locality.poll(self.woken)) else {
            return;
        };
        let obstacle = self.obstacle_to_move();
        if self.locality.as_mut().is_some_and(|locality| locality.try_start(planned, obstacle)) {
            self.start_handover(Purpose::Traffic(planned));
        }
    }

    /// Continues the handover, and returns whether the host must end. The state machine must have been flushed.
    pub(super) async fn continue_handover(&mut self) -> bool {
        let is_due = |handover: &mut Handover| {
            self.woken >= handover.next_poll || handover.stage == HandoverStage::Flushing
        };
        let Some(mut handover) = self.handover.take_if(is_due) else { return false };
        // The message in a held reply counts as delivered, so the next leader would flag it.
        let is_complete = self.machine.is_handover_stage_complete()
            && (handover.stage == HandoverStage::Finishing || self.replies.is_empty())
            && match &mut handover.purpose {
                Purpose::Requested(request) => {
                    request.finish_publishing() || handover.stage == HandoverStage::Flushing
                }
                Purpose::Traffic(_) => true,
            };
        if !is_complete {
            if self.woken < handover.deadline {
                self.handover = Some(Handover { next_poll: Instant::now() + POLL_INTERVAL, ..handover });
                return false;
            }
            if let Purpose::Traffic(_) = handover.purpose {
                self.cancel_move("dead letters or commits are too slow");
                return false;
            }
            info!(host = %self.host, "handing over with work in flight; dead letters may be repeated");
        }
        match (handover.stage, handover.purpose) {
            (HandoverStage::Finishing, purpose) => {
                self.start_stage(purpose, HandoverStage::Flushing, PAUSE_TIMEOUT);
                false
            }
            (HandoverStage::Flushing, Purpose::Requested(request)) => {
                self.stop_serving().await;
                self.stop.run_until_cancelled(request.complete()).await;
                true
            }
            (HandoverStage::Flushing, Purpose::Traffic(planned)) => self.move_to_traffic(planned).await,
        }
    }

    fn start_stage(&mut self, purpose: Purpose, stage: HandoverStage, timeout: Duration) {
        self.handover =
            Some(Handover { purpose, stage, next_poll: self.woken, deadline: self.woken + timeout });
        self.machine.start_handover_stage(stage);
        self.finish_turn();
    }

    fn obstacle_to_move(&self) -> Option<&'static str> {
        // A new leader activates no member of a consumer group for several seconds.
        if self.consumer_groups.has_members() {
            return Some("a stream has single active consumers");
        }
        self.machine.handover_obstacle(self.clock.now())
    }

    /// Returns whether the host has stopped serving.
    async fn move_to_traffic(&mut self, planned: LeaderMove) -> bool {
        let mut obstacle = self.obstacle_to_move();
        if obstacle.is_none()
            && let Some(locality) = &self.locality
            && !locality.offer(planned, &self.machine).await
        {
            obstacle = Some("the node did not accept the shard");
        }
        if let Some(obstacle) = obstacle {
            self.cancel_move(obstacle);
            return false;
        }
        self.stop_serving().await;
        if let Some(locality) = &self.locality {
            locality.transfer(planned, &self.peers).await;
        }
        true
    }

    fn cancel_move(&mut self, obstacle: &str) {
        self.locality.iter_mut().for_each(|locality| locality.on_cancelled(obstacle));
        self.machine.cancel_handover();
        self.finish_turn();
    }

    /// Lowers the delivered marks and ends the sessions. The host must end afterwards. If this node is then still the
    /// leader, the shard reopens from its store.
    ///
    /// A home node closes its stream when it reads the last frame, so it has then received every delivery and can claim
    /// it from the next leader. It resends the frames that are discarded here.
    async fn stop_serving(&mut self) {
        // Later requests wait until this function returns and drops them.
        let _later_requests = self.handover_requests.take();
        let mut uncommitted = self.machine.stats().in_flight;
        let last = self.machine.release_marks(self.clock.now());
        if let Some(record) = last.filter(|_| !is_bug_injected(InjectedBug::KeepReservations)) {
            self.record(record, &mut Vec::new());
            uncommitted += 1;
        }
        let mut open = BTreeSet::new();
        for (key, responses) in self.sessions.drain() {
            open.extend(responses.0.push(LeaderFrame::NotLeader).then_some(key));
        }
        let deadline = Instant::now() + PAUSE_TIMEOUT;
        while uncommitted > 0 || !open.is_empty() {
            let input = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = tokio::time::sleep_until(deadline) => {
                    return debug!(host = %self.host, uncommitted, sessions = open.len(), "timed out closing the shard");
                }
                Some(records) = self.applied.recv() => {
                    uncommitted = uncommitted.saturating_sub(records.len());
                    continue;
                }
                Some(input) = self.inputs.recv() => input,
            };
            match input {
                HostInput::Gone(key) => drop(open.remove(&key)),
                HostInput::Open { key, responses } => drop(self.sessions.insert(key, responses)),
                HostInput::Frame(..)
                | HostInput::Term { .. }
                | HostInput::NodeDead(_)
                | HostInput::NodeRefusing(_)
                | HostInput::Inspect(_)
                | HostInput::Relocate(_)
                | HostInput::QueuesDeleted(_) => {}
            }
        }
    }
}
