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

fn statuses(harness: &Harness) -> Vec<Option<MessageStatus>> {
    let positions: Vec<Position> = (1..=harness.leader.parts(Q)[0].last.0).map(Position).collect();
    harness.leader.statuses(Q, &positions)
}

/// Reads messages directly from the store, as the broker does.
fn stored(harness: &Harness, positions: &[u64]) -> Vec<StoredMessage> {
    let all = harness.store.load(Q, Position(0), u32::MAX, u64::MAX).0;
    all.into_iter().filter(|stored| positions.contains(&stored.position.0)).collect()
}

fn withdraw(harness: &mut Harness, positions: &[u64]) -> Vec<u64> {
    let messages = stored(harness, positions);
    let taken = harness.leader.withdraw(harness.now, Q, messages);
    harness.flush();
    taken.into_iter().map(|position| position.0).collect()
}

fn restore(harness: &mut Harness, positions: &[u64]) {
    harness.leader.restore(Q, &positions.iter().map(|position| Position(*position)).collect::<Vec<_>>());
    harness.flush();
}

fn remove(harness: &mut Harness, positions: &[u64], ticket: u64) {
    harness.leader.remove(
        Q,
        &positions.iter().map(|position| Position(*position)).collect::<Vec<_>>(),
        &moved(),
        ticket,
    );
    harness.flush();
}

fn get_all(harness: &mut Harness) -> Vec<String> {
    std::iter::from_fn(|| harness.get(1).unwrap().0).collect()
}

fn harness(cache_bytes: u64) -> Harness {
    let mut harness = Harness::with(LeaderConfig { cache_bytes, ..config() }, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness
}

#[test]
fn inspection_reports_each_status_and_changes_nothing() {
    let mut harness = harness(1 << 20);
    harness.publish(1, &["a", "b", "c", "d"]);
    assert_eq!(harness.get(1), Some((Some("a".to_owned()), 3)));
    assert_eq!(harness.get(1), Some((Some("b".to_owned()), 2)));
    harness.return_deliveries(1, &[range(1, 1)], false, true);
    assert_eq!(statuses(&harness), [RETURNED, HELD, READY, READY]);
    assert_eq!(statuses(&harness), [RETURNED, HELD, READY, READY]);
    harness.settle(1, &[range(2, 2)]);
    assert_eq!(statuses(&harness), [RETURNED, None, READY, READY]);
    assert_eq!(get_all(&mut harness), ["a*", "c", "d"]);
}

#[test]
fn removing_a_message_does_not_affect_the_others() {
    // Run once with the messages in memory, and once with a cache too small to hold them.
    for cache_bytes in [1 << 20, 0] {
        let mut harness = harness(cache_bytes);
        harness.publish(1, &["a", "b", "c", "d", "e"]);
        assert_eq!(withdraw(&mut harness, &[2, 4, 9]), [2, 4]);
        assert_eq!(harness.counts(), (3, 0));
        assert!(withdraw(&mut harness, &[2]).is_empty(), "it is taken once");
        remove(&mut harness, &[2, 4], 7);
        assert_eq!(harness.removed, [7]);
        assert_eq!(harness.store.live(Q), [Position(1), Position(3), Position(5)]);
        assert_eq!(get_all(&mut harness), ["a", "c", "e"]);
    }
}

#[test]
fn a_removal_is_reported_once_it_is_recorded() {
    let mut harness = harness(1 << 20);
    harness.publish(1, &["a"]);
    withdraw(&mut harness, &[1]);
    harness.hold = true;
    remove(&mut harness, &[1], 3);
    assert_eq!(harness.removed, [0; 0]);
    harness.commit(1);
    assert_eq!(harness.removed, [3]);
}

#[test]
fn an_unacked_message_cannot_be_withdrawn() {
    let mut harness = harness(1 << 20);
    harness.publish(1, &["a", "b"]);
    harness.get(1);
    assert_eq!(withdraw(&mut harness, &[1, 2]), [2]);
    assert_eq!(harness.get(1), Some((None, 0)), "a withdrawn message is not delivered");
    restore(&mut harness, &[2]);
    assert_eq!(harness.get(1), Some((Some("b".to_owned()), 0)));
}

#[test]
fn withdrawn_messages_are_ready_again_after_a_failover() {
    let mut harness = harness(1 << 20);
    harness.publish(1, &["a", "b", "c"]);
    withdraw(&mut harness, &[1, 2]);
    remove(&mut harness, &[2], 1);
    harness.fail_over(0, &[]);
    harness.attach(1, 1, 2);
    assert_eq!(get_all(&mut harness), ["a", "c"]);
}

#[test]
fn a_purge_removes_withdrawn_messages() {
    let mut harness = harness(1 << 20);
    harness.publish(1, &["a", "b"]);
    withdraw(&mut harness, &[1]);
    let purged =
        harness.request(1, warren_proto::session::SessionRequest::Purge { queue: Q, user: "ops".into() });
    assert_eq!(purged, Some(warren_proto::session::SessionResponse::Purged(2)));
    restore(&mut harness, &[1]);
    remove(&mut harness, &[1], 1);
    assert_eq!((harness.counts(), harness.removed.clone()), ((0, 0), vec![1]));
    assert_eq!(get_all(&mut harness), [] as [&str; 0]);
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
    fn each_message_is_removed_exactly_once_despite_withdrawals(
        steps in prop::collection::vec(step(), 0..60),
        in_memory in any::<bool>(),
    ) {
        let mut harness = harness(if in_memory { 1 << 20 } else { 0 });
        let (mut published, mut got, mut taken, mut removed) = (0_u64, Vec::new(), Vec::new(), 0);
        for step in steps {
            match step {
                Step::Publish => {
                    published += 1;
                    harness.publish(1, &[&format!("m{published}")]);
                }
                Step::Get => got.extend(harness.get(1).unwrap().0),
                Step::Settle => {
                    harness.settle_all(1);
                    removed += std::mem::take(&mut got).len() as u64;
                }
                Step::Requeue => {
                    harness.return_deliveries(1, &[range(1, u64::MAX)], false, true);
                    got.clear();
                }
                Step::Withdraw(position) => taken.extend(withdraw(&mut harness, &[position])),
                Step::Restore => restore(&mut harness, &std::mem::take(&mut taken)),
                Step::Remove => {
                    removed += taken.len() as u64;
                    remove(&mut harness, &std::mem::take(&mut taken), 1);
                }
            }
            let held = (got.len() + taken.len()) as u64;
            prop_assert_eq!(harness.counts().0, published - removed - held);
        }
        restore(&mut harness, &taken);
        harness.return_deliveries(1, &[range(1, u64::MAX)], false, true);
        prop_assert_eq!(get_all(&mut harness).len() as u64, published - removed);
    }
}
