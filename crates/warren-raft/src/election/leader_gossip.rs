//! Gossips the leader of each group, and whether the group's membership is stable, to all nodes, including
//! those without a replica. Each node sends its claims with every heartbeat, and immediately when they
//! change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use warren_rpc::PeerTable;
use warren_types::{GroupId, NodeId, Term};

use crate::context::Shared;
use crate::election::leader_claims::{
    Claim, MAINTENANCE, SAVED_MESSAGES, STOPPING, UNSETTLED, decode, digest, encode, exiting, halted,
};
use crate::election::node_health;
use crate::group::Group;
use crate::runtime;

/// Interval between checks for membership changes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The digest of a group's voters, or [`UNSETTLED`] if the membership is uncommitted, is joint, or has
/// learners.
fn settled_members(group: &Group) -> u32 {
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let settled = metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
        && membership.get_joint_config().len() == 1
        && membership.learner_ids().next().is_none();
    if settled { digest(membership.voter_ids().map(NodeId)) } else { UNSETTLED }
}

/// Sends this node's claims to its peers until the node stops.
pub(crate) async fn publish(shared: Arc<Shared>) {
    let mut leaders = shared.leaders.subscribe();
    loop {
        publish_now(&shared);
        tokio::select! {
            changed = leaders.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = runtime::pause(POLL_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Sends this node's claims to its peers immediately.
pub(crate) fn publish_now(shared: &Shared) {
    let mut claims: Vec<Claim> =
        shared.groups.all().iter().filter_map(|group| claim(shared, group)).collect();
    shared.leader_claims.take(shared.options.node, &claims);
    // No node transfers leadership to a stopping node, so one that is unfit reports the same.
    let is_unfit = !node_health::can_serve(*shared.conditions.borrow());
    if shared.maintenance.load(Ordering::Acquire) {
        claims.extend([STOPPING, MAINTENANCE]);
    } else if is_unfit || shared.stopping.load(Ordering::Acquire) {
        claims.push(STOPPING);
    }
    claims.extend(shared.exiting.load(Ordering::Acquire).then(|| exiting(shared.options.incarnation)));
    claims.extend(shared.has_saved_messages.load(Ordering::Acquire).then_some(SAVED_MESSAGES));
    claims.extend(shared.soundness.halted().into_iter().map(halted));
    claims.extend(shared.soundness.outdated().into_iter().map(super::leader_claims::outdated));
    shared.peers.set_gossip(encode(&claims));
}

fn claim(shared: &Shared, group: &Group) -> Option<Claim> {
    let (leader, term) = group.leader()?;
    if leader != shared.options.node || !group.is_leader() || group.has_lost_quorum() {
        return None;
    }
    Some(Claim { group: group.id, term, members: settled_members(group) })
}

/// Collects the peers' claims until the node stops.
pub(crate) async fn listen(shared: Arc<Shared>) {
    let mut liveness = shared.peers.liveness();
    let mut last_gossip: BTreeMap<NodeId, Bytes> = BTreeMap::new();
    loop {
        let table = liveness.borrow_and_update().clone();
        collect_claims(&shared, &table, &mut last_gossip);
        tokio::select! {
            changed = liveness.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = shared.stop.cancelled() => return,
        }
    }
}

fn collect_claims(shared: &Shared, table: &PeerTable, last_gossip: &mut BTreeMap<NodeId, Bytes>) {
    last_gossip.retain(|node, _| table.contains_key(node));
    for (node, peer) in table.iter().filter(|(_, peer)| peer.is_connected() && !peer.gossip.is_empty()) {
        if last_gossip.get(node) == Some(&peer.gossip) {
            continue;
        }
        last_gossip.insert(*node, peer.gossip.clone());
        let mut claims = match decode(peer.gossip.clone()) {
            Ok(claims) => claims,
            Err(error) => {
                tracing::debug!(node = peer.name, %error, "failed to decode a peer's leader claims");
                continue;
            }
        };
        shared.peers.set_stopping(*node, claims.contains(&STOPPING));
        claims.retain(|claim| *claim != STOPPING);
        shared.leader_claims.take(*node, &claims);
        for claim in &claims {
            apply_claim(shared, *node, claim.group, claim.term);
        }
    }
}

/// Updates the leader map from a claim, unless the group runs on this node (see
/// [`crate::election::leader_claims::LeaderClaims::newest`]).
fn apply_claim(shared: &Shared, leader: NodeId, group: GroupId, term: Term) {
    if shared.groups.get(group).is_some() {
        return;
    }
    let known = shared.leaders.borrow().get_with_term(group);
    if known.is_none_or(|(_, known)| term >= known) {
        shared.set_leader(group, Some((leader, term)));
    }
}

/// Resets a group's entry in the leader map to the latest claim, after the local replica has stopped.
pub(crate) fn restore_claim(shared: &Shared, group: GroupId) {
    let claimed = shared.leader_claims.0.lock().get(&group).copied();
    shared.set_leader(group, claimed.map(|(leader, claim)| (leader, claim.term)));
}
