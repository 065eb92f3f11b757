//! Operators browse, delete and move messages anywhere in a queue while it is being served.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::shard::StoredMessage;
use warren_queue::{LeaderConfig, MessageStatus};
use warren_types::Position;

const READY: Option<MessageStatus> = Some(MessageStatus::Ready { redelivered: false });
const RETURNED: Option<MessageStatus> = Some(MessageStatus::Ready { redelivered: true });
const HELD: Option<MessageStatus> = Some(MessageStatus::Unacked { redelivered: false });

fn statuses(bench: &Bench) -> Vec<Option<MessageStatus>> {
    let positions: Vec<Position> = (1..=bench.leader.parts(Q)[0].last.0).map(Position).collect();
    bench.leader.statuses(Q, &positions)
}

/// Reads messages directly from the store, as the broker does.
fn stored(bench: &Bench, positions: &[u64]) -> Vec<StoredMessage> {
    let all = bench.store.load(Q, Position(0), u32::MAX, u64::MAX).0;
    all.into_iter().filter(|stored| positions.contains(&stored.position.0)).collect()
}

fn withdraw(bench: &mut Bench, positions: &[u64]) -> Vec<u64> {
    let messages = stored(bench, positions);
    let taken = bench.leader.withdraw(bench.now, Q, messages);
    bench.flush();
    taken.into_iter().map(|position| position.0).collect()
}

fn restore(bench: &mut Bench, positions: &[u64]) {
    bench.leader.restore(Q, &positions.iter().map(|position| Position(*position)).collect::<Vec<_>>());
    bench.flush();
}

fn remove(bench: &mut Bench, positions: &[u64], ticket: u64) {
    bench.leader.remove(Q, &positions.iter().map(|position| Position(*position)).collect::<Vec<_>>(), ticket);
    bench.flush();
}

fn get_all(bench: &mut Bench) -> Vec<String> {
    std::iter::from_fn(|| bench.get(1).unwrap().0).collect()
}

