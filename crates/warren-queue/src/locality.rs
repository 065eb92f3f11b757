//! Decides when a shard's leadership should move to another node because of its traffic.
//!
//! The shard's leader runs the policy on samples of its sessions' traffic. This module does not know how traffic is
//! counted or leadership is transferred, nor why a node is unavailable.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use warren_types::NodeId;

/// The load from which a shard moves within seconds. It is above 1,000 small messages per second, published and delivered.
pub const HEAVY_LOAD: u64 = 2500;
/// The average load from which a shard follows its clients. It is 200 messages per second, published and delivered.
pub const MODERATE_LOAD: u64 = 400;
/// The load below which a shard counts as idle. The gap to [`MODERATE_LOAD`] keeps a fluctuating load from moving it.
const IDLE_LOAD: u64 = 250;
/// The period over which a moderate load is averaged, because it often arrives in batches with pauses between them.
const AVERAGE_PERIOD: Duration = Duration::from_secs(5);
/// How long a moderate load must last before a shard that has not moved recently follows it. A move saves less than
/// under a heavy load, but pauses the shard just as long.
const MODERATE_WAIT: Duration = Duration::from_secs(20);
/// The number of bytes that count as much as one message.
const BYTES_PER_MESSAGE: u64 = 8 << 10;
/// By how many percentage points a node's share of the traffic must exceed the leader's.
const PULL_PERCENT: u64 = 40;
/// By how many percentage points a node's share may trail the largest one if it takes a shard to balance the load.
/// This is well below [`PULL_PERCENT`], so the traffic does not pull the shard away again.
const SPLIT_PERCENT: u64 = 20;
/// The most time that one sample counts for, so that a stall does not turn a burst into a sustained load.
const SAMPLE_MAX: Duration = Duration::from_secs(1);
/// The maximum number of times that recent moves double the wait for the next one.
const RECENT_MOVES_MAX: u8 = 8;
/// The maximum number of times that failed attempts double the wait for the next one.
const FAILURES_MAX: u8 = 6;
/// How long there must be no reason to move before one recent move is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Returns the cost of publishing or delivering messages, in small messages. A load is a cost per second.
#[must_use]
pub fn traffic_cost(messages: u64, bytes: u64) -> u64 {
    messages.saturating_add(bytes / BYTES_PER_MESSAGE)
}

/// Why a shard's leadership moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveReason {
    /// Much more of the shard's traffic enters at the target than at the leader.
    Locality,
    /// The traffic is split between nodes, and the target leads much less of the cluster's load.
    Load,
    /// The traffic has ended, so the shard returns to its preferred leader.
    Idle,
}

impl MoveReason {
    /// All reasons.
    pub const ALL: [Self; 3] = [Self::Locality, Self::Load, Self::Idle];

    /// The name used in logs and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Locality => "locality",
            Self::Load => "load",
            Self::Idle => "idle",
        }
    }

    /// How long the reason must be evident in every sample before a shard that has not moved recently moves.
    fn wait(self) -> Duration {
        Duration::from_secs(match self {
            Self::Locality => 2,
            Self::Load => 10,
            Self::Idle => 30,
        })
    }
}

/// The state that a leader passes to its successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlacementHistory {
    /// The number of recent moves. Each doubles the wait for the next one.
    pub recent_moves: u8,
    /// Whether traffic keeps the shard on its leader, so that it must not be returned to its preferred leader.
    pub is_held: bool,
}

/// A decision to move a shard's leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderMove {
    /// The next leader.
    pub to: NodeId,
    /// Why the shard moves.
    pub reason: MoveReason,
    /// The state from which the next leader continues.
    pub history: PlacementHistory,
}

/// A shard's traffic during one interval, and the nodes that could lead it.
#[derive(Clone, Debug)]
pub struct TrafficSample {
    /// The length of the interval.
    pub elapsed: Duration,
    /// The [cost](traffic_cost) of the publishes and deliveries of each node's clients.
    pub traffic: BTreeMap<NodeId, u64>,
    /// The shard's preferred leader, which balances leaders by count.
    pub preferred: NodeId,
    /// The load of all shards that the leader's node leads.
    pub node_load: u64,
    /// The shard's other replicas, each with the load of the shards that it leads, or `None` if it cannot take over now.
    pub replicas: BTreeMap<NodeId, Option<u64>>,
}

