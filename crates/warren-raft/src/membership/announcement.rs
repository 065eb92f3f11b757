//! Records in the catalogue that this node has started, and which log format it may use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use warren_proto::catalogue::{Command, NodeUp};
use warren_rpc::PeerStatus;
use warren_store::simulation::max_log_format;
use warren_types::NodeId;

use crate::context::Shared;
use crate::election::leader_claims;
use crate::membership::bootstrap;
use crate::membership::controller::delete_auto_delete_queues;
use crate::membership::minimum_format;
use crate::membership::saved_queues;
use crate::metadata::client;

/// How long a starting node waits for its peers, so that it can record them as alive.
const PEER_WAIT: Duration = Duration::from_secs(2);
/// Interval between checks for an upgrade hold that was set or released.
const HOLD_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a command.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Announces this node's start, and then every change of its log format or name, until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    announce_start(&shared).await;
    let mut logged = None;
    while shared.stop.run_until_cancelled(tokio::time::sleep(HOLD_INTERVAL)).await.is_some() {
        if minimum_format::stop_if_held_back(&shared, false) {
            return;
        }
        let obstacle = shared.catalogue.read().upgrade_obstacle();
        if let Some(obstacle) = obstacle.as_ref().filter(|_| obstacle != logged) {
            tracing::warn!("{obstacle}");
        }
        logged = obstacle;
        if is_record_outdated(&shared) {
            // The incarnation is the same, so the catalogue does not treat this as a restart.
            shared.stop.run_until_cancelled(record_start(&shared, &BTreeMap::new())).await;
        }
    }
}

fn is_record_outdated(shared: &Shared) -> bool {
    let name = name_to_announce(shared);
    let catalogue = shared.catalogue.read();
    catalogue.node(shared.options.node).is_some_and(|node| {
        node.incarnation == shared.options.incarnation
            && (node.name != name
                || node.log_format != catalogue.log_format_to_announce().min(max_log_format()))
    })
}

/// Returns the configured name, unless this node's volume was attached to another member's machine and that member has
/// not started elsewhere yet. The cluster would remove a member whose name and address are both taken.
fn name_to_announce(shared: &Shared) -> String {
    let (catalogue, options) = (shared.catalogue.read(), &shared.options);
    let is_taken = catalogue.nodes().any(|other| {
        other.id != options.node && other.name == options.name && other.address == options.advertise
    });
    catalogue.node(options.node).filter(|_| is_taken).map_or(&options.name, |own| &own.name).clone()
}

async fn announce_start(shared: &Shared) {
    let me = shared.options.node;
    let mut revisions = shared.catalogue.revision();
    let known = || shared.catalogue.read().node(me).is_some();
    while !known() {
        tokio::select! {
            _ = revisions.changed() => {}
            () = shared.stop.cancelled() => return,
        }
    }
    let began = Instant::now();
    let mut cleaned_up = false;
    let commit = |host, command| async move {
        let Ok(command) = shared.catalogue.read().conditional(vec![host], command) else { return false };
        client::propose(shared, &command, PROPOSE_TIMEOUT).await.is_ok()
    };
    loop {
        let table = shared.peers.table();
        let all = table.values().all(|peer| peer.is_connected());
        if (all || began.elapsed() >= PEER_WAIT) && !shared.stop.is_cancelled() {
            if cleaned_up {
                if record_start(shared, &table).await {
                    return;
                }
            } else if client::linearize(shared, PROPOSE_TIMEOUT).await.is_ok() {
                if minimum_format::stop_if_held_back(shared, true) {
                    return;
                }
                // Clients are served only after the start is recorded, so all queues found until then belong
                // to a previous run.
                cleaned_up = delete_auto_delete_queues(shared, me, commit).await;
                if cleaned_up {
                    continue;
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(50)) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Records in the catalogue that this node has started. Returns `false` if the call must be retried.
async fn record_start(shared: &Shared, table: &BTreeMap<NodeId, PeerStatus>) -> bool {
    let me = shared.options.node;
    let moved = shared.options.zone.is_some()
        && shared.catalogue.read().node(me).is_some_and(|node| node.zone != shared.options.zone);
    if moved {
        let recorded =
            client::propose(shared, &Command::AddNode(bootstrap::own_record(shared)), PROPOSE_TIMEOUT).await;
        if let Err(error) = recorded {
            tracing::debug!(%error, "failed to record this node's zone; retrying");
        }
    }
    let command = Command::NodeUp(NodeUp {
        node: me,
        incarnation: shared.options.incarnation,
        address: shared.options.advertise.clone(),
        name: name_to_announce(shared),
        http_address: shared.options.http_address.clone(),
        alive: survivors(shared, table),
        log_format: shared.catalogue.read().log_format_to_announce().min(max_log_format()),
    });
    match client::propose(shared, &command, PROPOSE_TIMEOUT).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            let latest = shared.catalogue.read().node(me).map_or(0, |node| node.incarnation);
            if latest > shared.options.incarnation {
                // This start can never be recorded, but a later start can be once the clock has advanced.
                shared.fail(&format!(
                    "the cluster has recorded a start of this node in the future (Unix time {latest} ms), so its \
                     clock was ahead then; wait until that time, or write that number to the file last-start \
                     in its data directory"
                ));
            } else {
                tracing::warn!(%error, "failed to record this node's start");
            }
            true
        }
        Err(error) => {
            tracing::debug!(%error, "failed to record this node's start; retrying");
            false
        }
    }
}

/// Returns the runs of other nodes that count as having outlived this node's previous run. Without any, the catalogue takes
/// the start for a restart of the whole cluster, and deletes this node's transient queues.
fn survivors(shared: &Shared, table: &BTreeMap<NodeId, PeerStatus>) -> Vec<(NodeId, u64)> {
    let mut connected = table.iter().filter(|(_, peer)| peer.is_connected());
    let mut alive = Vec::from_iter(connected.clone().map(|(node, peer)| (*node, peer.incarnation)));
    // Saved messages need their queues, so the runs that have ended count too.
    if shared.has_saved_messages.load(Ordering::Acquire)
        || connected.any(|(_, peer)| leader_claims::has_saved_messages(peer) == Some(true))
        || saved_queues::saved_by_others(shared, shared.options.node).is_some()
    {
        alive.extend(shared.catalogue.read().nodes().map(|node| (node.id, node.incarnation)));
    }
    alive
}
