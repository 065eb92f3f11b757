//! Recovers the log at startup. An incomplete batch at the very end was never acknowledged and is dropped. An
//! incomplete batch anywhere else is corruption, and opening the log fails because acknowledged data may be
//! lost.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;
use rustix::io::Errno;

use super::files::{LogDir, LogFile};
use super::format::{
    ALIGN, BATCH_HEADER_BYTES, Batch, Kind, PAGE_BYTES, RECORD_HEADER_BYTES, RecordHeader, SegmentHeader,
};
use super::index::WalIndex;
use super::locations::Location;
use crate::StoreError;

/// The recovered state of the log.
pub(super) struct RecoveredLog {
    pub(super) groups: WalIndex,
    pub(super) segments: BTreeMap<u64, Arc<dyn LogFile>>,
    /// The log's identity.
    pub(super) log: u64,
    pub(super) newest: u64,
    /// The newest segment's file.
    pub(super) file: Arc<dyn LogFile>,
    /// The end of the newest segment's last complete batch.
    pub(super) end: u64,
    /// The next batch's number.
    pub(super) batch: u64,
    /// Whether the newest segment has no complete batch.
    pub(super) is_blank: bool,
}

/// A segment with a valid header.
struct Segment {
    file: Arc<dyn LogFile>,
    header: SegmentHeader,
    /// The offset of the segment's first batch.
    begin: u64,
}

type Record = (RecordHeader, Location, Bytes);

/// The content of the newest segment.
struct NewestSegment {
    records: Vec<Record>,
    /// The offset of the last complete batch, or 0 if the header was the last write.
    last_begin: u64,
    /// The offset at which the last complete batch ends.
    end: u64,
    /// The number of the batch that comes next.
    batch: u64,
}

fn corrupt(segment: u64, offset: u64, what: &'static str) -> StoreError {
    StoreError::CorruptLog { segment, offset, what }
}

/// Recovers the log from its directory, and removes obsolete files. Returns `None` if there is no log.
///
/// # Errors
/// Returns [`StoreError::Disk`] on a disk error, or [`StoreError::CorruptLog`] if a segment is missing or
/// corrupt.
pub(super) fn recover(dir: &dyn LogDir) -> Result<Option<RecoveredLog>, StoreError> {
    let mut numbers = dir.list().map_err(StoreError::io("list the log segments"))?;
    numbers.sort_unstable();
    let Some(newest) = newest(dir, &mut numbers)? else { return Ok(None) };
    let (number, log, file) = (newest.header.segment, newest.header.log, Arc::clone(&newest.file));
    let bytes = contents(&*file, number)?;
    let found = read_newest(&newest, &bytes)?;
    rewrite_last_batch(&*file, &bytes, &found)?;
    drop(bytes);
    let NewestSegment { records, last_begin, end, batch } = found;
    let dropped = records.iter().filter(|(head, ..)| head.kind == Kind::Dropped).map(|(head, ..)| head.index);
    let oldest = dropped.fold(newest.header.oldest, u64::max).min(number);
    let mut segments = Vec::new();
    for wanted in oldest..number {
        let segment = if numbers.binary_search(&wanted).is_ok() { load(dir, wanted)? } else { None };
        segments.push(
            segment.ok_or_else(|| corrupt(wanted, 0, "the segment is missing or its header is invalid"))?,
        );
    }
    segments.push(newest);
    let before = segments.first_mut().map(|segment| std::mem::take(&mut segment.header.groups));
    let mut groups = WalIndex::restore(before.unwrap_or_default());
    for pair in segments.windows(2) {
        let [segment, after] = pair else { continue };
        if after.header.log != segment.header.log {
            return Err(corrupt(after.header.segment, 0, "the segment belongs to another log"));
        }
        for (head, location, payload) in
            read_closed_segment(segment, after.header.previous_end, after.header.batch)?
        {
            groups.apply(&head, location, &payload);
        }
    }
    for (head, location, payload) in records {
        groups.apply(&head, location, &payload);
    }
    for old in numbers.iter().filter(|found| **found < oldest) {
        dir.retire(*old, true).map_err(StoreError::io("remove a log segment"))?;
    }
    let segments = segments.into_iter().map(|segment| (segment.header.segment, segment.file)).collect();
    Ok(Some(RecoveredLog {
        groups,
        segments,
        log,
        newest: number,
        file,
        end,
        batch,
        is_blank: last_begin == 0,
    }))
}

