//! The shard snapshots that this node holds for a backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use warren_store::SnapshotReader;
use warren_types::ShardId;

/// The snapshots of the current backup.
#[derive(Default)]
pub(crate) struct BackupSnapshots(Mutex<HeldSnapshots>);

impl BackupSnapshots {
    pub(crate) fn lock(&self) -> MutexGuard<'_, HeldSnapshots> {
        self.0.lock()
    }
}

/// The backup's id and its snapshots.
#[derive(Default)]
pub(crate) struct HeldSnapshots {
    /// The backup's id.
    pub(crate) backup: u64,
    pub(crate) shards: BTreeMap<ShardId, ShardSnapshot>,
}

/// One shard's snapshot.
pub(crate) struct ShardSnapshot {
    /// The snapshot's reader, or `None` while a chunk is being read.
    pub(crate) reader: Option<Box<SnapshotReader>>,
    /// The last chunk sent, kept in case the response was lost.
    pub(crate) last: (u32, Bytes),
    pub(crate) last_used: Instant,
}
