//! Spaces deliveries evenly to enforce a rate. Idle time earns no credit, so there are no bursts.

use warren_types::UnixMillis;
use warren_types::groups::Rate;

const NS_PER_MS: u64 = 1_000_000;
/// A delivery that is late by up to this much does not postpone the following ones. Timers always fire a little
/// late, which would otherwise lower the rate.
const CATCH_UP_NS: u64 = 50 * NS_PER_MS;

/// The bit of a time that marks the delivery as assumed.
const ASSUMED: u64 = 1 << 63;

/// Whether the interval is too long for a new leader to wait it out. The times of such deliveries are stored.
pub(crate) fn is_slow(rate: Option<Rate>) -> bool {
    rate.is_some_and(|rate| rate.interval_ns() > 1000 * NS_PER_MS)
}

/// The time for which the last delivery was scheduled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RateLimiter {
    last_ns: u64,
}

impl RateLimiter {
    /// Creates a limiter that behaves as if a message had been delivered at `time`.
    pub(crate) fn after_delivery_at(time: UnixMillis) -> Self {
        Self { last_ns: nanoseconds(time) }
    }

    /// Marks the last delivery as one that an earlier leader may or may not have made. [Slow](is_slow) rates ignore it.
    pub(crate) fn assumed(self) -> Self {
        Self { last_ns: self.last_ns | ASSUMED }
    }

    /// Returns when the next delivery is allowed, or `None` if it is allowed now.
    pub(crate) fn blocked_until(self, rate: Option<Rate>, now: UnixMillis) -> Option<UnixMillis> {
        let due = UnixMillis(self.due_ns(rate?).div_ceil(NS_PER_MS));
        (due > now).then_some(due)
    }

    /// Counts a delivery.
    pub(crate) fn record(&mut self, rate: Option<Rate>, now: UnixMillis) {
        let now = nanoseconds(now);
        let due = rate.map(|rate| self.due_ns(rate));
        self.last_ns = due.filter(|due| now.saturating_sub(*due) <= CATCH_UP_NS).unwrap_or(now);
    }

    /// Keeps deliveries going after the clock has been set back.
    pub(crate) fn clamp(&mut self, now: UnixMillis) {
        self.last_ns = self.last_ns.min(nanoseconds(now) | (self.last_ns & ASSUMED));
    }

    fn due_ns(self, rate: Rate) -> u64 {
        let last_ns = self.last_ns & !ASSUMED;
        let is_ignored = last_ns == 0 || (last_ns != self.last_ns && is_slow(Some(rate)));
        if is_ignored { 0 } else { last_ns.saturating_add(rate.interval_ns()) }
    }
}

fn nanoseconds(time: UnixMillis) -> u64 {
    time.0.saturating_mul(NS_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the deliveries in ten seconds, if the queue is served every `step_ms`.
    fn deliveries(per_second: f64, step_ms: usize) -> u64 {
        let (rate, mut limiter, mut count) = (Rate::from_per_second(per_second), RateLimiter::default(), 0);
        for now in (1_000_000..=1_010_000).step_by(step_ms).map(UnixMillis) {
            while limiter.blocked_until(rate, now).is_none() {
                limiter.record(rate, now);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn the_rate_is_exact_although_timers_are_late() {
        let counts =
            [(0.5, 1), (100.0, 1), (100.0, 40), (25_000.0, 5)].map(|(rate, step)| deliveries(rate, step));
        assert_eq!(counts, [6, 1001, 1001, 250_001]);
    }

    #[test]
    fn idle_time_earns_no_burst() {
        assert_eq!(deliveries(100.0, 1000), 11);
    }
}
