//! Lists a queue's effective settings under the names that operators know.
//!
//! The values come from the [`QueueSettings`] that the leader acts on, not from the arguments and policies. They
//! therefore include defaults, and omit whatever has no effect.

use std::collections::BTreeMap;

use warren_types::queue_arguments::{ARGUMENTS, Argument, Origin, QueueKind};
use warren_types::{
    AMQPValue, Deduplication, DeduplicationScope, DelayedRetry, FieldTable, Overflow, QueueSettings,
    QueueSpec, RetryScope,
};

use crate::arguments::{format_value, integer};
use crate::policy::EffectivePolicy;
use crate::state::Catalogue;

pub(crate) const FEDERATION_KEYS: [&str; 3] =
    ["federation-upstream", "federation-upstream-set", "federation-upstream-pattern"];

/// The defaults that come from a node's configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeDefaults {
    /// The consumer timeout of quorum queues, in milliseconds; 0 for none.
    pub quorum_consumer_timeout_ms: u64,
}

impl NodeDefaults {
    /// Returns the consumer timeout of a queue with these effective arguments, or 0 if it has none. As in RabbitMQ
    /// 4.3, a classic queue has no timeout unless an argument or a policy sets one.
    #[must_use]
    pub fn consumer_timeout_ms(self, effective: &FieldTable) -> u64 {
        let own =
            effective.inner().get("x-consumer-timeout").and_then(integer).and_then(|ms| ms.try_into().ok());
        match QueueKind::of(effective) {
            // An unacknowledged stream delivery does not withhold the message from other consumers.
            QueueKind::Stream => 0,
            QueueKind::Classic => own.unwrap_or_default(),
            QueueKind::Quorum => own.unwrap_or(self.quorum_consumer_timeout_ms),
        }
    }
}

/// The value of an effective setting. Equal values have the same effect, however they were written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SettingValue {
    /// A count, a size or a duration.
    Integer(i64),
    /// A rate or a factor, in millionths.
    Millionths(u64),
    /// A name or a keyword.
    Text(String),
    /// A flag that is set. One that is not set is omitted.
    Enabled,
}

impl SettingValue {
    /// Returns the value as an operator would write it in a policy.
    #[must_use]
    pub fn to_amqp(&self) -> AMQPValue {
        match self {
            Self::Integer(number) => AMQPValue::LongLongInt(*number),
            Self::Millionths(number) if number.is_multiple_of(1_000_000) => {
                count(number / 1_000_000).to_amqp()
            }
            Self::Millionths(number) => AMQPValue::Double(*number as f64 / 1e6),
            Self::Text(text) => AMQPValue::LongString(text.as_str().into()),
            Self::Enabled => AMQPValue::Boolean(true),
        }
    }
}

/// Everything that is in effect for one queue.
pub(crate) struct InEffect<'a> {
    pub(crate) policy: EffectivePolicy<'a>,
    pub(crate) arguments: FieldTable,
    pub(crate) settings: QueueSettings,
    /// The settings by [`setting_name`].
    pub(crate) values: BTreeMap<&'static str, SettingValue>,
}

impl InEffect<'_> {
    /// Returns the name of the user policy or the operator policy that applies.
    pub(crate) fn policy_name(&self, operator: bool) -> Option<&str> {
        if operator { self.policy.operator_policy } else { self.policy.policy }
    }
}

impl Catalogue {
    pub(crate) fn in_effect(&self, queue: &QueueSpec, defaults: NodeDefaults) -> InEffect<'_> {
        let (policy, arguments) = (self.queue_policy(queue), self.effective_arguments(queue));
        let settings = self.settings_from(queue, &arguments);
        let timeout = Some(defaults.consumer_timeout_ms(&arguments)).filter(|ms| *ms > 0);
        let mut values = describe(&settings);
        values.push(("consumer-timeout", timeout.map(count)));
        for row in ARGUMENTS.iter().filter(|row| row.sets_replicas()) {
            let table = if row.origin == Origin::PolicyOnly { &policy.definition } else { &arguments };
            values.push((
                setting_name(row),
                table.inner().get(row.name).and_then(integer).map(SettingValue::Integer),
            ));
        }
        for key in FEDERATION_KEYS {
            let value = policy.definition.inner().get(key);
            values.push((key, value.map(|value| SettingValue::Text(format_value(value)))));
        }
        let values = values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        InEffect { policy, arguments, settings, values }
    }
}

/// Returns the name of a row's setting: its policy key, or else the argument without `x-`.
pub(crate) fn setting_name(row: &Argument) -> &'static str {
    row.policy.map_or_else(|| row.name.trim_start_matches("x-"), |key| key.name)
}

