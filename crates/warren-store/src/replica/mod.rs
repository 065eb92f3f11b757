//! One shard's replica on this node. It applies records to its [`ShardState`] in memory, loads messages from
//! the log, body files or the message store, and collects the changes for checkpoints. It knows nothing of Raft or
//! leadership.

mod arrivals;
pub(crate) mod body;
pub(crate) mod checkpoint;
pub(crate) mod export;
pub(crate) mod held;
pub(crate) mod load;
mod record_time;
mod relocate;
pub(crate) mod salvage;
pub(crate) mod segment_store;
pub(crate) mod snapshot;
pub(crate) mod state;
mod stragglers;
pub(crate) mod streams;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use warren_proto::history::{HistoryStore, Reclaimable};
use warren_proto::shard::{AppliedRecord, OpeningState, Record, is_side_lane};
use warren_types::{GroupId, LogIndex, QueueId, ShardId, Term};

use crate::StoreError;
use crate::db::rocks::scan;
use crate::db::values::Progress;
use crate::lock::RankedGuard;
use crate::replica::checkpoint::{BatchBuilder, CheckpointPart};
use crate::replica::relocate::Relocation;
use crate::replica::segment_store::HeldRange;
use crate::replica::snapshot::{SnapshotReader, SnapshotWriter};
use crate::replica::state::{Inner, LockedState};
use crate::shard::{ApplyError, Change, LiveSet};

/// A shard's replicated state on this node. Cheap to clone; all clones refer to the same replica.
#[derive(Clone)]
pub struct Replica(pub(crate) Arc<Inner>);

impl Replica {
    /// Returns the shard's id.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// Applies the record in a log entry's payload. This is deterministic and does no I/O.
    ///
    /// # Errors
    /// Returns [`StoreError::Record`] if this version cannot decode the record, or [`StoreError::Apply`] if
    /// the entry is out of order. Both are fatal for the replica.
    pub fn apply(&self, index: LogIndex, term: Term, payload: Bytes) -> Result<AppliedRecord, StoreError> {
        let group = GroupId::from(self.0.shard);
        let record = Record::decode(payload).map_err(|reason| StoreError::Record { group, index, reason })?;
        let mut locked = self.locked();
        let positions =
            locked.state.apply(index, term, &record).map_err(|reason| self.apply_error(reason))?;
        locked.release_segments(&record);
        drop(locked);
        self.0.wake_readers(&record);
        self.0.log.evict_applied(index);
        Ok(AppliedRecord { index, term, record, positions })
    }

    /// Returns the index and term of the last applied entry. Both are zero for a new replica.
    #[must_use]
    pub fn applied(&self) -> (LogIndex, Term) {
        let locked = self.locked();
        (locked.state.applied(), locked.state.applied_term())
    }

    /// Records that a blank entry was applied.
    ///
    /// # Errors
    /// Returns [`StoreError::Apply`] if `index` is not greater than the last applied index.
    pub fn set_applied(&self, index: LogIndex, term: Term) -> Result<(), StoreError> {
        self.locked().state.set_applied(index, term).map_err(|reason| self.apply_error(reason))
    }

    /// Records that a membership entry was applied, and stores the new Raft metadata with the state.
    ///
    /// # Errors
    /// Fails in the same cases as [`Replica::set_applied`].
    pub fn set_applied_with(&self, index: LogIndex, term: Term, raft_meta: Bytes) -> Result<(), StoreError> {
        let mut locked = self.locked();
        locked.state.set_applied(index, term).map_err(|reason| self.apply_error(reason))?;
        locked.raft_meta = raft_meta;
        Ok(())
    }

    /// Returns the Raft metadata last passed to [`Replica::set_applied_with`], which is initially empty. It
    /// is restored after a restart and included in snapshots.
    #[must_use]
    pub fn raft_meta(&self) -> Bytes {
        self.locked().raft_meta.clone()
    }

    /// Returns the last entry covered by a completed checkpoint. After a crash, the log is replayed from the
    /// following entry.
    #[must_use]
    pub fn durable_applied(&self) -> LogIndex {
        self.locked().durable
    }

    /// Returns the highest index up to which the log holds no bodies that live messages still need.
    #[must_use]
    pub fn releasable_up_to(&self) -> LogIndex {
        self.locked().state.releasable_up_to()
    }

    /// Returns the highest index up to which all bodies have left the log, or will have once the current
    /// checkpoint completes.
    #[must_use]
    pub fn moved(&self) -> LogIndex {
        LogIndex(self.locked().state.moved())
    }

    /// Returns the positions that may still be live, for [`Replica::settle_ahead`] on a lagging replica.
    #[must_use]
    pub fn live_set(&self) -> LiveSet {
        self.locked().state.live_set()
    }