impl TrafficSample {
    /// The shard's load.
    #[must_use]
    pub fn load(&self) -> u64 {
        let millis = u64::try_from(self.elapsed.as_millis()).unwrap_or(u64::MAX);
        self.total().saturating_mul(1000) / millis.max(1)
    }

    fn total(&self) -> u64 {
        self.traffic.values().fold(0, |sum, cost| sum.saturating_add(*cost))
    }

    /// A node's share of the traffic, in percent.
    fn share(&self, node: NodeId) -> u64 {
        self.traffic.get(&node).map_or(0, |cost| cost.saturating_mul(100) / self.total().max(1))
    }

    fn load_of(&self, node: NodeId) -> Option<u64> {
        self.replicas.get(&node).copied().flatten()
    }
}

/// A reason to move to one node, and how long it has lasted without interruption.
#[derive(Clone, Copy, Debug)]
struct Trend {
    to: NodeId,
    reason: MoveReason,
    lasted: Duration,
    /// The last part of `lasted` in which each sample showed the reason, and not only the average.
    evident: Duration,
}

/// The traffic of the latest samples that cover [`AVERAGE_PERIOD`], oldest first.
#[derive(Debug, Default)]
struct RecentTraffic(VecDeque<(Duration, BTreeMap<NodeId, u64>)>);

impl RecentTraffic {
    /// Adds a sample, and returns it with the traffic of the whole period.
    fn add(&mut self, sample: &TrafficSample) -> TrafficSample {
        self.0.push_back((sample.elapsed, sample.traffic.clone()));
        while self.0.iter().skip(1).map(|(elapsed, _)| *elapsed).sum::<Duration>() >= AVERAGE_PERIOD {
            self.0.pop_front();
        }
        let mut sum = TrafficSample { elapsed: Duration::ZERO, traffic: BTreeMap::new(), ..sample.clone() };
        for (elapsed, traffic) in &self.0 {
            sum.elapsed += *elapsed;
            for (node, cost) in traffic {
                let total = sum.traffic.entry(*node).or_default();
                *total = total.saturating_add(*cost);
            }
        }
        sum
    }
}

/// The placement policy of one shard, on its leader.
#[derive(Debug)]
pub struct LocalityPolicy {
    leader: NodeId,
    history: PlacementHistory,
    trend: Option<Trend>,
    recent: RecentTraffic,
    /// The average load of `recent`.
    average_load: u64,
    /// Whether this leader has had a sample with a heavy load.
    was_heavy: bool,
    /// How long there has been no reason to move.
    calm: Duration,
    /// The last move that failed, and the number of attempts.
    failed: Option<((NodeId, MoveReason), u8)>,
}

impl LocalityPolicy {
    /// Creates the policy of a new leader. `history` is the default unless the previous leader planned the move.
    #[must_use]
    pub fn new(leader: NodeId, history: PlacementHistory) -> Self {
        Self {
            leader,
            history,
            trend: None,
            recent: RecentTraffic::default(),
            average_load: 0,
            was_heavy: false,
            calm: Duration::ZERO,
            failed: None,
        }
    }

    /// The shard's current history.
    #[must_use]
    pub fn history(&self) -> PlacementHistory {
        self.history
    }

    /// Returns whether the next sample, which has this load, could lead to a move. If not, it needs no candidates.
    #[must_use]
    pub fn may_move(&self, load: u64) -> bool {
        load.max(self.average_load) >= MODERATE_LOAD || self.history.is_held
    }

