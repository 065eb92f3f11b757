//! Purges, queue deletion and auto-delete queues.

use warren_proto::session::{
    DeleteOutcome, HomeFrame, LeaderFrame, SessionRequest, SessionResponse, SubscribeOutcome,
};
use warren_proto::shard::Op;
use warren_queue::{Input, SessionKey};
use warren_types::{Position, QueueSettings, SubscriptionId};

use crate::kit::*;

#[test]
fn purge_removes_ready_messages_and_keeps_unacked_ones() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a", "b", "c", "d"]);
    harness.subscribe(1, 10, 2);
    harness.delivered(1, 10);
    assert_eq!(
        harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
        Some(SessionResponse::Purged(2))
    );
    assert_eq!(harness.counts(), (0, 2));
    assert_eq!(harness.store.live(Q), [Position(1), Position(2)]);
    harness.publish(1, &["e"]);
    harness.return_deliveries(1, &[range(2, 2)], false, true);
    assert_eq!(harness.delivered(1, 10), ["b*"]);
    harness.settle(1, &[range(1, 2)]);
    assert_eq!(harness.delivered(1, 10), ["e"]);
}

#[test]
fn purge_responds_only_after_commit() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.hold = true;
    assert_eq!(harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }), None);
    harness.commit(1);
    let frames = harness.frames(1);
    assert!(
        frames
            .iter()
            .any(|frame| matches!(frame, LeaderFrame::Reply { response: SessionResponse::Purged(1), .. }))
    );
}

#[test]
fn delete_honours_if_unused_and_if_empty() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    let check = |if_unused, if_empty| SessionRequest::CheckDelete { queue: Q, if_unused, if_empty };
    let outcome = |outcome| Some(SessionResponse::CheckDelete(outcome));
    assert_eq!(harness.request(1, check(true, false)), outcome(DeleteOutcome::InUse));
    harness.publish(1, &["b"]);
    assert_eq!(harness.request(1, check(false, true)), outcome(DeleteOutcome::NotEmpty));
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    harness.frames(1);
    assert_eq!(harness.request(1, check(true, false)), outcome(DeleteOutcome::Allowed { messages: 1 }));
}

/// The command to the catalogue may be delayed for any length of time.
#[test]
fn a_queue_that_may_be_deleted_stays_unusable_under_every_leader() {
    for cause in ["auto-delete", "x-expires", "if-unused", "if-empty"] {
        for fails_over in [false, true] {
            let mut harness = Harness::new();
            harness.directory.declare(Q, cause == "auto-delete");
            if cause == "x-expires" {
                let settings = QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() };
                harness.directory.settings.insert(Q, settings.into());
            }
            harness.attach(1, 1, 1);
            harness.subscribe(1, 10, 1);
            harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
            harness.wait(1000);
            if cause.starts_with("if") {
                let (if_unused, if_empty) = (cause == "if-unused", cause == "if-empty");
                let response =
                    harness.request(1, SessionRequest::CheckDelete { queue: Q, if_unused, if_empty });
                assert_eq!(
                    response,
                    Some(SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages: 0 }))
                );
            } else {
                assert_eq!(harness.deletes, [Q], "{cause}");
            }
            if fails_over {
                harness.fail_over(0, &[]);
            }
            harness.attach(2, 2, 1);
            for (wait_ms, seq) in [(0, 1), (3_600_000, 2)] {
                harness.wait(wait_ms);
                harness.subscribe(2, 20 + seq, 1);
                assert_eq!(harness.outcome(2), [SubscribeOutcome::NoQueue], "{cause} {fails_over}");
                let declares = SessionRequest::Info { queue: Q, uses: true, after_deaths: false };
                assert_eq!(
                    harness.request(2, declares),
                    Some(SessionResponse::NoQueue),
                    "{cause} {fails_over}"
                );
                harness.publish(2, &["a"]);
                let rejected = Vec::from_iter((cause == "if-empty").then_some(seq));
                let confirmed = LeaderFrame::Confirmed { up_to_seq: seq, rejected };
                assert!(harness.frames(2).contains(&confirmed), "{cause} {fails_over}");
            }
            harness.deletes.clear();
            harness.wait(5000);
            assert_eq!(harness.deletes, [Q], "the leader completes the deletion: {cause} {fails_over}");
            harness.directory.queues.clear();
            harness.input(Input::QueueDeleted(Q));
            assert!(
                harness.store.opening_state().queues.iter().all(|lane| lane.queue.0 as u32 != Q.0 as u32)
            );
        }
    }
}

#[test]
fn a_queue_is_not_empty_while_a_publish_from_another_node_is_being_committed() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.hold = true;
    harness.publish(1, &["a"]);
    let check = SessionRequest::CheckDelete { queue: Q, if_unused: false, if_empty: true };
    assert_eq!(harness.request(2, check), Some(SessionResponse::CheckDelete(DeleteOutcome::NotEmpty)));
}