/// Pops and opens the last complete segment in `numbers`. Only the very last segment can be incomplete. If it
/// is, it holds no batches and is removed.
fn newest(dir: &dyn LogDir, numbers: &mut Vec<u64>) -> Result<Option<Segment>, StoreError> {
    let Some(last) = numbers.pop() else { return Ok(None) };
    if let Some(segment) = load(dir, last)? {
        return Ok(Some(segment));
    }
    let file = dir.open(last).map_err(StoreError::io("open a log segment"))?;
    if is_batch_after(&contents(&*file, last)?, last, 0, 0) {
        return Err(corrupt(last, 0, "the segment header is invalid"));
    }
    dir.retire(last, true).map_err(StoreError::io("remove a log segment"))?;
    let Some(before) = numbers.pop() else { return Ok(None) };
    load(dir, before)?.map(Some).ok_or_else(|| corrupt(before, 0, "the segment header is invalid"))
}

/// Opens a segment. Returns `None` if its header is corrupt.
fn load(dir: &dyn LogDir, number: u64) -> Result<Option<Segment>, StoreError> {
    let file = dir.open(number).map_err(StoreError::io("open a log segment"))?;
    // Headers are usually small. The second attempt covers a header with very many groups.
    for bytes in [64 << 10, u64::MAX] {
        let start = read_prefix(&*file, number, file.size().min(bytes))?;
        if let Some((header, begin)) = SegmentHeader::decode(&start) {
            let whole = header.segment == number && file.size() >= header.size;
            return Ok(whole.then_some(Segment { file, header, begin }));
        }
    }
    Ok(None)
}

fn contents(file: &dyn LogFile, number: u64) -> Result<Bytes, StoreError> {
    read_prefix(file, number, file.size()).map(Bytes::from)
}

fn read_prefix(file: &dyn LogFile, number: u64, size: u64) -> Result<Vec<u8>, StoreError> {
    let mut bytes = vec![0; usize::try_from(size).unwrap_or(usize::MAX)];
    match file.read(0, &mut bytes) {
        Ok(()) => Ok(bytes),
        // Treat `EIO` during recovery as lost data. A running node merely stops on this error, so a restart
        // shows whether it was temporary.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {
            Err(corrupt(number, 0, "the segment is unreadable"))
        }
        Err(error) => Err(StoreError::io("read the log")(error)),
    }
}

/// Reads the newest segment.
fn read_newest(segment: &Segment, bytes: &Bytes) -> Result<NewestSegment, StoreError> {
    let number = segment.header.segment;
    let (mut last_begin, mut at, mut batch) = (0, segment.begin, segment.header.batch);
    let mut records = Vec::new();
    while let Some(end) = read_next(bytes, number, at, batch, &mut records) {
        (last_begin, at, batch) = (at, end, batch + 1);
    }
    // A batch is written only after the previous one is on disk. The last one may therefore be
    // incomplete, but nothing can follow it.
    if is_batch_after(bytes, number, at, batch) {
        return Err(corrupt(number, at, "an invalid batch is followed by valid ones"));
    }
    if usize::try_from(at)
        .is_ok_and(|at| bytes.get(at..).is_some_and(|rest| Batch::decode(number, rest).is_some()))
    {
        tracing::warn!(segment = number, offset = at, "discarding an incomplete write at the end of the log");
    }
    if records.iter().any(|(head, ..)| head.kind == Kind::Next) {
        return Err(corrupt(number.saturating_add(1), 0, "the segment is missing or its header is invalid"));
    }
    Ok(NewestSegment { records, last_begin, end: at, batch })
}

