//! Consumers whose clients grant credit themselves, and drain it.

#![allow(clippy::unwrap_used, clippy::panic, reason = "test code")]

use std::sync::Arc;

use warren_proto::session::{ConsumerCredit, HomeFrame, LeaderFrame, StreamOffset, Subscribe};
use warren_types::request::Grant;
use warren_types::{QueueSettings, StreamSettings, SubscriptionId};

use crate::kit::*;

fn with_credit(subscription: u64) -> Subscribe {
    Subscribe { credit: Some(ConsumerCredit::default()), ..consumer(subscription, 0) }
}

/// A leader with the messages "a", "b" and "c", and one consumer.
fn harness(settings: QueueSettings, subscribe: Subscribe) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness.publish(1, &["a", "b", "c"]);
    harness.frame(1, HomeFrame::Subscribe(subscribe));
    harness
}

/// Grants credit, and returns the deliveries and drain reports that follow, in order.
fn grant(harness: &mut Harness, subscription: u64, limit: u64, drain: bool) -> Vec<String> {
    let subscription = SubscriptionId(subscription);
    harness.frame(1, HomeFrame::Grant { subscription, grant: Grant { limit, drain } });
    received(harness)
}

fn received(harness: &mut Harness) -> Vec<String> {
    let describe = |frame| match frame {
        LeaderFrame::Deliver { deliveries, .. } => deliveries.iter().map(format_delivery).collect(),
        LeaderFrame::Drained { limit, .. } => vec![format!("drained {limit}")],
        _ => Vec::new(),
    };
    harness.frames(1).into_iter().flat_map(describe).collect()
}

#[test]
fn only_a_higher_limit_releases_more_messages() {
    let mut harness = harness(QueueSettings::default(), with_credit(10));
    assert_eq!(received(&mut harness), [""; 0]);
    assert_eq!(grant(&mut harness, 10, 2, false), ["a", "b"]);
    assert_eq!(grant(&mut harness, 10, 2, false), [""; 0]);
    harness.settle(1, &[range(1, 2)]);
    assert_eq!(received(&mut harness), [""; 0]);
    assert_eq!(grant(&mut harness, 10, 3, false), ["c"]);
}

#[test]
fn a_drain_delivers_the_ready_messages_and_discards_the_remaining_credit() {
    let mut harness = harness(QueueSettings::default(), with_credit(10));
    assert_eq!(grant(&mut harness, 10, 1, true), ["a", "drained 1"]);
    assert_eq!(grant(&mut harness, 10, 10, true), ["b", "c", "drained 10"]);
    harness.publish(1, &["d", "e"]);
    assert_eq!(received(&mut harness), [""; 0]);
    assert_eq!(grant(&mut harness, 10, 11, false), ["d"]);
}

#[test]
fn a_drain_of_a_stream_ends_at_its_last_message() {
    let settings = QueueSettings { stream: Some(StreamSettings::default()), ..QueueSettings::default() };
    let mut harness = harness(settings, Subscribe { offset: Some(StreamOffset::First), ..with_credit(10) });
    assert_eq!(grant(&mut harness, 10, 1, false), ["a"]);
    assert_eq!(grant(&mut harness, 10, 10, true), ["b", "c", "drained 10"]);
    assert_eq!(grant(&mut harness, 10, 20, true), ["drained 20"]);
}

#[test]
fn a_standby_consumer_drains_at_once() {
    let single = |subscription| Subscribe { single_active: true, ..with_credit(subscription) };
    let mut harness = harness(QueueSettings::default(), single(10));
    harness.frame(1, HomeFrame::Subscribe(single(11)));
    assert_eq!(grant(&mut harness, 11, 5, true), ["drained 5"]);
    assert_eq!(grant(&mut harness, 10, 5, true), ["a", "b", "c", "drained 5"]);
}
