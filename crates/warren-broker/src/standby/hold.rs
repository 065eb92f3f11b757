//! Decides when a standby reports an upgrade hold to its primary, and when it lifts one.

use std::time::Duration;

use tokio::time::Instant;

/// How long the nodes get to announce their log format after a hold has ended.
const ANNOUNCE_TIME: Duration = Duration::from_secs(5);

pub(super) struct HoldTimer {
    /// The last time at which a hold may have applied. A cluster drops its own when it becomes a standby.
    held_at: Instant,
    /// The earliest time at which a hold is lifted again.
    next_lift: Instant,
}

impl HoldTimer {
    pub(super) fn new(now: Instant) -> Self {
        Self { held_at: now, next_lift: now }
    }

    pub(super) fn observe(&mut self, has_hold: bool, now: Instant) {
        if has_hold {
            self.held_at = now;
        }
    }

    /// Whether a hold may be the reason for the format that the nodes have announced.
    pub(super) fn is_held(&self, has_hold: bool, now: Instant) -> bool {
        has_hold || now < self.held_at + ANNOUNCE_TIME
    }

    /// Returns whether to lift the hold now. A lift is repeated, in case a later change has undone it.
    pub(super) fn start_lift(&mut self, has_hold: bool, now: Instant) -> bool {
        let is_due = has_hold && self.next_lift <= now;
        if is_due {
            self.next_lift = now + ANNOUNCE_TIME;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_is_reported_until_the_nodes_have_had_time_to_announce() {
        let started = Instant::now();
        let at = |ms| started + Duration::from_millis(ms);
        let mut timer = HoldTimer::new(started);
        assert_eq!([0, 4999, 5000].map(|ms| timer.is_held(false, at(ms))), [true, true, false]);
        assert!(timer.is_held(true, at(60_000)));
        timer.observe(true, at(60_000));
        timer.observe(false, at(61_000));
        assert_eq!([61_000, 64_999, 65_000].map(|ms| timer.is_held(false, at(ms))), [true, true, false]);
    }

    #[test]
    fn a_lift_is_repeated_at_intervals_while_the_hold_lasts() {
        let started = Instant::now();
        let mut timer = HoldTimer::new(started);
        for (ms, has_hold, expected) in [
            (0, false, false),
            (0, true, true),
            (4999, true, false),
            (5000, true, true),
            (60_000, false, false),
        ] {
            assert_eq!(timer.start_lift(has_hold, started + Duration::from_millis(ms)), expected, "{ms} ms");
        }
    }
}
