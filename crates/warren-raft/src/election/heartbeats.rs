//! One clock for all groups of a node. The groups that it leads send heartbeats together, so that all
//! heartbeats to a node share one message (`warren-rpc`, `together`). Groups that have a leader need no clock
//! of their own.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use crate::context::Shared;
use crate::group::{Group, HEARTBEAT_MS};
use crate::runtime;

/// Ends the group's own heartbeats; [`run`] takes their place.
pub(crate) fn take_over(group: &Group) {
    group.raft.runtime_config().heartbeat(false);
}

/// Beats until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        for group in shared.groups.all() {
            let leads = group.leads();
            if leads {
                // Must not block on a group whose queue is full or that has stopped.
                let _beats = group.raft.trigger().heartbeat().now_or_never();
            }
            // Raft's own clock only starts elections, and every group's checks are most of what an idle node does.
            // It runs again long before a silent leader's lease is over.
            group.raft.runtime_config().tick(!leads && !group.follows());
        }
        tokio::select! {
            () = runtime::pause(Duration::from_millis(HEARTBEAT_MS)) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}
