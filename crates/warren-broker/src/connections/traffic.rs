//! Traffic counters of this node's clients, as RabbitMQ counts them. They only increase.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::{Flow, Traffic};
use warren_types::rates::{PERIOD_MS, RateWindow};

use super::sizes::SizeCounters;
use crate::clock;

/// Cumulative traffic counters for a node or for one protocol.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    published: SizeCounters,
    confirm: AtomicU64,
    return_unroutable: AtomicU64,
    drop_unroutable: AtomicU64,
    drop_delayed_unroutable: AtomicU64,
    routed: AtomicU64,
    connection_created: AtomicU64,
    connection_closed: AtomicU64,
    channel_created: AtomicU64,
    channel_closed: AtomicU64,
    queue_declared: AtomicU64,
    queue_created: AtomicU64,
    queue_deleted: AtomicU64,
    evict_session_disk: AtomicU64,
    evict_session_max_bytes: AtomicU64,
    evict_session_messages: AtomicU64,
    drop_cycle: AtomicU64,
    drop_dead_unroutable: AtomicU64,
    drop_dead_refused: AtomicU64,
    drop_undeliverable: AtomicU64,
    drop_history_disk: AtomicU64,
    drop_history_max_bytes: AtomicU64,
    drop_history_index_size: AtomicU64,
    parked: AtomicU64,
    evict_parked_disk: AtomicU64,
    evict_parked_max_bytes: AtomicU64,
    evict_parked_index_size: AtomicU64,
    drop_parked_limit: AtomicU64,
    window: Mutex<RateWindow<{ Traffic::COUNT }>>,
}

impl Counters {
    /// Returns the histogram of published message sizes.
    pub(crate) fn published(&self) -> &SizeCounters {
        &self.published
    }

    /// Adds every nonzero count in `done` except the publish count.
    pub(crate) fn add(&self, done: Traffic) {
        for (counter, count) in [
            (&self.confirm, done.confirm),
            (&self.return_unroutable, done.return_unroutable),
            (&self.drop_unroutable, done.drop_unroutable),
            (&self.drop_delayed_unroutable, done.drop_delayed_unroutable),
            (&self.routed, done.routed),
            (&self.connection_created, done.connection_created),
            (&self.connection_closed, done.connection_closed),
            (&self.channel_created, done.channel_created),
            (&self.channel_closed, done.channel_closed),
            (&self.queue_declared, done.queue_declared),
            (&self.queue_created, done.queue_created),
            (&self.queue_deleted, done.queue_deleted),
            (&self.evict_session_disk, done.evict_session_disk),
            (&self.evict_session_max_bytes, done.evict_session_max_bytes),
            (&self.evict_session_messages, done.evict_session_messages),
            (&self.drop_cycle, done.drop_cycle),
            (&self.drop_dead_unroutable, done.drop_dead_unroutable),
            (&self.drop_dead_refused, done.drop_dead_refused),
            (&self.drop_undeliverable, done.drop_undeliverable),
            (&self.drop_history_disk, done.drop_history_disk),
            (&self.drop_history_max_bytes, done.drop_history_max_bytes),
            (&self.drop_history_index_size, done.drop_history_index_size),
            (&self.parked, done.parked),
            (&self.evict_parked_disk, done.evict_parked_disk),
            (&self.evict_parked_max_bytes, done.evict_parked_max_bytes),
            (&self.evict_parked_index_size, done.evict_parked_index_size),
            (&self.drop_parked_limit, done.drop_parked_limit),
        ] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    /// Returns the current values of all counters.
    pub(crate) fn total(&self) -> Traffic {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Traffic {
            publish: self.published.snapshot().all(),
            confirm: count(&self.confirm),
            return_unroutable: count(&self.return_unroutable),
            drop_unroutable: count(&self.drop_unroutable),
            drop_delayed_unroutable: count(&self.drop_delayed_unroutable),
            routed: count(&self.routed),
            connection_created: count(&self.connection_created),
            connection_closed: count(&self.connection_closed),
            channel_created: count(&self.channel_created),
            channel_closed: count(&self.channel_closed),
            queue_declared: count(&self.queue_declared),
            queue_created: count(&self.queue_created),
            queue_deleted: count(&self.queue_deleted),
            evict_session_disk: count(&self.evict_session_disk),
            evict_session_max_bytes: count(&self.evict_session_max_bytes),
            evict_session_messages: count(&self.evict_session_messages),
            drop_cycle: count(&self.drop_cycle),
            drop_dead_unroutable: count(&self.drop_dead_unroutable),
            drop_dead_refused: count(&self.drop_dead_refused),
            drop_undeliverable: count(&self.drop_undeliverable),
            drop_history_disk: count(&self.drop_history_disk),
            drop_history_max_bytes: count(&self.drop_history_max_bytes),
            drop_history_index_size: count(&self.drop_history_index_size),
            parked: count(&self.parked),
            evict_parked_disk: count(&self.evict_parked_disk),
            evict_parked_max_bytes: count(&self.evict_parked_max_bytes),
            evict_parked_index_size: count(&self.evict_parked_index_size),
            drop_parked_limit: count(&self.drop_parked_limit),
        }
    }

    /// Takes a sample, and returns the current values of all counters with their rates.
    pub(crate) fn snapshot(&self) -> Flow {
        let mut window = self.window.lock();
        let (total, now) = (self.total(), clock::now());
        window.record(total.to_array(), now);
        let [recent, increase] = [window.rates(now), window.increases(now)].map(Traffic::from_array);
        Flow { total, recent, recent_ms: PERIOD_MS, increase }
    }
}

#[cfg(test)]
mod tests {
    use warren_types::Message;

    use super::super::sizes::Sizes;
    use super::*;

    #[test]
    fn counters_accumulate() {
        let counters = Counters::default();
        let mut sizes = Sizes::default();
        for awaits_confirm in [false, true] {
            sizes.add(&Message::default(), awaits_confirm);
        }
        counters.published().add(&sizes);
        counters.add(Traffic { confirm: 2, ..Traffic::default() });
        counters.add(Traffic { channel_closed: 1, ..Traffic::default() });
        let flow = counters.snapshot();
        let total = Traffic { publish: 2, confirm: 2, channel_closed: 1, ..Traffic::default() };
        assert_eq!((flow.total, flow.increase), (total, total));
    }
}
