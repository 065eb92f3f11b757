//! Measures the age of a stream's messages without their timestamps.
//!
//! Timestamps never decrease, so after one that is far ahead, no later message looks old. The leader therefore notes
//! how far the stream had grown at which time. The samples are not stored: only the leader's own intervals are
//! monotonic, and a sample from a clock that was behind would remove messages early.

use std::collections::VecDeque;

use warren_types::{Position, UnixMillis};

/// The number of samples per maximum age. A message outlives the maximum age by at most one such interval.
const SAMPLES_PER_AGE: u64 = 32;

/// The positions that a stream has reached under this leader.
#[derive(Debug, Default)]
pub(super) struct ObservedAges {
    /// The stream's next position at each time, oldest first.
    samples: VecDeque<(UnixMillis, Position)>,
    expired_before: Position,
}

impl ObservedAges {
    /// Notes that the messages before `next` exist at `now`.
    pub(super) fn observe(&mut self, now: UnixMillis, next: Position, max_age_ms: u64) {
        let has_passed = |time: UnixMillis, ms: u64| time.0.saturating_add(ms) <= now.0;
        while let Some((_, position)) = self.samples.pop_front_if(|(time, _)| has_passed(*time, max_age_ms)) {
            self.expired_before = position;
        }
        let is_due = self.samples.back().map_or(self.expired_before < next, |(time, position)| {
            *position < next && has_passed(*time, max_age_ms / SAMPLES_PER_AGE)
        });
        if is_due {
            self.samples.push_back((now, next));
        }
    }

    /// Returns the position before which all messages have reached the maximum age.
    pub(super) fn expired_before(&self) -> Position {
        self.expired_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_samples_expire_each_message_shortly_after_the_maximum_age() {
        let mut ages = ObservedAges::default();
        for now in 1..10_000_u64 {
            ages.observe(UnixMillis(now), Position(now), 3200);
            let oldest = now.saturating_sub(3200);
            assert!((oldest.saturating_sub(100)..=oldest).contains(&ages.expired_before().0), "{now}");
            assert!(ages.samples.len() <= 32);
        }
    }
}
