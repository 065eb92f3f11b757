//! Percent-encoding of paths and query strings.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::ApiError;

/// The characters to percent-encode: all except the unreserved characters of RFC 3986.
const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Encodes a path segment.
pub(crate) fn encode_segment(text: &str) -> String {
    utf8_percent_encode(text, ENCODE_SET).to_string()
}

/// Decodes a path segment. `+` is not a space here.
///
/// # Errors
/// Returns 400 for a `%` without two hex digits, or if the result is not UTF-8.
pub(crate) fn decode_segment(part: &str) -> Result<String, ApiError> {
    // The library passes malformed escapes through unchanged.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match percent_decode_str(part).decode_utf8() {
        Ok(decoded) if part.split('%').skip(1).all(is_escape) => Ok(decoded.into_owned()),
        Ok(_) | Err(_) => {
            Err(ApiError::BadRequest("the path or query is not percent-encoded UTF-8".to_owned()))
        }
    }
}

/// Parses a query string into key-value pairs, in order. A key without `=` has an empty value.
///
/// # Errors
/// Fails in the same cases as [`decode_segment`].
pub(crate) fn pairs(query: &str) -> Result<Vec<(String, String)>, ApiError> {
    let form = |text: &str| decode_segment(&text.replace('+', " "));
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((form(key)?, form(value)?))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_parts_are_decoded_and_broken_ones_refused() {
        for (part, decoded) in [
            ("%2F", Some("/")),
            ("%2f", Some("/")),
            ("a+b", Some("a+b")),
            ("a%20b", Some("a b")),
            ("%C3%BC", Some("ü")),
            ("", Some("")),
            ("%", None),
            ("%2", None),
            ("%zz", None),
            ("%FF", None),
        ] {
            assert_eq!(decode_segment(part).ok().as_deref(), decoded, "{part}");
        }
    }

    #[test]
    fn a_query_is_a_list_of_pairs() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(pairs("a=1&b&c=x+y%26&").unwrap(), [pair("a", "1"), pair("b", ""), pair("c", "x y&")]);
        assert!(pairs("a=%G0").is_err());
    }
}