type Values = Vec<(&'static str, Option<SettingValue>)>;

fn describe(settings: &QueueSettings) -> Values {
    // A new field does not compile until it is described here.
    let QueueSettings {
        message_ttl_ms,
        expires_ms,
        max_length,
        max_length_bytes,
        overflow,
        dead_letter_exchange,
        dead_letter_routing_key,
        keeps_dead_letters,
        retries_dead_letters,
        delivery_limit,
        delayed_retry,
        max_priority,
        is_quorum,
        deduplication,
        stream,
        single_active_consumer,
        grouping,
        delivery_rate,
        has_message_keys,
        history,
        parked_limits,
        // These follow from the queue's type, its name and its migration.
        active_by_priority: _,
        is_mqtt_subscription: _,
        awaits_backlog: _,
        is_linked: _,
        holds_records: _,
        conversions: _,
        parks: _,
        supports_early_delivery: _,
    } = settings;
    let kind = match (stream, is_quorum) {
        (Some(_), _) => QueueKind::Stream,
        (None, true) => QueueKind::Quorum,
        (None, false) => QueueKind::Classic,
    };
    let overflow = match overflow {
        Overflow::DropHead => "drop-head",
        Overflow::RejectPublish => "reject-publish",
        Overflow::RejectPublishDeadLetter => "reject-publish-dlx",
    };
    let strategy = match *keeps_dead_letters || *retries_dead_letters {
        true => Some("at-least-once"),
        false => (*is_quorum && dead_letter_exchange.is_some()).then_some("at-most-once"),
    };
    let mut values = vec![
        ("queue-type", Some(text(kind.as_str()))),
        ("message-ttl", message_ttl_ms.map(count)),
        ("expires", expires_ms.map(count)),
        ("max-length", max_length.map(count)),
        ("max-length-bytes", max_length_bytes.map(count)),
        ("overflow", stream.is_none().then(|| text(overflow))),
        ("dead-letter-exchange", dead_letter_exchange.as_deref().map(text)),
        ("dead-letter-routing-key", dead_letter_routing_key.as_deref().map(text)),
        ("dead-letter-strategy", strategy.map(text)),
        ("delivery-limit", delivery_limit.map(count).or(is_quorum.then_some(SettingValue::Integer(-1)))),
        ("max-priority", max_priority.map(u64::from).map(count)),
        ("max-age", stream.as_ref().and_then(|stream| stream.max_age_ms).map(age)),
        ("single-active-consumer", single_active_consumer.then_some(SettingValue::Enabled)),
        ("delivery-rate", delivery_rate.map(|rate| SettingValue::Millionths(rate.0.get()))),
        ("message-keys", has_message_keys.then_some(SettingValue::Enabled)),
        ("history-ttl", history.map(|limits| count(limits.ttl_ms))),
        ("history-max-bytes", history.map(|limits| count(limits.max_bytes))),
        ("parked-ttl", parked_limits.ttl_ms.map(count)),
        ("parked-max-bytes", parked_limits.max_bytes.map(count)),
    ];
    if let Some(grouping) = grouping {
        values.extend([
            ("group-by", Some(SettingValue::Text(grouping.by.to_string()))),
            ("group-concurrency", Some(count(grouping.limits.concurrency.into()))),
            ("group-rate", grouping.limits.rate.map(|rate| SettingValue::Millionths(rate.0.get()))),
            ("group-max-length", grouping.limits.max_length.map(count)),
            ("group-on-failure", Some(text(if grouping.holds_on_failure { "hold" } else { "continue" }))),
        ]);
    }
    values.extend(delayed_retry.iter().flat_map(describe_retries));
    values.extend(deduplication.iter().flat_map(describe_deduplication));
    values
}

fn describe_retries(retry: &DelayedRetry) -> Values {
    let scope = match retry.scope {
        RetryScope::All => "all",
        RetryScope::Failed => "failed",
        RetryScope::Returned => "returned",
    };
    let fraction = |permille: u32| SettingValue::Millionths(u64::from(permille) * 1000);
    vec![
        ("delayed-retry-type", Some(text(scope))),
        ("delayed-retry-min", Some(count(retry.min_ms))),
        ("delayed-retry-max", Some(count(retry.max_ms))),
        ("delayed-retry-multiplier", retry.multiplier_permille.map(fraction)),
        ("delayed-retry-jitter", (retry.jitter_permille > 0).then(|| fraction(retry.jitter_permille))),
    ]
}

fn describe_deduplication(deduplication: &Deduplication) -> Values {
    let scope = match deduplication.scope {
        DeduplicationScope::Window => "window",
        DeduplicationScope::Queue => "queue",
    };
    vec![
        ("x-message-deduplication", Some(SettingValue::Enabled)),
        ("deduplication-scope", Some(text(scope))),
        ("deduplication-header", Some(text(&deduplication.header))),
        ("x-cache-size", Some(count(deduplication.size))),
        ("x-cache-ttl", deduplication.ttl_ms.map(count)),
    ]
}

fn count(number: u64) -> SettingValue {
    SettingValue::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn text(text: &str) -> SettingValue {
    SettingValue::Text(text.to_owned())
}

/// Formats a `max-age` in the largest unit that fits.
fn age(ms: u64) -> SettingValue {
    let mut units = [("D", 86_400_000), ("h", 3_600_000), ("m", 60_000)].into_iter();
    let (unit, size) = units.find(|(_, size)| ms.is_multiple_of(*size)).unwrap_or(("s", 1000));
    SettingValue::Text(format!("{}{unit}", ms / size))
}
