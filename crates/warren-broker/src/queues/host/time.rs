//! Keeps a step of the wall clock out of a host's intervals.
//!
//! The state machine has one time scale, for stored timestamps and for intervals. A step forward would end every lease
//! at once, and a step back would stall every timer. The monotonic clock reveals such a step.

use std::time::Duration;

use tokio::time::Instant;
use warren_types::UnixMillis;

use crate::clock;

/// The difference between the two clocks that counts as a step. NTP slews both alike.
const STEP_MIN_MS: u64 = 1000;

/// The wall clock, without the steps that the host has not accepted.
#[derive(Clone, Copy)]
pub(super) struct HostClock {
    /// Simultaneous readings of this clock and of the monotonic one.
    origin: (UnixMillis, Instant),
    /// Whether the wall clock has stepped, so that the time is extrapolated from `origin`.
    is_detached: bool,
}

impl HostClock {
    pub(super) fn new() -> Self {
        Self { origin: (clock::now(), Instant::now()), is_detached: false }
    }

    pub(super) fn now(self) -> UnixMillis {
        if self.is_detached { self.extrapolate(Instant::now()) } else { clock::now() }
    }

    /// Returns whether the wall clock has stepped away from this one, which then ignores it.
    pub(super) fn detect_step(&mut self, now: Instant) -> bool {
        let differs = |at| self.extrapolate(at).0.abs_diff(clock::now().0) >= STEP_MIN_MS;
        // The thread may have stalled between the first two readings.
        self.is_detached = differs(now) && differs(Instant::now());
        self.is_detached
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
