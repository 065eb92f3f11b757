//! Streams a whole replica in chunks to a follower that needs purged entries, and installs it
//! there.
//!
//! The stream is a sequence of items: a header, the queues, runs, history pages and sessions, the messages that the
//! receiver lacks, the streams, and an end marker. It is split into chunks regardless of item boundaries, and each chunk has a number
//! and a checksum. The receiver writes the items under a new key generation, and switches to it
//! atomically at the end. Until then, and after a crash, the old state stays in effect.

mod chunks;
mod install;
mod kept;
mod queues;
mod salvaged;
mod streams;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes;
use warren_types::{GroupId, LogIndex, QueueId, Term};

use self::chunks::{ChunkWriter, HEADER, SIDE_LANES};
use self::queues::{QueuesPart, StoredValues};
use self::streams::{FrozenEntries, StreamsPart};
use crate::bodies::BodyIndex;
use crate::db::keys::KeySpace;
use crate::db::rocks::{Db, scan};
use crate::replica::segment_store::{HeldRange, SegmentStore};
use crate::replica::state::Inner;
use crate::shard::{LiveSet, ShardState};
use crate::{Failure, StoreError, simulated};

pub(super) use self::chunks::StopReason;
pub use self::install::SnapshotWriter;
pub use self::salvaged::LostMessages;

/// Capacity of the channel for the message store's values in a simulation, which has no threads and must buffer all.
const SIMULATED_BATCHES: usize = 1 << 12;
/// The size of one batch of those values.
const BATCH_BYTES: usize = 1 << 20;

/// A snapshot's metadata: the last entry that it includes, and the Raft metadata at that entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last applied entry.
    pub applied: LogIndex,
    /// The term of the last applied entry.
    pub term: Term,
    /// Raft metadata that `warren-raft` stores with the state.
    pub raft_meta: Bytes,
}

/// A snapshot's chunks, each at most 1 MiB, read on demand. Dropping the reader ends its thread.
pub struct SnapshotReader {
    meta: SnapshotMeta,
    /// `None` after the last chunk or an error.
    part: Option<Part>,
    /// What the receiver has of each stream.
    held: BTreeMap<QueueId, HeldRange>,
    failure: Failure,
}

enum Part {
    Queues(Box<QueuesPart>),
    Streams(Box<StreamsPart>),
}

impl SnapshotReader {
    pub(crate) fn start(replica: &Arc<Inner>) -> Result<Self, StoreError> {
        let (started, start) = sync_channel(1);
        let (replica, failure) = (Arc::clone(replica), replica.log.failure().clone());
        if simulated::is_on() {
            read_message_store(&replica, &started, SIMULATED_BATCHES);
        } else {
            // A RocksDB snapshot borrows its database, so it must live on a thread's stack.
            std::thread::Builder::new()
                .name(format!("snapshot-{}", replica.shard))
                .spawn(move || read_message_store(&replica, &started, 1))
                .map_err(|error| StoreError::Disk { what: "start a thread", reason: error.to_string() })?;
        }
        let started = start.recv().map_err(|_| StoreError::Snapshot("the reader thread exited early"))?;
        let (meta, queues) = failure.record_read_result(started)?;
        Ok(Self { meta, part: Some(Part::Queues(queues)), held: BTreeMap::new(), failure })
    }

    /// Returns the messages that the snapshot has, so that the receiver can free the others first. Call it before
    /// reading the first chunk.
    #[must_use]
    pub fn live_set(&self) -> Option<LiveSet> {
        match self.part.as_ref()? {
            Part::Queues(queues) => Some(queues.live_set()),
            Part::Streams(_) => None,
        }
    }

    /// Leaves out the bodies of the log entries that the receiver has, according to its
    /// [`Store::held_entries`](crate::Store::held_entries). Call it before reading the first chunk.
    pub fn omit_entries(&mut self, held: &[(u64, u64)]) {
        if let Some(Part::Queues(queues)) = &mut self.part {
            queues.omit(held);
        }
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, StopReason> {
        let mut streams = match self.part.take() {
            None => return Ok(None),
            Some(Part::Streams(streams)) => streams,
            Some(Part::Queues(mut queues)) => match queues.next_chunk()? {
                Some(chunk) => {
                    self.part = Some(Part::Queues(queues));
                    return Ok(Some(chunk));
                }
                None => Box::new(queues.into_streams()),
            },
        };
        let chunk = streams.next_chunk(&self.held)?;
        self.part = chunk.is_some().then_some(Part::Streams(streams));
        Ok(chunk)
    }

    /// Leaves out the messages of streams that the receiver has, according to its
    /// [`Replica::held_ranges`](crate::Replica::held_ranges). Call it before reading the first chunk.
    pub fn omit(&mut self, held: BTreeMap<QueueId, HeldRange>) {
        self.held = held;
    }

    /// Returns the snapshot's metadata.
    #[must_use]
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<Bytes, StoreError>;

    /// Returns the next chunk, blocking until it has been read. The iterator ends after an error.
    fn next(&mut self) -> Option<Self::Item> {
        match self.next_chunk() {
            Ok(chunk) => chunk.map(Ok),
            Err(StopReason::Error(error)) => Some(self.failure.record_read_result(Err(error))),
            Err(StopReason::Dropped) => None,
        }
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("meta", &self.meta).finish_non_exhaustive()
    }
}

/// A point-in-time view of a replica.
pub(super) struct FrozenReplica<'a> {
    pub(super) replica: &'a Inner,
    pub(super) state: ShardState,
    pub(super) segments: SegmentStore,
    pub(super) bodies: BodyIndex,
    pub(super) space: KeySpace,
    /// The highest log index whose bodies have left the log.
    pub(super) moved: u64,
    pub(super) disk: rocksdb::SnapshotWithThreadMode<'a, Db>,
    pub(super) entries: FrozenEntries,
}

