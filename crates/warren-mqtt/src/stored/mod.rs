//! The state that MQTT stores in queues, and its record formats. The queues are read and written by the
//! gateway, not by this module.
//!
//! New headers must be arrays, because older releases pass unknown scalar headers to subscribers as user
//! properties.

pub mod names;
pub mod retained;
pub(crate) mod session_log;
pub mod will;

use bytes::Bytes;
use warren_message::{Properties, with_header};
use warren_types::table::{FieldArray, integer};
use warren_types::{AMQPValue, Message};

/// Returns a persistent message with an empty body.
fn empty_record() -> Message {
    Message { properties: Bytes::from_static(&[0x10, 0, 2]), ..Message::default() }
}

/// Returns a copy of the message with one header set to `value`, or removed if `value` is `None`.
pub(crate) fn copy_with_header(message: &Message, header: &str, value: Option<&AMQPValue>) -> Message {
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

fn string_array(values: &[&str]) -> AMQPValue {
    let values: Vec<_> = values.iter().map(|value| AMQPValue::LongString((*value).into())).collect();
    AMQPValue::FieldArray(FieldArray::from(values))
}

/// The value of a header that was written with [`string_array`].
fn string_array_header<const N: usize>(message: &Message, name: &str) -> Option<[String; N]> {
    let AMQPValue::FieldArray(values) = header(message, name)? else { return None };
    let values = values.as_slice().iter().map(warren_message::scalar_text);
    values.collect::<Option<Vec<String>>>()?.try_into().ok()
}
