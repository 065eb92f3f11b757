//! An `x-recent-history` exchange routes like a fanout, and keeps its latest messages for queues
//! that are bound later.
//!
//! The messages are kept in a hidden queue that is created with the exchange. It is a stream on a
//! shard, like any durable queue, so the metadata group stores no messages. Publishes are routed to
//! it as if it were bound.

use warren_types::scalar::boolean;
use warren_types::table::ShortString;
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::arguments::{QUEUE_TYPE, integer, term};
use crate::names::amqp_error;

/// The argument that sets the number of messages to keep.
pub(crate) const LENGTH_ARGUMENT: &str = "x-recent-history-length";
/// The default number of messages to keep.
pub(crate) const LENGTH_DEFAULT: u64 = 20;
/// The type of the hidden queue. Clients cannot declare this type.
pub(crate) const HISTORY_TYPE: &str = "recent-history";
/// The header that excludes a message from the history when it is set to `true`.
const NO_STORE_HEADER: &str = "x-recent-history-no-store";
/// Maximum total size of the message bodies in a history. At least one message is always kept. RabbitMQ has
/// no such limit, and keeps the messages in memory.
const BYTES_MAX: i64 = 256 << 20;

/// Validates `x-recent-history-length`.
///
/// # Errors
/// Returns a 406 error if the value is not a positive number of a signed integer type.
pub(crate) fn check(arguments: &FieldTable) -> Result<(), AmqpError> {
    let Some(value) = arguments.inner().get(LENGTH_ARGUMENT) else { return Ok(()) };
    let signed = match value {
        AMQPValue::ShortShortInt(_)
        | AMQPValue::ShortInt(_)
        | AMQPValue::LongInt(_)
        | AMQPValue::LongLongInt(_) => integer(value),
        _ => None,
    };
    if signed.is_some_and(|length| length > 0) {
        return Ok(());
    }
    let text = format!("Invalid argument {}, '{LENGTH_ARGUMENT}' must be a positive integer", term(value));
    Err(amqp_error(ReplyCode::PreconditionFailed, text))
}

/// Whether a message with these headers is stored in the history.
pub(crate) fn should_store(headers: &FieldTable) -> bool {
    headers.inner().get(NO_STORE_HEADER).and_then(boolean) != Some(true)
}

/// The arguments of an exchange's history queue.
pub(crate) fn queue_arguments(exchange: &FieldTable) -> FieldTable {
    let mut arguments = FieldTable::default();
    let mut put = |key: &str, value: AMQPValue| {
        if let Ok(key) = ShortString::try_new(key) {
            arguments.insert(key, value);
        }
    };
    put(QUEUE_TYPE, AMQPValue::LongString(HISTORY_TYPE.into()));
    put("x-max-length-bytes", AMQPValue::LongLongInt(BYTES_MAX));
    if let Some(length) = exchange.inner().get(LENGTH_ARGUMENT) {
        put(LENGTH_ARGUMENT, length.clone());
    }
    arguments
}
