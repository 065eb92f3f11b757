//! The node's long-running background tasks. They start hosts for the shards that this node leads, delete
//! queues, notify hosts of lost nodes, and keep a session open with every shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::error::TrySendError;
use tokio_util::sync::CancellationToken;
use tracing::debug;
use warren_proto::catalogue::{Command, Precondition};
use warren_raft::{CATALOGUE_RENEWAL, ShardLeadership};
use warren_rpc::PeerTable;
use warren_types::{AmqpError, NodeId, QueueHost, QueueId, QueueSpec, ReplyCode, UnixMillis};

use super::{Broker, ParkedMessages};
use crate::connections::registry::ClientEvent;
use crate::messages::history;
use crate::queues::host;
use crate::queues::hosts::HostInput;

/// Maximum number of queues deleted at a time. Their records share one disk sync.
const DELETION_BATCH: usize = 64;
/// Debounce interval for catalogue changes before checking for new shards.
const ATTACH_DEBOUNCE: Duration = Duration::from_millis(20);
/// The timeout of a new host's check that the catalogue is current, and the pause before the next attempt.
const CATALOGUE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const CATALOGUE_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The minimum interval between two searches for the connections whose permissions have changed.
const ACCESS_DEBOUNCE: Duration = Duration::from_millis(500);
/// The interval between checks for deleted queues that have expired.
const FORGET_INTERVAL: Duration = Duration::from_secs(2);
/// How long such a check waits for a shard.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the counters of a deleted exchange may stay in memory.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between two samples of the rates. A longer one distorts the rate of occasional traffic.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The additional pause for each connection and virtual host, which bounds the CPU share of sampling.
const SAMPLE_PAUSE_PER_OBJECT: Duration = Duration::from_micros(50);
/// The maximum of that pause. Samples that are two seconds apart still give the exact rate of steady traffic.
const SAMPLE_PAUSE_MAX: Duration = Duration::from_millis(1_800);

impl Broker {
    /// Starts hosting the queues of a shard that this node has been elected to lead.
    pub(crate) fn host_shard(&self, leadership: ShardLeadership) {
        let nodes: Vec<NodeId> = self.catalogue().read().nodes().map(|node| node.id).collect();
        let placement = self.raft().placement(leadership.shard);
        let handovers = self.raft().handover_requests(leadership.shard);
        let raft = Arc::clone(self.raft());
        let catalogue_current = Box::pin(async move {
            while raft.linearize(CATALOGUE_CHECK_TIMEOUT).await.is_err() {
                tokio::time::sleep(CATALOGUE_RETRY_DELAY).await;
            }
        });
        host::lead_shard(&self.host_context, leadership, placement, handovers, &nodes, catalogue_current);
        // The new host must not wait for crashed nodes to claim their unacknowledged deliveries.
        for node in refusing(&self.peers().table()) {
            notify_hosts(self, node);
        }
    }
}

/// Deletes unused auto-delete queues and expired queues when their leaders request it. Deletions are batched, because a
/// client that loses a connection with hundreds of such queues soon reconnects and declares them again.
pub(super) async fn delete_queues(broker: Arc<Broker>, running: CancellationToken) {
    let mut queues = broker.pending_deletions.lock().await;
    let mut batch = Vec::with_capacity(DELETION_BATCH);
    loop {
        let taken = tokio::select! {
            () = running.cancelled() => break,
            taken = queues.recv_many(&mut batch, DELETION_BATCH) => taken,
        };
        if taken == 0 {
            break;
        }
        let deletions = batch.drain(..).map(|(host, queue)| {
            let broker = Arc::clone(&broker);
            async move {
                let preconditions = match host {
                    QueueHost::Node(node, _) => {
                        let incarnation = broker.incarnation();
                        vec![
                            Precondition::Host { queue, node },
                            Precondition::Incarnation { node, incarnation },
                        ]
                    }
                    QueueHost::Shard(_) => Vec::new(),
                };
                let spec = broker.catalogue().read().queue_by_id(queue).cloned();
                let deletion = broker.deletion(queue, ParkedMessages::Keep).await;
                if let Err(error) =
                    broker.change_if(preconditions, Command::DeleteQueue { queue, deletion }).await
                {
                    debug!(%queue, %error, "failed to delete an unused queue; its leader will retry");
                } else if let Some(spec) = spec {
                    crate::audit::timeline::record_unused(broker.timeline(), &spec);
                }
            }
        });
        futures_util::future::join_all(deletions).await;
    }
}

