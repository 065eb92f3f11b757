//! Runs the planner to its end, for an operator's plan.

use warren_types::{NodeId, ShardId};

use super::layout::Layout;
use super::moves::{Reason, next_moves};
use super::view::ClusterView;

/// Each round moves every shard by one replica, so far fewer are enough.
const ROUNDS_MAX: usize = 64;

/// The difference between a shard's present replicas and its final ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardChange {
    /// The shard.
    pub shard: ShardId,
    /// The nodes that get a replica.
    pub added: Vec<NodeId>,
    /// The nodes that lose their replica.
    pub removed: Vec<NodeId>,
    /// The size of one replica, in bytes.
    pub bytes: u64,
}

/// Changes `view` to the placement that the planner reaches if nothing else happens, and returns the differences.
pub fn forecast(view: &mut ClusterView) -> Vec<ShardChange> {
    let before = view.clone();
    view.shards.iter_mut().for_each(|shard| shard.is_settled = true);
    for _ in 0..ROUNDS_MAX {
        let moves = next_moves(view, usize::MAX);
        if moves.iter().all(|moved| moved.reason == Reason::Leader) {
            break;
        }
        for moved in moves {
            if let Some(shard) = view.shards.iter_mut().find(|shard| shard.record.shard == moved.record.shard)
            {
                shard.record = moved.record;
            }
        }
    }
    let layout = Layout::new(&before);
    let only_in =
        |one: &[NodeId], other: &[NodeId]| one.iter().copied().filter(|node| !other.contains(node)).collect();
    let changes = before.shards.iter().zip(&view.shards).map(|(old, new)| ShardChange {
        shard: old.record.shard,
        added: only_in(&new.record.replicas, &old.record.replicas),
        removed: only_in(&old.record.replicas, &new.record.replicas),
        bytes: layout.bytes(old.record.shard),
    });
    changes.filter(|change| !change.added.is_empty() || !change.removed.is_empty()).collect()
}
