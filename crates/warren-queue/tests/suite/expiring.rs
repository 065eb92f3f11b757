//! Tests that messages expire anywhere in the queue.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::{HomeFrame, SessionRequest};
use warren_queue::{DeathReason, Input, LeaderConfig, Output};
use warren_types::{AckMode, Position, QueueId, QueueSettings, SessionPublish, UnixMillis};

fn harness(settings: QueueSettings, cache_bytes: u64) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(LeaderConfig { cache_bytes, ..config() }, directory);
    harness.attach(1, 1, 1);
    harness
}

/// Publishes a message with an optional `expiration`.
fn publish(harness: &mut Harness, seq: u64, body: &str, expires_in_ms: Option<u64>) {
    let message = expires_in_ms.map_or_else(|| message(body), |ms| expiring(body, &ms.to_string()));
    let messages = vec![SessionPublish { queues: vec![Q], message, ..SessionPublish::default() }];
    harness.frame(1, HomeFrame::Publish { first_seq: seq, messages });
}

#[test]
fn message_expires_behind_an_unexpired_head() {
    let mut harness = harness(QueueSettings::default(), 8 << 20);
    publish(&mut harness, 1, "stays", None);
    publish(&mut harness, 2, "goes second", Some(200));
    publish(&mut harness, 3, "goes first", Some(100));
    publish(&mut harness, 4, "stays too", None);
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(1_000_100)));
    harness.wait(100);
    assert_eq!(harness.store.live(Q), [1, 2, 4].map(Position));
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(1_000_200)));
    harness.wait(100);
    assert_eq!(harness.store.live(Q), [1, 4].map(Position));
    assert_eq!(harness.counts(), (2, 0));
    assert_eq!(harness.leader.next_timer(), None);
    harness.subscribe(1, 1, 0);
    assert_eq!(harness.delivered(1, 1), ["stays", "stays too"]);
}

#[test]
fn an_unloaded_message_expires_and_is_dead_lettered() {
    let dlx = QueueSettings { dead_letter_exchange: Some("dlx".into()), ..QueueSettings::default() };
    // The cache holds one message.
    let mut harness = harness(dlx, 40);
    publish(&mut harness, 1, "a message that stays", None);
    publish(&mut harness, 2, "a message that goes", Some(100));
    publish(&mut harness, 3, "another that stays", None);
    harness.wait(100);
    assert_eq!(harness.counts(), (2, 0));
    let dead: Vec<_> =
        harness.dead_letters.iter().map(|letter| (text(&letter.message), letter.reason)).collect();
    assert_eq!(dead, [("a message that goes".to_owned(), DeathReason::Expired)]);
    // The dead letter is not confirmed yet, so the store still has the message. No consumer may
    // receive it.
    harness.subscribe(1, 1, 0);
    assert_eq!(harness.delivered(1, 1), ["a message that stays", "another that stays"]);
    let letter = harness.dead_letters.pop_front().unwrap();
    harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
    assert_eq!(harness.store.live(Q), [1, 3].map(Position));
}

#[test]
fn an_expired_message_still_in_the_store_is_not_reloaded() {
    // The cache holds one message.
    let mut harness = harness(QueueSettings::default(), 40);
    publish(&mut harness, 1, "a message that stays", None);
    publish(&mut harness, 2, "a message that goes", Some(100));
    publish(&mut harness, 3, "another that stays", None);
    harness.hold = true;
    harness.wait(100);
    assert_eq!(harness.counts(), (2, 0));
    assert_eq!(harness.store.live(Q), [1, 2, 3].map(Position), "its end is not recorded yet");
    harness.subscribe(1, 1, 0);
    harness.commit(1);
    assert_eq!(harness.counts().0 + harness.counts().1, 2);
    harness.hold = false;
    harness.commit(1000);
    assert_eq!(harness.delivered(1, 1), ["a message that stays", "another that stays"]);
    assert_eq!(harness.store.live(Q), [1, 3].map(Position));
}

#[test]
fn mass_expiry_proceeds_as_dead_letters_are_confirmed() {
    let dlx = QueueSettings { dead_letter_exchange: Some("dlx".into()), ..QueueSettings::default() };
    let mut harness = harness(dlx, 8 << 20);
    publish(&mut harness, 1, "stays", None);
    for seq in 2..=1001 {
        publish(&mut harness, seq, &format!("m{seq}"), Some(100));
    }
    harness.wait(100);
    let mut dead = Vec::new();
    while let Some(letter) = harness.dead_letters.pop_front() {
        assert!(harness.dead_letters.len() < 256);
        dead.push(text(&letter.message));
        harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
    }
    let wanted: Vec<String> = (2..=1001).map(|seq| format!("m{seq}")).collect();
    assert_eq!(dead, wanted);
    assert_eq!(harness.store.live(Q), [Position(1)]);
}

