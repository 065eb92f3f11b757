//! Measures the age of a stream's messages without their timestamps.
//!
//! Timestamps never decrease, so after one that is far ahead, no later message looks old. The leader therefore notes
//! how far the stream had grown at which time. The samples are not stored: only the leader's own intervals are
//! monotonic, and a sample from a clock that was behind would remove messages early.

use std::collections::VecDeque;

use warren_types::{Position, UnixMillis};

/// The number of samples per maximum age. A message outlives the maximum age by at most one such interval.
const SAMPLES_PER_AGE: u64 = 32;

/// A stream's next position at some times under this leader, oldest first.
#[derive(Debug, Default)]
pub(super) struct ObservedAges(VecDeque<(UnixMillis, Position)>);

impl ObservedAges {
    /// Notes that the messages before `next` exist at `now`.
    pub(super) fn observe(&mut self, now: UnixMillis, next: Position, max_age_ms: u64) {
        let expired_before = self.expired_before(now, max_age_ms);
        self.0.retain(|(_, position)| *position >= expired_before);
        let is_due = self.0.back().is_none_or(|(time, position)| {
            *position < next && time.0.saturating_add(max_age_ms / SAMPLES_PER_AGE) <= now.0
        });
        if is_due {
            self.0.push_back((now, next));
        }
    }

    /// Returns the position before which all messages have reached the maximum age.
    pub(super) fn expired_before(&self, now: UnixMillis, max_age_ms: u64) -> Position {
        let expired = self.0.iter().take_while(|(time, _)| time.0.saturating_add(max_age_ms) <= now.0);
        expired.last().map_or(Position(0), |(_, position)| *position)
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
            assert!(
                (oldest.saturating_sub(100)..=oldest).contains(&ages.expired_before(UnixMillis(now), 3200).0),
                "{now}"
            );
            assert!(ages.0.len() <= 33);
        }
    }
}
