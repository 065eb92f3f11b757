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
use crate::election::{leader_claims, partial_partition};
use crate::membership::change;

/// Time after a node's announced exit until its transient queues are moved and its exclusive queues are deleted.
const EXIT_GRACE: Duration = Duration::from_secs(1);
/// Time after a node's last response until its transient queues are moved and its exclusive queues are deleted.
/// The node may only be stalled, or partitioned together with its clients, even if it refuses connections.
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
        PeerState::Suspect { silent_since } | PeerState::Refusing { silent_since } => {
            has_lasted(silent_since, if leader_claims::has_exited(peer) { EXIT_GRACE } else { SILENCE_GRACE })
        }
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
    fn a_refusal_counts_as_silence_unless_the_same_run_has_announced_its_exit() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let has_failed = |claims: &[leader_claims::Claim], now| {
            let refusing = peer(PeerState::Refusing { silent_since: at(20) }, at(20));
            let refusing = PeerStatus { gossip: leader_claims::encode(claims), ..refusing };
            let table =
                BTreeMap::from([(NodeId(2), peer(PeerState::Connected, at(0))), (NodeId(3), refusing)]);
            failed_nodes(&table, &BTreeSet::from([1, 2, 3].map(NodeId)), NodeId(1), at(now)) == [NodeId(3)]
        };
        assert!(!has_failed(&[], 29) && has_failed(&[], 30));
        assert!(!has_failed(&[leader_claims::STOPPING], 29), "a node in maintenance still has clients");
        assert!(!has_failed(&[leader_claims::exiting(0)], 29), "that was an earlier run");
        assert!(has_failed(&[leader_claims::exiting(1)], 21));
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
