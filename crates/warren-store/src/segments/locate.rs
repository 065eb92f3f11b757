//! Finds large chunks in a segment without reading their entries, so that the kernel can send them from the file.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use warren_types::chunk::Chunk;
use warren_types::stream::FileRange;
use warren_types::{MessageFormat, Position, UnixMillis};

use super::files::Segment;
use super::format::{HEADER_BYTES, Header, Seek};
use super::read::read_from;
use crate::db::values;

/// The size from which a chunk is worth the three system calls that it takes here.
const CHUNK_MIN_BYTES: u64 = 24 << 10;
/// What is read at the start of a frame: its header, and the fields of a chunk's message up to the body.
const START_BYTES: u64 = HEADER_BYTES as u64 + 280;
/// What is read at the end of a frame, which is enough for the trailer unless it has many filter values.
const END_BYTES: u64 = 1024;

/// A chunk whose entries are still in their file.
#[derive(Clone, Debug)]
pub struct LocatedChunk {
    /// The position of the first message.
    pub position: Position,
    /// The time at which the chunk was stored.
    pub time: UnixMillis,
    /// The end of the chunk's body, from which [`Chunk::parse`] gets everything but the entries.
    pub trailer: Bytes,
    /// The entries.
    pub data: FileRange,
}

impl Segment {
    /// Locates about `max_bytes` of consecutive chunks, from the one that holds `position`. It stops at anything else,
    /// including an error, and leaves that to an ordinary read.
    pub(crate) fn locate(&self, position: Position, max_bytes: u64) -> Vec<LocatedChunk> {
        let mut found = Vec::new();
        self.locate_into(position, max_bytes, &mut found);
        found
    }

    fn locate_into(&self, position: Position, max_bytes: u64, found: &mut Vec<LocatedChunk>) -> Option<()> {
        let trusted = self.files.direct.trusted()?;
        let file = self.files.direct.open(&self.files.data).ok()??;
        let mut at = self.index().ok()?.offset_before(Seek::Position(position)).ok()?;
        let (limit, end_of_data) = (at.saturating_add(max_bytes), self.length.min(trusted.end));
        // If the pages have been evicted after all, they should be read now, and not by the thread that sends them.
        rustix::fs::fadvise(&file.0, at, NonZeroU64::new(max_bytes), rustix::fs::Advice::WillNeed).ok()?;
        let mut start = read_from(&file.0, at..self.length.min(at + START_BYTES)).ok()?;
        while at < limit || found.is_empty() {
            let header = Header::decode(start.get(..HEADER_BYTES)?)?;
            let end = at + (HEADER_BYTES + header.length) as u64;
            let is_wanted = header.end > position;
            if end > end_of_data || end - at < CHUNK_MIN_BYTES || (is_wanted && at < trusted.start) {
                return None;
            }
            let message = values::decode_shared(&start.slice(HEADER_BYTES..))?;
            let body = at + (start.len() - message.body.len()) as u64;
            // One read gets the end of this frame and the start of the next.
            start = read_from(&file.0, end - END_BYTES..self.length.min(end + START_BYTES)).ok()?;
            let trailer = start.split_to(usize::try_from(END_BYTES).ok()?);
            if is_wanted {
                let chunk = Chunk::parse(&trailer).filter(|_| message.format == MessageFormat::CHUNK)?;
                let length = usize::try_from(end - END_BYTES - body).ok()? + chunk.data.len();
                let data = FileRange { file: Arc::clone(&file) as _, offset: body, length };
                found.push(LocatedChunk {
                    position: header.key.start.position,
                    time: header.key.time,
                    trailer,
                    data,
                });
            }
            at = end;
        }
        Some(())
    }
}
