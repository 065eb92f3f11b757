//! Detects, within a second, a peer that barely responds because it loses most packets or is starved of CPU.
//! Detection is based on the fraction of time during which heartbeats are overdue.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a heartbeat may be outstanding before extra probes are sent to measure the delay sooner.
const PROBE_AFTER: Duration = Duration::from_millis(50);
/// The time after which a heartbeat is overdue. It is longer than the delays on a busy machine, and shorter
/// than the 200 ms that one lost packet costs.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// The multiple of the round-trip time to which `PROBE_AFTER` and `OVERDUE_AFTER` are raised on a slow link.
const ROUND_TRIP_FACTOR: u32 = 3;
/// Accumulated overdue time at which a peer is strongly suspected.
const STRONG_THRESHOLD: Duration = Duration::from_millis(180);
/// The divisor for the rate at which accumulated overdue time decays, relative to real time, while no
/// heartbeat is overdue.
const DECAY_DIVISOR: u32 = 4;
/// How long a suspicion is retained. Other nodes detect the same problem at different times, and their
/// suspicions must overlap.
const SUSPICION_TTL: Duration = Duration::from_millis(1500);
/// Maximum number of outstanding heartbeats that are tracked. Later ones add no information, because they are
/// answered after the earlier ones.
const OUTSTANDING_MAX: usize = 64;

/// Accumulated overdue time at which a peer is weakly suspected. It corresponds to one lost packet, and is
/// enough to confirm another node's strong suspicion.
const WEAK_THRESHOLD: Duration = Duration::from_millis(90);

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

/// Monitors the heartbeats of one connection to detect an unresponsive peer.
#[derive(Debug)]
pub(crate) struct SuspicionDetector {
    /// The outstanding heartbeats, and when they were sent.
    outstanding: VecDeque<(u64, Instant)>,
    last_sent: Instant,
    updated_at: Instant,
    /// The accumulated overdue time.
    overdue: Duration,
    /// When the weak and the strong threshold were last reached.
    detected: [Option<Instant>; 2],
    /// The link's minimum round trip.
    minimum: Duration,
    /// The standing latency to the other peers. A peer that is no slower than this is not suspected.
    baseline: Duration,
}

impl SuspicionDetector {
    pub(crate) fn new(now: Instant) -> Self {
        let outstanding = VecDeque::new();
        Self {
            outstanding,
            last_sent: now,
            updated_at: now,
            overdue: Duration::ZERO,
            detected: [None; 2],
            minimum: Duration::MAX,
            baseline: Duration::ZERO,
        }
    }

    fn scaled(&self, default: Duration) -> Duration {
        let link = if self.minimum == Duration::MAX { Duration::ZERO } else { self.minimum };
        default.max(link.max(self.baseline) * ROUND_TRIP_FACTOR)
    }

    pub(crate) fn set_baseline(&mut self, baseline: Duration) {
        self.baseline = baseline;
    }

    pub(crate) fn on_sent(&mut self, number: u64, now: Instant) {
        self.last_sent = now;
        if self.outstanding.len() < OUTSTANDING_MAX {
            self.outstanding.push_back((number, now));
        }
    }

    /// Records the response to a heartbeat, which covers the earlier ones too. Returns the round trip of the newest.
    pub(crate) fn on_response(&mut self, number: u64, now: Instant) -> Option<Duration> {
        self.update(now);
        let mut round_trip = None;
        while let Some((_, sent)) = self.outstanding.pop_front_if(|(sent_number, _)| *sent_number <= number) {
            round_trip = Some(now.saturating_duration_since(sent));
        }
        self.minimum = self.minimum.min(round_trip?);
        round_trip
    }

    /// Discards the outstanding heartbeats after this process stalled, which is not the peer's fault.
    pub(crate) fn discard_pending(&mut self, now: Instant) {
        self.outstanding.clear();
        self.updated_at = now;
    }

    /// When the next probe is due, unless a response arrives first.
    pub(crate) fn due(&self) -> Option<Instant> {
        // TCP retransmits sooner with few packets in flight, so a stalled connection gets no more probes.
        let probes = !self.outstanding.is_empty() && self.overdue < STRONG_THRESHOLD;
        probes.then(|| self.last_sent + self.scaled(PROBE_AFTER))
    }

