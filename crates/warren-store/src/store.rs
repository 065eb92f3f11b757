//! The node's store: opens the database, starts the log writer, provides logs and replicas, and writes
//! checkpoints.

pub(crate) mod body_files;
mod delete_replica;
mod full_compaction;
mod held_entries;
pub(crate) mod large_blob;
mod page_cache;
pub(crate) mod scrub;
mod shard_bytes;
mod sparse_files;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use warren_types::{GroupId, LogIndex, ShardId, Term};

use self::body_files::NodeBodies;
use crate::bodies::{FIRST_WRITTEN, file_numbers};
use crate::db::reclaim::Reclaimer;
use crate::db::rocks::Rocks;
use crate::db::values::Progress;
use crate::db::{blob_copy, checksum, keys};
use crate::lock::{Rank, RankedMutex};
use crate::log::writer::{Queue, Task, WriteOp, WriteStats, Writer};
use crate::log::{Log, LogCore, WriteCallback};
use crate::replica::checkpoint::{Content, put_progress};
use crate::replica::state::{Inner as ReplicaInner, read_progress};
use crate::segments::Segment;
use crate::wal::{DiskDir, LogDir, NewLog, Wal, has_spare};
use crate::{CheckpointPart, Failure, GroupLog, Replica, StoreError, StoreOptions};

/// The node's log and database. Cheap to clone. The directory is unlocked when every clone, log and
/// replica has been dropped.
#[derive(Clone)]
pub struct Store(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) core: Arc<LogCore>,
    logs: Logs,
    replicas: RankedMutex<BTreeMap<ShardId, Arc<ReplicaInner>>>,
    pub(crate) written: Arc<WriteStats>,
    pub(crate) writer: Arc<Writer>,
    /// The writer thread.
    thread: Mutex<Option<JoinHandle<()>>>,
    reclaimer: Reclaimer,
    bodies: NodeBodies,
    /// Size of a log segment.
    log_segment_bytes: u64,
    /// The log's target size, in bytes and in entries.
    log_limits: (u64, u64),
    /// Serializes checkpoints and snapshot installations.
    checkpoint: Arc<RankedMutex<()>>,
}

/// Counters since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreMetrics {
    /// Number of log fsyncs. Each covers all pending changes.
    pub log_syncs: u64,
    /// The total duration of the log's writes and fsyncs, in microseconds.
    pub log_sync_us: u64,
    /// Entries appended to all logs.
    pub log_entries: u64,
    /// Bytes written to the log.
    pub log_bytes: u64,
    /// Bytes of recent entries in memory.
    pub tail_bytes: u64,
    /// Number of log segments, or `None` while the creation of the next segment is blocked on the disk.
    pub log_segments: Option<usize>,
}

/// The applied position of a group whose state is checkpointed as a single blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupProgress {
    /// The last applied entry.
    pub applied: LogIndex,
    /// The term of the last applied entry.
    pub term: Term,
    /// Raft metadata that `warren-raft` stores with the state.
    pub raft_meta: Bytes,
}

