//! Finds settings that cannot be combined, in a declaration, in a policy, or between the two.

use std::borrow::Cow;

use warren_types::queue_arguments::{ARGUMENTS, Argument, QueueKind, Value};
use warren_types::{AMQPValue, FieldTable};

use super::arguments::{check, extensions, has_extension_key, policy_key};
use crate::arguments::{integer, without};
use crate::policy_keys::with_policy;

const RETRY_MIN: &str = "x-delayed-retry-min";
const RETRY_MAX: &str = "x-delayed-retry-max";

/// Returns the first argument for which a new queue is refused, with the cause.
pub(crate) fn refused_argument(arguments: &FieldTable) -> Option<(&'static str, String)> {
    if let Some(unusable) = unusable_arguments(arguments).next() {
        return Some(unusable);
    }
    if let Some(key) = backoff_without_minimum(arguments) {
        return Some((key, format!("it requires an {RETRY_MIN} of at least 1")));
    }
    if let Some((key, required)) = missing_requirements(arguments).next() {
        return Some((key, format!("it requires {required}")));
    }
    backoff(arguments)?;
    let number = |key: &str| arguments.inner().get(key).and_then(integer);
    (number(RETRY_MAX)? < number(RETRY_MIN)?).then(|| (RETRY_MAX, format!("it is smaller than {RETRY_MIN}")))
}

/// Returns the reason why a policy's keys contradict each other, on whichever queue.
pub(crate) fn contradiction(definition: &FieldTable) -> Option<String> {
    QueueKind::ALL.into_iter().find_map(|kind| {
        let arguments = with_policy(&FieldTable::default(), definition, kind);
        rivalry(&arguments).or_else(|| {
            let key = policy_key(backoff_without_minimum(&arguments)?);
            Some(format!("{key} requires a delayed-retry-min of at least 1"))
        })
    })
}

/// Returns the arguments that cannot take effect, each with the cause. A stored queue has such arguments only if an
/// older release declared it, which accepted any value.
pub(crate) fn unusable_arguments(arguments: &FieldTable) -> impl Iterator<Item = (&'static str, String)> {
    extensions(arguments).filter_map(|(row, value)| {
        let cause = match (QueueKind::of(arguments), check(row, value)) {
            (kind @ QueueKind::Stream, _) if row.is_refused_by(kind) => {
                "streams do not support it".to_owned()
            }
            (kind, _) if row.is_refused_by(kind) => format!("{} queues do not support it", kind.as_str()),
            (_, Err(cause)) => cause,
            (_, Ok(())) => format!("it cannot be combined with {}", rival(row, arguments)?),
        };
        Some((row.name, cause))
    })
}

/// Returns a queue's arguments without those of [`unusable_arguments`].
pub(crate) fn usable_arguments(arguments: &FieldTable) -> Cow<'_, FieldTable> {
    let unusable: Vec<&str> = unusable_arguments(arguments).map(|(key, _)| key).collect();
    if unusable.is_empty() { Cow::Borrowed(arguments) } else { Cow::Owned(without(&unusable, arguments)) }
}

/// Returns the reason why a user policy conflicts with a queue's arguments.
pub(crate) fn with_arguments(definition: &FieldTable, arguments: &FieldTable) -> Option<String> {
    let merged = with_policy(&usable_arguments(arguments), definition, QueueKind::of(arguments));
    rivalry(&merged).or_else(|| {
        let mut missing =
            missing_requirements(&merged).map(|(key, other)| (policy_key(key), policy_key(other)));
        let (key, required) = missing.find(|(key, _)| definition.contains_key(key))?;
        Some(format!("{key} requires {required}, which neither the policy nor the queue sets"))
    })
}

/// Returns whether [`with_arguments`] can find a conflict for a policy on any queue.
pub(crate) fn may_conflict(definition: &FieldTable) -> bool {
    let mut rivals = ARGUMENTS.iter().filter_map(|row| row.conflicts_with);
    has_extension_key(definition) || rivals.any(|rival| definition.contains_key(policy_key(rival)))
}

/// Returns each argument that lacks the argument it requires, with that argument.
fn missing_requirements(arguments: &FieldTable) -> impl Iterator<Item = (&'static str, &'static str)> {
    let required = extensions(arguments).filter_map(|(row, _)| Some((row.name, row.requires?)));
    required.filter(|(_, required)| !arguments.contains_key(required))
}

/// Returns the first argument for exponential backoff.
fn backoff(arguments: &FieldTable) -> Option<&'static str> {
    extensions(arguments).find(|(row, _)| row.requires == Some(RETRY_MIN)).map(|(row, _)| row.name)
}

fn backoff_without_minimum(arguments: &FieldTable) -> Option<&'static str> {
    backoff(arguments)
        .filter(|_| arguments.inner().get(RETRY_MIN).and_then(integer).is_none_or(|min| min < 1))
}

fn rivalry(arguments: &FieldTable) -> Option<String> {
    extensions(arguments).find_map(|(row, _)| {
        rival(row, arguments).map(|rival| format!("{} cannot be combined with {rival}", policy_key(row.name)))
    })
}

/// Returns the argument that cannot be combined with `row`, if both are in use.
fn rival(row: &Argument, arguments: &FieldTable) -> Option<&'static str> {
    let is_used = |row: &Argument| {
        let value = arguments.inner().get(row.name);
        value.is_some_and(|value| row.value != Value::Boolean || *value == AMQPValue::Boolean(true))
    };
    let rival = Argument::named(row.conflicts_with?)?;
    (is_used(row) && is_used(rival)).then_some(rival.name)
}