    /// Updates and returns the suspicion level, which also reflects recent detections.
    pub(crate) fn update(&mut self, now: Instant) -> Suspicion {
        let elapsed = now.saturating_duration_since(std::mem::replace(&mut self.updated_at, now));
        let waited = self.outstanding.front().map(|(_, sent)| now.saturating_duration_since(*sent));
        let newly_overdue =
            waited.unwrap_or_default().saturating_sub(self.scaled(OVERDUE_AFTER)).min(elapsed);
        self.overdue = (self.overdue + newly_overdue)
            .saturating_sub((elapsed - newly_overdue) / DECAY_DIVISOR)
            .min(STRONG_THRESHOLD * 2);
        for (detected, minimum) in self.detected.iter_mut().zip([WEAK_THRESHOLD, STRONG_THRESHOLD]) {
            if self.overdue >= minimum {
                *detected = Some(now);
            }
        }
        let is_recent = |detected: Option<Instant>| {
            detected.is_some_and(|detected| now.saturating_duration_since(detected) < SUSPICION_TTL)
        };
        match self.detected.map(is_recent) {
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
    fn detected(response_ms: impl Fn(u64) -> u64) -> Option<u64> {
        detected_with_baseline(0, response_ms)
    }

    fn detected_with_baseline(baseline_ms: u64, response_ms: impl Fn(u64) -> u64) -> Option<u64> {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut stuck = SuspicionDetector::new(began);
        stuck.set_baseline(Duration::from_millis(baseline_ms));
        let (mut number, mut responses) = (0, VecDeque::new());
        (0..60_000).find(|ms| {
            while let Some(response) = responses.pop_front_if(|(_, due)| *due <= *ms) {
                stuck.on_response(response.0, at(*ms));
            }
            if ms % BEAT == 0 || stuck.due().is_some_and(|due| due <= at(*ms)) {
                number += 1;
                stuck.on_sent(number, at(*ms));
                // Responses arrive in order.
                let last = responses.back().map_or(0, |(_, due)| *due);
                responses.push_back((number, last.max(ms + response_ms(*ms))));
            }
            stuck.update(at(*ms)) == Suspicion::Strong
        })
    }

    #[test]
    fn repeated_packet_loss_is_detected_within_a_second() {
        assert_eq!(detected(|_| 1), None);
        assert_eq!(detected(|ms| if ms % 3000 == 0 { 210 } else { 1 }), None, "one lost packet");
        assert_eq!(detected(|_| 90), None, "a busy machine");
        let from = 10_000;
        let lossy = detected(|ms| if ms < from || ms / 50 % 4 == 0 { 1 } else { 210 });
        assert!(lossy.is_some_and(|ms| (from + 300..from + 1000).contains(&ms)), "{lossy:?}");
        let silent = detected(|ms| if ms < from { 1 } else { 100_000 });
        assert!(silent.is_some_and(|ms| (from + 250..from + 500).contains(&ms)), "{silent:?}");
    }

    #[test]
    fn a_distant_peer_is_not_suspected() {
        assert_eq!(detected(|ms| 180 + ms % 7 * 50), None);
    }

    #[test]
    fn a_stalled_process_suspects_no_peer() {
        let began = Instant::now();
        let mut stuck = SuspicionDetector::new(began);
        stuck.on_sent(1, began);
        assert_eq!(stuck.due(), Some(began + PROBE_AFTER));
        let later = began + Duration::from_secs(9);
        stuck.discard_pending(later);
        assert!(stuck.due().is_none() && stuck.update(later) == Suspicion::None);
    }

    #[test]
    fn a_peer_that_slows_down_together_with_the_others_is_not_suspected() {
        let response_ms = |ms| if ms < 10_000 { 1 } else { 100 + ms % 5 * 50 + ms % 1000 / 5 };
        assert!(detected(response_ms).is_some());
        assert_eq!(detected_with_baseline(150, response_ms), None);
    }
}
