//! The metadata group's state machine. It applies commands to this node's catalogue.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::alias;
use openraft::storage::EntryResponder;
use parking_lot::Mutex;
use warren_catalogue::{Catalogue, FrozenCatalogue};
use warren_proto::DecodeError;
use warren_proto::catalogue::Command;
use warren_store::{CheckpointPart, Store};
use warren_types::{GroupId, LogIndex};

use crate::apply::checkpoint_schedule::CheckpointSchedule;
use crate::apply::progress::Progress;
use crate::apply::{fatal, into_bytes};
use crate::blocking;
use crate::metadata::catalogue::CatalogueHandle;
use crate::metadata::pending_commands;
use crate::replication::wire::{self, Malformed};
use crate::storage::snapshot::SnapshotData;
use crate::types::{Kind, Response, SnapshotMeta, Types};

/// Name of the blob that stores the catalogue as of the last checkpoint.
pub(crate) const BLOB: &str = "catalogue";

/// The metadata group's state machine.
pub(crate) struct CatalogueMachine {
    handle: CatalogueHandle,
    store: Store,
    inner: Mutex<Inner>,
}

struct Inner {
    progress: Progress,
    durable: Progress,
    schedule: CheckpointSchedule,
    /// Whether a background checkpoint is running.
    is_checkpointing: bool,
    /// Whether openraft has finished starting. Until then, it must not see a snapshot that is newer than the
    /// applied entries.
    started: bool,
}

impl CatalogueMachine {
    /// Loads the catalogue from the last checkpoint into `handle`. Blocks the calling thread.
    ///
    /// # Errors
    /// Fails if the store fails or its data is corrupt.
    pub(crate) fn recover(store: &Store, handle: CatalogueHandle) -> Result<Arc<Self>, io::Error> {
        let (mut progress, mut schedule) = (Progress::default(), CheckpointSchedule::default());
        store.delete_abandoned_pieces(BLOB).map_err(fatal)?;
        let (place, blob) =
            (store.progress(GroupId::METADATA).map_err(fatal)?, store.get_blob(BLOB).map_err(fatal)?);
        if let (Some(place), Some(blob)) = (place, blob) {
            let membership = wire::decode_stored_membership(place.raft_meta).map_err(fatal)?;
            progress = Progress::stored(place.applied, place.term, membership);
            handle.replace(Catalogue::decode(&blob).map_err(fatal)?, place.applied);
            schedule.set_size(blob.len());
        }
        let inner = Inner {
            progress: progress.clone(),
            durable: progress,
            schedule,
            is_checkpointing: false,
            started: false,
        };
        Ok(Arc::new(Self { handle, store: store.clone(), inner: Mutex::new(inner) }))
    }

    pub(crate) fn started(&self) {
        self.inner.lock().started = true;
    }

    pub(crate) fn progress(&self) -> Progress {
        self.inner.lock().progress.clone()
    }

    /// Returns the catalogue and the last entry that it includes.
    pub(crate) fn freeze(&self) -> (LogIndex, FrozenCatalogue) {
        let inner = self.inner.lock();
        (inner.progress.index(), self.handle.read().freeze())
    }

    pub(crate) fn durable(&self) -> Progress {
        self.inner.lock().durable.clone()
    }

    pub(crate) fn set_durable(&self, progress: Progress) {
        let mut inner = self.inner.lock();
        // A snapshot may have been installed while the checkpoint was written.
        if progress.index() >= inner.durable.index() {
            inner.durable = progress;
        }
    }

    pub(crate) fn schedule(&self) -> CheckpointSchedule {
        self.inner.lock().schedule
    }

    /// Whether the changes need a checkpoint before the next routine one, and none is running.
    pub(crate) fn is_checkpoint_due(&self) -> bool {
        let inner = self.inner.lock();
        !inner.is_checkpointing && inner.schedule.is_due()
    }

