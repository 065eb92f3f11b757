//! Sends the requests that concern a standby to this cluster's nodes.

use std::time::Duration;

use futures_util::future::join_all;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{Digests, Encoding, NodeRequest};
use warren_types::{GroupId, NodeId};

use super::node_service;
use super::state::StandbyNode;

/// Timeout for a request that a node answers from memory.
pub(super) const QUICK_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request to a node, which may be this one.
pub(crate) async fn call<R: Encoding + Default>(
    standby: &StandbyNode,
    node: NodeId,
    request: Kind,
    timeout: Duration,
) -> Result<R, String> {
    let response = if node == standby.broker.node() {
        let response = tokio::time::timeout(timeout, node_service::respond(standby, request)).await;
        response.map_err(|_| "the request timed out")??
    } else {
        let is_bulk = matches!(request, Kind::Read(_));
        let request = NodeRequest { kind: Some(request) }.encode_to_vec().into();
        let response = standby.broker.raft().standby().call(node, request, is_bulk, timeout).await;
        response.map_err(|error| format!("node {}: {error}", standby.broker.peers().name_of(node)))?
    };
    R::decode(response).map_err(|error| error.to_string())
}

/// Sends a request to a group's leader.
pub(crate) async fn call_leader<R: Encoding + Default>(
    standby: &StandbyNode,
    group: GroupId,
    request: Kind,
    timeout: Duration,
) -> Result<R, String> {
    let leader = standby.broker.leader_of(group).ok_or_else(|| format!("group {group} has no leader"))?;
    call(standby, leader, request, timeout).await
}

/// Sends a request to every reachable node, and returns the responses.
pub(crate) async fn broadcast<R: Encoding + Default>(
    standby: &StandbyNode,
    request: &Kind,
    timeout: Duration,
) -> Vec<Result<R, String>> {
    let mut nodes: Vec<NodeId> = standby.broker.catalogue().read().nodes().map(|node| node.id).collect();
    nodes.retain(|node| standby.broker.is_reachable(*node));
    join_all(nodes.into_iter().map(|node| call(standby, node, request.clone(), timeout))).await
}

/// Returns the digests that this cluster's nodes have computed so far.
pub(super) async fn collect_digests(standby: &StandbyNode, id: u64) -> Result<Digests, String> {
    let mut all = Digests { is_done: true, digests: Vec::new() };
    for response in broadcast::<Digests>(standby, &Kind::Digests(id), 5 * QUICK_TIMEOUT).await {
        let response = response?;
        all.is_done &= response.is_done;
        all.digests.extend(response.digests);
    }
    Ok(all)
}
