//! The server side of WebSocket framing (RFC 6455), without I/O. Payload is streamed, so a message of any
//! size needs no buffer here. The protocol on top enforces the size limits.
//!
//! tungstenite parses and writes the frame headers. Its `WebSocket` is not used, because it allocates a frame's
//! declared length at once, even before login, and keeps buffers as large as the connection's largest message.

use std::io::Cursor;

use bytes::{Buf, BufMut, BytesMut};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{self, Data, OpCode};

use crate::socket::CloseCode;

/// The maximum payload size of a control frame, in bytes.
const CONTROL_MAX: usize = 125;

/// A control frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    Ping(Vec<u8>),
    Pong,
    Close(Option<CloseCode>),
}

/// A frame whose payload is incomplete.
#[derive(Clone, Copy, Debug)]
struct PartialFrame {
    opcode: OpCode,
    is_last: bool,
    remaining: u64,
    mask: [u8; 4],
}

/// Decodes input into payload and control frames.
#[derive(Debug)]
pub(super) struct Decoder {
    accepts_text: bool,
    frame: Option<PartialFrame>,
    /// The type of the fragmented message in progress.
    message: Option<Data>,
    utf8: Utf8,
}

impl Decoder {
    pub(super) fn new(accepts_text: bool) -> Self {
        Self { accepts_text, frame: None, message: None, utf8: Utf8::default() }
    }

    /// Decodes input and passes at most `capacity` bytes of message data to `payload`. Returns at the next
    /// control frame, or when the input or the capacity is exhausted.
    ///
    /// # Errors
    /// Returns the close code to send if the input is invalid.
    pub(super) fn next(
        &mut self,
        input: &mut BytesMut,
        capacity: usize,
        payload: &mut impl FnMut(&[u8]),
    ) -> Result<Option<Control>, CloseCode> {
        let mut capacity = capacity;
        loop {
            let frame = match &mut self.frame {
                Some(frame) => frame,
                None => match read_header(input)? {
                    Some(head) => {
                        self.check(&head)?;
                        self.frame.insert(head)
                    }
                    None => return Ok(None),
                },
            };
            if let OpCode::Control(opcode) = frame.opcode {
                let length = usize::try_from(frame.remaining).unwrap_or(usize::MAX);
                if input.len() < length {
                    return Ok(None);
                }
                let mut payload = input.split_to(length);
                unmask(&mut payload, &mut frame.mask);
                self.frame = None;
                return control(opcode, &payload).map(Some);
            }
            let length =
                usize::try_from(frame.remaining).unwrap_or(usize::MAX).min(capacity).min(input.len());
            let mut chunk = input.split_to(length);
            unmask(&mut chunk, &mut frame.mask);
            frame.remaining -= length as u64;
            capacity -= length;
            let (is_complete, is_last) = (frame.remaining == 0, frame.is_last);
            if self.message == Some(Data::Text) {
                self.utf8.check(&chunk)?;
                if is_complete && is_last && self.utf8.has_partial_char() {
                    return Err(CloseCode::NOT_UTF_8);
                }
            }
            if !chunk.is_empty() {
                payload(&chunk);
            }
            if !is_complete {
                return Ok(None);
            }
            self.frame = None;
            if is_last {
                self.message = None;
            }
        }
    }

    /// Checks that a frame may follow the previous one.
    fn check(&mut self, head: &PartialFrame) -> Result<(), CloseCode> {
        match (head.opcode, self.message) {
            (OpCode::Data(Data::Continue), Some(_)) | (OpCode::Control(_), _) => Ok(()),
            (OpCode::Data(Data::Continue), None) | (OpCode::Data(_), Some(_)) => {
                Err(CloseCode::PROTOCOL_ERROR)
            }
            (OpCode::Data(Data::Text), None) if !self.accepts_text => Err(CloseCode::UNSUPPORTED),
            (OpCode::Data(kind), None) => {
                self.message = Some(kind);
                Ok(())
            }
        }
    }
}

/// Decodes a frame header, once it is complete.
fn read_header(input: &mut BytesMut) -> Result<Option<PartialFrame>, CloseCode> {
    let mut cursor = Cursor::new(&input[..]);
    let parsed = FrameHeader::parse(&mut cursor).map_err(|_| CloseCode::PROTOCOL_ERROR)?;
    let Some((header, remaining)) = parsed else { return Ok(None) };
    let length = cursor.position() as usize;
    input.advance(length);
    // No extension was negotiated, and clients must mask their frames.
    let FrameHeader { is_final: is_last, rsv1: false, rsv2: false, rsv3: false, opcode, mask: Some(mask) } =
        header
    else {
        return Err(CloseCode::PROTOCOL_ERROR);
    };
    let is_control = matches!(opcode, OpCode::Control(_));
    if is_control && (!is_last || remaining > CONTROL_MAX as u64) || remaining > i64::MAX as u64 {
        return Err(CloseCode::PROTOCOL_ERROR);
    }
    Ok(Some(PartialFrame { opcode, is_last, remaining, mask }))
}

