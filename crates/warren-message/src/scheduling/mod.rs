//! The parts of a message that decide when a queue delivers it: its group key, its message key and its delivery time.
//!
//! A header is an AMQP 0-9-1 or STOMP header, an MQTT user property, or an AMQP 1.0 message annotation or application
//! property. This module does not know the settings of any queue.

#[cfg(test)]
mod tests;
mod text;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use warren_types::groups::{GROUP_KEY_MAX_BYTES, GroupBy};
use warren_types::scalar::parse_integer;
use warren_types::{AmqpError, Message, ReplyCode, UnixMillis};

use crate::amqp10::{Value, lookup};
use crate::headers;
pub use crate::scheduling_headers::{DELIVERY_TIME, GROUP_SEQUENCE, MESSAGE_KEY, ON_DUPLICATE};

/// The space that a shortened group key needs for a separator and 128 bits of hash, in hexadecimal.
const SUFFIX_MIN_BYTES: usize = 33;

/// What a publish does if the queue has a waiting message with the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDuplicate {
    /// Keep the waiting message, and discard the new one.
    Drop,
    /// Remove the waiting message, and enqueue the new one.
    Replace,
    /// Remove the waiting message. The new one is never enqueued.
    Cancel,
}

/// Returns the key of a message's group, which is empty if it has none. Numbers and booleans are converted to text.
///
/// The result has at most [`GROUP_KEY_MAX_BYTES`]. It may be a slice of the message, so copy it before you keep it.
#[must_use]
pub fn group_key(message: &Message, by: &GroupBy) -> Bytes {
    let key = match by {
        GroupBy::RoutingKey => return message.routing_key.bytes().clone(),
        GroupBy::Header(name) => text::header(message, name),
        GroupBy::Property(name) => text::property(message, name),
    };
    match key {
        Some(key) if key.len() > GROUP_KEY_MAX_BYTES => shorten(&key),
        key => key.unwrap_or_default(),
    }
}

/// Replaces the end of a long key with a hash. Shortened keys are stored, so the result must never change.
fn shorten(key: &[u8]) -> Bytes {
    // The cut moves to the start of a UTF-8 character, so that text remains valid.
    let longest = GROUP_KEY_MAX_BYTES - SUFFIX_MIN_BYTES;
    let starts_character = |at: &usize| key.get(*at).is_some_and(|byte| byte & 0xc0 != 0x80);
    let cut = (longest - 3..=longest).rfind(starts_character).unwrap_or(longest);
    let suffix = format!("#{:x}", Sha256::digest(key));
    key.iter().copied().take(cut).chain(suffix.bytes()).take(GROUP_KEY_MAX_BYTES).collect()
}

/// Returns a hash of [`message_key_text`]. It is stored, so it must never change.
///
/// The hash is cryptographic, because a collision would let a publish remove a message with another key. For the
/// same reason, a timestamp whose text lacks its milliseconds has none.
#[must_use]
pub fn message_key(message: &Message) -> Option<u128> {
    let text = message_key_text(message).filter(|_| !has_rounded_key(message))?;
    Sha256::digest(text).first_chunk().copied().map(u128::from_be_bytes)
}

fn has_rounded_key(message: &Message) -> bool {
    matches!(text::encoded_header(message, MESSAGE_KEY), Some((b'T', _)))
        && lookup::lost_milliseconds(message, MESSAGE_KEY).is_some()
}

/// Returns `x-message-key`, unless it is empty. Numbers and booleans are converted to text.
#[must_use]
pub fn message_key_text(message: &Message) -> Option<Bytes> {
    text::header(message, MESSAGE_KEY).filter(|key| !key.is_empty())
}

/// Returns the action in `x-on-duplicate`, or `None` if the header is absent or invalid.
#[must_use]
pub fn on_duplicate(message: &Message) -> Option<OnDuplicate> {
    match text::encoded_header(message, ON_DUPLICATE)? {
        (b'S' | b'x', [_, _, _, _, action @ ..]) => match action {
            b"drop" => Some(OnDuplicate::Drop),
            b"replace" => Some(OnDuplicate::Replace),
            b"cancel" => Some(OnDuplicate::Cancel),
            _ => None,
        },
        _ => None,
    }
}

