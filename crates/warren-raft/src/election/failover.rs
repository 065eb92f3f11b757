//! Starts an election as soon as a leader's process has crashed, without waiting for its lease to expire and
//! the election timeout to elapse.
//!
//! Each follower detects the closed connection and revokes the leader's lease. The followers then campaign in
//! turn, in an order that differs by group. A follower that rejects a candidate with a shorter log campaigns
//! next. Campaigns start with a pre-vote, so a false suspicion is harmless while a majority still hears from
//! the leader. openraft never renews a revoked lease, so [`vote_rejection`] does that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use warren_rpc::{PeerState, PeerStatus};
use warren_types::{Conditions, GroupId, NodeId};

use crate::context::Shared;
use crate::election::peer_health;
use crate::group::{Group, LEASE};
use crate::runtime;
use crate::types::{TransferRequest, Vote, VoteRequest, VoteResponse};

/// How long a leader may be silent on an open connection before its lease is revoked.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(1600);
/// Delay between one candidate's campaign and the next one's.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(200);
/// Delay before a candidate retries, because the other followers may not have detected the failure yet.
const RETRY_DELAY: Duration = Duration::from_millis(40);
/// Time allowed for an election in progress.
const ELECTION_TIME: Duration = Duration::from_millis(400);
/// Polling interval during a failover.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which openraft's own election timer takes over.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(4);
/// A node id that is never assigned. Transferring leadership to this id ends the lease without naming a
/// successor.
pub(crate) const NO_NODE: u64 = 0;

fn is_gone(shared: &Shared, peer: &PeerStatus) -> bool {
    match peer.state {
        // An election is safe even if the peer is still running.
        PeerState::Refusing { .. } => true,
        // Congestion may be detected only after the peer became suspect.
        PeerState::Suspect { silent_since } => {
            silent_since.elapsed() >= SILENCE_TIMEOUT + shared.peers.congestion_timeout()
        }
        PeerState::Connecting | PeerState::Connected => false,
    }
}

