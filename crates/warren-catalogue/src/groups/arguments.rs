//! Parses the arguments for message groups, delivery rates, message keys and exponential backoff. Each is also a
//! policy key, without `x-`.

use std::ops::RangeInclusive;

use warren_types::groups::{GroupBy, GroupLimits, Grouping, Rate};
use warren_types::{AMQPValue, FieldTable};

use crate::arguments::{bytes, integer, same_value};

pub(crate) const GROUP_BY: &str = "x-group-by";
pub(crate) const CONCURRENCY: &str = "x-group-concurrency";
const GROUP_RATE: &str = "x-group-rate";
const MAX_LENGTH: &str = "x-group-max-length";
const ON_FAILURE: &str = "x-group-on-failure";
const DELIVERY_RATE: &str = "x-delivery-rate";
pub(crate) const MESSAGE_KEYS: &str = "x-message-keys";
pub(crate) const MULTIPLIER: &str = "x-delayed-retry-multiplier";
pub(crate) const JITTER: &str = "x-delayed-retry-jitter";

/// All arguments of this module, in the order in which they are checked.
pub(crate) const ARGUMENTS: &[&str] = &[
    GROUP_BY,
    CONCURRENCY,
    GROUP_RATE,
    MAX_LENGTH,
    ON_FAILURE,
    DELIVERY_RATE,
    MESSAGE_KEYS,
    MULTIPLIER,
    JITTER,
];
/// The arguments that have no effect without [`GROUP_BY`].
pub(crate) const GROUP_OPTIONS: &[&str] = &[CONCURRENCY, GROUP_RATE, MAX_LENGTH, ON_FAILURE];
/// RabbitMQ's arguments for delayed retries, which it supports only on quorum queues.
pub(crate) const LINEAR_RETRY_ARGUMENTS: &[&str] =
    &["x-delayed-retry-type", "x-delayed-retry-min", "x-delayed-retry-max"];

/// One unacknowledged message per group keeps each group in order.
const DEFAULT_CONCURRENCY: u32 = 1;

/// An argument's value, whichever AMQP type the client has sent it as.
#[derive(PartialEq)]
enum Value {
    GroupBy(GroupBy),
    Count(u64),
    Rate(Rate),
    Flag(bool),
    Permille(u32),
}

/// Validates the value of one of [`ARGUMENTS`]. The error is the cause.
pub(crate) fn check(argument: &str, value: &AMQPValue) -> Result<(), String> {
    parse(argument, value).map(drop)
}

/// Returns whether a redeclaration has the stored value of an argument. Numbers compare by value, because clients
/// and exported definitions may represent the same number with different types.
pub(crate) fn is_equivalent(argument: &str, received: &FieldTable, current: &FieldTable) -> bool {
    let (received, current) = (received.inner().get(argument), current.inner().get(argument));
    let parsed = |value: Option<&AMQPValue>| value.map(|value| parse(argument, value));
    match (parsed(received), parsed(current)) {
        // An older release has stored an invalid value, and has never compared it.
        (None | Some(Err(_)), Some(Err(_))) => true,
        (one, other) => one == other || received.zip(current).is_some_and(|(a, b)| same_value(a, b)),
    }
}

/// Returns the policy key of an argument.
pub(crate) fn policy_key(argument: &str) -> &str {
    argument.trim_start_matches("x-")
}

/// Returns the first key of a policy's definition that stands for one of [`ARGUMENTS`].
pub(crate) fn first_policy_key(definition: &FieldTable) -> Option<&'static str> {
    ARGUMENTS.iter().map(|argument| policy_key(argument)).find(|key| definition.contains_key(key))
}

