//! An MQTT session's messages stay in order when its connection is replaced.

use warren_proto::session::{HomeFrame, Subscribe};
use warren_queue::{Input, SessionKey};
use warren_types::{NodeId, Overflow, QueueSettings, SubscriptionId};

use crate::kit::*;

/// The nodes. Each has a session, a stream and a consumer with the same number.
const OLD: u64 = 1;
const NEW: u64 = 2;
const NOTHING: [&str; 0] = [];

fn subscription(node: u64, prefetch: u32, exclusive: bool) -> Subscribe {
    Subscribe { exclusive, ..consumer(node, prefetch) }
}

/// The old consumer holds "a" and "b", and "c" is ready.
fn connected(is_mqtt_subscription: bool, exclusive: bool) -> Harness {
    let mut harness = Harness::new();
    let settings = QueueSettings { is_mqtt_subscription, ..QueueSettings::default() };
    harness.directory.settings.insert(Q, settings.into());
    harness.attach_with(OLD, OLD, 1, vec![subscription(OLD, 2, exclusive)], vec![]);
    harness.attach(NEW, NEW, 1);
    harness.publish(NEW, &["a", "b", "c"]);
    assert_eq!(harness.delivered(OLD, OLD), ["a", "b"]);
    harness
}

fn replaced(is_mqtt_subscription: bool, exclusive: bool) -> Harness {
    let mut harness = connected(is_mqtt_subscription, exclusive);
    harness.frame(OLD, HomeFrame::Unsubscribe { subscription: SubscriptionId(OLD) });
    harness.frame(NEW, HomeFrame::Subscribe(subscription(NEW, 0, exclusive)));
    harness
}

#[test]
fn a_new_connection_waits_for_the_last_return_of_the_old_one() {
    let mut harness = replaced(true, true);
    harness.return_deliveries(OLD, &[range(2, 2)], false, true);
    harness.wait(60_000);
    assert_eq!(harness.delivered(NEW, NEW), NOTHING);
    harness.return_deliveries(OLD, &[range(1, 1)], false, true);
    assert_eq!(harness.delivered(NEW, NEW), ["a*", "b*", "c"]);
}

#[test]
fn an_ack_or_the_failure_of_the_old_node_ends_the_wait() {
    let mut harness = replaced(true, true);
    harness.settle(OLD, &[range(1, 2)]);
    assert_eq!(harness.delivered(NEW, NEW), ["c"]);

    let mut harness = replaced(true, true);
    harness.input(Input::NodeDead(NodeId(OLD)));
    assert_eq!(harness.delivered(NEW, NEW), ["a*", "b*", "c"]);
}

#[test]
fn a_node_that_claims_messages_after_a_partition_does_not_reorder_them() {
    let mut harness = connected(true, true);
    harness.input(Input::SessionLost(SessionKey(OLD)));
    harness.wait(3000);
    harness.frame(NEW, HomeFrame::Subscribe(subscription(NEW, 1, true)));
    assert_eq!(harness.delivered(NEW, NEW), ["a*"]);
    harness.attach_with(OLD, OLD, 2, vec![subscription(OLD, 2, true)], vec![held(Some(OLD), &[range(1, 2)])]);
    harness.settle(NEW, &[range(1, 1)]);
    harness.return_deliveries(OLD, &[range(1, 2)], false, true);
    assert_eq!(harness.delivered(NEW, NEW), ["b*"]);
}

#[test]
fn other_queues_and_shared_subscriptions_do_not_wait() {
    for (is_mqtt_subscription, exclusive) in [(false, true), (true, false)] {
        assert_eq!(replaced(is_mqtt_subscription, exclusive).delivered(NEW, NEW), ["c"]);
    }
}

#[test]
fn a_fetched_message_does_not_block_the_session() {
    let mut harness = connected(true, true);
    assert_eq!(harness.get(NEW), Some((Some("c".into()), 0)));
    harness.settle(OLD, &[range(1, 2)]);
    harness.publish(NEW, &["d"]);
    assert_eq!(harness.delivered(OLD, OLD), ["d"]);
}

#[test]
fn a_waiting_connection_does_not_extend_the_length_limit() {
    let mut harness = replaced(true, true);
    harness.configure(QueueSettings {
        is_mqtt_subscription: true,
        max_length: Some(2),
        overflow: Overflow::RejectPublish,
        ..QueueSettings::default()
    });
    harness.publish(NEW, &["d", "e"]);
    assert_eq!(harness.nacked, [5]);
}
