//! The write-ahead log shared by all groups. It consists of fixed-size segments that are written
//! sequentially, with one fsync per batch, and then reused. RocksDB's own log would copy each body twice more
//! and compute checksums in software, and it can reuse files only in a recovery mode that loses votes.
//!
//! Recovery relies on these invariants:
//!
//! - A batch is written only after the previous one is on disk.
//! - A segment's header, which holds the hard state of every group, is on disk before the previous segment
//!   points to it (`Next`). That pointer is written before the new segment's first batch.
//! - After a restart, no batch is added to a segment that the previous process wrote.
//! - Segments are removed oldest first, only when nothing in them is needed, and only after the log has
//!   recorded the removal (`Dropped`).
//!
//! A rarely purged group does not pin old segments. When less than half of the log is needed, the oldest
//! segment's entries are copied to the end of the log (`Moved`).

mod files;
mod format;
mod index;
mod link;
mod locations;
mod open;
mod recover;
mod retention;
mod salvage;
mod scrub;
mod segment;
mod spares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use warren_types::{GroupId, LogIndex};

use self::format::{Batch, PAGE_BYTES, RECORD_HEADER_BYTES, SegmentHeader};
use self::index::WalIndex;
use self::locations::{Location, Locations};
use self::retention::CHECKPOINT_GRACE_SEGMENTS;
use self::segment::{begin, put, read_entry};
use crate::lock::RankedMutex;
use crate::simulated::InjectedBug;
use crate::{LogEntry, StoreError, simulated};

pub(crate) use self::files::{BODIES_DIRECTORY, BODIES_EXTENSION, DiskDir, has_spare, number_of};
pub use self::files::{LogDir, LogFile};
pub(crate) use self::format::{Kind, RecordHeader};
pub(crate) use self::index::Group;
pub(crate) use self::open::NewLog;
pub(crate) use self::salvage::{SalvagedLog, read_tolerantly, readable, records_of};
pub(crate) use self::scrub::READ_MIN_BYTES;
pub(crate) use self::segment::decode_entry;

/// How long a query of the segment count waits for the writer's lock.
const SEGMENT_COUNT_LOCK_TIMEOUT: Duration = Duration::from_millis(20);
/// Minimum number of bytes copied with each batch while an old segment is being emptied.
const MOVE_BYTES: u64 = 1 << 20;

/// Space that is reserved at the end of a segment for the pointer to the next one. It exceeds a
/// batch of one record without a payload.
const TRAILER_BYTES: u64 = 128;

/// The write-ahead log that all Raft groups on a node share.
pub(crate) struct Wal {
    dir: Box<dyn LogDir>,
    segment_bytes: u64,
    log: u64,
    shared: RankedMutex<Shared>,
    cursor: RankedMutex<WritePosition>,
    /// The number of the batch after the last one with records that is on disk.
    synced: AtomicU64,
}

/// The index and segment files that readers use. It reflects only data that is on disk.
struct Shared {
    groups: WalIndex,
    segments: BTreeMap<u64, Arc<dyn LogFile>>,
}

/// The position of the next batch.
struct WritePosition {
    segment: u64,
    file: Arc<dyn LogFile>,
    offset: u64,
    /// The next batch's number.
    batch: u64,
    /// Whether an earlier process wrote the segment. Only the pointer to the next segment may be added to it.
    is_inherited: bool,
    /// Whether the next batch starts a new segment.
    must_rotate: bool,
    /// Whether the last non-empty batch is followed by another batch, which makes corruption in it
    /// detectable.
    sealed: bool,
    /// The oldest segment's entries that still have to be copied to the end of the log.
    moving: Vec<(GroupId, u64)>,
    /// Headers and small payloads of the batch that is being built.
    scratch: Vec<u8>,
}

/// A record of the batch that is being built.
pub(crate) type Record = (RecordHeader, Bytes);

/// A point-in-time view of a group's entries. It keeps their segments alive.
pub(crate) struct FrozenLog {
    group: GroupId,
    locations: BTreeMap<u64, (Location, Arc<dyn LogFile>)>,
}

impl Wal {
    /// Returns the id that this log was created with.
    pub(crate) fn id(&self) -> u64 {
        self.log
    }

    /// Returns a count of the batches on disk, which no crash lowers.
    pub(crate) fn synced_batches(&self) -> u64 {
        self.synced.load(Ordering::Acquire)
    }

