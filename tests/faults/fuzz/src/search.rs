//! Fuzzes the search in messages, which decodes JSON escapes, and the reader of lines.

use bytes::Bytes;
use warren_message::Matcher;
use warren_types::Message;
use warren_types::text::{self, Lines};

use crate::mutate::Rng;

/// Returns texts with escapes, and lines in each encoding.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 4] = [
        br#"{"a": "M\u00fcller \ud83d\udc07 \/\n", "b": "{\"c\": \"\\u00df\"}"}"#,
        "\u{feff}Straße\r\nΟΔΟΣ\n".as_bytes(),
        b"\xff\xfea\0\r\0\n\0\n\n\n\0",
        b"\xfe\xff\0a\0\n\n\0",
    ];
    seeds.map(<[u8]>::to_vec).to_vec()
}

/// Checks that a text is found in its JSON encoding, and that any part of a body is found in it.
pub fn search(bytes: &[u8], rng: &mut Rng) {
    let finds = |text: &[u8], ignore_case, body: Vec<u8>| {
        Matcher::text(text, ignore_case).matches(&Message { body: Bytes::from(body), ..Message::default() })
    };
    assert!(finds(bytes.get(rng.below(bytes.len() + 1)..).unwrap_or_default(), false, bytes.to_vec()));
    let text = String::from_utf8_lossy(bytes);
    let escaped: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    assert!(finds(text.as_bytes(), rng.below(2) == 0, escaped.into_bytes()));
}

/// Checks that reading line by line gives the lines of the whole text.
pub fn lines(bytes: &[u8], _: &mut Rng) {
    let read: Result<Vec<_>, _> = Lines::new(bytes, u64::MAX).collect();
    if let Ok(whole) = text::decode(bytes) {
        assert_eq!(read.ok(), Some(whole.lines().map(Vec::from).collect()));
    }
}
