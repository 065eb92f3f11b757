//! The node's permanent tasks besides its clients: it hosts the shards that it is elected for, deletes
//! queues, tells hosts of lost nodes, and keeps a session with every shard.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use warren_proto::catalogue::Command;
use warren_raft::Leadership;
use warren_rpc::{PeerState, PeerTable};
use warren_types::{NodeId, QueueHost, QueueId};

use crate::context::Broker;
use crate::queues::host::{self, HostContext};
use crate::queues::hosts::HostInput;

/// Maximum number of queues deleted at a time. Their records share one disk sync.
const DELETED_AT_ONCE: usize = 64;
/// Time for which changes of the catalogue are collected before new shards are looked for.
const ATTACH_PAUSE: Duration = Duration::from_millis(20);

/// Hosts the shards that this node leads, and stops hosting those that it leads no longer.
pub(super) async fn follow_leaderships(
    broker: Arc<Broker>,
    context: HostContext,
    mut events: mpsc::Receiver<Leadership>,
    running: CancellationToken,
) {
    loop {
        let event = tokio::select! {
            () = running.cancelled() => break,
            event = events.recv() => event,
        };
        match event {
            Some(Leadership::Elected(leadership)) => {
                let nodes: Vec<NodeId> = context.catalogue.read().nodes().map(|node| node.id).collect();
                host::lead_shard(&context, leadership, &nodes);
                // The machine must not wait for the claims of the dead.
                for node in dead(&broker.peers().table()) {
                    tell_dead(&broker, node);
                }
            }
            Some(Leadership::Lost { shard, term }) => broker.hosts().remove(QueueHost::Shard(shard), term),
            None => break,
        }
    }
}

/// Deletes queues when their leaders ask for it: auto-delete ones without consumers, and expired ones.
/// Waiting deletions are carried out together: when a connection with hundreds of such queues is lost, its
/// client soon comes back and declares them again.
pub(super) async fn delete_queues(
    broker: Arc<Broker>,
    mut queues: mpsc::Receiver<QueueId>,
    running: CancellationToken,
) {
    let mut batch = Vec::with_capacity(DELETED_AT_ONCE);
    loop {
        let taken = tokio::select! {
            () = running.cancelled() => break,
            taken = queues.recv_many(&mut batch, DELETED_AT_ONCE) => taken,
        };
        if taken == 0 {
            break;
        }
        let deletions = batch.drain(..).map(|queue| {
            let broker = Arc::clone(&broker);
            async move {
                if let Err(error) = broker.change(Command::DeleteQueue { queue }).await {
                    debug!(%queue, %error, "cannot delete an unused queue now: its leader asks again");
                }
            }
        });
        futures_util::future::join_all(deletions).await;
    }
}

/// Tells the hosts here which queues the catalogue has forgotten.
pub(super) async fn pass_on_deletions(broker: Arc<Broker>, running: CancellationToken) {
    let mut revisions = broker.catalogue().revision();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            changed = revisions.changed() => if changed.is_err() { break },
        }
        let deleted: Arc<[QueueId]> = Arc::from(broker.catalogue().take_deleted());
        if deleted.is_empty() {
            continue;
        }
        for handle in broker.hosts().all() {
            let _stopped = handle.inputs().send(HostInput::QueuesDeleted(Arc::clone(&deleted))).await;
        }
    }
}

/// Keeps a session with every shard, used or not, so that a new leader need not wait long for this node's
/// claims.
pub(super) async fn attach_everywhere(broker: Arc<Broker>, running: CancellationToken) {
    let mut revisions = broker.catalogue().revision();
    loop {
        let shards: Vec<QueueHost> =
            broker.catalogue().read().shards().map(|shard| QueueHost::Shard(shard.shard)).collect();
        for host in shards {
            broker.session(host);
        }
        tokio::select! {
            () = running.cancelled() => break,
            changed = revisions.changed() => if changed.is_err() { break },
        }
        // Most changes of the catalogue are declarations of queues, which need no new session.
        tokio::time::sleep(ATTACH_PAUSE).await;
        revisions.mark_unchanged();
    }
}

/// Tells this node's hosts when another node's process has ended, so that they need not wait for its claims.
pub(super) async fn watch_peers(broker: Arc<Broker>, running: CancellationToken) {
    let mut changes = broker.peers().liveness();
    let mut known: Vec<NodeId> = Vec::new();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            changed = changes.changed() => if changed.is_err() { break },
        }
        let now: Vec<NodeId> = dead(&changes.borrow_and_update()).collect();
        for node in now.iter().filter(|node| !known.contains(node)) {
            tell_dead(&broker, *node);
        }
        known = now;
    }
}

fn dead(table: &PeerTable) -> impl Iterator<Item = NodeId> {
    let dead: Vec<NodeId> =
        table.iter().filter(|(_, peer)| peer.state == PeerState::Dead).map(|(node, _)| *node).collect();
    dead.into_iter()
}

/// Never waits for a host: a busy one must not delay the others, nor news of leaderships.
fn tell_dead(broker: &Broker, node: NodeId) {
    for handle in broker.hosts().all() {
        // A host that has stopped need not know.
        if let Err(TrySendError::Full(dead)) = handle.inputs().try_send(HostInput::NodeDead(node)) {
            let inputs = handle.inputs().clone();
            tokio::spawn(async move {
                let _stopped = inputs.send(dead).await;
            });
        }
    }
}
