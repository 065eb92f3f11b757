//! Runs the state machines of three nodes against a fake clock.

use std::time::Duration;

use warren_proto::catalogue::VhostLimits;
use warren_proto::operate::{HostBytes, QuotaUsage};
use warren_types::NodeId;

use super::{QuotaMachine, Ticket};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const START: Duration = Duration::ZERO;
const MIB: u64 = 1 << 20;

fn machine(node: NodeId, max_bytes: Option<u64>, max_publish_rate: Option<u64>) -> QuotaMachine {
    let mut machine = QuotaMachine::new(node);
    machine.set_limits(START, VhostLimits { max_bytes, max_publish_rate, ..VhostLimits::default() });
    machine
}

fn stored(node: usize, shard: Option<u32>, bytes: u64) -> (NodeId, QuotaUsage) {
    (NODES[node], QuotaUsage { hosts: vec![HostBytes { shard, bytes }], ..QuotaUsage::default() })
}

/// The number of batches that a node's publisher tries to send in a given millisecond.
type Load = fn(usize, u64) -> u32;

/// Returns the messages per second that each node admits during a minute.
fn throughput(rate: u64, batch: u64, load: Load) -> [f64; 3] {
    let mut machines = NODES.map(|node| machine(node, None, Some(rate)));
    let (mut waiting, mut admitted) = ([None::<Ticket>; 3], [0_u64; 3]);
    for (ms, node) in (0..60_000).flat_map(|ms| [(ms, 0_usize), (ms, 1), (ms, 2)]) {
        let now = Duration::from_millis(ms);
        if ms % (100 + 7 * node as u64) == 0 {
            let credits =
                machines.iter_mut().map(|one| QuotaUsage { credit: one.earn(now), ..QuotaUsage::default() });
            let reports: Vec<_> = NODES.into_iter().zip(credits).collect();
            machines[node].end_round(now, &NODES, &reports);
        }
        for _ in 0..load(node, ms).max(waiting[node].is_some().into()) {
            let ticket = *waiting[node].get_or_insert_with(|| machines[node].reserve(now, batch));
            if machines[node].delay(now, ticket).is_some() {
                break;
            }
            waiting[node] = None;
            admitted[node] += batch;
        }
    }
    admitted.map(|messages| messages as f64 / 60.0)
}

fn is_within_a_tenth(actual: f64, expected: f64) -> bool {
    (actual - expected).abs() <= expected / 10.0
}

#[test]
fn the_cluster_admits_the_rate_within_a_tenth() {
    let loads: [(&str, Load); 4] = [
        ("one node", |node, _| if node == 0 { 1000 } else { 0 }),
        ("all nodes", |_, _| 1000),
        ("moving", |node, ms| if ms / 3000 % 3 == node as u64 { 1000 } else { 0 }),
        ("bursts beside a flood", |node, ms| if node == 0 || ms % 700 < 100 { 1000 } else { 0 }),
    ];
    for (name, load) in loads {
        for (rate, batch) in [(2, 1), (100, 1), (1000, 500), (200_000, 100)] {
            let total: f64 = throughput(rate, batch, load).iter().sum();
            assert!(is_within_a_tenth(total, rate as f64), "{name}: {total} instead of {rate}");
        }
    }
}

#[test]
fn a_slow_publisher_keeps_its_rate_and_floods_share_the_rest() {
    let rates = throughput(1000, 1, |node, ms| if node == 0 { (ms % 10 == 0).into() } else { 1000 });
    for (actual, expected) in rates.into_iter().zip([100.0, 450.0, 450.0]) {
        assert!(is_within_a_tenth(actual, expected), "{rates:?}");
    }
}

#[test]
fn removing_the_rate_admits_waiting_publishes() {
    let mut machine = machine(NODES[0], None, Some(1));
    let ticket = machine.reserve(START, 101);
    assert_eq!(machine.delay(START, ticket), Some(Duration::from_secs(100)));
    machine.set_limits(START, VhostLimits::default());
    assert_eq!(machine.delay(START, ticket), None);
}

#[test]
fn a_limit_of_zero_blocks() {
    assert_eq!(machine(NODES[0], Some(0), None).blocking_limit(), Some(("max-bytes", 0)));
    assert_eq!(machine(NODES[0], None, Some(0)).blocking_limit(), Some(("max-publish-rate", 0)));
}

#[test]
fn a_shard_counts_once_during_an_election_and_transient_queues_leave_with_their_node() {
    let mut machine = machine(NODES[0], Some(100), None);
    machine.end_round(START, &NODES, &[stored(0, Some(1), 60), stored(1, Some(1), 50), stored(2, None, 40)]);
    machine.end_round(START, &NODES, &[]);
    assert_eq!((machine.used_bytes(), machine.blocking_limit()), (100, Some(("max-bytes", 100))));
    machine.end_round(START, &NODES[..2], &[]);
    assert_eq!((machine.used_bytes(), machine.blocking_limit()), (60, None));
}

#[test]
fn floods_exceed_max_bytes_by_at_most_a_mebibyte_and_a_batch_per_node() {
    const BATCH: u64 = MIB / 4;
    for limit in [1, MIB, 10 * MIB, 1000 * MIB] {
        let mut machines = NODES.map(|node| machine(node, Some(limit), None));
        // The reports are two rounds old.
        let mut totals = vec![0; 3];
        for round in 0..100 {
            let mut total = totals[round + 2];
            for machine in &mut machines {
                machine.end_round(START, &NODES, &[stored(0, Some(1), totals[round])]);
                let ticket = machine.reserve(START, 1);
                while machine.blocking_limit().is_none() && machine.delay(START, ticket).is_none() {
                    machine.record_sent(BATCH);
                    total += BATCH;
                }
            }
            totals.push(total);
        }
        assert!((limit..=limit + 3 * (MIB + BATCH)).contains(totals.last().unwrap()), "{limit}: {totals:?}");
    }
}
