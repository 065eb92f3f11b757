//! The syntax of URIs: their components, and percent-encoding. Callers decide what the components mean.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All characters except the unreserved ones of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The components of `user:password@host:port/path?query`, still percent-encoded.
pub struct Components<'a> {
    /// The user name, if there is an `@`.
    pub user: Option<&'a str>,
    /// The password, if a colon follows the user name.
    pub password: Option<&'a str>,
    /// The host, which may be empty. An IPv6 address has no brackets.
    pub host: &'a str,
    /// The port.
    pub port: Option<&'a str>,
    /// The path without its leading slash.
    pub path: Option<&'a str>,
    /// The query.
    pub query: Option<&'a str>,
}

impl<'a> Components<'a> {
    /// Splits the text that follows `scheme://`. Returns `None` if the brackets around the host are malformed.
    #[must_use]
    pub fn split(text: &'a str) -> Option<Self> {
        let split = |text: &'a str, at: char| {
            text.split_once(at).map_or((text, None), |(head, tail)| (head, Some(tail)))
        };
        let (location, query) = split(text, '?');
        let (authority, path) = split(location, '/');
        let (login, address) = authority.rsplit_once('@').unzip();
        let (user, password) = login.map(|login| split(login, ':')).unzip();
        let address = address.unwrap_or(authority);
        let (host, port) = match address.strip_prefix('[') {
            Some(bracketed) => match bracketed.split_once(']')? {
                (host, "") => (host, None),
                (host, rest) => (host, Some(rest.strip_prefix(':')?)),
            },
            None => split(address, ':'),
        };
        Some(Self { user, password: password.flatten(), host, port, path, query })
    }
}

/// An error in percent-encoded text. It does not quote the text, which may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapeError {
    /// The text ends within an escape.
    Unterminated,
    /// An escape is not hexadecimal.
    Invalid,
    /// The decoded bytes are not UTF-8.
    NotUtf8,
}

/// Percent-encodes a path segment or a query value.
#[must_use]
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Decodes percent-encoding. `+` is not a space.
///
/// # Errors
/// Refuses a malformed escape, as RabbitMQ does. The library would pass it through.
pub fn unescape(text: &str) -> Result<String, EscapeError> {
    for (start, _) in text.match_indices('%') {
        let digits = text.as_bytes().get(start + 1..start + 3).ok_or(EscapeError::Unterminated)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(EscapeError::Invalid);
        }
    }
    percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| EscapeError::NotUtf8)
}