/// Drops the deleted queues whose history has expired, and that have no parked messages. Each node looks after the shards that it leads.
pub(super) async fn forget_deleted_queues(broker: Arc<Broker>) {
    // Matching policies is too slow to repeat for every queue in every round.
    let (mut known, mut known_revision) = (BTreeMap::<QueueId, UnixMillis>::new(), 0);
    loop {
        tokio::time::sleep(FORGET_INTERVAL).await;
        let (now, hosts) = (crate::clock::now(), broker.hosts.entries());
        let own: Vec<_> = {
            let catalogue = broker.catalogue().read();
            if std::mem::replace(&mut known_revision, catalogue.settings_revision()) != known_revision {
                known.clear();
            }
            let deleted = catalogue.deleted_queues();
            deleted
                .filter(|deleted| hosts.iter().any(|(host, _)| *host == deleted.spec.host))
                .cloned()
                .collect()
        };
        let earlier = std::mem::take(&mut known);
        for deleted in &own {
            let compute = || broker.catalogue().read().restorable_until(deleted);
            known.insert(deleted.spec.id, earlier.get(&deleted.spec.id).copied().unwrap_or_else(compute));
            tokio::task::consume_budget().await;
        }
        let surplus = BTreeSet::from_iter(broker.catalogue().read().surplus_deleted_queues());
        let mut by_host = BTreeMap::<QueueHost, Vec<QueueId>>::new();
        for QueueSpec { id, host, .. } in own.iter().map(|deleted| &*deleted.spec) {
            let is_due = known.get(id).is_some_and(|until| *until <= now) || surplus.contains(id);
            if is_due && !history::is_pinned(&broker.sessions, *id) {
                by_host.entry(*host).or_default().push(*id);
            }
        }
        let checks = by_host.into_iter().map(|(host, queues)| {
            tokio::time::timeout(CLOSE_TIMEOUT, history::without_parked(&broker.sessions, host, queues))
        });
        let checked = futures_util::future::join_all(checks).await;
        let expired = Vec::from_iter(checked.into_iter().flatten().flatten().flatten());
        if !expired.is_empty()
            && let Err(error) = broker.change(Command::ForgetQueues(expired)).await
        {
            debug!(%error, "failed to drop deleted queues; retrying");
        }
    }
}

/// Notifies the local hosts of queues that were deleted from the catalogue.
pub(crate) async fn forward_deletions(broker: Arc<Broker>, running: CancellationToken) {
    let mut revisions = broker.catalogue().revision();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            changed = revisions.changed() => if changed.is_err() { break },
        }
        close_evicted_owners(&broker);
        let mut deleted = broker.catalogue().take_deleted();
        // If the catalogue was replaced since the deletion, the id may belong to another queue.
        deleted.retain(|queue| broker.catalogue().read().queue_by_id(*queue).is_none());
        let deleted: Arc<[QueueId]> = Arc::from(deleted);
        if deleted.is_empty() {
            continue;
        }
        for handle in broker.hosts.all() {
            let _stopped = handle.inputs().send(HostInput::QueuesDeleted(Arc::clone(&deleted))).await;
        }
    }
}

/// Closes the connections that have lost their exclusive queues. Clients declare them again only when they reconnect.
fn close_evicted_owners(broker: &Broker) {
    let mut owners = broker.catalogue().take_evicted_owners();
    owners.retain(|owner| (owner.node, owner.incarnation) == (broker.node(), broker.incarnation()));
    owners.dedup();
    for client in owners.iter().filter_map(|owner| broker.clients.get(owner.connection)) {
        let reason = "this connection's exclusive queues were deleted while its node was unreachable";
        let _gone = client
            .mailbox
            .push_urgent(ClientEvent::Close(AmqpError::new(ReplyCode::ConnectionForced, reason)));
    }
}