type Started = Result<(SnapshotMeta, Box<QueuesPart>), StoreError>;

/// Freezes the replica, and passes on its values in the message store until the reader is dropped.
fn read_message_store(replica: &Inner, started: &SyncSender<Started>, capacity: usize) {
    // A send fails if the reader is gone, which is harmless.
    let (frozen, meta) = match freeze(replica) {
        Ok(frozen) => frozen,
        Err(error) => return started.send(Err(error)).unwrap_or_default(),
    };
    let FrozenReplica { replica, state, segments, bodies, space, moved, disk, entries } = frozen;
    let (out, values) = sync_channel(capacity);
    let mut chunks = ChunkWriter::default();
    if let Err(StopReason::Error(error)) = send_header(&meta, &state, &mut chunks) {
        return started.send(Err(error)).unwrap_or_default();
    }
    let source =
        queues::Source { state, segments, bodies, space, moved, entries, packs: replica.files.is_enabled() };
    started.send(Ok((meta, Box::new(QueuesPart::new(chunks, source, values))))).unwrap_or_default();
    let read = |kind: u8| {
        let options = scan(space.kind(kind), space.kind(kind + 1));
        let mut stored = disk.raw_iterator_cf_opt(&replica.rocks.state()?, options);
        stored.seek_to_first();
        while stored.valid() {
            let (mut batch, mut bytes) = (StoredValues::new(), 0);
            while let Some((key, sealed)) = stored.item().filter(|_| bytes < BATCH_BYTES) {
                bytes += key.len() + sealed.len();
                batch.push((key.to_vec(), sealed.to_vec()));
                stored.next();
            }
            out.send(Ok(Some(batch))).map_err(|_| StopReason::Dropped)?;
        }
        Ok(stored.status().map_err(StoreError::disk("read the state"))?)
    };
    match read(b'M').and_then(|()| read(b'S')) {
        Ok(()) => out.send(Ok(None)).unwrap_or_default(),
        Err(StopReason::Error(error)) => out.send(Err(error)).unwrap_or_default(),
        Err(StopReason::Dropped) => {}
    }
}

pub(super) fn freeze(replica: &Inner) -> Result<(FrozenReplica<'_>, SnapshotMeta), StoreError> {
    let locked = replica.locked.lock();
    // Read the tail before the on-disk log. Any entry evicted from the tail by then is already on disk.
    let tail = replica.log.tail_entries(locked.state.applied());
    let frozen = FrozenReplica {
        replica,
        state: locked.state.clone(),
        segments: locked.segments.clone(),
        bodies: locked.bodies.clone(),
        space: locked.space,
        moved: locked.written,
        disk: replica.rocks.db().snapshot(),
        entries: FrozenEntries {
            group: GroupId::from(replica.shard),
            log: replica.log.freeze(LogIndex(locked.written))?,
            tail: tail.into_iter().map(|entry| (entry.index.0, entry)).collect(),
        },
    };
    let meta = SnapshotMeta {
        applied: locked.state.applied(),
        term: locked.state.applied_term(),
        raft_meta: locked.raft_meta.clone(),
    };
    Ok((frozen, meta))
}

fn send_header(meta: &SnapshotMeta, state: &ShardState, chunks: &mut ChunkWriter) -> Result<(), StopReason> {
    let mut header = Vec::with_capacity(16 + meta.raft_meta.len());
    header.extend_from_slice(&meta.applied.0.to_le_bytes());
    header.extend_from_slice(&meta.term.0.to_le_bytes());
    header.extend_from_slice(&meta.raft_meta);
    chunks.item(HEADER, &[], &header)?;
    if state.has_side_lanes() {
        chunks.item(SIDE_LANES, &[], &[])?;
    }
    Ok(())
}

impl FrozenReplica<'_> {
    /// Returns whether an entry's bodies are in the message store.
    pub(super) fn is_stored(&self, entry: u64) -> bool {
        self.bodies.is_stored(entry, self.moved)
    }
}
