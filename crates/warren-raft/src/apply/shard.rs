//! A shard's state machine: applies records to the replica's state, and on the leader passes each applied
//! record to the host of the shard's queues.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::alias;
use openraft::entry::RaftPayload;
use openraft::storage::EntryResponder;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use warren_proto::shard::{AppliedRecord, OpeningState};
use warren_store::simulation::{self, InjectedBug};
use warren_store::{CheckpointPart, Replica, StoreError};
use warren_types::LogIndex;

use crate::apply::fatal;
use crate::apply::progress::Progress;
use crate::blocking;
use crate::replication::wire::{self, Malformed};
use crate::storage::snapshot::SnapshotData;
use crate::types::{Entry, Kind, Response, SnapshotMeta, StoredMembership, Types, store_index};

/// Maximum number of applied records sent to the host in one batch.
const FEED_BATCH_RECORDS: usize = 64;

/// The channel that passes applied records to the host while this node is the leader.
#[derive(Clone)]
pub(crate) struct Feed {
    pub(crate) records: mpsc::Sender<Vec<AppliedRecord>>,
    /// Cancelled when this node stops being the leader and the records are no longer needed.
    pub(crate) cancel: CancellationToken,
}

/// A pending request to open the shard. It completes once all entries of earlier terms have been applied.
struct OpenRequest {
    term: u64,
    after: LogIndex,
    feed: Feed,
    ready: oneshot::Sender<OpeningState>,
}

/// A shard's state machine.
pub(crate) struct ShardMachine {
    replica: Replica,
    inner: Mutex<Inner>,
}

struct Inner {
    progress: Progress,
    durable: Progress,
    opening: Option<OpenRequest>,
    feed: Option<Feed>,
    /// Whether openraft has finished starting. Until then, it must not see a snapshot that is newer than the
    /// applied entries.
    started: bool,
    /// The error of a record that failed to apply.
    record_error: Option<StoreError>,
}

impl ShardMachine {
    /// Restores the replica from its last checkpoint.
    ///
    /// # Errors
    /// Fails if the Raft metadata in the checkpoint is corrupt.
    pub(crate) fn recover(replica: Replica) -> Result<Arc<Self>, io::Error> {
        let (index, term) = replica.applied();
        let membership = wire::decode_stored_membership(replica.raft_meta()).map_err(fatal)?;
        let progress = Progress::stored(index, term, membership);
        let inner = Inner {
            progress: progress.clone(),
            durable: progress,
            opening: None,
            feed: None,
            started: false,
            record_error: None,
        };
        Ok(Arc::new(Self { replica, inner: Mutex::new(inner) }))
    }

    pub(crate) fn started(&self) {
        self.inner.lock().started = true;
    }

    pub(crate) fn record_error(&self) -> Option<StoreError> {
        self.inner.lock().record_error.clone()
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    pub(crate) fn progress(&self) -> Progress {
        self.inner.lock().progress.clone()
    }

    pub(crate) fn durable(&self) -> Progress {
        self.inner.lock().durable.clone()
    }

    pub(crate) fn set_durable(&self, progress: Progress) {
        self.inner.lock().durable = progress;
    }

    pub(crate) fn checkpoint_part(
        &self,
        purge_up_to: LogIndex,
        budget: &mut usize,
    ) -> Result<Option<(CheckpointPart, Progress)>, StoreError> {
        let progress = self.progress();
        let has_nothing_to_move = purge_up_to.min(progress.index()) <= self.replica.moved();
        if progress.index() == self.durable().index()
            && has_nothing_to_move
            && !self.replica.has_changed_queues()
            && !self.replica.has_sparse_files()
        {
            return Ok(None);
        }
        // The checkpoint may cover more than `progress`, which was read earlier. Reporting less than what is
        // durable is safe.
        let part = self.replica.checkpoint_part(purge_up_to, budget)?;
        Ok(Some((part, progress)))
    }

    /// Opens the shard once an entry of `term` with an index of at least `after` has been applied. The
    /// returned channel receives the state as of that entry, and every later record is sent to `feed`.
    pub(crate) fn open(&self, term: u64, after: LogIndex, feed: Feed) -> oneshot::Receiver<OpeningState> {
        let (ready, opened) = oneshot::channel();
        let mut inner = self.inner.lock();
        inner.feed = None;
        inner.opening = Some(OpenRequest { term, after, feed, ready });
        self.try_open(&mut inner);
        opened
    }

    /// Undoes [`ShardMachine::open`].
    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.opening = None;
        inner.feed = None;
    }

