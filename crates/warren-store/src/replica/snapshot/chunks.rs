//! Encodes the items of a snapshot, and splits them into chunks.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use crate::StoreError;
use crate::db::checksum;
use crate::segments::Frame;

/// The version of the stream format.
pub(super) const VERSION: u8 = 1;

/// Maximum size of a chunk's payload. With its header, a chunk is at most 1 MiB.
pub(super) const CHUNK_BYTES: usize = (1 << 20) - CHUNK_HEADER_BYTES;

/// Size of a chunk's header: version, number and checksum.
const CHUNK_HEADER_BYTES: usize = 9;

pub(super) const HEADER: u8 = b'H';
pub(super) const END: u8 = b'E';
/// A frame of the stream whose state came last.
pub(super) const FRAME: u8 = b'F';
/// The position up to which the receiver keeps its own frames of the stream whose state came last.
pub(super) const KEEP: u8 = b'K';
/// A packed log entry for a body file. These come in ascending order. Releases before log format 10 refuse them.
pub(super) const PACKED: u8 = b'P';
/// A page of a history's index. Releases before log format 10 refuse it.
pub(super) const PAGE: u8 = b'I';
/// The ranges of log entries whose bodies the receiver keeps. Only a receiver that has reported them gets this item.
pub(super) const KEEP_ENTRIES: u8 = b'B';
/// Packed runs of one queue that have neither settled messages nor delivery counts. They follow [`KEEP_ENTRIES`].
pub(super) const RUNS: u8 = b'W';
/// An empty item in a snapshot with side lanes. Older releases do not know it, so they refuse the snapshot.
pub(super) const SIDE_LANES: u8 = b'7';

/// The reason why a snapshot stream stopped early.
pub(in crate::replica) enum StopReason {
    /// The reader was dropped.
    Dropped,
    Error(StoreError),
}

impl From<StoreError> for StopReason {
    fn from(error: StoreError) -> Self {
        Self::Error(error)
    }
}

/// Splits items into chunks.
#[derive(Default)]
pub(super) struct ChunkWriter {
    pub(super) ready: VecDeque<Bytes>,
    buffer: BytesMut,
    number: u32,
    items: u64,
}

impl ChunkWriter {
    /// Adds a state item, given its RocksDB key and value. The key's shard and generation prefix is stripped,
    /// and the next byte becomes the item's kind.
    pub(super) fn key_value(&mut self, key: &[u8], value: &[u8]) -> Result<(), StopReason> {
        let within = key.get(8..).unwrap_or_default();
        let (kind, rest) = within.split_first().ok_or(StoreError::Snapshot("a key is empty"))?;
        self.item(*kind, rest, value)
    }

    pub(super) fn frame(&mut self, frame: &Frame) -> Result<(), StopReason> {
        let mut value = Vec::new();
        frame.encode_head(&mut value);
        value.extend_from_slice(&frame.message.body);
        self.item(FRAME, &[], &value)
    }

    /// Adds an item, encoded as length, kind, key length, key and value.
    pub(super) fn item(&mut self, kind: u8, key: &[u8], value: &[u8]) -> Result<(), StopReason> {
        self.items += 1;
        let mut head = Vec::with_capacity(6 + key.len());
        let length = u32::try_from(2 + key.len() + value.len())
            .map_err(|_| StoreError::Snapshot("a message exceeds 4 GiB"))?;
        head.extend_from_slice(&length.to_le_bytes());
        head.push(kind);
        head.push(u8::try_from(key.len()).map_err(|_| StoreError::Snapshot("a key is too long"))?);
        head.extend_from_slice(key);
        self.bytes(&head)?;
        self.bytes(value)
    }

    /// Adds the end marker, and finishes the last chunk.
    pub(super) fn end(&mut self) -> Result<(), StopReason> {
        let items = self.items;
        self.item(END, &[], &items.to_le_bytes())?;
        self.flush()
    }

    fn bytes(&mut self, mut bytes: &[u8]) -> Result<(), StopReason> {
        while !bytes.is_empty() {
            let room = CHUNK_BYTES - self.buffer.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == CHUNK_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StopReason> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut chunk = BytesMut::with_capacity(CHUNK_HEADER_BYTES + self.buffer.len());
        chunk.put_u8(VERSION);
        chunk.put_u32_le(self.number);
        chunk.put_u32_le(chunk_checksum(self.number, &self.buffer));
        chunk.extend_from_slice(&self.buffer);
        self.number += 1;
        self.buffer.clear();
        self.ready.push_back(chunk.freeze());
        Ok(())
    }
}

pub(super) fn chunk_checksum(number: u32, payload: &[u8]) -> u32 {
    checksum::crc(&[&[VERSION], &number.to_le_bytes(), payload])
}
