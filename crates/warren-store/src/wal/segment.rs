//! Creates segments, writes batches to them, and reads entries back.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use warren_types::{GroupId, LogIndex, NodeId, Term};

use super::format::{self, Batch, RECORD_HEADER_BYTES, SegmentHeader};
use super::locations::Location;
use super::{Kind, LogDir, LogFile, Record, RecordHeader, TRAILER_BYTES, WritePosition, record_size};
use crate::{LogEntry, StoreError};

/// A payload below this size is copied next to its header, which is cheaper than a separate buffer in the
/// system call.
const INLINE_PAYLOAD_BYTES: usize = 2 << 10;

enum Part {
    Scratch(Range<usize>),
    Payload(Bytes),
}

/// Creates a segment and syncs its header. Returns the file and the offset of its first batch.
pub(super) fn begin(
    dir: &dyn LogDir,
    header: &mut SegmentHeader,
    segment_bytes: u64,
    bytes: u64,
) -> Result<(Arc<dyn LogFile>, u64), StoreError> {
    let offset = header.encode().len() as u64;
    let size =
        segment_bytes.max(offset.saturating_add(Batch::padded_size(bytes)).saturating_add(TRAILER_BYTES));
    header.size = size;
    let encoded = header.encode();
    let file = dir.create(header.segment, size).map_err(StoreError::io("create a log segment"))?;
    let mut parts = [IoSlice::new(&encoded)];
    file.write(0, &mut parts).and_then(|()| file.sync()).map_err(StoreError::io("write the log"))?;
    Ok((file, offset))
}

/// Writes a batch at the write position, and returns the location of each record.
pub(super) fn put<'a>(
    cursor: &mut WritePosition,
    records: impl Iterator<Item = &'a Record>,
    bytes: u64,
) -> Result<Vec<Location>, StoreError> {
    let too_large = || StoreError::Disk { what: "write the log", reason: "a batch exceeds 4 GiB".to_owned() };
    let batch_bytes = u32::try_from(bytes).map_err(|_| too_large())?;
    cursor.scratch.clear();
    cursor.scratch.resize(format::BATCH_HEADER_BYTES, 0);
    let (mut parts, mut locations) = (Vec::new(), Vec::new());
    let mut copied = 0;
    let mut at = cursor.offset + format::BATCH_HEADER_BYTES as u64;
    for (head, payload) in records {
        let length = u32::try_from(payload.len()).map_err(|_| too_large())?;
        locations.push(Location { segment: cursor.segment, offset: at, length });
        at += record_size(payload);
        cursor.scratch.extend_from_slice(&head.encode(cursor.segment, payload));
        if payload.len() < INLINE_PAYLOAD_BYTES {
            cursor.scratch.extend_from_slice(payload);
        } else {
            parts.push(Part::Scratch(copied..cursor.scratch.len()));
            parts.push(Part::Payload(payload.clone()));
            copied = cursor.scratch.len();
        }
    }
    let end = cursor.offset + Batch::padded_size(bytes);
    let padding = usize::try_from(end.saturating_sub(at)).unwrap_or_default();
    cursor.scratch.resize(cursor.scratch.len() + padding, 0);
    parts.push(Part::Scratch(copied..cursor.scratch.len()));
    let batch = Batch {
        number: cursor.batch,
        bytes: batch_bytes,
        records: u32::try_from(locations.len()).map_err(|_| too_large())?,
    };
    if let Some(start) = cursor.scratch.first_chunk_mut::<{ format::BATCH_HEADER_BYTES }>() {
        *start = batch.encode(cursor.segment);
    }
    let mut slices: Vec<IoSlice<'_>> = parts
        .iter()
        .map(|part| match part {
            Part::Scratch(range) => cursor.scratch.get(range.clone()).unwrap_or_default(),
            Part::Payload(payload) => payload,
        })
        .filter(|bytes| !bytes.is_empty())
        .map(IoSlice::new)
        .collect();
    cursor.file.write(cursor.offset, &mut slices).map_err(StoreError::io("write the log"))?;
    cursor.offset = end;
    cursor.batch += 1;
    Ok(locations)
}

pub(super) fn read_entry(
    group: GroupId,
    index: u64,
    location: Location,
    file: &dyn LogFile,
) -> Result<LogEntry, StoreError> {
    let mut bytes = vec![0; RECORD_HEADER_BYTES + location.length as usize];
    match file.read(location.offset, &mut bytes) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(StoreError::CorruptEntry { group, index: LogIndex(index) });
        }
        Err(error) => return Err(StoreError::io("read the log")(error)),
    }
    decode_entry(group, index, location.segment, &bytes.into())
        .ok_or(StoreError::CorruptEntry { group, index: LogIndex(index) })
}

/// Decodes a record of a segment or body file. Returns `None` unless `bytes` are exactly the expected entry.
pub(crate) fn decode_entry(group: GroupId, index: u64, file: u64, bytes: &Bytes) -> Option<LogEntry> {
    let (head, length) = RecordHeader::decode(file, bytes)?;
    let is_entry =
        matches!(head.kind, Kind::Entry | Kind::Moved) && RECORD_HEADER_BYTES + length == bytes.len();
    (is_entry && head.group == group && head.index == index).then(|| LogEntry {
        index: LogIndex(index),
        term: Term(head.term),
        node: NodeId(head.node),
        kind: head.entry_kind,
        payload: bytes.slice(RECORD_HEADER_BYTES..),
    })
}
