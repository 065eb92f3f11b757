//! Opens the log. After a restart, writing continues in a new segment. In the old segment, the remains of a
//! torn write could be mistaken for part of the next batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::files::LogDir;
use super::format::SegmentHeader;
use super::index::WalIndex;
use super::recover::{RecoveredLog, recover};
use super::{Shared, Wal, WritePosition, begin};
use crate::StoreError;
use crate::lock::{Rank, RankedMutex};

/// Describes the log to create if none exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewLog {
    pub(crate) id: u64,
    pub(crate) first_segment: u64,
}

impl Wal {
    /// Reads the existing log and starts a new segment, unless the newest one is empty.
    ///
    /// The log can still be opened after a power failure at any step, because the new segment is complete on
    /// disk before the old one points to it.
    ///
    /// # Errors
    /// Returns [`StoreError::Disk`] on a disk error, or [`StoreError::CorruptLog`] if data that was on disk
    /// is missing.
    pub(crate) fn open(
        dir: Box<dyn LogDir>,
        segment_bytes: u64,
        new_log: NewLog,
    ) -> Result<Self, StoreError> {
        let (found, is_inherited) = match recover(&*dir)? {
            Some(found) => (found, true),
            None => (first(&*dir, segment_bytes, new_log)?, false),
        };
        let cursor = WritePosition {
            segment: found.newest,
            file: found.file,
            offset: found.end,
            batch: found.batch,
            is_inherited,
            must_rotate: false,
            sealed: true,
            moving: Vec::new(),
            scratch: Vec::new(),
        };
        let wal = Self {
            dir,
            segment_bytes,
            log: found.log,
            shared: RankedMutex::new(
                Rank::WalIndex,
                Shared { groups: found.groups, segments: found.segments },
            ),
            cursor: RankedMutex::new(Rank::WalCursor, cursor),
            synced: found.batch.into(),
        };
        // Start a new segment now, because the node relies on what it has read even if it writes nothing, and
        // the new header makes corruption of the old tail detectable. If the newest segment is empty, leave
        // this to the first write, so that repeated restarts without writes do not fill the disk.
        if !found.is_blank {
            wal.rotate(&mut wal.cursor.lock(), 0)?;
        }
        Ok(wal)
    }
}

/// Creates the first segment of a new log.
fn first(dir: &dyn LogDir, segment_bytes: u64, new_log: NewLog) -> Result<RecoveredLog, StoreError> {
    let NewLog { id: log, first_segment: segment } = new_log;
    let mut header = SegmentHeader {
        segment,
        size: 0,
        log,
        oldest: segment,
        previous_end: 0,
        batch: 1,
        groups: Vec::new(),
    };
    let (file, end) = begin(dir, &mut header, segment_bytes, 0)?;
    Ok(RecoveredLog {
        groups: WalIndex::default(),
        segments: BTreeMap::from([(header.segment, Arc::clone(&file))]),
        log,
        newest: header.segment,
        file,
        end,
        batch: header.batch,
        is_blank: true,
    })
}
