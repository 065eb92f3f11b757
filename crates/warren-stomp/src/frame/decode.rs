//! Decodes frames. Each byte is scanned once, however the input is split.

use bytes::{Buf, Bytes, BytesMut};

use super::{Command, Frame, HEADERS_MAX};

/// A framing error. It is fatal, because the start of the next frame is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is larger than allowed.
    #[error("the frame is larger than {0} bytes")]
    TooLarge(usize),
    /// More than [`HEADERS_MAX`] headers.
    #[error("the frame has more than {HEADERS_MAX} headers")]
    TooManyHeaders,
    /// A header without a colon.
    #[error("a header has no colon")]
    NoColon,
    /// A carriage return within a line.
    #[error("a carriage return is not at the end of its line")]
    StrayCarriageReturn,
    /// A backslash followed by anything but `n`, `r`, `c` or `\`.
    #[error("unknown escape in a header")]
    BadEscape,
    /// `content-length` is not a number.
    #[error("content-length is not a number")]
    BadLength,
    /// There is no NUL after `content-length` bytes of body.
    #[error("the body is longer than its content-length")]
    MissingNul,
}

/// The decoding state of the current frame.
#[derive(Debug)]
enum Stage {
    /// Reading the headers. `seen` bytes have been scanned without finding the blank line that ends them.
    Head { seen: usize },
    /// The headers are decoded, and the body is incomplete.
    Body { frame: Frame, head: usize, end: BodyEnd },
}

/// Where a body ends.
#[derive(Clone, Copy, Debug)]
enum BodyEnd {
    /// The body ends after this many bytes.
    Length(usize),
    /// The body ends at the first NUL. `seen` bytes have been scanned without finding one.
    Nul { seen: usize },
}

/// An incremental frame decoder.
#[derive(Debug)]
pub struct Decoder {
    stage: Stage,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { stage: Stage::Head { seen: 0 } }
    }
}

impl Decoder {
    /// Decodes the next frame, or returns `None` if it is incomplete. A frame larger than `max` bytes is
    /// rejected as early as possible.
    ///
    /// # Errors
    /// Returns a [`FrameError`] if the frame is malformed or exceeds a limit. The rest of the input cannot be
    /// decoded after that.
    pub fn next(&mut self, input: &mut BytesMut, max: usize) -> Result<Option<Frame>, FrameError> {
        if let Stage::Head { seen } = &mut self.stage {
            if *seen == 0 {
                // Between frames there may be blank lines, which are heart-beats, and stray NULs.
                let blank = |byte: &u8| matches!(byte, b'\n' | b'\r' | 0);
                let leading = input.iter().position(|byte| !blank(byte)).unwrap_or(input.len());
                input.advance(leading);
            }
            let Some((lines, head)) = head_end(input, seen) else {
                return if input.len() > max { Err(FrameError::TooLarge(max)) } else { Ok(None) };
            };
            if head > max {
                return Err(FrameError::TooLarge(max));
            }
            let frame = parse_head(&input.split_to(head).freeze().slice(..lines))?;
            let length = frame.header("content-length").filter(|_| frame.command == Command::Send);
            let end = match length {
                Some(length) => BodyEnd::Length(parse_length(length, max)?),
                None => BodyEnd::Nul { seen: 0 },
            };
            self.stage = Stage::Body { frame, head, end };
        }
        self.take_body(input, max)
    }

    /// Whether a frame is partly received.
    #[must_use]
    pub fn has_partial_frame(&self, input: &[u8]) -> bool {
        match &self.stage {
            Stage::Head { .. } => !input.is_empty(),
            Stage::Body { .. } => true,
        }
    }