impl Store {
    /// Opens or creates the store in `dir`, and starts the log writer's thread.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the directory is unusable or locked by another process, or
    /// [`StoreError::CorruptLog`] if the log is corrupt anywhere but at its end.
    pub fn open(dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let rocks = Arc::new(Rocks::open(dir, &options)?);
        let files = DiskDir::new(&dir.join("log"), options.log_segment_bytes);
        let files = files.map_err(StoreError::io("create the log directory"))?;
        let wal = open_wal(Box::new(files), &rocks, &options)?;
        let bodies = NodeBodies::recover(&rocks, &options)?;
        let writer = Arc::new(writer(rocks, wal, &options));
        let on_thread = Arc::clone(&writer);
        let thread = std::thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || on_thread.run())
            .map_err(|error| StoreError::Disk { what: "start the log writer", reason: error.to_string() })?;
        Ok(Self::assemble(writer, Some(thread), bodies, &options))
    }

    pub(crate) fn assemble(
        writer: Arc<Writer>,
        thread: Option<JoinHandle<()>>,
        bodies: NodeBodies,
        options: &StoreOptions,
    ) -> Self {
        let core = Arc::clone(&writer.core);
        let reclaimer = Reclaimer::new(options.reclaim_bytes, &core.rocks);
        Self(Arc::new(Inner {
            core,
            logs: Arc::clone(&writer.logs),
            replicas: RankedMutex::new(Rank::Replicas, BTreeMap::new()),
            written: Arc::clone(&writer.written),
            writer,
            thread: Mutex::new(thread),
            reclaimer,
            bodies,
            log_segment_bytes: options.log_segment_bytes,
            log_limits: (options.log_bytes, options.log_entries),
            checkpoint: Arc::new(RankedMutex::new(Rank::Checkpoint, ())),
        }))
    }

    /// Returns the free disk space that the store in `dir` needs to start, in bytes. At startup the log
    /// allocates a new segment file, unless a spare one exists.
    #[must_use]
    pub fn startup_bytes(dir: &Path, options: &StoreOptions) -> u64 {
        let size = options.log_segment_bytes;
        if has_spare(&dir.join("log"), size) { 0 } else { size }
    }

    /// Returns a group's log, recovering it from disk on the first call.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] on a disk error, or [`StoreError::CorruptEntry`] or
    /// [`StoreError::CorruptState`] if the stored data is corrupt.
    pub fn log(&self, group: GroupId) -> Result<GroupLog, StoreError> {
        if let Some(log) = self.0.logs.lock().get(&group) {
            return Ok(GroupLog(Arc::clone(log)));
        }
        // Do not hold the `logs` lock here. This code may wait for a checkpoint, which also takes that lock.
        let log = Log::open(group, Arc::clone(&self.0.core))?;
        self.resume_deletion(&log)?;
        log.state.lock().floor = read_progress(&self.0.core.rocks, group)?.map(|progress| progress.moved);
        Ok(GroupLog(Arc::clone(self.0.logs.lock().entry(group).or_insert_with(|| Arc::new(log)))))
    }

    /// Returns a shard's replica, recovering it from the last checkpoint on the first call.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] on a disk error, or [`StoreError::CorruptEntry`] or
    /// [`StoreError::CorruptState`] if the stored data is corrupt.
    pub fn replica(&self, shard: ShardId) -> Result<Replica, StoreError> {
        let log = self.log(GroupId::from(shard))?;
        let mut replicas = self.0.replicas.lock();
        if let Some(replica) = replicas.get(&shard) {
            return Ok(Replica(Arc::clone(replica)));
        }
        let checkpoint = Arc::clone(&self.0.checkpoint);
        let rocks = Arc::clone(&self.0.core.rocks);
        let replica =
            Arc::new(ReplicaInner::open(shard, rocks, log, checkpoint, Arc::clone(&self.0.bodies.files))?);
        self.0.bodies.unopened.lock().remove(&shard);
        replicas.insert(shard, Arc::clone(&replica));
        Ok(Replica(replica))
    }

    /// Returns the replicas that are open, so that the caller can visit them without the lock on their map.
    fn open_replicas(&self) -> Vec<Arc<ReplicaInner>> {
        self.0.replicas.lock().values().cloned().collect()
    }

    /// Returns the bytes last saved under `name` by [`CheckpointPart::blob`], [`Store::blob_writer`] or
    /// [`Store::put_blob`].
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the read fails, or [`StoreError::CorruptState`] if the checksum is
    /// wrong.
    pub fn get_blob(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        self.0.core.failure.record_result(read_blob(&self.0.core.rocks, name))
    }

    /// Saves a small, rarely changed value under `name`. Blocks until it is durable.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails, or [`StoreError::Failed`] if the store has already
    /// failed.
    pub fn put_blob(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let core = &self.0.core;
        core.failure.check()?;
        let key = keys::blob(name);
        let mut batch = WriteBatch::default();
        batch.put_cf(&core.rocks.state()?, &key, checksum::seal(&key, bytes));
        let _one_at_a_time = self.0.checkpoint.lock();
        core.failure.record_result(core.rocks.write_state(batch).and_then(|()| core.rocks.flush_state()))
    }

    /// Returns the progress recorded by a group's last checkpoint, for groups that are saved as a blob.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the read fails, or [`StoreError::CorruptState`] if the stored value is
    /// corrupt.
    pub fn progress(&self, group: GroupId) -> Result<Option<GroupProgress>, StoreError> {
        let progress = self.0.core.failure.record_result(read_progress(&self.0.core.rocks, group))?;
        Ok(progress.map(|progress| GroupProgress {
            applied: progress.applied,
            term: progress.term,
            raft_meta: progress.raft_meta,
        }))
    }

    /// Writes the checkpoint parts of several groups, each atomically, with one flush for all. When this
    /// returns, the state up to each part's applied entry is durable without the log. Blocks, possibly for
    /// seconds.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails, or [`StoreError::Failed`] if the store has already
    /// failed. Both are fatal. The previous checkpoints stay in effect.
    pub fn checkpoint(&self, parts: Vec<CheckpointPart>) -> Result<(), StoreError> {
        let core = &self.0.core;
        let _one_at_a_time = self.0.checkpoint.lock();
        core.failure.check()?;
        core.wal.trim();
        let mut finished = Vec::with_capacity(parts.len());
        let mut freed_bytes = 0_u64;
        let mut unlisted = Vec::new();
        let mut blobs = Vec::new();
        for CheckpointPart { group, content, progress, .. } in parts {
            let (mut batch, replica) = match content {
                // A snapshot has replaced the state since the part was made.
                Content::Replica { space, ref replica, ref unneeded, .. }
                    if replica.locked.lock().space != space =>
                {
                    unneeded.iter().for_each(Segment::discard);
                    continue;
                }
                Content::Replica { batch, replica, freed, unneeded, extents, .. } => {
                    unlisted.extend(unneeded);
                    freed_bytes = freed_bytes.saturating_add(freed);
                    (batch, Some((replica, extents)))
                }
                Content::Blob { name, bytes } => {
                    // A snapshot has been stored since the part was made, and the log before it may be gone.
                    if self.progress(group)?.is_some_and(|stored| stored.applied > progress.applied) {
                        continue;
                    }
                    let key = keys::blob(&name);
                    let mut batch = WriteBatch::default();
                    core.failure.record_result(large_blob::delete_current(&core.rocks, &mut batch, &name))?;
                    blobs.push((name, bytes.clone(), progress.clone()));
                    batch.put_cf(&core.rocks.state()?, &key, checksum::seal(&key, &bytes));
                    (batch, None)
                }
            };
            put_progress(&core.rocks, &mut batch, group, &progress)?;
            core.failure.record_result(core.rocks.write_state(batch))?;
            finished.push((group, progress, replica));
        }
        if finished.is_empty() {
            return self.reclaim_body_files();
        }
        core.failure.record_result(core.rocks.flush_state())?;
        for (name, bytes, progress) in blobs {
            core.failure.record_result(core.rocks.unmark_pieces())?;
            blob_copy::write(core.rocks.db().path(), &name, &progress, std::iter::once(Ok(bytes)));
        }
        unlisted.iter().for_each(Segment::discard);
        for (group, progress, replica) in finished {
            if let Some((replica, extents)) = replica {
                freed_bytes += replica.checkpointed(progress.applied, progress.moved, extents);
            }
            self.set_log_floor(group, &progress);
        }
        self.reclaim_body_files()?;
        self.0.reclaimer.freed(freed_bytes, &core.rocks)
    }

    /// Allows purging the part of a group's log that a durable checkpoint has made unnecessary.
    fn set_log_floor(&self, group: GroupId, progress: &Progress) {
        if let Some(log) = self.0.logs.lock().get(&group) {
            GroupLog(Arc::clone(log)).set_floor(progress.moved);
        }
    }

    /// Returns the disk space that will be needed even if no new data arrives, in bytes. This allows for data
    /// in memory being written twice (once when flushed, and again when bodies move to the message store),
    /// for the messages that streams will copy from the log, and for the log allocating whole files.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the database size cannot be queried.
    pub fn reserved_bytes(&self) -> Result<u64, StoreError> {
        let unflushed = self.0.core.rocks.unflushed_bytes()?;
        let streams = self.logged_stream_bytes();
        Ok(unflushed.saturating_add(self.0.log_segment_bytes).saturating_mul(2).saturating_add(streams))
    }

    /// Returns the size of the messages that streams will copy from the log.
    #[must_use]
    pub fn logged_stream_bytes(&self) -> u64 {
        self.open_replicas().into_iter().map(|replica| Replica(replica).logged_stream_bytes()).sum()
    }

    /// Returns the free space on the log's disk, in bytes. May block for a long time.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the file system query fails.
    pub fn free_bytes(&self) -> Result<u64, StoreError> {
        self.0.core.wal.free_bytes()
    }

    /// Returns the space that is in use on the log's disk, also by other programs, in bytes. May block for a long time.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the file system query fails.
    pub fn used_bytes(&self) -> Result<u64, StoreError> {
        self.0.core.wal.used_bytes()
    }

    /// Returns, for each group, the index up to which bodies should be moved out of the log to bring
    /// the log within [`StoreOptions::log_bytes`] and [`StoreOptions::log_entries`]. Groups with nothing to
    /// move are omitted. If the log exceeds a limit, the cost is linear in its number of entries.
    #[must_use]
    pub fn log_surplus(&self) -> BTreeMap<GroupId, LogIndex> {
        let (bytes, entries) = self.0.log_limits;
        self.0.core.wal.surplus(bytes, entries)
    }

    /// Returns, for each group, the index up to which its entries keep old segments that are mostly garbage. The log
    /// would copy them again and again unless they are purged. On a nearly full disk, that is every closed segment.
    #[must_use]
    pub fn cold_log(&self) -> BTreeMap<GroupId, LogIndex> {
        let wal = &self.0.core.wal;
        if self.0.bodies.files.keeps_all_segments() { wal.closed() } else { wal.cold() }
    }

    /// Returns whether [`Store::shrink_log`] can make progress. Blocks.
    #[must_use]
    pub fn can_shrink_log(&self) -> bool {
        self.0.core.wal.can_shrink()
    }

    /// Takes one step towards removing purged segments of the log, and calls `done` after it. Does not block.
    pub fn shrink_log(&self, done: WriteCallback) {
        self.submit(WriteOp::Shrink, done);
    }

    /// Starts a compaction of the message store if that may free disk space.
    ///
    /// # Errors
    /// Returns [`StoreError::Failed`] if the store has already failed, for example in a flush. This is fatal.
    pub fn reclaim_space(&self) -> Result<(), StoreError> {
        let core = &self.0.core;
        core.failure.check()?;
        self.0.reclaimer.reclaim_now(&core.rocks);
        Ok(())
    }

    /// Returns a handle that reports when the store has failed, after which the node must stop.
    #[must_use]
    pub fn failed(&self) -> Failure {
        self.0.core.failure.clone()
    }

    /// Returns the memory that the index of all replicas takes, in bytes. The cost is linear in its size.
    #[must_use]
    pub fn index_memory(&self) -> u64 {
        self.open_replicas().iter().map(|replica| replica.locked.lock().state.memory() as u64).sum()
    }

    /// Returns the store's counters since it was opened.
    #[must_use]
    pub fn metrics(&self) -> StoreMetrics {
        StoreMetrics {
            log_syncs: self.0.written.batches.load(Ordering::Relaxed),
            log_sync_us: self.0.written.total_us.load(Ordering::Relaxed),
            log_entries: self.0.written.entries.load(Ordering::Relaxed),
            log_bytes: self.0.written.bytes.load(Ordering::Relaxed),
            tail_bytes: self.0.core.tail_bytes.load(Ordering::Relaxed) as u64,
            log_segments: self.0.core.wal.segments(),
        }
    }

    /// Returns a count of the log's batches that are on disk. No crash lowers it, so a lower count after a restart
    /// means that the disk was reverted.
    #[must_use]
    pub fn synced_batches(&self) -> u64 {
        self.0.core.wal.synced_batches()
    }

    /// Returns the duration of the slowest log write since the last call, including one in progress, or zero
    /// if there was none.
    #[must_use]
    pub fn log_delay(&self) -> Duration {
        self.0.written.write_progress.delay()
    }

    /// Blocks until everything appended so far is on disk.
    ///
    /// # Errors
    /// Returns [`StoreError::Failed`] if the store has failed, or [`StoreError::ShutDown`] if it was shut
    /// down.
    pub fn sync(&self) -> Result<(), StoreError> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        // The send cannot fail, because the receiver waits below.
        self.when_written(Box::new(move |outcome| sender.send(outcome).unwrap_or_default()));
        receiver.recv().unwrap_or(Err(StoreError::ShutDown))
    }

    /// Calls `done` when everything appended so far is on disk or has failed. Does not block.
    pub fn when_written(&self, done: WriteCallback) {
        self.submit(WriteOp::Barrier, done);
    }

    /// Queues an operation that is not specific to one group.
    fn submit(&self, work: WriteOp, done: WriteCallback) {
        let Some(log) = self.0.logs.lock().values().next().cloned() else {
            done(Ok(()));
            return;
        };
        if let Some((task, error)) = self.0.core.queue.push(Task { log, work, bytes: 0, done }) {
            (task.done)(Err(error));
        }
    }

    /// Writes the pending changes and refuses further ones. The files are closed when the last
    /// clone, log and replica is dropped.
    pub fn shutdown(self) {
        self.0.stop();
    }
}

