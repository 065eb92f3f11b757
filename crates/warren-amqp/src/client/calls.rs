//! Constructors for the most common client methods. Build others directly from [`crate::methods`].

use amq_protocol::protocol::{AMQPClass, basic, channel, confirm, connection, exchange, queue, tx};
use warren_types::table::{AMQPValue, FieldTable, ShortString};
use warren_types::{AckMode, ShortStr};

use crate::connection::Limits;

/// Converts between two types of short strings, both of at most 255 bytes of UTF-8.
fn to_short_string(text: &ShortStr) -> ShortString {
    ShortString::try_new(text.as_str()).unwrap_or_default()
}

/// Builds `connection.start-ok` for the PLAIN mechanism with the given client properties. See
/// [`client_properties`].
#[must_use]
pub fn login(user: &str, password: &str, client_properties: FieldTable) -> AMQPClass {
    let mut response = Vec::with_capacity(user.len() + password.len() + 2);
    response.push(0);
    response.extend_from_slice(user.as_bytes());
    response.push(0);
    response.extend_from_slice(password.as_bytes());
    AMQPClass::Connection(connection::AMQPMethod::StartOk(connection::StartOk {
        client_properties,
        mechanism: "PLAIN".into(),
        response: response.into(),
        locale: "en_US".into(),
    }))
}

/// Builds client properties with a connection name and every capability that affects the server's behaviour.
#[must_use]
pub fn client_properties(connection_name: &str) -> FieldTable {
    let mut capabilities = FieldTable::default();
    for capability in [
        "authentication_failure_close",
        "basic.nack",
        "connection.blocked",
        "consumer_cancel_notify",
        "publisher_confirms",
    ] {
        capabilities.insert(capability.into(), AMQPValue::Boolean(true));
    }
    let mut properties = FieldTable::default();
    properties.insert("capabilities".into(), AMQPValue::FieldTable(capabilities));
    properties.insert("connection_name".into(), AMQPValue::LongString(connection_name.into()));
    properties
}

/// Builds `connection.tune-ok`.
#[must_use]
pub fn tune_ok(limits: Limits) -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::TuneOk(connection::TuneOk {
        channel_max: limits.channel_max,
        frame_max: limits.frame_max,
        heartbeat: limits.heartbeat_s,
    }))
}

/// Builds `connection.open`.
#[must_use]
pub fn open(vhost: &ShortStr) -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::Open(connection::Open {
        virtual_host: to_short_string(vhost),
    }))
}

/// Builds `connection.close` with reply code 200.
#[must_use]
pub fn close() -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::Close(connection::Close {
        reply_code: 200,
        reply_text: "OK".into(),
        class_id: 0,
        method_id: 0,
    }))
}

/// Builds `connection.close-ok`.
#[must_use]
pub fn close_ok() -> AMQPClass {
    AMQPClass::Connection(connection::AMQPMethod::CloseOk(connection::CloseOk {}))
}

/// Builds `channel.open`.
#[must_use]
pub fn open_channel() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {}))
}

/// Builds `channel.close` with reply code 200.
#[must_use]
pub fn close_channel() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close {
        reply_code: 200,
        reply_text: "OK".into(),
        class_id: 0,
        method_id: 0,
    }))
}

/// Builds `channel.close-ok`.
#[must_use]
pub fn close_channel_ok() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {}))
}

/// Builds `exchange.declare` for a durable exchange.
#[must_use]
pub fn declare_exchange(exchange: &ShortStr, kind: &ShortStr) -> AMQPClass {
    AMQPClass::Exchange(exchange::AMQPMethod::Declare(exchange::Declare {
        exchange: to_short_string(exchange),
        kind: to_short_string(kind),
        passive: false,
        durable: true,
        auto_delete: false,
        internal: false,
        nowait: false,
        arguments: FieldTable::default(),
    }))
}

/// Builds `queue.declare` for a durable queue with the given arguments.
#[must_use]
pub fn declare_queue(queue: &ShortStr, arguments: FieldTable) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::Declare(queue::Declare {
        queue: to_short_string(queue),
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        nowait: false,
        arguments,
    }))
}

/// Builds `queue.bind`.
#[must_use]
pub fn bind_queue(queue: &ShortStr, exchange: &ShortStr, routing_key: &ShortStr) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::Bind(queue::Bind {
        queue: to_short_string(queue),
        exchange: to_short_string(exchange),
        routing_key: to_short_string(routing_key),
        nowait: false,
        arguments: FieldTable::default(),
    }))
}

/// Builds `queue.delete`.
#[must_use]
pub fn delete_queue(queue: &ShortStr) -> AMQPClass {
    AMQPClass::Queue(queue::AMQPMethod::Delete(queue::Delete {
        queue: to_short_string(queue),
        if_unused: false,
        if_empty: false,
        nowait: false,
    }))
}

/// Builds a `basic.qos` that applies to each consumer started afterwards.
#[must_use]
pub fn qos(prefetch: u16) -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Qos(basic::Qos { prefetch_count: prefetch, global: false }))
}

/// Builds a `basic.qos` that applies to the whole channel.
#[must_use]
pub fn channel_qos(prefetch: u16) -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Qos(basic::Qos { prefetch_count: prefetch, global: true }))
}

/// Builds `basic.consume`. If `tag` is empty, the server generates a consumer tag.
#[must_use]
pub fn consume(queue: &ShortStr, tag: &ShortStr, ack_mode: AckMode) -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume {
        queue: to_short_string(queue),
        consumer_tag: to_short_string(tag),
        no_local: false,
        no_ack: ack_mode == AckMode::Automatic,
        exclusive: false,
        nowait: false,
        arguments: FieldTable::default(),
    }))
}

/// Builds `basic.cancel`.
#[must_use]
pub fn cancel(tag: &ShortStr) -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Cancel(basic::Cancel {
        consumer_tag: to_short_string(tag),
        nowait: false,
    }))
}

/// Builds `basic.get`.
#[must_use]
pub fn get(queue: &ShortStr, ack_mode: AckMode) -> AMQPClass {
    let no_ack = ack_mode == AckMode::Automatic;
    AMQPClass::Basic(basic::AMQPMethod::Get(basic::Get { queue: to_short_string(queue), no_ack }))
}

/// Builds `basic.recover` with `requeue` set.
#[must_use]
pub fn recover() -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Recover(basic::Recover { requeue: true }))
}

/// Builds `confirm.select`.
#[must_use]
pub fn select_confirms() -> AMQPClass {
    AMQPClass::Confirm(confirm::AMQPMethod::Select(confirm::Select { nowait: false }))
}

/// Builds `tx.select`.
#[must_use]
pub fn select_transactions() -> AMQPClass {
    AMQPClass::Tx(tx::AMQPMethod::Select(tx::Select {}))
}

/// Builds `tx.commit`.
#[must_use]
pub fn commit() -> AMQPClass {
    AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {}))
}

/// Builds `tx.rollback`.
#[must_use]
pub fn rollback() -> AMQPClass {
    AMQPClass::Tx(tx::AMQPMethod::Rollback(tx::Rollback {}))
}