    /// Returns a group's on-disk state.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if entries are missing.
    pub(crate) fn group(&self, group: GroupId) -> Result<Group, StoreError> {
        let shared = self.shared.lock();
        let found = shared.groups.groups.get(&group);
        if let Some(index) = found.and_then(Group::missing) {
            return Err(StoreError::CorruptEntry { group, index: LogIndex(index) });
        }
        let hard = |found: &Group| Group {
            vote: found.vote.clone(),
            committed: found.committed.clone(),
            purged: found.purged.clone(),
            first: found.first,
            next: found.next,
            copied_end: 0,
            locations: Locations::default(),
        };
        Ok(found.map(hard).unwrap_or_default())
    }

    /// Writes records as one batch, waits until it is on disk, and returns the number of bytes written. Only
    /// the log writer calls this, and it must not call it again after an error.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails, which leaves the state on disk unknown, or
    /// [`StoreError::CorruptEntry`] if an old entry that must be copied is corrupt.
    pub(crate) fn write(&self, records: &[Record]) -> Result<u64, StoreError> {
        let mut cursor = self.cursor.lock();
        let own = records.iter().map(|(_, payload)| record_size(payload)).sum::<u64>();
        let entries_to_copy =
            self.entries_to_copy(&mut cursor, own.max(MOVE_BYTES), CHECKPOINT_GRACE_SEGMENTS)?;
        self.write_batch(&mut cursor, entries_to_copy, records, own)
    }

    /// Returns whether [`Wal::shrink`] can make progress. Blocks.
    pub(crate) fn can_shrink(&self) -> bool {
        let is_sparse = self.shared.lock().is_sparse(0);
        self.oldest_needed().is_some() || (is_sparse && self.has_space_to_copy())
    }

    /// Writes a batch without new records, in order to empty and remove old segments. That work only happens
    /// as part of a batch, so an idle log would otherwise keep its size after a purge.
    ///
    /// # Errors
    /// Fails in the same cases as [`Wal::write`].
    pub(crate) fn shrink(&self) -> Result<(), StoreError> {
        let mut cursor = self.cursor.lock();
        if cursor.must_rotate {
            // As in a seal, the new header records where the last batch ends.
            cursor.sealed = true;
            self.rotate(&mut cursor, 0)?;
        }
        let entries_to_copy = if self.has_space_to_copy() {
            self.entries_to_copy(&mut cursor, MOVE_BYTES, 0)?
        } else {
            Vec::new()
        };
        if !entries_to_copy.is_empty() || self.oldest_needed().is_some() {
            self.write_batch(&mut cursor, entries_to_copy, &[], 0)?;
        }
        Ok(())
    }

    /// Returns whether there is enough free space to copy entries, which may require a new segment before the
    /// old one is removed.
    fn has_space_to_copy(&self) -> bool {
        self.free_bytes().is_ok_and(|free| free / 2 >= self.segment_bytes)
    }

    /// Writes the copied entries in `first` followed by `records`, and removes unneeded segments. `own` is
    /// the size of `records` in bytes.
    fn write_batch(
        &self,
        cursor: &mut WritePosition,
        mut first: Vec<Record>,
        records: &[Record],
        own: u64,
    ) -> Result<u64, StoreError> {
        let dropped = self.oldest_needed();
        if let Some(oldest) = dropped {
            first.push((RecordHeader::of(Kind::Dropped, GroupId::METADATA, oldest), Bytes::new()));
        }
        let bytes = first.iter().map(|(_, payload)| record_size(payload)).sum::<u64>() + own;
        let end = cursor.offset.saturating_add(Batch::padded_size(bytes));
        if cursor.is_inherited || cursor.must_rotate || end.saturating_add(TRAILER_BYTES) > cursor.file.size()
        {
            self.rotate(cursor, bytes)?;
        }
        let locations = put(cursor, first.iter().chain(records), bytes)?;
        if !simulated::is_bug_injected(InjectedBug::SkipSync) {
            cursor.file.sync().map_err(StoreError::io("sync the log"))?;
        }
        self.synced.store(cursor.batch, Ordering::Release);
        cursor.sealed = false;
        if cursor.scratch.capacity() > 4 << 20 {
            cursor.scratch = Vec::new();
        }
        let mut shared = self.shared.lock();
        for ((head, payload), location) in first.iter().chain(records).zip(locations) {
            shared.groups.apply(head, location, payload);
        }
        let gone: Vec<u64> = match dropped {
            Some(oldest) => shared.segments.range(..oldest).map(|(number, _)| *number).collect(),
            None => Vec::new(),
        };
        for number in gone {
            let file = shared.segments.remove(&number);
            // Readers take the file under this lock, so no new reader can start.
            let unread = file.is_none_or(|file| Arc::strong_count(&file) == 1);
            self.dir.retire(number, unread).map_err(StoreError::io("remove a log segment"))?;
        }
        Ok(Batch::padded_size(bytes))
    }

