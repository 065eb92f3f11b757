//! A minimal client-side AMQP 0-9-1 codec. Decoding does not allocate, and encoding copies once.

use std::ops::Range;

use bytes::BufMut as _;

use crate::amqp::headers::{KEY_DIGITS, Keys};
use crate::message::Message;
use crate::stamp::{STAMP_BYTES, Stamp, noise, randomize};

/// The protocol header that a client sends at the start of a connection.
pub(crate) const PROTOCOL_HEADER: [u8; 8] = *b"AMQP\x00\x00\x09\x01";

const FRAME_METHOD: u8 = 1;
const FRAME_HEADER: u8 = 2;
const FRAME_BODY: u8 = 3;
const FRAME_HEARTBEAT: u8 = 8;
const FRAME_END: u8 = 0xCE;

/// Size of a frame without its payload: type, channel, size and end marker.
pub(crate) const FRAME_OVERHEAD: usize = 8;

/// The maximum accepted payload size. If the broker proposes a larger `frame-max`, it is negotiated down.
pub(crate) const PAYLOAD_MAX: usize = 1 << 20;

/// A method's class ID and method ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MethodId(pub(crate) u16, pub(crate) u16);

/// IDs of the methods that the benchmark sends or handles.
pub(crate) mod method {
    use super::MethodId;

    pub(crate) const CONNECTION_START: MethodId = MethodId(10, 10);
    pub(crate) const CONNECTION_START_OK: MethodId = MethodId(10, 11);
    pub(crate) const CONNECTION_TUNE: MethodId = MethodId(10, 30);
    pub(crate) const CONNECTION_TUNE_OK: MethodId = MethodId(10, 31);
    pub(crate) const CONNECTION_OPEN: MethodId = MethodId(10, 40);
    pub(crate) const CONNECTION_OPEN_OK: MethodId = MethodId(10, 41);
    pub(crate) const CONNECTION_CLOSE: MethodId = MethodId(10, 50);
    pub(crate) const CONNECTION_CLOSE_OK: MethodId = MethodId(10, 51);
    pub(crate) const CONNECTION_BLOCKED: MethodId = MethodId(10, 60);
    pub(crate) const CONNECTION_UNBLOCKED: MethodId = MethodId(10, 61);
    pub(crate) const CHANNEL_OPEN: MethodId = MethodId(20, 10);
    pub(crate) const CHANNEL_OPEN_OK: MethodId = MethodId(20, 11);
    pub(crate) const CHANNEL_FLOW: MethodId = MethodId(20, 20);
    pub(crate) const CHANNEL_FLOW_OK: MethodId = MethodId(20, 21);
    pub(crate) const CHANNEL_CLOSE: MethodId = MethodId(20, 40);
    pub(crate) const CHANNEL_CLOSE_OK: MethodId = MethodId(20, 41);
    pub(crate) const EXCHANGE_DECLARE: MethodId = MethodId(40, 10);
    pub(crate) const EXCHANGE_DECLARE_OK: MethodId = MethodId(40, 11);
    pub(crate) const EXCHANGE_DELETE: MethodId = MethodId(40, 20);
    pub(crate) const EXCHANGE_DELETE_OK: MethodId = MethodId(40, 21);
    pub(crate) const QUEUE_DECLARE: MethodId = MethodId(50, 10);
    pub(crate) const QUEUE_DECLARE_OK: MethodId = MethodId(50, 11);
    pub(crate) const QUEUE_BIND: MethodId = MethodId(50, 20);
    pub(crate) const QUEUE_BIND_OK: MethodId = MethodId(50, 21);
    pub(crate) const QUEUE_DELETE: MethodId = MethodId(50, 40);
    pub(crate) const QUEUE_DELETE_OK: MethodId = MethodId(50, 41);
    pub(crate) const BASIC_QOS: MethodId = MethodId(60, 10);
    pub(crate) const BASIC_QOS_OK: MethodId = MethodId(60, 11);
    pub(crate) const BASIC_CONSUME: MethodId = MethodId(60, 20);
    pub(crate) const BASIC_CONSUME_OK: MethodId = MethodId(60, 21);
    pub(crate) const BASIC_CANCEL: MethodId = MethodId(60, 30);
    pub(crate) const BASIC_PUBLISH: MethodId = MethodId(60, 40);
    pub(crate) const BASIC_RETURN: MethodId = MethodId(60, 50);
    pub(crate) const BASIC_DELIVER: MethodId = MethodId(60, 60);
    pub(crate) const BASIC_ACK: MethodId = MethodId(60, 80);
    pub(crate) const BASIC_NACK: MethodId = MethodId(60, 120);
    pub(crate) const CONFIRM_SELECT: MethodId = MethodId(85, 10);
    pub(crate) const CONFIRM_SELECT_OK: MethodId = MethodId(85, 11);
}

