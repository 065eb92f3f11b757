//! Tests how a leader handles sessions: grace periods, reattachment, and claims after a failover.

use warren_proto::session::{Attach, HomeFrame, LeaderFrame};
use warren_proto::shard::Op;
use warren_queue::{Input, SessionKey};
use warren_types::{NodeId, Position, SessionId};

use crate::kit::*;

#[test]
fn a_lost_session_keeps_its_deliveries_only_for_the_grace_period() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.publish(1, &["a", "b"]);
    harness.subscribe(1, 10, 1);
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.subscribe(2, 20, 0);
    harness.wait(2999);
    assert_eq!(harness.delivered(2, 20), ["b"]);
    harness.wait(1);
    assert_eq!(harness.delivered(2, 20), ["a*"]);
    assert_eq!(harness.leader.counts(Q).unwrap().consumers, 1);
}

#[test]
fn a_reachable_node_keeps_its_claims_up_to_the_limit() {
    for leader_changes in [false, true] {
        for (reachable_s, released_after_s) in [(20, 22), (100, 60)] {
            let mut harness = Harness::new();
            harness.attach(1, 1, 1);
            harness.attach(2, 2, 1);
            harness.publish(1, &["a"]);
            harness.subscribe(1, 10, 1);
            if leader_changes {
                harness.fail_over(0, &[1, 2]);
                harness.attach(2, 2, 2);
            } else {
                harness.input(Input::SessionLost(SessionKey(1)));
            }
            harness.subscribe(2, 20, 0);
            for second in 0..released_after_s {
                assert!(
                    harness.leader.awaits_claims() && harness.delivered(2, 20).is_empty(),
                    "after {second} s"
                );
                if second < reachable_s {
                    harness.input(Input::NodeReachable(NodeId(1)));
                }
                harness.wait(1000);
            }
            assert_eq!(harness.delivered(2, 20), ["a*"]);
            assert!(!harness.leader.awaits_claims());
        }
    }
}

#[test]
fn a_dead_nodes_deliveries_are_requeued_immediately() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    harness.subscribe(2, 20, 0);
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.input(Input::NodeDead(NodeId(1)));
    assert_eq!(harness.delivered(2, 20), ["a*"]);
}

#[test]
fn a_restarted_node_releases_its_earlier_deliveries() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    harness.frames(1);
    // Node 1 restarts and attaches with a new session.
    harness.attach(2, 101, 1);
    assert_eq!(harness.frames(1), [LeaderFrame::NotLeader]);
    assert!(harness.ops().any(|op| *op == Op::CloseSession { session: SessionId(1) }));
    assert_eq!(harness.store.opening_state().sessions, []);
    assert_eq!(harness.get(2), Some((Some("a*".to_owned()), 0)));
    // A session of the earlier incarnation is refused.
    harness.attach(3, 1, 9);
    assert_eq!(harness.frames(3), [LeaderFrame::NotLeader]);
}

#[test]
fn a_node_that_resumes_serving_replaces_its_session() {
    let mut harness = Harness::new();
    let attach = |session, epoch| {
        let (node, subscriptions, held) = (NodeId(1), Vec::new(), Vec::new());
        let session = SessionId(session);
        HomeFrame::Attach(Attach {
            session,
            epoch,
            node,
            incarnation: 0,
            subscriptions,
            held,
            resends: Vec::new(),
            early: Vec::new(),
            generation: warren_types::Generation(0),
            recovered_seq: 0,
        })
    };
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.subscribe(1, 10, 1);
    harness.frames(1);
    harness.frame(2, attach(2, 1));
    assert_eq!(harness.frames(2), [LeaderFrame::Attached { epoch: 1, last_seq: 0, opened_at: 0 }]);
    assert_eq!(harness.frames(1), [LeaderFrame::NotLeader]);
    assert_eq!(harness.store.opening_state().sessions, []);
    assert_eq!(harness.get(2), Some((Some("a*".to_owned()), 0)));
    // A delayed attach of the old session must not close the new one.
    harness.frame(3, attach(1, 9));
    assert_eq!((harness.frames(3), harness.frames(2)), (vec![LeaderFrame::NotLeader], Vec::new()));
}

