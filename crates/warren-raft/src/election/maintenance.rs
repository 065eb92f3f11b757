//! Maintenance mode, in which a node keeps its replicas but transfers leadership to other nodes.
//!
//! The mode is kept only in the node's memory and announced with its claims. It therefore ends when the node
//! restarts, and needs no quorum.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::election::{leader_claims, leader_gossip, transfer};
use crate::{kind, status};

/// Interval at which a node in maintenance mode checks whether it leads a group.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a request to another node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a node is running and in maintenance mode.
pub(crate) fn is_active(shared: &Shared, node: NodeId) -> bool {
    if node == shared.options.node {
        return shared.maintenance.load(Ordering::Acquire);
    }
    shared
        .peers
        .table()
        .get(&node)
        .is_some_and(|peer| peer.is_connected() && leader_claims::is_in_maintenance(peer))
}

/// Starts or ends maintenance mode on any node.
pub(crate) async fn set(shared: &Arc<Shared>, node: NodeId, is_active: bool) -> Result<(), String> {
    if node == shared.options.node {
        set_local(shared, is_active);
        return Ok(());
    }
    let kind = if is_active { kind::START_MAINTENANCE } else { kind::END_MAINTENANCE };
    let response = shared.peers.call(node, GroupId::METADATA, kind, Bytes::new(), REQUEST_TIMEOUT).await;
    response.map(drop).map_err(|error| error.to_string())
}

/// Starts or ends maintenance mode on this node.
pub(crate) fn set_local(shared: &Arc<Shared>, is_active: bool) {
    if shared.maintenance.swap(is_active, Ordering::AcqRel) == is_active {
        return;
    }
    leader_gossip::publish_now(shared);
    if is_active {
        tracing::info!("entering maintenance mode");
        tokio::spawn(keep_transferring(Arc::clone(shared)));
    } else {
        tracing::info!("leaving maintenance mode");
    }
}

/// Transfers leadership until the mode ends. The node may win an election at any time.
async fn keep_transferring(shared: Arc<Shared>) {
    while shared.maintenance.load(Ordering::Acquire) && !shared.stop.is_cancelled() {
        // A transfer to a follower that is behind would stall the group on every attempt.
        transfer::transfer_all_to(&shared, |group, node| {
            transfer::can_take_over(group, &status::of(group), node)
        })
        .await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
