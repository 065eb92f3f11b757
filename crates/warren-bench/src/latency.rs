//! Latency histograms with three significant digits, and their summaries for reports.

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::clock::SECOND_NS;
use crate::error::BenchError;

/// A histogram of latencies.
#[derive(Debug)]
pub(crate) struct Latency(Histogram<u64>);

/// The lower bound of the histogram's range. Values outside the range are clamped.
const MIN_LATENCY_NS: u64 = 1_000;
const MAX_LATENCY_NS: u64 = 3_600 * SECOND_NS;

impl Latency {
    /// Creates an empty histogram.
    ///
    /// # Errors
    /// Returns an error if the histogram's bounds are invalid, which cannot happen with the constants above.
    pub(crate) fn new() -> Result<Self, BenchError> {
        Histogram::new_with_bounds(MIN_LATENCY_NS, MAX_LATENCY_NS, 3)
            .map(Self)
            .map_err(|error| BenchError::Usage(error.to_string()))
    }

    /// Records the time from `from_ns` to `to_ns`. A negative duration, which can occur if the times come
    /// from different machines, is recorded as 0.
    #[inline]
    pub(crate) fn record(&mut self, from_ns: u64, to_ns: u64) {
        self.0.saturating_record(to_ns.saturating_sub(from_ns));
    }

    /// Clears the histogram. Called at the end of the warm-up.
    pub(crate) fn clear(&mut self) {
        self.0.reset();
    }

    /// Merges another worker's latencies into this histogram.
    pub(crate) fn merge(&mut self, other: &Self) {
        // Both histograms have the same bounds, so all values fit.
        self.0 += &other.0;
    }

    /// Returns the number of recorded latencies.
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the median latency, in milliseconds.
    pub(crate) fn p50_ms(&self) -> f64 {
        milliseconds(self.0.value_at_quantile(0.5))
    }

    /// Summarizes the latencies. Returns `None` if there are none.
    pub(crate) fn summary(&self) -> Option<Summary> {
        (!self.0.is_empty()).then(|| Summary {
            count: self.0.len(),
            mean: milliseconds(self.0.mean() as u64),
            p50: milliseconds(self.0.value_at_quantile(0.5)),
            p95: milliseconds(self.0.value_at_quantile(0.95)),
            p99: milliseconds(self.0.value_at_quantile(0.99)),
            p999: milliseconds(self.0.value_at_quantile(0.999)),
            max: milliseconds(self.0.max()),
        })
    }
}

/// Latencies in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Summary {
    /// Number of recorded latencies.
    pub(crate) count: u64,
    /// Mean latency.
    pub(crate) mean: f64,
    /// The median.
    pub(crate) p50: f64,
    /// The 95th percentile.
    pub(crate) p95: f64,
    /// The 99th percentile.
    pub(crate) p99: f64,
    /// The 99.9th percentile.
    pub(crate) p999: f64,
    /// The maximum.
    pub(crate) max: f64,
}

/// Converts nanoseconds to milliseconds, rounded to whole microseconds.
fn milliseconds(ns: u64) -> f64 {
    (ns as f64 / 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_have_three_significant_digits() {
        let mut latency = Latency::new().unwrap();
        (1..=1_000).for_each(|ms| latency.record(5, 5 + ms * 1_000_000));
        let summary = latency.summary().unwrap();
        let near = |found: f64, expected: f64| {
            assert!((found / expected - 1.0).abs() < 0.002, "{found} is not {expected}")
        };
        near(summary.p50, 500.0);
        near(summary.p95, 950.0);
        near(summary.p99, 990.0);
        near(summary.p999, 999.0);
        near(summary.max, 1_000.0);
        near(summary.mean, 500.5);
        assert_eq!(summary.count, 1_000);
    }

    #[test]
    fn clearing_discards_the_warm_up() {
        let mut latency = Latency::new().unwrap();
        latency.record(0, 5 * SECOND_NS);
        latency.clear();
        assert_eq!(latency.summary(), None);
        latency.record(10, 5);
        // Values below the histogram's range are rounded up to it.
        let summary = latency.summary().unwrap();
        assert!(summary.count == 1 && summary.max <= 0.002, "{summary:?}");
    }
}
