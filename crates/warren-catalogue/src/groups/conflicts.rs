//! Finds settings that cannot be combined, in a declaration, in a policy, or between the two.

use std::borrow::Cow;

use warren_types::{AMQPValue, FieldTable};

use super::arguments::{
    ARGUMENTS, GROUP_BY, GROUP_OPTIONS, JITTER, MESSAGE_KEYS, MULTIPLIER, check, first_policy_key,
    has_message_keys, policy_key,
};
use crate::arguments::{integer, is_stream, queue_type, without};
use crate::deduplication;
use crate::policy_keys::with_policy;

const MAX_PRIORITY: &str = "x-max-priority";
const RETRY_MIN: &str = "x-delayed-retry-min";
const RETRY_MAX: &str = "x-delayed-retry-max";

/// Returns the first argument for which a new queue is refused, with the cause.
pub(crate) fn refused_argument(arguments: &FieldTable) -> Option<(&'static str, String)> {
    let first_of = |keys: &[&'static str]| keys.iter().copied().find(|key| arguments.contains_key(key));
    if let Some(unusable) = unusable_arguments(arguments).next() {
        return Some(unusable);
    }
    if let Some(key) = first_of(GROUP_OPTIONS).filter(|_| !arguments.contains_key(GROUP_BY)) {
        return Some((key, format!("it requires {GROUP_BY}")));
    }
    let key = first_of(&[MULTIPLIER, JITTER])?;
    let number = |key: &str| arguments.inner().get(key).and_then(integer);
    match (number(RETRY_MIN), number(RETRY_MAX)) {
        (None | Some(..=0), _) => Some((key, format!("it requires an {RETRY_MIN} of at least 1"))),
        (Some(min), Some(max)) if max < min => Some((RETRY_MAX, format!("it is smaller than {RETRY_MIN}"))),
        (Some(_), _) => None,
    }
}

/// Returns the reason why a policy's keys contradict each other, on whichever queue.
pub(crate) fn contradiction(definition: &FieldTable) -> Option<String> {
    let get = |argument| definition.inner().get(policy_key(argument));
    if get(MESSAGE_KEYS) == Some(&AMQPValue::Boolean(true)) && deduplication::is_enabled(definition) {
        return Some(format!("message-keys cannot be combined with {}", deduplication::ENABLE_ARGUMENT));
    }
    let backoff = [MULTIPLIER, JITTER].into_iter().find(|argument| get(argument).is_some())?;
    let has_minimum = get(RETRY_MIN).and_then(integer).is_some_and(|min| min > 0);
    (!has_minimum).then(|| format!("{} requires a delayed-retry-min of at least 1", policy_key(backoff)))
}

/// Returns the arguments that cannot take effect, each with the cause. A stored queue has such arguments only if an
/// older release declared it, which accepted any value.
pub(crate) fn unusable_arguments(arguments: &FieldTable) -> impl Iterator<Item = (&'static str, String)> {
    ARGUMENTS.iter().filter_map(|key| {
        let cause = match check(key, arguments.inner().get(*key)?) {
            _ if is_stream(arguments) => "streams do not support it".to_owned(),
            Err(cause) => cause,
            Ok(()) => format!("it cannot be combined with {}", rival(key, arguments)?),
        };
        Some((*key, cause))
    })
}

/// Returns a queue's arguments without those of [`unusable_arguments`].
pub(crate) fn usable_arguments(arguments: &FieldTable) -> Cow<'_, FieldTable> {
    let unusable: Vec<&str> = unusable_arguments(arguments).map(|(key, _)| key).collect();
    if unusable.is_empty() { Cow::Borrowed(arguments) } else { Cow::Owned(without(&unusable, arguments)) }
}

/// Returns the reason why a user policy conflicts with a queue's arguments.
pub(crate) fn with_arguments(definition: &FieldTable, arguments: &FieldTable) -> Option<String> {
    if first_policy_key(definition).is_none() && !deduplication::is_enabled(definition) {
        return None;
    }
    let merged = with_policy(&usable_arguments(arguments), definition, queue_type(arguments));
    for key in [GROUP_BY, MESSAGE_KEYS] {
        if let Some(rival) = rival(key, &merged) {
            return Some(format!("{} cannot be combined with {rival}", policy_key(key)));
        }
    }
    let option = GROUP_OPTIONS.iter().map(|key| policy_key(key)).find(|key| definition.contains_key(key))?;
    (!merged.contains_key(GROUP_BY))
        .then(|| format!("{option} requires group-by, which neither the policy nor the queue sets"))
}

/// Returns the argument that cannot be combined with `key`, if both are in use.
fn rival(key: &str, arguments: &FieldTable) -> Option<&'static str> {
    match key {
        GROUP_BY if arguments.contains_key(GROUP_BY) && arguments.contains_key(MAX_PRIORITY) => {
            Some(MAX_PRIORITY)
        }
        MESSAGE_KEYS if has_message_keys(arguments) && deduplication::is_enabled(arguments) => {
            Some(deduplication::ENABLE_ARGUMENT)
        }
        _ => None,
    }
}
