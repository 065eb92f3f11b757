//! A message's properties. They are decoded lazily, because most are only passed through. The checks that
//! apply on publish return the error to send to the client.

use bytes::{BufMut, Bytes, BytesMut};
use warren_types::table::{self, MAX_DEPTH};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode, ShortStr};

use crate::format::*;
use crate::headers;

/// Maximum expiration that RabbitMQ accepts: ten years, in milliseconds.
pub const EXPIRATION_MAX_MS: u64 = 315_360_000_000;

/// A view of a message's encoded properties. A malformed property and all that follow it are treated as
/// absent.
#[derive(Clone, Copy, Debug)]
pub struct Properties<'a> {
    flags: u16,
    list: &'a [u8],
}

/// Checks that the bytes are well-formed properties, including the headers. Does not allocate.
///
/// # Errors
/// Returns a [`PropertiesError`] if they are malformed. [`PropertiesError::error`] converts it to the error
/// for the client.
pub fn check(bytes: &[u8]) -> Result<(), PropertiesError> {
    let (flags, mut rest) = split_flags(bytes).ok_or(PropertiesError::Truncated)?;
    if flags == 0 {
        return if rest.is_empty() { Ok(()) } else { Err(PropertiesError::Trailing) };
    }
    for (index, kind) in KINDS.iter().enumerate() {
        if flags & bit(index) == 0 {
            continue;
        }
        let length = length_of(*kind, rest).ok_or(PropertiesError::Truncated)?;
        let (value, after) = rest.split_at_checked(length).ok_or(PropertiesError::Truncated)?;
        if *kind == Kind::Table {
            headers::check(value.get(4..).unwrap_or_default(), MAX_DEPTH)?;
        }
        rest = after;
    }
    if rest.is_empty() { Ok(()) } else { Err(PropertiesError::Trailing) }
}

/// Clears the continuation flag, which announces a second flags word. RabbitMQ never reads a second word and
/// forwards the flag unchanged, but a client that received the flag would try to read one.
#[must_use]
pub fn clear_continuation_flag(properties: Bytes) -> Bytes {
    match properties.get(1) {
        Some(low) if low & 1 != 0 => {
            let mut cleared = BytesMut::from(&properties[..]);
            if let Some(low) = cleared.get_mut(1) {
                *low &= !1;
            }
            cleared.freeze()
        }
        Some(_) | None => properties,
    }
}

