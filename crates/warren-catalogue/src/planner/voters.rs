//! Chooses the voters of the metadata group.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::catalogue::Duty;
use warren_types::NodeId;

use super::layout::Layout;
use super::view::{ClusterView, NodeView, Presence};

/// Maximum number of voters in the metadata group. All other nodes are learners.
pub const METADATA_VOTERS_MAX: usize = 5;
/// The minimum number of voters that tolerates one failure.
const FAULT_TOLERANT_VOTERS_MIN: usize = 3;

/// Chooses an odd number of at most [`METADATA_VOTERS_MAX`] nodes, or both nodes of a two-node cluster. They are spread
/// across as many zones as possible, and current voters are preferred.
///
/// Drained and lost nodes vote while there are fewer than three others, because two voters tolerate no failure and one
/// keeps no second copy. An unreplicated cluster prefers one voter to two, so that its drained node can be stopped. The
/// result is empty only if `current` is.
#[must_use]
pub fn metadata_voters(view: &ClusterView, current: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let is_lost = |node: &NodeView| node.presence == Presence::Lost;
    let is_held = view.nodes.iter().any(is_lost) && Layout::new(view).outage().is_some();
    let is_repaired = |node: &NodeView| is_lost(node) && !(is_held && current.contains(&node.node));
    let staying = view.nodes.iter().filter(|node| node.duty != Duty::Leaving);
    let (mut eligible, mut reserve): (Vec<&NodeView>, Vec<&NodeView>) =
        staying.partition(|node| node.duty == Duty::Full && !is_repaired(node));
    let has_failed = |node: &NodeView| node.presence >= Presence::Failed;
    let missing = FAULT_TOLERANT_VOTERS_MIN.saturating_sub(eligible.len());
    if !eligible.is_empty() && (view.copies > 1 || reserve.len() >= missing) {
        reserve.sort_unstable_by_key(|node| (has_failed(node), !current.contains(&node.node), node.node));
        eligible.extend(reserve.into_iter().take(missing));
    }
    let count = match eligible.len() {
        0 => return current.clone(),
        few @ (1 | 2) => few,
        many => {
            let count = many.min(METADATA_VOTERS_MAX);
            count - (1 - count % 2)
        }
    };
    let mut chosen: BTreeSet<NodeId> = BTreeSet::new();
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let shrinks = count < current.len();
    while chosen.len() < count {
        let next = eligible.iter().filter(|node| !chosen.contains(&node.node)).min_by_key(|node| {
            let in_zone = node.zone.as_deref().and_then(|zone| zones.get(zone)).copied().unwrap_or_default();
            // A voter that restarts keeps its vote, unless one has to go.
            (has_failed(node), shrinks && !node.is_alive(), in_zone, !current.contains(&node.node), node.node)
        });
        let Some(node) = next else { break };
        chosen.insert(node.node);
        if let Some(zone) = node.zone.as_deref() {
            *zones.entry(zone).or_default() += 1;
        }
    }
    chosen
}