/// Asks the connections of a user whose permissions have changed to check their consumers. No other connection wakes.
pub(crate) async fn notify_access_changes(broker: Arc<Broker>) {
    let (mut revisions, mut notified) = (broker.catalogue().revision(), 0);
    while revisions.changed().await.is_ok() {
        let latest = broker.catalogue().read().access_revision();
        let since = std::mem::replace(&mut notified, latest);
        if since == latest {
            continue;
        }
        for client in broker.clients.all() {
            if client
                .opened_by()
                .is_some_and(|user| broker.catalogue().read().has_access_changed(user, since))
            {
                client.mailbox.push_urgent(ClientEvent::CheckAccess);
            }
            tokio::task::consume_budget().await;
        }
        tokio::time::sleep(ACCESS_DEBOUNCE).await;
    }
}

/// Renews this node's lease on the catalogue while it has clients, so that their publishes never wait for it.
pub(crate) async fn renew_catalogue_lease(broker: Arc<Broker>, running: CancellationToken) {
    while running.run_until_cancelled(warren_raft::pause(CATALOGUE_RENEWAL)).await.is_some() {
        if broker.clients.len() > 0 {
            broker.raft().renew_catalogue_lease();
        }
    }
}

/// Samples the counters of this node's clients, so that their rates do not depend on when they were last requested.
pub(crate) async fn sample_rates(broker: Arc<Broker>, running: CancellationToken) {
    loop {
        let vhosts = broker.clients.closed.meters(broker.catalogue());
        broker.clients.sample_rates(&vhosts);
        let objects = u32::try_from(broker.clients.len() + vhosts.len()).unwrap_or(u32::MAX);
        let pause = SAMPLE_INTERVAL + SAMPLE_PAUSE_PER_OBJECT.saturating_mul(objects).min(SAMPLE_PAUSE_MAX);
        if running.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Frees the counters of deleted exchanges and virtual hosts, and of old passwords.
pub(crate) async fn prune_meters(broker: Arc<Broker>, running: CancellationToken) {
    while running.run_until_cancelled(tokio::time::sleep(PRUNE_INTERVAL)).await.is_some() {
        broker.clients.exchanges().prune();
        broker.clients.closed.vhosts.prune();
        broker.authenticator.prune_old_password_logins();
    }
}

/// Keeps a session open with every shard, even an unused one, so that a new leader does not wait long for
/// this node to claim its unacknowledged deliveries.
pub(super) async fn attach_to_all_shards(broker: Arc<Broker>, running: CancellationToken) {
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
        tokio::time::sleep(ATTACH_DEBOUNCE).await;
        revisions.mark_unchanged();
    }
}

/// Notifies this node's hosts when another node refuses connections, so that they do not wait for that node
/// to claim its unacknowledged deliveries.
pub(crate) async fn watch_peers(broker: Arc<Broker>, running: CancellationToken) {
    let mut changes = broker.peers().liveness();
    let mut known: Vec<NodeId> = Vec::new();
    loop {
        tokio::select! {
            () = running.cancelled() => break,
            changed = changes.changed() => if changed.is_err() { break },
        }
        let now: Vec<NodeId> = refusing(&changes.borrow_and_update()).collect();
        for node in now.iter().filter(|node| !known.contains(node)) {
            notify_hosts(&broker, *node);
        }
        known = now;
    }
}

fn refusing(table: &PeerTable) -> impl Iterator<Item = NodeId> {
    let refusing: Vec<NodeId> =
        table.iter().filter(|(_, peer)| peer.is_refusing()).map(|(node, _)| *node).collect();
    refusing.into_iter()
}

/// Notifies all local hosts that `node` refuses connections. Never waits for a host, so that a busy host cannot delay
/// other hosts or leadership events.
fn notify_hosts(broker: &Broker, node: NodeId) {
    let is_dead = broker.raft().has_exited(node) || broker.raft().has_failed(node);
    for handle in broker.hosts.all() {
        let input = if is_dead { HostInput::NodeDead(node) } else { HostInput::NodeRefusing(node) };
        // A host that has stopped needs no notification.
        if let Err(TrySendError::Full(input)) = handle.inputs().try_send(input) {
            let inputs = handle.inputs().clone();
            tokio::spawn(async move {
                let _stopped = inputs.send(input).await;
            });
        }
    }
}
