//! The node's RocksDB options, and the few calls that the rest of the crate needs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, BoundColumnFamily, Cache, ColumnFamilyDescriptor,
    CompactOptions, DBCompressionType, DBWithThreadMode, LogLevel, MultiThreaded, Options, ReadOptions,
    WriteBatch, WriteOptions,
};

use crate::{StoreError, StoreOptions, simulated};

const STATE: &str = "state";
/// An empty column family that exists once a checkpoint includes a stream. It keeps releases without segments from
/// opening the database. They would ignore the streams and reuse their offsets, and a marker that they took for
/// corruption would make them discard the store.
const STREAMS_MARKER: &str = "streams_need_log_format_5";
/// Like [`STREAMS_MARKER`], for a checkpoint that includes a side lane (`warren_proto::shard::is_side_lane`).
const GROUPS_MARKER: &str = "groups_need_log_format_7";
/// Like [`STREAMS_MARKER`], once the store has had a body file.
const BODY_FILES_MARKER: &str = "body_files_need_log_format_10";
/// Like [`STREAMS_MARKER`], while a blob is stored in pieces. Older releases would find no catalogue.
const PIECES_MARKER: &str = "catalogue_in_pieces_restart_newer_release_and_stop_it_with_sigterm";

/// A database to which a column family can be added while it is shared.
pub(crate) type Db = DBWithThreadMode<MultiThreaded>;
/// A handle to a column family.
pub(crate) type Family<'a> = Arc<BoundColumnFamily<'a>>;

/// Target size of a blob file. A single body that exceeds it produces a larger file.
const BLOB_FILE_BYTES: u64 = 64 << 20;

/// A compaction uses at most the free disk space divided by this number, because the log, checkpoints and
/// other programs keep writing.
const FREE_SPACE_DIVISOR: u64 = 4;

/// Free space that is always enough for a compaction to make progress.
pub(crate) const COMPACTION_FREE_BYTES: u64 = FREE_SPACE_DIVISOR * BLOB_FILE_BYTES;

/// The bounds of the number of flushed files that triggers a compaction. The lower one is RocksDB's default.
const COMPACTION_FILES_MIN: u64 = 4;
const COMPACTION_FILES_MAX: u64 = 32;
/// The size of the tables for which a compaction waits for one flushed file.
const TABLE_BYTES_PER_FLUSH: u64 = 1 << 20;
/// The number of flushed files beyond the trigger from which compactions count as behind.
const BEHIND_FILES: u64 = 6;
/// The numbers of flushed files at which RocksDB delays and stops writes. The margins are those of its defaults.
const SLOWDOWN_FILES: i32 = COMPACTION_FILES_MAX as i32 + 16;
const STOP_FILES: i32 = SLOWDOWN_FILES + 16;

/// The result of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CompactionOutcome {
    All,
    /// Some garbage remains, because the disk has no space to copy the live bodies around it.
    Partial,
}

/// The amount of garbage for which a compaction rewrites blob files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Garbage {
    /// More than half of their size.
    Most,
    Any,
}

/// Returns how many of the oldest blob files can be compacted at once with `free` bytes of disk space, up to
/// half of `files`. Compacting a file writes at most one file's size, and at most `live` bytes are written in
/// total.
fn files_to_copy(files: u64, live: u64, free: u64) -> u64 {
    let room = free / FREE_SPACE_DIVISOR;
    let half = files.div_ceil(2);
    if live <= room { half } else { half.min(room / BLOB_FILE_BYTES) }
}

/// The node's RocksDB instance.
pub(crate) struct Rocks {
    db: Db,
    /// The markers that exist.
    markers: Mutex<Vec<&'static str>>,
    /// The number of flushed files that currently triggers a compaction.
    compaction_files: AtomicU64,
    /// Whether there may be deleted bodies that the reclaimer has not counted. These come from before the
    /// last restart, from state that a snapshot replaced, from an aborted snapshot, or from a blob's pieces.
    pub(crate) has_uncounted_garbage: AtomicBool,
}

