//! Compares this node's wall clock with its peers'.
//!
//! A peer reads its clock at some time between a heartbeat and its response, so each sample is an interval. A stall or
//! a slow network widens the interval, and never makes a correct clock look wrong. Samples are relative to this node's
//! monotonic clock, so a jump of its wall clock shows at once.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use warren_types::NodeId;

use crate::{PeerState, PeerStatus};

/// The largest difference at which two clocks agree.
const SKEW_MAX_MS: i64 = 30_000;
/// The change of the wall clock, relative to the monotonic one, that counts as a jump.
const JUMP_MS: i64 = 1000;

/// The result of comparing this node's wall clock with its peers'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockVerdict {
    /// No majority contradicts the clock.
    Plausible,
    /// The result depends on a peer that is about to respond.
    Pending,
    /// A majority of the nodes agree with each other, and not with this node.
    Skewed,
}

/// The bounds of a peer's wall clock minus this node's monotonic clock, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Sample {
    low: i64,
    high: i64,
}

impl Sample {
    /// The sample of a peer that does not report its clock. It agrees with every clock.
    const UNKNOWN: Self = Self { low: i64::MIN, high: i64::MAX };

    fn contradicts(self, offset: i64) -> bool {
        offset < self.low.saturating_sub(SKEW_MAX_MS) || offset > self.high.saturating_add(SKEW_MAX_MS)
    }
}

/// The latest sample of each peer's clock. A sample outlives its connection, so a verdict does not change when a peer
/// goes down.
#[derive(Debug)]
pub(crate) struct Clocks {
    origin: Instant,
    samples: BTreeMap<NodeId, Sample>,
    /// This node's offset when it was last found not to be skewed.
    accepted: Option<i64>,
}

impl Default for Clocks {
    fn default() -> Self {
        Self { origin: Instant::now(), samples: BTreeMap::new(), accepted: None }
    }
}

pub(crate) fn unix_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

