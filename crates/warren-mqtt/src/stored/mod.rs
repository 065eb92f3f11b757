//! The state that MQTT keeps in queues, and its record formats. This module does not read or write queues;
//! the gateway does.
//!
//! Older releases show unknown scalar headers to subscribers as user properties, so new headers are arrays.

pub mod names;
pub mod retained;
pub(crate) mod session_log;
pub mod will;

use bytes::Bytes;
use warren_message::{Properties, with_header};
use warren_types::table::{FieldArray, integer};
use warren_types::{AMQPValue, Message};

/// A persistent message without a body.
fn empty_record() -> Message {
    Message { properties: Bytes::from_static(&[0x10, 0, 2]), ..Message::default() }
}

/// The message with one header set, or removed.
pub(crate) fn with(message: &Message, header: &str, value: Option<&AMQPValue>) -> Message {
    Message { properties: with_header(&message.properties, header, value), ..message.clone() }
}

fn header(message: &Message, name: &str) -> Option<AMQPValue> {
    Properties::new(&message.properties).header(name)
}

fn numbers(values: &[u64]) -> AMQPValue {
    let values: Vec<_> = values.iter().map(|value| AMQPValue::LongLongInt(value.cast_signed())).collect();
    AMQPValue::FieldArray(FieldArray::from(values))
}

/// The value of a header that was written with [`numbers`].
fn numbers_of<const N: usize>(message: &Message, name: &str) -> Option<[u64; N]> {
    let AMQPValue::FieldArray(values) = header(message, name)? else { return None };
    let values = values.as_slice().iter().map(|value| integer(value).map(i64::cast_unsigned));
    values.collect::<Option<Vec<u64>>>()?.try_into().ok()
}

fn texts(values: &[&str]) -> AMQPValue {
    let values: Vec<_> = values.iter().map(|value| AMQPValue::LongString((*value).into())).collect();
    AMQPValue::FieldArray(FieldArray::from(values))
}

/// The value of a header that was written with [`texts`].
fn texts_of<const N: usize>(message: &Message, name: &str) -> Option<[String; N]> {
    let AMQPValue::FieldArray(values) = header(message, name)? else { return None };
    let values = values.as_slice().iter().map(warren_message::scalar_text);
    values.collect::<Option<Vec<String>>>()?.try_into().ok()
}

/// A copy that shares no memory with the message: a slice would keep a whole read buffer alive.
pub(crate) fn detached(message: &Message) -> Message {
    Message {
        exchange: message.exchange.detached(),
        routing_key: message.routing_key.detached(),
        properties: Bytes::copy_from_slice(&message.properties),
        body: Bytes::copy_from_slice(&message.body),
        format: message.format,
    }
}
