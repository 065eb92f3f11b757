//! Parses the arguments for message groups, delivery rates, message keys and exponential backoff. Each is also a
//! policy key, without `x-`.

use warren_types::groups::{GroupBy, GroupLimits, Grouping, Rate};
use warren_types::queue_arguments::{Argument, Origin, PolicyKey, Value};
use warren_types::{AMQPValue, FieldTable};

use crate::arguments::{check_value, integer, is_valid, number, same_value, text};

pub(crate) const GROUP_BY: &str = "x-group-by";
pub(crate) const CONCURRENCY: &str = "x-group-concurrency";
pub(crate) const MULTIPLIER: &str = "x-delayed-retry-multiplier";
pub(crate) const JITTER: &str = "x-delayed-retry-jitter";

/// One unacknowledged message per group keeps each group in order.
const DEFAULT_CONCURRENCY: u32 = 1;

/// Returns Warren's own arguments in a table.
pub(crate) fn extensions(arguments: &FieldTable) -> impl Iterator<Item = (&'static Argument, &AMQPValue)> {
    Argument::all_in(arguments).filter(|(row, _)| row.origin == Origin::Warren)
}

/// Returns whether a policy's definition sets one of Warren's own arguments.
pub(crate) fn has_extension_key(definition: &FieldTable) -> bool {
    PolicyKey::all_in(definition).any(|(row, _)| row.origin == Origin::Warren)
}

/// Returns whether this is one of RabbitMQ's arguments for delayed retries, which it supports only on quorum queues.
pub(crate) fn is_linear_retry(row: &Argument) -> bool {
    row.origin == Origin::RabbitMq && row.name.starts_with("x-delayed-retry-")
}

/// Validates the value of one of Warren's own arguments. The error is the cause.
pub(crate) fn check(row: &Argument, value: &AMQPValue) -> Result<(), String> {
    match row.value {
        expected if is_valid(expected, value) => Ok(()),
        Value::Integer(min, i64::MAX) => Err(format!("expected an integer of at least {min}")),
        Value::Integer(0, max) if row.name == CONCURRENCY => {
            Err(format!("expected an integer from 0 (no limit) to {max}"))
        }
        Value::Integer(min, max) => Err(format!("expected an integer from {min} to {max}")),
        Value::Boolean => Err("expected a boolean".to_owned()),
        Value::OneOf(_, cause) => Err(cause.to_owned()),
        expected => check_value(expected, value),
    }
}

/// Returns whether a redeclaration has the stored value of an argument. Numbers compare by value, because clients
/// and exported definitions may represent the same number with different types.
pub(crate) fn is_equivalent(row: &Argument, received: &FieldTable, current: &FieldTable) -> bool {
    let is_invalid = |value: &AMQPValue| !is_valid(row.value, value);
    match (received.inner().get(row.name), current.inner().get(row.name)) {
        (received, None) => received.is_none(),
        // An older release has stored an invalid value, and has never compared it.
        (received, Some(current)) if is_invalid(current) => received.is_none_or(is_invalid),
        (None, Some(_)) => false,
        (Some(one), Some(other)) => match row.value {
            Value::Number(..) => permille(received, row.name) == permille(current, row.name),
            Value::Rate => rate(received, row.name) == rate(current, row.name),
            Value::GroupBy => group_by(received) == group_by(current),
            _ => same_value(one, other),
        },
    }
}

/// Returns the policy key of an argument.
pub(crate) fn policy_key(argument: &str) -> &str {
    Argument::named(argument).and_then(|row| row.policy.as_ref()).map_or(argument, |key| key.name)
}

/// Reads the group settings from a queue's effective arguments.
pub(crate) fn grouping(arguments: &FieldTable) -> Option<Box<Grouping>> {
    let by = group_by(arguments)?;
    let count = |key| get(arguments, key).and_then(integer);
    let limits = GroupLimits {
        concurrency: count(CONCURRENCY)
            .and_then(|count| count.try_into().ok())
            .unwrap_or(DEFAULT_CONCURRENCY),
        rate: rate(arguments, "x-group-rate"),
        max_length: count("x-group-max-length").and_then(|count| count.try_into().ok()),
    };
    let holds_on_failure = get(arguments, "x-group-on-failure").and_then(text) == Some("hold");
    Some(Box::new(Grouping { by, limits, holds_on_failure }))
}

pub(crate) fn delivery_rate(arguments: &FieldTable) -> Option<Rate> {
    rate(arguments, "x-delivery-rate")
}

pub(crate) fn has_message_keys(arguments: &FieldTable) -> bool {
    get(arguments, "x-message-keys") == Some(&AMQPValue::Boolean(true))
}

/// Reads a fraction in thousandths.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
pub(crate) fn permille(arguments: &FieldTable, key: &str) -> Option<u32> {
    Some((number(get(arguments, key)?)? * 1000.0).round() as u32)
}

fn group_by(arguments: &FieldTable) -> Option<GroupBy> {
    text(arguments.inner().get(GROUP_BY)?)?.parse().ok()
}

fn rate(arguments: &FieldTable, key: &str) -> Option<Rate> {
    Rate::from_per_second(number(get(arguments, key)?)?)
}

/// Returns an argument's value if it is valid.
fn get<'a>(arguments: &'a FieldTable, key: &str) -> Option<&'a AMQPValue> {
    let value = arguments.inner().get(key)?;
    is_valid(Argument::named(key)?.value, value).then_some(value)
}
