//! Converts a queue's arguments to the settings that its leader acts on.

use std::sync::Arc;

use warren_types::history::{DEFAULT_MAX_BYTES, HistoryLimits};
use warren_types::parking::ParkedLimits;
use warren_types::{
    AMQPValue, DelayedRetry, FieldTable, Overflow, QueueSettings, RetryScope, StreamSettings,
};

use crate::QueueKind;
use crate::arguments::{QUEUE_TYPE, bytes, integer, is_stream, parse_max_age_ms};
use crate::deduplication;
use crate::groups::arguments::{JITTER, MULTIPLIER, delivery_rate, grouping, has_message_keys, permille};
use crate::policy_keys::with_policy;
use crate::routing::recent_history;

pub(crate) const HISTORY_TTL: &str = "x-history-ttl";
const DELIVERY_LIMIT: &str = "x-delivery-limit";

/// The default delivery limit of a quorum queue.
const QUORUM_DELIVERY_LIMIT: u64 = 20;
/// The default of `x-delayed-retry-max` for a queue with a multiplier: one day.
const BACKOFF_MAX_MS: u64 = 86_400_000;

/// Derives a queue's settings from validated arguments. Values of the wrong type are ignored,
/// because no declaration accepts them. [`crate::Catalogue::queue_settings`] also applies the policies.
#[must_use]
pub fn queue_settings(arguments: &FieldTable) -> QueueSettings {
    let table = arguments.inner();
    if table.is_empty() {
        return QueueSettings::default();
    }
    let number = |key: &str| table.get(key).and_then(integer).and_then(|value| u64::try_from(value).ok());
    let text = |key: &str| table.get(key).and_then(bytes).and_then(|value| std::str::from_utf8(value).ok());
    let quorum = text(QUEUE_TYPE) == Some("quorum");
    let overflow = match text("x-overflow") {
        Some("reject-publish") => Overflow::RejectPublish,
        // Quorum queues accept this value and drop the head, as in RabbitMQ.
        Some("reject-publish-dlx") if !quorum => Overflow::RejectPublishDeadLetter,
        Some(_) | None => Overflow::DropHead,
    };
    let is_at_least_once = quorum && text("x-dead-letter-strategy") == Some("at-least-once");
    let delivery_limit = match table.get(DELIVERY_LIMIT).map(integer) {
        Some(Some(limit)) => u64::try_from(limit).ok(),
        Some(None) | None => quorum.then_some(QUORUM_DELIVERY_LIMIT),
    };
    QueueSettings {
        awaits_backlog: false,
        is_linked: false,
        is_mqtt_subscription: false,
        holds_records: false,
        message_ttl_ms: number("x-message-ttl"),
        expires_ms: number("x-expires"),
        max_length: number("x-max-length"),
        max_length_bytes: number("x-max-length-bytes"),
        overflow,
        dead_letter_exchange: text("x-dead-letter-exchange").map(Arc::from),
        dead_letter_routing_key: text("x-dead-letter-routing-key").map(Arc::from),
        keeps_dead_letters: is_at_least_once && overflow == Overflow::RejectPublish,
        retries_dead_letters: is_at_least_once && overflow != Overflow::RejectPublish,
        delivery_limit,
        delayed_retry: delayed_retry(arguments),
        max_priority: number("x-max-priority").and_then(|value| u8::try_from(value).ok()),
        is_quorum: quorum,
        conversions: 0,
        deduplication: deduplication::settings(arguments),
        stream: match text(QUEUE_TYPE) {
            Some(recent_history::HISTORY_TYPE) => {
                let max_messages =
                    number(recent_history::LENGTH_ARGUMENT).or(Some(recent_history::LENGTH_DEFAULT));
                Some(StreamSettings { max_age_ms: None, max_messages })
            }
            _ => is_stream(arguments).then(|| StreamSettings {
                max_age_ms: text("x-max-age").and_then(parse_max_age_ms),
                max_messages: None,
            }),
        },
        single_active_consumer: table.get("x-single-active-consumer") == Some(&AMQPValue::Boolean(true)),
        active_by_priority: quorum,
        grouping: grouping(arguments),
        delivery_rate: delivery_rate(arguments),
        has_message_keys: has_message_keys(arguments),
        history: number(HISTORY_TTL).filter(|ttl_ms| *ttl_ms > 0).map(|ttl_ms| HistoryLimits {
            ttl_ms,
            max_bytes: number("x-history-max-bytes").unwrap_or(DEFAULT_MAX_BYTES),
        }),
        parks: false,
        supports_early_delivery: false,
        parked_limits: ParkedLimits {
            ttl_ms: number("x-parked-ttl"),
            max_bytes: number("x-parked-max-bytes"),
        },
    }
}

