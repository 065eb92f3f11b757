//! Validates, compares and prints `x-` arguments, with RabbitMQ's type names and error texts. These
//! checks accept every argument on every queue type; `kinds` has the per-type rules.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use warren_types::groups::{GroupBy, Rate};
use warren_types::queue_arguments::{Argument, Validation, Value};
pub(crate) use warren_types::table::{bytes, integer, type_name};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::names::{amqp_error, exchange_resource, queue_resource};

/// The argument that names an alternate exchange.
pub(crate) const ALTERNATE_EXCHANGE: &str = "alternate-exchange";

pub(crate) const QUEUE_TYPE: &str = "x-queue-type";
pub(crate) const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";

/// Maximum TTL in milliseconds: ten years.
const EXPIRY_MAX_MS: i64 = 315_360_000_000;

fn float(value: &AMQPValue) -> Option<f64> {
    match value {
        AMQPValue::Float(v) => Some((*v).into()),
        AMQPValue::Double(v) => Some(*v),
        _ => None,
    }
}

/// Whether a queue with these arguments is a stream.
#[must_use]
pub fn is_stream(arguments: &FieldTable) -> bool {
    arguments.inner().get(QUEUE_TYPE).and_then(bytes) == Some(b"stream")
}

/// Parses an `x-max-age` value, a number followed by one of `Y M D h m s`, into milliseconds.
#[must_use]
pub fn parse_max_age_ms(age: &str) -> Option<u64> {
    let (number, unit) = age.split_at_checked(age.len().checked_sub(1)?)?;
    let seconds = match unit {
        "Y" => 365 * 86_400,
        "M" => 30 * 86_400,
        "D" => 86_400,
        "h" => 3600,
        "m" => 60,
        "s" => 1,
        _ => return None,
    };
    let number: u64 = number.bytes().all(|digit| digit.is_ascii_digit()).then(|| number.parse().ok())??;
    number.checked_mul(seconds * 1000)
}

/// Returns the queue type that the arguments specify, or `classic` if there is no `x-queue-type`.
pub(crate) fn queue_type(arguments: &FieldTable) -> &str {
    let declared = arguments.inner().get(QUEUE_TYPE).and_then(bytes);
    match declared.and_then(|declared| std::str::from_utf8(declared).ok()) {
        None | Some("" | "undefined") => "classic",
        Some(declared) => declared,
    }
}

/// Returns a copy of a table without these keys.
pub(crate) fn without(keys: &[&str], table: &FieldTable) -> FieldTable {
    let kept = table.inner().iter().filter(|(key, _)| !keys.contains(&key.as_str()));
    FieldTable::from(kept.map(|(key, value)| (key.clone(), value.clone())).collect::<BTreeMap<_, _>>())
}

/// Compares two values, ignoring the width of integers and floats. 1 and 1.0 are different.
pub(crate) fn same_value(a: &AMQPValue, b: &AMQPValue) -> bool {
    // Timestamps compare as integers.
    let number = |value: &AMQPValue| match value {
        AMQPValue::Timestamp(v) => Some(i128::from(*v)),
        other => integer(other).map(i128::from),
    };
    match (number(a), number(b)) {
        (Some(a), Some(b)) => return a == b,
        (Some(_), None) | (None, Some(_)) => return false,
        (None, None) => {}
    }
    if let (Some(a), Some(b)) = (float(a), float(b)) {
        return a == b;
    }
    if let (Some(a), Some(b)) = (bytes(a), bytes(b)) {
        return a == b;
    }
    a == b
}

/// Formats a value as RabbitMQ's error texts do: strings unquoted, and everything else as an Erlang
/// term.
pub(crate) fn format_value(value: &AMQPValue) -> String {
    match bytes(value) {
        Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        None => term(value),
    }
}