    fn take_body(&mut self, input: &mut BytesMut, max: usize) -> Result<Option<Frame>, FrameError> {
        let Stage::Body { head, end, .. } = &mut self.stage else { return Ok(None) };
        let body_max = max - (*head).min(max);
        let length = match end {
            BodyEnd::Length(length) if *length > body_max => return Err(FrameError::TooLarge(max)),
            BodyEnd::Length(length) => match input.get(*length) {
                Some(0) => *length,
                Some(_) => return Err(FrameError::MissingNul),
                None => return Ok(None),
            },
            BodyEnd::Nul { seen } => {
                let rest = input.get(*seen..).unwrap_or_default();
                match memchr::memchr(0, rest) {
                    Some(index) if *seen + index <= body_max => *seen + index,
                    None if input.len() <= body_max => {
                        *seen = input.len();
                        return Ok(None);
                    }
                    Some(_) | None => return Err(FrameError::TooLarge(max)),
                }
            }
        };
        let body = input.split_to(length).freeze();
        input.advance(1);
        match std::mem::replace(&mut self.stage, Stage::Head { seen: 0 }) {
            Stage::Body { frame, .. } => Ok(Some(Frame { body, ..frame })),
            Stage::Head { .. } => Ok(None),
        }
    }
}

/// Finds the end of the header section, and returns its length without and with the terminating blank line.
/// Advances `seen` to where the next search should start.
fn head_end(input: &[u8], seen: &mut usize) -> Option<(usize, usize)> {
    loop {
        let rest = input.get(*seen..)?;
        let Some(index) = memchr::memchr(b'\n', rest) else {
            *seen = input.len();
            return None;
        };
        let line_end = *seen + index;
        match rest.get(index + 1..).unwrap_or_default() {
            [b'\n', ..] => return Some((line_end, line_end + 2)),
            [b'\r', b'\n', ..] => return Some((line_end, line_end + 3)),
            [] | [b'\r'] => {
                *seen = line_end;
                return None;
            }
            [..] => *seen = line_end + 1,
        }
    }
}

fn parse_head(head: &Bytes) -> Result<Frame, FrameError> {
    let (mut command, mut headers, mut start) = (None, Vec::new(), 0);
    for end in memchr::memchr_iter(b'\n', head).chain([head.len()]) {
        let mut line = head.slice(start..end);
        start = end + 1;
        if line.last() == Some(&b'\r') {
            line.truncate(line.len() - 1);
        }
        if memchr::memchr(b'\r', &line).is_some() {
            return Err(FrameError::StrayCarriageReturn);
        }
        if command.is_none() {
            command = Some(Command::new(line));
            continue;
        }
        if headers.len() == HEADERS_MAX {
            return Err(FrameError::TooManyHeaders);
        }
        let colon = memchr::memchr(b':', &line).ok_or(FrameError::NoColon)?;
        headers.push((unescape(line.slice(..colon))?, unescape(line.slice(colon + 1..))?));
    }
    let command = command.unwrap_or(Command::Other(Bytes::new()));
    Ok(Frame { command, headers, body: Bytes::new() })
}

fn unescape(text: Bytes) -> Result<Bytes, FrameError> {
    if memchr::memchr(b'\\', &text).is_none() {
        return Ok(text);
    }
    let (mut plain, mut bytes) = (Vec::with_capacity(text.len()), text.iter());
    while let Some(byte) = bytes.next() {
        plain.push(match byte {
            b'\\' => match bytes.next() {
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                Some(b'c') => b':',
                Some(b'\\') => b'\\',
                Some(_) | None => return Err(FrameError::BadEscape),
            },
            other => *other,
        });
    }
    Ok(plain.into())
}