#[test]
fn deleting_a_queue_cancels_consumers_and_drops_its_state() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    harness.frames(1);
    harness.directory.queues.clear();
    harness.input(Input::QueueDeleted(Q));
    assert_eq!(harness.frames(1), [LeaderFrame::Cancelled { subscription: SubscriptionId(10) }]);
    assert_eq!(harness.store.opening_state().queues, []);
    assert_eq!(harness.leader.stats().cached_bytes, 0);
    // A late acknowledgement of one of its deliveries is harmless.
    harness.settle(1, &[range(1, 1)]);
    assert_eq!(harness.confirmed_seqs(1).1, 1);
    assert_eq!(
        harness.request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false }),
        Some(SessionResponse::NoQueue)
    );
    harness.subscribe(1, 11, 1);
    assert_eq!(harness.outcome(1), [SubscribeOutcome::NoQueue]);
}

#[test]
fn pending_publish_does_not_recreate_a_deleted_queue() {
    let config = warren_queue::LeaderConfig { proposals_in_flight: 1, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    harness.hold = true;
    harness.publish(1, &["a"]);
    harness.publish(1, &["b"]);
    harness.directory.queues.clear();
    harness.input(Input::QueueDeleted(Q));
    harness.hold = false;
    harness.commit(9);
    assert_eq!(harness.store.opening_state().queues, []);
    assert_eq!(harness.confirmed_seqs(1).0, 2);
}

#[test]
fn an_auto_delete_queue_is_deleted_with_its_last_consumer() {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    harness.subscribe(1, 11, 1);
    assert_eq!(harness.ops().filter(|op| matches!(op, Op::MarkUsed { .. })).count(), 1);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    assert_eq!(harness.deletes, []);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(11) });
    assert_eq!(harness.deletes, [Q]);
    harness.wait(5000);
    harness.wait(5000);
    assert!(harness.deletes.len() >= 2, "requested again until the queue is deleted");
}

#[test]
fn a_queue_being_deleted_is_missing_for_declares_but_still_has_counts() {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    let declares = SessionRequest::Info { queue: Q, uses: true, after_deaths: false };
    let counts = SessionRequest::Info { queue: Q, uses: false, after_deaths: false };
    assert!(matches!(harness.request(1, declares.clone()), Some(SessionResponse::Info(_))));
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    assert_eq!(harness.deletes, [Q]);
    assert_eq!(harness.request(1, declares), Some(SessionResponse::NoQueue));
    assert!(matches!(harness.request(1, counts), Some(SessionResponse::Info(_))));
}

#[test]
fn an_auto_delete_queue_outlives_a_broken_stream_but_not_a_lost_session() {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.wait(2000);
    harness.attach_with(2, 1, 2, vec![consumer(10, 1)], Vec::new());
    harness.wait(4000);
    assert_eq!(harness.deletes, []);
    harness.input(Input::SessionLost(SessionKey(2)));
    harness.wait(3000);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn an_abandoned_auto_delete_queue_is_deleted_after_the_grace_period() {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    harness.fail_over(0, &[1]);
    harness.wait(2999);
    assert_eq!(harness.deletes, []);
    harness.wait(1);
    assert_eq!(harness.deletes, [Q]);
}

// A deposed leader cannot commit. Its successor may have confirmed messages and accepted consumers.

#[test]
fn a_leader_that_cannot_commit_allows_no_conditional_delete() {
    for (if_unused, if_empty) in [(true, false), (false, true)] {
        let mut harness = Harness::new();
        harness.attach(1, 1, 1);
        harness.hold = true;
        assert_eq!(harness.request(1, SessionRequest::CheckDelete { queue: Q, if_unused, if_empty }), None);
        harness.commit(1);
        let allowed = SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages: 0 });
        let is_allowed = |frame: &LeaderFrame| matches!(frame, LeaderFrame::Reply { response, .. } if *response == allowed);
        assert!(harness.frames(1).iter().any(is_allowed));
    }
}

#[test]
fn a_leader_that_cannot_commit_deletes_no_auto_delete_queue() {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    harness.hold = true;
    // The home node has moved its consumer to the successor.
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.wait(3000);
    assert_eq!(harness.deletes, []);
    harness.commit(1);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn a_leader_that_cannot_commit_confirms_no_purge_of_an_empty_queue() {
    for has_state in [false, true] {
        let mut harness = Harness::new();
        harness.attach(1, 1, 1);
        if has_state {
            harness.subscribe(1, 10, 1);
        }
        harness.hold = true;
        assert_eq!(harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }), None);
        harness.commit(1);
        let is_purged = |frame: &LeaderFrame| {
            matches!(frame, LeaderFrame::Reply { response: SessionResponse::Purged(0), .. })
        };
        assert!(harness.frames(1).iter().any(is_purged));
    }
}
