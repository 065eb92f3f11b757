//! Describes the cluster's nodes and shards for operators.

use std::collections::{HashMap, HashSet};

use warren_api::calls::{NodeStatus, ReplicaLag};
use warren_api::problems::is_majority_lost;
use warren_catalogue::Duty;
use warren_proto::catalogue::NodeState;
use warren_raft::GroupStatus;
use warren_types::{GroupId, NodeId, ShardId};

use super::admin::{NodeInfo, ShardInfo};
use crate::connections::unroutable::is_still_broken;
use crate::context::Broker;
use crate::limits::troubles;

/// Lists the cluster's nodes, as seen by this node.
pub(super) fn nodes(broker: &Broker) -> Vec<NodeInfo> {
    let mut led: HashMap<NodeId, usize> = HashMap::new();
    let shards = current_shards(broker);
    for shard in &shards {
        if let (Some(_), Some(leader)) = (shard.shard, shard.leader) {
            *led.entry(leader).or_default() += 1;
        }
    }
    let metadata = shards.iter().find(|group| group.shard.is_none()).and_then(|group| group.leader);
    let voters = metadata_voters(broker);
    let held = |node: NodeId| {
        shards.iter().filter(move |shard| shard.shard.is_some() && shard.members.contains(&node))
    };
    let mut nodes = {
        let catalogue = broker.catalogue().read();
        let partitioned_from = |node: NodeId| match broker.peers().seen_by(node) {
            Some(seen) => {
                let running = catalogue.nodes().filter(|other| broker.is_reachable(other.id));
                let parted = running.filter(|other| !seen.contains(&other.id));
                parted.map(|other| other.name.clone()).collect()
            }
            None => Vec::new(),
        };
        let active = catalogue.nodes().filter(|node| node.duty == Duty::Full);
        let active = Vec::from_iter(active.map(|node| node.id));
        let moving = |node: &NodeState| {
            let shards = shards.iter().filter(|shard| shard.shard.is_some());
            shards
                .filter(|shard| is_moving((node.id, node.duty), &shard.members, shard.settled, &active))
                .count()
        };
        catalogue
            .nodes()
            // A node leaves the metadata group before its removal is committed.
            .filter(|node| node.id != broker.node() || !broker.raft().is_removed())
            .map(|node| NodeInfo {
                id: node.id,
                name: node.name.clone(),
                address: node.address.clone(),
                running: broker.is_reachable(node.id),
                this: node.id == broker.node(),
                partitioned_from: partitioned_from(node.id),
                metadata_leader: metadata == Some(node.id),
                shards_led: led.get(&node.id).copied().unwrap_or_default(),
                duty: match node.duty {
                    Duty::Full if broker.raft().is_in_maintenance(node.id) => Duty::Drained.as_str(),
                    duty @ (Duty::Full | Duty::Drained | Duty::Leaving) => duty.as_str(),
                },
                zone: node.zone.clone(),
                metadata_voter: voters.contains(&node.id),
                replicas: held(node.id).count(),
                moving: moving(node),
                has_saved_messages: false,
                alarms: troubles::conditions_of(broker, &broker.alarms, node.id).into(),
                troubles: Vec::new(),
            })
            .collect::<Vec<_>>()
    };
    // These calls lock the catalogue, so they must come after the lock above is released.
    for node in &mut nodes {
        // A running node returns its saved messages before its removal ends.
        let is_returning = node.running && node.duty == Duty::Leaving.as_str();
        node.has_saved_messages = broker.raft().has_saved_messages(node.id) && !is_returning;
        node.troubles = troubles::of_node(broker, &broker.alarms, node.id);
    }
    nodes
}

/// Whether a node's replica of a shard is moving, or has yet to move. `members` is the shard's recorded placement, and
/// `active` are the nodes that take replicas.
fn is_moving((node, duty): (NodeId, Duty), members: &[NodeId], is_settled: bool, active: &[NodeId]) -> bool {
    let is_member = members.contains(&node);
    match duty {
        Duty::Full => is_member && !is_settled,
        // The record omits a node from the start of its move, although the node votes until the end.
        Duty::Drained | Duty::Leaving if !is_settled => true,
        Duty::Drained => is_member && active.iter().any(|other| !members.contains(other)),
        Duty::Leaving => is_member,
    }
}

/// Like [`shards`], but a group that has lost its majority has no leader, whichever node led it last.
pub(super) fn current_shards(broker: &Broker) -> Vec<ShardInfo> {
    let (mut shards, voters) = (shards(broker), Vec::from_iter(metadata_voters(broker)));
    for group in &mut shards {
        let voters = if group.shard.is_some() { &group.members } else { &voters };
        let reachable = voters.iter().filter(|node| broker.is_reachable(**node)).count();
        let is_recovering = group.shard.is_some_and(|shard| broker.raft().is_recovering(shard));
        if is_recovering || is_majority_lost(reachable, voters.len()) {
            group.leader = None;
        }
    }
    shards
}

