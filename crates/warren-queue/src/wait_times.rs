//! A histogram of the time that messages spend in their queues before their first delivery.

/// The times that messages have waited in a host's queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitTimes {
    /// The number of messages for each of [`Self::BOUNDS_MS`], and then for longer waits. Not cumulative.
    pub counts: [u64; Self::BOUNDS_MS.len() + 1],
    /// The sum of all waits, in milliseconds.
    pub sum_ms: u64,
}

impl WaitTimes {
    /// The inclusive upper bound of each bucket, in milliseconds.
    pub const BOUNDS_MS: [u64; 12] =
        [5, 25, 100, 250, 1_000, 5_000, 15_000, 60_000, 300_000, 900_000, 3_600_000, 86_400_000];

    /// Adds two histograms.
    #[must_use]
    pub fn saturating_add(mut self, other: Self) -> Self {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count = count.saturating_add(more);
        }
        Self { sum_ms: self.sum_ms.saturating_add(other.sum_ms), ..self }
    }

    pub(crate) fn record(&mut self, wait_ms: u64) {
        let bucket = Self::BOUNDS_MS.iter().take_while(|bound| wait_ms > **bound).count();
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.sum_ms = self.sum_ms.saturating_add(wait_ms);
    }
}
