//! Counts what passes each exchange, for listings. A connection counts for itself and adds up what came in one read.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use warren_proto::operate::ExchangeFlow;

/// The least time that the recent counters cover.
const SPAN: Duration = Duration::from_secs(5);
/// Maximum number of exchanges that a connection tracks at a time.
const KNOWN_MAX: usize = 64;

/// Messages in, and queues that they were routed to.
type Pair = (u64, u64);

/// One exchange's counters on this node.
#[derive(Debug)]
struct Meter {
    publish_in: AtomicU64,
    publish_out: AtomicU64,
    /// The counters at two earlier looks.
    marks: Mutex<[(Pair, Instant); 2]>,
}

impl Default for Meter {
    fn default() -> Self {
        let start = ((0, 0), Instant::now());
        Self { publish_in: AtomicU64::new(0), publish_out: AtomicU64::new(0), marks: Mutex::new([start; 2]) }
    }
}

type ByName = HashMap<(Arc<str>, Bytes), Arc<Meter>>;

/// The exchanges to which clients of this node have published, by virtual host and name.
#[derive(Debug, Default)]
pub(crate) struct ExchangeMeters(RwLock<ByName>);

impl ExchangeMeters {
    fn of(&self, vhost: &Arc<str>, exchange: &Bytes) -> Arc<Meter> {
        // Copied: a slice would keep the buffer that it came in.
        let key = (Arc::clone(vhost), Bytes::copy_from_slice(exchange));
        if let Some(known) = self.0.read().get(&key) {
            return Arc::clone(known);
        }
        Arc::clone(self.0.write().entry(key).or_default())
    }

    /// The counters of all exchanges that exist; those of others are forgotten.
    pub(crate) fn look(&self, exists: impl Fn(&str, &str) -> bool) -> Vec<ExchangeFlow> {
        self.0.write().retain(|(vhost, name), _| exists(vhost, &String::from_utf8_lossy(name)));
        let now = Instant::now();
        let meters = self.0.read();
        let looked = meters.iter().map(|((vhost, name), meter)| {
            let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
            let total = (count(&meter.publish_in), count(&meter.publish_out));
            let mut marks = meter.marks.lock();
            let [_, newer] = *marks;
            if now.saturating_duration_since(newer.1) >= SPAN {
                *marks = [newer, (total, now)];
            }
            let [(before, since), _] = *marks;
            let passed = now.saturating_duration_since(since).max(SPAN);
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
        looked.collect()
    }
}

/// What one connection has published since it last added it to the node's counters.
#[derive(Debug, Default)]
pub(crate) struct Passed {
    known: Vec<(Bytes, Arc<Meter>, Pair)>,
    /// The place of the exchange that was counted for last: mostly it is the same again.
    last: usize,
}

impl Passed {
    pub(crate) fn count(&mut self, meters: &ExchangeMeters, vhost: &Arc<str>, exchange: &Bytes, queues: u64) {
        if self.known.get(self.last).is_none_or(|(name, ..)| name != exchange) {
            let known = self.known.iter().position(|(name, ..)| name == exchange);
            if known.is_none() && self.known.len() >= KNOWN_MAX {
                self.add_up();
                self.known.clear();
            }
            self.last = known.unwrap_or(self.known.len());
            if known.is_none() {
                let name = Bytes::copy_from_slice(exchange);
                self.known.push((name, meters.of(vhost, exchange), (0, 0)));
            }
        }
        if let Some((.., (publish_in, publish_out))) = self.known.get_mut(self.last) {
            *publish_in += 1;
            *publish_out += queues;
        }
    }

    /// Adds everything to the node's counters.
    pub(crate) fn add_up(&mut self) {
        for (_, meter, count) in &mut self.known {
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
    fn each_exchange_has_what_all_connections_published_to_it() {
        let (meters, vhost) = (ExchangeMeters::default(), Arc::from("/"));
        let (a, b) = (Bytes::from_static(b"a"), Bytes::from_static(b"b"));
        for _ in 0..2 {
            let mut passed = Passed::default();
            for (exchange, queues) in [(&a, 1), (&b, 0), (&a, 2)] {
                passed.count(&meters, &vhost, exchange, queues);
            }
            passed.add_up();
            passed.add_up();
        }
        let mut looked = meters.look(|_, _| true);
        looked.sort_by(|one, other| one.name.cmp(&other.name));
        let counts: Vec<_> =
            looked.iter().map(|one| (&*one.name, one.publish_in, one.publish_out, one.recent_in)).collect();
        assert_eq!(counts, [("a", 4, 6, 4), ("b", 2, 0, 2)]);
        assert_eq!(meters.look(|_, name| name == "b").len(), 1);
    }

    #[test]
    fn a_connection_that_publishes_everywhere_counts_all_of_it() {
        let (meters, vhost, mut passed) = (ExchangeMeters::default(), Arc::from("/"), Passed::default());
        for exchange in (0..200).cycle().take(400) {
            passed.count(&meters, &vhost, &Bytes::from(format!("x{exchange}")), 1);
        }
        passed.add_up();
        assert!(meters.look(|_, _| true).iter().all(|one| one.publish_in == 2));
        assert!(passed.known.len() <= KNOWN_MAX);
    }
}