/// Rewrites and syncs the last batch, which may be only in the page cache but counts as durable from here on.
/// A sync alone is not enough: after a failed sync, the kernel marks unwritten pages as clean and serves
/// their content until it evicts them. All older batches were on disk before this one was written.
fn rewrite_last_batch(file: &dyn LogFile, bytes: &Bytes, found: &NewestSegment) -> Result<(), StoreError> {
    let index = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
    let written = bytes.get(index(found.last_begin)..index(found.end)).unwrap_or_default();
    let again = file.write(found.last_begin, &mut [IoSlice::new(written)]).and_then(|()| file.sync());
    again.map_err(StoreError::io("rewrite the end of the log"))
}

/// Reads the records of an older segment, which must be complete up to `end`.
fn read_closed_segment(segment: &Segment, end: u64, next_batch: u64) -> Result<Vec<Record>, StoreError> {
    let number = segment.header.segment;
    let bytes = contents(&*segment.file, number)?;
    let (mut at, mut batch) = (segment.begin, segment.header.batch);
    let mut records = Vec::new();
    while at < end && batch < next_batch {
        match read_next(&bytes, number, at, batch, &mut records) {
            Some(next) => (at, batch) = (next, batch + 1),
            None => return Err(corrupt(number, at, "a batch is invalid")),
        }
    }
    if (at, batch) != (end, next_batch) {
        return Err(corrupt(number, at, "the segment does not end at the recorded offset"));
    }
    Ok(records)
}

/// Reads batch `number` at offset `at`, or a seal with that number in the next page. Returns the offset at
/// which it ends.
fn read_next(bytes: &Bytes, segment: u64, at: u64, number: u64, records: &mut Vec<Record>) -> Option<u64> {
    let seal = || {
        let at = at.next_multiple_of(PAGE_BYTES);
        let batch = Batch::decode(segment, bytes.get(usize::try_from(at).ok()?..)?)?;
        (batch.number == number && batch.records == 0).then_some(at + Batch::padded_size(0))
    };
    read_batch(bytes, segment, at, number, records).or_else(seal)
}

/// Reads batch `number` at offset `at`, and returns the offset at which it ends. Adds no records if the batch
/// is invalid.
fn read_batch(bytes: &Bytes, segment: u64, at: u64, number: u64, records: &mut Vec<Record>) -> Option<u64> {
    let begin = usize::try_from(at).ok()?;
    let batch = Batch::decode(segment, bytes.get(begin..)?)?;
    if batch.number != number {
        return None;
    }
    let mut from = begin + BATCH_HEADER_BYTES;
    let to = from.checked_add(usize::try_from(batch.bytes).ok()?)?;
    let known = records.len();
    let mut read = || {
        while from < to {
            let (head, length) = RecordHeader::decode(segment, bytes.get(from..to)?)?;
            let location = Location { segment, offset: from as u64, length: u32::try_from(length).ok()? };
            let payload = from + RECORD_HEADER_BYTES..from + RECORD_HEADER_BYTES + length;
            let payload = match head.kind {
                // Only the location is kept for these kinds.
                Kind::Entry | Kind::Moved | Kind::Truncate | Kind::Dropped | Kind::Next | Kind::Forget => {
                    Bytes::new()
                }
                Kind::Vote | Kind::Committed | Kind::Purge => Bytes::copy_from_slice(bytes.get(payload)?),
            };
            records.push((head, location, payload));
            from += RECORD_HEADER_BYTES + length;
        }
        (records.len() - known == usize::try_from(batch.records).ok()?).then_some(())
    };
    if read().is_none() {
        records.truncate(known);
        return None;
    }
    Some(at + Batch::padded_size(u64::from(batch.bytes)))
}

/// Returns whether a batch with a number above `number` begins at or after `at`.
fn is_batch_after(bytes: &Bytes, segment: u64, at: u64, number: u64) -> bool {
    let step = usize::try_from(ALIGN).unwrap_or(8);
    let begin = usize::try_from(at).unwrap_or(usize::MAX);
    (begin..bytes.len()).step_by(step).any(|at| {
        let batch = bytes.get(at..).and_then(|rest| Batch::decode(segment, rest));
        batch.is_some_and(|batch| batch.number > number)
    })
}
