//! Counts the deliveries that a consumer already holds when it is added, such as those from an earlier leader.

use std::collections::BTreeMap;

use warren_types::QueueId;

use crate::queue::{ConsumerKey, Queue};

/// A count visits all of a queue's deliveries, so a takeover must not repeat it for each consumer.
pub(super) enum DeliveryCounter {
    /// For one subscription.
    Single,
    /// For subscriptions that are decided together. No delivery may be added or removed in between.
    Batch(BTreeMap<QueueId, BTreeMap<ConsumerKey, u32>>),
}

impl DeliveryCounter {
    pub(super) fn batch() -> Self {
        Self::Batch(BTreeMap::new())
    }

    pub(super) fn count(&mut self, queue: &Queue, key: ConsumerKey) -> u32 {
        let count = match self {
            Self::Single => queue.delivery_counts(|other| other == key).get(&key).copied(),
            Self::Batch(queues) => {
                queues.entry(queue.id).or_insert_with(|| queue.delivery_counts(|_| true)).get(&key).copied()
            }
        };
        count.unwrap_or_default()
    }
}
