//! The last step before a running node is removed. It closes its clients and moves its transient queues while it is still
//! a member, because afterwards it can store nothing.

use std::time::Duration;

use bytes::Bytes;
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::election::leader_claims;
use crate::kind;
use crate::membership::evacuation_state::Evacuation;
use crate::membership::failed_nodes;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a running node to evacuate, and returns why its removal must wait. There is no timeout, because the removal would
/// delete the messages that are left.
pub(super) async fn blocker(shared: &Shared, node: NodeId, is_alive: bool) -> Option<&'static str> {
    if is_alive {
        return (!request(shared, node).await)
            .then_some("it is closing its clients and moving its transient queues");
    }
    let has_saved = shared.peers.table().get(&node).and_then(leader_claims::has_saved_messages) == Some(true);
    let has_messages = has_saved || shared.catalogue.read().queue_count_of_node(node) > 0;
    (has_messages && !failed_nodes::has_failed(shared, node))
        .then_some("it has transient queues, and may be unreachable only briefly")
}

/// Returns whether the node has finished.
async fn request(shared: &Shared, node: NodeId) -> bool {
    let response = shared.peers.call(node, GroupId::METADATA, kind::EVACUATE, Bytes::new(), REQUEST_TIMEOUT);
    response.await.is_ok_and(|is_done| *is_done == [1])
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
