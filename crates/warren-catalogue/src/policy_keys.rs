//! Validates policy keys, and merges user policies, operator policies and arguments, by the rules in
//! [`warren_types::queue_arguments`].

use warren_types::queue_arguments::{Merge, Origin, PolicyKey, QueueKind};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::arguments::{bytes, integer, is_valid, number, term};
use crate::names::amqp_error;
use crate::{deduplication, groups};

/// Validates a policy's definition.
///
/// # Errors
/// Returns a 406 error (`Validation failed`, followed by the reason) if the definition is empty, or has an
/// unsupported key or an invalid value.
pub(crate) fn check_definition(
    definition: &FieldTable,
    is_allowed: impl Fn(&PolicyKey) -> bool,
) -> Result<(), AmqpError> {
    let failed = |reason: String| Err(validation_error(&reason));
    if definition.inner().is_empty() {
        return failed("no policy provided".to_owned());
    }
    for (name, value) in definition.inner() {
        let Some((row, key)) = PolicyKey::named(name.as_str()).filter(|(_, key)| is_allowed(key)) else {
            return failed(format!(
                "[{{<<\"{name}\">>,{}}}] are not recognised policy settings",
                term(value)
            ));
        };
        if row.origin == Origin::Warren
            && let Err(cause) = groups::arguments::check(row, value)
        {
            return failed(format!("{} is not a valid value for {name}: {cause}", term(value)));
        }
        if !is_valid(key.stored, value) {
            return Err(invalid_value_error(key, value));
        }
    }
    let number = |name: &str| definition.inner().get(name).and_then(integer);
    let retries = definition.inner().get("delayed-retry-type").and_then(bytes);
    let (min, max) = (number("delayed-retry-min"), number("delayed-retry-max"));
    if retries.is_some_and(|retries| retries != b"disabled") && min.is_none() {
        return failed("delayed-retry-type needs delayed-retry-min".to_owned());
    }
    if min.zip(max).is_some_and(|(min, max)| max < min) {
        return failed("delayed-retry-max is smaller than delayed-retry-min".to_owned());
    }
    groups::conflicts::contradiction(definition).map_or(Ok(()), failed)
}

fn invalid_value_error(key: &PolicyKey, value: &AMQPValue) -> AmqpError {
    validation_error(&format!("{} is not a valid {}", term(value), key.label))
}

/// Builds the error for a policy that is refused.
pub(crate) fn validation_error(reason: &str) -> AmqpError {
    amqp_error(ReplyCode::PreconditionFailed, format!("Validation failed\n\n{reason}\n"))
}

/// Merges a user policy with an operator policy.
pub(crate) fn merge(user: Option<&FieldTable>, operator: Option<&FieldTable>) -> FieldTable {
    let mut merged = user.cloned().unwrap_or_default();
    for (name, value) in operator.into_iter().flat_map(FieldTable::inner) {
        let rule = PolicyKey::named(name.as_str()).and_then(|(_, key)| key.operator).unwrap_or(Merge::First);
        let value = match merged.inner().get(name) {
            Some(users) => pick(rule, value, users).clone(),
            None => value.clone(),
        };
        merged.insert(name.clone(), value);
    }
    merged
}

/// A queue's arguments merged with those keys of a policy that its type supports.
pub(crate) fn with_policy(arguments: &FieldTable, policy: &FieldTable, kind: QueueKind) -> FieldTable {
    let mut effective = arguments.clone();
    for (name, value) in policy.inner() {
        let supported = PolicyKey::named(name.as_str()).filter(|(row, _)| row.kinds.contains(&kind));
        let Some((row, key)) = supported else { continue };
        let value = match arguments.inner().get(row.name) {
            Some(declared) => pick(key.merge_on(kind), declared, value).clone(),
            None => value.clone(),
        };
        effective.insert(row.name.into(), value);
    }
    // Only the plugin's policy key can have enabled deduplication here, so the plugin's scope applies.
    if deduplication::is_enabled(&effective) && !deduplication::is_enabled(arguments) {
        deduplication::default_to_queue_scope(&mut effective);
    }
    effective
}

fn pick<'a>(rule: Merge, first: &'a AMQPValue, second: &'a AMQPValue) -> &'a AMQPValue {
    // Values that are not numbers cannot be compared, so the first wins unless the rule picks the
    // second.
    let integers = integer(first).zip(integer(second));
    let takes_first = match rule {
        Merge::First => true,
        Merge::Second => false,
        Merge::Min => integers.is_none_or(|(one, other)| one <= other),
        Merge::Max => integers.is_none_or(|(one, other)| one >= other),
        Merge::MinOrNone => {
            integers.is_none_or(|(one, other)| if one < 0 || other < 0 { one >= other } else { one <= other })
        }
        Merge::MinOrZero => integers.is_none_or(|(one, other)| other == 0 || (one != 0 && one <= other)),
        Merge::MinFraction => {
            let numbers = number(first).zip(number(second));
            numbers.is_none_or(|(one, other)| one <= other)
        }
    };
    if takes_first { first } else { second }
}
