//! A queue without consumers is kept for a client that has just declared it, or whose node refuses connections.

use std::sync::Arc;

use warren_proto::session::{HomeFrame, SessionRequest, SessionResponse, Subscribe, SubscribeOutcome};
use warren_queue::Input;
use warren_types::history::{Actor, ClientConnection};
use warren_types::{NodeId, QueueSettings, SubscriptionId};

use crate::kit::*;

/// Returns an auto-delete queue whose only consumer has subscription 10 and the connection "old", on node 1.
fn with_old_worker() -> Harness {
    let mut harness = Harness::new();
    harness.directory.declare(Q, true);
    harness.attach(1, 1, 1);
    consume(&mut harness, "old", 10);
    harness
}

fn declare(harness: &mut Harness, connection: &str) {
    let declarer = Some(connection.into());
    let request = SessionRequest::Declare { queue: Q, uses: true, after_deliveries: false, declarer };
    assert!(matches!(harness.request(1, request), Some(SessionResponse::Info(_))));
}

fn consume(harness: &mut Harness, connection: &str, subscription: u64) {
    let connection = Arc::new(ClientConnection { name: connection.into(), ..ClientConnection::default() });
    let actor = Actor { connection: Some(connection), ..Actor::default() };
    harness.frame(1, HomeFrame::Subscribe(Subscribe { actor, ..consumer(subscription, 1) }));
    assert_eq!(harness.outcome(1), [SubscribeOutcome::Subscribed]);
}

fn cancel(harness: &mut Harness, subscription: u64) {
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(subscription) });
}

fn assert_deleted_after(harness: &mut Harness, ms: u64) {
    harness.wait(ms - 1);
    assert_eq!(harness.deletes, []);
    harness.wait(1);
    assert_eq!(harness.deletes.first(), Some(&Q));
}

#[test]
fn a_new_worker_can_consume_after_its_declaration_although_the_old_one_has_left() {
    let mut harness = with_old_worker();
    declare(&mut harness, "new");
    cancel(&mut harness, 10);
    harness.publish(1, &["job"]);
    harness.wait(4000);
    consume(&mut harness, "new", 11);
    assert_eq!((harness.counts(), harness.deletes.len()), ((0, 1), 0));
    cancel(&mut harness, 11);
    assert_eq!(harness.deletes, [Q], "the reservation ends when its connection consumes");
}

#[test]
fn a_declaration_keeps_the_queue_for_five_seconds_even_if_others_come_and_go() {
    let mut harness = with_old_worker();
    declare(&mut harness, "publisher");
    cancel(&mut harness, 10);
    harness.wait(1000);
    consume(&mut harness, "other", 11);
    cancel(&mut harness, 11);
    assert_deleted_after(&mut harness, 4000);
}

#[test]
fn a_consumer_does_not_reserve_the_queue_for_itself() {
    let mut harness = with_old_worker();
    declare(&mut harness, "old");
    cancel(&mut harness, 10);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn a_refusal_requeues_deliveries_at_once_but_keeps_the_queue_for_ten_seconds() {
    let mut harness = with_old_worker();
    harness.publish(1, &["job"]);
    harness.input(Input::NodeRefusing(NodeId(1)));
    assert_eq!(harness.counts(), (1, 0));
    assert_deleted_after(&mut harness, 10_000);
}

#[test]
fn a_consumer_that_returns_after_a_refusal_keeps_its_queue_until_it_cancels() {
    let mut harness = with_old_worker();
    harness.input(Input::NodeRefusing(NodeId(1)));
    harness.wait(5000);
    harness.attach_with(2, 1, 2, vec![consumer(10, 1)], Vec::new());
    assert_eq!(harness.deletes, []);
    harness.frame(2, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn neither_an_old_nor_a_new_leader_deletes_an_unused_queue_early_after_a_refusal() {
    for (expires_ms, fails_over) in [(None, true), (Some(1000), false), (Some(1000), true)] {
        let mut harness = Harness::new();
        harness.directory.declare(Q, expires_ms.is_none());
        harness.configure(QueueSettings { expires_ms, ..QueueSettings::default() });
        harness.attach(1, 1, 1);
        harness.subscribe(1, 10, 1);
        if fails_over {
            harness.fail_over(0, &[1]);
        }
        harness.input(Input::NodeRefusing(NodeId(1)));
        assert_deleted_after(&mut harness, 10_000);
    }
}