/// Lists the metadata group and all shards, with the Raft status of this node's replicas.
pub(super) fn shards(broker: &Broker) -> Vec<ShardInfo> {
    let settled: HashSet<ShardId> = {
        let shards: Vec<ShardId> = broker.catalogue().read().shards().map(|shard| shard.shard).collect();
        shards.into_iter().filter(|shard| broker.raft().is_settled(*shard)).collect()
    };
    let local: HashMap<GroupId, GroupStatus> =
        broker.raft().groups_status().into_iter().map(|status| (status.group, status)).collect();
    let catalogue = broker.catalogue().read();
    let members: Vec<NodeId> = catalogue.nodes().map(|node| node.id).collect();
    let mut halted: HashMap<GroupId, Vec<NodeId>> = HashMap::new();
    for node in &members {
        for shard in broker.raft().halted_shards(*node) {
            halted.entry(GroupId::from(shard)).or_default().push(*node);
        }
    }
    let groups = std::iter::once((GroupId::METADATA, members, None)).chain(
        catalogue
            .shards()
            .map(|shard| (GroupId::from(shard.shard), shard.replicas.clone(), Some(shard.preferred))),
    );
    groups
        .map(|(group, members, preferred)| {
            let status = local.get(&group);
            let shard: Option<ShardId> = group.shard();
            let halted = halted.remove(&group).unwrap_or_default();
            ShardInfo {
                shard,
                // Only a successor replaces the last known leader, and a halted shard may have none.
                leader: broker
                    .leader_of(group)
                    .filter(|leader| !halted.contains(leader) && halted.len() * 2 < members.len().max(1)),
                halted,
                members,
                preferred,
                term: status.map(|status| status.term.0).unwrap_or_default(),
                last_log: status.map(|status| status.last_log.0),
                applied: status.map(|status| status.applied.0),
                committed: status.map(|status| status.committed.0),
                purged: status.map(|status| status.purged.0),
                settled: shard.is_none_or(|shard| settled.contains(&shard)),
                lag: lag_of(status),
            }
        })
        .collect()
}

/// Returns this node's listener protocols and findings, and the replication lag in the groups that it leads.
pub(crate) fn local_status(broker: &Broker) -> NodeStatus {
    let mut lags = Vec::new();
    for status in broker.raft().groups_status() {
        let shard = status.group.shard();
        lags.extend(lag_of(Some(&status)).into_iter().map(|(node, entries)| ReplicaLag {
            shard,
            node,
            entries,
        }));
    }
    let refuses_clients = !broker.is_admitting_clients();
    let findings = broker.findings.get().map(|report| report()).unwrap_or_default();
    let mut unroutable = broker.clients.unroutable.list();
    unroutable
        .retain(|route| is_still_broken(&broker.catalogue().read(), route, &|host| broker.serves(host)));
    let protocols = broker.listener_protocols.lock().clone();
    NodeStatus { protocols, lags, refuses_clients, findings, unroutable }
}

fn metadata_voters(broker: &Broker) -> HashSet<NodeId> {
    let nodes: Vec<NodeId> = broker.catalogue().read().nodes().map(|node| node.id).collect();
    nodes.into_iter().filter(|node| broker.raft().votes_in_metadata(*node)).collect()
}

fn lag_of(status: Option<&GroupStatus>) -> Vec<(NodeId, u64)> {
    let replicas = status.map(|status| status.replicas.as_slice()).unwrap_or_default();
    replicas.iter().map(|replica| (replica.node, replica.lag)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_moving_from_the_drain_until_its_successor_has_caught_up() {
        for (duty, members, is_settled, active, expected) in [
            (Duty::Drained, [1, 2, 3], true, &[2, 3, 4][..], true),
            (Duty::Drained, [2, 3, 4], false, &[2, 3, 4], true),
            (Duty::Drained, [2, 3, 4], true, &[2, 3, 4], false),
            (Duty::Drained, [1, 2, 3], true, &[2, 3], false),
            (Duty::Leaving, [1, 2, 3], true, &[2, 3], true),
            (Duty::Leaving, [2, 3, 4], false, &[2, 3, 4], true),
            (Duty::Full, [1, 2, 3], true, &[1, 2, 3, 4], false),
            (Duty::Full, [1, 2, 3], false, &[1, 2, 3, 4], true),
            (Duty::Full, [2, 3, 4], false, &[1, 2, 3, 4], false),
        ] {
            let ids = Vec::from_iter(active.iter().copied().map(NodeId));
            let found = is_moving((NodeId(1), duty), &members.map(NodeId), is_settled, &ids);
            assert_eq!(found, expected, "{duty:?} {members:?} {is_settled} {active:?}");
        }
    }
}
