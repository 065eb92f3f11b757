//! Detects that this node's disk has gone backwards.
//!
//! Each node reports its history to its peers, which remember the latest mark and respond with it. A mark that the
//! history does not cover was lost. The node itself compares the two, after the response has arrived, so a delayed
//! or reordered message cannot cause a false positive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use warren_store::Store;
use warren_types::{Condition, GroupId, NodeId};

use crate::blocking::blocking;
use crate::context::Shared;
use crate::replication::wire::{Malformed, Reader};
use crate::soundness::incarnations::{Incarnations, Mark, Stored};
use crate::soundness::state::{Soundness, State};
use crate::{kind, runtime};

/// The name of the blob in which the state is stored.
const BLOB: &str = "soundness";
/// Interval between reports to a peer while the log grows. An idle node sends none.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a failed report is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which the peers' progress within their runs is saved. Each save flushes the database.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Loads the state, and records the start of a run. Must be called before the log is written. Blocks the calling
/// thread.
///
/// # Errors
/// Returns a message if the store fails or the state cannot be decoded.
pub(crate) fn begin_run(store: &Store, incarnation: u64) -> Result<Soundness, String> {
    let blob = store.get_blob(BLOB).map_err(|error| error.to_string())?;
    let mut stored =
        blob.map(Stored::decode).transpose().map_err(|error| error.to_string())?.unwrap_or_default();
    stored.history.begin_run(Mark { incarnation, batches: store.synced_batches() });
    store.put_blob(BLOB, &stored.encode()).map_err(|error| error.to_string())?;
    let state = State { stored: stored.clone(), confirmed_by: Some(BTreeSet::new()), ..State::default() };
    Ok(Soundness { state: tokio::sync::watch::Sender::new(state), saved: stored.into() })
}

/// Writes the state to disk if it has changed. A failure stops the node, like any failure of the store.
pub(crate) async fn save(shared: &Shared) {
    let mut saved = shared.soundness.saved.lock().await;
    let mut stored = shared.soundness.state.borrow().stored.clone();
    stored.witnessed.retain(|node, _| !shared.catalogue.read().is_removed(*node));
    if stored != *saved {
        let (store, bytes) = (shared.store.clone(), stored.encode());
        if let Ok(Ok(())) = blocking(move || store.put_blob(BLOB, &bytes)).await {
            *saved = stored;
        }
    }
}

/// Like [`save`], unless the disk is nearly full. The peers' marks are not worth a failed write.
pub(crate) async fn save_marks(shared: &Shared) {
    let is_low_on_disk = shared.conditions.borrow().has(Condition::LowDisk);
    if !is_low_on_disk {
        save(shared).await;
    }
}

/// Reports to every peer, and saves the peers' marks, until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut liveness = shared.peers.liveness();
    let mut known = BTreeSet::new();
    let mut save_timer = std::pin::pin!(runtime::pause(SAVE_INTERVAL));
    loop {
        let table = liveness.borrow_and_update().clone();
        for node in table.keys().filter(|node| known.insert(**node)) {
            let report = report_to(Arc::clone(&shared), *node);
            tokio::spawn(shared.stop.clone().run_until_cancelled_owned(report));
        }
        tokio::select! {
            changed = liveness.changed() => if changed.is_err() { return },
            () = &mut save_timer => {
                save_timer.set(runtime::pause(SAVE_INTERVAL));
                spawn_save(&shared);
            }
            () = shared.stop.cancelled() => return,
        }
    }
}

fn spawn_save(shared: &Arc<Shared>) {
    let shared = Arc::clone(shared);
    tokio::spawn(async move { save_marks(&shared).await });
}

/// Reports this node's history to a peer on every new connection, and whenever it has grown.
async fn report_to(shared: Arc<Shared>, node: NodeId) {
    let mut liveness = shared.peers.liveness();
    let mut reported: Option<(Instant, Mark)> = None;
    loop {
        let connected_since = {
            let table = liveness.borrow_and_update();
            table.get(&node).filter(|peer| peer.is_connected()).map(|peer| peer.since)
        };
        let Some(since) = connected_since else {
            if shared.catalogue.read().is_removed(node) || liveness.changed().await.is_err() {
                return;
            }
            continue;
        };
        let history = current_history(&shared);
        let report = Some((since, history.latest()));
        // The peers keep the evidence until the node has recovered.
        if report != reported && !shared.soundness.is_reverted() {
            if !exchange(&shared, node, &history).await {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            reported = report;
        }
        runtime::pause(REPORT_INTERVAL).await;
    }
}

pub(crate) fn current_history(shared: &Shared) -> Incarnations {
    let mut history = shared.soundness.state.borrow().stored.history.clone();
    history.advance(shared.store.synced_batches());
    history
}

/// Sends one report and checks the response. Returns `false` if it must be retried.
async fn exchange(shared: &Shared, node: NodeId, history: &Incarnations) -> bool {
    let mut request = Vec::new();
    history.put(&mut request);
    let response = shared.peers.call(node, GroupId::METADATA, kind::WITNESS, request.into(), REQUEST_TIMEOUT);
    let Ok(response) = response.await else { return false };
    let witnessed = Mark::read(&mut Reader::new(response, "witnessed mark")).unwrap_or_default();
    if current_history(shared).covers(witnessed) {
        shared
            .soundness
            .state
            .send_if_modified(|state| state.confirmed_by.as_mut().is_some_and(|nodes| nodes.insert(node)));
        return true;
    }
    tracing::error!(
        witness = %shared.peers.name_of(node),
        "this node's disk was reverted to an earlier state; withholding its votes until its replicas have caught up"
    );
    shared.soundness.state.send_modify(|state| {
        state.stored.is_reverted = true;
        state.stored.history.forgive(witnessed);
    });
    save(shared).await;
    true
}

/// Handles a peer's report, and responds with the latest mark that is known of that peer.
///
/// # Errors
/// Returns [`Malformed`] if the report cannot be decoded.
pub(crate) fn handle(shared: &Arc<Shared>, from: NodeId, request: Bytes) -> Result<Bytes, Malformed> {
    let history = Incarnations::read(&mut Reader::new(request, "history of runs"))?;
    let (mut response, mut is_new_run) = (Vec::new(), false);
    shared.soundness.state.send_if_modified(|state| {
        let witnessed = state.stored.witnessed.entry(from).or_default();
        if history.covers(*witnessed) {
            is_new_run = witnessed.incarnation != history.latest().incarnation;
            *witnessed = history.latest();
        }
        witnessed.put(&mut response);
        // No task waits for a peer's mark.
        false
    });
    if is_new_run {
        spawn_save(shared);
    }
    Ok(response.into())
}