fn bench(cache_bytes: u64) -> Bench {
    let mut bench = Bench::with(LeaderConfig { cache_bytes, ..config() }, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench
}

#[test]
fn inspection_reports_each_status_and_changes_nothing() {
    let mut bench = bench(1 << 20);
    bench.publish(1, &["a", "b", "c", "d"]);
    assert_eq!(bench.get(1), Some((Some("a".to_owned()), 3)));
    assert_eq!(bench.get(1), Some((Some("b".to_owned()), 2)));
    bench.give_back(1, &[range(1, 1)], false, true);
    assert_eq!(statuses(&bench), [RETURNED, HELD, READY, READY]);
    assert_eq!(statuses(&bench), [RETURNED, HELD, READY, READY]);
    bench.settle(1, &[range(2, 2)]);
    assert_eq!(statuses(&bench), [RETURNED, None, READY, READY]);
    assert_eq!(get_all(&mut bench), ["a*", "c", "d"]);
}

#[test]
fn removing_a_message_does_not_affect_the_others() {
    // Run once with the messages in memory, and once with a cache too small to hold them.
    for cache_bytes in [1 << 20, 0] {
        let mut bench = bench(cache_bytes);
        bench.publish(1, &["a", "b", "c", "d", "e"]);
        assert_eq!(withdraw(&mut bench, &[2, 4, 9]), [2, 4]);
        assert_eq!(bench.counts(), (3, 0));
        assert!(withdraw(&mut bench, &[2]).is_empty(), "it is taken once");
        remove(&mut bench, &[2, 4], 7);
        assert_eq!(bench.removed, [7]);
        assert_eq!(bench.store.live(Q), [Position(1), Position(3), Position(5)]);
        assert_eq!(get_all(&mut bench), ["a", "c", "e"]);
    }
}

#[test]
fn a_removal_is_reported_once_it_is_recorded() {
    let mut bench = bench(1 << 20);
    bench.publish(1, &["a"]);
    withdraw(&mut bench, &[1]);
    bench.hold = true;
    remove(&mut bench, &[1], 3);
    assert_eq!(bench.removed, [0; 0]);
    bench.commit(1);
    assert_eq!(bench.removed, [3]);
}

#[test]
fn an_unacked_message_cannot_be_withdrawn() {
    let mut bench = bench(1 << 20);
    bench.publish(1, &["a", "b"]);
    bench.get(1);
    assert_eq!(withdraw(&mut bench, &[1, 2]), [2]);
    assert_eq!(bench.get(1), Some((None, 0)), "a withdrawn message is not delivered");
    restore(&mut bench, &[2]);
    assert_eq!(bench.get(1), Some((Some("b".to_owned()), 0)));
}

#[test]
fn withdrawn_messages_are_ready_again_after_a_failover() {
    let mut bench = bench(1 << 20);
    bench.publish(1, &["a", "b", "c"]);
    withdraw(&mut bench, &[1, 2]);
    remove(&mut bench, &[2], 1);
    bench.fail_over(0, &[]);
    bench.attach(1, 1, 2);
    assert_eq!(get_all(&mut bench), ["a", "c"]);
}

#[test]
fn a_purge_removes_withdrawn_messages() {
    let mut bench = bench(1 << 20);
    bench.publish(1, &["a", "b"]);
    withdraw(&mut bench, &[1]);
    let purged = bench.request(1, warren_proto::session::SessionRequest::Purge { queue: Q });
    assert_eq!(purged, Some(warren_proto::session::SessionResponse::Purged(2)));
    restore(&mut bench, &[1]);
    remove(&mut bench, &[1], 1);
    assert_eq!((bench.counts(), bench.removed.clone()), ((0, 0), vec![1]));
    assert_eq!(get_all(&mut bench), [] as [&str; 0]);
}

#[derive(Clone, Debug)]
enum Step {
    Publish,
    Get,
    Settle,
    Requeue,
    Withdraw(u64),
    Restore,
    Remove,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => Just(Step::Publish),
        3 => Just(Step::Get),
        1 => Just(Step::Settle),
        1 => Just(Step::Requeue),
        3 => (1..20_u64).prop_map(Step::Withdraw),
        1 => Just(Step::Restore),
        1 => Just(Step::Remove),
    ]
}

proptest! {
    /// Each message leaves the queue exactly once. The harness also checks the queue's invariants after each
    /// step.
    #[test]
    fn whatever_is_withdrawn_each_message_leaves_exactly_once(
        steps in prop::collection::vec(step(), 0..60),
        in_memory in any::<bool>(),
    ) {
        let mut bench = bench(if in_memory { 1 << 20 } else { 0 });
        let (mut published, mut got, mut taken, mut removed) = (0_u64, Vec::new(), Vec::new(), 0);
        for step in steps {
            match step {
                Step::Publish => {
                    published += 1;
                    bench.publish(1, &[&format!("m{published}")]);
                }
                Step::Get => got.extend(bench.get(1).unwrap().0),
                Step::Settle => {
                    bench.settle_all(1);
                    removed += std::mem::take(&mut got).len() as u64;
                }
                Step::Requeue => {
                    bench.give_back(1, &[range(1, u64::MAX)], false, true);
                    got.clear();
                }
                Step::Withdraw(position) => taken.extend(withdraw(&mut bench, &[position])),
                Step::Restore => restore(&mut bench, &std::mem::take(&mut taken)),
                Step::Remove => {
                    removed += taken.len() as u64;
                    remove(&mut bench, &std::mem::take(&mut taken), 1);
                }
            }
            let held = (got.len() + taken.len()) as u64;
            prop_assert_eq!(bench.counts().0, published - removed - held);
        }
        restore(&mut bench, &taken);
        bench.give_back(1, &[range(1, u64::MAX)], false, true);
        prop_assert_eq!(get_all(&mut bench).len() as u64, published - removed);
    }
}
