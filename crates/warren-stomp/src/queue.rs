//! The names, properties and arguments of the queues that SEND and SUBSCRIBE declare.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use md5::{Digest, Md5};
use warren_types::queue_arguments::{ARGUMENTS, Value};
use warren_types::request::QueueDeclare;
use warren_types::scalar::parse_integer;
use warren_types::table::ShortString;
use warren_types::{AMQPValue, FieldTable};

use crate::destination::Destination;
use crate::error::ErrorFrame;
use crate::frame::Frame;
use crate::properties::number;

/// Whether a subscription asks for a queue that outlives its connection.
pub(crate) fn is_durable(frame: &Frame) -> bool {
    durable(frame) == Some(true)
}

/// Reads the `durable` header, falling back to its older name `persistent`.
fn durable(frame: &Frame) -> Option<bool> {
    frame.flag("durable").or_else(|| frame.flag("persistent"))
}

/// Builds the queue declaration for a `/queue/NAME` destination.
pub(crate) fn for_named_queue(
    name: &str,
    frame: &Frame,
    subscribes: bool,
) -> Result<QueueDeclare, ErrorFrame> {
    // On SEND, `persistent` is a property of the message.
    let durable = if subscribes { durable(frame) } else { frame.flag("durable") }.unwrap_or(true);
    declare(name.to_owned(), frame, durable, !durable, !durable)
}

/// Builds the queue declaration for a subscription to a topic or an exchange.
pub(crate) fn for_subscription(
    destination: &Destination,
    name: String,
    frame: &Frame,
) -> Result<QueueDeclare, ErrorFrame> {
    let durable = durable(frame).unwrap_or(false);
    let is_topic = matches!(destination, Destination::Topic(_));
    declare(name, frame, durable, !(durable && is_topic), true)
}

fn declare(
    name: String,
    frame: &Frame,
    durable: bool,
    exclusive: bool,
    auto_delete: bool,
) -> Result<QueueDeclare, ErrorFrame> {
    Ok(QueueDeclare {
        name,
        passive: false,
        durable,
        exclusive: frame.flag("exclusive").unwrap_or(exclusive),
        auto_delete: frame.flag("auto-delete").unwrap_or(auto_delete),
        no_wait: true,
        arguments: arguments(frame)?,
    })
}

/// Builds the declaration of a server-named private reply queue.
pub(crate) fn reply_queue() -> QueueDeclare {
    QueueDeclare {
        name: String::new(),
        passive: false,
        durable: false,
        exclusive: true,
        auto_delete: true,
        no_wait: true,
        arguments: FieldTable::default(),
    }
}

fn put(arguments: &mut FieldTable, key: &str, value: AMQPValue) {
    arguments.insert(ShortString::from(key), value);
}

/// Only known headers become queue arguments, because many applications set other `x-` headers on messages.
fn arguments(frame: &Frame) -> Result<FieldTable, ErrorFrame> {
    let mut arguments = FieldTable::default();
    for row in ARGUMENTS.iter().filter(|row| row.is_header) {
        let key = row.name;
        let value = match row.value {
            value if value.is_integer() => number(frame, key)?.map(AMQPValue::LongLongInt),
            Value::Boolean => frame.flag(key).map(AMQPValue::Boolean),
            _ => frame.header(key).map(|text| AMQPValue::LongString(text.to_vec().into())),
        };
        if let Some(value) = value {
            put(&mut arguments, key, value);
        }
    }
    Ok(arguments)
}

/// Builds the consumer arguments from the headers of a SUBSCRIBE frame.
pub(crate) fn consumer_arguments(frame: &Frame) -> Result<FieldTable, ErrorFrame> {
    let mut arguments = FieldTable::default();
    if let Some(priority) = number::<i32>(frame, "x-priority")? {
        put(&mut arguments, "x-priority", AMQPValue::LongInt(priority));
    }
    if let Some(offset) = frame.text("x-stream-offset") {
        let wrong = || {
            ErrorFrame::invalid_header(
                "x-stream-offset",
                "first, last, next, offset=N, timestamp=N or an age",
            )
        };
        let value = match offset.split_once('=') {
            Some(("offset", number)) => AMQPValue::LongLongInt(parse_integer(number).ok_or_else(wrong)?),
            Some(("timestamp", number)) => AMQPValue::Timestamp(parse_integer(number).ok_or_else(wrong)?),
            Some(_) => return Err(wrong()),
            None => AMQPValue::LongString(offset.as_bytes().into()),
        };
        put(&mut arguments, "x-stream-offset", value);
    }
    if let Some(filter) = frame.text("x-stream-filter") {
        // Multiple values are comma-separated.
        let values = filter.split(',').map(|value| AMQPValue::LongString(value.as_bytes().into()));
        put(&mut arguments, "x-stream-filter", AMQPValue::FieldArray(values.collect::<Vec<_>>().into()));
    }
    if let Some(unfiltered) = frame.flag("x-stream-match-unfiltered") {
        put(&mut arguments, "x-stream-match-unfiltered", AMQPValue::Boolean(unfiltered));
    }
    Ok(arguments)
}

/// The name of a subscription's queue. The prefix is RabbitMQ's, because existing policies and permissions
/// match it.
fn subscription_name(hash: impl AsRef<[u8]>) -> String {
    format!("stomp-subscription-{}", URL_SAFE_NO_PAD.encode(hash))
}

/// The name of a durable subscription's queue. It is derived from the binding key and the ID, so any
/// connection can resume it. The hash is RabbitMQ's (MD5 of the pair as an Erlang term), so migrated queues
/// are found.
pub(crate) fn durable_name(key: &str, id: &str) -> String {
    let mut hash = Md5::new();
    hash.update([131, 104, 2]);
    for text in [key, id] {
        match u16::try_from(text.len()) {
            Ok(0) => hash.update([106]),
            Ok(length) => {
                hash.update([107]);
                hash.update(length.to_be_bytes());
            }
            // Erlang encodes longer strings differently. The name differs from RabbitMQ's then, but is still
            // unique.
            Err(_) => hash.update([108]),
        }
        hash.update(text);
    }
    subscription_name(hash.finalize())
}

/// The name of a transient subscription's queue. It is unique because the session name is.
pub(crate) fn transient_name(session: &str, number: u64) -> String {
    let mut hash = Md5::new();
    hash.update(session);
    hash.update(number.to_be_bytes());
    subscription_name(hash.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durable_queue_name_matches_rabbitmq() {
        // The expected name was taken from RabbitMQ 4.3.6.
        assert_eq!(durable_name("a.*", "d"), "stomp-subscription-oskObA_QBGrDEp1Df0Yh0w");
    }

    #[test]
    fn transient_queue_names_are_unique() {
        let names = [transient_name("a", 1), transient_name("a", 2), transient_name("b", 1)];
        assert_eq!(names.iter().collect::<std::collections::BTreeSet<_>>().len(), 3);
        assert!(names.iter().all(|name| name.len() == "stomp-subscription-oskObA_QBGrDEp1Df0Yh0w".len()));
    }
}
