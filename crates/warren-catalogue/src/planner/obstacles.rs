//! Explains what the planner is waiting for, and what it cannot do.

use warren_proto::catalogue::Duty;
use warren_types::{NodeId, ShardId};

use super::layout::{Layout, Outage, Room};
use super::moves::room_to_grow;
use super::view::{ClusterView, NodeView, Presence, ShardView};

/// The default number of copies. Smaller clusters are reported by their number of nodes instead.
const USUAL_COPIES: u32 = 3;

/// What a shard lacks for another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// Every active, sound node has one.
    Nodes,
    /// The other nodes' disks would be too full.
    Space,
    /// The other nodes do not report their disks.
    Reports,
}

/// A reason why shards do not have their copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The node's replicas are rebuilt when the repair delay has passed, and the repairs before them have finished.
    Delay {
        /// The unreachable node.
        node: NodeId,
        /// The number of its replicas that another node can take.
        replicas: usize,
    },
    /// Nothing is repaired, because over a third of the nodes that hold replicas are missing.
    MissingNodes {
        /// The missing nodes.
        missing: Vec<NodeId>,
        /// The number of nodes that hold replicas.
        holders: usize,
    },
    /// Nothing is repaired, because this whole zone is missing.
    MissingZone(String),
    /// No node can take the replicas of a lost, drained or leaving node.
    Stranded {
        /// That node.
        node: NodeId,
        /// The number of replicas.
        replicas: usize,
        /// The cause.
        shortage: Shortage,
    },
    /// A shard cannot get the copies that it should have.
    TooFew {
        /// The shard.
        shard: ShardId,
        /// Its number of replicas.
        replicas: usize,
        /// The number that it should have.
        wanted: u32,
        /// The cause.
        shortage: Shortage,
    },
}

/// Lists the obstacles. Shards without a majority are left out, because no node would help them.
#[must_use]
pub fn obstacles(view: &ClusterView) -> Vec<Obstacle> {
    let layout = Layout::new(view);
    let missing = || view.nodes.iter().filter(|node| !node.is_alive() && node.duty == Duty::Full);
    let mut found = Vec::new();
    match layout.outage() {
        Some(outage) => {
            let is_spare = |node: &NodeView| node.is_alive() && node.duty == Duty::Full;
            let spare = view.nodes.iter().filter(|node| is_spare(node)).count();
            // If every other node has every shard, the outage prevents no repair.
            let matters = view.shards.iter().any(|shard| {
                layout.sound_copies(shard.record.shard, &shard.record.replicas) < spare
                    && missing().any(|node| shard.record.replicas.contains(&node.node))
            });
            found.extend(matters.then_some(match outage {
                Outage::Nodes { missing, holders } => Obstacle::MissingNodes { missing, holders },
                Outage::Zone(zone) => Obstacle::MissingZone(zone),
            }));
        }
        None => missing().for_each(|node| check_missing(view, &layout, node, &mut found)),
    }
    for node in view.nodes.iter().filter(|node| node.duty != Duty::Full) {
        let lacks_space =
            |shard: &&ShardView| shortage(&layout, shard, Room::Preferred) == Some(Shortage::Space);
        let replicas = held_by(view, &layout, node.node).filter(lacks_space).count();
        found.extend((replicas > 0).then_some(Obstacle::Stranded {
            node: node.node,
            replicas,
            shortage: Shortage::Space,
        }));
    }
    for shard in view.shards.iter().filter(|shard| layout.has_majority(&shard.record.replicas)) {
        let replicas = shard.record.replicas.len();
        if replicas < shard.wanted()
            && let Some(shortage) = shortage(&layout, shard, room_to_grow(view, replicas))
            && shortage != Shortage::Reports
            && (shortage == Shortage::Space || shard.copies > view.copies.min(USUAL_COPIES))
        {
            found.push(Obstacle::TooFew {
                shard: shard.record.shard,
                replicas,
                wanted: shard.copies,
                shortage,
            });
        }
    }
    found
}

fn check_missing(view: &ClusterView, layout: &Layout<'_>, missing: &NodeView, found: &mut Vec<Obstacle>) {
    let (node, is_lost) = (missing.node, missing.presence == Presence::Lost);
    let shortages: Vec<Option<Shortage>> =
        held_by(view, layout, node).map(|shard| shortage(layout, shard, Room::Required)).collect();
    for cause in [None, Some(Shortage::Nodes), Some(Shortage::Space), Some(Shortage::Reports)] {
        let replicas = shortages.iter().filter(|shortage| **shortage == cause).count();
        found.extend(match cause {
            _ if replicas == 0 => None,
            None => Some(Obstacle::Delay { node, replicas }),
            // A cluster without a spare node is common, and must be able to restart one without this report.
            Some(Shortage::Nodes | Shortage::Reports) if !is_lost => None,
            Some(shortage) => Some(Obstacle::Stranded { node, replicas, shortage }),
        });
    }
}

fn held_by<'a>(
    view: &'a ClusterView,
    layout: &Layout<'_>,
    node: NodeId,
) -> impl Iterator<Item = &'a ShardView> {
    let shards = view.shards.iter();
    shards.filter(move |shard| {
        shard.record.replicas.contains(&node) && layout.has_majority(&shard.record.replicas)
    })
}

/// Returns why no node can take another replica of the shard, if that is so.
fn shortage(layout: &Layout<'_>, shard: &ShardView, room: Room) -> Option<Shortage> {
    let causes = layout.spare_nodes(&shard.record, Duty::Full).map(|node| match node {
        _ if layout.has_room(&shard.record, node, room) => None,
        _ if layout.is_disk_unknown(node) && !layout.has_disk_alarm(node) => Some(Shortage::Reports),
        _ => Some(Shortage::Space),
    });
    causes.collect::<Option<Vec<_>>>().map(|causes| causes.into_iter().max().unwrap_or(Shortage::Nodes))
}
