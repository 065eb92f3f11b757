//! Opens the node's timeline, and feeds it the changes of leaders, replicas, peers and virtual hosts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use warren_api::timeline::{Change, Event, Readers};
use warren_raft::{Decision, blocking};
use warren_types::{GroupId, NodeId};

use crate::context::Broker;

/// The pause after a change, during which further ones are collected.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// The longest pause between two checks for deleted virtual hosts. Cached findings can add a record after the deletion.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// How long a failed node waits for its last record.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens the timeline and starts its tasks. The store must be open, because its lock also guards the timeline's file.
pub(super) async fn start(broker: &Arc<Broker>, is_first_start: bool) {
    let opening = Arc::clone(broker);
    let _stopping =
        blocking(move || opening.timeline().open(&opening.config().data_dir, is_first_start)).await;
    let broker = Arc::clone(broker);
    tokio::spawn(broker.running.clone().run_until_cancelled_owned(async move {
        let saving = Arc::clone(broker.timeline()).keep_saved();
        tokio::join!(
            saving,
            record_elections(&broker),
            record_decisions(&broker),
            watch_peers(&broker),
            forget_deleted_vhosts(&broker)
        );
    }));
}

/// Records the error with which the process is about to exit. Blocks briefly, but a failed disk cannot prevent the exit.
pub(super) fn record_failure(broker: &Broker, reason: &str) {
    let (timeline, event) = (Arc::clone(broker.timeline()), Event::Failed(reason.to_owned()));
    let (sender, closed) = std::sync::mpsc::sync_channel(1);
    let close = move || {
        timeline.close(event);
        sender.send(())
    };
    if std::thread::Builder::new().name("timeline".to_owned()).spawn(close).is_ok() {
        let _late = closed.recv_timeout(FAILURE_TIMEOUT);
    }
}

/// Records the groups that this node takes over from another. Only the new leader does, so each change has one record.
async fn record_elections(broker: &Broker) {
    let (mut leaders, mut known) = (broker.leaders(), BTreeMap::<GroupId, NodeId>::new());
    loop {
        let current = Arc::clone(&leaders.borrow_and_update());
        let mut taken: BTreeMap<NodeId, Vec<u32>> = BTreeMap::new();
        for (group, leader, _) in current.iter() {
            if let Some(previous) = known.insert(group, leader)
                && leader == broker.node()
                && previous != leader
            {
                taken.entry(previous).or_default().push(group.0);
            }
        }
        for (previous, groups) in taken {
            let name = broker.catalogue().read().node(previous).map(|node| node.name.clone());
            let from = name.unwrap_or_else(|| broker.peers().name_of(previous));
            broker.timeline().record(Event::Elected { from, groups });
        }
        broker.timeline().notify_cluster_changed();
        // A pause would miss the leader from which a node that has just started takes its groups back.
        if leaders.changed().await.is_err() {
            return;
        }
    }
}

/// Records the decisions about placement that this node makes as the metadata leader.
async fn record_decisions(broker: &Broker) {
    let mut decisions = broker.raft().placement_decisions();
    loop {
        match decisions.recv().await {
            Ok(Decision { action, subject: name, summary }) => {
                let change = Change {
                    action: action.to_owned(),
                    name,
                    summary,
                    readers: Readers::Monitors,
                    ..Change::default()
                };
                broker.timeline().record_change(None, None, change);
            }
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Reports the changes of peers that can begin or end a problem.
async fn watch_peers(broker: &Broker) {
    let (mut peers, mut known) = (broker.peers().liveness(), Vec::new());
    while peers.changed().await.is_ok() {
        let current = Vec::from_iter(
            peers
                .borrow_and_update()
                .iter()
                .map(|(node, peer)| (*node, peer.is_connected(), peer.relay, peer.alarms)),
        );
        if current != known {
            known = current;
            broker.timeline().notify_cluster_changed();
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

async fn forget_deleted_vhosts(broker: &Broker) {
    let mut revisions = broker.catalogue().revision();
    loop {
        // Until then, the catalogue may be stale or empty.
        if broker.is_announced() {
            broker.timeline().forget_deleted_vhosts(|vhost| broker.has_vhost(vhost));
        }
        tokio::time::sleep(DEBOUNCE).await;
        if let Ok(Err(_)) = tokio::time::timeout(SWEEP_INTERVAL, revisions.changed()).await {
            return;
        }
    }
}
