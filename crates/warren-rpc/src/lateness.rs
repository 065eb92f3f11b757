//! Distinguishes sustained delays from brief ones.

use std::time::Duration;

/// Accumulated late time at which a delay counts as sustained.
const SUSTAINED_THRESHOLD: Duration = Duration::from_millis(2500);
/// Cap on the accumulated time, so that it drains soon after the last delay.
const CAPACITY: Duration = Duration::from_secs(5);

/// A leaky bucket that accumulates the time during which samples are late. On-time samples drain it at half
/// the rate, so being late more than a third of the time counts as a sustained delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lateness {
    late: Duration,
    is_sustained: bool,
}

impl Lateness {
    /// Records a sample taken `elapsed` after the previous one. Returns whether the delay is sustained.
    pub fn sample(&mut self, elapsed: Duration, is_late: bool) -> bool {
        self.late =
            if is_late { (self.late + elapsed).min(CAPACITY) } else { self.late.saturating_sub(elapsed / 2) };
        self.is_sustained = self.late >= SUSTAINED_THRESHOLD || (self.is_sustained && !self.late.is_zero());
        self.is_sustained
    }

    /// Whether the bucket has drained.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.late.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(250);

    /// The number of the first sample at which the delay counts as sustained.
    fn first_detection(is_late: impl Fn(u32) -> bool) -> Option<u32> {
        let mut lateness = Lateness::default();
        (1..1000).find(|sample| lateness.sample(INTERVAL, is_late(*sample)))
    }

    #[test]
    fn only_long_or_frequent_delays_count_as_sustained() {
        assert_eq!(first_detection(|_| true), Some(10));
        assert_eq!(first_detection(|sample| sample < 9), None, "two seconds are short");
        assert!(first_detection(|sample| sample % 2 == 0).is_some(), "half of the time");
        assert_eq!(first_detection(|sample| sample % 4 == 0), None, "now and then");
    }

    #[test]
    fn a_sustained_delay_ends_only_when_the_bucket_is_empty() {
        let mut lateness = Lateness::default();
        for _ in 0..40 {
            lateness.sample(INTERVAL, true);
        }
        let over = (1..1000).find(|_| !lateness.sample(INTERVAL, false));
        assert_eq!(over, Some(40), "the capacity, drained at half the rate");
        assert!(lateness.is_drained());
    }
}