    /// Takes the next sample, and returns the move to attempt now, if any.
    pub fn on_sample(&mut self, sample: &TrafficSample) -> Option<LeaderMove> {
        let elapsed = sample.elapsed.min(SAMPLE_MAX);
        let average = self.recent.add(sample);
        self.average_load = average.load();
        self.was_heavy |= sample.load() >= HEAVY_LOAD;
        if sample.load() >= HEAVY_LOAD && sample.share(self.leader) >= 50 + PULL_PERCENT / 2 {
            // The traffic would bring the shard straight back from its preferred leader.
            self.history.is_held = true;
        }
        self.history.is_held &= sample.preferred != self.leader;
        let is_moderate = sample.load() < HEAVY_LOAD && self.average_load >= MODERATE_LOAD;
        let on_average = is_moderate.then(|| self.pulling_node(&average)).flatten();
        let target = on_average.map(|to| (to, MoveReason::Locality)).or_else(|| self.target(sample));
        let Some((to, reason)) = target else {
            self.trend = None;
            self.forget(elapsed);
            return None;
        };
        self.calm = Duration::ZERO;
        let before = self.trend.filter(|trend| (trend.to, trend.reason) == (to, reason));
        let lasted = before.map_or(Duration::ZERO, |trend| trend.lasted) + elapsed;
        let evident = match on_average {
            Some(_) => Duration::ZERO,
            None => before.map_or(Duration::ZERO, |trend| trend.evident) + elapsed,
        };
        self.trend = Some(Trend { to, reason, lasted, evident });
        let recent_moves = match reason {
            MoveReason::Locality | MoveReason::Load => self.history.recent_moves.min(RECENT_MOVES_MAX),
            MoveReason::Idle => 0,
        };
        let backoff: u32 = 1 << recent_moves.max(self.failures(to, reason));
        let is_due = evident >= reason.wait() * backoff
            || (reason == MoveReason::Locality && lasted >= MODERATE_WAIT * backoff);
        if !is_due || sample.load_of(to).is_none() {
            return None;
        }
        let history = match reason {
            MoveReason::Locality | MoveReason::Load => {
                PlacementHistory { recent_moves: (recent_moves + 1).min(RECENT_MOVES_MAX), is_held: true }
            }
            MoveReason::Idle if self.was_heavy => PlacementHistory::default(),
            // Otherwise a periodic job with a moderate load would move the shard twice in every period.
            MoveReason::Idle => PlacementHistory { is_held: false, ..self.history },
        };
        Some(LeaderMove { to, reason, history })
    }

    /// Records that a move was not attempted, so that it is suggested again only after another wait.
    pub fn postpone(&mut self) {
        self.trend = None;
    }

    /// Records that an attempt failed after it had delayed deliveries, so that the same move waits longer.
    pub fn on_failure(&mut self) {
        if let Some(Trend { to, reason, .. }) = self.trend.take() {
            self.failed = Some(((to, reason), (self.failures(to, reason) + 1).min(FAILURES_MAX)));
        }
    }

    fn failures(&self, to: NodeId, reason: MoveReason) -> u8 {
        self.failed.filter(|(failed, _)| *failed == (to, reason)).map_or(0, |(_, failures)| failures)
    }

    /// Returns the node that should lead the shard if the traffic stays as it is in this sample.
    fn target(&self, sample: &TrafficSample) -> Option<(NodeId, MoveReason)> {
        let load = sample.load();
        if load < HEAVY_LOAD {
            return (self.history.is_held && load < IDLE_LOAD)
                .then_some((sample.preferred, MoveReason::Idle));
        }
        if let Some(to) = self.pulling_node(sample) {
            return Some((to, MoveReason::Locality));
        }
        let (own, replicas) = (sample.share(self.leader), || sample.replicas.keys().copied());
        let largest = replicas().map(|node| sample.share(node)).fold(own, u64::max);
        // After the move, the target still has clearly less load than this node has now.
        let has_capacity =
            |other: u64| other.saturating_add(load).saturating_add(load / 2) <= sample.node_load;
        replicas()
            .filter(|node| sample.share(*node) + SPLIT_PERCENT >= largest)
            .filter(|node| sample.load_of(*node).is_some_and(has_capacity))
            .min_by_key(|node| (!self.is_target(*node), sample.load_of(*node)))
            .map(|to| (to, MoveReason::Load))
    }

    /// Returns the replica at which much more of the traffic enters than at the leader.
    fn pulling_node(&self, sample: &TrafficSample) -> Option<NodeId> {
        let own = sample.share(self.leader);
        let pulling =
            sample.replicas.keys().copied().filter(|node| sample.share(*node) >= own + PULL_PERCENT);
        pulling.max_by_key(|node| (self.is_target(*node), sample.share(*node)))
    }

    /// Of two similar nodes the current target wins, or else neither would ever last long enough.
    fn is_target(&self, node: NodeId) -> bool {
        self.trend.is_some_and(|trend| trend.to == node)
    }

    fn forget(&mut self, elapsed: Duration) {
        self.calm += elapsed;
        if self.calm >= FORGET_AFTER {
            self.calm = Duration::ZERO;
            self.history.recent_moves = self.history.recent_moves.saturating_sub(1);
            self.failed = None;
        }
    }
}
