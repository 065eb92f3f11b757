//! Detects a congested network, on which every link that still responds has a standing queue.
//!
//! Congestion needs longer timeouts than distance does, because a full queue also drops packets and inflates
//! TCP's retransmission timeout. A connection can then stay silent for seconds, even after the queue has drained.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::latency::EXTRA_TIMEOUT_MAX;

/// The queueing delay above which the network is congested. A busy machine causes less.
const NORMAL_QUEUEING: Duration = Duration::from_millis(100);
/// Extra round trips allowed on a congested network. TCP's timeout grows to about four of them, and doubles if
/// the retransmission is lost too.
const EXTRA_ROUND_TRIPS: u32 = 12;
/// How long congestion is remembered. This outlasts a stalled connection, which is closed within 10 s, and the
/// suspicion that it causes.
const MEMORY: Duration = Duration::from_secs(12);
/// How much a link's base round trip may grow per sample. After a route change, the added distance stops
/// counting as a queue within minutes.
const BASE_GROWTH: Duration = Duration::from_micros(100);

/// The time that packets spend in the queues of one link.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QueueingDelay {
    /// The round trip with empty queues.
    base: Option<Duration>,
    previous_sample: Duration,
    current: Option<Duration>,
}

impl QueueingDelay {
    /// Ends a heartbeat interval. `sample` is its fastest round trip, if there was a response.
    pub(crate) fn tick(&mut self, sample: Option<Duration>) {
        self.current = sample.map(|sample| {
            let base = self.base.map_or(sample, |base| sample.min(base + BASE_GROWTH));
            self.base = Some(base);
            // The first response after a pause may be late too, so a queue must show in two samples.
            sample.min(std::mem::replace(&mut self.previous_sample, sample)).saturating_sub(base)
        });
    }
}

/// The recent queueing delays that affected all links at once.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    /// Each entry is shorter and more recent than the one before it.
    delays: VecDeque<(Instant, Duration)>,
}

impl Congestion {
    /// Records the shortest delay among the links. A silent link does not count, because congestion may be
    /// what has stalled it. A single link cannot tell congestion from a slow peer.
    pub(crate) fn observe(&mut self, links: &[QueueingDelay], now: Instant) {
        let shortest = links.iter().filter_map(|link| link.current).min().filter(|_| links.len() > 1);
        if let Some(delay) = shortest.filter(|delay| *delay > NORMAL_QUEUEING) {
            self.delays
                .retain(|(at, earlier)| *earlier > delay && now.saturating_duration_since(*at) < MEMORY);
            self.delays.push_back((now, delay));
        }
    }

    /// The longest recent queueing delay, or zero if the network has not been congested.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        let longest = self.delays.iter().find(|(at, _)| now.saturating_duration_since(*at) < MEMORY);
        longest.map(|(_, delay)| *delay).unwrap_or_default()
    }

    /// How much longer than usual a working connection may stay silent.
    pub(crate) fn extra_timeout(&self, now: Instant) -> Duration {
        (self.delay(now).saturating_sub(NORMAL_QUEUEING) * EXTRA_ROUND_TRIPS).min(EXTRA_TIMEOUT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(250);
    const SILENT: u64 = 0;

    /// A node with two peers.
    struct Node {
        links: [QueueingDelay; 2],
        congestion: Congestion,
        now: Instant,
    }

    impl Node {
        fn with_round_trip(ms: u64) -> Self {
            let mut node =
                Self { links: Default::default(), congestion: Congestion::default(), now: Instant::now() };
            node.after(8, [ms, ms]);
            node
        }

        /// Feeds each link's round trip, in milliseconds, and returns the extra timeout.
        fn after(&mut self, intervals: usize, round_trips: [u64; 2]) -> Duration {
            for _ in 0..intervals {
                self.now += INTERVAL;
                for (link, ms) in self.links.iter_mut().zip(round_trips) {
                    link.tick((ms != SILENT).then(|| Duration::from_millis(ms)));
                }
                self.congestion.observe(&self.links, self.now);
            }
            self.congestion.extra_timeout(self.now)
        }
    }

    #[test]
    fn congestion_counts_in_full_until_stalled_connections_have_recovered() {
        let mut node = Node::with_round_trip(1);
        assert_eq!(node.after(2, [900, 900]), EXTRA_TIMEOUT_MAX);
        assert_eq!(node.after(47, [600, 600]), EXTRA_TIMEOUT_MAX);
        assert_eq!(node.after(47, [1, 1]), EXTRA_TIMEOUT_MAX);
        assert_eq!(node.after(1, [1, 1]), Duration::ZERO);
    }

    #[test]
    fn a_stalled_link_does_not_hide_congestion() {
        assert_eq!(Node::with_round_trip(1).after(2, [SILENT, 600]), EXTRA_TIMEOUT_MAX);
    }

    #[test]
    fn a_peer_that_was_slow_does_not_delay_the_failover_of_another() {
        let mut node = Node::with_round_trip(1);
        assert_eq!(node.after(20, [1, 600]), Duration::ZERO);
        assert_eq!(node.after(8, [SILENT, 1]), Duration::ZERO);
    }

    #[test]
    fn a_slow_only_peer_is_not_congestion() {
        let mut node = Node::with_round_trip(1);
        node.after(2, [600, 1]);
        node.congestion.observe(&node.links[..1], node.now);
        assert_eq!(node.congestion.delay(node.now), Duration::ZERO);
    }

    #[test]
    fn silence_and_one_late_response_are_not_congestion() {
        let mut node = Node::with_round_trip(1);
        for (intervals, ms) in [(20, SILENT), (1, 5000), (1, 1)] {
            assert_eq!(node.after(intervals, [ms, ms]), Duration::ZERO);
        }
    }

    #[test]
    fn distance_is_not_congestion() {
        assert_eq!(Node::with_round_trip(300).after(100, [300, 300]), Duration::ZERO);
        let mut rerouted = Node::with_round_trip(1);
        assert!(rerouted.after(100, [300, 300]) > Duration::ZERO);
        assert_eq!(rerouted.after(10 * 60 * 4, [300, 300]), Duration::ZERO);
    }
}
