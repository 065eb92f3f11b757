//! Runs the state machines of three nodes against a fake clock.

use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use warren_proto::catalogue::VhostLimits;
use warren_proto::operate::{HostBytes, QuotaUsage};
use warren_types::{NodeId, QueueId};

use super::{QuotaMachine, Space, Ticket};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const START: Duration = Duration::ZERO;
const MIB: u64 = 1 << 20;
const BATCH: u64 = MIB / 4;

fn machine(node: NodeId, max_bytes: Option<u64>, max_publish_rate: Option<u64>) -> QuotaMachine {
    let mut machine = QuotaMachine::new(node);
    machine.set_limits(START, VhostLimits { max_bytes, max_publish_rate, ..VhostLimits::default() });
    machine
}

fn stored(node: usize, shard: Option<u32>, bytes: u64) -> (NodeId, QuotaUsage) {
    (
        NODES[node],
        QuotaUsage {
            hosts: vec![HostBytes { shard, bytes, ..HostBytes::default() }],
            ..QuotaUsage::default()
        },
    )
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
fn a_cancelled_ticket_advances_only_later_ones() {
    let mut machine = machine(NODES[0], None, Some(1));
    let [earlier, cancelled, later] = [11, 1000, 2].map(|messages| machine.reserve(START, messages));
    machine.cancel(cancelled, 1000);
    assert_eq!(machine.delay(START, earlier), Some(Duration::from_secs(10)));
    assert_eq!(machine.delay(Duration::from_secs(10), later), Some(Duration::from_secs(2)));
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
fn a_full_vhost_admits_a_bounded_amount_and_only_to_waiting_queues() {
    let (mut machine, mut report) = (machine(NODES[0], Some(100), None), stored(0, Some(1), 100));
    let (waiting, other) = (QueueId(1), QueueId(2));
    report.1.hosts[0].waiting_queues.push(waiting.0);
    machine.end_round(START, &NODES[..1], &[report]);
    assert!(!machine.refuses([(waiting, 1)]));
    assert!(machine.refuses([(other, 1)]) && machine.refuses([(waiting, 1), (other, 1)]));
    machine.record_sent(MIB);
    assert!(machine.refuses([(waiting, 1)]), "the queue may no longer be empty");
    (0..3).for_each(|_| machine.end_round(START, &NODES[..1], &[stored(0, Some(1), 100)]));
    assert!(machine.refuses([(waiting, 1)]), "the queue no longer waits");
}

#[test]
fn exempt_publishes_cannot_raise_the_usage_without_end() {
    let (mut machine, queue) = (machine(NODES[0], Some(100), None), QueueId(1));
    let mut refuses = |used, bytes| {
        let mut report = stored(0, Some(1), used);
        report.1.hosts[0].waiting_queues.push(queue.0);
        machine.end_round(START, &NODES[..1], &[report]);
        machine.refuses([(queue, bytes)])
    };
    assert!(!refuses(50 * MIB, 1), "a limit that was lowered still lets workers reply");
    assert!(refuses(50 * MIB, 5 * MIB));
    assert!(!refuses(53 * MIB, 1) && refuses(54 * MIB, 1));
    assert!(!refuses(20 * MIB, 1) && refuses(24 * MIB, 1));
}

/// Sends batches until the node stops admitting them, and returns their size.
fn flood(machine: &mut QuotaMachine) -> u64 {
    let (ticket, mut sent) = (machine.reserve(START, 1), 0);
    while machine.blocking_limit().is_none() && machine.delay(START, ticket).is_none() {
        machine.record_sent(BATCH);
        sent += BATCH;
    }
    sent
}

#[test]
fn steady_floods_exceed_max_bytes_by_at_most_a_mebibyte_and_a_batch_per_node() {
    for limit in [1, MIB, 10 * MIB, 1000 * MIB] {
        let mut machines = NODES.map(|node| machine(node, Some(limit), None));
        // The reports are two rounds old.
        let mut totals = vec![0; 3];
        for round in 0..100 {
            let mut total = totals[round + 2];
            for machine in &mut machines {
                machine.end_round(START, &NODES, &[0, 1, 2].map(|node| stored(node, Some(1), totals[round])));
                total += flood(machine);
            }
            totals.push(total);
        }
        assert!((limit..=limit + 3 * (MIB + BATCH)).contains(totals.last().unwrap()), "{limit}: {totals:?}");
    }
}

/// A step of one node. Each node hosts one shard.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Publishes as much as possible. Delayed publishes stay in the session buffers.
    Flood,
    /// The buffered publishes reach this node's shard.
    Store(usize),
    /// Asks all nodes to measure their shards. Delayed reports miss the round.
    Poll,
    /// Ends the round with the reports that it has.
    EndRound,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![Just(Step::Flood), (0..3_usize).prop_map(Step::Store), Just(Step::Poll), Just(Step::EndRound)]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(69), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_node_exceeds_max_bytes_by_at_most_its_share_and_its_buffers_whatever_the_timing(
        limit in prop_oneof![1..100 * MIB, 1000 * MIB..2000 * MIB],
        (delayed_publishes, delayed_polls) in (0..4_u8, 0..=8_u8),
        steps in proptest::collection::vec((0..3_usize, any_step(), 0..8_u8), 0..300),
    ) {
        let mut machines = NODES.map(|node| machine(node, Some(limit), None));
        let mut reports: [Vec<_>; 3] = Default::default();
        let (mut buffered, mut shards, mut buffered_at_limit) = ([0_u64; 3], [0_u64; 3], None::<u64>);
        for (node, step, eighth) in steps {
            let free = limit.saturating_sub(shards.iter().sum());
            match step {
                Step::Flood if eighth < delayed_publishes => buffered[node] += flood(&mut machines[node]),
                Step::Flood => {
                    let sent = flood(&mut machines[node]);
                    if sent >= free {
                        buffered_at_limit.get_or_insert(buffered.iter().sum());
                    }
                    shards[node] += sent;
                }
                Step::Store(shard) => {
                    if buffered[node] >= free {
                        buffered_at_limit.get_or_insert(buffered.iter().sum::<u64>() - free);
                    }
                    shards[shard] += std::mem::take(&mut buffered[node]);
                }
                Step::Poll if eighth < delayed_polls => {}
                Step::Poll => reports[node] = (0..3).map(|at| stored(at, Some(at as u32), shards[at])).collect(),
                Step::EndRound => machines[node].end_round(START, &NODES, &std::mem::take(&mut reports[node])),
            }
        }
        let share = (limit / 3).clamp(MIB, 256 * MIB);
        let bound = limit + 3 * (share + BATCH) + buffered_at_limit.unwrap_or(0);
        prop_assert!(shards.iter().sum::<u64>() <= bound, "{:?} exceed {}", shards, bound);
    }
}

#[test]
fn a_node_admits_its_share_only_once_while_another_does_not_report() {
    let mut machine = machine(NODES[0], Some(3000 * MIB), None);
    let reports = [0, 1, 2].map(|node| stored(node, None, 0));
    assert_eq!(flood(&mut machine), MIB, "nothing is measured yet");
    machine.end_round(START, &NODES, &reports);
    assert_eq!(flood(&mut machine), 255 * MIB);
    (0..10).for_each(|_| machine.end_round(START, &NODES, &reports[..2]));
    assert_eq!(flood(&mut machine), 0);
    (0..3).for_each(|_| machine.end_round(START, &NODES[..2], &reports[..2]));
    assert_eq!(flood(&mut machine), 256 * MIB, "an unreachable node is not awaited");
}

#[test]
fn copies_reserve_only_the_space_that_is_known_to_be_free() {
    let mut machine = machine(NODES[0], Some(1000), None);
    assert_eq!(machine.reserve_space(1), Space::Unknown);
    machine.end_round(START, &NODES[..1], &[stored(0, Some(1), 400)]);
    let outcomes = [601, 500, 101, 100].map(|bytes| machine.reserve_space(bytes));
    assert_eq!(outcomes, [Space::Exceeds(1000), Space::Reserved, Space::Unknown, Space::Reserved]);
    machine.end_round(START, &NODES[..1], &[stored(0, Some(1), 1000)]);
    assert_eq!(machine.reserve_space(1), Space::Exceeds(1000));
}
