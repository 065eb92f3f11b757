//! `x-single-active-consumer`: which consumer gets messages, which one follows, and which one is active after
//! a change of leader.

use crate::kit::*;
use warren_proto::session::{HomeFrame, Subscribe};
use warren_types::{NodeId, QueueSettings, SubscriptionId};

/// Builds a subscription to a queue with a single active consumer. `active` is its activation number if it
/// was active under an earlier leader.
fn single(subscription: u64, prefetch: u32, active: Option<u64>) -> Subscribe {
    Subscribe { single_active: true, active, ..consumer(subscription, prefetch) }
}

fn subscribe(harness: &mut Harness, key: u64, subscription: u64, prefetch: u32) {
    harness.frame(key, HomeFrame::Subscribe(single(subscription, prefetch, None)));
}

#[test]
fn only_the_first_consumer_gets_messages_even_when_it_is_full() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    subscribe(&mut harness, 1, 10, 2);
    // A higher priority changes nothing.
    harness.frame(1, HomeFrame::Subscribe(Subscribe { priority: 5, ..single(11, 0, None) }));
    harness.publish(1, &["a", "b", "c"]);
    assert_eq!(harness.delivered(1, 10), ["a", "b"]);
    assert_eq!(harness.delivered(1, 11), [""; 0]);
    harness.settle(1, &[range(1, 1)]);
    assert_eq!(harness.delivered(1, 10), ["c"]);
}

#[test]
fn the_next_consumer_takes_over_when_the_active_one_is_cancelled() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    subscribe(&mut harness, 1, 10, 0);
    subscribe(&mut harness, 2, 20, 0);
    subscribe(&mut harness, 1, 11, 0);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 10), ["a"]);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    harness.publish(1, &["b"]);
    assert_eq!(harness.delivered(2, 20), ["b"]);
    harness.frame(2, HomeFrame::Unsubscribe { subscription: SubscriptionId(20) });
    harness.publish(1, &["c"]);
    assert_eq!(harness.delivered(1, 11), ["c"]);
}

#[test]
fn cancelled_consumers_are_skipped_and_new_ones_are_queued_last() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    for subscription in [10, 11, 12] {
        subscribe(&mut harness, 1, subscription, 0);
    }
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(11) });
    subscribe(&mut harness, 1, 13, 0);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(10) });
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 12), ["a"]);
    assert_eq!(harness.delivered(1, 13), [""; 0]);
}

#[test]
fn the_active_consumer_survives_a_disconnect_but_not_its_nodes_death() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    subscribe(&mut harness, 1, 10, 0);
    subscribe(&mut harness, 2, 20, 0);
    harness.input(warren_queue::Input::SessionLost(warren_queue::SessionKey(1)));
    harness.publish(2, &["a"]);
    assert_eq!(harness.delivered(2, 20), [""; 0]);
    harness.input(warren_queue::Input::NodeDead(NodeId(1)));
    harness.flush();
    assert_eq!(harness.delivered(2, 20), ["a"]);
}

#[test]
fn the_active_consumer_survives_a_failover_in_any_attach_order() {
    let mut harness = Harness::new();
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    subscribe(&mut harness, 1, 10, 0);
    subscribe(&mut harness, 2, 20, 0);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 10), ["a"]);
    harness.settle(1, &[range(1, 1)]);
    harness.fail_over(9, &[1, 2]);
    harness.attach_with(4, 2, 2, vec![single(20, 0, None)], vec![]);
    harness.publish(4, &["b"]);
    assert_eq!(harness.delivered(4, 20), [""; 0], "the other node has not said who was active");
    harness.attach_with(3, 1, 2, vec![single(10, 0, Some(1))], vec![]);
    assert_eq!(harness.delivered(3, 10), ["b"]);
    assert_eq!(harness.delivered(4, 20), [""; 0]);
}

#[test]
fn a_waiting_consumer_takes_over_if_the_active_one_is_gone_after_a_failover() {
    let mut harness = Harness::new();
    harness.fail_over(0, &[1, 2]);
    harness.attach_with(4, 2, 2, vec![single(20, 0, None)], vec![]);
    harness.publish(4, &["a"]);
    assert_eq!(harness.delivered(4, 20), [""; 0]);
    harness.input(warren_queue::Input::NodeDead(NodeId(1)));
    harness.flush();
    assert_eq!(harness.delivered(4, 20), ["a"]);
}

