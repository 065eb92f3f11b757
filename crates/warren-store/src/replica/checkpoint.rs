//! The data that groups write at a checkpoint. Each group writes one batch, which is atomic because it
//! touches a single column family. All groups share one flush.

use std::sync::Arc;

use bytes::Bytes;
use rocksdb::WriteBatch;
use warren_proto::shard::staging_queue;
use warren_types::{GroupId, LogIndex, QueueId, Term};

use crate::StoreError;
use crate::bodies::{Extent, ExtentChanges};
use crate::db::checksum;
use crate::db::keys::{self, KeySpace};
use crate::db::rocks::{Family, Rocks};
use crate::db::values::{self, Progress};
use crate::replica::body::Body;
use crate::replica::segment_store::Write;
use crate::replica::state::Inner;
use crate::segments::Segment;
use crate::shard::Change;

/// Maximum number of adjacent messages that are deleted individually. Longer ranges use a range tombstone,
/// which later reads must skip.
const POINT_DELETES_MAX: u64 = 16;

/// The data that one group contributes to [`crate::Store::checkpoint`]. If it is dropped without being
/// written, its replica can write no further checkpoints; see [`StoreError::CheckpointLost`].
pub struct CheckpointPart {
    pub(crate) group: GroupId,
    pub(crate) content: Content,
    pub(crate) progress: Progress,
    pub(crate) is_out_of_space: bool,
    pub(crate) has_more: bool,
}

pub(crate) enum Content {
    /// A shard replica's changes. `freed` is the number of bytes in the message store that they turn into
    /// garbage, and `unneeded` are the segments that they no longer list.
    Replica {
        batch: WriteBatch,
        space: KeySpace,
        replica: Arc<Inner>,
        freed: u64,
        unneeded: Vec<Segment>,
        extents: ExtentChanges,
    },
    Blob {
        name: String,
        bytes: Bytes,
    },
}

impl CheckpointPart {
    pub(crate) fn replica(
        part: BatchBuilder<'_>,
        progress: Progress,
        replica: Arc<Inner>,
        freed: u64,
        unneeded: Vec<Segment>,
        extents: ExtentChanges,
    ) -> Self {
        let BatchBuilder { batch, space, .. } = part;
        let group = GroupId::from(space.shard);
        Self {
            group,
            content: Content::Replica { batch, space, replica, freed, unneeded, extents },
            progress,
            is_out_of_space: false,
            has_more: false,
        }
    }

    /// Creates the part for a state machine that is saved as a whole, such as the catalogue.
    /// `bytes` is its state after `applied`, and replaces the blob under `name`. After the
    /// checkpoint, the group's log may be purged up to `applied`.
    #[must_use]
    pub fn blob(
        group: GroupId,
        applied: LogIndex,
        term: Term,
        raft_meta: Bytes,
        name: &str,
        bytes: Bytes,
    ) -> Self {
        let progress = Progress { applied, term, generation: 0, moved: applied.0, raft_meta };
        Self {
            group,
            content: Content::Blob { name: name.to_owned(), bytes },
            progress,
            is_out_of_space: false,
            has_more: false,
        }
    }

    /// Returns the id of the Raft group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the last applied entry that the checkpoint covers.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.progress.applied
    }

    /// Returns whether streams have more messages in the log than one checkpoint moves.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Returns whether messages of streams stay in the log because the disk has no room for them.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        self.is_out_of_space
    }

    /// Returns the index up to which the log may be purged once this part is written.
    #[must_use]
    pub fn purge_up_to(&self) -> LogIndex {
        LogIndex(self.progress.moved)
    }
}

impl std::fmt::Debug for CheckpointPart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckpointPart")
            .field("group", &self.group)
            .field("progress", &self.progress)
            .finish()
    }
}

/// Builds a RocksDB write batch from the changes to one key generation of a shard.
pub(crate) struct BatchBuilder<'a> {
    rocks: &'a Rocks,
    family: Family<'a>,
    batch: WriteBatch,
    space: KeySpace,
}

impl<'a> BatchBuilder<'a> {
    pub(crate) fn new(rocks: &'a Rocks, space: KeySpace) -> Result<Self, StoreError> {
        Ok(Self { rocks, family: rocks.state()?, batch: WriteBatch::default(), space })
    }