/// Formats a value as an Erlang term.
#[must_use]
pub fn term(value: &AMQPValue) -> String {
    match value {
        AMQPValue::Boolean(v) => v.to_string(),
        AMQPValue::Float(v) => format_float(f64::from(*v)),
        AMQPValue::Double(v) => format_float(*v),
        AMQPValue::DecimalValue(v) => format!("{{{},{}}}", v.scale, v.value),
        AMQPValue::Timestamp(v) => v.to_string(),
        AMQPValue::FieldArray(values) => {
            let typed = |value| format!("{{{},{}}}", type_name(value), term(value));
            format!("[{}]", values.as_slice().iter().map(typed).collect::<Vec<_>>().join(","))
        }
        AMQPValue::FieldTable(table) => {
            let entry = |(key, value): (&warren_types::table::ShortString, &AMQPValue)| {
                format!("{{<<\"{key}\">>,{},{}}}", type_name(value), term(value))
            };
            format!("[{}]", table.into_iter().map(entry).collect::<Vec<_>>().join(","))
        }
        AMQPValue::Void => "undefined".to_owned(),
        AMQPValue::ShortString(_) | AMQPValue::LongString(_) | AMQPValue::ByteArray(_) => {
            format_binary(bytes(value).unwrap_or_default())
        }
        AMQPValue::ShortShortInt(_)
        | AMQPValue::ShortShortUInt(_)
        | AMQPValue::ShortInt(_)
        | AMQPValue::ShortUInt(_)
        | AMQPValue::LongInt(_)
        | AMQPValue::LongUInt(_)
        | AMQPValue::LongLongInt(_) => integer(value).unwrap_or_default().to_string(),
    }
}

// Erlang always prints a float with a decimal point.
fn format_float(value: f64) -> String {
    format!("{value:?}")
}

fn format_binary(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "<<>>".to_owned();
    }
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => {
            let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
            let suffix = if text.is_ascii() { "" } else { "/utf8" };
            format!("<<\"{escaped}\"{suffix}>>")
        }
        Ok(_) | Err(_) => {
            let mut text = String::from("<<");
            for (index, byte) in bytes.iter().enumerate() {
                let comma = if index == 0 { "" } else { "," };
                // Writing to a string cannot fail.
                let _written = write!(text, "{comma}{byte}");
            }
            text + ">>"
        }
    }
}

/// Checks that the argument `key`, which specifies a name, is a string.
pub(crate) fn check_name_argument(
    arguments: &FieldTable,
    key: &str,
    resource: &str,
) -> Result<(), AmqpError> {
    match arguments.inner().get(key) {
        None | Some(AMQPValue::LongString(_) | AMQPValue::ShortString(_)) => Ok(()),
        Some(other) => Err(amqp_error(
            ReplyCode::PreconditionFailed,
            format!("invalid type '{}' for arg '{key}' in {resource}", type_name(other)),
        )),
    }
}

/// Checks the arguments of a new exchange.
pub(crate) fn validate_exchange_arguments(
    vhost: &str,
    name: &str,
    arguments: &FieldTable,
) -> Result<(), AmqpError> {
    check_name_argument(arguments, ALTERNATE_EXCHANGE, &exchange_resource(vhost, name))
}

/// Checks the types and ranges of a queue's known arguments, in RabbitMQ's order.
///
/// # Errors
/// Returns a 406 error if a value is invalid: `invalid arg 'x-…' for queue 'q' in vhost '/': <reason>`. If
/// the dead-letter exchange is not a string, the text is `invalid type 'long' for arg
/// 'x-dead-letter-exchange' in queue 'q' in vhost '/'`.
pub fn validate_queue_arguments(vhost: &str, name: &str, arguments: &FieldTable) -> Result<(), AmqpError> {
    if arguments.inner().is_empty() {
        return Ok(());
    }
    let resource = queue_resource(vhost, name);
    check_name_argument(arguments, DEAD_LETTER_EXCHANGE, &resource)?;
    let refused = |text: String| amqp_error(ReplyCode::PreconditionFailed, text);
    let checked = || Argument::all_in(arguments).filter(|(row, _)| row.validation == Validation::OnApply);
    for (row, value) in checked() {
        check_argument(row, value, arguments)
            .map_err(|reason| refused(format!("invalid arg '{}' for {resource}: {reason}", row.name)))?;
    }
    for (row, value) in checked() {
        if let Value::Size(min, max, error) = row.value
            && integer(value).is_some_and(|size| !(min..=max).contains(&size))
        {
            return Err(refused(format!("{error} for {}", row.name)));
        }
    }
    Ok(())
}

/// Validates one of a declaration's arguments. The error is the reason as RabbitMQ prints it.
pub(crate) fn check_argument(
    row: &Argument,
    value: &AMQPValue,
    arguments: &FieldTable,
) -> Result<(), String> {
    check_value(row.value, value)?;
    if row.requires == Some(DEAD_LETTER_EXCHANGE) && !arguments.contains_key(DEAD_LETTER_EXCHANGE) {
        return Err("routing_key_but_no_dlx_defined".to_owned());
    }
    Ok(())
}

