//! An `x-delayed-message` exchange routes like the type in its `x-delayed-type` argument. `walk`
//! marks its messages as delayed; routing does not know the delay itself.
//!
//! A delayed message that matches nothing waits in the exchange's hidden *holding queue*. It expires there as soon as it
//! is due, and the dead-letter publisher routes it through the exchange again.

use warren_proto::catalogue::{ExchangeKind, ExchangeRecord};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::arguments::bytes;
use crate::names::amqp_error;

const DELAYED_TYPE: &str = "x-delayed-type";

/// Returns the exchange type that is used for routing. For a delayed-message exchange, this is its
/// `x-delayed-type`.
pub(crate) fn inner_kind(exchange: &ExchangeRecord) -> ExchangeKind {
    match exchange.kind {
        ExchangeKind::DelayedMessage => parse_delayed_type(exchange).unwrap_or(ExchangeKind::DelayedMessage),
        other => other,
    }
}

/// Checks that an `x-delayed-message` exchange has a valid `x-delayed-type` argument.
///
/// # Errors
/// Returns a 406 error if `x-delayed-type` is missing or is not a supported type.
pub(crate) fn check(exchange: &ExchangeRecord) -> Result<(), AmqpError> {
    if exchange.kind != ExchangeKind::DelayedMessage || parse_delayed_type(exchange).is_some() {
        return Ok(());
    }
    let text = "Invalid argument, 'x-delayed-type' must be an existing exchange type";
    Err(amqp_error(ReplyCode::PreconditionFailed, text))
}

/// Returns the arguments of an exchange's holding queue. It keeps a due message until every destination has stored it.
pub(crate) fn holding_queue_arguments(exchange: &str) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert("x-message-ttl".into(), AMQPValue::LongInt(0));
    for (key, value) in [
        ("x-queue-type", "quorum"),
        ("x-overflow", "reject-publish"),
        ("x-dead-letter-strategy", "at-least-once"),
        ("x-dead-letter-exchange", exchange),
    ] {
        arguments.insert(key.into(), AMQPValue::LongString(value.into()));
    }
    arguments
}

fn parse_delayed_type(exchange: &ExchangeRecord) -> Option<ExchangeKind> {
    let name = std::str::from_utf8(bytes(exchange.arguments.inner().get(DELAYED_TYPE)?)?).ok()?;
    let routes = |kind: &ExchangeKind| match kind {
        // The history queue would store messages before their delay has elapsed.
        ExchangeKind::DelayedMessage | ExchangeKind::RecentHistory => false,
        ExchangeKind::Direct
        | ExchangeKind::Fanout
        | ExchangeKind::Topic
        | ExchangeKind::Headers
        | ExchangeKind::ConsistentHash
        | ExchangeKind::ModulusHash
        | ExchangeKind::Random
        | ExchangeKind::LocalRandom => true,
    };
    ExchangeKind::parse(name).ok().filter(routes)
}
