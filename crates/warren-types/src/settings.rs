//! Queue settings, derived from `x-` arguments and policies.

use std::sync::Arc;

use crate::groups::{Grouping, Rate};
use crate::history::HistoryLimits;
use crate::parking::ParkedLimits;

/// The behaviour of a queue that has reached its length limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Overflow {
    /// The oldest ready messages are dropped.
    #[default]
    DropHead,
    /// New messages are refused, and their publishers receive `basic.nack`.
    RejectPublish,
    /// Like `RejectPublish`, but the refused message is also dead-lettered.
    RejectPublishDeadLetter,
}

/// Determines how long a deduplication key stays in effect (`x-deduplication-scope`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeduplicationScope {
    /// A key stays in effect while it is among the most recent keys, even after its message was consumed.
    #[default]
    Window,
    /// A key stays in effect while its message is in the queue, as in RabbitMQ's deduplication plugin.
    Queue,
}

/// A queue's deduplication settings (`x-message-deduplication`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deduplication {
    /// How long a key stays in effect. `size` and `ttl_ms` apply only to the window scope.
    pub scope: DeduplicationScope,
    /// The name of the header that holds a message's deduplication key (`x-deduplication-header`).
    pub header: Arc<str>,
    /// How many keys the queue remembers (`x-cache-size`).
    pub size: u64,
    /// Milliseconds for which the queue remembers a key (`x-cache-ttl`).
    pub ttl_ms: Option<u64>,
}

impl Deduplication {
    /// Creates settings for a window of `size` keys without a TTL.
    #[must_use]
    pub fn window(header: &str, size: u64) -> Self {
        Self { scope: DeduplicationScope::Window, header: header.into(), size, ttl_ms: None }
    }
}

/// Which returned messages are delayed before they are delivered again (`x-delayed-retry-type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryScope {
    /// Every returned message.
    All,
    /// Messages whose delivery failed.
    Failed,
    /// Messages that were returned without a failure.
    Returned,
}

/// The delay of returned messages, which grows with the number of failed deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayedRetry {
    /// Which returned messages are delayed.
    pub scope: RetryScope,
    /// Milliseconds of delay for each failed delivery so far (`x-delayed-retry-min`).
    pub min_ms: u64,
    /// The longest delay in milliseconds (`x-delayed-retry-max`).
    pub max_ms: u64,
    /// The factor by which each delay exceeds the previous one, in thousandths (`x-delayed-retry-multiplier`).
    /// Without it, the delay grows linearly.
    pub multiplier_permille: Option<u32>,
    /// The largest fraction by which a delay is shortened at random, in thousandths (`x-delayed-retry-jitter`).
    pub jitter_permille: u32,
}

/// The retention settings of a stream, other than `x-max-length-bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamSettings {
    /// Milliseconds after which a message may be removed (`x-max-age`).
    pub max_age_ms: Option<u64>,
    /// Maximum number of messages, for a stream that keeps an exchange's recent history
    /// (`x-recent-history-length`).
    pub max_messages: Option<u64>,
}

