//! The last step before a running node is removed. It closes its clients and moves its transient queues while it is still
//! a member, because afterwards it can store nothing.

use std::time::Duration;

use bytes::Bytes;
use warren_rpc::{CallError, RpcError};
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::kind;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of this node's evacuation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Evacuation {
    /// The node is not about to be removed.
    #[default]
    NotRequested,
    /// The metadata leader is waiting for the broker.
    Requested,
    /// The node has no clients and no transient queues.
    Done,
}

/// Asks a node to evacuate, and returns whether it has finished.
pub(super) async fn request(shared: &Shared, node: NodeId) -> bool {
    match shared.peers.call(node, GroupId::METADATA, kind::EVACUATE, Bytes::new(), REQUEST_TIMEOUT).await {
        Ok(is_done) => *is_done == [1],
        // Release 0.3.0 has no such step.
        Err(error) => matches!(error, RpcError::Remote { error: CallError::NotUnderstood(_), .. }),
    }
}

pub(crate) fn handle(shared: &Shared) -> Bytes {
    // A standby's broker has no clients, and does not listen.
    let mut is_done = shared.evacuation.is_closed();
    shared.evacuation.send_if_modified(|state| {
        is_done |= *state == Evacuation::Done;
        !is_done && std::mem::replace(state, Evacuation::Requested) != Evacuation::Requested
    });
    Bytes::from(vec![is_done.into()])
}