pub(crate) fn read_blob(rocks: &Rocks, name: &str) -> Result<Option<Bytes>, StoreError> {
    let key = keys::blob(name);
    let Some(sealed) = rocks.get_state(&key)? else {
        return large_blob::read(rocks, name);
    };
    let sealed = Bytes::from(sealed);
    match checksum::unseal(&key, &sealed) {
        Some(bytes) => Ok(Some(sealed.slice_ref(bytes))),
        None => Err(StoreError::CorruptState { group: GroupId::METADATA, what: "a blob" }),
    }
}

/// The logs of the groups that have been opened.
pub(crate) type Logs = Arc<RankedMutex<BTreeMap<GroupId, Arc<Log>>>>;

/// Creates the log writer for a store that is being opened.
pub(crate) fn writer(rocks: Arc<Rocks>, wal: Wal, options: &StoreOptions) -> Writer {
    let core = LogCore {
        rocks,
        wal,
        queue: Queue::new(options.queue_bytes),
        failure: Failure::default(),
        tail_bytes: AtomicUsize::new(0),
    };
    let written = Arc::new(WriteStats::default());
    let write_progress = Arc::clone(&written.write_progress);
    let core = Arc::new(core);
    Writer {
        core,
        logs: Arc::new(RankedMutex::new(Rank::Logs, BTreeMap::new())),
        written,
        tail_limit: options.tail_bytes,
        unapplied_limit: options.unapplied_bytes,
        write_progress,
        batch_lock: Mutex::default(),
    }
}