/// Validates a value. The error is the reason as RabbitMQ prints it, if RabbitMQ has such values.
pub(crate) fn check_value(expected: Value, value: &AMQPValue) -> Result<(), String> {
    let require = |is_valid: bool, reason: &str| if is_valid { Ok(()) } else { Err(reason.to_owned()) };
    match expected {
        Value::Integer(min, max) => check_range(value, min, max, "max_value_exceeded").map(drop),
        Value::Ttl(min) => check_range(value, min, EXPIRY_MAX_MS, "value_too_large").map(drop),
        // RabbitMQ checks the range of a size after all other arguments.
        Value::Size(..) => check_not_negative(value).map(drop),
        Value::Version => match check_not_negative(value)? {
            2 => Ok(()),
            other => Err(format!("\"unsupported queue version '{other}'\"")),
        },
        Value::Number(min, max) => match number(value) {
            Some(number) if (min..=max).contains(&number) => Ok(()),
            Some(_) | None => Err(format!("expected a number from {min} to {max}")),
        },
        Value::Rate => require(
            number(value).and_then(Rate::from_per_second).is_some(),
            "expected a number of deliveries per second, from 0.000001 to 1000000000",
        ),
        Value::Boolean if !matches!(value, AMQPValue::Boolean(_)) => Err(unacceptable_type_error(value)),
        Value::Boolean | Value::Anything => Ok(()),
        Value::Text => checked_string(value).map(drop),
        Value::NonEmptyText(reason) => require(!checked_string(value)?.is_empty(), reason),
        Value::OneOf(words, reason) => {
            let given = checked_string(value)?;
            require(words.iter().any(|word| word.as_bytes() == given), reason)
        }
        Value::Age => {
            let is_age = checked_string(value)?.split_last().is_some_and(|(unit, digits)| {
                b"YMDhms".contains(unit) && !digits.is_empty() && digits.iter().all(u8::is_ascii_digit)
            });
            require(is_age, "invalid_max_age")
        }
        Value::QueueType => match checked_string(value)? {
            b"classic" | b"quorum" | b"stream" | b"" | b"undefined" => Ok(()),
            other => Err(format!("\"unsupported queue type '{}'\"", String::from_utf8_lossy(other))),
        },
        Value::GroupBy => text(value).unwrap_or_default().parse::<GroupBy>().map(drop),
    }
}

/// Returns whether a value is valid in a policy, or for one of Warren's own arguments.
pub(crate) fn is_valid(expected: Value, value: &AMQPValue) -> bool {
    match expected {
        Value::Ttl(min) => is_valid(Value::Integer(min, i64::MAX), value),
        Value::Size(min, max, _) => is_valid(Value::Integer(min, max), value),
        Value::Text => text(value).is_some(),
        Value::OneOf(words, _) => text(value).is_some_and(|text| words.contains(&text)),
        _ => check_value(expected, value).is_ok(),
    }
}

/// Refuses values that early releases accepted, and that may therefore appear in logs.
pub(crate) fn check_stricter_rules(key: &str, value: &AMQPValue) -> Result<(), String> {
    match (key, bytes(value)) {
        ("x-max-age", Some(age)) if !age.iter().any(|digit| matches!(digit, b'1'..=b'9')) => {
            Err("invalid_max_age".to_owned())
        }
        ("x-queue-leader-locator", Some(b"min-masters")) => Err("invalid_queue_locator_arg".to_owned()),
        _ => Ok(()),
    }
}

pub(crate) fn checked_integer(value: &AMQPValue) -> Result<i64, String> {
    integer(value).ok_or_else(|| format!("\"expected integer, got {}\"", type_name(value)))
}

pub(crate) fn check_not_negative(value: &AMQPValue) -> Result<i64, String> {
    check_range(value, 0, i64::MAX, "")
}

fn check_range(value: &AMQPValue, min: i64, max: i64, too_large: &str) -> Result<i64, String> {
    let number = checked_integer(value)?;
    let reason = match number {
        _ if number > max => too_large,
        _ if number >= min => return Ok(number),
        ..0 => "value_negative",
        0 => "value_zero",
        1.. => "value_too_small",
    };
    Err(format!("{{{reason},{number}}}"))
}

fn unacceptable_type_error(value: &AMQPValue) -> String {
    format!("{{unacceptable_type,{}}}", type_name(value))
}

fn checked_string(value: &AMQPValue) -> Result<&[u8], String> {
    match value {
        AMQPValue::LongString(_) | AMQPValue::ShortString(_) => Ok(bytes(value).unwrap_or_default()),
        other => Err(unacceptable_type_error(other)),
    }
}

pub(crate) fn text(value: &AMQPValue) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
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
