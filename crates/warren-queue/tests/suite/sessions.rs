//! Tests how a leader handles sessions: grace periods, reattachment, and claims after a failover.

use warren_proto::session::LeaderFrame;
use warren_proto::shard::Op;
use warren_queue::{Input, SessionKey};
use warren_types::{NodeId, Position, SessionId};

use crate::kit::*;

#[test]
fn a_lost_session_keeps_its_deliveries_only_for_the_grace_period() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.attach(2, 2, 1);
    bench.publish(1, &["a", "b"]);
    bench.subscribe(1, 10, 1);
    bench.input(Input::SessionLost(SessionKey(1)));
    bench.subscribe(2, 20, 0);
    bench.wait(2999);
    assert_eq!(bench.delivered(2, 20), ["b"]);
    bench.wait(1);
    assert_eq!(bench.delivered(2, 20), ["a*"]);
    assert_eq!(bench.leader.counts(Q).unwrap().consumers, 1);
}

#[test]
fn a_reachable_node_keeps_its_claims_up_to_the_limit() {
    for leader_changes in [false, true] {
        for (reachable_s, released_after_s) in [(20, 22), (100, 60)] {
            let mut bench = Bench::new();
            bench.attach(1, 1, 1);
            bench.attach(2, 2, 1);
            bench.publish(1, &["a"]);
            bench.subscribe(1, 10, 1);
            if leader_changes {
                bench.fail_over(0, &[1, 2]);
                bench.attach(2, 2, 2);
            } else {
                bench.input(Input::SessionLost(SessionKey(1)));
            }
            bench.subscribe(2, 20, 0);
            for second in 0..released_after_s {
                assert!(
                    bench.leader.awaits_claims() && bench.delivered(2, 20).is_empty(),
                    "after {second} s"
                );
                if second < reachable_s {
                    bench.input(Input::NodeReachable(NodeId(1)));
                }
                bench.wait(1000);
            }
            assert_eq!(bench.delivered(2, 20), ["a*"]);
            assert!(!bench.leader.awaits_claims());
        }
    }
}

#[test]
fn a_dead_nodes_deliveries_are_requeued_immediately() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.attach(2, 2, 1);
    bench.publish(1, &["a"]);
    bench.subscribe(1, 10, 1);
    bench.subscribe(2, 20, 0);
    bench.input(Input::SessionLost(SessionKey(1)));
    bench.input(Input::NodeDead(NodeId(1)));
    assert_eq!(bench.delivered(2, 20), ["a*"]);
}

#[test]
fn a_restarted_node_releases_its_earlier_deliveries() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.subscribe(1, 10, 1);
    bench.frames(1);
    // Node 1 restarts and attaches with a new session.
    bench.attach(2, 101, 1);
    assert_eq!(bench.frames(1), [LeaderFrame::NotLeader]);
    assert!(bench.ops().any(|op| *op == Op::CloseSession { session: SessionId(1) }));
    assert_eq!(bench.store.opening_state().sessions, []);
    assert_eq!(bench.get(2), Some((Some("a*".to_owned()), 0)));
    // A session of the earlier incarnation is refused.
    bench.attach(3, 1, 9);
    assert_eq!(bench.frames(3), [LeaderFrame::NotLeader]);
}

#[test]
fn an_older_attachment_of_a_session_is_refused_and_a_newer_one_replaces() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 5);
    bench.attach(2, 1, 4);
    assert_eq!(bench.frames(2), [LeaderFrame::NotLeader]);
    bench.frames(1);
    bench.attach(3, 1, 6);
    assert_eq!(bench.frames(1), [LeaderFrame::NotLeader]);
    assert_eq!(bench.frames(3), [LeaderFrame::Attached { epoch: 6, last_seq: 0 }]);
}

#[test]
fn deliveries_lost_with_a_stream_are_sent_again_unmarked_and_claimed_ones_are_not() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a", "b", "c"]);
    bench.subscribe(1, 10, 3);
    // The home node got only the first delivery.
    bench.attach_with(2, 1, 2, vec![consumer(10, 3)], vec![held(Some(10), &[range(1, 1)])]);
    assert_eq!(bench.delivered(2, 10), ["b", "c"]);
    assert_eq!(bench.counts(), (0, 3));
}

#[test]
fn a_new_leader_withholds_deliveries_until_every_node_has_attached() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.attach(2, 2, 1);
    bench.subscribe(1, 10, 1);
    bench.subscribe(2, 20, 1);
    bench.publish(1, &["a", "b", "c"]);
    bench.fail_over(0, &[1, 2]);
    bench.attach_with(3, 1, 2, vec![consumer(10, 2)], vec![held(Some(10), &[range(1, 1)])]);
    assert_eq!(bench.delivered(3, 10), [""; 0]);
    bench.attach_with(4, 2, 2, vec![consumer(20, 1)], vec![held(Some(20), &[range(2, 2)])]);
    // "c" is below the delivered mark too, so it may have been delivered.
    assert_eq!(bench.delivered(3, 10), ["c*"]);
    assert_eq!(bench.counts(), (0, 3));
    bench.settle(4, &[range(2, 2)]);
    assert_eq!(bench.store.live(Q), [Position(1), Position(3)]);
}

#[test]
fn a_new_leader_requeues_unclaimed_messages_after_the_grace_period() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 1);
    bench.publish(1, &["a"]);
    bench.fail_over(0, &[1, 2]);
    bench.attach_with(2, 2, 1, vec![consumer(20, 0)], Vec::new());
    assert_eq!(bench.counts(), (0, 1));
    bench.wait(3000);
    assert_eq!(bench.delivered(2, 20), ["a*"]);
    // The late home node gets no deliveries, and its ack has no effect.
    bench.attach_with(1, 1, 2, vec![consumer(10, 1)], vec![held(Some(10), &[range(1, 1)])]);
    bench.settle(1, &[range(1, 1)]);
    assert_eq!(bench.store.live(Q), [Position(1)]);
}

#[test]
fn a_dead_node_is_not_waited_for_after_a_failover() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.subscribe(1, 10, 1);
    bench.publish(1, &["a"]);
    bench.fail_over(0, &[1, 2]);
    bench.attach_with(2, 2, 1, vec![consumer(20, 0)], Vec::new());
    bench.input(Input::NodeDead(NodeId(1)));
    assert_eq!(bench.delivered(2, 20), ["a*"]);
}

#[test]
fn undelivered_messages_are_not_flagged_after_a_failover() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a", "b"]);
    bench.fail_over(0, &[1]);
    bench.attach_with(2, 1, 2, vec![consumer(10, 0)], Vec::new());
    assert_eq!(bench.delivered(2, 10), ["a", "b"]);
}

#[test]
fn a_claim_of_a_missing_message_is_ignored() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.fail_over(0, &[1]);
    bench.attach_with(2, 1, 2, Vec::new(), vec![held(None, &[range(1, u64::MAX)])]);
    assert_eq!(bench.counts(), (1, 0));
}

#[test]
fn a_session_that_never_comes_back_is_forgotten() {
    let mut bench = Bench::new();
    bench.attach(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.input(Input::SessionLost(SessionKey(1)));
    bench.wait(3000);
    bench.wait(24 * 3600 * 1000);
    assert_eq!(bench.store.opening_state().sessions, []);
    assert_eq!(bench.leader.stats().sessions, 0);
}
