//! The in-memory state of a shard's replica, and its recovery from disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;

use bytes::Bytes;
use warren_proto::history::Page;
use warren_proto::shard::{EnqueuedMessage, Import, Op, Record};
use warren_types::{GroupId, LogIndex, QueueId, ShardId};

use crate::bodies::{BodyFiles, BodyIndex, BodyReader, Extent, ExtentChanges, FiledEntry};
use crate::db::checksum;
use crate::db::keys::{self, KeySpace};
use crate::db::rocks::{Rocks, scan};
use crate::db::values::{self, Progress};
use crate::lock::{Rank, RankedMutex};
use crate::replica::body;
use crate::replica::held::Held;
use crate::replica::segment_store::{Flush, SegmentStore};
use crate::segments::{Appender, Segment, SegmentDirectory};
use crate::shard::{Restore, ShardState};
use crate::{GroupLog, StoreError};

/// A log index, and the number of the body file that the entry was read from. A copy in a newer file lacks messages
/// that an older read may still expect.
type CacheKey = (u64, Option<u64>);

pub(crate) struct Inner {
    pub(crate) shard: ShardId,
    pub(crate) rocks: Arc<Rocks>,
    pub(crate) log: GroupLog,
    pub(crate) locked: RankedMutex<LockedState>,
    /// A cache of the most recently decoded log entry's messages. Reading a queue in order needs the same
    /// entry repeatedly.
    pub(crate) decoded: RankedMutex<Option<(CacheKey, Arc<Vec<EnqueuedMessage>>)>>,
    /// The last key generation that was allocated for an incoming snapshot.
    pub(crate) generations: AtomicU32,
    /// The store-wide lock that serializes checkpoints and snapshot installations.
    pub(crate) checkpoint: Arc<RankedMutex<()>>,
    pub(crate) directory: SegmentDirectory,
    pub(crate) files: Arc<BodyFiles>,
    /// The intact messages of a corrupt store that this one replaces, until a snapshot is installed.
    pub(crate) donated: RankedMutex<Option<Arc<Held>>>,
    /// The number of snapshots since the last installed one that left out messages which this replica lacked.
    pub(crate) mismatches: AtomicU32,
    /// The readers that wait for a stream's next message.
    pub(crate) watchers: RankedMutex<BTreeMap<(QueueId, u64), Waker>>,
}

pub(crate) struct LockedState {
    pub(crate) state: ShardState,
    pub(crate) segments: SegmentStore,
    /// The extents that the last completed checkpoint lists.
    pub(crate) bodies: BodyIndex,
    /// The extents that the next checkpoint must compact.
    pub(crate) sparse: Vec<Arc<Extent>>,
    pub(crate) space: KeySpace,
    pub(crate) raft_meta: Bytes,
    /// The last entry covered by a completed checkpoint.
    pub(crate) durable: LogIndex,
    /// The highest log index whose bodies can be read from body files or the message store.
    pub(crate) written: u64,
    /// Whether a checkpoint part has been created but not yet written.
    pub(crate) outstanding: bool,
}

impl Inner {
    /// Recovers the replica from the last checkpoint.
    pub(crate) fn open(
        shard: ShardId,
        rocks: Arc<Rocks>,
        log: GroupLog,
        checkpoint: Arc<RankedMutex<()>>,
        files: Arc<BodyFiles>,
    ) -> Result<Self, StoreError> {
        let progress = read_progress(&rocks, GroupId::from(shard))?.unwrap_or_default();
        let space = KeySpace { shard, generation: progress.generation.max(1) };
        remove_other_generations(&rocks, space)?;
        let directory = SegmentDirectory::new(rocks.db().path(), shard);
        let mut state = read_state(&rocks, space, &progress, &files)?;
        let segments = SegmentStore::load(&rocks, space, &directory, &mut state)?;
        let bodies = BodyIndex::load(&rocks, space, &files)?;
        state.restore_filed(bodies.extents().map(|extent| extent.range()), bodies.lookup());
        match directory.recover(segments.all()).and_then(|()| bodies.check_sizes(log.group())) {
            // Only the readers of the lost file are affected.
            Err(error) if error.is_corruption() && log.failure().tolerates_corruption() => {
                tracing::error!(%error, "a stream has lost a segment, or a queue a body file; serving the readable data");
                log.failure().mark_corrupt();
            }
            result => result?,
        }
        let locked = LockedState {
            state,
            segments,
            bodies,
            sparse: Vec::new(),
            space,
            raft_meta: progress.raft_meta,
            durable: progress.applied,
            written: progress.moved,
            outstanding: false,
        };
        let generations = AtomicU32::new(space.generation);
        let (locked, decoded) = (RankedMutex::new(Rank::Replica, locked), RankedMutex::new(Rank::Leaf, None));
        Ok(Self {
            shard,
            rocks,
            log,
            locked,
            decoded,
            generations,
            checkpoint,
            directory,
            files,
            donated: RankedMutex::new(Rank::Leaf, None),
            mismatches: 0.into(),
            watchers: RankedMutex::new(Rank::Leaf, BTreeMap::new()),
        })
    }

