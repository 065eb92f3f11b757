//! Reads the values that a consistent hash exchange hashes, without their translation to AMQP 0-9-1. RabbitMQ hashes
//! the bytes of a UUID, for example, and not its text.

use warren_types::{AMQPValue, Message};

use crate::Properties;
use crate::amqp10::{Value, lookup, to_field};
use crate::format::{CORRELATION_ID, MESSAGE_ID};

/// Returns the message ID.
#[must_use]
pub fn message_id(message: &Message) -> Option<AMQPValue> {
    lookup::properties(message)
        .map_or_else(|| short(message, MESSAGE_ID), |section| Some(field(section.message_id)))
}

/// Returns the correlation ID.
#[must_use]
pub fn correlation_id(message: &Message) -> Option<AMQPValue> {
    lookup::properties(message)
        .map_or_else(|| short(message, CORRELATION_ID), |section| Some(field(section.correlation_id)))
}

/// Returns an annotation or application property of an AMQP 1.0 message.
#[must_use]
pub fn header(message: &Message, name: &str) -> Option<AMQPValue> {
    lookup::header(message, name).map(field)
}

fn short(message: &Message, index: usize) -> Option<AMQPValue> {
    let encoded = Properties::new(&message.properties).find(index)?;
    Some(AMQPValue::LongString(encoded.get(1..)?.into()))
}

fn field(value: Value) -> AMQPValue {
    match value {
        Value::Uuid(bytes) => AMQPValue::LongString(bytes.as_slice().into()),
        // Only the low bits of an integer are hashed.
        Value::ULong(number) => AMQPValue::LongLongInt(number.cast_signed()),
        Value::Timestamp(ms) => AMQPValue::LongLongInt(ms),
        Value::Char(character) => AMQPValue::LongUInt(character.into()),
        Value::List(_) | Value::Map(_) | Value::Array(_) => AMQPValue::Void,
        other => to_field(&other).unwrap_or(AMQPValue::Void),
    }
}
