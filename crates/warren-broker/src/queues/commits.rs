//! Measures the commit latency of a host's records, which is the time until they are replicated and applied.
//! It uses the timestamps of the host task's wakeups, which avoids extra clock reads.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The upper bound of each histogram bucket, in microseconds. A final bucket holds the rest.
pub const COMMIT_BOUNDS_US: [u64; 12] =
    [500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000];
const BUCKETS: usize = COMMIT_BOUNDS_US.len() + 1;

/// A histogram of commit latencies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitLatencies {
    /// Number of records in each bucket.
    pub classes: [u64; BUCKETS],
    /// The sum of all latencies, in microseconds.
    pub sum_us: u64,
    /// The latency of the most recent record, in microseconds.
    pub last_us: u64,
}

impl CommitLatencies {
    /// Merges two histograms, keeping the larger last latency.
    #[must_use]
    pub fn saturating_add(mut self, other: Self) -> Self {
        self.classes.iter_mut().zip(other.classes).for_each(|(count, more)| *count += more);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
        self.last_us = self.last_us.max(other.last_us);
        self
    }

    fn add(&mut self, latency: Duration) {
        let latency = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let class = COMMIT_BOUNDS_US.iter().take_while(|bound| latency > **bound).count();
        if let Some(count) = self.classes.get_mut(class) {
            *count += 1;
        }
        self.sum_us = self.sum_us.saturating_add(latency);
        self.last_us = latency;
    }
}

/// Tracks in-flight records to measure their commit latency.
#[derive(Default)]
pub(super) struct CommitLatencyTracker {
    proposed: VecDeque<Instant>,
    pub(super) commits: CommitLatencies,
}

impl CommitLatencyTracker {
    pub(super) fn proposed(&mut self, now: Instant) {
        self.proposed.push_back(now);
    }

    /// Records that the oldest `count` records were applied.
    pub(super) fn applied(&mut self, count: usize, now: Instant) {
        for since in self.proposed.drain(..count.min(self.proposed.len())) {
            self.commits.add(now.saturating_duration_since(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_bucketed_by_latency() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut watch = CommitLatencyTracker::default();
        watch.proposed(start);
        watch.proposed(at(1));
        watch.applied(1, at(3));
        watch.applied(5, at(10_001));
        let commits = watch.commits;
        assert_eq!((commits.classes[3], commits.classes[12]), (1, 1));
        assert_eq!((commits.sum_us, commits.last_us), (10_003_000, 10_000_000));
        assert_eq!(commits.saturating_add(commits).classes[3], 2);
    }
}
