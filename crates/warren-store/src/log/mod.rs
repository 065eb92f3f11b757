//! A Raft group's log. Entries are readable as soon as `append` returns; `done` is called once they
//! are on disk. The only Raft rule enforced here is that a log has no gaps. The `writer` module
//! writes the changes of all groups together.

mod bursts;
pub(crate) mod inline_writer;
pub(crate) mod tail;
pub(crate) mod watchdog;
pub(crate) mod writer;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use warren_types::{GroupId, LogIndex, NodeId, Term};

use crate::db::rocks::Rocks;
use crate::lock::{Rank, RankedMutex};
use crate::log::tail::{LogState, entry_bytes};
use crate::log::writer::{Queue, Task, WriteOp};
use crate::wal::{FrozenLog, Kind, Record, RecordHeader, Wal};
use crate::{Failure, StoreError};

/// Called once by the log writer when a change is on disk or has failed. It must not block or append.
pub type WriteCallback = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// One entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's index in the log.
    pub index: LogIndex,
    /// The term of the leader that proposed it.
    pub term: Term,
    /// The leader that proposed the entry.
    pub node: NodeId,
    /// [`LogEntry::RECORD`] if the payload is a shard's record; `warren-raft` defines the other
    /// kinds. The kind is separate from the payload, so that the proposer's encoding is stored and
    /// sent unchanged.
    pub kind: u8,
    /// The entry's content. Opaque here except for records, whose messages a replica reads back from the log.
    pub payload: Bytes,
}

impl LogEntry {
    /// The kind of an entry whose payload is passed to [`crate::Replica::apply`].
    pub const RECORD: u8 = 0;
}

/// The state that the logs of all groups share.
pub(crate) struct LogCore {
    pub(crate) rocks: Arc<Rocks>,
    pub(crate) wal: Wal,
    pub(crate) queue: Queue,
    pub(crate) failure: Failure,
    /// Total size of all in-memory tails, in bytes.
    pub(crate) tail_bytes: AtomicUsize,
}

pub(crate) struct Log {
    pub(crate) group: GroupId,
    pub(crate) state: RankedMutex<LogState>,
    pub(crate) core: Arc<LogCore>,
}

/// The result of looking up a range of entries in memory.
enum Lookup {
    Known(Result<Vec<LogEntry>, StoreError>),
    OnDisk(DiskRange),
}

/// A range whose first entries are only on disk, and the state of the log at the time of the
/// lookup.
struct DiskRange {
    to: LogIndex,
    tail_first: u64,
    truncations: u64,
}

/// A Raft group's log and hard state. Cheap to clone; all clones refer to the same log.
#[derive(Clone)]
pub struct GroupLog(pub(crate) Arc<Log>);

