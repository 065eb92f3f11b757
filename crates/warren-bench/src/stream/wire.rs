//! The frames and fields of the stream protocol that the benchmark needs.

use bytes::BufMut as _;

pub(super) const DECLARE_PUBLISHER: u16 = 1;
pub(super) const PUBLISH: u16 = 2;
pub(super) const PUBLISH_CONFIRM: u16 = 3;
pub(super) const PUBLISH_ERROR: u16 = 4;
pub(super) const SUBSCRIBE: u16 = 7;
pub(super) const DELIVER: u16 = 8;
pub(super) const CREDIT: u16 = 9;
pub(super) const CREATE: u16 = 13;
pub(super) const DELETE: u16 = 14;
pub(super) const METADATA: u16 = 15;
pub(super) const METADATA_UPDATE: u16 = 16;
pub(super) const PEER_PROPERTIES: u16 = 17;
pub(super) const SASL_HANDSHAKE: u16 = 18;
pub(super) const SASL_AUTHENTICATE: u16 = 19;
pub(super) const TUNE: u16 = 20;
pub(super) const OPEN: u16 = 21;
pub(super) const CLOSE: u16 = 22;
pub(super) const HEARTBEAT: u16 = 23;
pub(super) const STREAM_STATS: u16 = 28;
/// The bit that marks the key of a response.
pub(super) const RESPONSE: u16 = 0x8000;

pub(super) const OK: u16 = 1;
pub(super) const NO_SUCH_STREAM: u16 = 2;
pub(super) const STREAM_NOT_AVAILABLE: u16 = 6;

/// The ID of a connection's only publisher or subscription.
pub(super) const ID: u8 = 0;
/// The length of a frame's size, key and version.
pub(super) const FRAME_HEADER_BYTES: usize = 8;
pub(super) const CHUNK_HEADER_BYTES: usize = 48;

/// Describes a response code.
pub(super) fn describe(code: u16) -> &'static str {
    match code {
        NO_SUCH_STREAM => "the stream does not exist",
        5 => "the stream already exists",
        STREAM_NOT_AVAILABLE => "the stream is not available",
        8 => "authentication failed",
        11 => "the user can only connect from localhost",
        12 => "access to the vhost was refused",
        15 => "internal error",
        16 => "access refused",
        17 => "precondition failed",
        18 => "the publisher does not exist",
        _ => "unexpected response code",
    }
}

/// Whether a response code reports failed authentication or authorization.
pub(super) fn is_access_refused(code: u16) -> bool {
    matches!(code, 8 | 11 | 12 | 16)
}

/// Encodes a version 1 frame whose fields `fill` appends.
pub(super) fn frame(key: u16, fill: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut frame = Vec::with_capacity(64);
    frame.put_u32(0);
    frame.put_u16(key);
    frame.put_u16(1);
    fill(&mut frame);
    let size = (frame.len() - 4) as u32;
    if let Some(field) = frame.first_chunk_mut() {
        *field = size.to_be_bytes();
    }
    frame
}

pub(super) fn put_string(output: &mut Vec<u8>, text: &str) {
    output.put_u16(text.len() as u16);
    output.put_slice(text.as_bytes());
}

pub(super) fn put_map(output: &mut Vec<u8>, pairs: &[(String, String)]) {
    output.put_u32(pairs.len() as u32);
    for (name, value) in pairs {
        put_string(output, name);
        put_string(output, value);
    }
}

/// A cursor over the fields of a frame. Each method returns `None` if the frame ends early.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(super) fn string(&mut self) -> Option<&'a str> {
        let length = self.u16()?;
        str::from_utf8(self.bytes(usize::from(length))?).ok()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }
}

/// The chunk of a Deliver frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk<'a> {
    pub(super) entries: u16,
    /// Number of messages. An entry that is a sub-entry batch holds several.
    pub(super) records: u32,
    pub(super) first_offset: u64,
    pub(super) crc: u32,
    /// The entries, or nothing if the input discards them.
    pub(super) data: &'a [u8],
}

impl<'a> Chunk<'a> {
    /// Parses the fields of a version 1 Deliver frame.
    pub(super) fn parse(mut fields: Fields<'a>) -> Option<Self> {
        let _subscription_magic_and_type = fields.bytes(3)?;
        let (entries, records) = (fields.u16()?, fields.u32()?);
        let _timestamp_and_epoch = fields.bytes(16)?;
        let (first_offset, crc) = (fields.u64()?, fields.u32()?);
        let _lengths = fields.bytes(12)?;
        Some(Self { entries, records, first_offset, crc, data: fields.0 })
    }

    /// Calls `visit` with the data of each entry. Returns `None` if the entries do not fill the chunk exactly.
    pub(super) fn for_each_entry(&self, mut visit: impl FnMut(&[u8])) -> Option<()> {
        const BATCH_FLAG: u8 = 0x80;
        let mut fields = Fields(self.data);
        for _ in 0..self.entries {
            if fields.0.first()? & BATCH_FLAG != 0 {
                let _type_records_and_uncompressed_length = fields.bytes(7)?;
            }
            let length = fields.u32()?;
            visit(fields.bytes(length as usize)?);
        }
        fields.0.is_empty().then_some(())
    }
}

/// A Metadata response about one stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) code: u16,
    /// The leader's host and port.
    pub(super) leader: Option<(String, u16)>,
    pub(super) replicas: Vec<(String, u16)>,
}

impl Metadata {
    /// Parses the fields that follow the correlation ID.
    pub(super) fn parse(mut fields: Fields<'_>) -> Option<Self> {
        let mut nodes = Vec::new();
        for _ in 0..fields.u32()? {
            nodes.push((fields.u16()?, fields.string()?, u16::try_from(fields.u32()?).ok()?));
        }
        let address = |wanted: u16| {
            let (_, host, port) = nodes.iter().find(|(reference, ..)| *reference == wanted)?;
            Some(((*host).to_owned(), *port))
        };
        let (_streams, _name) = (fields.u32()?, fields.string()?);
        let (code, leader) = (fields.u16()?, address(fields.u16()?));
        let mut replicas = Vec::new();
        for _ in 0..fields.u32()? {
            replicas.extend(address(fields.u16()?));
        }
        Some(Self { code, leader, replicas })
    }
}
