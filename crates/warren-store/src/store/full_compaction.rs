//! The steps of a full compaction, which removes deleted data from every file of the store. `warren-raft` takes them in
//! this order, and writes checkpoints in between:
//!
//! 1. With the deleted data purged from the logs, [`Store::close_log_segment`] sets a boundary.
//! 2. Further purges remove the segments before it.
//! 3. The [`Store::body_files_with_garbage`] are rewritten.
//! 4. [`Store::compact_database`] rewrites RocksDB's files.

use std::collections::{BTreeMap, BTreeSet};

use rocksdb::WriteBatch;
use warren_types::GroupId;

use super::Store;
use crate::StoreError;
use crate::bodies::FIRST_WRITTEN;
use crate::db::checksum;
use crate::db::keys::KeySpace;
use crate::db::rocks::{CompactionOutcome, Garbage, Rocks, scan};
use crate::db::values::{self, StoredBody};

impl Store {
    /// Makes the next write or [`Self::shrink_log`] start a segment in a new file, and returns its number. Returns
    /// `None` if the disk has no space for it. Blocks.
    #[must_use]
    pub fn close_log_segment(&self) -> Option<u64> {
        let wal = &self.0.core.wal;
        wal.free_bytes().is_ok_and(|free| free / 2 >= self.0.log_segment_bytes).then(|| wal.close_segment())
    }

    /// Returns the number of the log's oldest segment.
    #[must_use]
    pub fn oldest_log_segment(&self) -> u64 {
        self.0.core.wal.oldest_segment()
    }

    /// Returns the body files that may hold deleted data, except for the log's segments from `boundary` on.
    #[must_use]
    pub fn body_files_with_garbage(&self, boundary: u64) -> Vec<u64> {
        let mut numbers = self.0.bodies.files.numbers();
        numbers.retain(|number| !(boundary..FIRST_WRITTEN).contains(number));
        // The bytes of each written file that are not in an extent without garbage.
        let mut unexplained = BTreeMap::<u64, u64>::new();
        for replica in self.open_replicas() {
            let locked = replica.locked.lock();
            for extent in locked.bodies.extents().filter(|extent| extent.file.number >= FIRST_WRITTEN) {
                if locked.state.filed().weight(extent.first()) >= extent.initial_weight {
                    let bytes = unexplained.entry(extent.file.number).or_insert_with(|| extent.file.size());
                    *bytes = bytes.saturating_sub(extent.span_bytes);
                }
            }
        }
        numbers.into_iter().filter(|number| unexplained.get(number) != Some(&0)).collect()
    }

    /// Has the next checkpoints rewrite these files instead of those of the previous call. Returns how many of them
    /// are still on disk.
    #[must_use]
    pub fn rewrite_body_files(&self, numbers: &[u64]) -> usize {
        let existing = self.0.bodies.files.numbers();
        let mut to_rewrite = self.0.bodies.to_rewrite.lock();
        *to_rewrite = numbers.iter().copied().filter(|number| existing.contains(number)).collect();
        to_rewrite.len()
    }

    /// Removes all deleted values from RocksDB's files. Returns false if some remain, because a snapshot is being read
    /// or the disk is too full. Blocks, possibly for minutes.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the database fails or is corrupt.
    pub fn compact_database(&self) -> Result<bool, StoreError> {
        let (rocks, failure) = (&self.0.core.rocks, &self.0.core.failure);
        failure.check()?;
        for replica in self.open_replicas() {
            let _no_checkpoint = self.0.checkpoint.lock();
            let space = replica.locked.lock().space;
            delete_unreferenced_bodies(rocks, space)?;
        }
        if rocks.has_snapshots()? {
            return Ok(false);
        }
        let outcome =
            self.0.reclaimer.exclusively(|| rocks.compact_state(Garbage::Any, || rocks.free_bytes()))?;
        Ok(outcome == CompactionOutcome::All)
    }
}

/// Deletes the shared bodies whose messages are all settled. Otherwise they stay until their whole entry is settled.
fn delete_unreferenced_bodies(rocks: &Rocks, space: KeySpace) -> Result<(), StoreError> {
    let mut unreferenced = BTreeSet::new();
    for_each(rocks, space, b'S', |key, _| Some(_ = unreferenced.insert(key.to_vec())))?;
    if unreferenced.is_empty() {
        return Ok(());
    }
    for_each(rocks, space, b'M', |key, sealed| {
        let value = checksum::unseal(key, sealed)?;
        if let StoredBody::Shared { entry, ordinal } = values::decode_moved(&value.to_vec().into())? {
            unreferenced.remove(&space.shared(entry, ordinal));
        }
        Some(())
    })?;
    let (mut batch, family) = (WriteBatch::default(), rocks.state()?);
    unreferenced.iter().for_each(|key| batch.delete_cf(&family, key));
    rocks.write_state(batch)
}

/// Passes each key of one kind and its sealed value to `visit`, which returns `None` if they are corrupt.
fn for_each(
    rocks: &Rocks,
    space: KeySpace,
    kind: u8,
    mut visit: impl FnMut(&[u8], &[u8]) -> Option<()>,
) -> Result<(), StoreError> {
    let mut stored =
        rocks.db().raw_iterator_cf_opt(&rocks.state()?, scan(space.kind(kind), space.kind(kind + 1)));
    stored.seek_to_first();
    while let Some((key, sealed)) = stored.item() {
        visit(key, sealed)
            .ok_or(StoreError::CorruptState { group: GroupId::from(space.shard), what: "a message" })?;
        stored.next();
    }
    stored.status().map_err(StoreError::disk("read the state"))
}
