//! Policy keys: their valid values, the queue types that support them, and how user policies,
//! operator policies and arguments are merged.

use warren_proto::catalogue::{ApplyTo, PolicyRecord};
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::arguments::{
    ALTERNATE_EXCHANGE, CACHE_SIZE_MAX, DEAD_LETTER_STRATEGIES, DELAYED_RETRY_TYPES, LEADER_LOCATORS,
    OVERFLOW_MODES, bytes, check_max_age, integer, term,
};
use crate::deduplication::{self, SCOPES};
use crate::groups;
use crate::groups::arguments::{LINEAR_RETRY_ARGUMENTS, first_policy_key, policy_key};
use crate::names::amqp_error;

/// The valid values of a key.
#[derive(Clone, Copy)]
enum Check {
    Integer(i64, i64),
    Text,
    Boolean,
    Anything,
    OneOf(&'static [&'static str]),
    Age,
    /// The values of the argument of the same name in [`groups::arguments`].
    Groups,
}

/// The precedence rule for a key that is set in two places.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// The first value wins: an operator policy over a user policy, or an argument over a policy.
    First,
    /// The second value wins.
    Second,
    Min,
    Max,
    /// The smaller value wins. A negative value means no limit, and loses to any limit.
    MinOrNone,
    /// The smaller value wins. 0 means no limit, and loses to any limit.
    MinOrZero,
    /// The smaller value wins. The values may be fractions.
    MinFraction,
}

struct Key {
    name: &'static str,
    /// The key's name in error texts.
    description: &'static str,
    check: Check,
    /// The initials of the queue types that support the key: `c`, `q` and `s`.
    types: &'static str,
    /// How an operator policy's value is merged with a user policy's; `None` if operator policies
    /// may not set the key.
    operator: Option<Rule>,
    /// How an argument is merged with a policy's value.
    argument: Rule,
}

const MAX: i64 = i64::MAX;

const fn key(
    name: &'static str,
    description: &'static str,
    check: Check,
    types: &'static str,
    operator: Option<Rule>,
    argument: Rule,
) -> Key {
    Key { name, description, check, types, operator, argument }
}