/// Unmasks the payload, and rotates the mask so that it lines up with the next chunk.
fn unmask(payload: &mut [u8], mask: &mut [u8; 4]) {
    let (words, rest) = payload.as_chunks_mut::<4>();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(*mask)).to_ne_bytes();
    }
    for (byte, key) in rest.iter_mut().zip(mask.iter()) {
        *byte ^= key;
    }
    mask.rotate_left(rest.len());
}

fn control(opcode: coding::Control, payload: &[u8]) -> Result<Control, CloseCode> {
    match opcode {
        coding::Control::Ping => Ok(Control::Ping(payload.to_vec())),
        coding::Control::Close => match payload {
            [] => Ok(Control::Close(None)),
            [high, low, reason @ ..] => {
                let code = u16::from_be_bytes([*high, *low]);
                if !matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999) {
                    return Err(CloseCode::PROTOCOL_ERROR);
                }
                std::str::from_utf8(reason).map_err(|_| CloseCode::NOT_UTF_8)?;
                Ok(Control::Close(Some(CloseCode(code))))
            }
            [_] => Err(CloseCode::PROTOCOL_ERROR),
        },
        coding::Control::Pong | coding::Control::Reserved(_) => Ok(Control::Pong),
    }
}

/// Validates UTF-8 that arrives in chunks.
#[derive(Debug, Default)]
struct Utf8 {
    /// The incomplete character at the end of the last chunk.
    partial: [u8; 4],
    length: usize,
}

impl Utf8 {
    fn has_partial_char(&self) -> bool {
        self.length > 0
    }

    fn check(&mut self, chunk: &[u8]) -> Result<(), CloseCode> {
        let mut rest = chunk;
        while self.length > 0 {
            let Some((byte, after)) = rest.split_first() else { return Ok(()) };
            rest = after;
            if let Some(capacity) = self.partial.get_mut(self.length) {
                *capacity = *byte;
            }
            self.length += 1;
            let character = self.partial.get(..self.length).unwrap_or_default();
            match std::str::from_utf8(character) {
                Ok(_) => self.length = 0,
                Err(error) if error.error_len().is_none() => {}
                Err(_) => return Err(CloseCode::NOT_UTF_8),
            }
        }
        match std::str::from_utf8(rest) {
            Ok(_) => Ok(()),
            Err(error) if error.error_len().is_none() => {
                let partial = rest.get(error.valid_up_to()..).unwrap_or_default();
                for (capacity, byte) in self.partial.iter_mut().zip(partial) {
                    *capacity = *byte;
                }
                self.length = partial.len();
                Ok(())
            }
            Err(_) => Err(CloseCode::NOT_UTF_8),
        }
    }
}

/// Appends an unfragmented frame.
pub(super) fn write_frame(opcode: OpCode, payload: &[u8], out: &mut BytesMut) {
    let (header, length) = (FrameHeader { opcode, ..FrameHeader::default() }, payload.len() as u64);
    out.reserve(header.len(length) + payload.len());
    // Writing to memory cannot fail.
    drop(header.format(length, &mut (&mut *out).writer()));
    out.put_slice(payload);
}

/// Appends a message. Text that is not valid UTF-8 is sent as binary, since browsers would close the
/// connection.
pub(super) fn write_message(kind: Data, payload: &[u8], out: &mut BytesMut) {
    let is_text = kind == Data::Text && std::str::from_utf8(payload).is_ok();
    write_frame(OpCode::Data(if is_text { Data::Text } else { Data::Binary }), payload, out);
}

