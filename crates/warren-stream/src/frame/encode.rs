//! Encodes the frames that the server sends.

use bytes::{BufMut, BytesMut};
use warren_types::stream::DeliveredChunk;

use super::{Code, ReplyTo, SIZE_BYTES, key};

/// The first two bytes of a chunk: the magic number with the format version, and the type that holds messages.
const CHUNK_PREFIX: [u8; 2] = [0x50, 0];
/// Clients ignore a chunk's epoch, which counts the stream's leaders in RabbitMQ.
const CHUNK_EPOCH: u64 = 1;

/// Appends one frame to the output. The frame's size is filled in when the writer is dropped.
#[derive(Debug)]
pub(crate) struct Writer<'a> {
    out: &'a mut BytesMut,
    start: usize,
    /// The number of bytes at the end of the frame that the caller sends itself.
    external_bytes: usize,
}

impl<'a> Writer<'a> {
    /// Starts a frame of version 1.
    pub(crate) fn new(key: u16, out: &'a mut BytesMut) -> Self {
        Self::with_version(key, 1, out)
    }

    /// Starts a response with its correlation id and code.
    pub(crate) fn response(to: ReplyTo, code: Code, out: &'a mut BytesMut) -> Self {
        let mut writer = Self::new(to.key | key::RESPONSE, out);
        writer.u32(to.correlation_id).code(code);
        writer
    }

    /// Writes a Deliver frame up to the chunk's data, which the caller must send next.
    pub(crate) fn deliver_header(
        subscription: u8,
        chunk: &DeliveredChunk,
        version: u16,
        out: &'a mut BytesMut,
    ) {
        let mut writer = Self::with_version(key::DELIVER, version, out);
        writer.external_bytes = chunk.data.size();
        writer.u8(subscription);
        if version >= 2 {
            writer.u64(chunk.last_chunk);
        }
        writer.out.put_slice(&CHUNK_PREFIX);
        writer.u16(chunk.entries).u32(chunk.records).u64(chunk.time.0).u64(CHUNK_EPOCH).u64(chunk.offset);
        // The last eight bytes are the lengths of the trailer and the Bloom filter, which are never sent, and padding.
        writer.u32(chunk.crc).count(chunk.data.size()).u64(0);
    }

    fn with_version(key: u16, version: u16, out: &'a mut BytesMut) -> Self {
        let mut writer = Self { start: out.len(), out, external_bytes: 0 };
        writer.u32(0).u16(key).u16(version);
        writer
    }

    pub(crate) fn u8(&mut self, value: u8) -> &mut Self {
        self.out.put_u8(value);
        self
    }

    #[inline]
    pub(crate) fn u16(&mut self, value: u16) -> &mut Self {
        self.out.extend_from_slice(&value.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn u32(&mut self, value: u32) -> &mut Self {
        self.out.extend_from_slice(&value.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn u64(&mut self, value: u64) -> &mut Self {
        self.out.extend_from_slice(&value.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn code(&mut self, code: Code) -> &mut Self {
        self.u16(code.0)
    }

    pub(crate) fn count(&mut self, count: usize) -> &mut Self {
        self.u32(u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Writes a string, cut to the maximum length of 32,767 bytes.
    pub(crate) fn string(&mut self, text: &str) -> &mut Self {
        let text = text.get(..text.floor_char_boundary(i16::MAX as usize)).unwrap_or_default();
        self.u16(u16::try_from(text.len()).unwrap_or_default());
        self.out.put_slice(text.as_bytes());
        self
    }

    pub(crate) fn strings(&mut self, texts: &[impl AsRef<str>]) -> &mut Self {
        texts.iter().fold(self.count(texts.len()), |writer, text| writer.string(text.as_ref()))
    }

    pub(crate) fn properties(&mut self, pairs: &[(impl AsRef<str>, impl AsRef<str>)]) -> &mut Self {
        let writer = self.count(pairs.len());
        pairs.iter().fold(writer, |writer, (key, value)| writer.string(key.as_ref()).string(value.as_ref()))
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let size = self.out.len() - self.start - SIZE_BYTES + self.external_bytes;
        if let Some(field) = self.out.get_mut(self.start..self.start + SIZE_BYTES) {
            field.copy_from_slice(&u32::try_from(size).unwrap_or(u32::MAX).to_be_bytes());
        }
    }
}
