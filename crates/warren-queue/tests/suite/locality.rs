//! Leader placement by traffic, on a model of three nodes whose transfers always succeed.
#![allow(clippy::indexing_slicing, reason = "test code")]

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use warren_queue::{HEAVY_LOAD, LocalityPolicy, MODERATE_LOAD, MoveReason, PlacementHistory, TrafficSample};
use warren_types::NodeId;

/// The load that enters at each node.
type Traffic = [u64; 3];

const SAMPLES_PER_S: u64 = 2;
const HEAVY: u64 = 50_000;
/// The sizing guide's example: 500 messages per second, published and delivered.
const ORDINARY: u64 = 1000;

struct Cluster {
    /// Each shard's leader and its policy. Node 0 is the preferred leader of all.
    shards: Vec<(u64, LocalityPolicy)>,
    available: [bool; 3],
    moves: Vec<(u64, MoveReason)>,
}

impl Cluster {
    fn new(shards: usize) -> Self {
        let shard = |_| (0, LocalityPolicy::new(NodeId(0), PlacementHistory::default()));
        Self { shards: (0..shards).map(shard).collect(), available: [true; 3], moves: Vec::new() }
    }

    fn run(&mut self, seconds: u64, traffic: &[Traffic]) {
        for _ in 0..seconds * SAMPLES_PER_S {
            for shard in 0..self.shards.len() {
                let sample = self.sample(shard, traffic);
                if let Some(planned) = self.shards[shard].1.on_sample(&sample) {
                    self.shards[shard] = (planned.to.0, LocalityPolicy::new(planned.to, planned.history));
                    self.moves.push((planned.to.0, planned.reason));
                }
            }
        }
    }

    fn sample(&self, shard: usize, traffic: &[Traffic]) -> TrafficSample {
        let leader = self.shards[shard].0;
        let load_of = |node: u64| {
            let led = self.shards.iter().zip(traffic).filter(|((leader, _), _)| *leader == node);
            led.flat_map(|(_, traffic)| traffic).sum::<u64>()
        };
        // Like a host, the model looks for candidates only if the policy needs them.
        let may_move = self.shards[shard].1.may_move(traffic[shard].iter().sum());
        let others = (0..).zip(self.available).filter(|(node, _)| may_move && *node != leader);
        TrafficSample {
            elapsed: Duration::from_millis(1000 / SAMPLES_PER_S),
            traffic: (0..).map(NodeId).zip(traffic[shard].map(|load| load / SAMPLES_PER_S)).collect(),
            preferred: NodeId(0),
            node_load: load_of(leader),
            replicas: others.map(|(node, is_up)| (NodeId(node), is_up.then(|| load_of(node)))).collect(),
        }
    }

    fn leaders(&self) -> Vec<u64> {
        self.shards.iter().map(|(leader, _)| *leader).collect()
    }
}

fn entering_at(node: usize, load: u64) -> Traffic {
    std::array::from_fn(|other| if other == node { load } else { 0 })
}

fn any_traffic() -> impl Strategy<Value = Traffic> {
    prop::array::uniform3(prop_oneof![Just(0), 0..HEAVY_LOAD, 0..HEAVY])
}

#[test]
fn a_shard_follows_heavy_traffic_after_two_seconds_and_returns_when_it_is_idle() {
    let mut cluster = Cluster::new(1);
    cluster.run(1, &[entering_at(2, HEAVY)]);
    assert_eq!(cluster.moves, []);
    cluster.run(1, &[entering_at(2, HEAVY)]);
    assert_eq!(cluster.moves, [(2, MoveReason::Locality)]);
    cluster.run(600, &[entering_at(2, HEAVY_LOAD / 2)]);
    cluster.run(29, &[[0; 3]]);
    assert_eq!(cluster.leaders(), [2]);
    cluster.run(600, &[[0; 3]]);
    assert_eq!(cluster.moves, [(2, MoveReason::Locality), (0, MoveReason::Idle)]);
}

#[test]
fn a_shard_follows_ordinary_traffic_after_twenty_seconds_and_stays() {
    // With and without the consumers.
    for load in [ORDINARY, ORDINARY / 2] {
        let mut cluster = Cluster::new(1);
        cluster.run(19, &[entering_at(2, load)]);
        assert_eq!(cluster.moves, []);
        cluster.run(1, &[entering_at(2, load)]);
        assert_eq!(cluster.leaders(), [2]);
        cluster.run(600, &[entering_at(2, 300)]);
        assert_eq!(cluster.moves, [(2, MoveReason::Locality)]);
        cluster.run(30, &[[0; 3]]);
        assert_eq!(cluster.leaders(), [0]);
    }
}

#[test]
fn a_shard_follows_ordinary_traffic_that_arrives_in_batches() {
    let mut cluster = Cluster::new(1);
    for round in 0..100 {
        cluster.run(1, &[entering_at(1, 3 * ORDINARY)]);
        cluster.run(2, &[[0; 3]]);
        assert_eq!(cluster.leaders(), [u64::from(round >= 6)], "round {round}");
    }
}

#[test]
fn a_short_burst_moves_no_shard() {
    let mut cluster = Cluster::new(1);
    for _ in 0..20 {
        cluster.run(1, &[entering_at(1, HEAVY)]);
        cluster.run(10, &[[0; 3]]);
    }
    assert_eq!(cluster.moves, []);
}

