//! Rebuilds a shard's state in memory from a stopped node's checkpoint and log.
//!
//! All entries are applied, whether or not the node knew them to be committed, because a leader confirms a publish
//! before its followers learn of the commit.

use std::fmt;

use bytes::Bytes;
use warren_proto::shard::{Op, Record, is_side_lane};
use warren_types::{GroupId, LogIndex, MessageFormat, ShardId, Term, UnixMillis};

use super::checkpoint;
use super::store::StoppedStore;
use crate::LogEntry;
use crate::replica::state::LockedState;

/// A stopped node's copy of a shard.
pub struct SalvagedShard<'a> {
    pub(in crate::replica) store: &'a StoppedStore,
    pub(in crate::replica) replica: LockedState,
    /// The number of log entries that could not be applied.
    pub missing_entries: u64,
    /// Whether all or part of the checkpoint is lost. Settled messages may then return, and others may be missing.
    pub is_checkpoint_corrupt: bool,
    /// The last applied entry that has a payload but no record. Its content is `warren-raft`'s.
    pub last_raft_entry: Option<LogEntry>,
}

impl<'a> SalvagedShard<'a> {
    /// Reads the store's copy of a shard. Returns `None` if it has none.
    #[must_use]
    pub fn read(store: &'a StoppedStore, shard: ShardId) -> Option<Self> {
        // A log that was never purged replaces the checkpoint.
        let from_log = |durable| {
            let copy = Self::replay(store, checkpoint::empty(shard), false);
            (copy.missing_entries == 0 && copy.last().1 >= durable).then_some(copy)
        };
        let salvaged = match checkpoint::read(store, shard) {
            Ok((replica, true)) => Self::replay(store, replica, false),
            Ok((partial, false)) => {
                from_log(partial.durable).unwrap_or_else(|| Self::replay(store, partial, true))
            }
            Err(_) => from_log(LogIndex(1))
                .unwrap_or_else(|| Self::replay(store, checkpoint::from_body_files(store, shard), true)),
        };
        (salvaged.last().1 > LogIndex(0)).then_some(salvaged)
    }

    /// Returns the term and the index of the last applied entry.
    #[must_use]
    pub fn last(&self) -> (Term, LogIndex) {
        (self.replica.state.applied_term(), self.replica.state.applied())
    }

    /// Returns the Raft metadata of the checkpoint.
    #[must_use]
    pub fn raft_meta(&self) -> Bytes {
        self.replica.raft_meta.clone()
    }

    /// Returns the time of the last record that the log still has.
    #[must_use]
    pub fn last_write(&self) -> Option<UnixMillis> {
        let entries = self.store.log.entries_after(self.group(), 0).rev();
        let mut records = entries.filter(|entry| entry.kind == LogEntry::RECORD);
        records.find_map(|entry| Record::decode(entry.payload).ok()).map(|record| record.time)
    }

    pub(in crate::replica) fn group(&self) -> GroupId {
        GroupId::from(self.replica.space.shard)
    }

    fn replay(store: &'a StoppedStore, replica: LockedState, is_checkpoint_corrupt: bool) -> Self {
        let mut shard =
            Self { store, replica, missing_entries: 0, is_checkpoint_corrupt, last_raft_entry: None };
        let group = shard.group();
        for entry in store.entries_after(group, shard.replica.durable) {
            // Entries of an older term are left over from before the snapshot that replaced them.
            if entry.term < shard.last().0 {
                return shard;
            }
            shard.apply(entry);
        }
        shard.missing_entries += store.last_index(group).0.saturating_sub(shard.last().1.0);
        shard
    }

    /// Applies an entry. One that cannot be decoded is skipped, and counts as missing.
    fn apply(&mut self, entry: LogEntry) {
        let mut record = match entry.kind {
            LogEntry::RECORD => match Record::decode(entry.payload.clone()) {
                Ok(record) => record,
                Err(_) => return,
            },
            _ => Record::default(),
        };
        self.missing_entries += entry.index.0.saturating_sub(self.last().1.0 + 1);
        if self.missing_entries > 0 || self.is_checkpoint_corrupt {
            keep_additions(&mut record);
        }
        if self.replica.state.apply(entry.index, entry.term, &record).is_ok() {
            self.replica.release_segments(&record);
        }
        if entry.kind != LogEntry::RECORD && !entry.payload.is_empty() {
            self.last_raft_entry = Some(entry);
        }
    }
}

/// Reduces a record to the operations that are safe after a gap. The lost entries have assigned an unknown number of
/// positions, so an operation that names a position could remove a message that was never acknowledged.
fn keep_additions(record: &mut Record) {
    record.ops.retain_mut(|op| match op {
        Op::Enqueue(enqueue) => {
            // The messages stay in the list, because a body is found by its index in the entry.
            for enqueued in &mut enqueue.messages {
                let is_offset = enqueued.message.format == MessageFormat::STORED_OFFSET;
                enqueued.queues.retain(|queue| !is_offset && !is_side_lane(*queue));
            }
            true
        }
        Op::Import(_)
        | Op::OpenStream { .. }
        | Op::CloseSession { .. }
        | Op::Reserve { .. }
        | Op::Skip { .. } => true,
        Op::Settle { .. }
        | Op::Return { .. }
        | Op::Purge { .. }
        | Op::DropQueue { .. }
        | Op::Refuse { .. }
        | Op::Unreserve { .. }
        | Op::MarkUsed { .. }
        | Op::History(_)
        | Op::TrimStream { .. } => false,
    });
}

impl fmt::Debug for SalvagedShard<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SalvagedShard").field("last", &self.last()).finish_non_exhaustive()
    }
}
