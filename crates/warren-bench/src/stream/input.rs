//! Splits the bytes of a socket into frames.

use std::io::{self, ErrorKind, Read};

use super::wire::{CHUNK_HEADER_BYTES, DELIVER, FRAME_HEADER_BYTES, Fields};

/// Large enough to make the cost of a system call negligible, and small enough to stay in the CPU's cache.
const READ_BYTES: usize = 256 << 10;
/// The length of a Deliver frame up to the end of its chunk header.
const DELIVER_HEADER_BYTES: usize = FRAME_HEADER_BYTES + 1 + CHUNK_HEADER_BYTES;

/// What happens to the entries of delivered chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entries {
    /// A Deliver frame is returned once it is complete.
    Keep,
    /// A Deliver frame ends after its chunk header. The entries are read, but never moved or inspected.
    Discard,
}

/// A connection's read buffer.
#[derive(Debug)]
pub(super) struct Input {
    entries: Entries,
    buffer: Vec<u8>,
    /// The unprocessed bytes are `buffer[start..end]`.
    start: usize,
    end: usize,
    /// Number of bytes of the last frame that have yet to be read and discarded.
    to_discard: usize,
}

impl Input {
    pub(super) fn new(entries: Entries) -> Self {
        Self { entries, buffer: vec![0; READ_BYTES], start: 0, end: 0, to_discard: 0 }
    }

    /// Reads once from `source`, and returns the number of bytes read. The end of the input is an error.
    pub(super) fn read_from(&mut self, mut source: impl Read) -> io::Result<usize> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end == self.buffer.len() {
            self.buffer.resize(2 * self.end, 0);
        }
        let count = source.read(self.buffer.get_mut(self.end..).unwrap_or_default())?;
        if count == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.end += count;
        self.discard();
        Ok(count)
    }

    /// Returns the key and the fields of the next frame, or `None` if it has not arrived yet.
    pub(super) fn next_frame(&mut self) -> Option<(u16, Fields<'_>)> {
        let mut header = Fields(self.buffer.get(self.start..self.end)?);
        let length = 4 + header.u32()? as usize;
        let key = header.u16()?;
        let is_truncated = key == DELIVER && self.entries == Entries::Discard;
        let needed = if is_truncated { length.min(DELIVER_HEADER_BYTES) } else { length };
        if self.end - self.start < needed {
            return None;
        }
        let fields = self.start + FRAME_HEADER_BYTES..self.start + needed;
        self.to_discard = length;
        self.discard();
        Some((key, Fields(self.buffer.get(fields).unwrap_or_default())))
    }

    /// Whether every frame returned so far has been read to its end.
    pub(super) fn is_frame_complete(&self) -> bool {
        self.to_discard == 0
    }

    fn discard(&mut self) {
        let count = self.to_discard.min(self.end - self.start);
        self.start += count;
        self.to_discard -= count;
    }
}
