//! Moves leaders away from a partial partition, where two nodes cannot reach each other but a third can reach
//! both.
//!
//! Raft keeps such a leader, because it has a majority. However, clients of a node that cannot reach the
//! leader depend on a relay (see `warren-rpc`), or wait until the link is repaired. Each node therefore
//! announces which nodes it can reach, and a leader transfers leadership to a member that can reach more of
//! them. Each transfer increases that number, so leadership cannot move in a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use warren_catalogue::Duty;
use warren_rpc::{PeerState, PeerStatus};
use warren_types::NodeId;

use crate::context::Shared;
use crate::election::peer_health;
use crate::election::transfer;
use crate::election::transfer_backoff::TransferBackoff;
use crate::group::Group;
use crate::{runtime, status};

/// How long a node must be unreachable from this node, but reachable from another, to count as a partial
/// partition. The delay is needed because reconnect backoff makes peers connect to a starting node up to a
/// second apart, and a loaded machine may miss a few heartbeats.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(1600);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Initial backoff after a transfer.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(128);

/// Returns the known nodes that a peer can reach, including itself, or `None` if its version does not report
/// them.
fn reachable_from(
    peer: &PeerStatus,
    table: &BTreeMap<NodeId, PeerStatus>,
    me: NodeId,
) -> Option<BTreeSet<NodeId>> {
    let is_known = |node: &NodeId| *node == me || table.contains_key(node);
    (!peer.sees.is_empty()).then(|| peer.sees.iter().copied().filter(is_known).collect())
}

/// Returns the number of nodes that this node can reach directly, including itself.
fn reachable_count(table: &BTreeMap<NodeId, PeerStatus>) -> usize {
    1 + table.values().filter(|peer| peer.is_direct()).count()
}

/// Whether a peer can reach fewer nodes than this node, in which case it should not become a leader.
pub(crate) fn reaches_fewer_nodes(shared: &Shared, node: NodeId) -> bool {
    let table = shared.peers.table();
    let seen = table.get(&node).and_then(|peer| reachable_from(peer, &table, shared.options.node));
    seen.is_some_and(|seen| seen.len() < reachable_count(&table))
}

/// Whether any connected peer can reach `node`.
pub(crate) fn is_reachable_by_any_peer(table: &BTreeMap<NodeId, PeerStatus>, node: NodeId) -> bool {
    let mut others = table.iter().filter(|(other, peer)| **other != node && peer.is_connected());
    others.any(|(_, peer)| peer.sees.contains(&node))
}

/// For each pair of a peer and another node, the time since which the peer has been able to reach that node.
#[derive(Default)]
struct Witnesses(BTreeMap<(NodeId, NodeId), Instant>);

impl Witnesses {
    /// Returns the peers that can reach more nodes than this node, including at least one that this node
    /// cannot reach. Each peer is mapped to the number of nodes that it can reach.
    ///
    /// `extra_timeout` depends on the latency to a witness. If that link is slow, congestion may have silenced the other
    /// link too. The silent link has no recent round trips that would show it.
    fn better_connected(
        &mut self,
        table: &BTreeMap<NodeId, PeerStatus>,
        me: NodeId,
        now: Instant,
        is_cooling_down: impl Fn(NodeId) -> bool,
        extra_timeout: impl Fn(NodeId) -> Duration,
    ) -> BTreeMap<NodeId, usize> {
        let connected = table.iter().filter(|(_, peer)| peer.is_connected());
        let reported: BTreeMap<NodeId, BTreeSet<NodeId>> =
            connected.filter_map(|(node, peer)| Some((*node, reachable_from(peer, table, me)?))).collect();
        self.0.retain(|(witness, node), _| reported.get(witness).is_some_and(|seen| seen.contains(node)));
        for (witness, seen) in &reported {
            for node in seen {
                self.0.entry((*witness, *node)).or_insert(now);
            }
        }
        let reachable_count = reachable_count(table);
        reported
            .into_iter()
            .filter(|(witness, seen)| {
                let has_lasted = |since: Instant| {
                    now.saturating_duration_since(since) >= UNREACHABLE_AFTER + extra_timeout(*witness)
                };
                let is_lost = |node: &NodeId| {
                    table.get(node).is_some_and(|peer| has_lasted(silent_since(peer, now)))
                        && self.0.get(&(*witness, *node)).copied().is_some_and(has_lasted)
                        // A node in cooldown has bad links of its own and leads no groups.
                        && !is_cooling_down(*node)
                };
                seen.len() > reachable_count && seen.iter().any(is_lost)
            })
            .map(|(witness, seen)| (witness, seen.len()))
            .collect()
    }
}

