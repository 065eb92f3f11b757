//! Streams a whole replica in chunks to a follower that needs purged entries, and installs it
//! there.
//!
//! The stream is a sequence of items: a header, the queues, runs and sessions, the messages, the
//! streams, and an end marker. It is split into chunks regardless of item boundaries, and each chunk has a number
//! and a checksum. The receiver writes the items under a new key generation, and switches to it
//! atomically at the end. Until then, and after a crash, the old state stays in effect.

mod install;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use bytes::{BufMut, Bytes, BytesMut};
use warren_proto::shard::EnqueuedMessage;
use warren_types::{GroupId, LogIndex, QueueId, Term};

use crate::db::keys::{self, KeySpace};
use crate::db::rocks::scan;
use crate::db::{checksum, values};
use crate::replica::body::{self, Body};
use crate::replica::segment_store::values::{encode_references, encode_stream};
use crate::replica::segment_store::{SegmentStore, frames_of};
use crate::replica::state::Inner;
use crate::segments::{Frame, Seek};
use crate::shard::{Change, ShardState, Stream};
use crate::wal::FrozenLog;
use crate::{LogEntry, StoreError, simulated};

pub use self::install::SnapshotWriter;

/// The version of the stream format.
const VERSION: u8 = 1;

/// Maximum size of a chunk's payload. With its header, a chunk is at most 1 MiB.
const CHUNK_BYTES: usize = (1 << 20) - CHUNK_HEADER_BYTES;

/// Size of a chunk's header: version, number and checksum.
const CHUNK_HEADER_BYTES: usize = 9;

const HEADER: u8 = b'H';
const END: u8 = b'E';
/// A frame of the stream whose state came last.
const FRAME: u8 = b'F';
/// Capacity of the chunk channel in a simulation, which has no threads and must buffer the whole snapshot.
const SIMULATED_CHUNKS: usize = 1 << 12;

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
    chunks: Receiver<Result<Bytes, StoreError>>,
}

impl SnapshotReader {
    pub(crate) fn start(replica: &Arc<Inner>) -> Result<Self, StoreError> {
        let (meta_sender, meta) = sync_channel(1);
        let replica = Arc::clone(replica);
        let chunks = if simulated::is_on() {
            let (out, chunks) = sync_channel(SIMULATED_CHUNKS);
            stream(&replica, &meta_sender, &out);
            chunks
        } else {
            let (out, chunks) = sync_channel(1);
            // A RocksDB snapshot borrows its database, so it must live on a thread's stack.
            std::thread::Builder::new()
                .name(format!("snapshot-{}", replica.shard))
                .spawn(move || stream(&replica, &meta_sender, &out))
                .map_err(|error| StoreError::Disk { what: "start a thread", reason: error.to_string() })?;
            chunks
        };
        let meta = meta.recv().map_err(|_| StoreError::Snapshot("the reader thread exited early"))??;
        Ok(Self { meta, chunks })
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
        self.chunks.recv().ok()
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").field("meta", &self.meta).finish_non_exhaustive()
    }
}

/// The reason why a snapshot stream stopped early.
enum StopReason {
    /// The reader was dropped.
    Dropped,
    Error(StoreError),
}

impl From<StoreError> for StopReason {
    fn from(error: StoreError) -> Self {
        Self::Error(error)
    }
}

/// A point-in-time view of a replica.
struct FrozenReplica<'a> {
    replica: &'a Inner,
    state: ShardState,
    segments: SegmentStore,
    space: KeySpace,
    /// The highest log index whose bodies have been moved to the message store.
    moved: u64,
    disk: rocksdb::SnapshotWithThreadMode<'a, rocksdb::DB>,
    /// Entries on disk.
    log: FrozenLog,
    /// Entries that may not be on disk yet.
    tail: BTreeMap<u64, LogEntry>,
}

fn stream(
    replica: &Inner,
    meta_sender: &SyncSender<Result<SnapshotMeta, StoreError>>,
    out: &SyncSender<Result<Bytes, StoreError>>,
) {
    let (frozen, meta) = match freeze(replica) {
        Ok(frozen) => frozen,
        Err(error) => {
            // The send fails if the caller is gone, which is harmless.
            meta_sender.send(replica.log.failure().record_read_result(Err(error))).unwrap_or_default();
            return;
        }
    };
    if meta_sender.send(Ok(meta.clone())).is_err() {
        return;
    }
    let mut chunks = ChunkWriter { out, buffer: BytesMut::with_capacity(CHUNK_BYTES), number: 0, items: 0 };
    match frozen.send(&meta, &mut chunks) {
        Ok(()) | Err(StopReason::Dropped) => {}
        // The send fails if the reader is gone, which is harmless.
        Err(StopReason::Error(error)) => {
            out.send(replica.log.failure().record_read_result(Err(error))).unwrap_or_default()
        }
    }
}

