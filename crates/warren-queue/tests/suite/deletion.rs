//! Purges, queue deletion and auto-delete queues.

use warren_proto::session::{
    DeleteOutcome, HomeFrame, LeaderFrame, SessionRequest, SessionResponse, SubscribeOutcome,
};
use warren_proto::shard::Op;
use warren_queue::{Input, SessionKey};
use warren_types::{Position, SubscriptionId};

use crate::kit::*;

#[test]
fn purge_removes_ready_messages_and_keeps_unacked_ones() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a", "b", "c", "d"]);
    bench.subscribe(1, 10, 2);
    bench.delivered(1, 10);
    assert_eq!(bench.request(1, SessionRequest::Purge { queue: Q }), Some(SessionResponse::Purged(2)));
    assert_eq!(bench.counts(), (0, 2));
    assert_eq!(bench.store.live(Q), [Position(1), Position(2)]);
    bench.publish(1, &["e"]);
    bench.give_back(1, &[range(2, 2)], false, true);
    assert_eq!(bench.delivered(1, 10), ["b*"]);
    bench.settle(1, &[range(1, 2)]);
    assert_eq!(bench.delivered(1, 10), ["e"]);
}

#[test]
fn purge_is_answered_only_when_recorded() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.hold = true;
    assert_eq!(bench.request(1, SessionRequest::Purge { queue: Q }), None);
    bench.commit(1);
    let frames = bench.frames(1);
    assert!(
        frames
            .iter()
            .any(|frame| matches!(frame, LeaderFrame::Reply { response: SessionResponse::Purged(1), .. }))
    );
}

#[test]
fn delete_honours_if_unused_and_if_empty() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.subscribe(1, 10, 1);
    let check = |if_unused, if_empty| SessionRequest::CheckDelete { queue: Q, if_unused, if_empty };
    let outcome = |outcome| Some(SessionResponse::CheckDelete(outcome));
    assert_eq!(bench.request(1, check(true, false)), outcome(DeleteOutcome::InUse));
    bench.publish(1, &["b"]);
    assert_eq!(bench.request(1, check(false, true)), outcome(DeleteOutcome::NotEmpty));
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    bench.frames(1);
    assert_eq!(bench.request(1, check(true, false)), outcome(DeleteOutcome::Allowed { messages: 1 }));
    // The queue refuses new consumers for a few seconds.
    bench.subscribe(1, 11, 1);
    assert_eq!(bench.outcome(1), [SubscribeOutcome::NoQueue]);
    bench.wait(5001);
    bench.subscribe(1, 12, 1);
    assert_eq!(bench.outcome(1), [SubscribeOutcome::Subscribed]);
}

#[test]
fn a_deleted_queue_cancels_its_consumers_and_is_forgotten() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.subscribe(1, 10, 1);
    bench.frames(1);
    bench.directory.queues.clear();
    bench.input(Input::QueueDeleted(Q));
    assert_eq!(bench.frames(1), [LeaderFrame::Cancelled { subscription: SubscriptionId(10) }]);
    assert_eq!(bench.store.opening_state().queues, []);
    assert_eq!(bench.leader.stats().cached_bytes, 0);
    // A late acknowledgement of one of its deliveries is harmless.
    bench.settle(1, &[range(1, 1)]);
    assert_eq!(bench.marks(1).1, 1);
    assert_eq!(
        bench.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }),
        Some(SessionResponse::NoQueue)
    );
    bench.subscribe(1, 11, 1);
    assert_eq!(bench.outcome(1), [SubscribeOutcome::NoQueue]);
}

#[test]
fn a_publish_that_waits_does_not_bring_a_deleted_queue_back() {
    let config = warren_queue::LeaderConfig { proposals_in_flight: 1, ..config() };
    let mut bench = Bench::with(config, Directory::with([1]));
    bench.attach(1, 1, 1);
    bench.hold = true;
    bench.publish(1, &["a"]);
    bench.publish(1, &["b"]);
    bench.directory.queues.clear();
    bench.input(Input::QueueDeleted(Q));
    bench.hold = false;
    bench.commit(9);
    assert_eq!(bench.store.opening_state().queues, []);
    assert_eq!(bench.marks(1).0, 2);
}

#[test]
fn an_auto_delete_queue_is_deleted_with_its_last_consumer() {
    let mut bench = Bench::new();
    bench.directory.declare(Q, true);
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.subscribe(1, 10, 1);
    bench.subscribe(1, 11, 1);
    assert_eq!(bench.ops().filter(|op| matches!(op, Op::MarkUsed { .. })).count(), 1);
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    assert_eq!(bench.deletes, []);
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(11) });
    assert_eq!(bench.deletes, [Q]);
    bench.wait(5000);
    bench.wait(5000);
    assert!(bench.deletes.len() >= 2, "requested again until the queue is deleted");
}

#[test]
fn a_queue_being_deleted_is_missing_for_declares_but_still_has_counts() {
    let mut bench = Bench::new();
    bench.directory.declare(Q, true);
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 1);
    let declares = SessionRequest::Info { queue: Q, uses: true, after_deaths: false };
    let counts = SessionRequest::Info { queue: Q, uses: false, after_deaths: false };
    assert!(matches!(bench.request(1, declares.clone()), Some(SessionResponse::Info(_))));
    bench.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    assert_eq!(bench.deletes, [Q]);
    assert_eq!(bench.request(1, declares), Some(SessionResponse::NoQueue));
    assert!(matches!(bench.request(1, counts), Some(SessionResponse::Info(_))));
}

#[test]
fn an_auto_delete_queue_outlives_a_broken_stream_but_not_a_lost_session() {
    let mut bench = Bench::new();
    bench.directory.declare(Q, true);
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 1);
    bench.input(Input::SessionLost(SessionKey(1)));
    bench.wait(2000);
    bench.attach_with(2, 1, 2, vec![consumer(10, 1)], Vec::new());
    bench.wait(4000);
    assert_eq!(bench.deletes, []);
    bench.input(Input::SessionLost(SessionKey(2)));
    bench.wait(3000);
    assert_eq!(bench.deletes, [Q]);
}

#[test]
fn an_abandoned_auto_delete_queue_is_deleted_after_the_grace_period() {
    let mut bench = Bench::new();
    bench.directory.declare(Q, true);
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 1);
    bench.fail_over(0, &[1]);
    bench.wait(2999);
    assert_eq!(bench.deletes, []);
    bench.wait(1);
    assert_eq!(bench.deletes, [Q]);
}
