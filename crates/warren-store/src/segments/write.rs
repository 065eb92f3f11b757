//! Appends frames to a stream's segments.

use std::fs::OpenOptions;
use std::io::{self, IoSlice, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use bytes::Bytes;
use warren_types::QueueId;

use super::files::{Segment, SegmentDirectory};
use super::format::{Frame, encode_index_entry};
use crate::shard::StreamMeta;
use crate::{StoreError, simulated};

/// The distance between indexed frames, which bounds what a read must skip.
const INDEX_INTERVAL_BYTES: u64 = 64 << 10;
/// A segment ends at this fraction of its stream's size, within the bounds below. Retention can therefore leave at
/// most that much garbage.
const SEGMENTS_PER_STREAM: u64 = 8;
const SEGMENT_MIN_BYTES: u64 = 1 << 20;
const SEGMENT_MAX_BYTES: u64 = 64 << 20;
/// The size from which a body is passed to the kernel without being copied first.
const UNCOPIED_MIN_BYTES: usize = 2048;

/// Appends to one stream. It keeps no file open, because a checkpoint may write to thousands of streams.
pub(crate) struct Appender {
    directory: SegmentDirectory,
    generation: u32,
    queue: QueueId,
    opened_at: u64,
    segment_bytes: u64,
    /// The segment that is being continued, if any, and the new ones. Their lengths include what is buffered.
    segments: Vec<Segment>,
    /// Whether the first segment existed before.
    continues: bool,
    /// The unwritten end of the last segment: `parts`, then `copied`.
    parts: Vec<Bytes>,
    copied: Vec<u8>,
    index: Vec<u8>,
}

impl Appender {
    /// Starts appending after `last`, the stream's last segment.
    pub(crate) fn new(
        directory: SegmentDirectory,
        generation: u32,
        (queue, meta): (QueueId, &StreamMeta),
        last: Option<&Segment>,
    ) -> Self {
        let share = meta.tail.bytes.saturating_sub(meta.head.bytes) / SEGMENTS_PER_STREAM;
        // Simulated streams are tiny, but must still get several segments.
        let min = if simulated::is_on() { 2 << 10 } else { SEGMENT_MIN_BYTES };
        let segment_bytes = share.clamp(min, SEGMENT_MAX_BYTES);
        let last = last.filter(|last| last.length < segment_bytes && !last.is_damaged());
        let segments = Vec::from_iter(last.cloned());
        Self {
            directory,
            generation,
            queue,
            opened_at: meta.opened_at,
            segment_bytes,
            continues: !segments.is_empty(),
            segments,
            parts: Vec::new(),
            copied: Vec::new(),
            index: Vec::new(),
        }
    }

    /// Buffers a frame. The caller bounds the buffer by calling [`Self::write`].
    pub(crate) fn push(&mut self, frame: Frame) -> Result<(), StoreError> {
        if self.segments.last().is_none_or(|last| last.length >= self.segment_bytes) {
            self.write()?;
            std::fs::create_dir_all(&self.directory.path)
                .map_err(StoreError::io("create a directory for streams"))?;
            self.segments.push(self.directory.segment(
                self.generation,
                self.queue,
                self.opened_at,
                frame.key,
            ));
        }
        let Some(segment) = self.segments.last_mut() else { return Ok(()) };
        if segment.length == 0 || segment.length - segment.last_indexed >= INDEX_INTERVAL_BYTES {
            let entry = encode_index_entry(frame.key, segment.length);
            (segment.last_indexed, segment.index_length) =
                (segment.length, segment.index_length + entry.len() as u64);
            self.index.extend(entry);
        }
        let before = self.copied.len();
        frame.encode_head(&mut self.copied);
        segment.length += (self.copied.len() - before + frame.message.body.len()) as u64;
        segment.end = frame.end();
        if frame.message.body.len() < UNCOPIED_MIN_BYTES {
            self.copied.extend_from_slice(&frame.message.body);
        } else {
            self.parts.extend([std::mem::take(&mut self.copied).into(), frame.message.body]);
        }
        Ok(())
    }

    /// Writes the buffered frames without syncing them.
    pub(crate) fn write(&mut self) -> Result<(), StoreError> {
        let Some(segment) = self.segments.last() else { return Ok(()) };
        let (mut parts, index) = (std::mem::take(&mut self.parts), std::mem::take(&mut self.index));
        parts.push(std::mem::take(&mut self.copied).into());
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        segment.files.direct.trust(segment.length - bytes..segment.length);
        write_end(&segment.files.data, segment.length, &parts)
            .and_then(|()| write_end(&segment.files.index, segment.index_length, &[index.into()]))
            .map_err(StoreError::io("write a stream's segment"))
    }

    /// Returns whether any segment is new, so that its directory must be synced too.
    pub(crate) fn has_new_files(&self) -> bool {
        self.segments.len() > usize::from(self.continues)
    }

    /// Returns the segments that must be synced.
    pub(crate) fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Returns the segments that received frames, which must be durable by now.
    pub(crate) fn finish(mut self) -> Vec<Segment> {
        std::mem::take(&mut self.segments)
    }
}

impl Drop for Appender {
    fn drop(&mut self) {
        self.segments.iter().skip(usize::from(self.continues)).for_each(Segment::discard);
    }
}

/// Writes `parts` so that they end at offset `end`.
fn write_end(path: &Path, end: u64, parts: &[Bytes]) -> io::Result<()> {
    let mut slices: Vec<_> =
        parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)).collect();
    if slices.is_empty() {
        return Ok(());
    }
    let mut file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    file.seek(SeekFrom::Start(end - slices.iter().map(|slice| slice.len() as u64).sum::<u64>()))?;
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match file.write_vectored(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut rest, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
