//! Publish frames that are encoded once. Sending only overwrites publishing IDs and timestamps.

use bytes::BufMut as _;

use super::wire::{self, FRAME_HEADER_BYTES};

/// The amount of data per write, unless one frame is larger.
const WRITE_BYTES: usize = 256 << 10;
/// The frame header, the publisher ID and the number of messages.
const PUBLISH_HEADER_BYTES: usize = FRAME_HEADER_BYTES + 5;
/// The publishing ID and the message's length.
const ENTRY_HEADER_BYTES: usize = 12;
/// The descriptor of an AMQP 1.0 data section.
const DATA_SECTION: [u8; 3] = [0x00, 0x53, 0x75];

/// Consecutive Publish frames of `batch` messages each.
#[derive(Debug)]
pub(super) struct Template {
    frames: Vec<u8>,
    batch: usize,
    entry_bytes: usize,
}

impl Template {
    /// Returns the length of a full frame.
    pub(super) fn frame_bytes(batch: usize, body_bytes: usize) -> usize {
        PUBLISH_HEADER_BYTES + batch * (ENTRY_HEADER_BYTES + section_header(body_bytes).len() + body_bytes)
    }

    pub(super) fn new(batch: usize, body_bytes: usize) -> Self {
        let section = section_header(body_bytes);
        // Bodies are pseudorandom, so that a broker gains nothing from compression.
        let mut state = 1_u64;
        let mut random_byte = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        };
        let mut frames = Vec::new();
        for _ in 0..(WRITE_BYTES / Self::frame_bytes(batch, body_bytes)).max(1) {
            frames.extend(wire::frame(wire::PUBLISH, |fields| {
                fields.put_u8(wire::ID);
                fields.put_u32(batch as u32);
                for _ in 0..batch {
                    fields.put_u64(0);
                    fields.put_u32((section.len() + body_bytes) as u32);
                    fields.put_slice(&section);
                    fields.extend((0..body_bytes).map(|_| random_byte()));
                }
            }));
        }
        Self { frames, batch, entry_bytes: ENTRY_HEADER_BYTES + section.len() + body_bytes }
    }

    /// Returns the maximum number of messages that [`Self::prepare`] accepts.
    pub(super) fn capacity(&self) -> u64 {
        (self.frames.len() / self.full_frame_bytes() * self.batch) as u64
    }

    /// Prepares `count` messages with publishing IDs from `first_id`, and returns their length in
    /// [`Self::bytes`]. If `stamp_ns` returns a time for an ID, it replaces the last 8 bytes of that body.
    pub(super) fn prepare(
        &mut self,
        first_id: u64,
        count: u64,
        stamp_ns: impl Fn(u64) -> Option<u64>,
    ) -> usize {
        let (frame_bytes, mut ids, mut length) = (self.full_frame_bytes(), first_id..first_id + count, 0);
        for frame in self.frames.chunks_exact_mut(frame_bytes) {
            let messages = self.batch.min((ids.end - ids.start) as usize);
            if messages == 0 {
                break;
            }
            let used = PUBLISH_HEADER_BYTES + messages * self.entry_bytes;
            let (header, entries) = frame.split_at_mut(PUBLISH_HEADER_BYTES);
            overwrite(header.first_chunk_mut(), (used as u32 - 4).to_be_bytes());
            overwrite(header.last_chunk_mut(), (messages as u32).to_be_bytes());
            for (entry, id) in entries.chunks_exact_mut(self.entry_bytes).zip(&mut ids) {
                overwrite(entry.first_chunk_mut(), id.to_be_bytes());
                if let Some(stamp_ns) = stamp_ns(id) {
                    overwrite(entry.last_chunk_mut(), stamp_ns.to_be_bytes());
                }
            }
            length += used;
        }
        length
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.frames
    }

    fn full_frame_bytes(&self) -> usize {
        PUBLISH_HEADER_BYTES + self.batch * self.entry_bytes
    }
}

/// Returns the timestamp that [`Template::prepare`] wrote into a message.
pub(super) fn stamp_ns(message: &[u8]) -> Option<u64> {
    message.last_chunk().copied().map(u64::from_be_bytes)
}

fn section_header(body_bytes: usize) -> Vec<u8> {
    const BINARY_8: u8 = 0xa0;
    const BINARY_32: u8 = 0xb0;
    match u8::try_from(body_bytes) {
        Ok(length) => [&DATA_SECTION[..], &[BINARY_8, length]].concat(),
        Err(_) => [&DATA_SECTION[..], &[BINARY_32], &(body_bytes as u32).to_be_bytes()].concat(),
    }
}

fn overwrite<const N: usize>(field: Option<&mut [u8; N]>, value: [u8; N]) {
    if let Some(field) = field {
        *field = value;
    }
}
