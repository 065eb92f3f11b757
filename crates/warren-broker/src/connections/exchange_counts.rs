//! A node's message counters for one exchange. Connections add to them once per batch.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::{ChannelCounts, ExchangeFlow};
use warren_types::UnixMillis;
use warren_types::rates::{PERIOD_MS, RateWindow};

use crate::clock;

#[derive(Debug, Default)]
pub(crate) struct ExchangeCounters {
    published: AtomicU64,
    routed: AtomicU64,
    confirmed: AtomicU64,
    returned: AtomicU64,
    dropped: AtomicU64,
    window: Mutex<RateWindow<2>>,
}

impl ExchangeCounters {
    pub(crate) fn add(&self, counts: &ChannelCounts, now: UnixMillis) {
        for (counter, count) in [
            (&self.published, counts.publish),
            (&self.routed, counts.routed),
            (&self.confirmed, counts.confirm),
            (&self.returned, counts.return_unroutable),
            (&self.dropped, counts.drop_unroutable),
        ] {
            if count > 0 {
                counter.fetch_add(count, Ordering::Relaxed);
            }
        }
        // Publishers must not wait for each other. The next sample includes what this one misses.
        let window = if counts.publish > 0 { self.window.try_lock() } else { None };
        if let Some(mut window) = window {
            window.record(self.in_and_out(), now);
        }
    }

    fn in_and_out(&self) -> [u64; 2] {
        [&self.published, &self.routed].map(|counter| counter.load(Ordering::Relaxed))
    }

    pub(crate) fn snapshot(&self, vhost: &str, name: String) -> ExchangeFlow {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let [publish_in, publish_out] = self.in_and_out();
        let [recent_in, recent_out] = self.window.lock().rates(clock::now());
        ExchangeFlow {
            vhost: vhost.to_owned(),
            name,
            publish_in,
            publish_out,
            recent_in,
            recent_out,
            recent_ms: PERIOD_MS,
            confirmed: count(&self.confirmed),
            returned: count(&self.returned),
            dropped: count(&self.dropped),
        }
    }
}
