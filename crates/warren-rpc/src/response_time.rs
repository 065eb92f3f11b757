//! Measures how long a peer takes to respond to heartbeats, and whether that is late.

use std::time::{Duration, Instant};

/// The response time at which a response counts as late, because it noticeably increases confirm latency.
const LATE_THRESHOLD: Duration = Duration::from_millis(75);
/// The factor by which a response time must also exceed the link's round-trip time to count as late. This
/// allows for nodes that are far apart.
const LATE_FACTOR: u32 = 3;

/// Tracks the periodic heartbeats of one connection.
#[derive(Debug, Default)]
pub(crate) struct ResponseTime {
    /// The last heartbeat and when it was sent, if it has no response yet.
    outstanding: Option<(u64, Instant)>,
    /// The last round-trip time.
    last: Duration,
    mean: Duration,
    /// The link's minimum round trip. It grows slowly, because routes can change.
    min_round_trip: Option<Duration>,
}

impl ResponseTime {
    pub(crate) fn on_sent(&mut self, number: u64, now: Instant) {
        self.outstanding = Some((number, now));
    }

    /// Records the response to heartbeat `number`, which also acknowledges an earlier outstanding heartbeat.
    pub(crate) fn on_response(&mut self, number: u64, now: Instant) {
        if let Some((_, sent)) = self.outstanding.take_if(|(sent_number, _)| *sent_number <= number) {
            self.last = now.saturating_duration_since(sent);
        }
    }

    /// Discards the outstanding heartbeat after this process stalled, which is not the peer's fault.
    pub(crate) fn discard_pending(&mut self) {
        self.outstanding = None;
    }

    /// Whether the peer has been responding late. `baseline` is the standing latency to the other peers.
    pub(crate) fn is_late(&mut self, now: Instant, baseline: Duration) -> bool {
        let elapsed = self.outstanding.map_or(self.last, |(_, sent)| now.saturating_duration_since(sent));
        self.mean = (self.mean * 3 + elapsed) / 4;
        let min_round_trip = self
            .min_round_trip
            .map_or(elapsed, |min_round_trip| elapsed.min(min_round_trip + min_round_trip / 100));
        self.min_round_trip = Some(min_round_trip);
        self.mean >= LATE_THRESHOLD && self.mean >= min_round_trip.max(baseline) * LATE_FACTOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the peer counts as late after each response time, given in milliseconds.
    fn lateness(responses: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let (mut times, mut now) = (ResponseTime::default(), Instant::now());
        let samples = (1..).zip(responses).map(|(number, ms)| {
            times.on_sent(number, now);
            if ms < 250 {
                times.on_response(number, now + Duration::from_millis(ms));
            }
            now += Duration::from_millis(250);
            times.is_late(now, Duration::ZERO)
        });
        samples.collect()
    }

    #[test]
    fn repeated_late_responses_are_detected_and_single_ones_are_not() {
        let of = |late: Vec<bool>| late.iter().filter(|late| **late).count();
        assert_eq!(of(lateness((0..100).map(|sample| if sample % 10 == 9 { 250 } else { 5 }))), 0);
        // Simulate a process that runs only briefly every 200 ms.
        assert!(of(lateness((0..100).map(|sample| 1 + sample * 61 % 190))) > 80);
        assert!(of(lateness((0..100).map(|sample| if sample % 2 == 0 { 3 } else { 250 }))) > 90);
    }

    #[test]
    fn a_peer_that_is_far_away_is_not_late() {
        assert!(lateness((0..1000).map(|sample| 110 + sample % 20)).iter().all(|late| !late));
        let slower = lateness((0..1000).map(|sample| if sample < 100 { 30 } else { 150 }));
        assert!(slower[110..150].iter().all(|late| *late) && !slower[999], "the link has become longer");
    }
}
