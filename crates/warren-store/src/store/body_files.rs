//! The decisions about body files that involve all shards: which files to delete, and which to compact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use warren_types::{GroupId, ShardId};

use super::Store;
use super::sparse_files::{FileUsage, Space, choose};
use crate::bodies::{BodyFile, BodyFiles, BodyIndex, Pace, file_numbers};
use crate::db::keys::KeySpace;
use crate::db::rocks::Rocks;
use crate::lock::{Rank, RankedMutex};
use crate::paging::Swap;
use crate::replica::held::Held;
use crate::replica::state::{Inner, read_progress};
use crate::{Spill, StoreError, StoreOptions};

/// A replica's small files are merged once it has more than this many.
const SMALL_FILES_MAX: usize = 16;
/// A file is small if its size is below the usual one divided by this.
const SMALL_FILE_DIVISOR: u64 = 64;

/// A node's body files.
pub(crate) struct NodeBodies {
    pub(super) files: Arc<BodyFiles>,
    /// The indexes of the replicas that have not been opened, which keep their files from being deleted.
    pub(super) unopened: RankedMutex<BTreeMap<ShardId, BodyIndex>>,
    /// The files that must be rewritten however little garbage they have.
    pub(super) to_rewrite: RankedMutex<BTreeSet<u64>>,
    pub(super) donor: RankedMutex<Donor>,
    pub(super) donor_path: Option<std::path::PathBuf>,
}

/// The corrupt store that this one replaces.
#[derive(Default)]
pub(super) struct Donor {
    /// Its directory, until it has been read.
    pub(super) unread: Option<std::path::PathBuf>,
    /// The messages that no replica has asked for yet.
    pub(super) shards: BTreeMap<ShardId, Arc<Held>>,
}

impl NodeBodies {
    /// Reads the index of every shard, and deletes the files that a crash has left unlisted.
    pub(crate) fn recover(rocks: &Rocks, options: &StoreOptions) -> Result<Self, StoreError> {
        let files =
            Arc::new(BodyFiles::new(rocks.db().path(), options.log_segment_bytes, options.index_bytes));
        files.scan().map_err(StoreError::io("list the body files"))?;
        let mut unopened = BTreeMap::new();
        if rocks.is_marked_for_body_files() {
            for shard in stored_shards(rocks)? {
                let Some(progress) = read_progress(rocks, GroupId::from(shard))? else { continue };
                let space = KeySpace { shard, generation: progress.generation };
                unopened.insert(shard, BodyIndex::load(rocks, space, &files)?);
            }
        }
        files.delete_unused()?;
        files.probe_links(&rocks.db().path().join("CURRENT"));
        options
            .donor
            .iter()
            .flat_map(|donor| file_numbers(donor))
            .for_each(|number| files.reserve_up_to(number));
        let donor =
            RankedMutex::new(Rank::Donor, Donor { unread: options.donor.clone(), ..Donor::default() });
        Ok(Self {
            files,
            unopened: RankedMutex::new(Rank::Leaf, unopened),
            to_rewrite: RankedMutex::new(Rank::Leaf, BTreeSet::new()),
            donor,
            donor_path: options.donor.clone(),
        })
    }
}

fn stored_shards(rocks: &Rocks) -> Result<Vec<ShardId>, StoreError> {
    let mut stored = rocks.db().raw_iterator_cf(&rocks.state()?);
    let mut shards = Vec::new();
    stored.seek_to_first();
    // The keys of blobs come last, and start with the highest number.
    while let Some(group) = stored.key().and_then(<[u8]>::first_chunk).copied().map(u32::from_be_bytes)
        && let Some(next) = group.checked_add(1)
    {
        shards.extend(GroupId(group).shard());
        stored.seek(next.to_be_bytes());
    }
    stored.status().map_err(StoreError::disk("read the state"))?;
    Ok(shards)
}

impl Store {
    /// Sets whether checkpoints and outgoing snapshots may use body files, which releases before log format 10
    /// refuse. It is off when the store opens. Existing files are read either way.
    pub fn enable_body_files(&self, is_enabled: bool) {
        self.0.bodies.files.set_enabled(is_enabled);
    }