/// Watches the peers until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut liveness = shared.peers.liveness();
    let mut gone: BTreeSet<NodeId> = BTreeSet::new();
    loop {
        let table = liveness.borrow_and_update().clone();
        for (node, peer) in table.iter() {
            if !is_gone(&shared, peer) {
                gone.remove(node);
            } else if gone.insert(*node) {
                let groups: Vec<Arc<Group>> = shared.groups.all();
                for group in groups.into_iter().filter(|group| leader(group) == Some(*node)) {
                    tokio::spawn(replace(Arc::clone(&shared), group, LeaderLoss::Gone(*node)));
                }
            }
        }
        tokio::select! {
            changed = liveness.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            // The peer table is not updated while a peer stays silent, so poll for the timeout.
            () = runtime::pause(Duration::from_millis(200)) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

fn leader(group: &Group) -> Option<NodeId> {
    group.leader().map(|(leader, _)| leader)
}

/// The reason why a leader must be replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaderLoss {
    /// The leader's process has crashed or is silent.
    Gone(NodeId),
    /// The leader's node was asked to step down, and its messages are being ignored (see `step_down`).
    Ignored(NodeId),
    /// The leader with this vote has stepped down. Its node may still be reachable.
    SteppedDown(Vote),
}

impl LeaderLoss {
    fn node(self) -> NodeId {
        match self {
            Self::Gone(node) | Self::Ignored(node) => node,
            Self::SteppedDown(vote) => NodeId(vote.leader_id.voted_for),
        }
    }

    /// Whether the group has another leader, or the lost one is back.
    fn is_resolved(self, shared: &Shared, group: &Group, vote: &Vote) -> bool {
        let is_back = match self {
            Self::Gone(node) => shared.peers.table().get(&node).is_some_and(|peer| !is_gone(shared, peer)),
            Self::Ignored(node) => !shared.step_down_requests.ignores(node),
            Self::SteppedDown(released) => vote.committed && *vote != released,
        };
        is_back || leader(group).is_some_and(|leader| leader != self.node())
    }
}

/// Campaigns to replace a lost leader, until the group has a leader again or the failover times out.
pub(crate) async fn replace(shared: Arc<Shared>, group: Arc<Group>, lost: LeaderLoss) {
    let me = shared.options.node;
    let began = Instant::now();
    let (mut released, mut last_campaign): (Option<Instant>, Option<Instant>) = (None, None);
    while began.elapsed() < FAILOVER_TIMEOUT && !shared.stop.is_cancelled() {
        let (vote, voters) = {
            let metrics = group.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.voter_ids().map(NodeId);
            (metrics.vote, voters.filter(|voter| *voter != lost.node()).collect::<Vec<_>>())
        };
        if lost.is_resolved(&shared, &group, &vote) || !shared.may_campaign(group.id) {
            return;
        }
        if matches!(lost, LeaderLoss::Ignored(_)) && group.has_recent_leader() {
            // The lease that this node granted with its last response has not expired yet.
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let released = *released.get_or_insert_with(Instant::now);
        let own = *shared.conditions.borrow();
        let Some(rank) = rank(&group, (me, own), &voters, &shared.peers.table()) else { return };
        if vote.committed && vote.leader_id.voted_for == lost.node().0 {
            match lost {
                LeaderLoss::Gone(_) | LeaderLoss::Ignored(_) => group.suspect(vote),
                LeaderLoss::SteppedDown(_) => group.release(vote),
            }
            let release = TransferRequest::new(vote, NO_NODE, None);
            if group.raft.handle_transfer_leader(release).await.is_err() {
                return;
            }
        }
        // An uncommitted vote means that an election is in progress, by this node or another.
        let round_trips = 2 * shared.peers.network_latency();
        let pause = if vote.committed { RETRY_DELAY } else { ELECTION_TIME + round_trips };
        if (released.elapsed() >= (CAMPAIGN_STAGGER + round_trips) * rank || group.has_longer_log())
            && last_campaign.is_none_or(|last| last.elapsed() >= pause)
        {
            last_campaign = Some(Instant::now());
            tracing::debug!(group = %group.id, ?lost, "leader lost; starting an election");
            if group.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a rejection for a vote request that openraft would grant even though the leader is healthy. There
/// are two such cases:
///
/// - This node revoked the leader's lease on a false suspicion. openraft never renews such a lease, so a node
///   that returns from a partition would be elected.
/// - The whole network is slow. Late heartbeats exceed openraft's fixed lease duration, but another leader
///   would be no faster.
pub(crate) fn vote_rejection(shared: &Shared, group: &Group, request: &VoteRequest) -> Option<VoteResponse> {
    let vote = group.vote();
    let leader = NodeId(vote.leader_id.voted_for);
    let is_alive = leader == shared.options.node
        || shared.peers.table().get(&leader).is_some_and(|peer| !is_gone(shared, peer));
    if request.leadership_transfer || !vote.committed || !is_alive {
        return None;
    }
    let extra = shared.peers.extra_timeout();
    let is_only_slow = !extra.is_zero()
        && !shared.step_down_requests.ignores(leader)
        && group.is_leader_active(vote, LEASE + extra);
    (is_only_slow || group.is_suspicion_false(vote)).then_some(VoteResponse {
        vote,
        vote_granted: false,
        last_log_id: None,
    })
}

/// Returns this node's position in the order in which the live voters campaign. The order differs by group to
/// spread leaders across nodes, and unhealthy nodes come last.
fn rank(
    group: &Group,
    (me, own): (NodeId, Conditions),
    voters: &[NodeId],
    table: &BTreeMap<NodeId, PeerStatus>,
) -> Option<u32> {
    let is_healthy = |node: NodeId| match table.get(&node) {
        Some(peer) => peer_health::of(peer).is_healthy(),
        None => node == me && own.is_healthy(),
    };
    let mut alive: Vec<NodeId> = voters
        .iter()
        .copied()
        .filter(|node| *node == me || table.get(node).is_some_and(|peer| peer.is_connected()))
        .collect();
    sort_by_campaign_order(group.id, &mut alive);
    alive.sort_by_key(|node| !is_healthy(*node));
    u32::try_from(alive.iter().position(|node| *node == me)?).ok()
}

/// Sorts voters into the order in which they campaign, which differs by group.
pub(crate) fn sort_by_campaign_order(group: GroupId, voters: &mut [NodeId]) {
    voters.sort_unstable();
    if !voters.is_empty() {
        voters.rotate_left(group.0 as usize % voters.len());
    }
}
