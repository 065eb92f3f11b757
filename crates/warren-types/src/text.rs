//! Decodes text files that users write: UTF-8 with or without a byte-order mark, or UTF-16 with
//! one, as Windows editors and shells save them. All code that reads such files uses this module.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read as _};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16LE};

/// The size of the longest byte-order mark.
const BOM_MAX_BYTES: u64 = 3;
const CRLF_BYTES: u64 = 2;

/// An error in the encoding of a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// There is no byte-order mark, and the bytes are not valid UTF-8.
    #[error("byte {0} is not UTF-8: save it as UTF-8")]
    NotUtf8(usize),
    /// The byte-order mark indicates UTF-16, but the bytes are not valid UTF-16.
    #[error("it has a UTF-16 byte-order mark but is not valid UTF-16: save it as UTF-8")]
    NotUtf16,
}

/// Converts the bytes to UTF-8 without a byte-order mark. Input without a mark is returned unchanged,
/// whatever its encoding. Only UTF-16 is copied.
///
/// # Errors
/// Returns [`EncodingError::NotUtf16`] if the input has a UTF-16 byte-order mark but is not valid UTF-16.
pub fn strip_bom(bytes: &[u8]) -> Result<Cow<'_, [u8]>, EncodingError> {
    let (encoding, bom_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = bytes.get(bom_bytes..).unwrap_or_default();
    if encoding == UTF_8 {
        return Ok(Cow::Borrowed(text));
    }
    let decoded = encoding.decode_without_bom_handling_and_without_replacement(text);
    decoded.map(|text| Cow::Owned(text.into_owned().into_bytes())).ok_or(EncodingError::NotUtf16)
}

/// Decodes the bytes as text. Only UTF-16 is copied.
///
/// # Errors
/// Returns [`EncodingError`] if the input is not valid UTF-8, or not valid UTF-16 after a UTF-16 byte-order
/// mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    match strip_bom(bytes)? {
        Cow::Borrowed(text) => {
            let not_utf8 = |error: std::str::Utf8Error| {
                // The position is counted in the file, as an editor shows it.
                EncodingError::NotUtf8(bytes.len() - text.len() + error.valid_up_to() + 1)
            };
            std::str::from_utf8(text).map(Cow::Borrowed).map_err(not_utf8)
        }
        Cow::Owned(text) => String::from_utf8(text).map(Cow::Owned).map_err(|_| EncodingError::NotUtf16),
    }
}

/// Whether a character is a control character or an invisible formatting character.
#[must_use]
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            // Bidirectional marks, line separators, zero-width characters and tags.
            '\u{61c}'
                | '\u{180e}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{feff}'
                | '\u{fff9}'..='\u{fffb}'
                | '\u{e0000}'..='\u{e007f}'
        )
}

/// Replaces unprintable characters with U+FFFD, as the commands' tables do.
#[must_use]
pub fn printable(text: &str) -> String {
    text.replace(is_unprintable, "\u{fffd}")
}

/// Iterates over the lines of an input, without their LF or CRLF. The encoding is handled as in [`strip_bom`]. Each
/// line is returned as soon as it is complete, so the input may be a pipe.
pub struct Lines<R> {
    /// The bytes that were read in search of a byte-order mark, and then the rest of the input.
    input: Chain<Cursor<Vec<u8>>, R>,
    max_bytes: u64,
    has_started: bool,
    utf16: Option<Decoder>,
}

impl<R: BufRead> Lines<R> {
    /// Creates an iterator that fails on a line of more than `max_bytes`.
    pub fn new(input: R, max_bytes: u64) -> Self {
        Self { input: Cursor::new(Vec::new()).chain(input), max_bytes, has_started: false, utf16: None }
    }

    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        if !std::mem::replace(&mut self.has_started, true) {
            self.read_bom()?;
        }
        let (mut line, limit) = (Vec::new(), self.max_bytes.saturating_add(CRLF_BYTES));
        if self.utf16.is_some() {
            self.read_utf16(&mut line, limit)?;
        } else {
            self.input.by_ref().take(limit).read_until(b'\n', &mut line)?;
        }
        if line.is_empty() {
            return Ok(None);
        }
        if line.pop_if(|byte| *byte == b'\n').is_some() {
            line.pop_if(|byte| *byte == b'\r');
        }
        if line.len() as u64 > self.max_bytes {
            return Err(io::Error::other(format!("a line is longer than {} bytes", self.max_bytes)));
        }
        Ok(Some(line))
    }

    fn read_bom(&mut self) -> io::Result<()> {
        let (start, rest) = self.input.get_mut();
        // A first line that is shorter than a mark must not wait for the second line.
        rest.by_ref().take(BOM_MAX_BYTES).read_until(b'\n', start.get_mut())?;
        if let Some((encoding, bom_bytes)) = Encoding::for_bom(start.get_ref()) {
            start.set_position(bom_bytes as u64);
            self.utf16 = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        }
        Ok(())
    }

    /// Decodes one byte at a time, so that it reads nothing beyond the end of the line.
    fn read_utf16(&mut self, line: &mut Vec<u8>, limit: u64) -> io::Result<()> {
        while let Some(decoder) = &mut self.utf16
            && !line.ends_with(b"\n")
            && (line.len() as u64) < limit
        {
            let (byte, mut decoded) = (self.input.by_ref().bytes().next().transpose()?, [0; 16]);
            let (result, _, length) =
                decoder.decode_to_utf8_without_replacement(byte.as_slice(), &mut decoded, byte.is_none());
            if byte.is_none() {
                // A decoder panics if it is used after the end of its input.
                self.utf16 = None;
            }
            if result != DecoderResult::InputEmpty {
                return Err(io::Error::other(EncodingError::NotUtf16));
            }
            line.extend(decoded.into_iter().take(length));
        }
        Ok(())
    }
}

