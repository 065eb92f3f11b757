//! Keeps a step of the wall clock out of a host's intervals.
//!
//! The state machine has one time scale, for stored timestamps and for intervals. A step forward would end every lease
//! at once, and a step back would stall every timer. The monotonic clock reveals such a step.

use std::time::Duration;

use tokio::time::Instant;
use warren_queue::WallOffset;
use warren_types::UnixMillis;

use crate::clock;

/// The difference between the two clocks that counts as a step. NTP slews both alike.
const STEP_MIN_MS: u64 = 1000;

/// The wall clock, without its steps.
#[derive(Clone, Copy)]
pub(super) struct HostClock {
    /// Simultaneous readings of this clock and of the monotonic one.
    origin: (UnixMillis, Instant),
    /// The wall clock at the last check, unless it had stepped.
    checked: Option<UnixMillis>,
    /// The sum of the accepted steps. After the first one, this clock is purely monotonic.
    offset: Option<WallOffset>,
}

impl HostClock {
    pub(super) fn new() -> Self {
        let wall = clock::now();
        Self { origin: (wall, Instant::now()), checked: Some(wall), offset: None }
    }

    pub(super) fn now(self) -> UnixMillis {
        if self.offset.is_some() { self.extrapolate(Instant::now()) } else { self.without_step(clock::now()) }
    }

    pub(super) fn offset(self) -> WallOffset {
        self.offset.unwrap_or_default()
    }

    /// Adds a detected step to the offset. This clock advances by a millisecond, which separates the times before the
    /// step from those after it.
    pub(super) fn accept_step(&mut self) -> WallOffset {
        self.origin.0 = UnixMillis(self.origin.0.0.saturating_add(1));
        let ahead_ms = clock::now().0.wrapping_sub(self.extrapolate(Instant::now()).0);
        *self.offset.insert(WallOffset(ahead_ms.cast_signed()))
    }

    /// A step can also happen between two checks, which is where a busy host spends its time.
    fn without_step(self, wall: UnixMillis) -> UnixMillis {
        if self.checked.is_some_and(|checked| is_near(checked, wall)) {
            return wall;
        }
        let expected = self.extrapolate(Instant::now());
        if is_near(expected, wall) { wall } else { expected }
    }

    /// Returns whether the wall clock has stepped away from this one, which then ignores it.
    pub(super) fn detect_step(&mut self, now: Instant) -> bool {
        let check = |at| {
            Some(clock::now()).filter(|wall| is_near(self.offset().to_wall(self.extrapolate(at)), *wall))
        };
        // The thread may have stalled between the first two readings.
        self.checked = check(now).or_else(|| check(Instant::now()));
        self.checked.is_none()
    }

    pub(super) fn duration_until(self, at: UnixMillis) -> Duration {
        Duration::from_millis(at.0.saturating_sub(self.now().0).max(1))
    }

    /// Waits until this clock has reached `at`.
    pub(super) async fn until(self, at: Option<UnixMillis>) {
        tokio::time::sleep(at.map_or(Duration::from_millis(1), |at| self.duration_until(at))).await;
    }

    fn extrapolate(self, at: Instant) -> UnixMillis {
        let (time, since) = self.origin;
        let elapsed_ms = u64::try_from(at.duration_since(since).as_millis()).unwrap_or(u64::MAX);
        UnixMillis(time.0.saturating_add(elapsed_ms))
    }
}

fn is_near(one: UnixMillis, other: UnixMillis) -> bool {
    one.0.abs_diff(other.0) < STEP_MIN_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn a_step_is_ignored_before_it_is_detected() {
        let clock = HostClock::new();
        let UnixMillis(start) = clock.origin.0;
        assert_eq!(clock.without_step(UnixMillis(start + 5)), UnixMillis(start + 5));
        for stepped in [start + DAY_MS, start - DAY_MS] {
            assert!((start..start + DAY_MS).contains(&clock.without_step(UnixMillis(stepped)).0));
        }
    }
}
