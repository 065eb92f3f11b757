//! Removes leaving nodes from the cluster once they hold no data, and tells an operator when a removal would lose some.

use std::collections::{BTreeMap, BTreeSet};

use warren_catalogue::Duty;
use warren_catalogue::planner::{ClusterView, NodeView, blocked_by_removal};
use warren_proto::catalogue::{Command, Precondition, ShardRecord};
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::membership::change;
use crate::membership::evacuation;
use crate::membership::survey::current_view;
use crate::metadata::leader::MetadataLeader;

/// For each leaving node, the last logged reason why it is still a member.
#[derive(Default)]
pub(super) struct Removals(BTreeMap<NodeId, String>);

impl Removals {
    /// Runs one pass. `voters` are the metadata group's.
    pub(super) async fn reconcile(
        &mut self,
        shared: &Shared,
        leader: &MetadataLeader,
        view: &ClusterView,
        voters: &BTreeSet<NodeId>,
    ) {
        self.0.retain(|node, _| view.node(*node).is_some_and(|node| node.duty == Duty::Leaving));
        for leaving in view.nodes.iter().filter(|node| node.duty == Duty::Leaving) {
            let (node, name) = (leaving.node, shared.peers.name_of(leaving.node));
            let name = shared.catalogue.read().node(node).map_or(name, |node| node.name.clone());
            let blocker = match blocker(shared, view, node, voters) {
                None => evacuation::blocker(shared, node, leaving.is_alive()).await.map(str::to_owned),
                blocker => blocker,
            };
            if let Some(blocker) = blocker {
                let last_logged = self.0.entry(node).or_default();
                if *last_logged != blocker {
                    tracing::info!(node = %name, "waiting to remove the node: {blocker}");
                    *last_logged = blocker;
                }
                continue;
            }
            let queue_count = |node| shared.catalogue.read().queue_count_of_node(node);
            // An operator may have cancelled the removal since the view was taken.
            let still_leaving = || vec![Precondition::Duty { node, duty: Duty::Leaving }];
            let others = view.nodes.iter().filter(|other| other.is_alive() && other.node != node);
            let successor = others.min_by_key(|other| (other.duty, queue_count(other.node), other.node));
            if queue_count(node) > 0
                && let Some(successor) = successor
                && !leader
                    .propose(still_leaving(), Command::MoveTransient { from: node, to: successor.node })
                    .await
            {
                return;
            }
            if leader.propose(still_leaving(), Command::RemoveNode { node }).await {
                tracing::info!(node = %name, "node removed from the cluster");
            }
        }
    }
}

/// Marks the failed nodes as leaving whose name and address are now used by another node. Such nodes have lost their data
/// and will not return. They were marked when the new node joined, but an operator's change may have overwritten that.
pub(super) async fn retire_replaced_nodes(shared: &Shared, leader: &MetadataLeader, view: &ClusterView) {
    let identity =
        |node| shared.catalogue.read().node(node).map(|node| (node.name.clone(), node.address.clone()));
    for node in replaced_nodes(&view.nodes, identity) {
        tracing::warn!(
            node = %shared.peers.name_of(node), "a new node has this member's name and address; removing the old member"
        );
        // The last node with [`Duty::Full`] cannot leave until there is another.
        let incarnation = shared.catalogue.read().same_incarnation(node);
        leader.propose(vec![incarnation], Command::SetDuty { node, duty: Duty::Leaving }).await;
    }
}

/// A matching address alone is not enough, because the address may have been reassigned.
fn replaced_nodes<T: PartialEq>(nodes: &[NodeView], identity: impl Fn(NodeId) -> Option<T>) -> Vec<NodeId> {
    let staying = || nodes.iter().filter(|node| node.duty != Duty::Leaving);
    let is_replaced = |former: &&NodeView| {
        let known_as = identity(former.node);
        known_as.is_some() && staying().any(|node| node.is_alive() && identity(node.node) == known_as)
    };
    staying().filter(|node| !node.is_alive()).filter(is_replaced).map(|node| node.node).collect()
}

