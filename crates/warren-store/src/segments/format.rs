//! The layout of segment files and their indexes. Numbers are little-endian, and checksums are CRC32C.
//!
//! | | Fields |
//! | --- | --- |
//! | frame | checksum of the header u32, key, records u32, length u32, checksum of the message u32, message |
//! | index entry | checksum u32, key, offset of the frame u64 |
//! | key | position u64, earlier messages u64, earlier bytes u64, timestamp u64 |

use bytes::{BufMut, Bytes};
use warren_proto::shard::{StoredMessage, StreamPoint};
use warren_types::{Message, Position, UnixMillis};

use crate::db::checksum;
use crate::db::values::{self, Reader};

pub(crate) const HEADER_BYTES: usize = 48;
pub(super) const INDEX_ENTRY_BYTES: usize = 44;

/// The numbers by which a frame is found. None of them decreases along a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) start: StreamPoint,
    pub(crate) time: UnixMillis,
}

impl Key {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_point(self.start, out);
        out.put_u64_le(self.time.0);
    }

    pub(crate) fn decode(fields: &mut Reader<'_>) -> Option<Self> {
        Some(Self { start: take_point(fields)?, time: UnixMillis(fields.u64()?) })
    }
}

pub(crate) fn put_point(point: StreamPoint, out: &mut Vec<u8>) {
    [point.position.0, point.messages, point.bytes].into_iter().for_each(|number| out.put_u64_le(number));
}

pub(crate) fn take_point(fields: &mut Reader<'_>) -> Option<StreamPoint> {
    Some(StreamPoint { position: Position(fields.u64()?), messages: fields.u64()?, bytes: fields.u64()? })
}

/// The frame at which a read starts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seek {
    /// The frame that holds this position, or else the next one.
    Position(Position),
    /// The first frame that is not older.
    Time(UnixMillis),
    /// The first frame that is preceded by at least this many bytes.
    Bytes(u64),
}

impl Seek {
    /// Returns whether a read may start at the frame with this key without missing its target.
    pub(crate) fn may_start_at(self, key: Key) -> bool {
        match self {
            Self::Position(position) => key.start.position <= position,
            Self::Time(time) => key.time < time,
            Self::Bytes(bytes) => key.start.bytes <= bytes,
        }
    }

    /// Returns whether the frame with this key, which ends before `end`, is the target or follows it.
    pub(crate) fn is_reached_by(self, key: Key, end: Position) -> bool {
        match self {
            Self::Position(position) => end > position,
            Self::Time(time) => key.time >= time,
            Self::Bytes(bytes) => key.start.bytes >= bytes,
        }
    }
}

/// A chunk or a single message of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) key: Key,
    pub(crate) message: Message,
}

impl Frame {
    /// Returns the position after the frame's last message.
    pub(crate) fn end(&self) -> Position {
        self.key.start.after(&self.message).position
    }

    /// Appends everything but the message's body, which must follow.
    pub(crate) fn encode_head(&self, out: &mut Vec<u8>) {
        let (at, mut header) = (out.len(), Vec::with_capacity(HEADER_BYTES));
        out.resize(at + HEADER_BYTES, 0);
        values::put_message_head(&self.message, out);
        let (slot, head) = out.split_at_mut(at).1.split_at_mut(HEADER_BYTES);
        self.key.encode(&mut header);
        header.put_u32_le(self.message.records());
        header.put_u32_le(u32::try_from(head.len() + self.message.body.len()).unwrap_or(u32::MAX));
        header.put_u32_le(checksum::crc(&[head, &self.message.body]));
        slot.copy_from_slice(&checksum::seal(&[], &header));
    }

    /// Decodes a buffer that holds exactly one frame.
    pub(crate) fn decode(buffer: &Bytes) -> Option<Self> {
        let mut rest = &buffer[..];
        RawFrame::take(&mut rest)?.verify(buffer).filter(|_| rest.is_empty())
    }

    pub(crate) fn into_stored(self) -> StoredMessage {
        let Self { key, message } = self;
        StoredMessage { position: key.start.position, delivery_count: 0, time: key.time, message }
    }
}

/// The header of a frame.
pub(super) struct Header {
    pub(super) key: Key,
    /// The position after the frame's last message.
    pub(super) end: Position,
    /// The length and the checksum of the encoded message.
    pub(super) length: usize,
    checksum: u32,
}

impl Header {
    /// Returns `None` if the header is corrupt.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Reader(checksum::unseal(&[], bytes)?);
        let key = Key::decode(&mut fields)?;
        let end = Position(key.start.position.0.checked_add(fields.u32()?.into())?);
        Some(Self { key, end, length: fields.u32()? as usize, checksum: fields.u32()? })
    }
}

/// A frame of which only the header has been verified, which is enough to skip it.
pub(super) struct RawFrame<'a> {
    pub(super) header: Header,
    message: &'a [u8],
}

impl<'a> RawFrame<'a> {
    /// Takes the first frame from `rest`. Returns `None` if it is corrupt.
    pub(super) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let header = Header::decode(rest.split_off(..HEADER_BYTES)?)?;
        Some(Self { message: rest.split_off(..header.length)?, header })
    }

    /// Verifies and decodes the message, whose parts become slices of `buffer`.
    pub(super) fn verify(&self, buffer: &Bytes) -> Option<Frame> {
        let intact = (checksum::crc(&[self.message]) == self.header.checksum).then_some(self.message)?;
        Some(Frame { key: self.header.key, message: values::decode_shared(&buffer.slice_ref(intact))? })
    }
}

pub(super) fn encode_index_entry(key: Key, offset: u64) -> Vec<u8> {
    let mut entry = Vec::with_capacity(INDEX_ENTRY_BYTES);
    key.encode(&mut entry);
    entry.put_u64_le(offset);
    checksum::seal(&[], &entry)
}

pub(super) fn decode_index_entry(entry: &[u8; INDEX_ENTRY_BYTES]) -> Option<(Key, u64)> {
    let mut fields = Reader(checksum::unseal(&[], entry)?);
    Some((Key::decode(&mut fields)?, fields.u64()?))
}
