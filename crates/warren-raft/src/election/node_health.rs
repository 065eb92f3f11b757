//! Adapts a node's replicas to its health. An unhealthy node transfers leadership to healthy nodes and is not
//! chosen as a transfer target. A node that is low on disk space stops accepting entries for shards whose
//! other replicas can store them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use warren_rpc::{ClockVerdict, Peers};
use warren_types::{Condition, Conditions, GroupId, NodeId};

use crate::context::Shared;
use crate::election::peer_health;
use crate::election::transfer;
use crate::group::Group;
use crate::status::CAUGHT_UP_LAG_MAX;
use crate::types::{Membership, node_id};
use crate::{runtime, status};

/// Interval between checks for whether leadership should be transferred or a replica is needed again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a failed transfer is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Whether this replica refuses entries, because the node is low on disk and the group has a majority without
/// it. The catalogue is always replicated, because every node routes with its own copy.
pub(crate) fn refuses_entries(shared: &Shared, group: &Group) -> bool {
    if group.id == GroupId::METADATA || !shared.conditions.borrow().has(Condition::RefusesEntries) {
        return false;
    }
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    has_majority_with_space(&shared.peers, metrics.membership_config.membership())
}

/// Whether a majority of voters is connected and has free disk space. During joint consensus, both
/// configurations need one.
fn has_majority_with_space(peers: &Peers, membership: &Membership) -> bool {
    let table = peers.table();
    have_majorities(membership.get_joint_config(), |node| match table.get(&node) {
        Some(peer) => peer.is_connected() && !peer_health::of(peer).has(Condition::LowDisk),
        // This node is not in its own peer table.
        None => !Conditions::from_bits(peers.alarms()).has(Condition::LowDisk),
    })
}

fn have_majorities(sets: &[BTreeSet<u64>], has_space: impl Fn(NodeId) -> bool) -> bool {
    let has_majority = |voters: &BTreeSet<u64>| {
        voters.iter().filter(|voter| has_space(node_id(**voter))).count() * 2 > voters.len()
    };
    sets.iter().all(has_majority)
}

/// Waits until this replica may accept entries. Returns false if the leader closes the stream first
/// (`is_closed`), in which case the request must be dropped.
pub(crate) async fn wait_until_accepting(
    shared: &Shared,
    group: &Group,
    is_closed: impl Fn() -> bool,
) -> bool {
    let mut conditions = shared.conditions.subscribe();
    while refuses_entries(shared, group) {
        if is_closed() {
            return false;
        }
        conditions.mark_unchanged();
        tokio::select! {
            changed = conditions.changed() => if changed.is_err() { return false },
            () = runtime::pause(POLL_INTERVAL) => {}
            () = shared.stop.cancelled() => return false,
        }
    }
    true
}

/// Transfers leadership to other nodes whenever this node is unhealthy. Runs until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut conditions = shared.conditions.subscribe();
    loop {
        // A skewed leader hosts no queues, so it does not wait until the skew is reported.
        let is_skewed = shared.peers.clock_verdict() == ClockVerdict::Skewed;
        let now = conditions.borrow_and_update().set(Condition::ClockSkew, is_skewed);
        let pause = if now.is_healthy() || transfer_to_healthy(&shared, now).await {
            POLL_INTERVAL
        } else {
            RETRY_DELAY
        };
        tokio::select! {
            () = runtime::pause(pause) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Transfers leadership of every group that has a healthy successor. Returns `false` if a transfer failed.
async fn transfer_to_healthy(shared: &Shared, conditions: Conditions) -> bool {
    // Concurrent transfers could produce two competing candidates.
    let _one_at_a_time = shared.transfer_lock.lock().await;
    let led = shared.groups.all().into_iter().filter(|group| group.is_leader());
    let moves: Vec<(Arc<Group>, Vec<NodeId>)> = led
        .map(|group| {
            let successors = healthy_successors(shared, &group, conditions);
            (group, successors)
        })
        .filter(|(_, successors)| !successors.is_empty())
        .collect();
    if moves.is_empty() {
        return true;
    }
    tracing::warn!(groups = moves.len(), ?conditions, "this node is unhealthy; transferring leadership");
    let transfers = moves.iter().map(|(group, successors)| transfer::transfer_to(shared, group, successors));
    futures_util::future::join_all(transfers).await.into_iter().all(|transferred| transferred)
}

/// Whether a node with these conditions can serve a shard, even if it is degraded.
pub(crate) fn can_serve(conditions: Conditions) -> bool {
    conditions.of_running_replicas().is_sound() && !conditions.has(Condition::ClockSkew)
}

/// Returns the healthy members that have caught up and respond in time. Response times are ignored if this
/// node is slow itself, because it then sees every response late. If there are none and this node cannot serve,
/// degraded members qualify too.
fn healthy_successors(shared: &Shared, group: &Group, own: Conditions) -> Vec<NodeId> {
    let (status, table) = (status::of(group), shared.peers.table());
    let has_log =
        |node: NodeId| status.replicas.iter().any(|one| one.node == node && one.lag <= CAUGHT_UP_LAG_MAX);
    let responds = |node: NodeId| own.has(Condition::SlowNode) || group.responds_in_time(node);
    let mut successors = transfer::successors(shared, group, None);
    let conditions_of = |node: &NodeId| table.get(node).map(peer_health::of);
    let is_healthy =
        |node: &NodeId| conditions_of(node).is_some_and(Conditions::is_healthy) && responds(*node);
    successors.retain(|node| has_log(*node) && conditions_of(node).is_some_and(can_serve));
    if can_serve(own) || successors.iter().any(is_healthy) {
        successors.retain(is_healthy);
    }
    successors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_consensus_needs_a_majority_with_disk_space_in_both_configurations() {
        let has_space = |node: NodeId| node != NodeId(1);
        let has_majority = |sets: &[&[u64]]| {
            let sets: Vec<BTreeSet<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            have_majorities(&sets, has_space)
        };
        assert!(has_majority(&[&[1, 2, 3]]) && has_majority(&[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!has_majority(&[&[1, 2]]) && !has_majority(&[&[1, 2], &[2, 3]]));
    }
}
