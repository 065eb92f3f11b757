//! Percentiles of the time that each queue's messages have recently waited for their first delivery.
//!
//! A host keeps the histograms of the current and the previous minute, and drops each minute as a whole. So a queue
//! without recent deliveries takes no memory and no work, and one in its idle form keeps its percentiles.

use std::collections::BTreeMap;

use warren_proto::session::DeliveryWaits;
use warren_types::{QueueId, UnixMillis};

/// Every delivery is reported for at least this long, which is Prometheus's default scrape interval.
const PERIOD_MS: u64 = 60_000;
/// The significant bits of a bucket's bound. A percentile is exact below 32 ms, and otherwise less than 1/16 too high.
const PRECISION_BITS: u32 = 5;

/// A sparse histogram. It has at most 16 buckets for each doubling of the wait.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    /// Each bucket's inclusive upper bound and its count, in ascending order.
    buckets: Vec<(u64, u64)>,
    max_ms: u64,
    /// The number and the sum of the waits, including those of the adjacent earlier periods.
    total: (u64, u64),
}

impl Histogram {
    pub(crate) fn record(&mut self, wait_ms: u64) {
        let dropped_bits = (u64::BITS - wait_ms.leading_zeros()).saturating_sub(PRECISION_BITS);
        self.add(wait_ms | ((1 << dropped_bits) - 1), 1);
        self.max_ms = self.max_ms.max(wait_ms);
        self.total = (self.total.0 + 1, self.total.1.saturating_add(wait_ms));
    }

    fn add(&mut self, bound: u64, count: u64) {
        let index = self.buckets.partition_point(|(other, _)| *other < bound);
        match self.buckets.get_mut(index) {
            Some((other, known)) if *other == bound => *known += count,
            Some(_) | None => self.buckets.insert(index, (bound, count)),
        }
    }

    fn merge(&mut self, other: &Self) {
        other.buckets.iter().for_each(|(bound, count)| self.add(*bound, *count));
        self.max_ms = self.max_ms.max(other.max_ms);
        self.total = (self.total.0 + other.total.0, self.total.1.saturating_add(other.total.1));
    }

    fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }

    /// Returns the shortest bound that this share of the waits does not exceed.
    fn percentile(&self, percent: u64) -> u64 {
        let (rank, mut seen) = ((self.count() * percent).div_ceil(100), 0);
        let reached = self.buckets.iter().find(|(_, count)| {
            seen += count;
            seen >= rank
        });
        reached.map_or(0, |(bound, _)| self.max_ms.min(*bound))
    }
}

/// The recent waits in one host's queues.
#[derive(Debug, Default)]
pub(crate) struct RecentWaits {
    /// The waits in the queue that is being served. They cost one lookup together, in [`Self::assign`].
    pub(crate) pending: Histogram,
    /// The number of the period that `current` covers.
    period: u64,
    current: BTreeMap<QueueId, Histogram>,
    previous: BTreeMap<QueueId, Histogram>,
}

impl RecentWaits {
    /// Adds the pending waits to a queue's.
    pub(crate) fn assign(&mut self, queue: QueueId, now: UnixMillis) {
        if self.pending.buckets.is_empty() {
            return;
        }
        self.expire(now);
        let continued = || Histogram {
            total: self.previous.get(&queue).map(|previous| previous.total).unwrap_or_default(),
            ..Histogram::default()
        };
        self.current.entry(queue).or_insert_with(continued).merge(&self.pending);
        self.pending.buckets.clear();
        (self.pending.max_ms, self.pending.total) = (0, (0, 0));
    }

    /// Drops the waits that are no longer recent.
    pub(crate) fn expire(&mut self, now: UnixMillis) {
        let period = now.0 / PERIOD_MS;
        // The clock may have been set back.
        if period != self.period {
            self.previous = std::mem::take(&mut self.current);
            if period != self.period + 1 {
                self.previous.clear();
            }
            self.period = period;
        }
    }

    pub(crate) fn remove(&mut self, queue: QueueId) {
        self.current.remove(&queue);
        self.previous.remove(&queue);
    }

    /// Returns a queue's percentiles.
    pub(crate) fn of(&mut self, queue: QueueId, now: UnixMillis) -> DeliveryWaits {
        self.expire(now);
        let (previous, current) = (self.previous.get(&queue), self.current.get(&queue));
        let Some(latest) = current.or(previous) else { return DeliveryWaits::default() };
        let mut both = Histogram::default();
        previous.into_iter().chain(current).for_each(|one| both.merge(one));
        let [p50_ms, p90_ms, p95_ms, p99_ms] = [50, 90, 95, 99].map(|percent| both.percentile(percent));
        let (total_deliveries, total_ms) = latest.total;
        DeliveryWaits {
            deliveries: both.count(),
            p50_ms,
            p90_ms,
            p95_ms,
            p99_ms,
            max_ms: both.max_ms,
            total_deliveries,
            total_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const Q: QueueId = QueueId(1);

    fn record(waits: &mut RecentWaits, at_ms: u64, values: impl IntoIterator<Item = u64>) {
        values.into_iter().for_each(|wait_ms| waits.pending.record(wait_ms));
        waits.assign(Q, UnixMillis(at_ms));
    }

    #[test]
    fn a_percentile_is_never_too_low_and_less_than_a_sixteenth_too_high() {
        for step in [1, 7, 1_000, 86_400_000, u64::MAX / 1000] {
            let mut waits = RecentWaits::default();
            record(&mut waits, 0, (1..=1000).rev().map(|index| index * step));
            let DeliveryWaits { deliveries, p50_ms, p90_ms, p95_ms, p99_ms, max_ms, .. } =
                waits.of(Q, UnixMillis(0));
            assert_eq!((deliveries, max_ms), (1000, 1000 * step));
            for (found, rank) in [(p50_ms, 500), (p90_ms, 900), (p95_ms, 950), (p99_ms, 990)] {
                assert!(
                    found >= rank * step && found - rank * step <= rank * step / 16,
                    "{found} {rank} {step}"
                );
            }
            assert!(waits.current[&Q].buckets.len() <= 16 * 10);
        }
    }

    #[test]
    fn a_wait_counts_for_one_to_two_minutes_and_the_totals_continue() {
        let mut waits = RecentWaits::default();
        record(&mut waits, 59_999, [9_000]);
        record(&mut waits, 60_000, [3]);
        let mut at = |now| {
            let found = waits.of(Q, UnixMillis(now));
            (found.deliveries, found.max_ms, found.total_deliveries, found.total_ms)
        };
        assert_eq!(
            [119_999, 120_000, 180_000].map(&mut at),
            [(2, 9_000, 2, 9_003), (1, 3, 2, 9_003), (0, 0, 0, 0)]
        );
    }

    #[test]
    fn waits_expire_after_the_clock_was_set_back() {
        let mut waits = RecentWaits::default();
        record(&mut waits, 600_000, [9_000]);
        record(&mut waits, 0, [3]);
        assert_eq!([0, 120_000].map(|now| waits.of(Q, UnixMillis(now)).max_ms), [3, 0]);
    }

    #[test]
    fn a_queue_without_recent_deliveries_takes_no_memory() {
        let mut waits = RecentWaits::default();
        record(&mut waits, 0, [5]);
        waits.assign(QueueId(2), UnixMillis(0));
        assert_eq!(waits.current.len(), 1);
        waits.expire(UnixMillis(120_000));
        assert!(waits.current.is_empty() && waits.previous.is_empty());
    }
}