/// Adapts the settings from these arguments to a queue that cannot park, such as any queue before log format 12.
pub(crate) fn without_parking(settings: QueueSettings, arguments: &FieldTable) -> QueueSettings {
    // The default limit would drop messages although nobody has asked for that.
    let is_explicit = arguments.inner().get(DELIVERY_LIMIT).and_then(integer).is_some();
    let has_limit = is_explicit || settings.dead_letter_exchange.is_some();
    QueueSettings {
        delivery_limit: settings.delivery_limit.filter(|_| has_limit),
        retries_dead_letters: false,
        parked_limits: ParkedLimits::default(),
        ..settings
    }
}

/// Derives the settings of another broker's queue from its arguments and the policy definition that is in effect there.
#[must_use]
pub fn settings_under_policy(arguments: &FieldTable, definition: &FieldTable) -> QueueSettings {
    queue_settings(&with_policy(arguments, definition, QueueKind::of(arguments)))
}

fn delayed_retry(arguments: &FieldTable) -> Option<DelayedRetry> {
    let table = arguments.inner();
    let number = |key: &str| table.get(key).and_then(integer).and_then(|value| u64::try_from(value).ok());
    let min_ms = number("x-delayed-retry-min").filter(|min_ms| *min_ms > 0 && !is_stream(arguments))?;
    let (multiplier_permille, jitter) = (permille(arguments, MULTIPLIER), permille(arguments, JITTER));
    let scope = match table.get("x-delayed-retry-type").and_then(bytes) {
        Some(b"all") => RetryScope::All,
        Some(b"failed") => RetryScope::Failed,
        Some(b"returned") => RetryScope::Returned,
        None if multiplier_permille.is_some() || jitter.is_some() => RetryScope::All,
        Some(_) | None => return None,
    };
    let default_max_ms = if multiplier_permille.is_some() { min_ms.max(BACKOFF_MAX_MS) } else { min_ms };
    let max_ms = number("x-delayed-retry-max").unwrap_or(default_max_ms);
    let jitter_permille = jitter.unwrap_or_default();
    (max_ms > 0).then_some(DelayedRetry { scope, min_ms, max_ms, multiplier_permille, jitter_permille })
}

#[cfg(test)]
mod tests {
    use warren_types::Deduplication;
    use warren_types::table::ShortString;

    use super::*;

    fn table(entries: &[(&str, AMQPValue)]) -> FieldTable {
        let mut table = FieldTable::default();
        for (key, value) in entries {
            table.insert(ShortString::try_new(*key).unwrap(), value.clone());
        }
        table
    }

    #[test]
    fn no_arguments_give_the_default_settings() {
        assert_eq!(queue_settings(&FieldTable::default()), QueueSettings::default());
    }

    #[test]
    fn every_argument_maps_to_its_setting() {
        let settings = queue_settings(&table(&[
            ("x-message-ttl", AMQPValue::LongInt(5)),
            ("x-expires", AMQPValue::LongLongInt(6)),
            ("x-max-length", AMQPValue::ShortShortInt(7)),
            ("x-max-length-bytes", AMQPValue::LongUInt(8)),
            ("x-overflow", AMQPValue::LongString("reject-publish-dlx".into())),
            ("x-dead-letter-exchange", AMQPValue::LongString("".into())),
            ("x-dead-letter-routing-key", AMQPValue::LongString("k".into())),
            ("x-delivery-limit", AMQPValue::LongInt(3)),
            ("x-max-priority", AMQPValue::LongInt(9)),
            ("x-single-active-consumer", AMQPValue::Boolean(true)),
        ]));
        let expected = QueueSettings {
            awaits_backlog: false,
            is_linked: false,
            is_mqtt_subscription: false,
            holds_records: false,
            message_ttl_ms: Some(5),
            expires_ms: Some(6),
            max_length: Some(7),
            max_length_bytes: Some(8),
            overflow: Overflow::RejectPublishDeadLetter,
            dead_letter_exchange: Some("".into()),
            dead_letter_routing_key: Some("k".into()),
            keeps_dead_letters: false,
            retries_dead_letters: false,
            delivery_limit: Some(3),
            delayed_retry: None,
            max_priority: Some(9),
            is_quorum: false,
            conversions: 0,
            deduplication: None,
            stream: None,
            single_active_consumer: true,
            active_by_priority: false,
            grouping: None,
            delivery_rate: None,
            has_message_keys: false,
            history: None,
            parks: false,
            supports_early_delivery: false,
            parked_limits: ParkedLimits::default(),
        };
        assert_eq!(settings, expected);
    }