fn freeze(replica: &Inner) -> Result<(FrozenReplica<'_>, SnapshotMeta), StoreError> {
    let locked = replica.locked.lock();
    // Read the tail before the on-disk log. Any entry evicted from the tail by then is already on disk.
    let tail = replica.log.tail_entries(locked.state.applied());
    let frozen = FrozenReplica {
        replica,
        state: locked.state.clone(),
        segments: locked.segments.clone(),
        space: locked.space,
        moved: locked.written,
        disk: replica.rocks.db().snapshot(),
        log: replica.log.freeze(LogIndex(locked.written))?,
        tail: tail.into_iter().map(|entry| (entry.index.0, entry)).collect(),
    };
    let meta = SnapshotMeta {
        applied: locked.state.applied(),
        term: locked.state.applied_term(),
        raft_meta: locked.raft_meta.clone(),
    };
    Ok((frozen, meta))
}

impl FrozenReplica<'_> {
    fn send(&self, meta: &SnapshotMeta, chunks: &mut ChunkWriter<'_>) -> Result<(), StopReason> {
        let mut header = Vec::with_capacity(16 + meta.raft_meta.len());
        header.extend_from_slice(&meta.applied.0.to_le_bytes());
        header.extend_from_slice(&meta.term.0.to_le_bytes());
        header.extend_from_slice(&meta.raft_meta);
        chunks.item(HEADER, &[], &header)?;
        for change in self.state.as_changes() {
            self.send_state(&change, chunks)?;
        }
        self.send_moved(b'M', chunks)?;
        self.send_moved(b'S', chunks)?;
        self.send_unmoved(chunks)?;
        for (queue, stream) in &self.state.streams {
            self.send_stream(*queue, stream, chunks)?;
        }
        let items = chunks.items;
        chunks.item(END, &[], &items.to_le_bytes())?;
        chunks.flush()
    }

    fn send_state(&self, change: &Change, chunks: &mut ChunkWriter<'_>) -> Result<(), StopReason> {
        match change {
            Change::PutQueue { queue, meta } => {
                chunks.key_value(&self.space.queue(*queue), &values::encode_queue(*meta))
            }
            Change::PutRun { queue, run, settled, counts } => chunks
                .key_value(&self.space.run(*queue, run.first), &values::encode_run(run, settled, counts)),
            Change::PutSession { session, last_seq, refused } => {
                let value = values::encode_session(*last_seq, refused);
                chunks.key_value(&self.space.session(*session), &value)
            }
            // A full state contains no deletions.
            Change::DropQueue { .. }
            | Change::DeleteRuns { .. }
            | Change::FreeMessages { .. }
            | Change::FreeEntry { .. }
            | Change::DeleteSession { .. } => Ok(()),
        }
    }

    /// Sends the live values of one kind from the message store.
    fn send_moved(&self, kind: u8, chunks: &mut ChunkWriter<'_>) -> Result<(), StopReason> {
        let family = self.replica.rocks.state()?;
        let options = scan(self.space.kind(kind), self.space.kind(kind + 1));
        let mut stored = self.disk.raw_iterator_cf_opt(family, options);
        stored.seek_to_first();
        while let Some((key, sealed)) = stored.item() {
            if self.is_needed(kind, key) {
                let group = GroupId::from(self.space.shard);
                let value = checksum::unseal(key, sealed)
                    .ok_or(StoreError::CorruptState { group, what: "a message" })?;
                chunks.key_value(key, value)?;
            }
            stored.next();
        }
        Ok(stored.status().map_err(StoreError::disk("read the state"))?)
    }

    fn is_needed(&self, kind: u8, key: &[u8]) -> bool {
        let (Some(first), Some(last)) = (keys::first_number(key), keys::last_number(key)) else {
            return false;
        };
        match kind {
            b'M' => self.state.entry_of(QueueId(first), last).is_some_and(|entry| entry <= self.moved),
            _ => first <= self.moved && self.state.has_shared_bodies(first),
        }
    }

    /// Sends the messages that are still in the log.
    fn send_unmoved(&self, chunks: &mut ChunkWriter<'_>) -> Result<(), StopReason> {
        for unmoved in self.state.entries_after(self.moved) {
            let messages = self.messages_of(unmoved.entry)?;
            let live = body::live(&self.state, &unmoved, &messages);
            body::bodies(unmoved.entry, &live, &messages, |body| match body {
                Body::Message { queue, position, value } => {
                    chunks.key_value(&self.space.message(queue, position), &value)
                }
                Body::Shared { entry, ordinal, value } => {
                    chunks.key_value(&self.space.shared(entry, ordinal), &value)
                }
            })?;
        }
        Ok(())
    }

    /// Sends a stream's state and then its frames. The receiver divides them into segments of its own.
    fn send_stream(
        &self,
        queue: QueueId,
        stream: &Stream,
        chunks: &mut ChunkWriter<'_>,
    ) -> Result<(), StopReason> {
        chunks.key_value(&self.space.stream(queue), &encode_stream(&stream.meta, &[], std::iter::empty()))?;
        chunks.key_value(&self.space.references(queue), &encode_references(stream))?;
        let mut next = stream.first();
        for segment in self.segments.of(queue) {
            while next < segment.end {
                let frames = segment.read(Seek::Position(next), usize::MAX, CHUNK_BYTES)?;
                next = frames.last().map_or(segment.end, Frame::end);
                frames.iter().try_for_each(|frame| chunks.frame(frame))?;
            }
        }
        let logged: Vec<_> = stream.logged.iter().filter(|run| run.end > next).collect();
        for runs in logged.chunk_by(|a, b| a.entry == b.entry) {
            let Some(first) = runs.first() else { continue };
            let messages = self.messages_of(first.entry)?;
            runs.iter()
                .flat_map(|run| frames_of(**run, &messages))
                .try_for_each(|frame| chunks.frame(&frame))?;
        }
        Ok(())
    }

    fn messages_of(&self, index: u64) -> Result<Vec<EnqueuedMessage>, StoreError> {
        let entry = match self.tail.get(&index) {
            Some(entry) => entry.clone(),
            None => self.log.read(index)?,
        };
        body::messages(GroupId::from(self.space.shard), entry)
    }
}

