//! A single heartbeat timer for all groups on a node. All groups that the node leads send their heartbeats at
//! the same time, so the heartbeats to a peer are batched into one message (see `batch` in `warren-rpc`).

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use crate::context::Shared;
use crate::group::{Group, HEARTBEAT_MS};
use crate::runtime;

/// Disables the group's own heartbeat timer, which [`run`] replaces.
pub(crate) fn disable_group_timer(group: &Group) {
    group.raft.runtime_config().heartbeat(false);
}

/// Sends heartbeats until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        for group in shared.groups.all() {
            let is_leader = group.is_leader();
            if is_leader {
                // Must not block on a group whose queue is full or that has stopped.
                let _beats = group.raft.trigger().heartbeat().now_or_never();
            }
            // openraft's timer only starts elections, and its ticks would be most of an idle node's work. It is enabled
            // again long before a silent leader's lease expires.
            group.raft.runtime_config().tick(!is_leader && !group.is_active_follower());
        }
        tokio::select! {
            () = runtime::pause(Duration::from_millis(HEARTBEAT_MS)) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}
