//! The copies of shards that this node reads for a backup.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use warren_store::SnapshotReader;
use warren_types::ShardId;

/// The copies, all of one backup.
#[derive(Default)]
pub(crate) struct Copies(Mutex<Held>);

impl Copies {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.lock()
    }
}

/// What there is.
#[derive(Default)]
pub(crate) struct Held {
    /// The backup's number.
    pub(crate) backup: u64,
    pub(crate) shards: BTreeMap<ShardId, Copy>,
}

/// A shard's copy.
pub(crate) struct Copy {
    /// Taken out while a part is read.
    pub(crate) reader: Option<Box<SnapshotReader>>,
    /// The last part that was given, in case its answer was lost.
    pub(crate) last: (u32, Bytes),
    pub(crate) used: Instant,
}