#[test]
fn a_periodic_job_with_ordinary_traffic_stops_moving_a_shard() {
    let mut cluster = Cluster::new(1);
    for _ in 0..50 {
        cluster.run(60, &[entering_at(1, ORDINARY)]);
        cluster.run(240, &[[0; 3]]);
    }
    assert_eq!(cluster.moves, [(1, MoveReason::Locality), (0, MoveReason::Idle)].repeat(2));
}

#[test]
fn shards_with_evenly_split_traffic_are_balanced_by_load() {
    let mut cluster = Cluster::new(5);
    cluster.run(120, &[[3 * HEAVY; 3], [HEAVY; 3], [HEAVY; 3], [HEAVY; 3], [0; 3]]);
    let leaders = cluster.leaders();
    assert!(!leaders[1..4].contains(&leaders[0]), "the busiest shard shares its node: {leaders:?}");
    assert!(leaders[1..4].iter().any(|leader| *leader != leaders[1]), "{leaders:?}");
    assert_eq!(leaders[4], 0, "the idle shard has moved");
}

#[test]
fn a_leader_holds_a_shard_whose_traffic_is_already_local() {
    let mut cluster = Cluster::new(1);
    cluster.shards[0] = (1, LocalityPolicy::new(NodeId(1), PlacementHistory::default()));
    cluster.run(5, &[entering_at(1, HEAVY_LOAD / 2)]);
    assert!(!cluster.shards[0].1.history().is_held);
    cluster.run(1, &[entering_at(1, HEAVY)]);
    assert!(cluster.shards[0].1.history().is_held);
}

#[test]
fn each_failed_attempt_doubles_the_wait() {
    let mut cluster = Cluster::new(1);
    for _ in 0..2 {
        cluster.run(1, &[entering_at(1, HEAVY)]);
        cluster.shards[0].1.on_failure();
    }
    cluster.run(7, &[entering_at(1, HEAVY)]);
    assert_eq!(cluster.leaders(), [0]);
    cluster.run(1, &[entering_at(1, HEAVY)]);
    assert_eq!(cluster.leaders(), [1]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn light_traffic_never_moves_a_shard(phases in vec((1..60_u64, 0..3_usize, 0..MODERATE_LOAD), 1..20)) {
        let mut cluster = Cluster::new(1);
        for (seconds, node, load) in phases {
            cluster.run(seconds, &[entering_at(node, load)]);
        }
        prop_assert_eq!(cluster.moves, []);
    }

    #[test]
    fn evenly_spread_ordinary_traffic_never_moves_a_shard(phases in vec((1..30_u64, prop::array::uniform3(250..450_u64)), 1..20)) {
        let mut cluster = Cluster::new(4);
        for (seconds, traffic) in phases {
            cluster.run(seconds, &[traffic; 4]);
        }
        prop_assert_eq!(cluster.moves, []);
    }

    #[test]
    fn alternating_ordinary_traffic_stops_moving_a_shard(seconds in 1..300_u64, first in 0..3_usize, step in 1..3_usize) {
        let mut cluster = Cluster::new(1);
        for round in 0..10 + 2000 / seconds as usize {
            cluster.run(seconds, &[entering_at((first + round % 2 * step) % 3, ORDINARY)]);
        }
        prop_assert!(cluster.moves.len() <= (seconds / 8).max(2).ilog2() as usize, "{:?}", cluster.moves);
    }

    #[test]
    fn steady_traffic_settles(traffic in vec(any_traffic(), 1..6)) {
        let mut cluster = Cluster::new(traffic.len());
        cluster.run(300, &traffic);
        let moves = std::mem::take(&mut cluster.moves);
        prop_assert!(moves.len() <= 2 * traffic.len(), "{moves:?}");
        cluster.run(1300, &traffic);
        prop_assert_eq!(cluster.moves, []);
    }

    #[test]
    fn noisy_split_traffic_moves_a_shard_at_most_once(noise in vec((40..=60_u64, any::<bool>()), 100), idle in 0..3_usize) {
        let mut cluster = Cluster::new(1);
        for (percent, is_long) in noise {
            let mut traffic = [0, HEAVY * percent / 100, HEAVY * (100 - percent) / 100];
            traffic.rotate_right(idle);
            cluster.run(if is_long { 10 } else { 1 }, &[traffic]);
        }
        prop_assert!(cluster.moves.len() <= usize::from(idle == 0), "{:?}", cluster.moves);
    }

    #[test]
    fn alternating_traffic_stops_moving_a_shard(seconds in 1..120_u64, first in 0..3_usize, step in 1..3_usize) {
        let mut cluster = Cluster::new(1);
        for round in 0..10 + 2000 / seconds as usize {
            cluster.run(seconds, &[entering_at((first + round % 2 * step) % 3, HEAVY)]);
        }
        prop_assert!(cluster.moves.len() <= seconds.ilog2() as usize, "{:?}", cluster.moves);
    }

    #[test]
    fn no_shard_moves_to_an_unavailable_node(
        phases in vec((1..40_u64, vec(any_traffic(), 3), any::<[bool; 3]>()), 1..20),
    ) {
        let mut cluster = Cluster::new(3);
        for (seconds, traffic, available) in phases {
            cluster.available = available;
            cluster.run(seconds, &traffic);
            prop_assert!(cluster.moves.drain(..).all(|(to, _)| available[to as usize]));
        }
    }
}