impl Rocks {
    pub(crate) fn open(dir: &Path, options: &StoreOptions) -> Result<Self, StoreError> {
        let cache = Cache::new_lru_cache(options.cache_bytes);
        let mut families = vec![ColumnFamilyDescriptor::new(STATE, state_options(options, &cache))];
        let known = if std::fs::exists(dir.join("CURRENT")).unwrap_or(true) {
            Db::list_cf(&database_options(options), dir).map_err(StoreError::disk("open the database"))?
        } else {
            Vec::new()
        };
        if known.iter().any(|family| family == "log") {
            let reason = "it was written by an early build that kept the log in RocksDB".to_owned();
            return Err(StoreError::Disk { what: "open the database", reason });
        }
        let mut markers = vec![STREAMS_MARKER, GROUPS_MARKER, BODY_FILES_MARKER, PIECES_MARKER];
        markers.retain(|marker| known.iter().any(|family| family == marker));
        families
            .extend(markers.iter().map(|marker| ColumnFamilyDescriptor::new(*marker, Options::default())));
        let db = Db::open_cf_descriptors(&database_options(options), dir, families)
            .map_err(StoreError::disk("open the database"))?;
        let rocks = Self {
            db,
            markers: Mutex::new(markers),
            compaction_files: AtomicU64::new(COMPACTION_FILES_MIN),
            has_uncounted_garbage: AtomicBool::new(true),
        };
        rocks.state()?;
        Ok(rocks)
    }

    /// Opens a stopped node's database without writing to its directory. A missing or corrupt file fails the reads of
    /// its whole key range, which is every key for a file that has not been compacted yet.
    pub(crate) fn open_read_only(dir: &Path) -> Result<Self, StoreError> {
        let options = StoreOptions { must_exist: true, ..StoreOptions::default() };
        let mut database = database_options(&options);
        database.create_missing_column_families(false);
        database.set_paranoid_checks(false);
        let state = state_options(&options, &Cache::new_lru_cache(options.cache_bytes));
        let families = [ColumnFamilyDescriptor::new(STATE, state)];
        let db = Db::open_cf_descriptors_read_only(&database, dir, families, false)
            .map_err(StoreError::disk("open the database"))?;
        Ok(Self {
            db,
            markers: Mutex::default(),
            compaction_files: AtomicU64::new(COMPACTION_FILES_MIN),
            has_uncounted_garbage: AtomicBool::new(false),
        })
    }

    /// Durably marks the database as one that has streams; see [`STREAMS_MARKER`].
    pub(crate) fn mark_streams(&self) -> Result<(), StoreError> {
        self.mark(STREAMS_MARKER)
    }

    /// Durably marks the database as one that has side lanes; see [`GROUPS_MARKER`].
    pub(crate) fn mark_groups(&self) -> Result<(), StoreError> {
        self.mark(GROUPS_MARKER)
    }

    /// Durably marks the database as one that has body files; see [`BODY_FILES_MARKER`].
    pub(crate) fn mark_body_files(&self) -> Result<(), StoreError> {
        self.mark(BODY_FILES_MARKER)
    }

    pub(crate) fn is_marked_for_body_files(&self) -> bool {
        self.markers.lock().contains(&BODY_FILES_MARKER)
    }

    /// Durably marks the database as one that has a blob in pieces; see [`PIECES_MARKER`].
    pub(crate) fn mark_pieces(&self) -> Result<(), StoreError> {
        self.mark(PIECES_MARKER)
    }

    pub(crate) fn is_marked_for_pieces(&self) -> bool {
        self.markers.lock().contains(&PIECES_MARKER)
    }

    /// Lets older releases open the database again.
    pub(crate) fn unmark_pieces(&self) -> Result<(), StoreError> {
        let mut markers = self.markers.lock();
        if markers.contains(&PIECES_MARKER) {
            self.db.drop_cf(PIECES_MARKER).map_err(StoreError::disk("unmark the database"))?;
            markers.retain(|marker| *marker != PIECES_MARKER);
        }
        Ok(())
    }

    fn mark(&self, marker: &'static str) -> Result<(), StoreError> {
        let mut markers = self.markers.lock();
        if !markers.contains(&marker) {
            self.db.create_cf(marker, &Options::default()).map_err(StoreError::disk("mark the database"))?;
            markers.push(marker);
        }
        Ok(())
    }

    pub(crate) fn db(&self) -> &Db {
        &self.db
    }

