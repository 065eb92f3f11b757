//! Checks that this node is still a member of this cluster, and the only process with its number.
//!
//! A node that was removed while it was away learns that from any member. A node whose data directory belongs
//! to another cluster than its seeds, or is a copy of one in use, is refused by every node that it greets.
//! Each of these must stop with the reason, since it could serve no client and would otherwise seem to wait.
//! The same is true of a node that was removed before it knew any member but its seeds: it asks these.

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
use crate::runtime;

/// Interval between checks while a problem persists.
const LOOK: Duration = Duration::from_secs(1);
/// How long every other node may refuse this one before it stops: a former process of it may be about to end.
const PATIENCE: Duration = Duration::from_secs(6);
/// How long a member has to say whether this node is one.
const ASK: Duration = Duration::from_secs(2);
/// Time between two checks for a split cluster.
const SPLIT_CHECK: Duration = Duration::from_secs(30);
/// The answer of a member to a node that was removed.
const REMOVED: u8 = 1;

const WAS_REMOVED: &str = "this node was removed from its cluster";

/// Whether a node's failure reason is that it was removed from its cluster.
#[must_use]
pub fn tells_of_removal(reason: &str) -> bool {
    reason.starts_with(WAS_REMOVED)
}

/// Checks periodically until the node stops or must stop.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut greeted = false;
    let mut refused_since: Option<Instant> = None;
    loop {
        if removed(&shared).await {
            shared.fail(&format!(
                "{WAS_REMOVED}: to join again, start it with an empty data directory, as a new node"
            ));
            return;
        }
        let alone = shared.belongs.load(Ordering::Acquire) && !has_majority(&shared);
        if !greeted || alone {
            match greet(&shared).await {
                Greeted::Welcome => (greeted, refused_since) = (true, None),
                Greeted::Nobody => refused_since = None,
                Greeted::Refused(reason) => {
                    let since = *refused_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= PATIENCE {
                        shared.fail(&format!("nobody takes this node for a member: {reason}"));
                        return;
                    }
                }
            }
        }
        tokio::select! {
            () = runtime::pause(LOOK) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Greets the seeds that are not connected members, and logs a split: nodes that trust each other, and are meant
/// to be one cluster, but belong to two.
pub(crate) async fn detect_split(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            () = runtime::pause(SPLIT_CHECK) => {}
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

/// Whether this node was removed from the cluster, as far as it or the nodes that it reaches know.
async fn removed(shared: &Shared) -> bool {
    let me = shared.options.node;
    if shared.catalogue.read().is_removed(me) {
        return true;
    }
    if !shared.belongs.load(Ordering::Acquire) || has_majority(shared) {
        return false;
    }
    let table = shared.peers.table();
    let reached = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| *node);
    let asked =
        reached.map(|node| shared.peers.call(node, GroupId::METADATA, kind::STANDING, Bytes::new(), ASK));
    let answers = futures_util::future::join_all(asked).await;
    answers.iter().any(|answer| answer.as_deref().is_ok_and(|answer| answer == [REMOVED]))
}

/// Answers whether the asking node was removed.
pub(crate) fn answer(shared: &Shared, from: NodeId) -> Bytes {
    let removed = shared.catalogue.read().is_removed(from);
    Bytes::copy_from_slice(if removed { &[REMOVED] } else { &[0] })
}

enum Greeted {
    /// A node accepts this one, or there are no others to ask.
    Welcome,
    /// No node answers.
    Nobody,
    /// All nodes that answer refuse this one.
    Refused(String),
}

async fn greet(shared: &Shared) -> Greeted {
    let mut addresses: BTreeSet<String> = shared.seeds().addresses.into_iter().collect();
    addresses.extend(shared.peers.table().values().map(|peer| peer.address.clone()));
    addresses.remove(&shared.options.advertise);
    if addresses.is_empty() {
        return Greeted::Welcome;
    }
    let greetings = futures_util::future::join_all(addresses.iter().map(|to| shared.peers.hello(to))).await;
    let own = shared.peers.own_hello();
    let (mut welcome, mut reason) = (false, None);
    for greeting in greetings {
        match greeting {
            Ok(hello) if hello.node == own.node => {}
            Ok(hello) => {
                welcome = true;
                // A node that was admitted and has heard nothing since then knows no other member that it
                // could ask.
                if own.cluster.is_some() && hello.cluster == own.cluster {
                    shared.peers.set(hello.node, &hello.address);
                }
            }
            Err(error @ (HelloError::Refused { .. } | HelloError::OtherCluster { .. })) => {
                reason = Some(error.to_string());
            }
            Err(
                HelloError::ConnectionRefused { .. }
                | HelloError::Unreachable { .. }
                | HelloError::Unproven { .. }
                | HelloError::Protocol { .. }
                | HelloError::OtherNode { .. },
            ) => {}
        }
    }
    match reason {
        _ if welcome => Greeted::Welcome,
        Some(reason) => Greeted::Refused(reason),
        None => Greeted::Nobody,
    }
}
