//! Makes the leaders on an unresponsive node step down, provided that the other nodes reach each other
//! quickly. Such a node loses most of its packets or is starved of CPU. It still responds too often to
//! trigger `failover`, and `node_health` reacts only to sustained delays.
//!
//! When most other nodes suspect a node, each of them asks it to step down. The response lists the groups
//! that the node stepped down from. The requester forwards that list to its peers, which elect new leaders as
//! they would after a crash. Because the response may be slow too, the requesters ignore the node's leaders
//! in the meantime, so that their leases expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use warren_rpc::{PeerState, PeerStatus, Suspicion};
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::election::failover::{self, LeaderLoss};
use crate::election::step_down_requests::IGNORE_DURATION;
use crate::election::transfer_backoff::TransferBackoff;
use crate::group::Group;
use crate::kind;
use crate::replication::wire::{self, Malformed, Reader};
use crate::types::Vote;

/// Timeout for forwarding a step-down response to another peer.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum and maximum backoff between requests to the same node.
const BACKOFF_MIN: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(160);
/// Time within which the other peers must respond to a probe. Peers with a high minimum round-trip time get a
/// longer timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(75);
/// Delay before the next probe when the other peers were slow as well.
const PROBE_BACKOFF: Duration = Duration::from_millis(300);

/// Delays the rejection of a request from an ignored leader, which would otherwise retry immediately.
pub(crate) async fn delay_ignored_leader(shared: &Shared) {
    tokio::select! {
        () = tokio::time::sleep(IGNORE_DURATION) => {}
        () = shared.stop.cancelled() => {}
    }
}

/// Returns the peers that are suspected by this node and by most other nodes.
fn unresponsive_peers(table: &BTreeMap<NodeId, PeerStatus>) -> Vec<NodeId> {
    let is_running =
        |peer: &PeerStatus| !matches!(peer.state, PeerState::Connecting | PeerState::Refusing { .. });
    let reported_suspicion = |peer: &PeerStatus, of: NodeId| {
        let counts = peer.is_connected() && peer.suspicion == Suspicion::None;
        let suspicion = peer.suspicions.iter().find(|(node, _)| *node == of).map(|(_, suspicion)| *suspicion);
        suspicion.filter(|_| counts)
    };
    let agree = |node: NodeId, own: Suspicion| {
        let others: Vec<Suspicion> =
            table.values().filter_map(|peer| reported_suspicion(peer, node)).collect();
        let is_sure = own == Suspicion::Strong || others.contains(&Suspicion::Strong);
        is_sure && !others.is_empty() && (others.len() + 1) * 2 > table.len()
    };
    let suspected = table.iter().filter(|(_, peer)| peer.suspicion > Suspicion::None && is_running(peer));
    suspected.filter(|(node, peer)| agree(**node, peer.suspicion)).map(|(node, _)| *node).collect()
}

