//! Checkpoints a large catalogue in the background, a piece at a time.
//!
//! Every node reaches this point at about the same time. Written at once, a million queues would take the CPU and the
//! disk from the messages on all replicas for seconds, and hold up the checkpoints of the shards.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;
use warren_catalogue::FrozenCatalogue;
use warren_store::{BlobWriter, StoreError, simulation};
use warren_types::{GroupId, LogIndex};

use crate::apply::catalogue::{BLOB, CatalogueMachine};
use crate::apply::progress::Progress;
use crate::blocking;
use crate::context::Shared;
use crate::replication::wire;

/// The rate at which pieces are written, not counting the time that the work itself takes.
const BYTES_PER_SECOND: u64 = 12 << 20;
/// The most that all pauses may take together, because the catalogue's log cannot be purged meanwhile.
const TOTAL_PAUSE_MAX_S: u64 = 5;
/// The longest pause after one piece, which bounds the delay of a shutdown.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a checkpoint ended before its last piece.
enum Interruption {
    /// Another checkpoint or a snapshot has stored a state that is at least as recent.
    Superseded,
    Failed(StoreError),
}

/// Starts a checkpoint, unless the catalogue is unchanged or one is running. The next routine checkpoint after it
/// purges the log.
pub(crate) fn start(shared: &Arc<Shared>, machine: &Arc<CatalogueMachine>) {
    // The shutdown would interrupt it.
    if shared.stopping.load(Ordering::Acquire) {
        return;
    }
    let Some((progress, frozen)) = machine.start_background_checkpoint() else { return };
    let (shared, machine) = (Arc::clone(shared), Arc::clone(machine));
    tokio::spawn(async move {
        match write(&shared, &machine, &progress, frozen).await {
            Ok(bytes) => {
                tracing::debug!(bytes, index = %progress.index(), "background checkpoint of the catalogue");
                machine.finish_background_checkpoint(progress, bytes);
            }
            Err(_) if shared.stop.is_cancelled() => {}
            Err(error) => shared.fail(&format!("failed to write a checkpoint: {error}")),
        }
    });
}

/// Writes the checkpoint. Returns its size, or `None` if it was superseded.
async fn write(
    shared: &Arc<Shared>,
    machine: &Arc<CatalogueMachine>,
    progress: &Progress,
    frozen: FrozenCatalogue,
) -> Result<Option<u64>, StoreError> {
    let (applied, term) = (progress.index(), progress.term());
    let owned = (Arc::clone(shared), Arc::clone(machine));
    let writer = blocking(move || write_pieces(&owned.0, &owned.1, applied, frozen));
    let Some(writer) = writer.await.unwrap_or(Err(StoreError::ShutDown))? else { return Ok(None) };
    let watched = shared.checkpoint_watch.begin();
    // The state must not reach the disk before this node's own copy of the entries.
    let (sender, written) = oneshot::channel();
    shared.store.when_written(Box::new(move |outcome| drop(sender.send(outcome))));
    written.await.unwrap_or(Err(StoreError::ShutDown))?;
    watched.advance();
    let (bytes, raft_meta) = (writer.bytes(), wire::encode_stored_membership(&progress.membership));
    let committed = blocking(move || writer.commit(GroupId::METADATA, applied, term, raft_meta));
    committed.await.unwrap_or(Err(StoreError::ShutDown))?;
    Ok(Some(bytes))
}

/// Returns `None` if the checkpoint was superseded, which happens when the disk is nearly full. Blocks the calling
/// thread.
fn write_pieces(
    shared: &Shared,
    machine: &CatalogueMachine,
    applied: LogIndex,
    frozen: FrozenCatalogue,
) -> Result<Option<BlobWriter>, StoreError> {
    let watched = shared.checkpoint_watch.begin();
    let mut writer = shared.store.blob_writer(BLOB)?;
    let bytes_per_second = BYTES_PER_SECOND.max(machine.schedule().size_bytes() / TOTAL_PAUSE_MAX_S);
    let written = frozen.encode_in_pieces(|number, piece| {
        if shared.stop.is_cancelled() {
            return Err(Interruption::Failed(StoreError::ShutDown));
        }
        if machine.durable().index() >= applied {
            return Err(Interruption::Superseded);
        }
        writer.write(number, piece).map_err(Interruption::Failed)?;
        watched.advance();
        if !simulation::is_on() {
            std::thread::sleep(
                Duration::from_secs_f64(piece.len() as f64 / bytes_per_second as f64).min(PAUSE_MAX),
            );
        }
        Ok(())
    });
    match written {
        Ok(()) => Ok(Some(writer)),
        Err(Interruption::Superseded) => shared.store.delete_abandoned_pieces(BLOB).map(|_| None),
        Err(Interruption::Failed(error)) => Err(error),
    }
}
