//! Detects, within a second, a peer that barely responds because it loses most packets or is starved of CPU.
//! The measure is the share of time in which heartbeats are overdue.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// When a heartbeat is outstanding for this long, extra probes are sent to measure the delay sooner.
const PROBE: Duration = Duration::from_millis(50);
/// A wait that a busy machine does not explain. One lost packet costs 200 ms.
const LONG: Duration = Duration::from_millis(100);
/// On a slow link, those two thresholds are this multiple of its round trip.
const TIMES: u32 = 3;
/// Accumulated overdue time at which a peer is strongly suspected.
const ENOUGH: Duration = Duration::from_millis(180);
/// Time without an overdue heartbeat drains the accumulated time, divided by this.
const FORGIVEN: u32 = 4;
/// How long a suspicion lasts, because other nodes detect the same problem at other moments.
const REMEMBERED: Duration = Duration::from_millis(1500);
/// Maximum number of heartbeats tracked. Later ones would wait at least as long.
const MOST: usize = 64;

/// The overdue time of one lost packet. It is enough to support another node's strong suspicion.
const SOME: Duration = Duration::from_millis(90);

/// How strongly a node suspects that a peer is unresponsive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspicion {
    /// The peer responds in time.
    #[default]
    None,
    /// A packet was lost, or the peer was briefly busy.
    Some,
    /// The peer has barely responded recently.
    Strong,
}

/// Watches the heartbeats of one connection.
#[derive(Debug)]
pub(crate) struct Stuck {
    /// The outstanding heartbeats, and when they were sent.
    waiting: VecDeque<(u64, Instant)>,
    last_sent: Instant,
    looked: Instant,
    /// The accumulated overdue time.
    waits: Duration,
    /// When the weak and the strong threshold were last reached.
    found: [Option<Instant>; 2],
    /// The link's minimum round trip.
    least: Duration,
    /// The standing latency to the other peers. A peer that is no slower than they are is not at fault.
    baseline: Duration,
}

impl Stuck {
    pub(crate) fn new(now: Instant) -> Self {
        let waiting = VecDeque::new();
        Self {
            waiting,
            last_sent: now,
            looked: now,
            waits: Duration::ZERO,
            found: [None; 2],
            least: Duration::MAX,
            baseline: Duration::ZERO,
        }
    }

    fn at_least(&self, usual: Duration) -> Duration {
        let link = if self.least == Duration::MAX { Duration::ZERO } else { self.least };
        usual.max(link.max(self.baseline) * TIMES)
    }

    pub(crate) fn set_baseline(&mut self, baseline: Duration) {
        self.baseline = baseline;
    }

    pub(crate) fn ask(&mut self, number: u64, now: Instant) {
        self.last_sent = now;
        if self.waiting.len() < MOST {
            self.waiting.push_back((number, now));
        }
    }

    /// Records the response to a heartbeat, which covers the earlier ones too. Returns the round trip of the newest.
    pub(crate) fn hear(&mut self, number: u64, now: Instant) -> Option<Duration> {
        self.look(now);
        let mut round_trip = None;
        while let Some((_, sent)) = self.waiting.pop_front_if(|(asked, _)| *asked <= number) {
            round_trip = Some(now.saturating_duration_since(sent));
        }
        self.least = self.least.min(round_trip?);
        round_trip
    }

    /// Discards the outstanding heartbeats after this process stalled, which is not the peer's fault.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.waiting.clear();
        self.looked = now;
    }

    /// When the next probe is due, unless a response arrives first.
    pub(crate) fn due(&self) -> Option<Instant> {
        // TCP retransmits sooner with few packets in flight, so a stalled connection gets no more probes.
        let probes = !self.waiting.is_empty() && self.waits < ENOUGH;
        probes.then(|| self.last_sent + self.at_least(PROBE))
    }

    /// Updates and returns the suspicion, which includes the recent past.
    pub(crate) fn look(&mut self, now: Instant) -> Suspicion {
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.looked, now));
        let waited = self.waiting.front().map(|(_, sent)| now.saturating_duration_since(*sent));
        let long = waited.unwrap_or_default().saturating_sub(self.at_least(LONG)).min(passed);
        self.waits = (self.waits + long).saturating_sub((passed - long) / FORGIVEN).min(ENOUGH * 2);
        for (found, least) in self.found.iter_mut().zip([SOME, ENOUGH]) {
            if self.waits >= least {
                *found = Some(now);
            }
        }
        let lately = |found: Option<Instant>| {
            found.is_some_and(|found| now.saturating_duration_since(found) < REMEMBERED)
        };
        match self.found.map(lately) {
            [_, true] => Suspicion::Strong,
            [true, false] => Suspicion::Some,
            [false, false] => Suspicion::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: u64 = 250;

    /// The first millisecond within a minute at which a peer with these response times is strongly suspected.
    fn found(took: impl Fn(u64) -> u64) -> Option<u64> {
        found_with_baseline(0, took)
    }

    fn found_with_baseline(baseline_ms: u64, took: impl Fn(u64) -> u64) -> Option<u64> {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut stuck = Stuck::new(began);
        stuck.set_baseline(Duration::from_millis(baseline_ms));
        let (mut number, mut answers) = (0, VecDeque::new());
        (0..60_000).find(|ms| {
            while let Some(heard) = answers.pop_front_if(|(_, due)| *due <= *ms) {
                stuck.hear(heard.0, at(*ms));
            }
            if ms % BEAT == 0 || stuck.due().is_some_and(|due| due <= at(*ms)) {
                number += 1;
                stuck.ask(number, at(*ms));
                // Answers come in order.
                let last = answers.back().map_or(0, |(_, due)| *due);
                answers.push_back((number, last.max(ms + took(*ms))));
            }
            stuck.look(at(*ms)) == Suspicion::Strong
        })
    }

    #[test]
    fn a_peer_is_stuck_within_a_second_if_packets_are_lost_again_and_again() {
        assert_eq!(found(|_| 1), None);
        assert_eq!(found(|ms| if ms % 3000 == 0 { 210 } else { 1 }), None, "one lost packet");
        assert_eq!(found(|_| 90), None, "a busy machine");
        let from = 10_000;
        let lossy = found(|ms| if ms < from || ms / 50 % 4 == 0 { 1 } else { 210 });
        assert!(lossy.is_some_and(|ms| (from + 300..from + 1000).contains(&ms)), "{lossy:?}");
        let silent = found(|ms| if ms < from { 1 } else { 100_000 });
        assert!(silent.is_some_and(|ms| (from + 250..from + 500).contains(&ms)), "{silent:?}");
    }

    #[test]
    fn a_peer_that_is_far_away_is_not_stuck() {
        assert_eq!(found(|ms| 180 + ms % 7 * 50), None);
    }

    #[test]
    fn a_process_that_stood_still_blames_nobody() {
        let began = Instant::now();
        let mut stuck = Stuck::new(began);
        stuck.ask(1, began);
        assert_eq!(stuck.due(), Some(began + PROBE));
        let later = began + Duration::from_secs(9);
        stuck.excuse(later);
        assert!(stuck.due().is_none() && stuck.look(later) == Suspicion::None);
    }

    #[test]
    fn a_peer_that_slows_down_together_with_the_others_is_not_suspected() {
        let took = |ms| if ms < 10_000 { 1 } else { 100 + ms % 5 * 50 + ms % 1000 / 5 };
        assert!(found(took).is_some());
        assert_eq!(found_with_baseline(150, took), None);
    }
}