    pub(crate) fn changes(&mut self, changes: &[Change]) {
        for change in changes {
            self.change(change);
        }
    }

    pub(crate) fn change(&mut self, change: &Change) {
        let space = self.space;
        match change {
            Change::Reset => {
                for kind in *b"QRM" {
                    let (staging_start, _) = space.prefix_range(kind, staging_queue(0).0);
                    let (_, staging_end) = space.prefix_range(kind, staging_queue(u64::MAX).0);
                    self.batch.delete_range_cf(&self.family, space.kind(kind), staging_start);
                    self.batch.delete_range_cf(&self.family, staging_end, space.kind(kind + 1));
                }
            }
            Change::DropQueue { queue } => {
                self.batch.delete_cf(&self.family, space.queue(*queue));
                for kind in *b"RM" {
                    let (from, to) = space.prefix_range(kind, queue.0);
                    self.batch.delete_range_cf(&self.family, from, to);
                }
            }
            Change::PutQueue { queue, meta } => {
                self.put(&space.queue(*queue), &values::encode_queue(*meta));
            }
            Change::PutRun { queue, run, settled, counts } => {
                self.put(&space.run(*queue, run.first), &values::encode_run(run, settled, counts));
            }
            Change::DeleteRuns { queue, first, last, runs } => {
                if *runs == 1 {
                    self.batch.delete_cf(&self.family, space.run(*queue, *first));
                } else {
                    let (from, to) = (space.run(*queue, *first), space.run(*queue, last.saturating_add(1)));
                    self.batch.delete_range_cf(&self.family, from, to);
                }
            }
            Change::FreeMessages { queue, first, last } => self.free(*queue, *first, *last),
            Change::FreeEntry { entry } => {
                let (from, to) = space.prefix_range(b'S', *entry);
                self.batch.delete_range_cf(&self.family, from, to);
            }
            Change::PutPage { queue, page } => {
                self.put(&space.page(*queue, page.numbers().start), &page.encode())
            }
            Change::DeletePage { queue, key } => self.batch.delete_cf(&self.family, space.page(*queue, *key)),
            Change::PutSession { session, last_seq, refused } => {
                self.put(&space.session(*session), &values::encode_session(*last_seq, refused));
            }
            Change::DeleteSession { session } => {
                self.batch.delete_cf(&self.family, space.session(*session));
            }
        }
    }

    pub(crate) fn stream_writes(&mut self, writes: Vec<Write>) {
        for (key, value) in writes {
            match value {
                Some(value) => self.put(&key, &value),
                None => self.batch.delete_cf(&self.family, key),
            }
        }
    }

    pub(crate) fn body(&mut self, body: &Body) {
        self.put(&body.key(self.space), body.value());
    }

    /// Writes or deletes the extent that starts at the log index `first`.
    pub(crate) fn extent(&mut self, first: u64, extent: Option<&Extent>) {
        match extent {
            Some(extent) => self.put(&self.space.extent(first), &extent.encode()),
            None => self.batch.delete_cf(&self.family, self.space.extent(first)),
        }
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.batch.put_cf(&self.family, key, checksum::seal(key, value));
    }

    /// Writes the collected changes without flushing them, and starts a new batch.
    pub(crate) fn write(&mut self) -> Result<(), StoreError> {
        self.rocks.write_state(std::mem::take(&mut self.batch))
    }

    fn free(&mut self, queue: QueueId, first: u64, last: u64) {
        if last - first < POINT_DELETES_MAX {
            for position in first..=last {
                self.batch.delete_cf(&self.family, self.space.message(queue, position));
            }
        } else {
            let to = self.space.message(queue, last.saturating_add(1));
            self.batch.delete_range_cf(&self.family, self.space.message(queue, first), to);
        }
    }
}

/// Adds the group's progress to its batch.
pub(crate) fn put_progress(
    rocks: &Rocks,
    batch: &mut WriteBatch,
    group: GroupId,
    progress: &Progress,
) -> Result<(), StoreError> {
    let key = keys::applied(group);
    batch.put_cf(&rocks.state()?, key, checksum::seal(&key, &progress.encode()));
    Ok(())
}
