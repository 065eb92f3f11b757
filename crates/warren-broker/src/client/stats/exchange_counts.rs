//! Per-exchange message counters for listings. Each connection counts locally, and adds to the node's
//! counters once per batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use warren_proto::operate::ExchangeFlow;
use warren_types::ShortStr;

/// The minimum length of the window over which recent counts are measured.
const RECENT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of exchanges that a connection tracks at a time.
const TRACKED_EXCHANGES_MAX: usize = 64;

/// The number of incoming messages, and the number of queues that they were routed to.
type PublishCounts = (u64, u64);

/// One exchange's counters on this node.
#[derive(Debug)]
struct Meter {
    publish_in: AtomicU64,
    publish_out: AtomicU64,
    /// Two earlier samples of the counters.
    samples: Mutex<[(PublishCounts, Instant); 2]>,
}

impl Default for Meter {
    fn default() -> Self {
        let start = ((0, 0), Instant::now());
        Self {
            publish_in: AtomicU64::new(0),
            publish_out: AtomicU64::new(0),
            samples: Mutex::new([start; 2]),
        }
    }
}

type MetersByName = HashMap<(Arc<str>, Bytes), Arc<Meter>>;

/// The counters of each exchange that this node's clients have published to, keyed by virtual host and name.
#[derive(Debug, Default)]
pub(crate) struct ExchangeMeters(RwLock<MetersByName>);

impl ExchangeMeters {
    fn of(&self, vhost: &Arc<str>, exchange: &Bytes) -> Arc<Meter> {
        // Copy the name, since a slice would keep the read buffer alive.
        let key = (Arc::clone(vhost), Bytes::copy_from_slice(exchange));
        if let Some(tracked) = self.0.read().get(&key) {
            return Arc::clone(tracked);
        }
        Arc::clone(self.0.write().entry(key).or_default())
    }

    /// Samples the counters of all existing exchanges, and drops those of deleted ones.
    pub(crate) fn snapshot(&self, exists: impl Fn(&str, &str) -> bool) -> Vec<ExchangeFlow> {
        self.0.write().retain(|(vhost, name), _| exists(vhost, &String::from_utf8_lossy(name)));
        let now = Instant::now();
        let meters = self.0.read();
        let sampled = meters.iter().map(|((vhost, name), meter)| {
            let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let total = (count(&meter.publish_in), count(&meter.publish_out));
            let mut samples = meter.samples.lock();
            let [_, newer] = *samples;
            if now.saturating_duration_since(newer.1) >= RECENT_INTERVAL {
                *samples = [newer, (total, now)];
            }
            let [(before, since), _] = *samples;
            let passed = now.saturating_duration_since(since).max(RECENT_INTERVAL);
            ExchangeFlow {
                vhost: vhost.to_string(),
                name: String::from_utf8_lossy(name).into_owned(),
                publish_in: total.0,
                publish_out: total.1,
                recent_in: total.0 - before.0,
                recent_out: total.1 - before.1,
                recent_ms: u64::try_from(passed.as_millis()).unwrap_or(u64::MAX),
            }
        });
        sampled.collect()
    }
}

/// One connection's counts that have not been added to the node's counters yet.
#[derive(Debug, Default)]
pub(crate) struct LocalCounts {
    tracked: Vec<(ShortStr, Arc<Meter>, PublishCounts)>,
    /// The index of the most recently updated exchange, cached because the next update is usually for the
    /// same exchange.
    last: usize,
}

impl LocalCounts {
    pub(crate) fn count(
        &mut self,
        meters: &ExchangeMeters,
        vhost: &Arc<str>,
        exchange: &ShortStr,
        queues: u64,
    ) {
        if self.tracked.get(self.last).is_none_or(|(name, ..)| name != exchange) {
            let tracked = self.tracked.iter().position(|(name, ..)| name == exchange);
            if tracked.is_none() && self.tracked.len() >= TRACKED_EXCHANGES_MAX {
                self.add_to_totals();
                self.tracked.clear();
            }
            self.last = tracked.unwrap_or(self.tracked.len());
            if tracked.is_none() {
                self.tracked.push((exchange.detached(), meters.of(vhost, exchange.bytes()), (0, 0)));
            }
        }
        if let Some((.., (publish_in, publish_out))) = self.tracked.get_mut(self.last) {
            *publish_in += 1;
            *publish_out += queues;
        }
    }

    /// Flushes the local counts to the node's counters.
    pub(crate) fn add_to_totals(&mut self) {
        for (_, meter, count) in &mut self.tracked {
            let (publish_in, publish_out) = std::mem::take(count);
            if publish_in > 0 {
                meter.publish_in.fetch_add(publish_in, Ordering::Relaxed);
                meter.publish_out.fetch_add(publish_out, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exchange_counters_sum_all_connections() {
        let (meters, vhost) = (ExchangeMeters::default(), Arc::from("/"));
        let [a, b] = ["a", "b"].map(|name| ShortStr::try_from(name).unwrap());
        for _ in 0..2 {
            let mut passed = LocalCounts::default();
            for (exchange, queues) in [(&a, 1), (&b, 0), (&a, 2)] {
                passed.count(&meters, &vhost, exchange, queues);
            }
            passed.add_to_totals();
            passed.add_to_totals();
        }
        let mut sampled = meters.snapshot(|_, _| true);
        sampled.sort_by(|one, other| one.name.cmp(&other.name));
        let counts: Vec<_> =
            sampled.iter().map(|one| (&*one.name, one.publish_in, one.publish_out, one.recent_in)).collect();
        assert_eq!(counts, [("a", 4, 6, 4), ("b", 2, 0, 2)]);
        assert_eq!(meters.snapshot(|_, name| name == "b").len(), 1);
    }

    #[test]
    fn counts_survive_eviction_from_the_local_table() {
        let (meters, vhost, mut passed) = (ExchangeMeters::default(), Arc::from("/"), LocalCounts::default());
        for exchange in (0..200).cycle().take(400) {
            passed.count(&meters, &vhost, &ShortStr::new(format!("x{exchange}").into()).unwrap(), 1);
        }
        passed.add_to_totals();
        assert!(meters.snapshot(|_, _| true).iter().all(|one| one.publish_in == 2));
        assert!(passed.tracked.len() <= TRACKED_EXCHANGES_MAX);
    }
}