impl<R> Lines<BufReader<R>> {
    /// Returns whether the end of the next line is in the buffer, so that reading it does not block.
    pub fn has_buffered_line(&self) -> bool {
        let (start, rest) = self.input.get_ref();
        let is_aligned = start.position() >= start.get_ref().len() as u64;
        match self.utf16.as_ref().map(|decoder| decoder.encoding() == UTF_16LE) {
            None => rest.buffer().contains(&b'\n'),
            Some(is_little_endian) => {
                let newline = if is_little_endian { [b'\n', 0] } else { [0, b'\n'] };
                is_aligned && rest.buffer().as_chunks().0.contains(&newline)
            }
        }
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_line().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, mark: [u8; 2], unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(unit)).collect()
    }

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let text = "{\"name\": \"Zürich 🐇\"}\r\n";
        for saved in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            utf16(text, [0xff, 0xfe], u16::to_le_bytes),
            utf16(text, [0xfe, 0xff], u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn only_a_complete_line_counts_as_buffered() {
        // In UTF-16, the last characters have the bytes of a newline.
        let text = "a\nb\n\u{10a}\u{a00}\u{100}\u{a01}";
        let (little, big) =
            (utf16(text, [0xff, 0xfe], u16::to_le_bytes), utf16(text, [0xfe, 0xff], u16::to_be_bytes));
        for saved in [text.as_bytes(), &little, &big] {
            let mut lines = Lines::new(BufReader::new(saved), 100);
            let buffered = [(); 2].map(|()| lines.next().map(|_| lines.has_buffered_line()));
            assert_eq!(buffered, [Some(true), Some(false)], "{saved:x?}");
        }
    }

    fn lines(input: &[u8], max_bytes: u64) -> Result<Vec<Vec<u8>>, String> {
        // A small buffer splits marks and characters, as a pipe may.
        let lines = Lines::new(io::BufReader::with_capacity(1, input), max_bytes);
        lines.collect::<io::Result<_>>().map_err(|error| error.to_string())
    }

    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let with_mark = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        [
            text.into(),
            with_mark,
            utf16(text, [0xff, 0xfe], u16::to_le_bytes),
            utf16(text, [0xfe, 0xff], u16::to_be_bytes),
        ]
    }

    #[test]
    fn lines_are_the_same_in_every_encoding() {
        // In UTF-16, the characters of the third text contain the byte of an LF.
        for text in
            ["", "\n", "\u{a00}\u{100}\u{a0a}\u{10a}\r\n\u{a00}", "a\r\n\r\nb\rc\n\u{feff}🐇\r\n", "last\r"]
        {
            let expected: Vec<Vec<u8>> = text.lines().map(Vec::from).collect();
            for saved in encodings(text) {
                assert_eq!(lines(&saved, 100), Ok(expected.clone()), "{saved:x?}");
            }
        }
        assert_eq!(lines(b"\xfc\n\xff\xfe\n", 100), Ok(vec![vec![0xfc], vec![0xff, 0xfe]]));
        assert_eq!(lines(b"\xff\xfea", 100), Err(EncodingError::NotUtf16.to_string()));
    }

    #[test]
    fn a_line_is_returned_without_reading_beyond_it() {
        for saved in ["\n", "a\n", "grün\r\n"].into_iter().flat_map(encodings) {
            let piped = [saved.as_slice(), b"next"].concat();
            let mut input = piped.as_slice();
            assert!(Lines::new(&mut input, 100).next().unwrap().is_ok(), "{saved:x?}");
            assert_eq!(input, b"next", "{saved:x?}");
        }
    }

    #[test]
    fn invalid_utf16_fails_its_own_line_and_no_earlier_one() {
        // A surrogate without its other half.
        let mut lines = Lines::new(&b"\xff\xfea\0\n\0\x00\xd8b\0\n\0"[..], 100);
        assert_eq!(lines.next().unwrap().unwrap(), b"a");
        assert_eq!(lines.next().unwrap().unwrap_err().to_string(), EncodingError::NotUtf16.to_string());
    }

    #[test]
    fn a_line_may_reach_its_limit_but_not_exceed_it() {
        for saved in encodings("abc\r\ndef") {
            assert_eq!(lines(&saved, 3), Ok(vec![b"abc".to_vec(), b"def".to_vec()]), "{saved:x?}");
        }
        for saved in ["abcd\n", "a\nabcdefghijklmnopq\n"].into_iter().flat_map(encodings) {
            assert_eq!(lines(&saved, 3), Err("a line is longer than 3 bytes".to_owned()), "{saved:x?}");
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_offset() {
        let refused: [(&[u8], EncodingError); 4] = [
            (b"Z\xfcrich", EncodingError::NotUtf8(2)),
            (b"\xef\xbb\xbfZ\xfc", EncodingError::NotUtf8(5)),
            (b"\xff\xfea", EncodingError::NotUtf16),
            (b"\xff\xfe\x00\xd8", EncodingError::NotUtf16),
        ];
        for (bytes, error) in refused {
            assert_eq!(decode(bytes), Err(error), "{bytes:x?}");
        }
    }

    #[test]
    fn input_without_a_bom_is_unchanged() {
        assert_eq!(strip_bom(b"Z\xfcrich"), Ok(Cow::Borrowed(&b"Z\xfcrich"[..])));
    }
}
