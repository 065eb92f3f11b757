//! Two clients hold the same message, because it was redelivered while the first one's node was paused.

use warren_proto::session::Subscribe;
use warren_queue::{Input, SessionKey};
use warren_types::{NodeId, Position};

use crate::kit::*;

/// The nodes. Each has a session, a stream and a consumer with the same number.
const PAUSED: u64 = 1;
const ACTIVE: u64 = 2;
const ORDERS: [[u64; 2]; 2] = [[PAUSED, ACTIVE], [ACTIVE, PAUSED]];
const NOTHING: [&str; 0] = [];

fn single(node: u64, active: Option<u64>) -> Subscribe {
    Subscribe { single_active: true, active, ..consumer(node, 1) }
}

/// Delivers "a" to both consumers, and replaces the leader.
fn redelivered(bodies: &[&str]) -> Harness {
    let mut harness = Harness::new();
    for node in [PAUSED, ACTIVE] {
        harness.attach_with(node, node, 1, vec![single(node, None)], vec![]);
    }
    harness.publish(ACTIVE, bodies);
    assert_eq!(harness.delivered(PAUSED, PAUSED), ["a"]);
    harness.input(Input::SessionLost(SessionKey(PAUSED)));
    harness.wait(3000);
    assert_eq!(harness.delivered(ACTIVE, ACTIVE), ["a*"]);
    harness.fail_over(0, &[PAUSED, ACTIVE]);
    harness
}

fn claim(harness: &mut Harness, node: u64) {
    harness.attach_with(
        node,
        node,
        2,
        vec![single(node, Some(node))],
        vec![held(Some(node), &[range(1, 1)])],
    );
}

fn claimed(order: [u64; 2]) -> Harness {
    let mut harness = redelivered(&["a", "b"]);
    order.into_iter().for_each(|node| claim(&mut harness, node));
    harness
}

/// Checks that the active consumer gets nothing until it acks "a", and then gets "b".
#[track_caller]
fn assert_continues_after_ack(mut harness: Harness) {
    assert_eq!(harness.delivered(ACTIVE, ACTIVE), NOTHING);
    harness.settle(ACTIVE, &[range(1, 1)]);
    let next = harness.take_deliveries(ACTIVE, ACTIVE);
    assert_eq!(Vec::from_iter(next.iter().map(|delivery| text(&delivery.message))), ["b"]);
    assert_eq!(harness.store.live(Q), [Position(2)]);
}

#[test]
fn a_stale_claim_neither_frees_prefetch_nor_voids_an_ack() {
    for order in ORDERS {
        assert_continues_after_ack(claimed(order));
    }
}

#[test]
fn the_end_of_a_stale_claim_causes_no_delivery() {
    let endings: [fn(&mut Harness); 4] = [
        |harness| harness.return_deliveries(PAUSED, &[range(1, 1)], true, true),
        |harness| harness.settle(PAUSED, &[range(1, 1)]),
        |harness| harness.input(Input::NodeDead(NodeId(PAUSED))),
        |harness| harness.attach(3, PAUSED, 3),
    ];
    for order in ORDERS {
        for end in endings {
            let mut harness = claimed(order);
            end(&mut harness);
            assert_continues_after_ack(harness);
        }
    }
}

#[test]
fn a_message_is_requeued_when_both_clients_have_returned_it() {
    for order in ORDERS {
        let mut harness = redelivered(&["a"]);
        order.into_iter().for_each(|node| claim(&mut harness, node));
        harness.return_deliveries(ACTIVE, &[range(1, 1)], false, true);
        assert_eq!(harness.delivered(ACTIVE, ACTIVE), NOTHING);
        harness.return_deliveries(PAUSED, &[range(1, 1)], false, true);
        assert_eq!(harness.delivered(ACTIVE, ACTIVE), ["a*"]);
    }
}

#[test]
fn a_settled_message_counts_towards_the_prefetch_of_its_other_client() {
    let mut harness = redelivered(&["a"]);
    claim(&mut harness, PAUSED);
    harness.settle(PAUSED, &[range(1, 1)]);
    // The queue is empty, so the next leader opens it as idle.
    harness.fail_over(0, &[ACTIVE]);
    claim(&mut harness, ACTIVE);
    harness.publish_messages_from(ACTIVE, 2, &["b"]);
    assert_continues_after_ack(harness);
}
