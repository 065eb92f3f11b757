//! Packs an export's operations into records.

use bytes::Bytes;
use warren_proto::shard::{Import, Op, RecordBuilder};
use warren_proto::standby::{Bookmark, StreamEnd};

use crate::replica::snapshot::StopReason;

/// Encodes each operation at once, because a decoded message keeps its whole log entry in memory.
pub(super) struct Output<'a> {
    record: RecordBuilder,
    record_bytes: usize,
    /// The bookmark after this record, with only the streams that have advanced in it.
    bookmark: Bookmark,
    /// Returns false once the export has been dropped.
    send: &'a mut dyn FnMut(Bytes, Bookmark) -> bool,
}

impl<'a> Output<'a> {
    pub(super) fn new(record_bytes: usize, send: &'a mut dyn FnMut(Bytes, Bookmark) -> bool) -> Self {
        Self { record: RecordBuilder::default(), record_bytes, bookmark: Bookmark::default(), send }
    }

    /// Records that the queues' messages are complete up to a log entry.
    pub(super) fn reach_entry(&mut self, entry: u64) {
        self.bookmark.entry = entry;
    }

    /// Records how far a stream's frames are complete.
    pub(super) fn reach_frame(&mut self, end: StreamEnd) {
        self.bookmark.streams.pop_if(|last| last.queue == end.queue);
        self.bookmark.streams.push(end);
    }

    pub(super) fn import(&mut self, import: Import) -> Result<(), StopReason> {
        self.push(&Op::Import(import))
    }

    pub(super) fn push(&mut self, op: &Op) -> Result<(), StopReason> {
        // Flushing first means that the last record is never empty.
        if self.record.size() >= self.record_bytes {
            self.flush()?;
        }
        self.record.push(op);
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), StopReason> {
        let record = std::mem::take(&mut self.record).finish();
        let bookmark =
            Bookmark { entry: self.bookmark.entry, streams: std::mem::take(&mut self.bookmark.streams) };
        if (self.send)(record, bookmark) { Ok(()) } else { Err(StopReason::Dropped) }
    }
}