    #[test]
    fn a_stream_has_a_maximum_age() {
        let stream = ("x-queue-type", AMQPValue::LongString("stream".into()));
        let age = |age: &str| {
            let age = ("x-max-age", AMQPValue::LongString(age.into()));
            queue_settings(&table(&[stream.clone(), age])).stream.unwrap().max_age_ms
        };
        assert_eq!(queue_settings(&table(std::slice::from_ref(&stream))).stream.unwrap().max_age_ms, None);
        assert_eq!(age("90s"), Some(90_000));
        assert_eq!(age("2h"), Some(7_200_000));
        assert_eq!(age("1Y"), Some(365 * 86_400_000));
        assert_eq!(age("1M"), Some(30 * 86_400_000));
        assert_eq!(age("99999999999999999999D"), None);
    }

    #[test]
    fn deduplication_has_a_header_a_size_and_an_optional_ttl() {
        let on = ("x-message-deduplication", AMQPValue::Boolean(true));
        let deduplication = |more: &[(&str, AMQPValue)]| {
            let mut entries = vec![on.clone()];
            entries.extend(more.iter().cloned());
            queue_settings(&table(&entries)).deduplication.unwrap()
        };
        let usual = Deduplication::window("x-deduplication-header", 1024);
        assert_eq!(deduplication(&[]), usual);
        let other = deduplication(&[
            ("x-deduplication-header", AMQPValue::LongString("id".into())),
            ("x-cache-size", AMQPValue::LongInt(7)),
            ("x-cache-ttl", AMQPValue::LongInt(8)),
        ]);
        assert_eq!(other, Deduplication { ttl_ms: Some(8), ..Deduplication::window("id", 7) });
        assert_eq!(
            queue_settings(&table(&[("x-message-deduplication", AMQPValue::Boolean(false))])).deduplication,
            None
        );
    }

    #[test]
    fn delayed_retry_applies_to_queues_that_enable_it() {
        let has_delay = |kind: &str, entries: &[(&str, AMQPValue)]| {
            let mut all = vec![("x-queue-type", AMQPValue::LongString(kind.into()))];
            all.extend(entries.iter().cloned());
            queue_settings(&table(&all)).delayed_retry
        };
        let scope = |word: &str| ("x-delayed-retry-type", AMQPValue::LongString(word.into()));
        let min = ("x-delayed-retry-min", AMQPValue::LongInt(100));
        let max = ("x-delayed-retry-max", AMQPValue::LongInt(300));
        let retry = |scope, max_ms| {
            Some(DelayedRetry { scope, min_ms: 100, max_ms, multiplier_permille: None, jitter_permille: 0 })
        };
        assert_eq!(
            has_delay("quorum", &[scope("all"), min.clone(), max.clone()]),
            retry(RetryScope::All, 300)
        );
        assert_eq!(has_delay("quorum", &[scope("failed"), min.clone()]), retry(RetryScope::Failed, 100));
        assert_eq!(has_delay("quorum", &[scope("returned"), min.clone()]), retry(RetryScope::Returned, 100));
        assert_eq!(has_delay("quorum", &[scope("disabled"), min.clone(), max.clone()]), None);
        assert_eq!(has_delay("quorum", &[scope("all"), max]), None, "for how long?");
        assert_eq!(has_delay("classic", &[scope("all"), min.clone()]), retry(RetryScope::All, 100));
        assert_eq!(has_delay("stream", &[scope("all"), min]), None);
    }

    #[test]
    fn a_quorum_queue_has_a_default_delivery_limit_of_20() {
        let quorum = ("x-queue-type", AMQPValue::LongString("quorum".into()));
        let limit = |more: &[(&str, AMQPValue)]| {
            let mut entries = vec![quorum.clone()];
            entries.extend(more.iter().cloned());
            queue_settings(&table(&entries)).delivery_limit
        };
        assert_eq!(limit(&[]), Some(20));
        assert_eq!(limit(&[("x-delivery-limit", AMQPValue::LongInt(-1))]), None);
        assert_eq!(limit(&[("x-delivery-limit", AMQPValue::LongString("many".into()))]), Some(20));
        assert_eq!(limit(&[("x-delivery-limit", AMQPValue::LongInt(0))]), Some(0));
    }
}