/// Encodes a masked frame, as a client would send it.
#[cfg(test)]
pub(super) fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
    let header = FrameHeader { mask: Some([0x12, 0x34, 0x56, 0x78]), ..FrameHeader::default() };
    let mut out = Vec::new();
    tungstenite::protocol::frame::Frame::from_payload(header, payload.to_vec().into())
        .format(&mut out)
        .unwrap();
    out[0] = first;
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: u8 = 0x81;
    const BINARY: u8 = 0x82;

    /// Decodes the frames in chunks of `size` bytes, and returns the payload and the control frames.
    fn decode(frames: &[Vec<u8>], size: usize) -> Result<(Vec<u8>, Vec<Control>), CloseCode> {
        let (mut decoder, mut input) = (Decoder::new(true), BytesMut::new());
        let (mut text, mut controls) = (Vec::new(), Vec::new());
        for chunk in frames.concat().chunks(size) {
            input.extend_from_slice(chunk);
            loop {
                let before = text.len();
                let control = decoder.next(&mut input, 7, &mut |chunk| text.extend_from_slice(chunk))?;
                let is_open = control.is_some() || text.len() > before;
                controls.extend(control);
                if !is_open {
                    break;
                }
            }
        }
        Ok((text, controls))
    }

    #[test]
    fn payload_is_reassembled_from_any_chunk_size() {
        let long = vec![b'x'; 70_000];
        let frames = [
            masked(TEXT, "grüße".as_bytes()),
            masked(0x01, "fragm\u{20ac}nt".as_bytes().get(..6).unwrap()),
            masked(0x89, b"alive?"),
            masked(0x80, "fragm\u{20ac}nt".as_bytes().get(6..).unwrap()),
            masked(BINARY, b"\xff\0"),
            masked(BINARY, &long),
            masked(0x8a, b""),
            masked(0x88, &[3, 232, b'b', b'y', b'e']),
        ];
        let text = ["grüßefragm\u{20ac}nt".as_bytes(), b"\xff\0", &long].concat();
        let controls =
            vec![Control::Ping(b"alive?".to_vec()), Control::Pong, Control::Close(Some(CloseCode::NORMAL))];
        for size in [1, 2, 3, 5, 64, 1_000_000] {
            assert_eq!(decode(&frames, size), Ok((text.clone(), controls.clone())), "in pieces of {size}");
        }
    }

    #[test]
    fn invalid_frames_are_rejected_with_their_close_code() {
        let table: [(Vec<Vec<u8>>, CloseCode); 12] = [
            (vec![b"\x81\x01x".to_vec()], CloseCode::PROTOCOL_ERROR), // not masked
            (vec![masked(0xc1, b"")], CloseCode::PROTOCOL_ERROR),     // compressed
            (vec![masked(0x83, b"")], CloseCode::PROTOCOL_ERROR),     // an opcode without a meaning
            (vec![masked(0x80, b"")], CloseCode::PROTOCOL_ERROR),     // continues nothing
            (vec![masked(0x01, b"a"), masked(TEXT, b"b")], CloseCode::PROTOCOL_ERROR),
            (vec![masked(0x09, b"")], CloseCode::PROTOCOL_ERROR), // a ping in fragments
            (vec![masked(0x89, &[0; 126])], CloseCode::PROTOCOL_ERROR),
            (vec![masked(0x88, b"x")], CloseCode::PROTOCOL_ERROR),
            (vec![masked(0x88, &[3, 237])], CloseCode::PROTOCOL_ERROR), // 1005 is never sent
            (vec![masked(TEXT, b"\xff")], CloseCode::NOT_UTF_8),
            (vec![masked(TEXT, b"\xe2\x82")], CloseCode::NOT_UTF_8),
            (vec![masked(0x01, b"\xe2"), masked(0x80, b"x")], CloseCode::NOT_UTF_8),
        ];
        for (frames, code) in table {
            assert_eq!(decode(&frames, 100), Err(code), "{frames:02x?}");
        }
        let mut input = BytesMut::from(&masked(TEXT, b"x")[..]);
        let refused = Decoder::new(false).next(&mut input, 9, &mut |_| {});
        assert_eq!(refused, Err(CloseCode::UNSUPPORTED));
    }

    #[test]
    fn a_corrupt_byte_gives_the_same_result_for_any_chunk_size() {
        let valid =
            [masked(0x01, b"\xe2"), masked(0x89, b"p"), masked(0x80, b"\x82\xac"), masked(0x88, &[3, 232])];
        let valid = valid.concat();
        for (index, byte) in (0..valid.len()).flat_map(|index| (0..=255).map(move |byte| (index, byte))) {
            let mut input = [valid.clone()];
            input[0][index] = byte;
            assert_eq!(decode(&input, 1), decode(&input, 100), "{input:02x?}");
        }
    }

    #[test]
    fn encodes_minimal_lengths_and_invalid_utf8_as_binary() {
        let head = |kind, payload: &[u8]| {
            let mut out = BytesMut::new();
            write_message(kind, payload, &mut out);
            out[..out.len() - payload.len()].to_vec()
        };
        assert_eq!(head(Data::Text, b"x"), [0x81, 1]);
        assert_eq!(head(Data::Text, b"\xff"), [0x82, 1]);
        assert_eq!(head(Data::Binary, &[0; 126]), [0x82, 126, 0, 126]);
        assert_eq!(head(Data::Binary, &[0; 65_536]), [0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
    }
}
