//! A node's message counters for one exchange. Connections add to them once per batch.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use warren_api::calls::{ChannelCounts, ExchangeFlow};

use super::window::Window;

#[derive(Debug, Default)]
pub(crate) struct ExchangeCounters {
    published: AtomicU64,
    routed: AtomicU64,
    confirmed: AtomicU64,
    returned: AtomicU64,
    dropped: AtomicU64,
    window: Mutex<Window<(u64, u64)>>,
}

impl ExchangeCounters {
    pub(crate) fn add(&self, counts: &ChannelCounts) {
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
    }

    pub(crate) fn snapshot(&self, vhost: &str, name: String) -> ExchangeFlow {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (publish_in, publish_out) = (count(&self.published), count(&self.routed));
        let ((earlier_in, earlier_out), recent_ms) = self.window.lock().sample((publish_in, publish_out));
        ExchangeFlow {
            vhost: vhost.to_owned(),
            name,
            publish_in,
            publish_out,
            recent_in: publish_in.saturating_sub(earlier_in),
            recent_out: publish_out.saturating_sub(earlier_out),
            recent_ms,
            confirmed: count(&self.confirmed),
            returned: count(&self.returned),
            dropped: count(&self.dropped),
        }
    }
}