impl<'a> Properties<'a> {
    /// Creates a view of the given encoded properties.
    #[must_use]
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        let (flags, list) = split_flags(bytes).unwrap_or_default();
        Self { flags, list }
    }

    /// Whether the flag of the property at this index is set.
    #[inline]
    pub(crate) fn has(&self, index: usize) -> bool {
        self.flags & bit(index) != 0
    }

    /// Returns the encoded value of the property at index `wanted`, if it is set.
    pub(crate) fn find(&self, wanted: usize) -> Option<&'a [u8]> {
        if !self.has(wanted) {
            return None;
        }
        let mut rest = self.list;
        for (index, kind) in KINDS.iter().enumerate() {
            if self.flags & bit(index) == 0 {
                continue;
            }
            let (value, after) = rest.split_at_checked(length_of(*kind, rest)?)?;
            if index == wanted {
                return Some(value);
            }
            rest = after;
        }
        None
    }

    fn text(&self, wanted: usize) -> Option<&'a str> {
        std::str::from_utf8(self.find(wanted)?.get(1..)?).ok()
    }

    fn byte(&self, wanted: usize) -> Option<u8> {
        self.find(wanted)?.first().copied()
    }

    /// Returns `content-type` if it is set and valid UTF-8.
    #[must_use]
    pub fn content_type(&self) -> Option<&'a str> {
        self.text(CONTENT_TYPE)
    }

    /// Returns `content-encoding` if it is set and valid UTF-8.
    #[must_use]
    pub fn content_encoding(&self) -> Option<&'a str> {
        self.text(CONTENT_ENCODING)
    }

    /// The encoded `headers` table, including its 4-byte length prefix.
    #[must_use]
    pub fn headers_bytes(&self) -> Option<&'a [u8]> {
        self.find(HEADERS)
    }

    /// Decodes the `headers` table. Returns `None` if it is absent or malformed.
    #[must_use]
    pub fn headers(&self) -> Option<FieldTable> {
        table::decode(self.find(HEADERS)?).ok()
    }

    /// Returns a single header without decoding the others.
    #[must_use]
    pub fn header(&self, key: &str) -> Option<AMQPValue> {
        headers::find(self.find(HEADERS)?.get(4..)?, key)
    }

    /// Returns the value of a header if it is an integer of any width.
    #[must_use]
    pub fn integer_header(&self, key: &str) -> Option<i64> {
        table::integer(&self.header(key)?)
    }

    /// Whether any of these headers is set. Scans the keys once.
    #[must_use]
    pub fn has_any_header(&self, wanted: &[&str]) -> bool {
        let headers = self.find(HEADERS).and_then(|value| value.get(4..)).unwrap_or_default();
        headers::fields(headers).any(|(key, _)| wanted.iter().any(|wanted| wanted.as_bytes() == key))
    }

    /// Returns `delivery-mode`, where 2 means persistent.
    #[must_use]
    pub fn delivery_mode(&self) -> Option<u8> {
        self.byte(DELIVERY_MODE)
    }

    /// Returns whether the message is persistent (`delivery-mode` 2).
    #[must_use]
    pub fn is_persistent(&self) -> bool {
        self.delivery_mode() == Some(2)
    }

    /// Returns `priority` if it is set.
    #[must_use]
    pub fn priority(&self) -> Option<u8> {
        self.byte(PRIORITY)
    }

    /// Returns `correlation-id` if it is set and valid UTF-8.
    #[must_use]
    pub fn correlation_id(&self) -> Option<&'a str> {
        self.text(CORRELATION_ID)
    }

    /// Returns `reply-to` if it is set and valid UTF-8.
    #[must_use]
    pub fn reply_to(&self) -> Option<&'a str> {
        self.text(REPLY_TO)
    }

    /// Returns `expiration` as the publisher sent it. See [`Self::expiration_ms`] for the parsed value.
    #[must_use]
    pub fn expiration(&self) -> Option<&'a str> {
        self.text(EXPIRATION)
    }

    /// Returns `message-id` if it is set and valid UTF-8.
    #[must_use]
    pub fn message_id(&self) -> Option<&'a str> {
        self.text(MESSAGE_ID)
    }

    /// Returns `timestamp`, in seconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(&self) -> Option<u64> {
        self.find(TIMESTAMP)?.first_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
    }

    /// Returns `type` if it is set and valid UTF-8.
    #[must_use]
    pub fn kind(&self) -> Option<&'a str> {
        self.text(TYPE)
    }

    /// Returns `user-id` if it is set and valid UTF-8.
    #[must_use]
    pub fn user_id(&self) -> Option<&'a str> {
        self.text(USER_ID)
    }

    /// Returns `correlation-id` as raw bytes, which may not be valid UTF-8.
    #[must_use]
    pub fn correlation_id_bytes(&self) -> Option<&'a [u8]> {
        self.find(CORRELATION_ID)?.get(1..)
    }

    /// Returns `user-id` as raw bytes, which may not be valid UTF-8.
    #[must_use]
    pub fn user_id_bytes(&self) -> Option<&'a [u8]> {
        self.find(USER_ID)?.get(1..)
    }

    /// Returns `app-id` if it is set and valid UTF-8.
    #[must_use]
    pub fn app_id(&self) -> Option<&'a str> {
        self.text(APP_ID)
    }

    /// Returns `cluster-id` if it is set and valid UTF-8.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&'a str> {
        self.text(CLUSTER_ID)
    }

    /// Parses `expiration` as a number of milliseconds.
    ///
    /// # Errors
    /// Returns a 406 error with RabbitMQ's text if the value is not a decimal number or exceeds
    /// [`EXPIRATION_MAX_MS`].
    pub fn expiration_ms(&self) -> Result<Option<u64>, AmqpError> {
        let Some(raw) = self.find(EXPIRATION).and_then(|value| value.get(1..)) else { return Ok(None) };
        let text = String::from_utf8_lossy(raw);
        parse_expiration(&text).map(Some).map_err(|cause| {
            AmqpError::new(ReplyCode::PreconditionFailed, format!("invalid expiration '{text}': {cause}"))
        })
    }

    /// Returns the routing keys in the `CC` and `BCC` headers, in order. Elements that are not strings are
    /// ignored.
    ///
    /// # Errors
    /// Returns a 406 error if either header is not an array.
    pub fn extra_routing_keys(&self) -> Result<Vec<Vec<u8>>, AmqpError> {
        let Some(headers) = self.find(HEADERS).and_then(|value| value.get(4..)) else {
            return Ok(Vec::new());
        };
        let mut keys = Vec::new();
        for name in ["CC", "BCC"] {
            match headers::find(headers, name) {
                None => {}
                Some(AMQPValue::FieldArray(values)) => {
                    keys.extend(values.as_slice().iter().filter_map(|value| match value {
                        AMQPValue::LongString(key) => Some(key.as_bytes().to_vec()),
                        _ => None,
                    }));
                }
                Some(other) => {
                    let text = format!(
                        "invalid message: {{unacceptable_type_in_header,\"{name}\",{}}}",
                        warren_types::table::type_name(&other)
                    );
                    return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
                }
            }
        }
        Ok(keys)
    }
}

