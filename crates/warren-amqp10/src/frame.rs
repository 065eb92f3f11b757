//! Frames (§2.3): an eight-byte header, a performative and a payload.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use warren_message::amqp10::{self, DecodeError, encode};

use crate::performative::Performative;
use crate::{Field, FieldError, descriptor};

/// The protocol header of the AMQP layer.
pub const AMQP_HEADER: [u8; 8] = *b"AMQP\x00\x01\x00\x00";
/// The protocol header of the SASL layer.
pub const SASL_HEADER: [u8; 8] = *b"AMQP\x03\x01\x00\x00";
/// The frame size that every peer must accept.
pub const MIN_MAX_FRAME_SIZE: u32 = 512;
/// An upper bound on the size of a frame from [`encode_transfer`] without its payload.
pub const TRANSFER_OVERHEAD_BYTES: usize = 40;

const HEADER_BYTES: usize = 8;
const AMQP_FRAME: u8 = 0;
const SASL_FRAME: u8 = 1;

/// A decoded frame.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The session's channel.
    pub channel: u16,
    /// The performative; `None` for an empty frame, which is a heartbeat.
    pub performative: Option<Performative>,
    /// The bytes after the performative. They are a slice of the input.
    pub payload: Bytes,
    /// The size of the whole frame in bytes.
    pub size: usize,
}

/// An error in a frame. The connection cannot continue after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain each variant")]
pub enum FrameError {
    #[error("frame size ({size} bytes) exceeds the maximum frame size ({max} bytes)")]
    TooLarge { size: u32, max: u32 },
    #[error("invalid frame header")]
    Header,
    #[error("failed to decode a frame: {0}")]
    Decode(#[from] DecodeError),
    #[error("failed to decode a frame: {0}")]
    Field(#[from] FieldError),
}

/// Takes the next frame from `input`. Returns `None` until all of it has arrived.
///
/// # Errors
/// Returns a [`FrameError`] if the frame is malformed, or as soon as its header announces more than `max` bytes.
pub fn decode(input: &mut BytesMut, max: u32) -> Result<Option<Frame>, FrameError> {
    let Some(&[a, b, c, d, offset_words, kind, high, low]) = input.first_chunk() else { return Ok(None) };
    let (size, offset) = (u32::from_be_bytes([a, b, c, d]), usize::from(offset_words) * 4);
    if size > max {
        return Err(FrameError::TooLarge { size, max });
    }
    let size = size as usize;
    if offset < HEADER_BYTES || offset > size || kind > SASL_FRAME {
        return Err(FrameError::Header);
    }
    let Some(mut body) = input.get(offset..size) else { return Ok(None) };
    let mut performative = None;
    if !body.is_empty() {
        let value = amqp10::decode(&mut body)?;
        if value.code().is_some_and(|code| frame_type(code) != kind) {
            return Err(FrameError::Header);
        }
        performative = Some(Performative::from_value(value, "performative")?);
    }
    let payload_bytes = body.len();
    input.advance(size - payload_bytes);
    let payload = if payload_bytes == 0 { Bytes::new() } else { input.split_to(payload_bytes).freeze() };
    Ok(Some(Frame { channel: u16::from_be_bytes([high, low]), performative, payload, size }))
}

/// Appends a frame without a payload.
pub fn encode(channel: u16, performative: impl Field, out: &mut BytesMut) {
    let value = performative.into_value();
    put_frame(value.code().map_or(AMQP_FRAME, frame_type), channel, out, |out| value.encode(out));
}

/// Appends an empty frame.
pub fn encode_heartbeat(out: &mut BytesMut) {
    put_frame(AMQP_FRAME, 0, out, |_| {});
}

/// The fields of an outgoing transfer.
#[derive(Clone, Copy, Debug)]
pub struct TransferHeader {
    /// The link.
    pub handle: u32,
    /// The delivery's number in its session. It is also the tag of an unsettled delivery.
    pub delivery_id: u32,
    /// Whether the delivery needs no outcome.
    pub settled: bool,
    /// Whether more frames of this delivery follow.
    pub more: bool,
}

/// Appends a transfer frame whose payload is the concatenation of `parts`.
pub fn encode_transfer(channel: u16, transfer: TransferHeader, parts: [&[u8]; 2], out: &mut BytesMut) {
    let TransferHeader { handle, delivery_id, settled, more } = transfer;
    out.reserve(TRANSFER_OVERHEAD_BYTES + parts.iter().map(|part| part.len()).sum::<usize>());
    put_frame(AMQP_FRAME, channel, out, |out| {
        encode::descriptor(descriptor::TRANSFER, out);
        encode::list(out, |out| {
            encode::uint(handle, out);
            encode::uint(delivery_id, out);
            let tag = delivery_id.to_be_bytes();
            encode::binary(if settled { &[] } else { &tag }, out);
            encode::uint(0, out);
            encode::boolean(settled, out);
            encode::boolean(more, out);
            6
        });
        parts.into_iter().for_each(|part| out.put_slice(part));
    });
}

fn frame_type(code: u64) -> u8 {
    if (descriptor::SASL_MECHANISMS..=descriptor::SASL_OUTCOME).contains(&code) {
        SASL_FRAME
    } else {
        AMQP_FRAME
    }
}

fn put_frame(kind: u8, channel: u16, out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    let (start, [high, low]) = (out.len(), channel.to_be_bytes());
    out.put_slice(&[0, 0, 0, 0, 2, kind, high, low]);
    body(out);
    let size = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    if let Some(mut header) = out.get_mut(start..) {
        header.put_u32(size);
    }
}
