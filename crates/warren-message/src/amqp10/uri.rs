//! Percent-encoding of the names in addresses such as `/queues/NAME`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Encodes a name as one path segment.
#[must_use]
pub fn escape(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Decodes a path segment. Returns `None` if it has a slash or an incomplete escape, or if the result is not UTF-8.
#[must_use]
pub fn unescape(segment: &str) -> Option<String> {
    let is_escape =
        |rest: &str| matches!(rest.as_bytes(), [a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
    let is_valid = !segment.contains('/') && segment.split('%').skip(1).all(is_escape);
    is_valid.then(|| percent_decode_str(segment).decode_utf8().ok())?.map(Into::into)
}

/// Returns the address of a queue.
#[must_use]
pub fn queue_address(name: &str) -> String {
    format!("/queues/{}", escape(name))
}
