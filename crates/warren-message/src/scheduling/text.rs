//! Reads a header or a property as text, so that a key is the same whichever protocol and type a client uses.

use bytes::Bytes;
use warren_types::{Message, MessageFormat};

use crate::amqp10::{MessageProperties, Value, lookup, to_field};
use crate::format::{
    APP_ID, CLUSTER_ID, CONTENT_ENCODING, CONTENT_TYPE, CORRELATION_ID, HEADERS, MESSAGE_ID, REPLY_TO, TYPE,
    USER_ID,
};
use crate::{Properties, headers, scalar_text};

/// Returns the type tag and the encoded value of a header.
#[inline]
pub(super) fn encoded_header<'a>(message: &'a Message, name: &str) -> Option<(u8, &'a [u8])> {
    let properties = Properties::new(&message.properties);
    if !properties.has(HEADERS) {
        return None;
    }
    headers::find_encoded(properties.headers_bytes()?.get(4..)?, name)
}

/// Returns a header as text. Null values, arrays and tables have none.
pub(super) fn header(message: &Message, name: &str) -> Option<Bytes> {
    let Some((tag, value)) = encoded_header(message, name) else {
        // The translation of an AMQP 1.0 message omits the headers that do not fit in a frame.
        return value_text(lookup::header(message, name)?);
    };
    let text = match (tag, value) {
        (b'S' | b'x', [_, _, _, _, text @ ..]) => return Some(message.properties.slice_ref(text)),
        (b't', [value]) => (*value != 0).to_string(),
        (b'f', _) => f32::from_be_bytes(value.try_into().ok()?).to_string(),
        (b'd', _) => f64::from_be_bytes(value.try_into().ok()?).to_string(),
        (b'T', _) => u64::from_be_bytes(value.try_into().ok()?).to_string(),
        (b'D', [scale, digits @ ..]) => {
            let digits = i32::from_be_bytes(digits.try_into().ok()?);
            format!("{digits}e-{scale}").parse::<f64>().ok()?.to_string()
        }
        _ => integer(tag, value)?.to_string(),
    };
    Some(text.into())
}

/// Decodes an integer of any width.
pub(super) fn integer(tag: u8, value: &[u8]) -> Option<i64> {
    Some(match tag {
        b'b' => i8::from_be_bytes(value.try_into().ok()?).into(),
        b'B' => u8::from_be_bytes(value.try_into().ok()?).into(),
        b's' | b'U' => i16::from_be_bytes(value.try_into().ok()?).into(),
        b'u' => u16::from_be_bytes(value.try_into().ok()?).into(),
        b'I' => i32::from_be_bytes(value.try_into().ok()?).into(),
        b'i' => u32::from_be_bytes(value.try_into().ok()?).into(),
        b'l' | b'L' => i64::from_be_bytes(value.try_into().ok()?),
        _ => return None,
    })
}

/// Returns one of [`warren_types::groups::GROUP_PROPERTIES`] as text.
///
/// A value that does not fit its AMQP 0-9-1 property is in a header or in the AMQP 1.0 properties section.
pub(super) fn property(message: &Message, name: &str) -> Option<Bytes> {
    let short = |index| {
        let encoded = Properties::new(&message.properties).find(index)?;
        Some(message.properties.slice_ref(encoded.get(1..)?))
    };
    let native = |field: fn(MessageProperties) -> Value| value_text(field(lookup::properties(message)?));
    match name {
        // Each of the two is the translation of the other.
        "app-id" | "group-id" => short(APP_ID).or_else(|| native(|section| section.group_id)),
        "cluster-id" => short(CLUSTER_ID),
        "content-encoding" => short(CONTENT_ENCODING).or_else(|| native(|section| section.content_encoding)),
        "content-type" => short(CONTENT_TYPE).or_else(|| native(|section| section.content_type)),
        "correlation-id" => short(CORRELATION_ID)
            .or_else(|| native(|section| section.correlation_id))
            .or_else(|| header(message, "x-correlation-id")),
        "message-id" => short(MESSAGE_ID)
            .or_else(|| native(|section| section.message_id))
            .or_else(|| header(message, "x-message-id")),
        "reply-to" => short(REPLY_TO)
            .or_else(|| native(|section| section.reply_to))
            .or_else(|| header(message, "x-reply-to-topic")),
        "subject" => native(|section| section.subject),
        // The translation may use `type` to mark the encoding of the body.
        "type" if message.format == MessageFormat::AMQP_10 => header(message, "x-basic-type"),
        "type" => short(TYPE),
        "user-id" => short(USER_ID),
        _ => None,
    }
}

fn value_text(value: Value) -> Option<Bytes> {
    match value {
        Value::String(text) | Value::Symbol(text) => Some(text.into()),
        Value::Binary(bytes) => Some(bytes.into()),
        other => scalar_text(&to_field(&other)?).map(Bytes::from),
    }
}