/// A frame decoding error.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    /// The broker responded with a protocol header, so it uses another version.
    #[error("the broker does not support AMQP 0-9-1")]
    UnsupportedProtocol,
    /// The frame type is unknown.
    #[error("unknown frame type {0}")]
    UnknownFrame(u8),
    /// A frame larger than [`PAYLOAD_MAX`].
    #[error("frame too large: {0} bytes")]
    TooLarge(usize),
    /// The frame's end marker is wrong.
    #[error("invalid frame end marker")]
    InvalidFrameEnd,
    /// The payload ends in the middle of a field.
    #[error("truncated frame")]
    Truncated,
}

/// One frame from the broker, borrowed from the input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame<'a> {
    /// A method with its arguments.
    Method { channel: u16, id: MethodId, arguments: Reader<'a> },
    /// A content header with the size of the body.
    Header { channel: u16, body_bytes: u64 },
    /// A body frame.
    Body { channel: u16, payload: &'a [u8] },
    /// A heartbeat.
    Heartbeat,
}

/// Decodes the first frame of `input`, and returns it with its length in bytes. Returns `None` if the frame
/// is incomplete.
///
/// # Errors
/// Returns an error if the frame is malformed.
#[inline]
pub(crate) fn next_frame(input: &[u8]) -> Result<Option<(Frame<'_>, usize)>, WireError> {
    let Some((&[kind, c0, c1, s0, s1, s2, s3], rest)) = input.split_first_chunk() else {
        return Ok(None);
    };
    if kind == b'A' {
        return Err(WireError::UnsupportedProtocol);
    }
    let channel = u16::from_be_bytes([c0, c1]);
    let size = u32::from_be_bytes([s0, s1, s2, s3]) as usize;
    if size > PAYLOAD_MAX {
        return Err(WireError::TooLarge(size));
    }
    let Some((payload, [end, ..])) = rest.split_at_checked(size) else {
        return Ok(None);
    };
    if *end != FRAME_END {
        return Err(WireError::InvalidFrameEnd);
    }
    let frame = match kind {
        FRAME_METHOD => {
            let mut arguments = Reader(payload);
            let id = MethodId(arguments.u16()?, arguments.u16()?);
            Frame::Method { channel, id, arguments }
        }
        FRAME_HEADER => {
            let mut fields = Reader(payload);
            let (_class, _weight) = (fields.u16()?, fields.u16()?);
            Frame::Header { channel, body_bytes: fields.u64()? }
        }
        FRAME_BODY => Frame::Body { channel, payload },
        FRAME_HEARTBEAT => Frame::Heartbeat,
        other => return Err(WireError::UnknownFrame(other)),
    };
    Ok(Some((frame, size + FRAME_OVERHEAD)))
}

/// Reads a method's arguments in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    fn chunk<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (chunk, rest) = self.0.split_first_chunk().ok_or(WireError::Truncated)?;
        self.0 = rest;
        Ok(*chunk)
    }

    /// Reads a byte, which may hold several bit fields.
    pub(crate) fn u8(&mut self) -> Result<u8, WireError> {
        self.chunk::<1>().map(|[byte]| byte)
    }

    /// Reads a 16-bit integer.
    pub(crate) fn u16(&mut self) -> Result<u16, WireError> {
        self.chunk().map(u16::from_be_bytes)
    }

    /// Reads a 32-bit integer.
    pub(crate) fn u32(&mut self) -> Result<u32, WireError> {
        self.chunk().map(u32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    pub(crate) fn u64(&mut self) -> Result<u64, WireError> {
        self.chunk().map(u64::from_be_bytes)
    }

    /// Reads a short string.
    pub(crate) fn short_string(&mut self) -> Result<&'a [u8], WireError> {
        let length = usize::from(self.u8()?);
        let (text, rest) = self.0.split_at_checked(length).ok_or(WireError::Truncated)?;
        self.0 = rest;
        Ok(text)
    }
}

