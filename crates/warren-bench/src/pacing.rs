//! Schedules a producer's messages. At a fixed rate, latency is measured from each message's scheduled time, which
//! avoids coordinated omission: if the broker stalls for a second, every message scheduled in that second shows the
//! stall.

use crate::clock::SECOND_NS;

/// A producer's send schedule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Pacing {
    /// Messages are sent as fast as the broker accepts them.
    Unlimited,
    /// Message `k` is scheduled for `start_ns + k * interval_ns`.
    Fixed { start_ns: u64, interval_ns: f64 },
}

impl Pacing {
    /// Returns the schedule of producer `index` of `count`, for a total of `rate` messages per second starting at
    /// `start_ns`. The producers are staggered, so that their messages are not sent in bursts.
    pub(crate) fn fixed(rate: f64, index: usize, count: usize, start_ns: u64) -> Self {
        let between_any_ns = SECOND_NS as f64 / rate;
        let offset_ns = between_any_ns * index as f64;
        Self::Fixed { start_ns: start_ns + offset_ns as u64, interval_ns: between_any_ns * count as f64 }
    }

    /// Returns the scheduled time of message `sequence`, or `None` if the rate is not fixed.
    #[inline]
    pub(crate) fn due_ns(&self, sequence: u64) -> Option<u64> {
        match self {
            Self::Unlimited => None,
            Self::Fixed { start_ns, interval_ns } => Some(start_ns + (sequence as f64 * interval_ns) as u64),
        }
    }

    /// Returns the time from which the latency of message `sequence` is measured, or `None` if the message is
    /// not yet due at `now_ns`.
    #[inline]
    pub(crate) fn stamp_ns(&self, sequence: u64, now_ns: u64) -> Option<u64> {
        match self.due_ns(sequence) {
            None => Some(now_ns),
            Some(due_ns) => (due_ns <= now_ns).then_some(due_ns),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_messages_keep_their_scheduled_time() {
        let pacing = Pacing::fixed(1_000.0, 0, 1, 5_000_000);
        // After a 10 ms stall, the ten overdue messages are stamped with their scheduled times. The eleventh
        // is not due yet.
        let now_ns = 5_000_000 + 9_500_000;
        let stamps: Vec<_> = (0..=10).map(|sequence| pacing.stamp_ns(sequence, now_ns)).collect();
        let expected: Vec<_> =
            (0..=10).map(|sequence| (sequence < 10).then_some(5_000_000 + sequence * 1_000_000)).collect();
        assert_eq!(stamps, expected);
    }

    #[test]
    fn producers_are_staggered_evenly() {
        let mut due: Vec<_> = (0..4)
            .flat_map(|index| {
                let pacing = Pacing::fixed(100.0, index, 4, 0);
                (0..3).map(move |sequence| pacing.due_ns(sequence).unwrap())
            })
            .collect();
        due.sort_unstable();
        let expected: Vec<_> = (0..12).map(|turn| turn * 10_000_000).collect();
        assert_eq!(due, expected);
    }

    #[test]
    fn unpaced_messages_are_stamped_with_the_send_time() {
        assert_eq!(Pacing::Unlimited.stamp_ns(7, 42), Some(42));
    }
}