/// The settings of one queue; `None` means that there is no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings {
    /// Milliseconds that a message may stay in the queue (`x-message-ttl`).
    pub message_ttl_ms: Option<u64>,
    /// Milliseconds that the queue may stay unused (`x-expires`).
    pub expires_ms: Option<u64>,
    /// Maximum number of ready messages (`x-max-length`).
    pub max_length: Option<u64>,
    /// Maximum total body size of ready messages (`x-max-length-bytes`).
    pub max_length_bytes: Option<u64>,
    /// The behaviour when `max_length` or `max_length_bytes` is exceeded (`x-overflow`).
    pub overflow: Overflow,
    /// The exchange that dead letters are published to; the empty name is the default exchange
    /// (`x-dead-letter-exchange`).
    pub dead_letter_exchange: Option<Arc<str>>,
    /// The routing key for dead letters (`x-dead-letter-routing-key`). Without it, they keep their
    /// original key.
    pub dead_letter_routing_key: Option<Arc<str>>,
    /// Whether dead letters that no destination queue accepts stay in this queue, count towards its length and are
    /// retried later (`x-dead-letter-strategy` is `at-least-once`, and `x-overflow` is `reject-publish`).
    pub keeps_dead_letters: bool,
    /// Whether such dead letters are parked and retried later (`at-least-once` without `reject-publish`).
    pub retries_dead_letters: bool,
    /// Maximum number of failed deliveries before a message is parked or dead-lettered
    /// (`x-delivery-limit`).
    pub delivery_limit: Option<u64>,
    /// The retry delay for returned messages, or `None` to requeue them immediately.
    pub delayed_retry: Option<DelayedRetry>,
    /// The highest priority that the queue distinguishes (`x-max-priority`).
    pub max_priority: Option<u8>,
    /// Whether the queue behaves as a quorum queue (`x-queue-type`). It then has 32 priority levels
    /// with a default of 4, unless `max_priority` is set, and its deliveries carry
    /// `x-acquired-count`.
    pub is_quorum: bool,
    /// How often the queue's type has been altered. It is not a setting: the leader uses it to detect a
    /// backlog that arrived under other priorities.
    pub conversions: u16,
    /// The deduplication settings, or `None` if deduplication is disabled.
    pub deduplication: Option<Deduplication>,
    /// The retention settings if the queue is a stream; `None` for other queues.
    pub stream: Option<StreamSettings>,
    /// Whether messages published here wait behind those being migrated from another broker's queue.
    pub awaits_backlog: bool,
    /// Whether a migration links the queue to a queue on another broker. Its clients may still be on that
    /// broker, so it does not expire and is not auto-deleted.
    pub is_linked: bool,
    /// Whether the queue holds the messages of MQTT subscriptions.
    pub is_mqtt_subscription: bool,
    /// Whether the queue holds the broker's own records, which totals do not count as messages.
    pub holds_records: bool,
    /// Whether one consumer at a time gets messages (`x-single-active-consumer`).
    pub single_active_consumer: bool,
    /// Whether a consumer with a higher priority preempts the single active consumer, as in quorum queues.
    pub active_by_priority: bool,
    /// The settings for message groups, or `None` if the queue has no groups (`x-group-by`).
    pub grouping: Option<Box<Grouping>>,
    /// The maximum delivery rate of the whole queue (`x-delivery-rate`).
    pub delivery_rate: Option<Rate>,
    /// Whether publishers may replace and cancel messages by their key (`x-message-keys`).
    pub has_message_keys: bool,
    /// The limits of the history, or `None` if the queue keeps none (`x-history-ttl`).
    pub history: Option<HistoryLimits>,
    /// Whether the queue [parks](crate::parking) messages. Durable queues do from log format 12.
    pub parks: bool,
    /// The limits on parked messages (`x-parked-ttl`, `x-parked-max-bytes`).
    pub parked_limits: ParkedLimits,
    /// Whether every node can take over from a leader that [delivers early](Self::delivers_early).
    pub supports_early_delivery: bool,
}

impl QueueSettings {
    /// Whether the queue may deliver a message before it is committed. It must then accept every publish, and deliver
    /// them in the order of their arrival.
    #[must_use]
    pub fn delivers_early(&self) -> bool {
        // An MQTT session's queue is declared with a window that it does not use.
        let is_unused =
            |it: &Deduplication| self.is_mqtt_subscription && it.scope == DeduplicationScope::Window;
        self.supports_early_delivery
            && !(self.is_quorum || self.has_message_keys || self.holds_records || self.awaits_backlog)
            && self.stream.is_none()
            && self.deduplication.as_ref().is_none_or(is_unused)
            && self.grouping.is_none()
            && self.max_priority.is_none()
            && self.max_length.is_none()
            && self.max_length_bytes.is_none()
    }

    /// Whether every dead letter is retried until all of its destinations have it.
    #[must_use]
    pub fn is_at_least_once(&self) -> bool {
        self.keeps_dead_letters || self.retries_dead_letters
    }
}