#[test]
fn stale_attach_is_rejected_and_newer_attach_wins() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 5);
    harness.attach(2, 1, 4);
    assert_eq!(harness.frames(2), [LeaderFrame::NotLeader]);
    harness.frames(1);
    harness.attach(3, 1, 6);
    assert_eq!(harness.frames(1), [LeaderFrame::NotLeader]);
    assert_eq!(harness.frames(3), [LeaderFrame::Attached { epoch: 6, last_seq: 0, opened_at: 0 }]);
}

#[test]
fn reattach_resends_only_unclaimed_deliveries_without_the_redelivered_flag() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a", "b", "c"]);
    harness.subscribe(1, 10, 3);
    // The home node got only the first delivery.
    harness.attach_with(2, 1, 2, vec![consumer(10, 3)], vec![held(Some(10), &[range(1, 1)])]);
    assert_eq!(harness.delivered(2, 10), ["b", "c"]);
    assert_eq!(harness.counts(), (0, 3));
}

#[test]
fn a_new_leader_withholds_deliveries_until_every_node_has_attached() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.subscribe(1, 10, 1);
    harness.subscribe(2, 20, 1);
    harness.publish(1, &["a", "b", "c"]);
    harness.fail_over(0, &[1, 2]);
    harness.attach_with(3, 1, 2, vec![consumer(10, 2)], vec![held(Some(10), &[range(1, 1)])]);
    assert_eq!(harness.delivered(3, 10), [""; 0]);
    harness.attach_with(4, 2, 2, vec![consumer(20, 1)], vec![held(Some(20), &[range(2, 2)])]);
    // "c" is below the delivered mark too, so it may have been delivered.
    assert_eq!(harness.delivered(3, 10), ["c*"]);
    assert_eq!(harness.counts(), (0, 3));
    harness.settle(4, &[range(2, 2)]);
    assert_eq!(harness.store.live(Q), [Position(1), Position(3)]);
}

#[test]
fn a_new_leader_requeues_unclaimed_messages_after_the_grace_period() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    harness.publish(1, &["a"]);
    harness.fail_over(0, &[1, 2]);
    harness.attach_with(2, 2, 1, vec![consumer(20, 0)], Vec::new());
    assert_eq!(harness.counts(), (0, 1));
    harness.wait(3000);
    assert_eq!(harness.delivered(2, 20), ["a*"]);
    // The late home node gets no deliveries, and its ack has no effect.
    harness.attach_with(1, 1, 2, vec![consumer(10, 1)], vec![held(Some(10), &[range(1, 1)])]);
    harness.settle(1, &[range(1, 1)]);
    assert_eq!(harness.store.live(Q), [Position(1)]);
}

#[test]
fn a_dead_node_is_not_waited_for_after_a_failover() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.subscribe(1, 10, 1);
    harness.publish(1, &["a"]);
    harness.fail_over(0, &[1, 2]);
    harness.attach_with(2, 2, 1, vec![consumer(20, 0)], Vec::new());
    harness.input(Input::NodeDead(NodeId(1)));
    assert_eq!(harness.delivered(2, 20), ["a*"]);
}

#[test]
fn undelivered_messages_are_not_flagged_after_a_failover() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a", "b"]);
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(10, 0)], Vec::new());
    assert_eq!(harness.delivered(2, 10), ["a", "b"]);
}

#[test]
fn a_claim_of_a_missing_message_is_ignored() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, Vec::new(), vec![held(None, &[range(1, u64::MAX)])]);
    assert_eq!(harness.counts(), (1, 0));
}

#[test]
fn disconnected_session_eventually_expires() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.wait(3000);
    harness.wait(24 * 3600 * 1000);
    assert_eq!(harness.store.opening_state().sessions, []);
    assert_eq!(harness.leader.stats().sessions, 0);
}