/// A field table value. Only the types that the benchmark sends are supported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// A boolean (type tag `t`).
    Bool(bool),
    /// A signed 64-bit integer (type tag `l`).
    Integer(i64),
    /// A long string (type tag `S`).
    Text(String),
    /// A nested table (type tag `F`).
    Table(Vec<(String, Field)>),
}

/// Encodes AMQP's data types.
pub(crate) trait Write {
    /// Writes a short string, truncated to 255 bytes.
    fn short_string(&mut self, text: &str);
    /// Writes a long string.
    fn long_string(&mut self, bytes: &[u8]);
    /// Writes a field table.
    fn table(&mut self, fields: &[(String, Field)]);
}

impl Write for Vec<u8> {
    fn short_string(&mut self, text: &str) {
        let bytes = text.as_bytes();
        let length = u8::try_from(bytes.len()).unwrap_or(u8::MAX);
        self.push(length);
        self.extend(bytes.iter().take(usize::from(length)));
    }

    fn long_string(&mut self, bytes: &[u8]) {
        self.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        self.extend_from_slice(bytes);
    }

    fn table(&mut self, fields: &[(String, Field)]) {
        let mut encoded = Vec::new();
        for (name, value) in fields {
            encoded.short_string(name);
            match value {
                Field::Bool(value) => encoded.extend_from_slice(&[b't', u8::from(*value)]),
                Field::Integer(value) => {
                    encoded.push(b'l');
                    encoded.extend_from_slice(&value.to_be_bytes());
                }
                Field::Text(text) => {
                    encoded.push(b'S');
                    encoded.long_string(text.as_bytes());
                }
                Field::Table(inner) => {
                    encoded.push(b'F');
                    encoded.table(inner);
                }
            }
        }
        self.long_string(&encoded);
    }
}

/// Appends a method frame to `out`. The `arguments` closure writes the method's arguments.
pub(crate) fn put_method(
    out: &mut Vec<u8>,
    channel: u16,
    id: MethodId,
    arguments: impl FnOnce(&mut Vec<u8>),
) {
    put_frame(out, FRAME_METHOD, channel, |out| {
        out.put_u16(id.0);
        out.put_u16(id.1);
        arguments(out);
    });
}

/// Appends a `basic.ack`.
#[inline]
pub(crate) fn put_ack(out: &mut Vec<u8>, channel: u16, delivery_tag: u64, multiple: bool) {
    let [c0, c1] = channel.to_be_bytes();
    out.extend_from_slice(&[FRAME_METHOD, c0, c1, 0, 0, 0, 13, 0, 60, 0, 80]);
    out.put_u64(delivery_tag);
    out.extend_from_slice(&[u8::from(multiple), FRAME_END]);
}

fn put_frame(out: &mut Vec<u8>, kind: u8, channel: u16, payload: impl FnOnce(&mut Vec<u8>)) {
    out.push(kind);
    out.put_u16(channel);
    let size_at = out.len();
    out.put_u32(0);
    payload(out);
    let size = u32::try_from(out.len() - size_at - 4).unwrap_or(u32::MAX);
    if let Some(target) = out.get_mut(size_at..size_at + 4) {
        target.copy_from_slice(&size.to_be_bytes());
    }
    out.push(FRAME_END);
}