/// Asks unresponsive nodes to step down, until this node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut liveness = shared.peers.liveness();
    let mut backoffs: BTreeMap<NodeId, TransferBackoff> = BTreeMap::new();
    loop {
        let found = unresponsive_peers(&liveness.borrow_and_update());
        let mut is_network_slow = false;
        for node in found {
            let backoff =
                backoffs.entry(node).or_insert_with(|| TransferBackoff::new(BACKOFF_MIN, BACKOFF_MAX));
            if !backoff.allows(Instant::now()) {
                continue;
            }
            if others_respond_quickly(&shared, node).await {
                backoff.record_transfer(Instant::now());
                tokio::spawn(request_step_down(Arc::clone(&shared), node));
            } else {
                is_network_slow = true;
            }
        }
        if is_network_slow {
            tokio::time::sleep(PROBE_BACKOFF).await;
            liveness.mark_changed();
        }
        tokio::select! {
            changed = liveness.changed() => if changed.is_err() { return },
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Whether this node and the peers that respond quickly form a majority without `suspect`. When the whole
/// network slows down, the delay is not detected on all links at the same moment, and the first node to be
/// suspected is not at fault. Nor is the last one whose connections recover from congestion.
async fn others_respond_quickly(shared: &Shared, suspect: NodeId) -> bool {
    if !shared.peers.congestion_timeout().is_zero() {
        return false;
    }
    let table = shared.peers.table();
    let probes = table.keys().filter(|node| **node != suspect).map(|node| {
        let timeout = PROBE_TIMEOUT.max(2 * shared.peers.min_round_trip(*node));
        // Any cheap request will do.
        shared.peers.call(*node, GroupId::METADATA, kind::VOTERS, Bytes::new(), timeout)
    });
    let responses = futures_util::future::join_all(probes).await;
    let quick = responses.iter().filter(|response| response.is_ok()).count();
    (quick + 1) * 2 > table.len()
}

async fn request_step_down(shared: Arc<Shared>, node: NodeId) {
    let led: Vec<Arc<Group>> =
        shared.groups.all().into_iter().filter(|group| shared.leader_of(group.id) == Some(node)).collect();
    if led.is_empty() {
        return;
    }
    tracing::warn!(node = %shared.peers.name_of(node), groups = led.len(), "peer is unresponsive; asking it to step down");
    shared.step_down_requests.record(node);
    for group in led {
        tokio::spawn(failover::replace(Arc::clone(&shared), group, LeaderLoss::Ignored(node)));
    }
    let response =
        shared.peers.call(node, GroupId::METADATA, kind::STEP_DOWN, Bytes::new(), IGNORE_DURATION).await;
    let stepped_down = match response {
        Ok(payload) => payload,
        Err(error) => {
            tracing::debug!(node = %shared.peers.name_of(node), %error, "step-down request failed");
            return;
        }
    };
    let others: Vec<NodeId> = shared.peers.table().keys().copied().filter(|other| *other != node).collect();
    for other in others {
        let (shared, payload) = (Arc::clone(&shared), stepped_down.clone());
        tokio::spawn(async move {
            let response = shared
                .peers
                .call(other, GroupId::METADATA, kind::STEPPED_DOWN, payload, FORWARD_TIMEOUT)
                .await;
            if let Err(error) = response {
                tracing::debug!(node = %shared.peers.name_of(other), %error, "failed to forward the step-down response");
            }
        });
    }
    if let Err(error) = on_stepped_down(&shared, stepped_down) {
        tracing::warn!(node = %shared.peers.name_of(node), %error, "failed to decode the step-down response");
    }
}

/// Steps down from every group that another node can lead, and returns the encoded list of those groups.
pub(crate) async fn handle(shared: &Shared, requester: NodeId) -> Bytes {
    let led = shared.groups.all().into_iter().filter(|group| group.is_leader());
    let released =
        led.map(|group| async move { step_down_from(&group, shared.options.node, requester).await });
    let released: Vec<_> = futures_util::future::join_all(released).await.into_iter().flatten().collect();
    if !released.is_empty() {
        tracing::warn!(groups = released.len(), node = %shared.peers.name_of(requester), "peers report this node as unresponsive; stepping down");
    }
    encode(&released)
}

/// Steps down from one group. Returns `None` if no other node could lead it.
async fn step_down_from(group: &Group, me: NodeId, requester: NodeId) -> Option<(GroupId, Vote)> {
    let (vote, successor) = {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let mut others = metrics.membership_config.voter_ids().filter(|voter| *voter != me.0);
        let first = others.next()?;
        let successor = if others.any(|voter| voter == requester.0) { requester.0 } else { first };
        (metrics.vote, successor)
    };
    group.release(vote);
    group.raft.trigger().transfer_leader(successor).await.ok()?;
    // Raft handles requests in order, so the transfer has started when this returns.
    group.raft.with_raft_state(|_| ()).await.ok()?;
    vote.committed.then_some((group.id, vote))
}

/// Starts elections to replace the leaders that have stepped down.
///
/// # Errors
/// Returns [`Malformed`] if the list cannot be decoded. No election is started in that case.
pub(crate) fn on_stepped_down(shared: &Arc<Shared>, stepped_down: Bytes) -> Result<(), Malformed> {
    for (id, vote) in decode(stepped_down)? {
        if let Some(group) = shared.groups.get(id) {
            tokio::spawn(failover::replace(Arc::clone(shared), group, LeaderLoss::SteppedDown(vote)));
        }
    }
    Ok(())
}

fn encode(stepped_down: &[(GroupId, Vote)]) -> Bytes {
    let mut out = Vec::new();
    for (group, vote) in stepped_down {
        out.extend_from_slice(&group.0.to_le_bytes());
        wire::put_vote(vote, &mut out);
    }
    out.into()
}

fn decode(bytes: Bytes) -> Result<Vec<(GroupId, Vote)>, Malformed> {
    let mut reader = Reader::new(bytes, "step-down response");
    let mut stepped_down = Vec::new();
    while !reader.is_empty() {
        stepped_down.push((GroupId(reader.u32()?), reader.vote()?));
    }
    Ok(stepped_down)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(suspicion: Suspicion, suspicions: &[(u64, Suspicion)]) -> PeerStatus {
        PeerStatus {
            state: PeerState::Connected,
            since: Instant::now(),
            address: String::new(),
            name: String::new(),
            incarnation: 1,
            gossip: Bytes::new(),
            sees: Vec::new(),
            relay: None,
            is_late: false,
            reports_late: Vec::new(),
            suspicion,
            suspicions: suspicions.iter().map(|(node, suspicion)| (NodeId(*node), *suspicion)).collect(),
            alarms: 0,
        }
    }

    type Reports<'a> = &'a [(u64, Suspicion)];

    fn found(peers: &[(u64, Suspicion, Reports<'_>)]) -> Vec<u64> {
        let table =
            peers.iter().map(|(node, suspicion, suspicions)| (NodeId(*node), peer(*suspicion, suspicions)));
        unresponsive_peers(&table.collect()).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn only_a_node_that_most_peers_suspect_must_step_down() {
        use Suspicion::{None as No, Some as Weak, Strong};
        const NONE: [u64; 0] = [];
        assert_eq!(found(&[(2, Strong, &[]), (3, No, &[(2, Strong)])]), [2]);
        assert_eq!(found(&[(2, Weak, &[]), (3, No, &[(2, Strong)])]), [2]);
        assert_eq!(found(&[(2, Weak, &[]), (3, No, &[(2, Weak)])]), NONE, "no suspicion is strong");
        assert_eq!(found(&[(2, Strong, &[]), (3, No, &[])]), NONE, "the link may be cut");
        let own = found(&[(2, Strong, &[(3, Strong)]), (3, Strong, &[(2, Strong)])]);
        assert_eq!(own, NONE, "it is this node");
        assert_eq!(found(&[(2, Strong, &[])]), NONE, "two nodes cannot tell");
        let five = |fourth: Reports<'_>| {
            found(&[(2, Strong, &[]), (3, No, &[(2, Strong)]), (4, No, fourth), (5, No, &[])])
        };
        assert_eq!((five(&[]), five(&[(2, Weak)])), (vec![], vec![2]));
    }

    #[test]
    fn the_step_down_response_round_trips() {
        let stepped_down = [(GroupId(0), Vote::new_committed(3, 7)), (GroupId(9), Vote::new_committed(1, 7))];
        let encoded = encode(&stepped_down);
        assert_eq!(decode(encoded.clone()), Ok(stepped_down.to_vec()));
        for end in 1..encoded.len() {
            assert!(
                decode(encoded.slice(..end)).is_ok_and(|some| some.len() == 1) == (end == encoded.len() / 2)
            );
        }
    }
}
