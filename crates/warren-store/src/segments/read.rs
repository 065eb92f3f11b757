//! Reads frames from a segment. Reads keep no state: each one looks up its start in the index, and ends at another
//! indexed frame, where a sequential reader's next read then starts.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use rustix::io::Errno;

use super::files::Segment;
use super::format::{Frame, INDEX_ENTRY_BYTES, RawFrame, Seek, decode_index_entry};
use crate::StoreError;

/// The index of a segment.
pub(super) struct Index<'a> {
    segment: &'a Segment,
    bytes: Bytes,
}

impl Index<'_> {
    fn entries(&self) -> &[[u8; INDEX_ENTRY_BYTES]] {
        self.bytes.as_chunks().0
    }

    /// Returns the last entry that does not follow the target. A corrupt entry can only make it an earlier one.
    fn entry_before(&self, seek: Seek) -> usize {
        let is_passed = |entry: &_| decode_index_entry(entry).is_some_and(|(key, _)| seek.may_start_at(key));
        self.entries().partition_point(is_passed).saturating_sub(1)
    }

    /// Returns the offset of an entry's frame, or the segment's length after the last entry.
    fn offset(&self, entry: usize) -> Result<u64, StoreError> {
        let Some(entry) = self.entries().get(entry) else { return Ok(self.segment.length) };
        decode_index_entry(entry).map(|(_, offset)| offset).ok_or_else(|| self.segment.corrupt())
    }

    /// Returns the offset of a frame from which the target can be reached.
    pub(super) fn offset_before(&self, seek: Seek) -> Result<u64, StoreError> {
        self.offset(self.entry_before(seek))
    }
}

impl Segment {
    /// Reads the frames from `seek` on: at least one, at most `max_frames`, and about `max_bytes`. Returns none if the
    /// target is in a later segment.
    pub(crate) fn read(
        &self,
        seek: Seek,
        max_frames: usize,
        max_bytes: usize,
    ) -> Result<Vec<Frame>, StoreError> {
        let index = self.index()?;
        let (mut at, count, mut frames) = (index.entry_before(seek), index.entries().len(), Vec::new());
        while frames.is_empty() && at < count {
            let start = index.offset(at)?;
            at += 1;
            while at < count && index.offset(at + 1)?.saturating_sub(start) <= max_bytes as u64 {
                at += 1;
            }
            let end = index.offset(at)?;
            let window = self.read_range(&self.files.data, start..end)?;
            let (mut rest, mut verified_from) = (&window[..], start);
            while !rest.is_empty() && frames.len() < max_frames.max(1) {
                let frame = RawFrame::take(&mut rest).ok_or_else(|| self.corrupt())?;
                if seek.is_reached_by(frame.header.key, frame.header.end) {
                    frames.push(frame.verify(&window).ok_or_else(|| self.corrupt())?);
                } else {
                    verified_from = end - rest.len() as u64;
                }
            }
            self.files.direct.trust(verified_from..end - rest.len() as u64);
        }
        Ok(frames)
    }

    pub(super) fn index(&self) -> Result<Index<'_>, StoreError> {
        Ok(Index { segment: self, bytes: self.read_range(&self.files.index, 0..self.index_length)? })
    }

    fn read_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
        File::open(path).and_then(|file| read_from(&file, range)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => self.corrupt(),
            _ if Errno::from_io_error(&error) == Some(Errno::IO) => self.corrupt(),
            _ => StoreError::io("read a stream's segment")(error),
        })
    }
}

pub(super) fn read_from(file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let length = usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?;
    let mut buffer = Vec::with_capacity(length);
    while buffer.len() < length {
        let offset = range.start + buffer.len() as u64;
        // Reading into spare capacity saves zeroing the buffer first.
        match rustix::io::pread(file, rustix::buffer::spare_capacity(&mut buffer), offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    buffer.truncate(length);
    Ok(buffer.into())
}