/// Splits items into chunks.
struct ChunkWriter<'a> {
    out: &'a SyncSender<Result<Bytes, StoreError>>,
    buffer: BytesMut,
    number: u32,
    items: u64,
}

impl ChunkWriter<'_> {
    /// Adds a state item, given its RocksDB key and value. The key's shard and generation prefix is stripped,
    /// and the next byte becomes the item's kind.
    fn key_value(&mut self, key: &[u8], value: &[u8]) -> Result<(), StopReason> {
        let within = key.get(8..).unwrap_or_default();
        let (kind, rest) = within.split_first().ok_or(StoreError::Snapshot("a key is empty"))?;
        self.item(*kind, rest, value)
    }

    fn frame(&mut self, frame: &Frame) -> Result<(), StopReason> {
        let mut value = Vec::new();
        frame.encode_head(&mut value);
        value.extend_from_slice(&frame.message.body);
        self.item(FRAME, &[], &value)
    }

    /// Adds an item, encoded as length, kind, key length, key and value.
    fn item(&mut self, kind: u8, key: &[u8], value: &[u8]) -> Result<(), StopReason> {
        self.items += 1;
        let mut head = Vec::with_capacity(6 + key.len());
        let length = u32::try_from(2 + key.len() + value.len())
            .map_err(|_| StoreError::Snapshot("a message exceeds 4 GiB"))?;
        head.extend_from_slice(&length.to_le_bytes());
        head.push(kind);
        head.push(u8::try_from(key.len()).map_err(|_| StoreError::Snapshot("a key is too long"))?);
        head.extend_from_slice(key);
        self.bytes(&head)?;
        self.bytes(value)
    }

    fn bytes(&mut self, mut bytes: &[u8]) -> Result<(), StopReason> {
        while !bytes.is_empty() {
            let room = CHUNK_BYTES - self.buffer.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == CHUNK_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StopReason> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut chunk = BytesMut::with_capacity(CHUNK_HEADER_BYTES + self.buffer.len());
        chunk.put_u8(VERSION);
        chunk.put_u32_le(self.number);
        chunk.put_u32_le(chunk_checksum(self.number, &self.buffer));
        chunk.extend_from_slice(&self.buffer);
        self.number += 1;
        self.buffer.clear();
        self.out.send(Ok(chunk.freeze())).map_err(|_| StopReason::Dropped)
    }
}

fn chunk_checksum(number: u32, payload: &[u8]) -> u32 {
    checksum::crc(&[&[VERSION], &number.to_le_bytes(), payload])
}