/// Opens the log next to the database. The database stores the log's id, so that a lost log is
/// never silently replaced by a new one.
pub(crate) fn open_wal(
    files: Box<dyn LogDir>,
    rocks: &Rocks,
    options: &StoreOptions,
) -> Result<Wal, StoreError> {
    let key = keys::blob("log");
    let known = match rocks.get_state(&key)? {
        Some(sealed) => Some(
            checksum::unseal(&key, &sealed)
                .and_then(|id| id.try_into().ok())
                .map(u64::from_le_bytes)
                .ok_or(StoreError::CorruptState { group: GroupId::METADATA, what: "the log id" })?,
        ),
        None => None,
    };
    // The id only has to distinguish the logs of different stores.
    let new = RandomState::new().hash_one(SystemTime::now());
    // A donor's segments become body files under their own numbers.
    let taken =
        options.donor.iter().flat_map(|donor| file_numbers(donor)).filter(|number| *number < FIRST_WRITTEN);
    let wal = Wal::open(
        files,
        options.log_segment_bytes,
        NewLog { id: new, first_segment: taken.max().unwrap_or(0) + 1 },
    )?;
    match known {
        Some(id) if id == wal.id() => {}
        Some(_) => {
            let what = "the log is missing or belongs to another store";
            return Err(StoreError::CorruptLog { segment: 0, offset: 0, what });
        }
        None => {
            let mut batch = WriteBatch::default();
            batch.put_cf(&rocks.state()?, &key, checksum::seal(&key, &wal.id().to_le_bytes()));
            rocks.write_state(batch).and_then(|()| rocks.flush_state())?;
        }
    }
    Ok(wal)
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("failure", &self.0.core.failure).finish_non_exhaustive()
    }
}

impl Inner {
    fn stop(&self) {
        self.core.queue.close();
        let Some(thread) = self.thread.lock().take() else {
            return;
        };
        self.reclaimer.stop();
        // The writer thread may drop the last clone in a `done` callback, and it cannot join itself.
        if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
            self.core.failure.fail("the log writer panicked");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop();
    }
}
