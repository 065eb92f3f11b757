//! Closes the clients and moves the transient queues of a node that is about to be removed, as a graceful shutdown does.

use std::sync::Arc;
use std::time::Duration;

use tracing::info;
use warren_proto::standby::Role;
use warren_raft::Evacuation;

use super::relocation::Departure;
use super::{Broker, SHUTDOWN_REASON};
use crate::queues::host;

/// Evacuates this node whenever the metadata leader asks for it, and resumes its service if the removal is cancelled.
pub(super) async fn run(broker: Arc<Broker>) {
    let (state, mut revisions) = (broker.raft().evacuation(), broker.catalogue().revision());
    let mut changes = state.subscribe();
    loop {
        state.send_replace(Evacuation::NotRequested);
        drop(changes.wait_for(|state| *state == Evacuation::Requested).await);
        // The request may be older than a cancellation.
        if broker.linearize().await.is_err() || !broker.is_leaving() {
            continue;
        }
        info!("closing clients and moving transient queues before this node's removal");
        let timeout = Duration::from_millis(broker.config().shutdown_timeout_ms);
        broker.refuse_clients(SHUTDOWN_REASON);
        broker.finish_deliveries(timeout / 10).await;
        broker.drain_clients_with_grace(SHUTDOWN_REASON, timeout, timeout / 10).await;
        broker.relocate_transient_queues(Departure::Removal).await;
        state.send_replace(Evacuation::Done);
        while broker.is_leaving() {
            if revisions.changed().await.is_err() {
                return;
            }
        }
        info!("this node's removal was cancelled; serving clients again");
        host::host_transient(&broker.host_context, broker.node());
        broker.resume_hosting();
        if broker.catalogue().read().role() == Role::Primary {
            broker.resume_serving();
        }
    }
}