/// Reads the group settings from a queue's effective arguments.
pub(crate) fn grouping(arguments: &FieldTable) -> Option<Box<Grouping>> {
    let Some(Value::GroupBy(by)) = get(arguments, GROUP_BY) else { return None };
    let count = |key| if let Some(Value::Count(count)) = get(arguments, key) { Some(count) } else { None };
    let concurrency = count(CONCURRENCY).and_then(|count| u32::try_from(count).ok());
    let limits = GroupLimits {
        concurrency: concurrency.unwrap_or(DEFAULT_CONCURRENCY),
        rate: rate(arguments, GROUP_RATE),
        max_length: count(MAX_LENGTH),
    };
    let holds_on_failure = get(arguments, ON_FAILURE) == Some(Value::Flag(true));
    Some(Box::new(Grouping { by, limits, holds_on_failure }))
}

pub(crate) fn delivery_rate(arguments: &FieldTable) -> Option<Rate> {
    rate(arguments, DELIVERY_RATE)
}

pub(crate) fn has_message_keys(arguments: &FieldTable) -> bool {
    get(arguments, MESSAGE_KEYS) == Some(Value::Flag(true))
}

/// Reads [`MULTIPLIER`] or [`JITTER`], in thousandths.
pub(crate) fn permille(arguments: &FieldTable, key: &str) -> Option<u32> {
    if let Some(Value::Permille(permille)) = get(arguments, key) { Some(permille) } else { None }
}

/// Reads a number of any AMQP type. Some clients cannot send floats, so a string is accepted too.
pub(crate) fn number(value: &AMQPValue) -> Option<f64> {
    match value {
        // The shortest decimal form turns the float 0.1 into the double 0.1, which a cast does not.
        AMQPValue::Float(float) => float.to_string().parse().ok(),
        AMQPValue::Double(double) => Some(*double),
        AMQPValue::DecimalValue(decimal) => {
            Some(f64::from(decimal.value) / 10_f64.powi(decimal.scale.into()))
        }
        other => integer(other).map(|integer| integer as f64).or_else(|| text(other)?.parse().ok()),
    }
}

fn rate(arguments: &FieldTable, key: &str) -> Option<Rate> {
    if let Some(Value::Rate(rate)) = get(arguments, key) { Some(rate) } else { None }
}

fn get(arguments: &FieldTable, key: &str) -> Option<Value> {
    parse(key, arguments.inner().get(key)?).ok()
}

fn parse(argument: &str, value: &AMQPValue) -> Result<Value, String> {
    let count = integer(value).and_then(|count| u64::try_from(count).ok());
    let (parsed, expected) = match argument {
        GROUP_BY => return text(value).unwrap_or_default().parse().map(Value::GroupBy),
        CONCURRENCY => (
            count.filter(|count| *count <= u32::MAX.into()).map(Value::Count),
            "an integer from 0 (no limit) to 4294967295",
        ),
        MAX_LENGTH => (count.map(Value::Count), "an integer of at least 0"),
        GROUP_RATE | DELIVERY_RATE => (
            number(value).and_then(Rate::from_per_second).map(Value::Rate),
            "a number of deliveries per second, from 0.000001 to 1000000000",
        ),
        ON_FAILURE => (
            text(value)
                .filter(|word| ["continue", "hold"].contains(word))
                .map(|word| Value::Flag(word == "hold")),
            "continue or hold",
        ),
        MESSAGE_KEYS => {
            (if let AMQPValue::Boolean(flag) = value { Some(Value::Flag(*flag)) } else { None }, "a boolean")
        }
        MULTIPLIER => (parse_permille(value, 1.0..=1000.0), "a number from 1 to 1000"),
        JITTER => (parse_permille(value, 0.0..=1.0), "a number from 0 to 1"),
        _ => (None, "a known argument"),
    };
    parsed.ok_or_else(|| format!("expected {expected}"))
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
fn parse_permille(value: &AMQPValue, range: RangeInclusive<f64>) -> Option<Value> {
    let number = number(value).filter(|number| range.contains(number))?;
    Some(Value::Permille((number * 1000.0).round() as u32))
}

fn text(value: &AMQPValue) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
}