    pub(crate) fn state(&self) -> Result<Family<'_>, StoreError> {
        self.family(STATE)
    }

    fn family(&self, name: &str) -> Result<Family<'_>, StoreError> {
        self.db
            .cf_handle(name)
            .ok_or_else(|| StoreError::Disk { what: "find a column family", reason: name.to_owned() })
    }

    /// Writes `batch` without RocksDB's write-ahead log. It is durable only after
    /// [`Rocks::flush_state`].
    pub(crate) fn write_state(&self, batch: WriteBatch) -> Result<(), StoreError> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(batch, &options).map_err(StoreError::disk("write the state"))
    }

    pub(crate) fn flush_state(&self) -> Result<(), StoreError> {
        self.db.flush_cf(&self.state()?).map_err(StoreError::disk("flush the state"))?;
        // The state is durable either way, and the next flush tries again.
        if let Err(error) = self.pace_compactions() {
            tracing::debug!(%error, "failed to adjust the compaction trigger");
        }
        Ok(())
    }

    /// Lets more flushed files accumulate as the tables grow. A checkpoint adds keys to many queues, so the compaction of
    /// its file rewrites all tables. With a fixed trigger, the cost of filling many queues would be quadratic.
    fn pace_compactions(&self) -> Result<(), StoreError> {
        let files = self.number("rocksdb.live-sst-files-size")? / TABLE_BYTES_PER_FLUSH;
        // Each change writes an options file, so the trigger moves in powers of two.
        let files = 1_u64 << files.clamp(COMPACTION_FILES_MIN, COMPACTION_FILES_MAX).ilog2();
        if files != self.compaction_files.load(Ordering::Relaxed) {
            let value = files.to_string();
            let options = [("level0_file_num_compaction_trigger", value.as_str())];
            let set = self.db.set_options_cf(&self.state()?, &options);
            set.map_err(StoreError::disk("set the compaction options"))?;
            self.compaction_files.store(files, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the size of the memtables, in bytes.
    pub(crate) fn unflushed_bytes(&self) -> Result<u64, StoreError> {
        self.number("rocksdb.cur-size-all-mem-tables")
    }

    /// Returns whether so many flushed files await their first compaction that more would soon stall writes.
    pub(crate) fn is_compaction_behind(&self) -> Result<bool, StoreError> {
        Ok(self.uncompacted_files()? >= self.compaction_files.load(Ordering::Relaxed) + BEHIND_FILES)
    }

    fn uncompacted_files(&self) -> Result<u64, StoreError> {
        self.number("rocksdb.num-files-at-level0")
    }

    /// Returns the total size of the blob files, including garbage, in bytes.
    pub(crate) fn blob_bytes(&self) -> Result<u64, StoreError> {
        self.number("rocksdb.total-blob-file-size")
    }

    /// Returns the free space on the database's disk, in bytes. The space is unlimited in a simulation.
    pub(crate) fn free_bytes(&self) -> u64 {
        if simulated::is_on() {
            return u64::MAX;
        }
        let found = rustix::fs::statvfs(self.db.path());
        found.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Returns whether a reader holds a snapshot, which keeps deleted values in the files.
    pub(crate) fn has_snapshots(&self) -> Result<bool, StoreError> {
        Ok(self.number("rocksdb.num-snapshots")? > 0)
    }

    /// Returns whether the blob files are more than half garbage.
    pub(crate) fn is_mostly_garbage(&self) -> Result<bool, StoreError> {
        let garbage = self.number("rocksdb.live-blob-file-garbage-size")?;
        Ok(garbage.saturating_mul(2) > self.number("rocksdb.live-blob-file-size")?)
    }

    /// Compacts the `state` column family, so that RocksDB detects deleted bodies and removes the blob files
    /// that contain only garbage. Blocks, possibly for seconds.
    ///
    /// While the remaining files have that much `garbage`, the live bodies in the older half of the files
    /// are rewritten. If `free` reports little space, only a few files are rewritten at a time, because
    /// RocksDB does not check for space itself and rejects all writes once the disk has filled up. No file is
    /// rewritten twice, so the loop terminates.
    pub(crate) fn compact_state(
        &self,
        garbage: Garbage,
        free: impl Fn() -> u64,
    ) -> Result<CompactionOutcome, StoreError> {
        self.compact()?;
        let (mut copied, all) = (0, self.number("rocksdb.num-blob-files")?);
        let has_garbage = || match garbage {
            Garbage::Most => self.is_mostly_garbage(),
            Garbage::Any => Ok(self.number("rocksdb.live-blob-file-garbage-size")? > 0),
        };
        while copied < all && has_garbage()? {
            let files = self.number("rocksdb.num-blob-files")?;
            let garbage = self.number("rocksdb.live-blob-file-garbage-size")?;
            let live = self.number("rocksdb.live-blob-file-size")?.saturating_sub(garbage);
            let oldest = files_to_copy(files, live, free());
            if oldest == 0 {
                return Ok(CompactionOutcome::Partial);
            }
            self.copy_bodies(oldest, files)?;
            let compacted = self.compact();
            self.copy_bodies(0, files)?;
            compacted?;
            copied += oldest;
        }
        Ok(CompactionOutcome::All)
    }

    fn compact(&self) -> Result<(), StoreError> {
        let mut options = CompactOptions::default();
        // Without this option the last level, where the deleted keys are, would be left out.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.db.compact_range_cf_opt(&self.state()?, None::<&[u8]>, None::<&[u8]>, &options);
        Ok(())
    }

    /// Configures compactions to copy the live bodies out of the oldest blob files. `oldest` is the number of
    /// files to rewrite, and `files` is the total.
    fn copy_bodies(&self, oldest: u64, files: u64) -> Result<(), StoreError> {
        // Add half a file, because RocksDB rounds down.
        let share = (oldest as f64 + 0.5) / files.max(1) as f64;
        let cutoff = share.min(1.0).to_string();
        let on = if oldest > 0 { "true" } else { "false" };
        let options =
            [("enable_blob_garbage_collection", on), ("blob_garbage_collection_age_cutoff", cutoff.as_str())];
        let set = self.db.set_options_cf(&self.state()?, &options);
        set.map_err(StoreError::disk("set the compaction options"))
    }

    pub(super) fn number(&self, property: &str) -> Result<u64, StoreError> {
        let number = self.db.property_int_value_cf(&self.state()?, property);
        Ok(number.map_err(StoreError::disk("query the database size"))?.unwrap_or_default())
    }

    pub(crate) fn get_state(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.db.get_cf(&self.state()?, key).map_err(StoreError::disk("read the state"))
    }
}

/// Returns read options for a scan of `from..to`. The upper bound keeps the iterator from walking over
/// tombstones beyond the range.
pub(crate) fn scan(from: Vec<u8>, to: Vec<u8>) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    options.fill_cache(false);
    options
}

fn database_options(options: &StoreOptions) -> Options {
    let mut db = Options::default();
    db.create_if_missing(!options.must_exist);
    db.create_missing_column_families(true);
    db.set_paranoid_checks(true);
    db.set_max_open_files(options.open_files);
    db.set_max_background_jobs(2);
    // Sync incrementally, so that an fsync of the log never has to wait for a large burst.
    db.set_bytes_per_sync(1 << 20);
    db.set_log_level(LogLevel::Warn);
    db.set_max_log_file_size(1 << 20);
    db.set_keep_log_file_num(2);
    db.set_max_manifest_file_size(16 << 20);
    db.set_stats_dump_period_sec(0);
    db.set_stats_persist_period_sec(0);
    db
}

fn family_options(cache: &Cache, block_bytes: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(block_bytes);
    table.set_cache_index_and_filter_blocks(true);
    table.set_format_version(5);
    let mut family = Options::default();
    family.set_block_based_table_factory(&table);
    // Bodies are mostly compressed already or short-lived, and disk space is not the bottleneck.
    family.set_compression_type(DBCompressionType::None);
    // New data is compacted directly into the last level, so that one compaction removes what a range
    // deletion covers.
    family.set_level_compaction_dynamic_level_bytes(true);
    family
}

fn state_options(options: &StoreOptions, cache: &Cache) -> Options {
    let mut family = family_options(cache, 16 << 10);
    family.set_write_buffer_size(options.state_memtable_bytes);
    family.set_max_write_buffer_number(3);
    family.set_level_zero_slowdown_writes_trigger(SLOWDOWN_FILES);
    family.set_level_zero_stop_writes_trigger(STOP_FILES);
    family.set_target_file_size_base(32 << 20);
    // Limit how much one compaction writes before it deletes its input. The default of 25 files would not fit
    // on a nearly full disk, which is exactly when old keys must be removed.
    family.set_max_compaction_bytes(128 << 20);
    // Store bodies in blob files, so that a backlog is written once and compactions move only keys.
    family.set_enable_blob_files(true);
    family.set_min_blob_size(512);
    family.set_blob_file_size(BLOB_FILE_BYTES);
    family.set_blob_compression_type(DBCompressionType::None);
    // Queues are consumed in order, so usually a blob file becomes all garbage and is deleted
    // without copying. Only `compact_state` enables copying. RocksDB would copy old bodies in every
    // compaction, garbage or not, and so rewrite a growing backlog over and over.
    family.set_enable_blob_gc(false);
    family.set_blob_gc_age_cutoff(0.5);
    family
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_copies_no_more_than_fits_on_the_disk() {
        const GB: u64 = 1 << 30;
        // Number of files, live bytes, free bytes, and the expected number of files to copy.
        for (files, live, free, copied) in [
            (0, 0, 0, 0),
            (200, 8 * GB, 40 * GB, 100),
            (250, 8 * GB, 2 * GB, 8),
            (250, 8 * GB, COMPACTION_FREE_BYTES, 1),
            (250, 8 * GB, COMPACTION_FREE_BYTES - 1, 0),
            (250, 8 * GB, 0, 0),
            // These files contain very little live data.
            (9, 1 << 20, 4 << 20, 5),
            (9, 1 << 20, 3 << 20, 0),
        ] {
            assert_eq!(files_to_copy(files, live, free), copied, "{files} files, {live} live, {free} free");
        }
    }

    fn key(number: u32) -> [u8; 4] {
        number.to_be_bytes()
    }

    /// Creates eight files of 16 bodies each, and deletes all but every `keep_every`th body.
    fn mostly_consumed(dir: &Path, body: &[u8], keep_every: u32) -> Rocks {
        let rocks = Rocks::open(dir, &StoreOptions::default()).unwrap();
        let write = |change: &dyn Fn(&mut WriteBatch, &Family<'_>, u32), numbers: std::ops::Range<u32>| {
            let mut batch = WriteBatch::default();
            numbers.for_each(|number| change(&mut batch, &rocks.state().unwrap(), number));
            rocks.write_state(batch).unwrap();
            rocks.flush_state().unwrap();
        };
        for file in 0..8 {
            write(&|batch, state, number| batch.put_cf(state, key(number), body), file * 16..(file + 1) * 16);
        }
        let remove = |batch: &mut WriteBatch, state: &Family<'_>, number: u32| {
            if !number.is_multiple_of(keep_every) {
                batch.delete_cf(state, key(number));
            }
        };
        write(&remove, 0..128);
        rocks
    }

    #[test]
    fn large_tables_are_not_rewritten_after_every_few_checkpoints() {
        let dir = tempfile::tempdir().unwrap();
        let rocks = Rocks::open(dir.path(), &StoreOptions::default()).unwrap();
        let checkpoint = |positions: std::ops::Range<u32>| {
            let mut batch = WriteBatch::default();
            for (queue, position) in
                positions.flat_map(|position| (0..100).map(move |queue| (queue, position)))
            {
                batch.put_cf(&rocks.state().unwrap(), [key(queue), key(position)].concat(), [7; 400]);
            }
            rocks.write_state(batch).unwrap();
            rocks.flush_state().unwrap();
        };
        checkpoint(0..450);
        for position in 450..464 {
            checkpoint(position..position + 1);
            assert_eq!(rocks.number("rocksdb.compaction-pending"), Ok(0));
            assert_eq!(rocks.number("rocksdb.num-running-compactions"), Ok(0));
        }
        assert_eq!((rocks.uncompacted_files(), rocks.is_compaction_behind()), (Ok(15), Ok(false)));

        let mut batch = WriteBatch::default();
        batch.delete_range_cf(&rocks.state().unwrap(), key(0), key(100));
        rocks.write_state(batch).unwrap();
        rocks.compact().unwrap();
        checkpoint(0..1);
        assert_eq!(rocks.compaction_files.load(Ordering::Relaxed), COMPACTION_FILES_MIN);
    }

    #[test]
    fn one_compaction_leaves_no_more_garbage_than_bodies() {
        let (dir, body) = (tempfile::tempdir().unwrap(), vec![7; 16 << 10]);
        let rocks = mostly_consumed(dir.path(), &body, 16);
        let before = rocks.blob_bytes().unwrap();
        assert_eq!(rocks.compact_state(Garbage::Most, || 1 << 30), Ok(CompactionOutcome::All));
        assert!(!rocks.is_mostly_garbage().unwrap());
        assert!(rocks.blob_bytes().unwrap() < before / 4, "{} of {before}", rocks.blob_bytes().unwrap());
    }

    #[test]
    fn compaction_is_postponed_on_a_full_disk_and_resumes_later() {
        let (dir, body) = (tempfile::tempdir().unwrap(), vec![7; 16 << 10]);
        let rocks = mostly_consumed(dir.path(), &body, 4);
        let before = rocks.blob_bytes().unwrap();
        assert_eq!(rocks.compact_state(Garbage::Most, || 1 << 20), Ok(CompactionOutcome::Partial));
        assert!(rocks.is_mostly_garbage().unwrap());
        assert_eq!(rocks.blob_bytes(), Ok(before), "nothing was written");
        assert_eq!(rocks.compact_state(Garbage::Most, || 1 << 30), Ok(CompactionOutcome::All));
        assert!(rocks.blob_bytes().unwrap() < before * 3 / 4, "{} of {before}", rocks.blob_bytes().unwrap());
        for number in 0..128 {
            let expected = (number % 4 == 0).then(|| body.clone());
            assert_eq!(rocks.get_state(&key(number)), Ok(expected), "{number}");
        }
    }
}