/// Checks that a queue with message keys can act on the message's `x-on-duplicate` header, if it has one.
///
/// # Errors
/// Returns a 406 error if the action is unknown, or if the message has no key or one that would match different keys.
pub fn check_on_duplicate(message: &Message) -> Result<(), AmqpError> {
    if text::encoded_header(message, ON_DUPLICATE).is_none() {
        return Ok(());
    }
    let cause = match (on_duplicate(message), message_key_text(message)) {
        (Some(_), Some(_)) if has_rounded_key(message) => {
            format!(
                "header '{MESSAGE_KEY}' is a timestamp with milliseconds: send it as a number or a string"
            )
        }
        (Some(_), Some(_)) => return Ok(()),
        (Some(_), None) => format!("header '{ON_DUPLICATE}' requires a non-empty '{MESSAGE_KEY}' header"),
        (None, _) => format!("invalid header '{ON_DUPLICATE}': expected drop, replace or cancel"),
    };
    Err(AmqpError::new(ReplyCode::PreconditionFailed, cause))
}

/// Removes `x-on-duplicate`, so that a copy of the message does not act again in another queue.
pub fn remove_on_duplicate(message: &mut Message) {
    remove_header(message, ON_DUPLICATE);
}

/// Removes `x-opt-delivery-time`.
pub fn remove_delivery_time(message: &mut Message) {
    remove_header(message, DELIVERY_TIME);
}

fn remove_header(message: &mut Message, name: &str) {
    if text::encoded_header(message, name).is_some() {
        message.properties = headers::rewrite(&message.properties, name, None);
        lookup::remove_header(message, name);
    }
}

/// Removes the `x-delay` header, which a delayed exchange left on a message that is now being published again.
pub fn remove_exchange_delay(message: &mut Message) {
    if text::encoded_header(message, "x-delay").is_some() {
        message.properties = headers::rewrite(&message.properties, "x-delay", None);
    }
}

/// Returns the time in `x-opt-delivery-time`, or `None` if the header is absent, negative or malformed.
///
/// Numbers, decimal strings and AMQP 1.0 timestamps are in milliseconds, and AMQP 0-9-1 timestamps are in seconds.
/// The result is at most `i64::MAX`.
#[must_use]
#[inline]
pub fn delivery_time(message: &Message) -> Option<UnixMillis> {
    let (tag, value) = text::encoded_header(message, DELIVERY_TIME)?;
    u64::try_from(parse_time(message, tag, value)?).ok().map(UnixMillis)
}

fn parse_time(message: &Message, tag: u8, value: &[u8]) -> Option<i64> {
    match tag {
        b'T' => match lookup::header(message, DELIVERY_TIME) {
            // The header of an AMQP 1.0 message is rounded down to seconds.
            Some(Value::Timestamp(ms)) => Some(ms),
            _ => {
                let seconds = u64::from_be_bytes(value.try_into().ok()?);
                Some(i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX))
            }
        },
        b'S' | b'x' => {
            let digits = value.get(4..).map(<[u8]>::trim_ascii).filter(|digits| !digits.is_empty())?;
            let is_too_large = || digits.iter().all(u8::is_ascii_digit);
            parse_integer(digits)
                .or_else(|| is_too_large().then_some(i64::MAX))
                .or_else(|| round_up(str::from_utf8(digits).ok()?.parse().ok()?))
        }
        b'f' => round_up(f32::from_be_bytes(value.try_into().ok()?).into()),
        b'd' => round_up(f64::from_be_bytes(value.try_into().ok()?)),
        _ => text::integer(tag, value),
    }
}

/// Rounds a finite time up, so that its message is never early.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn round_up(ms: f64) -> Option<i64> {
    ms.is_finite().then_some(ms.ceil() as i64)
}

/// Sets `x-group-sequence`, and replaces any value that the publisher has set. AMQP 1.0 consumers receive it as a
/// message annotation.
pub fn set_group_sequence(message: &mut Message, sequence: u64) {
    let mut field = *b"\x10x-group-sequencel\0\0\0\0\0\0\0\0";
    if let Some(value) = field.last_chunk_mut() {
        *value = i64::try_from(sequence).unwrap_or(i64::MAX).to_be_bytes();
    }
    if let Some(properties) = headers::replace_fields(&message.properties, GROUP_SEQUENCE, &field) {
        message.properties = properties;
    }
}
