//! Moves a shard's leadership towards its traffic. It counts each session's traffic, feeds samples to
//! [`LocalityPolicy`], and drives the handover that the policy asks for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info};
use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_queue::{
    HEAVY_LOAD, HandoverStage, HostLeader, LeaderMove, LocalityPolicy, MoveReason, PlacementHistory,
    SessionKey, TrafficSample, traffic_cost,
};
use warren_raft::{PlacementState, ShardPlacement};
use warren_rpc::Peers;
use warren_store::simulation;
use warren_types::{Message, NodeId, ShardId};

use crate::clock;
use crate::queues::consumer_groups::GroupCoordinator;
use crate::queues::hosts::Hosts;

/// Minimum length of a traffic sample.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between checks of a handover's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// How long consumers have to use up the messages that are reserved for them.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a handover may pause deliveries before the transfer starts.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The traffic and the placement of a shard that this node leads.
pub(super) struct Locality {
    shard: ShardId,
    placement: ShardPlacement,
    policy: LocalityPolicy,
    hosts: Arc<Hosts>,
    /// The home node of each attached stream, and its traffic in the current sample.
    traffic: BTreeMap<SessionKey, (NodeId, u64)>,
    sampled_at: Instant,
    handover: Option<Handover>,
}

#[derive(Clone, Copy)]
struct Handover {
    planned: LeaderMove,
    stage: HandoverStage,
    next_poll: Instant,
    deadline: Instant,
}

/// What the host must do after [`Locality::poll`].
pub(super) enum Next {
    Continue,
    /// Flush the state machine, because a handover has changed its stage.
    Flush,
    /// Call [`Locality::transfer`].
    Transfer(LeaderMove),
}

impl Locality {
    pub(super) fn new(shard: ShardId, placement: ShardPlacement, hosts: Arc<Hosts>) -> Self {
        let PlacementState { recent_moves, is_held } = placement.inherited();
        let policy = LocalityPolicy::new(placement.node, PlacementHistory { recent_moves, is_held });
        let (traffic, sampled_at) = (BTreeMap::new(), Instant::now());
        Self { shard, placement, policy, hosts, traffic, sampled_at, handover: None }
    }

    /// Returns the queues' counters, if the previous leader has passed them on.
    pub(super) fn take_counters(&self) -> Vec<Counts> {
        Counts::decode_list(self.placement.take_attachment()).unwrap_or_else(|error| {
            debug!(shard = %self.shard, %error, "ignoring the previous leader's counters");
            Vec::new()
        })
    }

    pub(super) fn on_received(&mut self, key: SessionKey, frame: &HomeFrame) {
        if let HomeFrame::Publish { messages, .. } = frame {
            self.count(key, messages.len(), messages.first().map(|publish| &publish.message));
        } else if let HomeFrame::Attach(attach) = frame {
            self.traffic.insert(key, (attach.node, 0));
        }
    }

    pub(super) fn on_sent(&mut self, key: SessionKey, frame: &LeaderFrame) {
        if let LeaderFrame::Deliver { deliveries, .. } = frame {
            self.count(key, deliveries.len(), deliveries.first().map(|delivery| &delivery.message));
        }
    }

    pub(super) fn on_closed(&mut self, key: SessionKey) {
        self.traffic.remove(&key);
    }

    /// Counts a batch. Its size is estimated from its first message, so that nothing is done per message.
    fn count(&mut self, key: SessionKey, messages: usize, first: Option<&Message>) {
        if let Some((_, cost)) = self.traffic.get_mut(&key) {
            let bytes = messages.saturating_mul(first.map_or(0, Message::size));
            *cost = cost.saturating_add(traffic_cost(messages as u64, bytes as u64));
        }
    }

    /// When the host must wake up for a handover. Samples need no timer, because the host ticks.
    pub(super) fn next_poll(&self) -> Option<Instant> {
        self.handover.map(|handover| handover.next_poll)
    }

    /// Takes a sample or continues a handover, if either is due. The state machine must have been flushed.
    pub(super) fn poll(&mut self, now: Instant, machine: &mut HostLeader, groups: &GroupCoordinator) -> Next {
        match self.handover {
            Some(handover) if now >= handover.next_poll => self.advance(now, machine, handover),
            None if now >= self.sampled_at + SAMPLE_INTERVAL => {
                self.sample(now).map_or(Next::Continue, |planned| self.start(now, machine, groups, planned))
            }
            Some(_) | None => Next::Continue,
        }
    }