    /// Writes and syncs an empty batch (a *seal*) after the last batch, so that corruption of the last batch
    /// cannot be mistaken for a torn write. The sync is needed because later batches rely on the seal.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] if the write fails.
    pub(crate) fn seal(&self) -> Result<(), StoreError> {
        let mut cursor = self.cursor.lock();
        let at = cursor.offset.next_multiple_of(PAGE_BYTES);
        if cursor.sealed {
            return Ok(());
        }
        cursor.sealed = true;
        if at.saturating_add(Batch::padded_size(0)).saturating_add(TRAILER_BYTES) > cursor.file.size() {
            // The next segment's header records where this one ends.
            return self.rotate(&mut cursor, 0);
        }
        cursor.offset = at;
        put(&mut cursor, std::iter::empty(), 0)?;
        cursor.file.sync().map_err(StoreError::io("sync the log"))
    }

    /// Returns whether the last batch still needs [`Wal::seal`].
    pub(crate) fn is_unsealed(&self) -> bool {
        !self.cursor.lock().sealed
    }

    /// Returns the maximum number of bytes of old entries that the next batch may copy.
    pub(crate) fn max_copied_bytes(&self) -> u64 {
        self.shared.lock().segments.first_key_value().map_or(0, |(_, file)| file.size())
    }

    /// Reads the entries `from..to`, up to `max_bytes` of payload but at least one entry. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if an entry is corrupt or missing, or [`StoreError::Disk`] if the
    /// read fails.
    pub(crate) fn read(
        &self,
        group: GroupId,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let mut used = 0_usize;
        let mut wanted = Vec::new();
        let mut expected = from;
        {
            let shared = self.shared.lock();
            let locations = shared.groups.groups.get(&group).map(|found| found.locations.range(from..to));
            for (index, location) in locations.into_iter().flatten() {
                used = used.saturating_add(location.length as usize);
                if index != expected || (used > max_bytes && !wanted.is_empty()) {
                    break;
                }
                expected += 1;
                let file = shared.segments.get(&location.segment);
                let file = file.ok_or(StoreError::CorruptEntry { group, index: LogIndex(index) })?;
                wanted.push((index, location, Arc::clone(file)));
            }
        }
        if wanted.is_empty() || (expected < to && used <= max_bytes) {
            return Err(StoreError::CorruptEntry { group, index: LogIndex(expected) });
        }
        wanted.into_iter().map(|(index, location, file)| read_entry(group, index, location, &*file)).collect()
    }

    /// Returns a point-in-time view of the group's on-disk entries above `after`.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if a segment is missing.
    pub(crate) fn freeze(&self, group: GroupId, after: u64) -> Result<FrozenLog, StoreError> {
        let shared = self.shared.lock();
        let mut locations = BTreeMap::new();
        let found = shared.groups.groups.get(&group);
        for (index, location) in
            found.into_iter().flat_map(|found| found.locations.range(after.saturating_add(1)..u64::MAX))
        {
            let file = shared.segments.get(&location.segment);
            let file = file.ok_or(StoreError::CorruptEntry { group, index: LogIndex(index) })?;
            locations.insert(index, (location, Arc::clone(file)));
        }
        Ok(FrozenLog { group, locations })
    }

    /// Returns the total size of a group's entries, in bytes.
    pub(crate) fn group_bytes(&self, group: GroupId) -> u64 {
        self.shared.lock().groups.groups.get(&group).map_or(0, |found| found.locations.bytes())
    }

    /// Returns the free space on the log's disk, in bytes.
    pub(crate) fn free_bytes(&self) -> Result<u64, StoreError> {
        self.dir.free_bytes().map_err(StoreError::io("query the free disk space"))
    }

    /// Returns the space that is in use on the log's disk, in bytes.
    pub(crate) fn used_bytes(&self) -> Result<u64, StoreError> {
        self.dir.used_bytes().map_err(StoreError::io("query the used disk space"))
    }

    /// Removes spare files that are no longer needed. See [`LogDir::trim`].
    pub(crate) fn trim(&self) {
        self.dir.trim();
    }

    /// Returns the number of segments, or `None` while the creation of the next one is blocked on the disk.
    pub(crate) fn segments(&self) -> Option<usize> {
        Some(self.shared.try_lock_for(SEGMENT_COUNT_LOCK_TIMEOUT)?.segments.len())
    }