    /// Settles the messages that a more up-to-date replica has already settled, and returns how many there
    /// were. The next checkpoint frees their disk space.
    #[must_use]
    pub fn settle_ahead(&self, live: &LiveSet) -> u64 {
        self.locked().state.settle_ahead(live)
    }

    /// Returns whether a queue has changed since the last checkpoint.
    #[must_use]
    pub fn has_changed_queues(&self) -> bool {
        self.locked().state.has_changed_queues()
    }

    /// Returns the size of the bodies that the next checkpoint must write to segments.
    #[must_use]
    pub fn logged_stream_bytes(&self) -> u64 {
        self.locked().state.streams.values().map(|stream| stream.logged_bytes()).sum()
    }

    /// Returns whether a checkpoint would delete segment files.
    #[must_use]
    pub fn has_unneeded_segments(&self) -> bool {
        self.locked().segments.has_unneeded()
    }

    /// Returns whether the next checkpoint would compact a body file.
    #[must_use]
    pub fn has_sparse_files(&self) -> bool {
        !self.locked().sparse.is_empty()
    }

    /// Returns the number of runs that were added since the last checkpoint.
    #[must_use]
    pub fn new_runs(&self) -> u64 {
        self.locked().state.new_runs
    }

    /// Returns the state that a new leader starts from.
    #[must_use]
    pub fn opening_state(&self) -> OpeningState {
        self.locked().state.opening()
    }

    /// Calls `read` with the histories. No entry is applied meanwhile, so it must be brief.
    pub fn with_histories<T>(&self, read: impl FnOnce(&dyn HistoryStore) -> T) -> T {
        read(&self.locked().state)
    }

    /// Returns what the histories could free. The cost is linear in their number.
    #[must_use]
    pub fn reclaimable(&self) -> Reclaimable {
        self.locked().state.reclaimable()
    }

