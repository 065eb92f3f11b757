//! Reads and writes frames. Transfers are parsed in place, without allocating, because there is one per message. All
//! other performatives go through the codec of `warren-amqp10`.

use bytes::BytesMut;
use warren_amqp10::performative::Performative;
use warren_amqp10::{Field, descriptor, frame};

use crate::error::BenchError;
use crate::stamp::Stamp;

/// The maximum frame size that the benchmark offers, the same as for AMQP 0-9-1.
pub(super) const FRAME_MAX: u32 = 131_072;
/// The benchmark's session windows, in frames. They are large, so that only link credit limits deliveries.
pub(super) const SESSION_WINDOW: u32 = 1 << 30;

const HEADER_BYTES: usize = 8;

/// A frame from the broker.
#[derive(Debug)]
pub(super) enum Frame<'a> {
    Heartbeat,
    Transfer(Transfer<'a>),
    Other(Performative),
}

/// A transfer frame.
#[derive(Debug)]
pub(super) struct Transfer<'a> {
    pub(super) handle: u32,
    /// May be absent after a delivery's first frame.
    pub(super) delivery_id: Option<u32>,
    pub(super) settled: bool,
    pub(super) more: bool,
    pub(super) payload: &'a [u8],
}

/// Returns the first frame of `bytes` and its size, or `None` if it is incomplete.
///
/// # Errors
/// Returns a description of the error if the frame is malformed.
#[inline]
pub(super) fn next_frame(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>, String> {
    let Some(&[a, b, c, d, offset_words, ..]) = bytes.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let size = u32::from_be_bytes([a, b, c, d]) as usize;
    if !(HEADER_BYTES..=FRAME_MAX as usize).contains(&size) {
        return Err(format!("invalid frame size {size}"));
    }
    let Some(whole) = bytes.get(..size) else { return Ok(None) };
    let mut body = Reader(whole.get(usize::from(offset_words) * 4..).unwrap_or_default());
    let frame = if body.descriptor() == Some(descriptor::TRANSFER) {
        Frame::Transfer(read_transfer(body).ok_or("invalid transfer")?)
    } else {
        let decoded =
            frame::decode(&mut BytesMut::from(whole), FRAME_MAX).map_err(|error| error.to_string())?;
        decoded.and_then(|frame| frame.performative).map_or(Frame::Heartbeat, Frame::Other)
    };
    Ok(Some((frame, size)))
}

#[inline]
fn read_transfer(mut body: Reader<'_>) -> Option<Transfer<'_>> {
    let mut fields = body.list()?;
    let (handle, delivery_id) = (fields.uint()?, fields.uint());
    let (_tag, _format) = (fields.value(), fields.value());
    Some(Transfer { handle, delivery_id, settled: fields.flag(), more: fields.flag(), payload: body.0 })
}

/// Returns the stamp of a message and whether it is a redelivery. `payload` is from the delivery's first frame.
#[inline]
pub(super) fn read_message(payload: &[u8]) -> (Option<Stamp>, bool) {
    let (mut sections, mut first_acquirer) = (Reader(payload), false);
    while let Some(section) = sections.descriptor() {
        if section == descriptor::DATA {
            // The section may continue in later frames, so its length is not checked.
            let stamp =
                sections.byte().and_then(|code| sections.length(code)).and_then(|_| Stamp::read(sections.0));
            return (stamp, !first_acquirer);
        }
        if section == descriptor::HEADER {
            let Some(mut fields) = sections.list() else { break };
            let (_durable, _priority, _ttl) = (fields.value(), fields.value(), fields.value());
            first_acquirer = fields.flag();
        } else if sections.value().is_none() {
            break;
        }
    }
    (None, !first_acquirer)
}

/// Appends a frame on channel 0.
pub(super) fn put_frame(out: &mut Vec<u8>, performative: impl Field) {
    let mut encoded = BytesMut::with_capacity(64);
    frame::encode(0, performative, &mut encoded);
    out.extend_from_slice(&encoded);
}

/// Appends an empty frame.
pub(super) fn put_heartbeat(out: &mut Vec<u8>) {
    out.extend_from_slice(&[0, 0, 0, 8, 2, 0, 0, 0]);
}

/// Returns the error for a performative that the benchmark did not expect, such as a detach.
pub(super) fn unexpected(address: &str, performative: Performative) -> BenchError {
    let (scope, error) = match performative {
        Performative::Detach(detach) => ("link", detach.error),
        Performative::End(end) => ("session", end.error),
        Performative::Close(close) => ("connection", close.error),
        other => return BenchError::protocol(address, &format!("unexpected frame {other:?}")),
    };
    let (condition, text) = match error {
        Some(error) => (error.condition.0, error.description.unwrap_or_default()),
        None => ("no error".to_owned(), "the broker gave no reason".to_owned()),
    };
    BenchError::Closed { address: address.to_owned(), scope, condition, text }
}

/// Encoded values. An omitted field at the end of a list reads like a null.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Reads a numeric descriptor.
    #[inline]
    fn descriptor(&mut self) -> Option<u64> {
        self.byte().filter(|code| *code == 0)?;
        match self.value()? {
            (0x53, &[code]) => Some(code.into()),
            (0x80, code) => code.try_into().ok().map(u64::from_be_bytes),
            _ => None,
        }
    }

    /// Reads a list, and returns a reader of its elements.
    #[inline]
    fn list(&mut self) -> Option<Self> {
        match self.value()? {
            (0x45, none) => Some(Self(none)),
            (0xc0, list) => list.get(1..).map(Self),
            (0xd0, list) => list.get(4..).map(Self),
            _ => None,
        }
    }

    #[inline]
    fn uint(&mut self) -> Option<u32> {
        match self.value()? {
            (0x43, _) => Some(0),
            (0x52, &[number]) => Some(number.into()),
            (0x70, number) => number.try_into().ok().map(u32::from_be_bytes),
            _ => None,
        }
    }

    /// Reads a boolean whose default is false.
    #[inline]
    fn flag(&mut self) -> bool {
        matches!(self.value(), Some((0x41, _) | (0x56, [1])))
    }

    /// Reads a value that is not described, and returns its type code and content.
    #[inline]
    fn value(&mut self) -> Option<(u8, &'a [u8])> {
        let code = self.byte()?;
        let length = self.length(code)?;
        Some((code, self.0.split_off(..length)?))
    }

    /// Returns the length of a value's content. The upper four bits of its type code determine how.
    #[inline]
    fn length(&mut self, code: u8) -> Option<usize> {
        match code >> 4 {
            0x4 => Some(0),
            width @ 0x5..=0x9 => Some(1 << (width - 0x5)),
            0xa | 0xc | 0xe => self.byte().map(usize::from),
            0xb | 0xd | 0xf => Some(u32::from_be_bytes(self.0.split_off(..4)?.try_into().ok()?) as usize),
            _ => None,
        }
    }

    #[inline]
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }
}