/// Returns the reason why a leaving node cannot be removed yet, or `None` if it can be removed.
fn blocker(shared: &Shared, view: &ClusterView, node: NodeId, voters: &BTreeSet<NodeId>) -> Option<String> {
    let records = || view.shards.iter().map(|shard| &shard.record);
    let held = records().filter(|shard| shard.replicas.contains(&node)).count();
    if held > 0 {
        return Some(format!("{held} replicas left"));
    }
    // The node's replicas may still be moving, because the record shows only where they should be.
    let moving =
        records().filter(|shard| !shared.leader_claims.is_settled(shard.shard, &shard.replicas)).count();
    if moving > 0 {
        return Some(format!("{moving} shards are still moving"));
    }
    voters.contains(&node).then(|| "it is still a voter in the metadata group".to_owned())
}

/// Describes the data loss that removing a node would cause or risk, if any.
pub(crate) fn hazard(shared: &Shared, node: NodeId) -> Option<String> {
    let view = current_view(shared);
    if view.node(node)?.is_alive() {
        // The catalogue refuses to remove the last active node, with its own reason.
        view.nodes.iter().find(|other| other.node != node && other.duty == Duty::Full)?;
        let blocked = blocked_by_removal(&view, node);
        return (blocked > 0).then(|| {
            format!(
                "{blocked} shards would have too few sound replicas without this node; start or repair the other \
                 nodes, or add a new one first"
            )
        });
    }
    let records = view.shards.iter().map(|shard| &shard.record);
    let held: Vec<&ShardRecord> = records.filter(|shard| shard.replicas.contains(&node)).collect();
    let only = held.iter().filter(|shard| shard.replicas.len() == 1).count();
    if only > 0 {
        return Some(format!(
            "the node is unreachable and holds the only replica of {only} shards, whose messages would be \
             lost; start it again"
        ));
    }
    // The record lists the intended voters. If this node leads the shard, it knows the actual ones.
    let is_available = |shard: &ShardRecord| {
        let group = shared.groups.get(GroupId::from(shard.shard));
        view.has_majority(shard.replicas.iter())
            || group.is_some_and(|group| view.has_majority(change::agreed_voters(&group).iter()))
    };
    let stuck = held.iter().filter(|shard| !is_available(shard)).count();
    (stuck > 0).then(|| {
        format!(
            "the node is unreachable and {stuck} shards have no majority without it; start it, or their \
             other nodes, again"
        )
    })
}

#[cfg(test)]
mod tests {
    use warren_catalogue::planner::{Disk, Presence};

    use super::*;

    /// Each node has a name and address, a presence and a duty. Their ids start at 1.
    fn replaced(nodes: &[(&str, Presence, Duty)]) -> Vec<NodeId> {
        let view = |(id, (_, presence, duty)): (u64, &(&str, Presence, Duty))| NodeView {
            node: NodeId(id),
            zone: None,
            duty: *duty,
            presence: *presence,
            sound: true,
            halted: Vec::new(),
            disk: Disk::Unlimited,
            has_disk_alarm: false,
        };
        let views: Vec<NodeView> = (1..).zip(nodes).map(view).collect();
        replaced_nodes(&views, |node| Some(nodes[usize::try_from(node.0).unwrap() - 1].0))
    }

    #[test]
    fn a_failed_node_is_replaced_by_one_with_its_name_and_address() {
        let (up, down) = (Presence::Running, Presence::Unreachable);
        let with = |presence, duty| {
            replaced(&[("x@a", presence, duty), ("y@a", down, Duty::Full), ("x@a", up, Duty::Full)])
        };
        assert_eq!(with(down, Duty::Full), [NodeId(1)], "an address alone replaces no node");
        assert_eq!(with(down, Duty::Drained), [NodeId(1)]);
        assert_eq!(with(down, Duty::Leaving), [], "it leaves already");
        assert_eq!(with(up, Duty::Full), [], "it is there");
    }
}
