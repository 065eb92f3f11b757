//! A time series in bounded memory, with a fine resolution for the last few minutes and a coarse one for the
//! last day.

use std::collections::VecDeque;

/// Maximum number of gaps that a series remembers.
const GAPS_MAX: usize = 64;

/// The sampling interval and the capacity of one level.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resolution {
    pub(super) interval_ms: u64,
    pub(super) capacity: usize,
}

/// A time series with `N` values per sample.
#[derive(Debug)]
pub(super) struct Series<const N: usize> {
    levels: Vec<(Resolution, VecDeque<Sample<N>>)>,
    /// The times of the samples before and after each period in which the values were unknown, oldest first.
    gaps: VecDeque<(u64, u64)>,
    /// Whether the values have been unknown since the newest sample.
    is_interrupted: bool,
}

/// The values at one point in time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sample<const N: usize> {
    pub(super) at_ms: u64,
    pub(super) values: [u64; N],
}

impl<const N: usize> Series<N> {
    /// Creates an empty series. `resolutions` must be ordered from fine to coarse.
    pub(super) fn new(resolutions: &[Resolution]) -> Self {
        let levels = resolutions.iter().map(|resolution| (*resolution, VecDeque::new())).collect();
        Self { levels, gaps: VecDeque::new(), is_interrupted: false }
    }

    /// Records that the values are unknown until the next sample.
    pub(super) fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    pub(super) fn push(&mut self, sample: Sample<N>) {
        if std::mem::take(&mut self.is_interrupted)
            && let Some(newest) = self.levels.first().and_then(|(_, samples)| samples.back())
        {
            if self.gaps.len() >= GAPS_MAX {
                self.gaps.pop_front();
            }
            self.gaps.push_back((newest.at_ms, sample.at_ms));
        }
        for (resolution, samples) in &mut self.levels {
            // A sample may be 10% early, because the recorder's timer is not exact.
            let due = |last: &Sample<N>| last.at_ms + resolution.interval_ms * 9 / 10 <= sample.at_ms;
            if samples.back().is_none_or(due) {
                if samples.len() >= resolution.capacity {
                    samples.pop_front();
                }
                samples.push_back(sample);
            }
        }
    }

    /// Returns the newest sample followed by one for every `step_ms` before it, going back `age_ms`. Values
    /// are interpolated linearly. Times before the oldest sample or in a gap are omitted.
    pub(super) fn resample(&self, age_ms: u64, step_ms: u64) -> Vec<Sample<N>> {
        let first = |samples: &VecDeque<Sample<N>>| samples.front().map(|first| first.at_ms);
        let oldest = self.levels.iter().filter_map(|(_, samples)| first(samples)).min();
        let newest = self.levels.first().and_then(|(_, samples)| samples.back());
        let (Some(oldest), Some(newest)) = (oldest, newest) else { return Vec::new() };
        let end_ms = oldest.max(newest.at_ms.saturating_sub(age_ms));
        let reaches = |samples: &VecDeque<Sample<N>>| first(samples).is_some_and(|first| first <= end_ms);
        let Some((_, samples)) = self.levels.iter().find(|(_, samples)| reaches(samples)) else {
            return vec![*newest];
        };
        let mut found = vec![*newest];
        let mut at_ms = newest.at_ms;
        while let Some(earlier) = at_ms.checked_sub(step_ms.max(1)).filter(|earlier| *earlier >= end_ms) {
            at_ms = earlier;
            if self.gaps.iter().any(|(from, to)| *from < at_ms && at_ms < *to) {
                continue;
            }
            let after = samples.partition_point(|sample| sample.at_ms <= at_ms);
            let before = after.checked_sub(1).and_then(|before| samples.get(before));
            let Some(before) = before else { break };
            found.push(before.interpolate(samples.get(after).unwrap_or(newest), at_ms));
        }
        found
    }
}

impl<const N: usize> Sample<N> {
    /// Interpolates between this sample and a later one.
    fn interpolate(&self, later: &Self, at_ms: u64) -> Self {
        let span = later.at_ms.saturating_sub(self.at_ms).max(1) as f64;
        let share = at_ms.saturating_sub(self.at_ms) as f64 / span;
        let mut values = self.values;
        for (value, later) in values.iter_mut().zip(later.values) {
            // The conversion is exact below 2^53, which no counter reaches.
            *value = (*value as f64 + (later as f64 - *value as f64) * share).round() as u64;
        }
        Self { at_ms, values }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_are_not_interpolated() {
        let mut series = Series::<1>::new(&[Resolution { interval_ms: 2, capacity: 10 }]);
        for at_ms in [0, 2, 10, 12] {
            series.push(Sample { at_ms, values: [at_ms] });
            if at_ms == 2 {
                series.interrupt();
            }
        }
        assert_eq!(Vec::from_iter(series.resample(12, 2).iter().map(|sample| sample.at_ms)), [12, 10, 2, 0]);
    }

    #[test]
    fn older_samples_have_a_coarser_resolution() {
        let mut series = Series::<1>::new(&[
            Resolution { interval_ms: 2, capacity: 5 },
            Resolution { interval_ms: 10, capacity: 10 },
        ]);
        for at_ms in (0..=100).step_by(2) {
            series.push(Sample { at_ms, values: [at_ms] });
        }
        let values =
            |age, step| series.resample(age, step).iter().map(|sample| sample.values[0]).collect::<Vec<_>>();
        assert_eq!(values(8, 2), [100, 98, 96, 94, 92]);
        assert_eq!(values(80, 20), [100, 80, 60, 40, 20]);
        assert_eq!(values(200, 45), [100, 55, 10], "times before the oldest sample are omitted");
        assert!(series.levels.iter().all(|(resolution, samples)| samples.len() <= resolution.capacity));
        assert!(Series::<1>::new(&[]).resample(5, 1).is_empty());
    }
}