const KEYS: &[Key] = {
    use Check::{Age, Anything, Boolean, Groups, Integer, OneOf, Text};
    use Rule::{First, Max, Min, MinFraction, MinOrNone, MinOrZero, Second};
    &[
        key("message-ttl", "message TTL", Integer(0, MAX), "cq", Some(Min), Min),
        key("expires", "queue expiry", Integer(1, MAX), "cq", Some(Min), Min),
        key("max-length", "maximum length", Integer(0, MAX), "cq", Some(Min), Min),
        key("max-length-bytes", "maximum length in bytes", Integer(0, MAX), "cqs", Some(Min), Min),
        key("overflow", "overflow value", OneOf(OVERFLOW_MODES), "cq", Some(First), First),
        key("dead-letter-exchange", "dead letter exchange name", Text, "cq", None, First),
        key("dead-letter-routing-key", "dead letter routing key", Text, "cq", None, First),
        key("dead-letter-strategy", "dead letter strategy", OneOf(DEAD_LETTER_STRATEGIES), "q", None, First),
        key("delivery-limit", "delivery limit", Integer(i64::MIN, MAX), "q", Some(MinOrNone), MinOrNone),
        key("delayed-retry-type", "delayed retry type", OneOf(DELAYED_RETRY_TYPES), "q", Some(First), Second),
        key("delayed-retry-min", "delayed retry minimum", Integer(0, MAX), "q", Some(Max), Min),
        key("delayed-retry-max", "delayed retry maximum", Integer(0, MAX), "q", Some(Min), Min),
        key("delayed-retry-multiplier", "delayed retry multiplier", Groups, "cq", Some(First), MinFraction),
        key("delayed-retry-jitter", "delayed retry jitter", Groups, "cq", Some(First), MinFraction),
        key("group-by", "group key source", Groups, "cq", None, First),
        key("group-concurrency", "group concurrency", Groups, "cq", Some(MinOrZero), MinOrZero),
        key("group-rate", "group rate", Groups, "cq", Some(MinFraction), MinFraction),
        key("group-max-length", "maximum group length", Groups, "cq", Some(Min), Min),
        key("group-on-failure", "group failure mode", Groups, "cq", None, First),
        key("delivery-rate", "delivery rate", Groups, "cq", Some(MinFraction), MinFraction),
        key("message-keys", "message keys flag", Groups, "cq", None, First),
        // Since 4.3, RabbitMQ supports this key only for quorum queues. Warren keeps it for classic
        // queues.
        key("consumer-timeout", "consumer timeout", Integer(0, MAX), "cq", None, Min),
        key(
            "consumer-disconnected-timeout",
            "consumer disconnected timeout",
            Integer(0, MAX),
            "q",
            None,
            Min,
        ),
        key("target-group-size", "target group size", Integer(1, MAX), "q", Some(Max), Second),
        key(
            "queue-leader-locator",
            "queue leader locator value",
            OneOf(LEADER_LOCATORS),
            "cqs",
            None,
            Second,
        ),
        key("initial-cluster-size", "cluster size", Integer(0, MAX), "s", None, Second),
        key("max-age", "max age", Age, "s", None, Second),
        key("stream-max-segment-size-bytes", "segment size", Integer(0, 3_000_000_000), "s", None, Second),
        key(
            "stream-filter-size-bytes",
            "filter size. Valid range is 16-255",
            Integer(16, 255),
            "s",
            None,
            Second,
        ),
        key("queue-version", "queue version", Integer(1, 2), "c", Some(First), First),
        key("queue-mode", "queue mode", OneOf(&["default", "lazy"]), "c", None, First),
        key("max-in-memory-length", "maximum length in memory", Integer(0, MAX), "q", Some(Min), Min),
        key("max-in-memory-bytes", "maximum length in memory in bytes", Integer(0, MAX), "q", Some(Min), Min),
        key("deduplication-scope", "deduplication scope", OneOf(SCOPES), "cq", None, First),
        // The keys of RabbitMQ's deduplication plugin, which are spelled like their arguments.
        key(deduplication::ENABLE_ARGUMENT, "boolean", Boolean, "cq", None, Second),
        key("x-cache-size", "cache size", Integer(1, CACHE_SIZE_MAX), "cq", None, First),
        key("x-cache-ttl", "cache TTL", Integer(1, MAX), "cq", None, First),
        key("x-cache-persistence", "cache persistence", OneOf(&["disk", "memory"]), "", None, First),
        // Keys for federation, and for RabbitMQ 3's mirroring. They do not affect queue settings.
        // Mirroring keys are accepted so that old definitions can be imported; every queue is
        // replicated anyway.
        key("federation-upstream", "upstream", Text, "", None, First),
        key("federation-upstream-set", "upstream set", Text, "", None, First),
        key("federation-upstream-pattern", "upstream pattern", Text, "", None, First),
        key("queue-master-locator", "queue leader locator value", Text, "", None, First),
        key("ha-mode", "mirroring mode", OneOf(&["all", "exactly", "nodes"]), "", None, First),
        key("ha-params", "mirroring parameter", Anything, "", None, First),
        key("ha-sync-mode", "synchronisation mode", OneOf(&["manual", "automatic"]), "", None, First),
        key("ha-sync-batch-size", "synchronisation batch size", Integer(1, MAX), "", None, First),
        key("ha-promote-on-shutdown", "promotion", OneOf(&["always", "when-synced"]), "", None, First),
        key("ha-promote-on-failure", "promotion", OneOf(&["always", "when-synced"]), "", None, First),
        key(ALTERNATE_EXCHANGE, "alternate exchange name", Text, "", None, First),
    ]
};

fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// Returns the first key of the definition that requires [`crate::DEDUPLICATION_POLICIES_FORMAT`], if there
/// is one.
pub(crate) fn deduplication_key(definition: &FieldTable) -> Option<&'static str> {
    [
        "deduplication-scope",
        deduplication::ENABLE_ARGUMENT,
        "x-cache-size",
        "x-cache-ttl",
        "x-cache-persistence",
    ]
    .into_iter()
    .find(|key| definition.contains_key(key))
}