impl Clocks {
    pub(crate) fn monotonic_ms(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// This node's wall clock minus its monotonic clock.
    pub(crate) fn own_offset(&self) -> i64 {
        unix_ms().saturating_sub_unsigned(self.monotonic_ms())
    }

    /// Records the wall clock that a peer read between two readings of the monotonic clock.
    pub(crate) fn record(&mut self, node: NodeId, unix_ms: i64, sent_ms: u64, received_ms: u64) {
        let [low, high] = [received_ms, sent_ms].map(|at| unix_ms.saturating_sub_unsigned(at));
        self.samples.insert(node, if unix_ms == 0 { Sample::UNKNOWN } else { Sample { low, high } });
    }

    /// Returns a lower bound of how far a peer's wall clock is ahead of this node's.
    pub(crate) fn lead_of(&self, node: NodeId) -> Duration {
        let lead_ms =
            self.samples.get(&node).map_or(0, |sample| sample.low.saturating_sub(self.own_offset()));
        Duration::from_millis(u64::try_from(lead_ms).unwrap_or_default())
    }

    /// Whether the wall clock has jumped since it was last found not to be skewed.
    pub(crate) fn has_jumped(&self) -> bool {
        self.accepted.is_none_or(|accepted| self.own_offset().abs_diff(accepted) > JUMP_MS.unsigned_abs())
    }

    /// Judges a clock with this offset.
    pub(crate) fn judge(&mut self, offset: i64, peers: &BTreeMap<NodeId, PeerStatus>) -> ClockVerdict {
        let states: Vec<(NodeId, PeerState)> = peers.iter().map(|(node, peer)| (*node, peer.state)).collect();
        self.samples.retain(|node, _| peers.contains_key(node));
        let verdict = self.verdict(offset, &states);
        self.accepted = (verdict != ClockVerdict::Skewed).then_some(offset);
        verdict
    }

    fn verdict(&self, offset: i64, peers: &[(NodeId, PeerState)]) -> ClockVerdict {
        let sampled = peers.iter().filter_map(|(node, state)| Some((*self.samples.get(node)?, *state)));
        let opposed: Vec<(Sample, PeerState)> =
            sampled.filter(|(sample, _)| sample.contradicts(offset)).collect();
        let leads_majority = |(first, _): &(Sample, PeerState)| {
            let window = first.low..=first.low.saturating_add(SKEW_MAX_MS);
            let agreeing = || opposed.iter().filter(|(other, _)| window.contains(&other.low));
            // After a suspend, all samples are outdated until a peer responds again.
            agreeing().count() * 2 > peers.len() + 1
                && agreeing().any(|(_, state)| *state == PeerState::Connected)
        };
        let is_awaited = |(node, state): &(NodeId, PeerState)| {
            matches!(state, PeerState::Connecting | PeerState::Connected) && !self.samples.contains_key(node)
        };
        if opposed.iter().any(leads_majority) {
            ClockVerdict::Skewed
        } else if (self.samples.is_empty() || !opposed.is_empty()) && peers.iter().any(is_awaited) {
            ClockVerdict::Pending
        } else {
            ClockVerdict::Plausible
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClockVerdict::{Pending, Plausible, Skewed};
    use super::*;

    const NOW: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    /// Judges a clock that shows [`NOW`], against peers whose responses took `round_trip_ms`.
    fn verdict(state: PeerState, round_trip_ms: u64, peers: &[Option<i64>]) -> ClockVerdict {
        let (mut clocks, mut states) = (Clocks::default(), Vec::new());
        for (node, unix_ms) in (1..).map(NodeId).zip(peers) {
            states.push((node, state));
            unix_ms.iter().for_each(|unix_ms| clocks.record(node, *unix_ms, 0, round_trip_ms));
        }
        clocks.verdict(NOW, &states)
    }

    #[test]
    fn only_a_majority_that_agrees_overrules_a_clock() {
        let verdict = |peers: &[i64]| {
            let peers: Vec<Option<i64>> = peers.iter().map(|ahead| Some(NOW + ahead)).collect();
            verdict(PeerState::Connected, 1, &peers)
        };
        assert_eq!([verdict(&[HOUR, HOUR + 5000]), verdict(&[-HOUR, -HOUR])], [Skewed; 2]);
        assert_eq!(verdict(&[HOUR, HOUR, HOUR, 0]), Skewed);
        for peers in [&[][..], &[20_000, 20_000], &[HOUR], &[HOUR, 0], &[HOUR, -HOUR], &[HOUR, HOUR, 0, 0]] {
            assert_eq!(verdict(peers), Plausible, "{peers:?}");
        }
    }

    #[test]
    fn a_stall_a_suspend_or_an_older_release_is_not_skew() {
        for read_at in [NOW, NOW + HOUR] {
            assert_eq!(verdict(PeerState::Connected, HOUR.unsigned_abs(), &[Some(read_at); 2]), Plausible);
        }
        assert_eq!(
            verdict(
                PeerState::Refusing { silent_since: std::time::Instant::now() },
                1,
                &[Some(NOW - HOUR); 2]
            ),
            Plausible
        );
        assert_eq!(verdict(PeerState::Connected, 1, &[Some(0); 2]), Plausible);
    }

    #[test]
    fn a_starting_node_waits_only_for_a_peer_that_may_overrule_it() {
        assert_eq!(verdict(PeerState::Connected, 1, &[None, None]), Pending);
        assert_eq!(verdict(PeerState::Connected, 1, &[Some(NOW + HOUR), None]), Pending);
        assert_eq!(verdict(PeerState::Connected, 1, &[Some(NOW), None]), Plausible);
        assert_eq!(
            verdict(
                PeerState::Refusing { silent_since: std::time::Instant::now() },
                1,
                &[Some(NOW + HOUR), None]
            ),
            Plausible
        );
    }
}