#[test]
fn dead_letters_keep_their_order_when_they_must_be_reloaded() {
    let dlx = QueueSettings { dead_letter_exchange: Some("dlx".into()), ..QueueSettings::default() };
    let mut harness = harness(dlx, 8 << 20);
    for seq in 1..=300 {
        publish(&mut harness, seq, &format!("m{seq}"), Some(100));
    }
    publish(&mut harness, 301, "stays", None);
    publish(&mut harness, 302, "late", Some(200));
    harness.wait(100);
    // More messages were ahead of this one than may be removed at once.
    assert_eq!(harness.get(1), Some((Some("stays".into()), 1)));
    harness.wait(100);
    let mut dead = Vec::new();
    while let Some(letter) = harness.dead_letters.pop_front() {
        dead.push(text(&letter.message));
        harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
    }
    let wanted: Vec<String> = (1..=300).map(|seq| format!("m{seq}")).chain(["late".to_owned()]).collect();
    assert_eq!(dead, wanted);
}

#[test]
fn an_evicted_message_is_read_once_when_it_expires() {
    let config = LeaderConfig { cache_bytes: 40, ..config() };
    let mut harness = Harness::with(config, Directory::with([1, 2]));
    harness.attach(1, 1, 1);
    publish(&mut harness, 1, "it goes", Some(100));
    // Messages read for another queue evict the first message from the cache.
    harness.set_last_publish_seq(1, 1);
    harness.publish_to(1, &[QueueId(2)], &["a message for which there is no room"]);
    harness
        .request(1, SessionRequest::Get { queue: QueueId(2), ack_mode: AckMode::Manual, user: "app".into() });
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(1_000_100)));

    harness.now = UnixMillis(1_000_100);
    let mut outputs = Vec::new();
    harness.leader.flush(harness.now, &mut outputs);
    let [Output::Load { queue, after, max_messages, max_bytes }] = outputs[..] else { panic!("{outputs:?}") };
    assert_eq!(harness.leader.next_timer(), None, "it is being read");
    let (messages, end) = harness.store.load(queue, after, max_messages, max_bytes);
    harness.input(Input::Loaded { queue, messages, end });
    assert_eq!(harness.store.live(Q), []);
    assert_eq!(harness.leader.next_timer(), None);
}

#[test]
fn expiring_a_message_of_unknown_size_does_not_change_the_byte_count() {
    let mut harness = harness(QueueSettings::default(), 8 << 20);
    harness.subscribe(1, 1, 0);
    for (seq, expires_in_ms) in [(1, None), (2, None), (3, Some(500))] {
        publish(&mut harness, seq, "ten octets", expires_in_ms);
    }
    harness.fail_over(0, &[]);
    // The home node claims the third message late, when it has been read already, and returns it.
    harness.attach_with(2, 1, 2, Vec::new(), vec![held(None, &[range(3, 3)])]);
    harness.return_deliveries(2, &[range(3, 3)], false, true);
    harness.wait(500);
    assert_eq!(harness.store.live(Q), [1, 2].map(Position));
    assert_eq!(harness.leader.counts(Q).map(|counts| counts.ready_bytes), Some(20));
}

#[test]
fn messages_with_the_queues_ttl_expire_in_order() {
    let mut harness =
        harness(QueueSettings { message_ttl_ms: Some(100), ..QueueSettings::default() }, 8 << 20);
    for seq in 1..=3 {
        publish(&mut harness, seq, "m", Some(100 + seq));
        harness.wait(10);
    }
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(1_000_100)));
    harness.wait(75);
    assert_eq!(harness.store.live(Q), [2, 3].map(Position));
}

#[test]
fn a_new_leader_learns_expiry_times_as_it_reads() {
    let mut harness = harness(QueueSettings::default(), 8 << 20);
    publish(&mut harness, 1, "stays", None);
    publish(&mut harness, 2, "goes", Some(500));
    harness.fail_over(0, &[]);
    harness.attach(2, 2, 1);
    harness.wait(1);
    harness.wait(600);
    assert_eq!(harness.store.live(Q), [Position(1)]);
}

#[test]
fn a_delay_queue_keeps_its_order_across_a_leader_change() {
    let settings = QueueSettings {
        message_ttl_ms: Some(100),
        dead_letter_exchange: Some("dead".into()),
        ..QueueSettings::default()
    };
    let mut harness = harness(settings, 8 << 20);
    publish(&mut harness, 1, "first", None);
    harness.held_loads = Some(Vec::new());
    harness.fail_over(0, &[]);
    harness.attach(1, 1, 2);
    publish(&mut harness, 2, "second", None);
    harness.wait(200);
    let loads = harness.held_loads.take().unwrap();
    assert!(!loads.is_empty(), "the first message was not being read");
    loads.into_iter().for_each(|load| harness.input(load));
    assert_eq!(
        Vec::from_iter(harness.dead_letters.iter().map(|letter| text(&letter.message))),
        ["first", "second"]
    );
}