    /// Wakes the readers of the streams to which an applied record has added messages.
    pub(crate) fn wake_readers(&self, record: &Record) {
        let mut watchers = self.watchers.lock();
        for op in &record.ops {
            if matches!(op, Op::Import(_)) {
                // An import can change any stream, and a reader that has nothing new registers again.
                std::mem::take(&mut *watchers).into_values().for_each(Waker::wake);
            }
            let (Op::Enqueue(enqueue), false) = (op, watchers.is_empty()) else { continue };
            for queue in enqueue.messages.iter().flat_map(|message| &message.queues) {
                watchers
                    .extract_if((*queue, 0)..=(*queue, u64::MAX), |_, _| true)
                    .for_each(|(_, waker)| waker.wake());
            }
        }
    }

    /// Plans the move of all messages that streams have in the log.
    pub(crate) fn plan_flush(&self, locked: &LockedState) -> Flush {
        let mut flush = Flush::default();
        for (queue, stream) in locked.state.streams.iter().filter(|(_, stream)| !stream.logged.is_empty()) {
            let (directory, last) = (self.directory.clone(), locked.segments.of(*queue).last());
            flush.add(
                *queue,
                stream,
                Appender::new(directory, locked.space.generation, (*queue, &stream.meta), last),
            );
        }
        flush
    }

    /// Returns the messages of a log entry. The most recently decoded entry is cached.
    pub(crate) fn decoded(&self, entry: u64) -> Result<Arc<Vec<EnqueuedMessage>>, StoreError> {
        self.decoded_with(entry, || self.read_entry(entry))
    }

    /// Like [`Self::decoded`], but calls `read` if the entry is not cached.
    pub(crate) fn decoded_with(
        &self,
        entry: u64,
        read: impl FnOnce() -> Result<Vec<EnqueuedMessage>, StoreError>,
    ) -> Result<Arc<Vec<EnqueuedMessage>>, StoreError> {
        self.cached((entry, None), read)
    }

    /// Like [`Self::decoded`], for an entry in a body file.
    pub(crate) fn decoded_filed(
        &self,
        reader: &mut BodyReader,
        entry: &FiledEntry,
    ) -> Result<Arc<Vec<EnqueuedMessage>>, StoreError> {
        self.cached((entry.index, Some(entry.file.number)), || body::read_filed(reader, entry))
    }

    fn cached(
        &self,
        entry: CacheKey,
        read: impl FnOnce() -> Result<Vec<EnqueuedMessage>, StoreError>,
    ) -> Result<Arc<Vec<EnqueuedMessage>>, StoreError> {
        if let Some((cached, messages)) = &*self.decoded.lock()
            && *cached == entry
        {
            return Ok(Arc::clone(messages));
        }
        let messages = Arc::new(read()?);
        *self.decoded.lock() = Some((entry, Arc::clone(&messages)));
        Ok(messages)
    }

    pub(crate) fn read_entry(&self, index: u64) -> Result<Vec<EnqueuedMessage>, StoreError> {
        let group = GroupId::from(self.shard);
        let index = LogIndex(index);
        let entry = self.log.get(index)?.ok_or(StoreError::NoEntry { group, index })?;
        body::messages(group, entry)
    }

    /// Returns the messages that a snapshot need not bring.
    pub(crate) fn held(&self) -> Arc<Held> {
        // One mismatch can come from messages that were settled ahead of the sender. A full snapshot cures the rest.
        if !self.files.is_enabled() || self.mismatches.load(Ordering::Relaxed) >= 2 {
            return Arc::default();
        }
        let locked = self.locked.lock();
        let donated = self.donated.lock().clone();
        match donated.filter(|_| locked.written == 0) {
            Some(donated) => donated,
            None => Arc::new(Held::new(locked.state.clone(), &locked.bodies, locked.written)),
        }
    }

    /// Allocates a new key generation.
    pub(crate) fn next_space(&self) -> KeySpace {
        let generation = self.generations.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        KeySpace { shard: self.shard, generation }
    }

    /// Records that a checkpoint part is on disk. Returns the bytes of the index that have become garbage.
    pub(crate) fn checkpointed(&self, applied: LogIndex, moved: u64, extents: ExtentChanges) -> u64 {
        let mut locked = self.locked.lock();
        locked.durable = applied;
        locked.written = moved;
        locked.outstanding = false;
        locked.sparse.clear();
        locked.bodies.apply(extents)
    }

    /// Clears the state of a replica that is about to be deleted, so that a late read finds no message
    /// instead of reporting corruption.
    pub(crate) fn forget(&self) {
        self.locked.lock().state = ShardState::new();
        *self.decoded.lock() = None;
    }

