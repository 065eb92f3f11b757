//! Measures how long a peer takes to respond to heartbeats, and whether that is late.

use std::time::{Duration, Instant};

/// A response this slow is late, because it shows in the confirm latency.
const LATE: Duration = Duration::from_millis(75);
/// A late response must also exceed the link's round trip by this factor, because nodes may be far apart.
const TIMES: u32 = 3;

/// Tracks the periodic heartbeats of one connection.
#[derive(Debug, Default)]
pub(crate) struct AnswerTime {
    /// The last heartbeat and when it was sent, if it has no response yet.
    open: Option<(u64, Instant)>,
    /// The last round-trip time.
    last: Duration,
    mean: Duration,
    /// The link's minimum round trip. It grows slowly, because routes can change.
    least: Option<Duration>,
}

impl AnswerTime {
    pub(crate) fn ask(&mut self, number: u64, now: Instant) {
        self.open = Some((number, now));
    }

    /// Records a response to that heartbeat or a later one.
    pub(crate) fn hear(&mut self, number: u64, now: Instant) {
        if let Some((_, sent)) = self.open.take_if(|(asked, _)| *asked <= number) {
            self.last = now.saturating_duration_since(sent);
        }
    }

    /// Discards the outstanding heartbeat after this process stalled, which is not the peer's fault.
    pub(crate) fn excuse(&mut self) {
        self.open = None;
    }

    /// Whether the peer has been responding late. `baseline` is the standing latency to the other peers.
    pub(crate) fn look(&mut self, now: Instant, baseline: Duration) -> bool {
        let took = self.open.map_or(self.last, |(_, sent)| now.saturating_duration_since(sent));
        self.mean = (self.mean * 3 + took) / 4;
        let least = self.least.map_or(took, |least| took.min(least + least / 100));
        self.least = Some(least);
        self.mean >= LATE && self.mean >= least.max(baseline) * TIMES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the peer is found late after each of its answers, in milliseconds.
    fn found(answers: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let (mut times, mut now) = (AnswerTime::default(), Instant::now());
        let looks = (1..).zip(answers).map(|(number, ms)| {
            times.ask(number, now);
            if ms < 250 {
                times.hear(number, now + Duration::from_millis(ms));
            }
            now += Duration::from_millis(250);
            times.look(now, Duration::ZERO)
        });
        looks.collect()
    }

    #[test]
    fn answers_that_are_late_again_and_again_are_found_and_single_ones_are_not() {
        let of = |late: Vec<bool>| late.iter().filter(|late| **late).count();
        assert_eq!(of(found((0..100).map(|look| if look % 10 == 9 { 250 } else { 5 }))), 0);
        // A process that runs for a moment each 200 ms.
        assert!(of(found((0..100).map(|look| 1 + look * 61 % 190))) > 80);
        assert!(of(found((0..100).map(|look| if look % 2 == 0 { 3 } else { 250 }))) > 90);
    }

    #[test]
    fn a_peer_that_is_far_away_is_not_late() {
        assert!(found((0..1000).map(|look| 110 + look % 20)).iter().all(|late| !late));
        let slower = found((0..1000).map(|look| if look < 100 { 30 } else { 150 }));
        assert!(slower[110..150].iter().all(|late| *late) && !slower[999], "the link has become longer");
    }
}
