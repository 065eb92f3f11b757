//! Estimates a link's standing latency (the delay that affects every packet), and derives from it how much
//! timeouts must be extended.
//!
//! The estimate uses the fastest round trip of each heartbeat interval, as CoDel does. A lost packet or a
//! paused peer delays some responses, but only distance or a standing queue delays all of them.

use std::time::Duration;

use crate::congestion::QueueingDelay;

/// The cap on a round-trip sample, which lets the estimate recover within a minute.
const SAMPLE_MAX: Duration = Duration::from_secs(2);
/// Latency that the fixed timeouts already allow for.
const NORMAL_LATENCY: Duration = Duration::from_millis(50);
/// Extra round trips allowed on a slow network. TCP needs about three to recover from a lost packet, and a saturated
/// link often loses the retransmission too.
const EXTRA_ROUND_TRIPS: u32 = 6;
/// Upper bound of [`extra_timeout`]. It stays below the HTTP/2 keepalive, which closes a silent connection.
pub(crate) const EXTRA_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The latency of the link to one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    /// The fastest round trip since the last tick.
    sample: Option<Duration>,
    smoothed: Duration,
    standing: Duration,
    min: Option<Duration>,
    queueing: QueueingDelay,
}

impl Latency {
    pub(crate) fn record(&mut self, round_trip: Duration) {
        for fastest in [&mut self.sample, &mut self.min] {
            *fastest = Some(fastest.map_or(round_trip, |known| known.min(round_trip)));
        }
    }

    /// Ends a heartbeat interval and updates the estimate. The estimate rises within a second but takes about
    /// five to halve, because the queue of a saturated link drains occasionally.
    pub(crate) fn tick(&mut self) {
        self.queueing.tick(self.sample);
        if let Some(sample) = self.sample.take() {
            self.smoothed = (self.smoothed * 3 + sample.min(SAMPLE_MAX)) / 4;
        }
        self.standing = self.smoothed.max(self.standing - self.standing / 32);
    }

    /// Returns the standing latency, which is the round-trip time of the fastest recent responses.
    pub(crate) fn standing(&self) -> Duration {
        self.standing
    }

    pub(crate) fn queueing(&self) -> QueueingDelay {
        self.queueing
    }

    /// Returns the fastest round trip ever measured, or zero if there is no measurement yet.
    pub(crate) fn min(&self) -> Duration {
        self.min.unwrap_or_default()
    }
}

/// The time to add to failure detection timeouts on a network with this standing latency.
pub(crate) fn extra_timeout(latency: Duration) -> Duration {
    (latency.saturating_sub(NORMAL_LATENCY) * EXTRA_ROUND_TRIPS).min(EXTRA_TIMEOUT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds the round trips of several intervals, in milliseconds, and returns the extra timeout.
    fn after(latency: &mut Latency, intervals: usize, round_trips: &[u64]) -> Duration {
        for _ in 0..intervals {
            round_trips.iter().for_each(|ms| latency.record(Duration::from_millis(*ms)));
            latency.tick();
        }
        extra_timeout(latency.standing())
    }

    #[test]
    fn silence_and_outliers_do_not_delay_failure_detection() {
        let mut latency = Latency::default();
        assert_eq!(after(&mut latency, 20, &[40]), Duration::ZERO);
        assert_eq!(after(&mut latency, 20, &[]), Duration::ZERO);
        assert_eq!(after(&mut latency, 20, &[5000, 210, 10]), Duration::ZERO);
    }

    #[test]
    fn a_standing_queue_extends_timeouts_until_it_has_been_gone_for_a_while() {
        let mut latency = Latency::default();
        assert!(after(&mut latency, 4, &[800]) > Duration::from_secs(2));
        assert!(after(&mut latency, 4, &[1]) > Duration::from_secs(2));
        assert_eq!(after(&mut latency, 100, &[9000]), EXTRA_TIMEOUT_MAX);
        assert_eq!(after(&mut latency, 120, &[1]), Duration::ZERO);
    }
}
