//! Decodes text files that users write: UTF-8 with or without a byte-order mark, or UTF-16 with
//! one, as Windows editors and shells save them. All code that reads such files uses this module.

use std::borrow::Cow;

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
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
        text.map(|text| Cow::Owned(text.into_bytes())).ok_or(EncodingError::NotUtf16)
    };
    match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => Ok(Cow::Borrowed(text)),
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        text => Ok(Cow::Borrowed(text)),
    }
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
