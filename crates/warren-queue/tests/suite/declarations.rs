//! A declaration counts the accepted publishes without waiting for their commit.

use warren_message::Lineage;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_queue::LeaderConfig;
use warren_types::history::MessageOrigin;
use warren_types::{Position, QueueId, QueueSettings, RequestId};

use crate::kit::{Directory, Harness, Q, config, expiring, text};

/// Returns a leader with two sessions, whose records wait for `commit`.
fn holding(settings: QueueSettings) -> Harness {
    let mut harness = Harness::with(config(), Directory::with([1, 2]));
    harness.configure(settings);
    harness.attach(1, 1, 1);
    harness.attach(2, 2, 1);
    harness.hold = true;
    harness
}

#[expect(clippy::panic, reason = "test code")]
fn ready(response: Option<SessionResponse>) -> Option<u64> {
    let SessionResponse::Info(counts) = response? else { panic!("not a count") };
    Some(counts.ready)
}

fn declare(harness: &mut Harness, after_deliveries: bool) -> Option<u64> {
    ready(
        harness
            .request(1, SessionRequest::Declare { queue: Q, uses: true, after_deliveries, declarer: None }),
    )
}

#[test]
fn other_sessions_find_the_uncommitted_publishes_that_a_declaration_has_counted() {
    let mut harness = holding(QueueSettings { message_ttl_ms: Some(60_000), ..Default::default() });
    harness.publish(1, &["a", "b", "c"]);
    assert_eq!(declare(&mut harness, true), Some(3));
    assert_eq!(harness.get(2), None);
    harness.hold = false;
    harness.commit(9);
    let Some(SessionResponse::Got { delivery: Some(delivery), remaining: 2 }) =
        harness.response(2, RequestId(2))
    else {
        panic!("the message was not found")
    };
    assert_eq!(text(&delivery.message), "a");
}

#[test]
fn a_purge_removes_what_a_declaration_has_counted() {
    let mut harness = holding(QueueSettings::default());
    harness.publish(1, &["a", "b"]);
    assert_eq!(declare(&mut harness, false), Some(2));
    assert_eq!(harness.request(2, SessionRequest::Purge { queue: Q, user: "ops".into() }), None);
    harness.commit(9);
    assert_eq!(harness.response(2, RequestId(2)), Some(SessionResponse::Purged(2)));
}

#[test]
fn a_new_consumer_starts_once_the_counted_publishes_are_applied() {
    let mut harness = holding(QueueSettings::default());
    harness.publish(1, &["a"]);
    harness.publish(1, &["b"]);
    assert_eq!(declare(&mut harness, true), Some(2));
    harness.subscribe(2, 1, 0);
    harness.commit(1);
    assert!(harness.outcome(2).is_empty() && harness.delivered(2, 1).is_empty());
    harness.publish(1, &["c"]);
    assert_eq!(declare(&mut harness, true), Some(3));
    harness.commit(1);
    assert_eq!(harness.outcome(2).len(), 1, "a later declaration must not extend the wait");
    harness.hold = false;
    harness.commit(9);
    assert_eq!(harness.delivered(2, 1), ["a", "b", "c"]);
}

#[test]
fn a_consumer_that_follows_a_counted_publish_was_not_waiting_for_it() {
    let mut harness = holding(QueueSettings::default());
    let mut dead_letter = expiring("failed before", "60000");
    let origin = Some(MessageOrigin { queue: QueueId(2), position: Position(1) });
    Lineage { failures: 1, origin }.put(&mut dead_letter.properties);
    harness.publish_messages(1, vec![dead_letter]);
    assert_eq!(declare(&mut harness, true), Some(1));
    harness.subscribe(2, 1, 0);
    harness.hold = false;
    harness.commit(9);
    let flags = Vec::from_iter(harness.take_deliveries(2, 1).iter().map(|delivery| delivery.redelivered));
    assert_eq!(flags, [true]);
}

#[test]
fn publishes_to_other_queues_delay_neither_a_declaration_nor_a_get() {
    let mut harness = holding(QueueSettings::default());
    harness.publish_to(1, &[QueueId(2)], &["other"]);
    assert_eq!((declare(&mut harness, true), harness.get(1)), (Some(0), Some((None, 0))));
}

#[test]
fn consumers_are_subtracted_but_receive_nothing_before_the_commit() {
    let mut harness = holding(QueueSettings::default());
    harness.subscribe(2, 1, 2);
    harness.publish(1, &["a", "b", "c"]);
    assert_eq!((declare(&mut harness, false), declare(&mut harness, true)), (Some(1), None));
    assert!(harness.delivered(2, 1).is_empty());
    harness.commit(9);
    assert_eq!(harness.delivered(2, 1), ["a", "b"]);
    assert_eq!(ready(harness.response(1, RequestId(2))), Some(1));
}

#[test]
fn a_declaration_waits_if_a_limit_or_a_ttl_may_drop_the_publishes() {
    for (settings, expiration, expected) in [
        (QueueSettings { max_length: Some(1), ..Default::default() }, "60000", 1),
        (QueueSettings { max_length_bytes: Some(1), ..Default::default() }, "60000", 1),
        (QueueSettings { message_ttl_ms: Some(0), ..Default::default() }, "60000", 0),
        (QueueSettings::default(), "0", 0),
    ] {
        let mut harness = holding(settings);
        harness.publish_messages(1, vec![expiring("a", expiration), expiring("b", expiration)]);
        assert_eq!(declare(&mut harness, false), None);
        harness.commit(9);
        assert_eq!(ready(harness.response(1, RequestId(1))), Some(expected));
    }
}

#[test]
fn a_waiting_request_ends_the_delay_of_a_group_commit() {
    let mut harness = Harness::with(LeaderConfig { publish_delay_ms: 2, ..config() }, Directory::with([1]));
    harness.attach(1, 1, 1);
    let is_delayed = (0..1000).any(|_| {
        harness.wait(1);
        harness.publish(1, &["a"]);
        harness.leader.batch_deadline().is_some()
    });
    assert!(is_delayed && harness.get(1).is_some());
}