    fn sample(&mut self, now: Instant) -> Option<LeaderMove> {
        let mut sample = TrafficSample {
            elapsed: now - std::mem::replace(&mut self.sampled_at, now),
            traffic: BTreeMap::new(),
            preferred: self.placement.node,
            node_load: 0,
            replicas: BTreeMap::new(),
        };
        for (node, cost) in self.traffic.values_mut().filter(|(_, cost)| *cost > 0) {
            *sample.traffic.entry(*node).or_default() +=
                std::mem::take(cost).saturating_mul(simulation::traffic_weight());
        }
        let load = sample.load();
        // Only busy or held shards can move, so an idle node sends no requests to its peers.
        if load >= HEAVY_LOAD || self.policy.history().is_held {
            let candidates = self.placement.candidates()?;
            (sample.preferred, sample.node_load) = (candidates.preferred, candidates.node_load);
            sample.replicas = candidates.replicas;
        }
        let planned = self.policy.on_sample(&sample);
        self.placement.report(load, state_of(self.policy.history()));
        planned
    }

    fn start(
        &mut self,
        now: Instant,
        machine: &mut HostLeader,
        groups: &GroupCoordinator,
        planned: LeaderMove,
    ) -> Next {
        // A new leader activates no member of a consumer group for several seconds.
        let obstacle = groups.has_members().then_some("a stream has single active consumers");
        if let Some(obstacle) = obstacle.or_else(|| machine.handover_obstacle(clock::now())) {
            debug!(shard = %self.shard, obstacle, "not moving the shard's leader");
            self.policy.postpone();
            return Next::Continue;
        }
        if planned.reason == MoveReason::Load && !self.placement.try_start_balancing() {
            return Next::Continue;
        }
        // The controller must not start a transfer of its own during the handover.
        self.placement.hold();
        let (stage, deadline) = (HandoverStage::Shrinking, now + SHRINK_TIMEOUT);
        self.advance(now, machine, Handover { planned, stage, next_poll: now, deadline })
    }

    fn advance(&mut self, now: Instant, machine: &mut HostLeader, mut handover: Handover) -> Next {
        let stage = match machine.advance_handover(clock::now()) {
            Ok(HandoverStage::Ready) => return Next::Transfer(handover.planned),
            Ok(_) if now >= handover.deadline => {
                return self.cancel(machine, "consumers or commits are too slow");
            }
            Ok(stage) => stage,
            Err(obstacle) => return self.cancel(machine, obstacle),
        };
        if handover.stage == HandoverStage::Shrinking && stage != HandoverStage::Shrinking {
            handover.deadline = now + PAUSE_TIMEOUT;
        }
        self.handover = Some(Handover { stage, next_poll: now + POLL_INTERVAL, ..handover });
        Next::Flush
    }

    /// Transfers leadership, and returns whether that succeeded. If not, the state machine must be flushed.
    pub(super) async fn transfer(
        &mut self,
        planned: LeaderMove,
        machine: &mut HostLeader,
        peers: &Peers,
    ) -> bool {
        let LeaderMove { to, reason, history } = planned;
        let counters = Counts::encode_list(&machine.counters_to_pass_on());
        if !self.placement.transfer(to, state_of(history), reason == MoveReason::Load, &counters).await {
            self.cancel(machine, "the node did not take over");
            return false;
        }
        info!(shard = %self.shard, to = %peers.name_of(to), reason = reason.name(), "moved the shard's leader");
        self.hosts.leader_moves(reason).fetch_add(1, Ordering::Relaxed);
        true
    }

    fn cancel(&mut self, machine: &mut HostLeader, obstacle: &str) -> Next {
        debug!(shard = %self.shard, obstacle, "cancelled the move of the shard's leader");
        machine.cancel_handover();
        self.handover = None;
        self.policy.on_failure();
        Next::Flush
    }
}

fn state_of(PlacementHistory { recent_moves, is_held }: PlacementHistory) -> PlacementState {
    PlacementState { recent_moves, is_held }
}

/// Waits until `at`, if it is set.
pub(super) async fn until(at: Option<Instant>) {
    if let Some(at) = at {
        tokio::time::sleep_until(at).await;
    }
}