#[test]
fn the_latest_of_two_active_claims_wins_in_any_attach_order() {
    for order in [[1, 2], [2, 1]] {
        let mut harness = Harness::new();
        harness.attach(1, 1, 1);
        harness.attach(2, 2, 1);
        subscribe(&mut harness, 1, 10, 0);
        subscribe(&mut harness, 2, 20, 0);
        harness.publish(2, &["a"]);
        let since = harness.active_since(1, 10);
        // The first consumer's node is unreachable, and does not learn that the consumer was replaced.
        harness.input(warren_queue::Input::NodeDead(NodeId(1)));
        harness.flush();
        assert_eq!(harness.delivered(2, 20), ["a*"]);
        harness.publish(2, &["b"]);
        let later = harness.active_since(2, 20);
        assert!(later > since, "{later} {since}");
        harness.settle(2, &[range(1, 2)]);
        harness.fail_over(9, &[1, 2]);
        for node in order {
            let (subscription, since) = if node == 1 { (10, since) } else { (20, later) };
            let subscriptions = vec![single(subscription, 0, Some(since))];
            harness.attach_with(node + 2, node, 2, subscriptions, vec![]);
        }
        harness.publish(3, &["c"]);
        assert_eq!(harness.delivered(3, 10), [""; 0], "{order:?}");
        assert!(harness.active_since(4, 20) > later);
        assert_eq!(harness.delivered(4, 20), ["c"]);
    }
}

/// Creates a harness with a queue that chooses its active consumer by priority, as quorum queues do.
fn by_priority() -> Harness {
    let mut directory = Directory::with([1]);
    let settings = QueueSettings { active_by_priority: true, ..QueueSettings::default() };
    directory.settings.insert(Q, std::sync::Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn subscribe_at(harness: &mut Harness, subscription: u64, priority: i32) {
    harness.frame(1, HomeFrame::Subscribe(Subscribe { priority, ..single(subscription, 0, None) }));
}

#[test]
fn a_higher_priority_takes_over_at_once_if_nothing_is_unacked() {
    let mut harness = by_priority();
    subscribe_at(&mut harness, 10, 0);
    subscribe_at(&mut harness, 11, 0);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 10), ["a"]);
    harness.settle(1, &[range(1, 1)]);
    subscribe_at(&mut harness, 12, 1);
    harness.publish(1, &["b"]);
    assert_eq!(harness.delivered(1, 12), ["b"]);
    // The longest-waiting consumer takes over again.
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(12) });
    harness.publish(1, &["c"]);
    assert_eq!(harness.delivered(1, 10), ["c"]);
}

#[test]
fn a_preempted_consumer_drains_before_the_next_takes_over() {
    let mut harness = by_priority();
    subscribe_at(&mut harness, 10, 0);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(1, 10), ["a", "b"]);
    subscribe_at(&mut harness, 11, 3);
    subscribe_at(&mut harness, 12, 7);
    harness.settle(1, &[range(1, 1)]);
    harness.publish(1, &["c"]);
    assert_eq!(harness.delivered(1, 10), [""; 0]);
    assert_eq!(harness.delivered(1, 12), [""; 0]);
    // A message that the active consumer returns goes to the next one, too.
    harness.return_deliveries(1, &[range(2, 2)], true, true);
    assert_eq!(harness.delivered(1, 12), ["b*", "c"]);
    assert_eq!(harness.delivered(1, 11), [""; 0]);
}

#[test]
fn a_preempted_consumer_resumes_if_its_successor_leaves() {
    let mut harness = by_priority();
    subscribe_at(&mut harness, 10, 0);
    harness.publish(1, &["a"]);
    subscribe_at(&mut harness, 11, 1);
    harness.publish(1, &["b"]);
    assert_eq!(harness.delivered(1, 10), ["a"]);
    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(11) });
    assert_eq!(harness.delivered(1, 10), ["b"]);
}

#[test]
fn a_quorum_queue_picks_the_successor_by_priority_then_by_age() {
    let mut harness = by_priority();
    for (subscription, priority) in [(10, 9), (11, 1), (12, 5), (13, 5)] {
        subscribe_at(&mut harness, subscription, priority);
    }
    for (position, subscription) in (1..).zip([10, 12, 13, 11]) {
        harness.publish(1, &["a"]);
        assert_eq!(harness.delivered(1, subscription), ["a"]);
        harness.settle(1, &[range(position, position)]);
        harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(subscription) });
    }
}

#[test]
fn a_consumer_that_claims_deliveries_late_drains_before_the_next_takes_over() {
    let mut harness = by_priority();
    subscribe_at(&mut harness, 10, 0);
    harness.publish(1, &["a"]);
    assert_eq!(harness.delivered(1, 10), ["a"]);
    harness.fail_over(0, &[1]);
    harness.input(warren_queue::Input::NodeDead(NodeId(1)));
    let consumers = vec![single(10, 0, None), Subscribe { priority: 1, ..single(11, 0, None) }];
    harness.attach_with(1, 1, 2, consumers, vec![held(Some(10), &[range(1, 1)])]);
    harness.publish_messages_from(1, 2, &["b"]);
    assert_eq!(harness.delivered(1, 11), [""; 0]);
    harness.settle(1, &[range(1, 1)]);
    assert_eq!(harness.delivered(1, 11), ["b"]);
}
