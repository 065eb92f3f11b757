//! Checks that the cluster would let a node rejoin, before the node discards its corrupt data.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;
use warren_proto::catalogue::NodeRecord;
use warren_rpc::{ClusterId, PeerStatus, Peers};
use warren_types::{GroupId, NodeId, ShardId};

use crate::context::Shared;
use crate::kind;
use crate::membership::{bootstrap, change};

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after a rejection.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Asks the `seeds` until one confirms that `cluster` would accept `newcomer` in place of the node with the
/// same address, and that every group has a majority without that node. This is a dry run, which changes
/// nothing.
///
/// `peers` must identify itself as the new node, which has no data and no cluster.
///
/// # Errors
/// Returns a human-readable reason if no seed has confirmed within `timeout`.
pub fn check_rejoin<'a>(
    peers: &'a Peers,
    seeds: &'a [String],
    newcomer: &'a NodeRecord,
    cluster: ClusterId,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        let since = Instant::now();
        let mut reason = "no seed node responded".to_owned();
        loop {
            for seed in seeds.iter().filter(|seed| **seed != newcomer.address) {
                match query_seed(peers, seed, newcomer, cluster).await {
                    Ok(()) => return Ok(()),
                    // A rejection is more informative than a silent seed, so it is kept.
                    Err(Some(refusal)) => reason = refusal,
                    Err(None) => {}
                }
            }
            if since.elapsed() >= timeout {
                return Err(reason);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    })
}

/// Sends a dry-run join request to one seed. Returns `Err(None)` if the seed has not responded yet.
async fn query_seed(
    peers: &Peers,
    seed: &str,
    newcomer: &NodeRecord,
    cluster: ClusterId,
) -> Result<(), Option<String>> {
    let Ok(Ok(hello)) = tokio::time::timeout(REQUEST_TIMEOUT, peers.hello(seed)).await else {
        return Err(None);
    };
    match hello.cluster {
        Some(theirs) if theirs == cluster && !hello.fresh => {}
        Some(_) | None => {
            return Err(Some(format!("{seed} belongs to a different cluster than this node's data")));
        }
    }
    peers.set(hello.node, &hello.address);
    let request = bootstrap::join_request(newcomer, bootstrap::DryRun(true));
    match peers.call(hello.node, GroupId::METADATA, kind::JOIN, request, REQUEST_TIMEOUT).await {
        Ok(_) => Ok(()),
        Err(warren_rpc::RpcError::Remote { error, .. }) => Err(Some(error.to_string())),
        // The connection is not open yet.
        Err(_) => Err(None),
    }
}

/// Checks that every shard has a leader and a running majority without the `former` members. Only then do
/// the other nodes hold all committed entries, and only then can they replace a voter.
///
/// The leaders report their actual voters. The catalogue lists the intended ones, and during a move those
/// include nodes that have no data yet and omit nodes that do.
///
/// # Errors
/// Returns a message for the operator that names the other shards.
pub(crate) async fn check_shards(shared: &Shared, former: &[NodeId]) -> Result<(), String> {
    let shards: Vec<ShardId> = shared.catalogue.read().shards().map(|record| record.shard).collect();
    let voters =
        join_all(shards.iter().map(|shard| change::query_voters(shared, GroupId::from(*shard)))).await;
    let table = shared.peers.table();
    let remains = |node: &&NodeId| {
        !former.contains(*node)
            && (**node == shared.options.node || table.get(*node).is_some_and(PeerStatus::is_connected))
    };
    let at_risk: Vec<String> = shards
        .iter()
        .zip(voters)
        .filter(|(_, voters)| voters.iter().filter(remains).count() * 2 <= voters.len())
        .map(|(shard, _)| shard.to_string())
        .collect();
    if at_risk.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these shards have no majority without this node, which may hold the only copy of their messages: {}. \
         Keep its data directory. If other nodes are down, start them and then restart this node. If none \
         are down or they are lost, the shards cannot be rebuilt: restore the cluster from a backup",
        at_risk.join(", ")
    ))
}
