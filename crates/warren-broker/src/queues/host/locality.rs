//! Moves a shard's leadership towards its traffic. It counts each session's traffic, feeds samples to
//! [`LocalityPolicy`], and carries out the moves that the policy asks for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info};
use warren_proto::session::{Counts, HomeFrame, LeaderFrame};
use warren_queue::{
    HostLeader, LeaderMove, LocalityPolicy, MoveReason, PlacementHistory, SessionKey, TrafficSample,
    traffic_cost,
};
use warren_raft::{PlacementState, ShardPlacement};
use warren_rpc::Peers;
use warren_store::simulation;
use warren_types::{Message, NodeId, ShardId};

use crate::queues::hosts::Hosts;

/// Minimum length of a traffic sample.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The traffic and the placement of a shard that this node leads.
pub(super) struct Locality {
    shard: ShardId,
    placement: ShardPlacement,
    policy: LocalityPolicy,
    hosts: Arc<Hosts>,
    /// The home node of each attached stream, and its traffic in the current sample.
    traffic: BTreeMap<SessionKey, (NodeId, u64)>,
    sampled_at: Instant,
}

impl Locality {
    pub(super) fn new(shard: ShardId, placement: ShardPlacement, hosts: Arc<Hosts>) -> Self {
        let PlacementState { recent_moves, is_held } = placement.inherited();
        let policy = LocalityPolicy::new(placement.node, PlacementHistory { recent_moves, is_held });
        let (traffic, sampled_at) = (BTreeMap::new(), Instant::now());
        Self { shard, placement, policy, hosts, traffic, sampled_at }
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

    /// Takes a sample if one is due, and returns the move that the policy asks for.
    pub(super) fn poll(&mut self, now: Instant) -> Option<LeaderMove> {
        (now >= self.sampled_at + SAMPLE_INTERVAL).then(|| self.sample(now))?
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
        if self.policy.may_move(load) {
            let candidates = self.placement.candidates()?;
            (sample.preferred, sample.node_load) = (candidates.preferred, candidates.node_load);
            sample.replicas = candidates.replicas;
        }
        let planned = self.policy.on_sample(&sample);
        self.placement.report(load, state_of(self.policy.history()));
        planned
    }

    /// Returns whether the handover for a move may start.
    pub(super) fn try_start(&mut self, planned: LeaderMove, obstacle: Option<&str>) -> bool {
        if let Some(obstacle) = obstacle {
            debug!(shard = %self.shard, obstacle, "not moving the shard's leader");
            self.policy.postpone();
            return false;
        }
        if planned.reason == MoveReason::Load && !self.placement.try_start_balancing() {
            return false;
        }
        // The controller must not start a transfer of its own during the handover.
        self.placement.hold();
        true
    }

    /// Returns whether the chosen node accepts the shard.
    pub(super) async fn offer(&self, planned: LeaderMove, machine: &HostLeader) -> bool {
        let LeaderMove { to, reason, history } = planned;
        let counters = Counts::encode_list(&machine.counters_to_pass_on());
        self.placement.offer(to, state_of(history), reason == MoveReason::Load, &counters).await
    }

    pub(super) async fn transfer(&self, LeaderMove { to, reason, .. }: LeaderMove, peers: &Peers) {
        if self.placement.transfer(to).await {
            info!(shard = %self.shard, to = %peers.name_of(to), reason = reason.name(), "moved the shard's leader");
            self.hosts.leader_moves(reason).fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn on_cancelled(&mut self, obstacle: &str) {
        debug!(shard = %self.shard, obstacle, "cancelled the move of the shard's leader");
        self.policy.on_failure();
    }
}

fn state_of(PlacementHistory { recent_moves, is_held }: PlacementHistory) -> PlacementState {
    PlacementState { recent_moves, is_held }
}