    /// Returns a hash of the whole state, for comparing replicas that have applied the same entry.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.locked().state.fingerprint()
    }

    /// Returns the number of runs in memory and their approximate size in bytes.
    #[must_use]
    pub fn memory(&self) -> (usize, usize) {
        let locked = self.locked();
        (locked.state.runs(), locked.state.memory())
    }

    /// Returns whether the store has failed, in which case that failure is the cause of any read error.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.0.log.failure().reason().is_some()
    }

    /// Collects the changes since the last checkpoint, and the live bodies in log entries up to `purge_up_to`
    /// or the last applied entry, whichever is lower. After [`crate::Store::checkpoint`], the log may be
    /// purged up to that entry. Blocks on reading the log. The cost is linear in the number of changes and
    /// moved bodies.
    ///
    /// Reads about `budget` bytes of the log at most, and subtracts the amount from `budget`. If the budget
    /// runs out, [`CheckpointPart::purge_up_to`] stays below the requested entry. The messages of streams are
    /// appended to their segments whatever entry they are in, within a budget of their own.
    ///
    /// # Errors
    /// Returns [`StoreError::CheckpointLost`] if an earlier part was created but not written, or any error
    /// from reading the log.
    pub fn checkpoint_part(
        &self,
        purge_up_to: LogIndex,
        budget: &mut usize,
    ) -> Result<CheckpointPart, StoreError> {
        let (mut unmoved, sparse, moved, mut up_to, mut flush, planned_space) = {
            let locked = self.locked();
            if locked.outstanding {
                return Err(StoreError::CheckpointLost(self.0.shard));
            }
            let up_to = purge_up_to.min(locked.state.applied()).0.max(locked.state.moved());
            (
                Vec::from_iter(
                    locked.state.unmoved(0).map(|(entry, _)| entry).take_while(|entry| *entry <= up_to),
                ),
                locked.sparse.clone(),
                locked.state.moved(),
                up_to,
                self.0.plan_flush(&locked),
                locked.space,
            )
        };
        let left_from = if flush.has_runs() { flush.limit(self.0.rocks.free_bytes()) } else { None };
        let is_out_of_space = left_from.is_some() && !flush.has_runs();
        let has_more = left_from.is_some() && !is_out_of_space;
        up_to = left_from.map_or(up_to, |entry| up_to.min(entry - 1).max(moved));
        let flushed = flush.run(&self.0.directory, |entry| self.0.read_entry(entry));
        unmoved.retain(|entry| *entry <= up_to);
        let mut relocation = Relocation::new(&self.0);
        let relocated = relocation.leave_log(moved + 1..up_to + 1, &unmoved, budget).and_then(|left_from| {
            up_to = left_from.map_or(up_to, |entry| entry - 1);
            relocation.compact(&sparse)?;
            relocation.write()
        });
        let (changes, (stream_writes, unneeded), (extents, bodies), progress, space, freed, pages) = {
            let mut locked = self.locked();
            if locked.outstanding {
                return Err(StoreError::CheckpointLost(self.0.shard));
            }
            let LockedState { state, segments, space, .. } = &mut *locked;
            let moves = if *space == planned_space {
                relocated?;
                flushed?.into_iter().for_each(|flushed| segments.add(state, flushed));
                relocation.commit(state)
            } else {
                // A snapshot has replaced the state, and may have purged the log entries while they were read.
                flushed.iter().flatten().for_each(|flushed| flushed.discard());
                Default::default()
            };
            let stream_changes = segments.take_changes(state, *space);
            if has_more {
                state.changed_streams.extend(
                    state.streams.iter().filter(|(_, stream)| !stream.logged.is_empty()).map(|(id, _)| *id),
                );
            }
            let changes = locked.state.take_changes();
            locked.state.set_moved(up_to);
            locked.outstanding = true;
            let progress = Progress {
                applied: locked.state.applied(),
                term: locked.state.applied_term(),
                generation: locked.space.generation,
                moved: locked.state.moved(),
                raft_meta: locked.raft_meta.clone(),
            };
            let (freed, pages) = (locked.state.take_freed_bytes(), locked.state.take_new_pages());
            (changes, stream_changes, moves, progress, locked.space, freed, pages)
        };
        self.0.files.page_out(pages);
        // The changes were collected under the lock, and are copied after releasing it.
        let mut part = BatchBuilder::new(&self.0.rocks, space)?;
        part.changes(&changes);
        if !stream_writes.is_empty() {
            self.0.rocks.mark_streams()?;
        }
        if changes
            .iter()
            .any(|change| matches!(change, Change::PutQueue { queue, .. } if is_side_lane(*queue)))
        {
            self.0.rocks.mark_groups()?;
        }
        if changes.iter().any(|change| matches!(change, Change::PutPage { .. })) {
            // Releases that do not know body files would also return archived messages to their queues.
            self.0.rocks.mark_body_files()?;
        }
        part.stream_writes(stream_writes);
        bodies.iter().for_each(|body| part.body(body));
        extents.iter().for_each(|(first, extent)| part.extent(*first, extent.as_deref()));
        Ok(CheckpointPart {
            is_out_of_space,
            has_more,
            ..CheckpointPart::replica(part, progress, Arc::clone(&self.0), freed, unneeded, extents)
        })
    }

    /// Starts a consistent snapshot of the replica as of the last applied entry, for a follower that needs
    /// purged entries. A dedicated thread reads the snapshot lazily, and exits when the reader is dropped.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the thread cannot be started or the log cannot be read.
    pub fn snapshot(&self) -> Result<SnapshotReader, StoreError> {
        SnapshotReader::start(&self.0)
    }

    /// Returns what each stream has in segments, which a snapshot for this replica may leave out.
    #[must_use]
    pub fn held_ranges(&self) -> BTreeMap<QueueId, HeldRange> {
        let locked = self.locked();
        let streams = locked.state.streams.iter();
        streams
            .filter_map(|(queue, stream)| Some((*queue, locked.segments.held_range(*queue, stream)?)))
            .collect()
    }

    /// Returns a writer that receives another replica's snapshot. The replica is unchanged until
    /// [`SnapshotWriter::finish`] is called.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] on a disk error.
    pub fn snapshot_writer(&self) -> Result<SnapshotWriter, StoreError> {
        SnapshotWriter::start(&self.0)
    }

    /// Counts this replica's messages and shared bodies in the message store. This scans all of them, so it
    /// is meant for tests and repair.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the read fails.
    pub fn stored(&self) -> Result<(u64, u64), StoreError> {
        let space = self.locked().space;
        let count = |kind: u8| {
            let rocks = &self.0.rocks;
            let options = scan(space.kind(kind), space.kind(kind + 1));
            let mut stored = rocks.db().raw_iterator_cf_opt(&rocks.state()?, options);
            stored.seek_to_first();
            let mut count = 0;
            while stored.valid() {
                count += 1;
                stored.next();
            }
            stored.status().map_err(StoreError::disk("read the state"))?;
            Ok(count)
        };
        Ok((count(b'M')?, count(b'S')?))
    }

    pub(crate) fn locked(&self) -> RankedGuard<'_, LockedState> {
        self.0.locked.lock()
    }

    fn apply_error(&self, reason: ApplyError) -> StoreError {
        StoreError::Apply { shard: self.0.shard, reason }
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("shard", &self.0.shard).finish_non_exhaustive()
    }
}