fn parse_length(text: &[u8], max: usize) -> Result<usize, FrameError> {
    let digits = text.trim_ascii();
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(FrameError::BadLength);
    }
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    // A length that overflows exceeds the limit anyway.
    number.ok_or(FrameError::TooLarge(max))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 4096;

    fn decode(text: &[u8]) -> Result<Vec<Frame>, FrameError> {
        let (mut decoder, mut input, mut frames) = (Decoder::default(), BytesMut::from(text), Vec::new());
        while let Some(frame) = decoder.next(&mut input, MAX)? {
            frames.push(frame);
        }
        Ok(frames)
    }

    fn frame(command: Command, headers: &[(&str, &str)], body: &[u8]) -> Frame {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let headers = headers.iter().map(|(key, value)| (bytes(key), bytes(value))).collect();
        Frame { command, headers, body: Bytes::copy_from_slice(body) }
    }

    #[test]
    fn frames_are_read_as_rabbitmq_reads_them() {
        let send = |headers: &[(&str, &str)], body: &[u8]| frame(Command::Send, headers, body);
        let table: [(&[u8], Vec<Frame>); 14] = [
            (b"SEND\n\n\0", vec![send(&[], b"")]),
            (b"SEND\r\na:b\r\n\r\nx\0", vec![send(&[("a", "b")], b"x")]),
            (b"\n\0\r\nSEND\n\nx\0\n\0\n", vec![send(&[], b"x")]),
            (b"STOMP\n\n\0CONNECT\n\n\0", vec![frame(Command::Connect, &[], b""); 2]),
            (b"SEND\na:b:c\n\n\0", vec![send(&[("a", "b:c")], b"")]),
            (b"SEND\na\\cb:c\\r\\n\\\\d\n\n\0", vec![send(&[("a:b", "c\r\n\\d")], b"")]),
            (b"SEND\n a : b \n:v\n\n\0", vec![send(&[(" a ", " b "), ("", "v")], b"")]),
            (b"SEND\ncontent-length:3\n\nx\0z\0", vec![send(&[("content-length", "3")], b"x\0z")]),
            (b"SEND\ncontent-length: 1 \n\nx\0", vec![send(&[("content-length", " 1 ")], b"x")]),
            // Only SEND has a body that may contain NUL.
            (b"ACK\ncontent-length:9\n\n\0", vec![frame(Command::Ack, &[("content-length", "9")], b"")]),
            (b"send\n\n\0", vec![frame(Command::Other(Bytes::from_static(b"send")), &[], b"")]),
            (b"SEND\na:b\n", vec![]),
            (b"SEND\n\nno end", vec![]),
            (b"SEND\ncontent-length:3\n\nxyz", vec![]),
        ];
        for (text, expected) in table {
            assert_eq!(decode(text), Ok(expected), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn malformed_frames_are_rejected() {
        let long = [&b"SEND\n\n"[..], &[b'x'; MAX]].concat();
        let headers = [&b"SEND\n"[..], &b"a:\n".repeat(HEADERS_MAX + 1), b"\n\0"].concat();
        let table: [(&[u8], FrameError); 12] = [
            (b"SEND\nabc\n\n\0", FrameError::NoColon),
            (b"SEND\na:b\rc\n\n\0", FrameError::StrayCarriageReturn),
            (b"SEND\na:b\\tc\n\n\0", FrameError::BadEscape),
            (b"SEND\na:b\\\n\n\0", FrameError::BadEscape),
            (b"SEND\ncontent-length:q\n\n\0", FrameError::BadLength),
            (b"SEND\ncontent-length:-1\n\n\0", FrameError::BadLength),
            (b"SEND\ncontent-length:\n\n\0", FrameError::BadLength),
            (b"SEND\ncontent-length:1\n\nxyz\0", FrameError::MissingNul),
            // These are rejected before the body arrives.
            (b"SEND\ncontent-length:4096\n\n", FrameError::TooLarge(MAX)),
            (b"SEND\ncontent-length:99999999999999999999999\n\n", FrameError::TooLarge(MAX)),
            (&long, FrameError::TooLarge(MAX)),
            (&headers, FrameError::TooManyHeaders),
        ];
        for (text, error) in table {
            assert_eq!(decode(text), Err(error), "{}", text.get(..40).unwrap_or(text).escape_ascii());
        }
        assert_eq!(decode(&[b'x'; MAX + 1]), Err(FrameError::TooLarge(MAX)));
    }

    #[test]
    fn decoding_does_not_depend_on_chunk_size() {
        let text = b"\nSEND\r\na:b\\n\r\ncontent-length:4\r\n\r\nx\0\nz\0ACK\nid:1\n\n\0\n\n";
        let whole = decode(text).unwrap();
        assert_eq!(whole.len(), 2);
        for size in 1..text.len() {
            let (mut decoder, mut input, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
            for piece in text.chunks(size) {
                input.extend_from_slice(piece);
                while let Some(frame) = decoder.next(&mut input, MAX).unwrap() {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, whole, "in pieces of {size}");
        }
    }
}