fn silent_since(peer: &PeerStatus, now: Instant) -> Instant {
    match peer.state {
        PeerState::Connected if peer.relay.is_none() => now,
        PeerState::Connected => peer.since,
        PeerState::Suspect { silent_since } => silent_since,
        PeerState::Connecting | PeerState::Refusing { .. } => peer.since,
    }
}

/// Checks for partial partitions until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut witnesses = Witnesses::default();
    let mut backoff = TransferBackoff::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        let is_cooling_down = |node| shared.step_down_requests.is_cooling_down(node);
        let better_connected = witnesses.better_connected(
            &shared.peers.table(),
            shared.options.node,
            Instant::now(),
            is_cooling_down,
            // Allow one congestion timeout before a relay is tried, and another for it to connect.
            |witness| shared.peers.extra_timeout_for(witness).max(2 * shared.peers.congestion_timeout()),
        );
        let should_transfer = !better_connected.is_empty() && backoff.allows(Instant::now());
        if should_transfer && transfer_to(&shared, &better_connected).await {
            backoff.record_transfer(Instant::now());
        }
        tokio::select! {
            () = runtime::pause(POLL_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Transfers leadership of each group that has a suitable successor in `better_connected`. Returns `false` if
/// there is no such group.
async fn transfer_to(shared: &Shared, better_connected: &BTreeMap<NodeId, usize>) -> bool {
    // Concurrent transfers could produce two competing candidates.
    let _one_at_a_time = shared.transfer_lock.lock().await;
    let led = shared.groups.all().into_iter().filter(|group| group.is_leader());
    let moves: Vec<(Arc<Group>, NodeId)> = led
        .filter_map(|group| successor(shared, &group, better_connected).map(|successor| (group, successor)))
        .collect();
    if moves.is_empty() {
        return false;
    }
    tracing::info!(
        groups = moves.len(),
        "partial partition detected; transferring leadership to better-connected nodes"
    );
    let transfers = moves.iter().map(|(group, successor)| async move {
        let successors = transfer::successors(shared, group, Some(*successor));
        transfer::transfer_to(shared, group, &successors).await
    });
    futures_util::future::join_all(transfers).await;
    true
}

/// Returns the eligible successor that can reach the most nodes.
fn successor(shared: &Shared, group: &Group, better_connected: &BTreeMap<NodeId, usize>) -> Option<NodeId> {
    let status = status::of(group);
    let is_full =
        |node: NodeId| shared.catalogue.read().node(node).is_some_and(|node| node.duty == Duty::Full);
    let successors = transfer::successors(shared, group, None).into_iter();
    let table = shared.peers.table();
    let is_healthy = |node: &NodeId| table.get(node).is_some_and(|peer| peer_health::of(peer).is_healthy());
    let ready = successors.filter(|successor| {
        is_full(*successor) && is_healthy(successor) && transfer::can_take_over(group, &status, *successor)
    });
    let seen = ready.filter_map(|successor| better_connected.get(&successor).map(|seen| (*seen, successor)));
    seen.max().map(|(_, successor)| successor)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use warren_rpc::Suspicion;

    use super::*;

    const ME: NodeId = NodeId(1);
    const THIRD: NodeId = NodeId(3);

    fn at(began: Instant, ms: u64) -> Instant {
        began + Duration::from_millis(ms)
    }

    fn peer(state: PeerState, since: Instant, seen: &[u64]) -> PeerStatus {
        PeerStatus {
            state,
            since,
            address: String::new(),
            name: String::new(),
            incarnation: 1,
            gossip: Bytes::new(),
            sees: seen.iter().copied().map(NodeId).collect(),
            relay: None,
            is_late: false,
            reports_late: Vec::new(),
            suspicion: Suspicion::None,
            suspicions: Vec::new(),
            alarms: 0,
        }
    }

    /// A table with peer 2, which this node may have lost, and peer 3, which announces the nodes that it
    /// reaches.
    fn table(second: PeerStatus, third: PeerStatus) -> BTreeMap<NodeId, PeerStatus> {
        BTreeMap::from([(NodeId(2), second), (THIRD, third)])
    }

    fn better(
        witnesses: &mut Witnesses,
        table: &BTreeMap<NodeId, PeerStatus>,
        now: Instant,
    ) -> BTreeMap<NodeId, usize> {
        witnesses.better_connected(table, ME, now, |_| false, |_| Duration::ZERO)
    }

    #[test]
    fn a_slow_link_to_the_witness_delays_the_detection() {
        let began = Instant::now();
        let silent = peer(PeerState::Suspect { silent_since: began }, began, &[]);
        let table = table(silent, peer(PeerState::Connected, began, &[1, 2, 3]));
        let mut witnesses = Witnesses::default();
        let extra_timeout = |node| Duration::from_secs(if node == THIRD { 3 } else { 0 });
        let found = [0, 4500, 4600]
            .map(|ms| witnesses.better_connected(&table, ME, at(began, ms), |_| false, extra_timeout).len());
        assert_eq!(found, [0, 0, 1]);
    }

    #[test]
    fn a_peer_that_reaches_a_lost_node_is_better_connected() {
        let began = Instant::now();
        let third = || peer(PeerState::Connected, began, &[1, 2, 3]);
        let cut = |ms| {
            table(peer(PeerState::Suspect { silent_since: at(began, 5000) }, at(began, ms), &[]), third())
        };
        let mut witnesses = Witnesses::default();
        let healthy = table(peer(PeerState::Connected, began, &[1, 2, 3]), third());
        assert!(better(&mut witnesses, &healthy, at(began, 4900)).is_empty());
        assert!(better(&mut witnesses, &cut(6200), at(began, 6500)).is_empty(), "it may be heard again");
        assert_eq!(better(&mut witnesses, &cut(6200), at(began, 6600)), BTreeMap::from([(THIRD, 3)]));
    }

    #[test]
    fn a_starting_node_that_connects_to_another_peer_first_is_not_lost() {
        let began = Instant::now();
        let down = || peer(PeerState::Refusing { silent_since: began }, began, &[]);
        let mut witnesses = Witnesses::default();
        let alone = table(down(), peer(PeerState::Connected, began, &[1, 3]));
        assert!(better(&mut witnesses, &alone, at(began, 60_000)).is_empty(), "no peer reaches it");
        let greeted = table(down(), peer(PeerState::Connected, began, &[1, 2, 3]));
        assert!(better(&mut witnesses, &greeted, at(began, 60_200)).is_empty());
        assert!(better(&mut witnesses, &greeted, at(began, 61_200)).is_empty());
        assert!(
            !better(&mut witnesses, &greeted, at(began, 62_000)).is_empty(),
            "it is out of reach after all"
        );
    }

    #[test]
    fn a_peer_that_reaches_no_more_nodes_is_not_better_connected() {
        let began = Instant::now();
        let mut witnesses = Witnesses::default();
        let lost = || peer(PeerState::Suspect { silent_since: began }, began, &[]);
        for seen in [&[2, 3][..], &[2, 3, 77], &[]] {
            let table = table(lost(), peer(PeerState::Connected, began, seen));
            for ms in [2000, 9000] {
                assert!(better(&mut witnesses, &table, at(began, ms)).is_empty(), "{seen:?}");
            }
        }
    }
}
