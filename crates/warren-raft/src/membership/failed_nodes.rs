//! Decides which nodes have been down for long enough to lose their transient queues and their clients.
//!
//! A node that is partitioned hears from no peer, although all of them may be healthy. A peer's silence therefore
//! counts only while this node is connected to a majority of the metadata group's voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use warren_rpc::{PeerState, PeerStatus};
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::election::partial_partition;
use crate::membership::change;

/// Time after a node's crash until its transient queues are moved and its exclusive queues are deleted.
const CRASH_GRACE: Duration = Duration::from_secs(1);
/// Time after a node goes silent until its transient queues are moved and its exclusive queues are deleted.
/// The node may only be stalled, or partitioned together with its clients.
const SILENCE_GRACE: Duration = Duration::from_secs(10);

/// Whether a peer has failed, in the view of this node and of those that it is connected to.
pub(crate) fn has_failed(shared: &Shared, node: NodeId) -> bool {
    shared.groups.get(GroupId::METADATA).is_some_and(|metadata| {
        let (table, voters) = (shared.peers.table(), change::voters(&metadata));
        failed_nodes(&table, &voters, shared.options.node, Instant::now()).contains(&node)
    })
}

/// Returns the peers of node `me` that have failed.
pub(super) fn failed_nodes(
    table: &BTreeMap<NodeId, PeerStatus>,
    voters: &BTreeSet<NodeId>,
    me: NodeId,
    now: Instant,
) -> Vec<NodeId> {
    let has_lasted = |since: Instant, grace: Duration| {
        let is_old = |since: Instant| now.saturating_duration_since(since) >= grace;
        let is_witness = |voter: &&NodeId| {
            **voter == me || table.get(*voter).is_some_and(|peer| peer.is_connected() && is_old(peer.since))
        };
        let has_majority = voters.iter().filter(is_witness).count() * 2 > voters.len();
        is_old(since) && (has_majority || is_bug_injected(InjectedBug::DecideWhileIsolated))
    };
    let is_down = |peer: &PeerStatus| match peer.state {
        PeerState::Dead => has_lasted(peer.since, CRASH_GRACE),
        PeerState::Suspect { silent_since } => has_lasted(silent_since, SILENCE_GRACE),
        PeerState::Connecting => has_lasted(peer.since, SILENCE_GRACE),
        PeerState::Connected => false,
    };
    let down = table.iter().filter(|(_, peer)| is_down(peer)).map(|(node, _)| *node);
    // If another peer can reach the node, the partition is only partial, and the node's clients still use its queues.
    down.filter(|node| !partial_partition::is_reachable_by_any_peer(table, *node)).collect()
}

#[cfg(test)]
mod tests {
    use warren_rpc::Suspicion;

    use super::*;

    fn peer(state: PeerState, since: Instant) -> PeerStatus {
        PeerStatus {
            state,
            since,
            address: String::new(),
            name: String::new(),
            incarnation: 1,
            gossip: bytes::Bytes::new(),
            sees: Vec::new(),
            relay: None,
            is_late: false,
            reports_late: Vec::new(),
            suspicion: Suspicion::None,
            suspicions: Vec::new(),
            alarms: 0,
        }
    }

    #[test]
    fn silence_counts_only_while_this_node_is_connected_to_a_majority() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let voters = BTreeSet::from([1, 2, 3].map(NodeId));
        let silent = || peer(PeerState::Suspect { silent_since: at(20) }, at(21));
        let failed = |second: PeerStatus, now| {
            let table = BTreeMap::from([(NodeId(2), second), (NodeId(3), silent())]);
            failed_nodes(&table, &voters, NodeId(1), at(now))
        };
        let connected = |since| peer(PeerState::Connected, at(since));
        assert_eq!(failed(connected(0), 29), []);
        assert_eq!(failed(connected(0), 30), [NodeId(3)]);
        assert_eq!(failed(silent(), 60), [], "this node is partitioned");
        assert_eq!(failed(connected(60), 69), [], "this node has just returned");
        assert_eq!(failed(connected(60), 70), [NodeId(3)]);
    }
}
