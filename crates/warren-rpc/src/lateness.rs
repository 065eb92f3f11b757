//! Distinguishes sustained delays from brief ones.

use std::time::Duration;

/// Accumulated late time at which a delay counts as sustained.
const LASTING: Duration = Duration::from_millis(2500);
/// Cap on the accumulated time, so that it drains soon after the last delay.
const MOST: Duration = Duration::from_secs(5);

/// A leaky bucket of late time. Time that is not late drains it at half the rate, so anything that is late
/// more than a third of the time counts as a sustained delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lateness {
    late: Duration,
    lasts: bool,
}

impl Lateness {
    /// Records a sample taken `passed` after the previous one. Returns whether the delay is sustained.
    pub fn look(&mut self, passed: Duration, is_late: bool) -> bool {
        self.late =
            if is_late { (self.late + passed).min(MOST) } else { self.late.saturating_sub(passed / 2) };
        self.lasts = self.late >= LASTING || (self.lasts && !self.late.is_zero());
        self.lasts
    }

    /// Whether the bucket has drained.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.late.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOK: Duration = Duration::from_millis(250);

    /// The number of the first sample at which the delay counts as sustained.
    fn found(is_late: impl Fn(u32) -> bool) -> Option<u32> {
        let mut lateness = Lateness::default();
        (1..1000).find(|look| lateness.look(LOOK, is_late(*look)))
    }

    #[test]
    fn only_what_is_late_for_long_or_often_is_found() {
        assert_eq!(found(|_| true), Some(10));
        assert_eq!(found(|look| look < 9), None, "two seconds are short");
        assert!(found(|look| look % 2 == 0).is_some(), "half of the time");
        assert_eq!(found(|look| look % 4 == 0), None, "now and then");
    }

    #[test]
    fn a_lasting_delay_is_over_only_when_it_has_gone() {
        let mut lateness = Lateness::default();
        for _ in 0..40 {
            lateness.look(LOOK, true);
        }
        let over = (1..1000).find(|_| !lateness.look(LOOK, false));
        assert_eq!(over, Some(40), "the most that is counted, at half the rate");
        assert!(lateness.is_over());
    }
}
