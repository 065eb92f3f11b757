//! Percent-encoding of paths and query strings.

use warren_types::uri;

use crate::error::ApiError;

/// Decodes a path segment. `+` is not a space here.
///
/// # Errors
/// Returns 400 for a `%` without two hex digits, or if the result is not UTF-8.
pub(crate) fn decode_segment(part: &str) -> Result<String, ApiError> {
    uri::unescape(part)
        .map_err(|_| ApiError::BadRequest("the path or query is not percent-encoded UTF-8".to_owned()))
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