    fn try_open(&self, inner: &mut Inner) {
        let (term, index) = (inner.progress.term().0, inner.progress.index());
        let is_ready = |opening: &mut OpenRequest| {
            (opening.term == term && index >= opening.after)
                || simulation::is_bug_injected(InjectedBug::ServeEarly)
        };
        if let Some(opening) = inner.opening.take_if(is_ready) {
            let OpenRequest { feed, ready, .. } = opening;
            // Sending fails if the leadership was lost meanwhile.
            if ready.send(self.replica.opening_state()).is_ok() {
                inner.feed = Some(feed);
            }
        }
    }

    pub(crate) async fn apply<Strm>(&self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        let mut batch: Vec<AppliedRecord> = Vec::new();
        let mut target: Option<Feed> = None;
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            {
                let mut inner = self.inner.lock();
                let applied = self.apply_one(&mut inner, &entry)?;
                if let (Some(applied), Some(feed)) = (applied, &inner.feed) {
                    let same = target.as_ref().is_some_and(|to| to.records.same_channel(&feed.records));
                    if !same {
                        // The remaining records are for an earlier consumer, which is gone.
                        batch.clear();
                        target = Some(feed.clone());
                    }
                    batch.push(applied);
                }
                self.try_open(&mut inner);
            }
            if let Some(responder) = responder {
                responder.send(Response::Done);
            }
            if batch.len() >= FEED_BATCH_RECORDS {
                self.send_batch(target.as_ref(), &mut batch).await;
            }
        }
        self.send_batch(target.as_ref(), &mut batch).await;
        Ok(())
    }

    /// Sends the batch to the consumer, waiting if the channel is full. A slow consumer delays only this
    /// group.
    async fn send_batch(&self, target: Option<&Feed>, batch: &mut Vec<AppliedRecord>) {
        let records = std::mem::take(batch);
        let Some(feed) = target.filter(|_| !records.is_empty()) else { return };
        tokio::select! {
            sent = feed.records.send(records) => {
                if sent.is_err() {
                    feed.cancel.cancel();
                }
            }
            () = feed.cancel.cancelled() => {}
        }
    }

    fn apply_one(&self, inner: &mut Inner, entry: &Entry) -> Result<Option<AppliedRecord>, io::Error> {
        let (index, term) = (store_index(entry.log_id.index), *entry.log_id.leader_id);
        let stored_term = warren_types::Term(term);
        let mut applied = None;
        match entry.payload.kind() {
            Kind::Blank => self.replica.set_applied(index, stored_term).map_err(fatal)?,
            Kind::Membership => {
                let Some(membership) = entry.payload.get_membership() else {
                    return Err(fatal(Malformed("membership")));
                };
                let membership = StoredMembership::new(Some(entry.log_id), membership);
                let meta = wire::encode_stored_membership(&membership);
                self.replica.set_applied_with(index, stored_term, meta).map_err(fatal)?;
                inner.progress.membership = membership;
            }
            Kind::Record => {
                let record = entry.payload.data().clone();
                let result = self.replica.apply(index, stored_term, record);
                applied = Some(
                    result.inspect_err(|error| inner.record_error = Some(error.clone())).map_err(fatal)?,
                );
            }
            Kind::Command | Kind::Commands => return Err(fatal(Malformed("a command in a shard"))),
        }
        inner.progress.applied = Some(entry.log_id);
        Ok(applied)
    }

    pub(crate) async fn install(&self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        let SnapshotData::Incoming(incoming) = data else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "unexpected snapshot type for this group",
            ));
        };
        let installed = blocking(move || incoming.finish()).await;
        let installed = installed.map_err(io::Error::other)?.map_err(fatal)?;
        let membership = wire::decode_stored_membership(installed.raft_meta).map_err(fatal)?;
        let progress = Progress::stored(installed.applied, installed.term, membership);
        if progress.applied != meta.last_log_id {
            return Err(fatal(Malformed("index of a snapshot")));
        }
        let mut inner = self.inner.lock();
        inner.progress = progress.clone();
        inner.durable = progress;
        // Only followers install snapshots, so this node is no longer the leader.
        inner.feed = None;
        inner.opening = None;
        Ok(())
    }

    pub(crate) async fn snapshot(&self) -> Result<Option<alias::SnapshotOf<Types, SnapshotData>>, io::Error> {
        let inner = self.inner.lock();
        if !inner.started || inner.progress.applied.is_none() {
            return Ok(None);
        }
        let meta = inner.progress.snapshot_meta();
        // The lock ensures that the snapshot and `meta` describe the same entry.
        let reader = self.replica.snapshot().map_err(fatal)?;
        Ok(Some(alias::SnapshotOf::<Types, SnapshotData> {
            meta,
            snapshot: SnapshotData::Outgoing(Box::new(reader)),
        }))
    }
}