impl GroupLog {
    /// Returns the id of the Raft group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.0.group
    }

    /// Appends entries to the log without blocking (see [`GroupLog::on_capacity`] for backpressure). The
    /// entries are readable immediately. `done` is called after the fsync, in the order of the calls.
    ///
    /// The first entry of a new log may have any index. If the entries do not directly follow the last one,
    /// `done` receives [`StoreError::Gap`] and nothing is appended.
    pub fn append(&self, entries: Vec<LogEntry>, done: WriteCallback) {
        let bytes = entries.iter().map(entry_bytes).sum();
        self.submit(bytes, done, |state| {
            let mut expected = state.expected();
            for entry in &entries {
                match expected {
                    Some(expected) if entry.index.0 != expected => {
                        let last = LogIndex(expected.saturating_sub(1));
                        return Err(StoreError::Gap { group: self.0.group, found: entry.index, last });
                    }
                    Some(_) | None => expected = Some(entry.index.0.saturating_add(1)),
                }
            }
            let grown = state.append(&entries);
            self.0.core.tail_bytes.fetch_add(grown, Ordering::Relaxed);
            Ok(WriteOp::Append { entries, truncations: state.truncations })
        });
    }

    /// Saves the vote and calls `done` once it is on disk. The caller must not act on the vote before then.
    pub fn save_vote(&self, vote: Bytes, done: WriteCallback) {
        self.submit(vote.len(), done, |state| {
            state.vote = Some(vote.clone());
            Ok(WriteOp::Vote(vote))
        });
    }

    /// Saves the commit index. It is written with the next change to any group and does not trigger an fsync,
    /// because losing it only slows down the next startup.
    pub fn save_committed(&self, committed: Bytes) {
        self.submit(committed.len(), Box::new(|_| ()), |state| {
            state.committed = Some(committed.clone());
            Ok(WriteOp::Committed(committed))
        });
    }

    /// Removes every entry after `last_kept`; 0 removes all, including entry 0 (see
    /// [`GroupLog::truncate_from`]).
    pub fn truncate_after(&self, last_kept: LogIndex, done: WriteCallback) {
        let from = if last_kept.0 == 0 { 0 } else { last_kept.0.saturating_add(1) };
        self.truncate_from(LogIndex(from), done);
    }

    /// Removes `first_removed` and every entry after it.
    pub fn truncate_from(&self, first_removed: LogIndex, done: WriteCallback) {
        self.submit(0, done, |state| {
            let freed = state.truncate(first_removed.0);
            self.0.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
            Ok(WriteOp::Truncate { from: state.next })
        });
    }

    /// Removes every entry at or below `up_to`, which may be beyond the last entry after a snapshot, and
    /// stores `marker` for [`GroupLog::purged`]. If no checkpoint covers `up_to`, `done` receives
    /// [`StoreError::PurgeTooFar`] and nothing is purged.
    pub fn purge(&self, up_to: LogIndex, marker: Bytes, done: WriteCallback) {
        self.submit(marker.len(), done, |state| {
            if state.floor.is_none_or(|floor| up_to.0 > floor) {
                let durable = LogIndex(state.floor.unwrap_or_default());
                return Err(StoreError::PurgeTooFar { group: self.0.group, up_to, durable });
            }
            let freed = state.purge(up_to.0);
            self.0.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
            state.purged = Some(marker.clone());
            Ok(WriteOp::Purge { first: state.first, marker })
        });
    }

    /// Removes everything but the vote, as if the log were new. See
    /// [`crate::Store::begin_replica_deletion`].
    pub fn forget(&self, done: WriteCallback) {
        self.submit(0, done, |state| {
            let freed = state.forget();
            self.0.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
            Ok(WriteOp::Forget)
        });
    }

    /// Returns whether the disk is keeping up with writes. If not, callers should wait with
    /// [`GroupLog::on_capacity`] before appending to any group, because entries stay in memory until they are
    /// on disk.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.0.core.queue.has_capacity()
    }

    /// Calls `callback` when fewer than [`crate::StoreOptions::queue_bytes`] are waiting for the
    /// disk, or when the store has closed.
    pub fn on_capacity(&self, callback: Box<dyn FnOnce() + Send>) {
        self.0.core.queue.on_capacity(callback);
    }

    /// Returns the last saved vote.
    #[must_use]
    pub fn vote(&self) -> Option<Bytes> {
        self.0.state.lock().vote.clone()
    }

    /// Returns the last saved commit index. After a restart, the value may be stale.
    #[must_use]
    pub fn committed(&self) -> Option<Bytes> {
        self.0.state.lock().committed.clone()
    }

    /// Returns the marker that was stored by the last purge.
    #[must_use]
    pub fn purged(&self) -> Option<Bytes> {
        self.0.state.lock().purged.clone()
    }

    /// Returns the indexes of the first and last entry, or `None` if the log is empty.
    #[must_use]
    pub fn first_last(&self) -> Option<(LogIndex, LogIndex)> {
        self.0.state.lock().first_last()
    }

    /// Returns the total size of the entries in memory, in bytes.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.0.state.lock().tail_bytes()
    }

    /// Reads the entries in `from..to`, stopping early at the end of the log or at `max_bytes` of payload.
    /// Returns at least one entry if the range is not empty. Recent entries come from memory. Older ones are
    /// read from disk, which blocks.
    ///
    /// # Errors
    /// Returns [`StoreError::NoEntry`] if entry `from` was purged or does not exist yet,
    /// [`StoreError::CorruptEntry`] if an entry has a wrong checksum or is missing on disk, or
    /// [`StoreError::Disk`] if the read fails. The last two are fatal for the store, unless it tolerates
    /// corruption ([`Failure::tolerate_corruption`]).
    pub fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, StoreError> {
        let DiskRange { to, tail_first, truncations } = match self.lookup(from, to, max_bytes) {
            Lookup::Known(read) => return read,
            Lookup::OnDisk(range) => range,
        };
        // Read without holding the lock, so that appends do not wait for a slow disk.
        let read = self.0.core.wal.read(self.0.group, from.0, to.0.min(tail_first), max_bytes);
        let mut state = self.0.state.lock();
        state.on_miss();
        // Entries appended after a truncation may not be on disk yet.
        let is_replaced =
            state.truncations != truncations && matches!(read, Err(StoreError::CorruptEntry { .. }));
        if from.0 < state.first || state.next < to.0 || is_replaced {
            // The range was purged or truncated during the read, so a failure does not indicate corruption.
            return Err(StoreError::NoEntry { group: self.0.group, index: from });
        }
        let entries = match read {
            Ok(entries) => entries,
            Err(error) => {
                drop(state);
                return self.failure().record_read_result(Err(error));
            }
        };
        let reached = entries.last().map_or(from.0, |entry| entry.index.0 + 1);
        let used: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        if reached < tail_first || reached < state.tail_first() || used >= max_bytes {
            return Ok(entries);
        }
        Ok(take(state.tail_from(reached), to.0, max_bytes - used, entries))
    }

    /// Like [`GroupLog::read`], but never blocks. Returns `None` if the entries would have to be read from
    /// disk.
    ///
    /// # Errors
    /// Returns [`StoreError::NoEntry`] if entry `from` was purged or does not exist yet.
    #[must_use]
    pub fn read_recent(
        &self,
        from: LogIndex,
        to: LogIndex,
        max_bytes: usize,
    ) -> Option<Result<Vec<LogEntry>, StoreError>> {
        match self.lookup(from, to, max_bytes) {
            Lookup::Known(read) => Some(read),
            Lookup::OnDisk(_) => None,
        }
    }

    fn lookup(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Lookup {
        if from >= to {
            return Lookup::Known(Ok(Vec::new()));
        }
        let state = self.0.state.lock();
        let to = to.min(LogIndex(state.next));
        if from.0 < state.first || from >= to {
            return Lookup::Known(Err(StoreError::NoEntry { group: self.0.group, index: from }));
        }
        if from.0 >= state.tail_first() {
            return Lookup::Known(Ok(take(state.tail_from(from.0), to.0, max_bytes, Vec::new())));
        }
        Lookup::OnDisk(DiskRange { to, tail_first: state.tail_first(), truncations: state.truncations })
    }

    /// Returns the entry at `index`, if the log has it. Blocks if the entry is not in memory.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if the entry is corrupt, or [`StoreError::Disk`] if the read
    /// fails.
    pub fn get(&self, index: LogIndex) -> Result<Option<LogEntry>, StoreError> {
        match self.read(index, LogIndex(index.0.saturating_add(1)), 0) {
            Ok(mut entries) => Ok(entries.pop()),
            Err(StoreError::NoEntry { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns an entry if it is in memory.
    pub(crate) fn recent(&self, index: LogIndex) -> Option<LogEntry> {
        self.0.state.lock().tail_from(index.0).next().filter(|entry| entry.index == index).cloned()
    }

    /// Frees the memory of entries up to `applied`, except for those that readers are likely to need.
    pub fn evict_applied(&self, applied: LogIndex) {
        let freed = self.0.state.lock().evict_applied(applied.0);
        self.0.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Returns the store's failure flag.
    pub(crate) fn failure(&self) -> &Failure {
        &self.0.core.failure
    }

    /// Records that a checkpoint covers all entries up to `floor`.
    pub(crate) fn set_floor(&self, floor: u64) {
        let mut state = self.0.state.lock();
        state.floor = state.floor.max(Some(floor));
    }

    /// Returns the in-memory entries at or below `last`.
    pub(crate) fn tail_entries(&self, last: LogIndex) -> Vec<LogEntry> {
        let state = self.0.state.lock();
        state.tail_from(0).take_while(|entry| entry.index <= last).cloned().collect()
    }

    /// Returns a point-in-time view of the on-disk entries above `after`. Does no disk I/O.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if one of the entries is missing.
    pub(crate) fn freeze(&self, after: LogIndex) -> Result<FrozenLog, StoreError> {
        self.0.core.wal.freeze(self.0.group, after.0)
    }

    /// Returns the segment and the bytes of each of these applied entries that is in a closed segment.
    pub(crate) fn closed_entries(&self, indexes: Range<u64>) -> BTreeMap<u64, (u64, Range<u64>)> {
        // At later indexes, the disk may still have entries that a new leader has replaced.
        let end = indexes.end.min(self.0.state.lock().durable_next);
        self.0.core.wal.closed_entries(self.0.group, indexes.start..end)
    }

    /// Applies a change in memory and queues it for the writer. Both happen under one lock, so that changes
    /// reach the disk in the same order. The lock is never held while waiting for the disk.
    fn submit(
        &self,
        bytes: usize,
        done: WriteCallback,
        change: impl FnOnce(&mut LogState) -> Result<WriteOp, StoreError>,
    ) {
        let core = &self.0.core;
        if let Err(error) = core.failure.check().and_then(|()| core.queue.check()) {
            done(Err(error));
            return;
        }
        let mut state = self.0.state.lock();
        match change(&mut state) {
            Ok(work) => {
                let refused = core.queue.push(Task { log: Arc::clone(&self.0), work, bytes, done });
                drop(state);
                if let Some((task, error)) = refused {
                    (task.done)(Err(error));
                }
            }
            Err(error) => {
                drop(state);
                done(Err(error));
            }
        }
    }
}

impl fmt::Debug for GroupLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog").field("group", &self.0.group).finish_non_exhaustive()
    }
}

/// Appends the entries of `tail` below index `to` to `entries`, up to `max_bytes` of payload. The limit is
/// ignored while `entries` is empty.
fn take<'a>(
    tail: impl Iterator<Item = &'a LogEntry>,
    to: u64,
    max_bytes: usize,
    mut entries: Vec<LogEntry>,
) -> Vec<LogEntry> {
    let mut used = 0_usize;
    for entry in tail.take_while(|entry| entry.index.0 < to) {
        used = used.saturating_add(entry.payload.len());
        if used > max_bytes && !entries.is_empty() {
            break;
        }
        entries.push(entry.clone());
    }
    entries
}

impl Log {
    /// Loads a group's log from disk.
    pub(crate) fn open(group: GroupId, core: Arc<LogCore>) -> Result<Self, StoreError> {
        let found = core.wal.group(group)?;
        let mut state = LogState::default();
        state.vote = found.vote;
        state.committed = found.committed;
        state.purged = found.purged;
        state.first = found.first;
        state.next = found.next;
        state.durable_next = state.next;
        Ok(Self { group, state: RankedMutex::new(Rank::Log, state), core })
    }

    /// Adds a change to the writer's batch.
    pub(crate) fn records(&self, work: &WriteOp, records: &mut Vec<Record>) {
        let head = |kind, index| RecordHeader::of(kind, self.group, index);
        match work {
            WriteOp::Append { entries, truncations: _ } => records.extend(
                entries.iter().map(|entry| (RecordHeader::entry(self.group, entry), entry.payload.clone())),
            ),
            WriteOp::Vote(vote) => records.push((head(Kind::Vote, 0), vote.clone())),
            WriteOp::Committed(committed) => records.push((head(Kind::Committed, 0), committed.clone())),
            WriteOp::Truncate { from } => records.push((head(Kind::Truncate, *from), Bytes::new())),
            WriteOp::Purge { first, marker } => records.push((head(Kind::Purge, *first), marker.clone())),
            WriteOp::Forget => records.push((head(Kind::Forget, 0), Bytes::new())),
            WriteOp::Barrier | WriteOp::Shrink => {}
        }
    }

    /// Records that `work` is on disk.
    pub(crate) fn written(&self, work: &WriteOp) {
        if let WriteOp::Append { entries, truncations } = work
            && let Some(last) = entries.last()
        {
            let mut state = self.state.lock();
            if state.truncations == *truncations {
                let next = last.index.0.saturating_add(1);
                state.durable_next = state.durable_next.max(next).min(state.next);
            }
        }
    }
}