/// Parses an expiration with the rules of Erlang's `string:to_integer`. On failure, returns RabbitMQ's error
/// text.
fn parse_expiration(text: &str) -> Result<u64, String> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, text.get(1..).unwrap_or_default()),
        Some(b'+') => (false, text.get(1..).unwrap_or_default()),
        Some(_) | None => (false, text),
    };
    let end = digits.bytes().position(|byte| !byte.is_ascii_digit()).unwrap_or(digits.len());
    let (number, leftover) = digits.split_at(end);
    if number.is_empty() {
        return Err("no_integer".to_owned());
    }
    if !leftover.is_empty() {
        return Err(format!("{{leftover_string,\"{leftover}\"}}"));
    }
    let significant = number.trim_start_matches('0');
    let significant = if significant.is_empty() { "0" } else { significant };
    match significant.parse::<u64>() {
        Ok(0) => Ok(0),
        Ok(_) | Err(_) if negative => Err(format!("{{value_negative,-{significant}}}")),
        Ok(value) if value <= EXPIRATION_MAX_MS => Ok(value),
        Ok(_) | Err(_) => Err(format!("{{value_too_large,{significant}}}")),
    }
}

/// Returns the properties with one header set to `value`, or removed if `value` is `None`.
#[must_use]
pub fn with_header(properties: &[u8], key: &str, value: Option<&AMQPValue>) -> Bytes {
    headers::rewrite(properties, key, value)
}

/// Returns the properties without a header, and without the table of headers if that was its only entry.
#[must_use]
pub fn without_header(properties: &[u8], key: &str) -> Bytes {
    let rewritten = headers::rewrite(properties, key, None);
    headers::remove_empty_table(&rewritten).unwrap_or(rewritten)
}

/// Returns the properties with `reply-to` replaced. Malformed properties are returned unchanged.
#[must_use]
pub fn with_reply_to(properties: &[u8], reply_to: &ShortStr) -> Bytes {
    with_property(properties, Property::ReplyTo, Some(PropertyValue::Text(reply_to)))
}

/// A property other than the headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of AMQP")]
pub enum Property {
    ContentType = CONTENT_TYPE as isize,
    ContentEncoding = CONTENT_ENCODING as isize,
    DeliveryMode = DELIVERY_MODE as isize,
    Priority = PRIORITY as isize,
    CorrelationId = CORRELATION_ID as isize,
    ReplyTo = REPLY_TO as isize,
    Expiration = EXPIRATION as isize,
    MessageId = MESSAGE_ID as isize,
    Timestamp = TIMESTAMP as isize,
    Type = TYPE as isize,
    UserId = USER_ID as isize,
    AppId = APP_ID as isize,
    ClusterId = CLUSTER_ID as isize,
}

/// The value of a [`Property`], which must be of the property's type.
#[derive(Clone, Copy, Debug)]
pub enum PropertyValue<'a> {
    /// A short string, used by all properties except `delivery-mode`, `priority` and `timestamp`.
    Text(&'a ShortStr),
    /// A single byte, used by `delivery-mode` and `priority`.
    Octet(u8),
    /// A time in seconds since the Unix epoch, used by `timestamp`.
    Time(u64),
}

/// Returns the properties with one property set to `value`, or removed if `value` is `None`. They are
/// returned unchanged if they are malformed or the value has the wrong type.
#[must_use]
pub fn with_property(properties: &[u8], property: Property, value: Option<PropertyValue<'_>>) -> Bytes {
    replace(properties, property as usize, value).unwrap_or_else(|| Bytes::copy_from_slice(properties))
}

fn replace(properties: &[u8], wanted: usize, value: Option<PropertyValue<'_>>) -> Option<Bytes> {
    let (flags, list) = split_flags(properties)?;
    let mut before = 0;
    for (index, kind) in KINDS.iter().enumerate().take(wanted) {
        if flags & bit(index) != 0 {
            before += length_of(*kind, list.get(before..)?)?;
        }
    }
    let kind = *KINDS.get(wanted)?;
    let (head, rest) = list.split_at_checked(before)?;
    let old = if flags & bit(wanted) == 0 { 0 } else { length_of(kind, rest)? };
    let tail = rest.get(old..)?;
    let mut out = BytesMut::with_capacity(properties.len() + 9);
    out.put_u16(if value.is_some() { flags | bit(wanted) } else { flags & !bit(wanted) });
    out.put_slice(head);
    match (value, kind) {
        (None, _) => {}
        (Some(PropertyValue::Text(text)), Kind::ShortString) => {
            out.put_u8(u8::try_from(text.len()).ok()?);
            out.put_slice(text.bytes());
        }
        (Some(PropertyValue::Octet(byte)), Kind::Octet) => out.put_u8(byte),
        (Some(PropertyValue::Time(seconds)), Kind::LongLong) => out.put_u64(seconds),
        (Some(PropertyValue::Text(_) | PropertyValue::Octet(_) | PropertyValue::Time(_)), _) => return None,
    }
    out.put_slice(tail);
    Some(out.freeze())
}
