//! Checks that the cluster would let a node rejoin, before the node discards its corrupt data.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_proto::catalogue::NodeRecord;
use warren_rpc::{ClusterId, Peers};
use warren_types::GroupId;

use crate::kind;
use crate::membership::bootstrap;

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after a rejection.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Asks the `seeds` until one confirms that `cluster` has a majority and would accept `newcomer` in place of
/// the node with the same address. This is a dry run, which changes nothing.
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
