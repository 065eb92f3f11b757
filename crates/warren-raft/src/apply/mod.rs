//! Applies committed entries, with the same result on every replica. Entries come from `log_store`, and
//! change either a shard in `warren-store` or the catalogue.

pub(crate) mod catalogue;
mod checkpoint_schedule;
pub(crate) mod progress;
pub(crate) mod shard;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder, alias};
use warren_store::{CheckpointPart, StoreError};
use warren_types::LogIndex;

use crate::apply::catalogue::CatalogueMachine;
use crate::apply::progress::Progress;
use crate::apply::shard::ShardMachine;
use crate::storage::snapshot::SnapshotData;
use crate::types::{LogId, SnapshotMeta, StoredMembership, Types};

/// The state machine of a group. Clones share their state.
#[derive(Clone)]
pub(crate) enum Machine {
    Catalogue(Arc<CatalogueMachine>),
    Shard(Arc<ShardMachine>),
}

impl Machine {
    /// The last applied entry, and the membership as of that entry.
    pub(crate) fn progress(&self) -> Progress {
        match self {
            Self::Catalogue(machine) => machine.progress(),
            Self::Shard(machine) => machine.progress(),
        }
    }

    /// Returns the progress as of the last checkpoint, which can be recovered without the log.
    pub(crate) fn durable(&self) -> Progress {
        match self {
            Self::Catalogue(machine) => machine.durable(),
            Self::Shard(machine) => machine.durable(),
        }
    }

    /// Returns the highest index up to which the log can be purged without losing a message body that a queue
    /// still needs.
    pub(crate) fn purgeable_index(&self) -> LogIndex {
        match self {
            Self::Catalogue(machine) => machine.progress().index(),
            Self::Shard(machine) => machine.replica().releasable_up_to(),
        }
    }

    /// Returns the replica, if the group is a shard.
    pub(crate) fn replica(&self) -> Option<&warren_store::Replica> {
        match self {
            Self::Catalogue(_) => None,
            Self::Shard(machine) => Some(machine.replica()),
        }
    }

    /// Returns whether a checkpoint would delete files of streams.
    pub(crate) fn has_unneeded_segments(&self) -> bool {
        matches!(self, Self::Shard(machine) if machine.replica().has_unneeded_segments())
    }

    /// Returns whether the group needs a checkpoint before the next routine one.
    pub(crate) fn is_checkpoint_due(&self) -> bool {
        match self {
            Self::Catalogue(machine) => machine.is_checkpoint_due(),
            Self::Shard(machine) => machine.replica().has_sparse_files(),
        }
    }

    /// Returns the number of runs that were added since the last checkpoint.
    pub(crate) fn new_runs(&self) -> u64 {
        match self {
            Self::Catalogue(_) => 0,
            Self::Shard(machine) => machine.replica().new_runs(),
        }
    }

    /// Returns the data that a checkpoint must write before the log can be purged up to `purge_up_to`, and
    /// the progress that this data covers. Returns `None` if nothing has changed. Blocks the calling thread.
    pub(crate) fn checkpoint_part(
        &self,
        purge_up_to: LogIndex,
        budget: &mut usize,
    ) -> Result<Option<(CheckpointPart, Progress)>, StoreError> {
        match self {
            Self::Catalogue(machine) => Ok(machine.checkpoint_part()),
            Self::Shard(machine) => machine.checkpoint_part(purge_up_to, budget),
        }
    }

    /// Records that a checkpoint has been written.
    pub(crate) fn set_durable(&self, progress: Progress) {
        match self {
            Self::Catalogue(machine) => machine.set_durable(progress),
            Self::Shard(machine) => machine.set_durable(progress),
        }
    }
}

/// Reports a checkpoint to openraft as a snapshot, which allows purging the log. The state itself is read
/// only when a follower needs it.
pub(crate) struct Builder(SnapshotMeta);

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<alias::SnapshotOf<Types, SnapshotData>, io::Error> {
        Ok(alias::SnapshotOf::<Types, SnapshotData> { meta: self.0.clone(), snapshot: SnapshotData::Empty })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let progress = self.progress();
        Ok((progress.applied, progress.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        match self {
            Self::Catalogue(machine) => machine.apply(entries).await,
            Self::Shard(machine) => machine.apply(entries).await,
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.durable().snapshot_meta())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), io::Error> {
        match self {
            Self::Catalogue(machine) => machine.install(meta, data).await,
            Self::Shard(machine) => machine.install(meta, data).await,
        }
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<alias::SnapshotOf<Types, SnapshotData>>, io::Error> {
        match self {
            Self::Catalogue(machine) => machine.snapshot().await,
            Self::Shard(machine) => machine.snapshot().await,
        }
    }
}

/// Wraps an error as fatal for openraft, which stops the replica.
pub(crate) fn fatal(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

/// Returns the bytes of a snapshot that is held in memory.
pub(crate) fn into_bytes(data: SnapshotData) -> Result<Bytes, io::Error> {
    match data {
        SnapshotData::InMemory(bytes) => Ok(*bytes),
        SnapshotData::Empty | SnapshotData::Outgoing(_) | SnapshotData::Incoming(_) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected snapshot type for this group"))
        }
    }
}