    /// Creates a place for spilled messages beside the store. Up to `memory_bytes` of them are never written.
    #[must_use]
    pub fn spill(&self, memory_bytes: usize) -> Spill {
        // Each page has its own blocks, so that freeing them removes its messages from the disk.
        let swap = Swap::new(&self.0.core.rocks.db().path().join("messages.swap"), memory_bytes, 0);
        Spill::new(swap, Arc::clone(&self.0.bodies.files))
    }

    /// Sets whether the disk is nearly full. Checkpoints then compact files with much less garbage.
    pub fn set_short_of_space(&self, is_short: bool) {
        self.0.bodies.files.set_short_of_space(is_short);
    }

    /// Returns whether checkpoints have left files for [`Self::delete_unused_body_files`].
    #[must_use]
    pub fn has_unused_body_files(&self) -> bool {
        self.0.bodies.files.has_retired()
    }

    /// Deletes body files that checkpoints have found unused. A checkpoint itself takes only one step. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError`] if a file cannot be deleted.
    pub fn delete_unused_body_files(&self, pace: Pace) -> Result<(), StoreError> {
        self.0.core.failure.record_result(self.0.bodies.files.delete_retired(pace))
    }

    /// Retires the unused body files, and assigns sparse ones to the replicas' next checkpoints. The caller must hold
    /// the checkpoint lock. The cost is linear in the number of extents.
    pub(super) fn reclaim_body_files(&self) -> Result<(), StoreError> {
        let (core, files) = (&self.0.core, &self.0.bodies.files);
        // After a failed flush, it is unknown which files the checkpoint on disk lists.
        core.failure.check()?;
        files.swap().free_unused();
        files.retire_unused();
        self.delete_unused_body_files(Pace::Step)?;

        let replicas = self.open_replicas();
        let mut usage = self.file_usage(&replicas);
        usage.values_mut().for_each(|file| file.is_pinned |= core.wal.has_segment(file.number));
        let space = Space {
            file_bytes: files.file_bytes,
            free_bytes: if usage.is_empty() { 0 } else { core.wal.free_bytes().unwrap_or_default() },
            is_short: files.is_short_of_space(),
        };
        let chosen = choose(usage.into_values().collect(), space);
        for replica in &replicas {
            let locked = &mut *replica.locked.lock();
            let extents = locked.bodies.extents().filter(|extent| chosen.contains(&extent.file.number));
            locked.sparse.extend(extents.cloned());
        }
        Ok(())
    }

    /// Returns the use of each file that an extent lists.
    fn file_usage(&self, replicas: &[Arc<Inner>]) -> BTreeMap<u64, FileUsage> {
        let to_rewrite = self.0.bodies.to_rewrite.lock().clone();
        let mut usage = BTreeMap::<u64, FileUsage>::new();
        let mut add = |file: &BodyFile, live: u64, is_pinned: bool, is_due: bool| {
            let (number, size) = (file.number, file.size());
            let known = usage.entry(number).or_insert(FileUsage { number, size, ..FileUsage::default() });
            known.live = (known.live + live).min(size);
            known.is_pinned |= is_pinned || file.is_corrupt();
            known.is_due |= is_due || to_rewrite.contains(&number);
        };
        // A file cannot be freed while a shard that writes no checkpoints uses it.
        for extent in self.0.bodies.unopened.lock().values().flat_map(BodyIndex::extents) {
            add(&extent.file, extent.initial_bytes, true, false);
        }
        let is_small = |file: &BodyFile| {
            file.size() < self.0.bodies.files.file_bytes / SMALL_FILE_DIVISOR && !file.is_corrupt()
        };
        for replica in replicas {
            let locked = replica.locked.lock();
            let is_behind = locked.outstanding || !locked.sparse.is_empty();
            let files = locked.bodies.extents().map(|extent| &extent.file);
            let small: BTreeSet<u64> = files.filter(|file| is_small(file)).map(|file| file.number).collect();
            for extent in locked.bodies.extents() {
                let live = extent.live_bytes(locked.state.filed().weight(extent.first()));
                let is_merged = small.len() > SMALL_FILES_MAX && small.contains(&extent.file.number);
                add(&extent.file, live, is_behind, is_merged);
            }
        }
        usage
    }
}