/// Validates a policy's definition.
///
/// # Errors
/// Returns a 406 error (`Validation failed`, followed by the reason) if the definition is empty, or has an
/// unsupported key or an invalid value.
pub(crate) fn check_definition(definition: &FieldTable, operator: bool) -> Result<(), AmqpError> {
    let failed = |reason: String| Err(validation_error(&reason));
    if definition.inner().is_empty() {
        return failed("no policy provided".to_owned());
    }
    for (name, value) in definition.inner() {
        let key = find(name.as_str()).filter(|key| !operator || key.operator.is_some());
        let Some(key) = key else {
            return failed(format!(
                "[{{<<\"{name}\">>,{}}}] are not recognised policy settings",
                term(value)
            ));
        };
        let text = || bytes(value).and_then(|bytes| std::str::from_utf8(bytes).ok());
        let valid = match key.check {
            Check::Integer(min, max) => integer(value).is_some_and(|value| (min..=max).contains(&value)),
            Check::Text => text().is_some(),
            Check::Boolean => matches!(value, AMQPValue::Boolean(_)),
            Check::Anything => true,
            Check::OneOf(words) => text().is_some_and(|text| words.contains(&text)),
            Check::Age => check_max_age(value, definition).is_ok(),
            Check::Groups => match groups::arguments::check(&format!("x-{name}"), value) {
                Ok(()) => true,
                Err(cause) => {
                    return failed(format!("{} is not a valid value for {name}: {cause}", term(value)));
                }
            },
        };
        if !valid {
            return failed(format!("{} is not a valid {}", term(value), key.description));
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

/// Builds the error for a policy that is refused.
pub(crate) fn validation_error(reason: &str) -> AmqpError {
    amqp_error(ReplyCode::PreconditionFailed, format!("Validation failed\n\n{reason}\n"))
}

/// Returns the first key of a policy that a queue type does not support. Such a policy does not apply to the queue.
pub(crate) fn unsupported_key(policy: &PolicyRecord, queue_type: &str) -> Option<&'static str> {
    // Keys for exchanges are ignored for queues.
    let keys = policy.definition.inner().keys().filter_map(|name| find(name.as_str()));
    let mut keys = keys.filter(|key| !key.types.is_empty());
    let is_supported = |key: &Key| {
        queue_type.chars().next().is_some_and(|letter| key.types.contains(letter))
            || (queue_type == "classic" && is_linear_retry_key(key.name) && retries_on_classic_queues(policy))
    };
    keys.find(|key| !is_supported(key)).map(|key| key.name)
}

/// Returns whether `name` is one of RabbitMQ's keys for delayed retries.
pub(crate) fn is_linear_retry_key(name: &str) -> bool {
    LINEAR_RETRY_ARGUMENTS.iter().any(|argument| policy_key(argument) == name)
}

/// In RabbitMQ and in earlier releases, a policy with delayed retries skips classic queues. It must keep skipping
/// them, unless it shows that it is meant for them.
fn retries_on_classic_queues(policy: &PolicyRecord) -> bool {
    policy.apply_to == ApplyTo::ClassicQueues || first_policy_key(&policy.definition).is_some()
}

/// Merges a user policy with an operator policy.
pub(crate) fn merge(user: Option<&FieldTable>, operator: Option<&FieldTable>) -> FieldTable {
    let mut merged = user.cloned().unwrap_or_default();
    for (name, value) in operator.into_iter().flat_map(FieldTable::inner) {
        let rule = find(name.as_str()).and_then(|key| key.operator).unwrap_or(Rule::First);
        let value = match merged.inner().get(name) {
            Some(users) => pick(rule, value, users).clone(),
            None => value.clone(),
        };
        merged.insert(name.clone(), value);
    }
    merged
}

/// A queue's arguments merged with a policy.
pub(crate) fn with_policy(arguments: &FieldTable, policy: &FieldTable, queue_type: &str) -> FieldTable {
    let mut effective = arguments.clone();
    for (name, value) in policy.inner() {
        let Some(key) = find(name.as_str()).filter(|key| !key.types.is_empty()) else { continue };
        let argument = format!("x-{}", key.name.trim_start_matches("x-"));
        let rule = match (key.name, queue_type) {
            ("overflow", "quorum") | ("max-length-bytes", "stream") => Rule::Second,
            _ => key.argument,
        };
        let value = match arguments.inner().get(argument.as_str()) {
            Some(declared) => pick(rule, declared, value).clone(),
            None => value.clone(),
        };
        effective.insert(argument.into(), value);
    }
    // Only the plugin's policy key can have enabled deduplication here, so the plugin's scope applies.
    if deduplication::is_enabled(&effective) && !deduplication::is_enabled(arguments) {
        deduplication::default_to_queue_scope(&mut effective);
    }
    effective
}

fn pick<'a>(rule: Rule, first: &'a AMQPValue, second: &'a AMQPValue) -> &'a AMQPValue {
    // Values that are not numbers cannot be compared, so the first wins unless the rule picks the
    // second.
    let integers = integer(first).zip(integer(second));
    let takes_first = match rule {
        Rule::First => true,
        Rule::Second => false,
        Rule::Min => integers.is_none_or(|(one, other)| one <= other),
        Rule::Max => integers.is_none_or(|(one, other)| one >= other),
        Rule::MinOrNone => {
            integers.is_none_or(|(one, other)| if one < 0 || other < 0 { one >= other } else { one <= other })
        }
        Rule::MinOrZero => integers.is_none_or(|(one, other)| other == 0 || (one != 0 && one <= other)),
        Rule::MinFraction => {
            let numbers = groups::arguments::number(first).zip(groups::arguments::number(second));
            numbers.is_none_or(|(one, other)| one <= other)
        }
    };
    if takes_first { first } else { second }
}
