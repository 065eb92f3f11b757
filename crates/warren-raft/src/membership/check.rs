//! Checks that this node is still a member of its cluster, and the only process with its id.
//!
//! A node that was removed while it was down learns that from any member, or from its seeds if it knows no member. A
//! node whose data directory belongs to another cluster, or is a copy of one in use, is rejected by every peer. Such a
//! node exits with the reason, because it can serve no client and would otherwise appear to hang. So does a node whose
//! cluster still runs a release from which there is no rolling upgrade.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_rpc::HelloError;
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::kind;
use crate::membership::minimum_format;
use crate::runtime;

/// Interval between checks while a problem persists.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long this node keeps running while all peers reject it. The delay gives its previous process time to
/// shut down.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for a membership query.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks for a split cluster.
const SPLIT_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The response byte that indicates that the caller was removed from the cluster.
const REMOVED: u8 = 1;

const REMOVED_MESSAGE: &str = "this node was removed from its cluster";

/// Whether a node's failure reason is that it was removed from its cluster.
#[must_use]
pub fn is_removal_error(reason: &str) -> bool {
    reason.starts_with(REMOVED_MESSAGE)
}

/// Periodically checks that this node is still a cluster member. Returns when the node stops or the check
/// fails.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut greeted = false;
    let mut refused_since: Option<Instant> = None;
    loop {
        if was_removed(&shared).await {
            let reason = format!(
                "{REMOVED_MESSAGE}: to join again, start it with an empty data directory, as a new node"
            );
            shared.require_stop(&reason, || tracing::info!("{reason}"));
            return;
        }
        let alone = shared.has_cluster.load(Ordering::Acquire) && !has_majority(&shared);
        if !greeted || alone {
            match handshake_with_peers(&shared).await {
                Handshakes::Accepted => (greeted, refused_since) = (true, None),
                Handshakes::NoResponse => refused_since = None,
                Handshakes::OlderCluster(reason) => return shared.fail(&reason),
                Handshakes::Refused(reason) => {
                    let since = *refused_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= REJECTION_TIMEOUT {
                        shared.fail(&format!("all peers reject this node: {reason}"));
                        return;
                    }
                }
            }
        }
        tokio::select! {
            () = runtime::pause(CHECK_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Periodically sends a handshake to the seeds that are not connected members, and logs an error if the
/// cluster is split. A split means that nodes that trust each other, and should form one cluster, belong to
/// two.
pub(crate) async fn detect_split(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            () = runtime::pause(SPLIT_CHECK_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
        let (table, mut seeds) = (shared.peers.table(), shared.seeds().addresses);
        seeds.retain(|seed| {
            *seed != shared.options.advertise
                && !table.values().any(|peer| peer.is_connected() && peer.address == *seed)
        });
        futures_util::future::join_all(seeds.iter().map(|seed| shared.peers.hello(seed))).await;
        let nodes = shared.peers.foreign_nodes();
        if !nodes.is_empty() {
            tracing::error!(
                ?nodes,
                "split cluster: these nodes belong to another cluster; run `warren doctor`"
            );
        }
    }
}

fn has_majority(shared: &Shared) -> bool {
    shared.groups.get(GroupId::METADATA).is_some_and(|metadata| metadata.has_majority())
}

/// Whether this node was removed from the cluster, according to its own catalogue or to a reachable peer.
async fn was_removed(shared: &Shared) -> bool {
    let me = shared.options.node;
    if shared.catalogue.read().is_removed(me) {
        return true;
    }
    if !shared.has_cluster.load(Ordering::Acquire) || has_majority(shared) {
        return false;
    }
    let table = shared.peers.table();
    let reached = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| *node);
    let requests = reached.map(|node| {
        shared.peers.call(node, GroupId::METADATA, kind::IS_REMOVED, Bytes::new(), REQUEST_TIMEOUT)
    });
    let responses = futures_util::future::join_all(requests).await;
    responses.iter().any(|response| response.as_deref().is_ok_and(|response| response == [REMOVED]))
}

/// Reports whether the calling node was removed.
pub(crate) fn handle(shared: &Shared, from: NodeId) -> Bytes {
    let was_removed = shared.catalogue.read().is_removed(from);
    Bytes::copy_from_slice(if was_removed { &[REMOVED] } else { &[0] })
}

enum Handshakes {
    /// At least one peer accepted this node, or there are no peers to ask.
    Accepted,
    /// No peer responded.
    NoResponse,
    /// Every peer that responded rejected this node.
    Refused(String),
    /// The cluster is below the minimum log format, and only nodes of an older release have responded.
    OlderCluster(String),
}

async fn handshake_with_peers(shared: &Shared) -> Handshakes {
    let mut addresses: BTreeSet<String> = shared.seeds().addresses.into_iter().collect();
    let avoided = shared.peers.avoided();
    let known = shared.peers.table();
    addresses
        .extend(known.values().map(|peer| peer.address.clone()).filter(|known| !avoided.contains(known)));
    addresses.remove(&shared.options.advertise);
    if addresses.is_empty() {
        return Handshakes::Accepted;
    }
    let greetings = futures_util::future::join_all(addresses.iter().map(|to| shared.peers.hello(to))).await;
    let own = shared.peers.own_hello();
    let (mut accepted, mut reason, mut older) = (false, None, None);
    for greeting in greetings {
        match greeting {
            Ok(hello) if hello.node == own.node => {}
            Ok(hello) => {
                accepted = true;
                // Remember this member, because a node that has received no entries since it joined knows no
                // other member to query.
                if own.cluster.is_some() && hello.cluster == own.cluster {
                    shared.peers.set(hello.node, &hello.address);
                }
            }
            Err(error @ (HelloError::Refused { .. } | HelloError::OtherCluster { .. })) => {
                reason = Some(error.to_string());
            }
            Err(HelloError::OlderRelease(text)) => older = Some(text),
            Err(
                HelloError::ConnectionRefused { .. }
                | HelloError::Unreachable { .. }
                | HelloError::Unauthenticated { .. }
                | HelloError::Protocol { .. }
                | HelloError::OtherNode { .. },
            ) => {}
        }
    }
    let is_upgraded = minimum_format::is_reached(shared, &shared.catalogue.read());
    match (older.filter(|_| !is_upgraded), reason) {
        _ if accepted => Handshakes::Accepted,
        (Some(older), _) => Handshakes::OlderCluster(older),
        (None, Some(reason)) => Handshakes::Refused(reason),
        (None, None) => Handshakes::NoResponse,
    }
}
