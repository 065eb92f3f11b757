//! Counts the messages that queues dead-letter, or drop for lack of a dead-letter exchange.

use warren_types::QueueSettings;

use crate::DeathReason;

/// Numbers of messages by the reason for which they left their queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeathsByReason {
    /// Rejected by a consumer.
    pub rejected: u64,
    /// Expired.
    pub expired: u64,
    /// Over a length limit.
    pub max_length: u64,
    /// Over the delivery limit.
    pub delivery_limit: u64,
}

/// Numbers of messages by their queue's dead-letter strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeathCounts {
    /// Messages that were dropped, because the queue has no dead-letter exchange.
    pub disabled: DeathsByReason,
    /// Dead letters that are not retried if no queue accepts them.
    pub at_most_once: DeathsByReason,
    /// Dead letters that are kept until a queue accepts them.
    pub at_least_once: DeathsByReason,
    /// The part of `at_least_once` that is no longer pending in its queue.
    pub confirmed: u64,
}

impl DeathsByReason {
    fn saturating_add(self, other: Self) -> Self {
        Self {
            rejected: self.rejected.saturating_add(other.rejected),
            expired: self.expired.saturating_add(other.expired),
            max_length: self.max_length.saturating_add(other.max_length),
            delivery_limit: self.delivery_limit.saturating_add(other.delivery_limit),
        }
    }
}

impl DeathCounts {
    pub(crate) fn count(&mut self, settings: &QueueSettings, reason: DeathReason, messages: u64) {
        let counts = match (&settings.dead_letter_exchange, settings.is_at_least_once()) {
            (None, _) => &mut self.disabled,
            (Some(_), false) => &mut self.at_most_once,
            (Some(_), true) => &mut self.at_least_once,
        };
        match reason {
            DeathReason::Rejected => counts.rejected += messages,
            DeathReason::Expired => counts.expired += messages,
            DeathReason::MaxLength => counts.max_length += messages,
            DeathReason::DeliveryLimit => counts.delivery_limit += messages,
        }
    }

    pub(crate) fn saturating_add(self, other: Self) -> Self {
        Self {
            disabled: self.disabled.saturating_add(other.disabled),
            at_most_once: self.at_most_once.saturating_add(other.at_most_once),
            at_least_once: self.at_least_once.saturating_add(other.at_least_once),
            confirmed: self.confirmed.saturating_add(other.confirmed),
        }
    }
}