    /// Releases the segments and body files of a replica whose deletion is durable.
    pub(crate) fn discard_files(&self) {
        let segments = {
            let mut locked = self.locked.lock();
            (locked.bodies, locked.sparse) = Default::default();
            std::mem::take(&mut locked.segments)
        };
        segments.all().for_each(Segment::discard);
    }

    /// Replaces the in-memory state after a snapshot has been installed.
    pub(crate) fn replace(&self, locked: LockedState) {
        let replaced = std::mem::replace(&mut *self.locked.lock(), locked);
        replaced.segments.all().for_each(Segment::discard);
        *self.donated.lock() = None;
        self.mismatches.store(0, Ordering::Relaxed);
        *self.decoded.lock() = None;
        std::mem::take(&mut *self.watchers.lock()).into_values().for_each(Waker::wake);
    }
}

impl LockedState {
    /// Gives up the segments that an applied record has made unnecessary.
    pub(crate) fn release_segments(&mut self, record: &Record) {
        for op in &record.ops {
            if let Op::TrimStream { queue, .. } | Op::DropQueue { queue } = op {
                self.segments.release(*queue, self.state.streams.get(queue));
            } else if matches!(op, Op::Import(Import::Reset)) {
                self.segments.reset(|_| false);
            } else if let Op::Import(Import::Resume(resume)) = op {
                self.segments.reset(|queue| resume.kept.contains(queue));
            }
        }
    }
}

/// Reads the progress that a group's last checkpoint recorded.
pub(crate) fn read_progress(rocks: &Rocks, group: GroupId) -> Result<Option<Progress>, StoreError> {
    let key = keys::applied(group);
    let Some(sealed) = rocks.get_state(&key)? else {
        return Ok(None);
    };
    let progress = checksum::unseal(&key, &sealed).and_then(Progress::decode);
    progress.map(Some).ok_or(StoreError::CorruptState { group, what: "the applied index" })
}

/// Reads a generation's state from RocksDB.
pub(crate) fn read_state(
    rocks: &Rocks,
    space: KeySpace,
    progress: &Progress,
    files: &BodyFiles,
) -> Result<ShardState, StoreError> {
    let group = GroupId::from(space.shard);
    let mut restore = Restore::new(progress.applied, progress.term, progress.moved);
    for kind in *b"QRIN" {
        let options = scan(space.kind(kind), space.kind(kind + 1));
        let mut stored = rocks.db().raw_iterator_cf_opt(&rocks.state()?, options);
        stored.seek_to_first();
        while let Some((key, sealed)) = stored.item() {
            let value = checksum::unseal(key, sealed);
            let is_valid = value.and_then(|value| restore_one(&mut restore, kind, key, value));
            if is_valid != Some(true) {
                return Err(StoreError::CorruptState { group, what: "a queue, run, history or session" });
            }
            let pages = restore.take_new_pages();
            if !pages.is_empty() {
                files.page_out(pages);
            }
            stored.next();
        }
        stored.status().map_err(StoreError::disk("read the state"))?;
    }
    Ok(restore.finish())
}

fn restore_one(restore: &mut Restore, kind: u8, key: &[u8], value: &[u8]) -> Option<bool> {
    let number = keys::first_number(key)?;
    match kind {
        b'Q' => Some(restore.queue(QueueId(number), values::decode_queue(value)?)),
        b'R' => {
            let stored = values::decode_run(keys::last_number(key)?, value)?;
            Some(restore.run(QueueId(number), stored.run, &stored.settled, &stored.counts))
        }
        b'I' => {
            restore.page(QueueId(number), Page::decode(value).ok()?);
            Some(true)
        }
        _ => {
            let (last_seq, refused) = values::decode_session(value)?;
            restore.session(warren_types::SessionId(number), last_seq, refused);
            Some(true)
        }
    }
}

/// Deletes the keys of all generations except the current one. A crash during or just after a snapshot
/// installation leaves an orphaned generation behind.
fn remove_other_generations(rocks: &Rocks, space: KeySpace) -> Result<(), StoreError> {
    let first = KeySpace { generation: 1, ..space }.start();
    let last = KeySpace { generation: u32::MAX, ..space }.end();
    for (from, to) in [(first, space.start()), (space.end(), last)] {
        if from >= to {
            continue;
        }
        let has_garbage = {
            let options = scan(from.clone(), to.clone());
            let mut stored = rocks.db().raw_iterator_cf_opt(&rocks.state()?, options);
            stored.seek_to_first();
            stored.status().map_err(StoreError::disk("read the state"))?;
            stored.valid()
        };
        if has_garbage {
            let mut batch = rocksdb::WriteBatch::default();
            batch.delete_range_cf(&rocks.state()?, from, to);
            rocks.write_state(batch)?;
        }
    }
    Ok(())
}