/// The routing information and properties of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Envelope {
    /// The exchange; empty for the default exchange.
    pub(crate) exchange: String,
    /// Routing key.
    pub(crate) routing_key: String,
    /// Whether the broker returns the message if it is unroutable.
    pub(crate) mandatory: bool,
    /// Whether the message is persistent (delivery mode 2).
    pub(crate) persistent: bool,
    /// The `headers` property, which is omitted if empty.
    pub(crate) headers: Vec<(String, Field)>,
    /// One more header, whose value depends on the message.
    pub(crate) keys: Option<Keys>,
    /// Whether each message gets a different body.
    pub(crate) random_body: bool,
}

/// The prebuilt frames of a message. Each published message is a copy with its own stamp.
#[derive(Debug)]
pub(crate) struct Template {
    frames: Vec<u8>,
    /// Index of the body's first byte in `frames`.
    body_at: usize,
    /// The keys, and the index of the key's first byte in `frames`.
    keys: Option<(Keys, usize)>,
    /// The parts of `frames` that each message overwrites with random bytes.
    random_parts: Vec<Range<usize>>,
}

impl Template {
    /// Builds the frames for a body of `body_bytes`, split so that no frame exceeds `frame_max`.
    pub(crate) fn new(channel: u16, envelope: &Envelope, body_bytes: usize, frame_max: usize) -> Self {
        let mut frames = Vec::with_capacity(body_bytes + 256);
        put_method(&mut frames, channel, method::BASIC_PUBLISH, |out| {
            out.put_u16(0);
            out.short_string(&envelope.exchange);
            out.short_string(&envelope.routing_key);
            out.push(u8::from(envelope.mandatory));
        });
        // The key is the last header, so that it ends where the table ends.
        let key = envelope.keys.iter().map(|keys| (keys.header.clone(), Field::Text("0".repeat(KEY_DIGITS))));
        let table: Vec<_> = envelope.headers.iter().cloned().chain(key).collect();
        let mut table_end = 0;
        put_frame(&mut frames, FRAME_HEADER, channel, |out| {
            const HEADERS: u16 = 1 << 13;
            const DELIVERY_MODE: u16 = 1 << 12;
            out.put_u16(method::BASIC_PUBLISH.0);
            out.put_u16(0);
            out.put_u64(body_bytes as u64);
            let headers = if table.is_empty() { 0 } else { HEADERS };
            out.put_u16(headers | if envelope.persistent { DELIVERY_MODE } else { 0 });
            if !table.is_empty() {
                out.table(&table);
                table_end = out.len();
            }
            if envelope.persistent {
                out.push(2);
            }
        });
        let body_at = frames.len() + FRAME_OVERHEAD - 1;
        let body = noise(body_bytes);
        let mut random_parts = Vec::new();
        for part in body.chunks(frame_max.saturating_sub(FRAME_OVERHEAD).max(1)) {
            put_frame(&mut frames, FRAME_BODY, channel, |out| {
                if envelope.random_body {
                    random_parts.push(out.len()..out.len() + part.len());
                }
                out.extend_from_slice(part);
            });
        }
        let keys = envelope.keys.clone().map(|keys| (keys, table_end - KEY_DIGITS));
        Self { frames, body_at, keys, random_parts }
    }
}