    /// Starts the next segment. All earlier batches are already on disk.
    fn rotate(&self, cursor: &mut WritePosition, bytes: u64) -> Result<(), StoreError> {
        let mut shared = self.shared.lock();
        let mut header = SegmentHeader {
            segment: cursor.segment + 1,
            size: 0,
            log: self.log,
            oldest: oldest(&shared).unwrap_or(cursor.segment + 1),
            previous_end: cursor.offset,
            batch: cursor.batch,
            groups: shared.groups.headers(),
        };
        // This blocks readers of old entries, but only once per segment.
        let (file, offset) = begin(&*self.dir, &mut header, self.segment_bytes, bytes)?;
        shared.segments.insert(header.segment, Arc::clone(&file));
        // The `Next` record is synced only at startup. At other times it reaches the disk eventually, and
        // then proves that the new segment must exist.
        let next = (RecordHeader::of(Kind::Next, GroupId::METADATA, header.segment), Bytes::new());
        put(cursor, std::iter::once(&next), RECORD_HEADER_BYTES as u64)?;
        if cursor.is_inherited {
            cursor.file.sync().map_err(StoreError::io("sync the log"))?;
        }
        (cursor.batch, cursor.must_rotate) = (header.batch, false);
        (cursor.segment, cursor.file, cursor.offset, cursor.is_inherited) =
            (header.segment, file, offset, false);
        Ok(())
    }

    /// Returns the oldest segment that is still needed, if older ones can be removed.
    fn oldest_needed(&self) -> Option<u64> {
        let shared = self.shared.lock();
        let newest = *shared.segments.last_key_value()?.0;
        let needed = shared.segments.keys().copied().find(|number| shared.groups.is_needed(*number));
        let needed = needed.unwrap_or(newest);
        (Some(needed) > oldest(&shared)).then_some(needed)
    }

    /// Reads the oldest segment's entries that are to be copied with this batch, so that the segment can be
    /// removed.
    fn entries_to_copy(
        &self,
        cursor: &mut WritePosition,
        bytes: u64,
        grace_segments: u64,
    ) -> Result<Vec<Record>, StoreError> {
        let mut entries_to_copy = Vec::new();
        let mut files = Vec::new();
        {
            let shared = self.shared.lock();
            let Some((oldest, file)) = shared.segments.first_key_value() else { return Ok(entries_to_copy) };
            if cursor.moving.is_empty() {
                if !shared.is_sparse(grace_segments) {
                    return Ok(entries_to_copy);
                }
                cursor.moving = shared.groups.live_entries(*oldest);
            }
            let mut left = bytes;
            while let Some((group, index)) = cursor.moving.last().copied() {
                let location = shared.groups.groups.get(&group).and_then(|found| found.locations.get(index));
                if let Some(location) = location.filter(|location| location.segment == *oldest) {
                    let room = u64::from(location.length) + RECORD_HEADER_BYTES as u64;
                    if room > left && !files.is_empty() {
                        break;
                    }
                    left = left.saturating_sub(room);
                    files.push((group, index, location, Arc::clone(file)));
                }
                cursor.moving.pop();
            }
        }
        for (group, index, location, file) in files {
            let entry = read_entry(group, index, location, &*file)?;
            let head = RecordHeader { kind: Kind::Moved, ..RecordHeader::entry(group, &entry) };
            entries_to_copy.push((head, entry.payload));
        }
        Ok(entries_to_copy)
    }
}

impl RecordHeader {
    /// Creates the header of a record that appends `entry`.
    pub(crate) fn entry(group: GroupId, entry: &LogEntry) -> Self {
        Self {
            kind: Kind::Entry,
            entry_kind: entry.kind,
            group,
            index: entry.index.0,
            term: entry.term.0,
            node: entry.node.0,
        }
    }
}

impl FrozenLog {
    /// Reads one entry. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError::CorruptEntry`] if the entry is corrupt or missing, or [`StoreError::Disk`] if
    /// the read fails.
    pub(crate) fn read(&self, index: u64) -> Result<LogEntry, StoreError> {
        let corrupt = StoreError::CorruptEntry { group: self.group, index: LogIndex(index) };
        let (location, file) = self.locations.get(&index).ok_or(corrupt)?;
        read_entry(self.group, index, *location, &**file)
    }
}

fn oldest(shared: &Shared) -> Option<u64> {
    shared.segments.first_key_value().map(|(number, _)| *number)
}

fn record_size(payload: &Bytes) -> u64 {
    (RECORD_HEADER_BYTES + payload.len()) as u64
}