    /// Returns the state for a background checkpoint, unless it is unchanged or such a checkpoint is running.
    pub(crate) fn start_background_checkpoint(&self) -> Option<(Progress, FrozenCatalogue)> {
        let mut inner = self.inner.lock();
        if inner.is_checkpointing || inner.progress == inner.durable {
            return None;
        }
        inner.is_checkpointing = true;
        inner.schedule.clear_changes();
        Some((inner.progress.clone(), self.handle.read().freeze()))
    }

    /// Records that `progress` is durable, through a background checkpoint of `bytes` bytes or else through a later one.
    pub(crate) fn finish_background_checkpoint(&self, progress: Progress, bytes: Option<u64>) {
        self.set_durable(progress);
        let mut inner = self.inner.lock();
        inner.is_checkpointing = false;
        if let Some(bytes) = bytes {
            inner.schedule.set_size(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }

    /// Whether a background checkpoint is running.
    pub(crate) fn is_checkpointing(&self) -> bool {
        self.inner.lock().is_checkpointing
    }

    /// Encodes the catalogue, unless it is unchanged. Blocks the calling thread, but holds no lock meanwhile.
    pub(crate) fn checkpoint_part(&self) -> Option<(CheckpointPart, Progress)> {
        let (progress, frozen) = {
            let mut inner = self.inner.lock();
            if inner.progress == inner.durable {
                return None;
            }
            inner.schedule.clear_changes();
            (inner.progress.clone(), self.handle.read().freeze())
        };
        let bytes = frozen.encode();
        self.inner.lock().schedule.set_size(bytes.len());
        Some((part(&progress, bytes.into()), progress))
    }

    pub(crate) async fn apply<Strm>(&self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let mut inner = self.inner.lock();
            let response = match entry.payload.kind() {
                Kind::Blank => Response::Done,
                Kind::Membership => {
                    if let Some(membership) = openraft::entry::RaftPayload::get_membership(&entry.payload) {
                        inner.progress.membership =
                            crate::types::StoredMembership::new(Some(entry.log_id), membership);
                    }
                    Response::Done
                }
                Kind::Record => return Err(fatal(Malformed("a record in the metadata group"))),
                Kind::Command => {
                    let command = Command::decode(entry.payload.data()).map_err(undecodable)?;
                    Response::Outcome(self.handle.apply(&command, entry.payload.data()))
                }
                Kind::Commands => {
                    let commands = pending_commands::decode(entry.payload.data()).map_err(undecodable)?;
                    let outcomes =
                        commands.iter().map(|(command, encoded)| self.handle.apply(command, encoded));
                    Response::Outcomes(outcomes.collect())
                }
            };
            inner.schedule.on_entry(entry.payload.data().len(), changes_of(&response));
            inner.progress.applied = Some(entry.log_id);
            self.handle.set_applied(inner.progress.index());
            drop(inner);
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        let applied = self.inner.lock().progress.index();
        self.store.log(GroupId::METADATA).map_err(fatal)?.evict_applied(applied);
        Ok(())
    }

    pub(crate) async fn install(&self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let bytes = into_bytes(data)?;
        let size = bytes.len();
        let progress = Progress { applied: meta.last_log_id, membership: meta.last_membership.clone() };
        let (store, handle, index) = (self.store.clone(), self.handle.clone(), progress.index());
        let part = part(&progress, bytes.clone());
        let installed = blocking(move || -> Result<(), io::Error> {
            let catalogue = Catalogue::decode(&bytes).map_err(fatal)?;
            // The snapshot must be durable before it is installed, because openraft then immediately purges the
            // log up to the snapshot's index.
            store.checkpoint(vec![part]).map_err(fatal)?;
            handle.replace(catalogue, index);
            Ok(())
        });
        installed.await.map_err(io::Error::other)??;
        let mut inner = self.inner.lock();
        inner.schedule.clear_changes();
        inner.schedule.set_size(size);
        inner.progress = progress.clone();
        inner.durable = progress;
        Ok(())
    }

    pub(crate) async fn snapshot(&self) -> Result<Option<alias::SnapshotOf<Types, SnapshotData>>, io::Error> {
        let (meta, frozen) = {
            let inner = self.inner.lock();
            if !inner.started || inner.progress.applied.is_none() {
                return Ok(None);
            }
            (inner.progress.snapshot_meta(), self.handle.read().freeze())
        };
        let bytes = blocking(move || frozen.encode()).await.map_err(io::Error::other)?;
        let snapshot = SnapshotData::InMemory(Box::new(bytes.into()));
        Ok(Some(alias::SnapshotOf::<Types, SnapshotData> { meta, snapshot }))
    }
}

/// A node must not skip a command, because a newer release may have applied it.
fn undecodable(error: DecodeError) -> io::Error {
    io::Error::other(format!(
        "failed to decode a change of the catalogue: {error}; upgrade this node to the newest release, or follow \
         \"An invalid catalogue entry\" in docs/recovery/runbook.md"
    ))
}

/// Returns the number of commands in an entry, plus the number of queues that they deleted.
fn changes_of(response: &Response) -> usize {
    let outcomes = match response {
        Response::Outcome(outcome) => std::slice::from_ref(outcome),
        Response::Outcomes(outcomes) => outcomes,
        Response::Done => return 1,
    };
    outcomes.len() + outcomes.iter().flatten().map(|applied| applied.deleted_queues.len()).sum::<usize>()
}

/// Builds the catalogue's contribution to a checkpoint.
pub(crate) fn part(progress: &Progress, bytes: Bytes) -> CheckpointPart {
    let raft_meta = wire::encode_stored_membership(&progress.membership);
    CheckpointPart::blob(GroupId::METADATA, progress.index(), progress.term(), raft_meta, BLOB, bytes)
}

#[cfg(test)]
mod tests {
    use warren_store::{LogEntry, StoreOptions};
    use warren_types::{NodeId, Term};

    use super::*;
    use crate::types::{Entry, Payload, log_id};

    #[tokio::test]
    async fn a_newer_command_stops_the_node_with_its_version_and_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), StoreOptions::default()).unwrap();
        let machine = CatalogueMachine::recover(&store, CatalogueHandle::new()).unwrap();
        let newer = Bytes::from_static(&[8, 99]);
        let batch = pending_commands::encode(std::slice::from_ref(&newer));
        for (kind, data) in [(Kind::Command, newer), (Kind::Commands, batch)] {
            let entry =
                Entry { log_id: log_id(1, 0), payload: Payload::from_parts(kind.number(), data).unwrap() };
            let error =
                machine.apply(futures_util::stream::iter([Ok((entry, None))])).await.unwrap_err().to_string();
            assert!(error.contains("has format version 99") && error.contains("runbook"), "{error}");
        }
        assert_eq!(machine.progress().applied, None);
    }

    #[tokio::test]
    async fn applied_entries_leave_the_log_cache() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), StoreOptions::default()).unwrap();
        let machine = CatalogueMachine::recover(&store, CatalogueHandle::new()).unwrap();
        let (log, kind) = (store.log(GroupId::METADATA).unwrap(), Kind::Blank.number());
        let entry = |index| LogEntry {
            index: LogIndex(index),
            term: Term(1),
            node: NodeId(0),
            kind,
            payload: vec![0; 1024].into(),
        };
        let (done, written) = tokio::sync::oneshot::channel();
        log.append((1..=1024).map(entry).collect(), Box::new(move |result| drop(done.send(result))));
        written.await.unwrap().unwrap();
        assert!(log.tail_bytes() > 1 << 20);

        let last =
            Entry { log_id: log_id(1, 1023), payload: Payload::from_parts(kind, Bytes::new()).unwrap() };
        machine.apply(futures_util::stream::iter([Ok((last, None))])).await.unwrap();
        assert!(log.tail_bytes() < 300 << 10, "{} bytes", log.tail_bytes());
    }
}