impl Message for Template {
    #[inline]
    fn put(&self, out: &mut Vec<u8>, stamp: Stamp) {
        let start = out.len();
        let at = start + self.body_at;
        out.extend_from_slice(&self.frames);
        for part in &self.random_parts {
            if let Some(target) = out.get_mut(start + part.start..start + part.end) {
                randomize(target, stamp, part.start);
            }
        }
        if let Some(target) = out.get_mut(at..at + STAMP_BYTES) {
            target.copy_from_slice(&stamp.to_bytes());
        }
        if let Some((keys, key_at)) = &self.keys
            && let Some(target) = out.get_mut(start + key_at..start + key_at + KEY_DIGITS)
        {
            target.copy_from_slice(&keys.key(stamp.sequence));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::SEQUENCE_MAX;

    fn frames(mut input: &[u8]) -> Vec<String> {
        let mut found = Vec::new();
        while let Some((frame, used)) = next_frame(input).unwrap() {
            found.push(match frame {
                Frame::Method { channel, id, .. } => format!("method {channel} {}.{}", id.0, id.1),
                Frame::Header { channel, body_bytes } => format!("header {channel} {body_bytes}"),
                Frame::Body { channel, payload } => format!("body {channel} {}", payload.len()),
                Frame::Heartbeat => "heartbeat".to_owned(),
            });
            input = &input[used..];
        }
        assert!(input.is_empty());
        found
    }

    #[test]
    fn a_large_body_is_split_at_frame_max() {
        let template = Template::new(1, &Envelope::default(), 10_000, 4096);
        let mut out = b"".to_vec();
        template.put(&mut out, Stamp { run: 1, producer: 2, sequence: 3, sent_ns: 4 });
        assert_eq!(
            frames(&out),
            ["method 1 60.40", "header 1 10000", "body 1 4088", "body 1 4088", "body 1 1824"]
        );
        assert_eq!(out.len(), template.frames.len());
    }

    #[test]
    fn a_stamp_round_trips_through_a_body() {
        let template = Template::new(1, &Envelope { persistent: true, ..Envelope::default() }, 16, 131_072);
        let stamp = Stamp { run: 0xFE, producer: 65_535, sequence: SEQUENCE_MAX - 1, sent_ns: u64::MAX };
        let mut out = vec![7; 100];
        template.put(&mut out, stamp);
        let body = &out[out.len() - 17..];
        assert_eq!(Stamp::read(body), Some(stamp));
        assert_eq!(Stamp::read(&body[..15]), None);
    }

    #[test]
    fn random_bodies_keep_their_frames_and_share_no_data() {
        let template = Template::new(1, &Envelope { random_body: true, ..Envelope::default() }, 5_001, 4096);
        let mut words = std::collections::BTreeSet::new();
        for sequence in 0..3 {
            let (mut out, stamp) = (Vec::new(), Stamp { run: 1, producer: 2, sequence, sent_ns: 4 });
            template.put(&mut out, stamp);
            assert_eq!(frames(&out), ["method 1 60.40", "header 1 5001", "body 1 4088", "body 1 913"]);
            assert_eq!(Stamp::read(&out[template.body_at..]), Some(stamp));
            for word in out[template.body_at + STAMP_BYTES..].chunks_exact(16) {
                assert!(words.insert(word.to_vec()), "message {sequence} repeats {word:?}");
            }
        }
    }

    #[test]
    fn the_fast_ack_matches_the_general_encoder() {
        let (mut fast, mut general) = (Vec::new(), Vec::new());
        put_ack(&mut fast, 513, 0x0102_0304_0506_0708, true);
        put_method(&mut general, 513, method::BASIC_ACK, |out| {
            out.put_u64(0x0102_0304_0506_0708);
            out.push(1);
        });
        assert_eq!(fast, general);
    }

    #[test]
    fn partial_frames_are_incomplete_and_invalid_frames_are_errors() {
        let mut out = Vec::new();
        put_ack(&mut out, 1, 1, false);
        for length in 0..out.len() {
            assert_eq!(next_frame(&out[..length]), Ok(None), "{length} bytes");
        }
        *out.last_mut().unwrap() = 0;
        assert_eq!(next_frame(&out), Err(WireError::InvalidFrameEnd));
        assert_eq!(next_frame(&PROTOCOL_HEADER), Err(WireError::UnsupportedProtocol));
        assert_eq!(next_frame(&[1, 0, 0, 0xFF, 0, 0, 0]), Err(WireError::TooLarge(0xFF00_0000)));
        assert_eq!(next_frame(&[9, 0, 0, 0, 0, 0, 0, FRAME_END]), Err(WireError::UnknownFrame(9)));
        assert_eq!(next_frame(&[1, 0, 0, 0, 0, 0, 1, 0, FRAME_END]), Err(WireError::Truncated));
    }

    #[test]
    fn a_table_is_encoded_with_its_length_first() {
        let mut out = Vec::new();
        out.table(&[("a".to_owned(), Field::Bool(true)), ("b".to_owned(), Field::Text("xy".to_owned()))]);
        assert_eq!(out, *b"\x00\x00\x00\x0D\x01at\x01\x01bS\x00\x00\x00\x02xy");
    }
}
