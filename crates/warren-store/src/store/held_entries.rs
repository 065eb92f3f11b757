//! Reports the log entries that a snapshot for this node can leave out.

use warren_types::ShardId;

use super::Store;
use crate::StoreError;
use crate::replica::salvage::donor::adopt_files;

/// The most ranges that are reported. The entries after them are received again.
const RANGES_MAX: usize = 1 << 16;

impl Store {
    /// Returns the ranges of a shard's log entries whose live messages are in body files, for
    /// [`SnapshotReader::omit_entries`](crate::SnapshotReader::omit_entries). Blocks, and the first call reads all of
    /// a [donor](crate::StoreOptions::donor).
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::replica`].
    pub fn held_entries(&self, shard: ShardId) -> Result<Vec<(u64, u64)>, StoreError> {
        let replica = self.replica(shard)?.0;
        let (files, mut donor) = (&self.0.bodies.files, self.0.bodies.donor.lock());
        if let Some(path) = donor.unread.take_if(|_| files.is_enabled()) {
            let last_segment = self.0.core.wal.oldest_segment().saturating_sub(1);
            match adopt_files(&path, files, last_segment) {
                Ok(shards) => donor.shards = shards,
                Err(error) => tracing::warn!(%error, "failed to reuse the corrupt store's files"),
            }
        }
        if let Some(held) = donor.shards.remove(&shard) {
            *replica.donated.lock() = Some(held);
        }
        drop(donor);
        Ok(replica.held().entries.iter().take(RANGES_MAX).collect())
    }

    /// Returns whether the directory of the [donor](crate::StoreOptions::donor) still exists.
    #[must_use]
    pub fn has_donor(&self) -> bool {
        self.0.bodies.donor_path.as_ref().is_some_and(|path| path.exists())
    }

    /// Gives up the donor's files that no snapshot has used. Blocks while they are being read.
    pub fn release_donor(&self) {
        *self.0.bodies.donor.lock() = Default::default();
        self.open_replicas().iter().for_each(|replica| *replica.donated.lock() = None);
    }
}
