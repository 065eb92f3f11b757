//! Measures how fast counters and gauges change. Every rate that Warren reports comes from a [`RateWindow`].
//!
//! A rate is a weighted mean over the last [`SPAN_MS`]. The weight of a change rises after it happens and falls before it
//! leaves the window, so a message every two seconds gives a constant rate. With equal weights, that rate would vary by
//! 20%. All windows use the same weights, so the sum of several rates is the rate of the sum.

use crate::UnixMillis;

/// Rates are integers: the change in this many milliseconds. The period is long, so that low rates keep their precision.
pub const PERIOD_MS: u64 = 1_000_000;
/// How long a change affects the rate, in milliseconds.
pub const SPAN_MS: u64 = 10_000;
/// How long a weight takes to rise, and to fall. This makes the rate exact for periods that divide 4 s or 6 s.
const RAMP_MS: u64 = 4_000;
/// The integral of the weights over the window.
const WEIGHT_SUM: u64 = RAMP_MS * (SPAN_MS - RAMP_MS);
/// Changes within this many milliseconds share a bucket, which limits a window to about 20 buckets.
const BUCKET_MS: u64 = 500;

/// The recent changes of `N` values.
#[derive(Clone, Debug)]
pub struct RateWindow<const N: usize> {
    values: [u64; N],
    /// Oldest first.
    buckets: Vec<Bucket<N>>,
}

#[derive(Clone, Copy, Debug)]
struct Bucket<const N: usize> {
    first_ms: u64,
    last_ms: u64,
    changes: [i64; N],
}

impl<const N: usize> Default for RateWindow<N> {
    fn default() -> Self {
        Self::starting_at([0; N])
    }
}

impl<const N: usize> RateWindow<N> {
    /// Creates a window in which `values` have not changed.
    #[must_use]
    pub fn starting_at(values: [u64; N]) -> Self {
        Self { values, buckets: Vec::new() }
    }

    /// Records the current values, and returns whether any has changed. A change counts as having happened at `now`, so
    /// call this with each change, or several times per second.
    pub fn record(&mut self, values: [u64; N], now: UnixMillis) -> bool {
        if values == self.values {
            return false;
        }
        if self.buckets.last().is_none_or(|last| last.first_ms.abs_diff(now.0) >= BUCKET_MS) {
            // A bucket is in the future if the clock was set back.
            self.buckets.retain(|bucket| bucket.first_ms <= now.0 && bucket.age_ms(now) < SPAN_MS);
            self.buckets.reserve_exact(1);
            self.buckets.push(Bucket { first_ms: now.0, last_ms: now.0, changes: [0; N] });
        }
        if let Some(last) = self.buckets.last_mut() {
            last.last_ms = last.last_ms.max(now.0);
            for ((change, value), before) in last.changes.iter_mut().zip(values).zip(self.values) {
                *change = change.saturating_add(value.wrapping_sub(before).cast_signed());
            }
        }
        self.values = values;
        true
    }

    /// Returns each value's rate of change per [`PERIOD_MS`]. It is rounded away from 0, so that any traffic is visible.
    #[must_use]
    pub fn signed_rates(&self, now: UnixMillis) -> [i64; N] {
        let mut sums = [0_i128; N];
        for bucket in &self.buckets {
            let weight = i128::from(bucket.weight(now));
            for (sum, change) in sums.iter_mut().zip(bucket.changes) {
                *sum += i128::from(change) * weight;
            }
        }
        sums.map(|sum| {
            let size = (sum.unsigned_abs() * u128::from(PERIOD_MS)).div_ceil(u128::from(WEIGHT_SUM));
            let size = i64::try_from(size).unwrap_or(i64::MAX);
            if sum < 0 { -size } else { size }
        })
    }

    /// Like [`Self::signed_rates`], for counters.
    #[must_use]
    pub fn rates(&self, now: UnixMillis) -> [u64; N] {
        self.signed_rates(now).map(|rate| u64::try_from(rate).unwrap_or_default())
    }

    /// Returns each counter's increase in the last [`SPAN_MS`].
    #[must_use]
    pub fn increases(&self, now: UnixMillis) -> [u64; N] {
        let mut sums = [0_u64; N];
        for bucket in self.buckets.iter().filter(|bucket| bucket.weight(now) > 0) {
            for (sum, change) in sums.iter_mut().zip(bucket.changes) {
                *sum = sum.saturating_add_signed(change);
            }
        }
        sums
    }
}

impl<const N: usize> Bucket<N> {
    fn age_ms(&self, now: UnixMillis) -> u64 {
        now.0.abs_diff(self.first_ms.midpoint(self.last_ms)).max(1)
    }

    fn weight(&self, now: UnixMillis) -> u64 {
        let age_ms = self.age_ms(now);
        age_ms.min(RAMP_MS).min(SPAN_MS.saturating_sub(age_ms))
    }
}

/// Converts an increase in `period_ms` to a rate per [`PERIOD_MS`]. Nodes of release 0.4.0 report periods of any length,
/// and increases can be added only if their periods are equal.
#[must_use]
pub fn rescale(increase: u64, period_ms: u64) -> u64 {
    if increase == 0 || period_ms == PERIOD_MS {
        return increase;
    }
    let rate = (u128::from(increase) * u128::from(PERIOD_MS)).checked_div(u128::from(period_ms));
    u64::try_from(rate.unwrap_or_default()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_until_it_leaves_the_window() {
        let mut window = RateWindow::starting_at([5, 100]);
        assert!(!window.record([5, 100], UnixMillis(50_000)));
        assert!(window.record([11, 94], UnixMillis(50_000)));
        assert_eq!(window.rates(UnixMillis(50_000)), [1, 0]);
        assert_eq!(window.signed_rates(UnixMillis(55_000)), [1_000, -1_000], "one per second");
        assert_eq!(window.increases(UnixMillis(59_999)), [6, 0]);
        assert_eq!(window.signed_rates(UnixMillis(60_000)), [0, 0]);
    }

    #[test]
    fn a_window_stays_small_and_recovers_from_a_clock_that_was_set_back() {
        let mut window = RateWindow::default();
        for count in 0..4_000 {
            let now = UnixMillis(if count < 2_000 { 9_000_000 } else { 1_000_000 } + count * 10);
            window.record([count], now);
            assert!(window.buckets.len() <= 21, "{count}");
        }
        let [rate] = window.rates(UnixMillis(1_040_000));
        assert!((99_000..=101_000).contains(&rate), "{rate}");
    }

    #[test]
    fn increases_of_other_periods_are_rescaled() {
        assert_eq!([rescale(5, 5_000), rescale(7, PERIOD_MS), rescale(5, 0)], [1_000, 7, 0]);
    }
}
