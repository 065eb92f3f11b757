//! Reads frames from a segment. Reads keep no state: each one looks up its start in the index, and ends at another
//! indexed frame, where a sequential reader's next read then starts.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use super::files::Segment;
use super::format::{Frame, RawFrame, Seek, decode_index_entry};
use crate::StoreError;

impl Segment {
    /// Reads the frames from `seek` on: at least one, at most `max_frames`, and about `max_bytes`. Returns none if the
    /// target is in a later segment.
    pub(crate) fn read(
        &self,
        seek: Seek,
        max_frames: usize,
        max_bytes: usize,
    ) -> Result<Vec<Frame>, StoreError> {
        let index = self.read_range(&self.files.index, 0..self.index_length)?;
        let entries = index.as_chunks().0;
        let offset_at = |at: usize| match entries.get(at) {
            Some(entry) => decode_index_entry(entry).map(|(_, offset)| offset).ok_or_else(|| self.corrupt()),
            None => Ok(self.length),
        };
        // A corrupt entry can only move the start to an earlier frame.
        let passed = entries.partition_point(|entry| {
            decode_index_entry(entry).is_some_and(|(key, _)| seek.may_start_at(key))
        });
        let (mut at, mut frames) = (passed.saturating_sub(1), Vec::new());
        while frames.is_empty() && at < entries.len() {
            let start = offset_at(at)?;
            at += 1;
            while at < entries.len() && offset_at(at + 1)?.saturating_sub(start) <= max_bytes as u64 {
                at += 1;
            }
            let window = self.read_range(&self.files.data, start..offset_at(at)?)?;
            let mut rest = &window[..];
            while !rest.is_empty() && frames.len() < max_frames.max(1) {
                let frame = RawFrame::take(&mut rest).ok_or_else(|| self.corrupt())?;
                if seek.is_reached_by(frame.key, frame.end) {
                    frames.push(frame.verify(&window).ok_or_else(|| self.corrupt())?);
                }
            }
        }
        Ok(frames)
    }

    fn read_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
        read_range(path, range).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => self.corrupt(),
            _ => StoreError::io("read a stream's segment")(error),
        })
    }
}

fn read_range(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let length = usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?;
    let (file, mut buffer) = (File::open(path)?, Vec::with_capacity(length));
    while buffer.len() < length {
        let offset = range.start + buffer.len() as u64;
        // Reading into spare capacity saves zeroing the buffer first.
        match rustix::io::pread(&file, rustix::buffer::spare_capacity(&mut buffer), offset) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    buffer.truncate(length);
    Ok(buffer.into())
}
