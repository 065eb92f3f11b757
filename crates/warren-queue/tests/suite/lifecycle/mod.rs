//! How messages leave a queue: length limits, TTLs, delivery limits and dead-lettering.

mod dead_letters;

use std::sync::Arc;

use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_proto::shard::{Op, SettleReason};
use warren_queue::{DeathReason, Input, SessionKey};
use warren_types::{Overflow, Position, QueueId, QueueSettings, SessionPublish};

use crate::kit::*;

fn harness(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn dlx() -> QueueSettings {
    QueueSettings { dead_letter_exchange: Some("dlx".into()), ..QueueSettings::default() }
}

fn max_length(max: u64) -> QueueSettings {
    QueueSettings { max_length: Some(max), ..QueueSettings::default() }
}

fn ttl(ms: u64) -> QueueSettings {
    QueueSettings { message_ttl_ms: Some(ms), ..QueueSettings::default() }
}

/// Publishes one message with an `expiration`.
fn publish_expiring(harness: &mut Harness, seq: u64, body: &str, expiration: &str) {
    let message = expiring(body, expiration);
    let messages = vec![SessionPublish { queues: vec![Q], message, ..SessionPublish::default() }];
    harness.frame(1, warren_proto::session::HomeFrame::Publish { first_seq: seq, messages });
}

fn publish(body: &str) -> SessionPublish {
    SessionPublish { queues: vec![Q], message: message(body), ..SessionPublish::default() }
}

fn settled(harness: &Harness, wanted: SettleReason) -> u64 {
    let ranges = harness.ops().filter_map(|op| match op {
        Op::Settle { reason, ranges, .. } if *reason == wanted => Some(ranges),
        _ => None,
    });
    ranges.flatten().map(|range| range.count()).sum()
}

fn reject(harness: &mut Harness, seq: u64, positions: warren_types::PositionRange) {
    let ranges = vec![positions];
    harness.frame(
        1,
        warren_proto::session::HomeFrame::Settle {
            seq,
            queue: Q,
            ranges,
            rejected: true,
            failed: true,
            deferrable: true,
        },
    );
}

/// Returns the body and reason of each dead letter in flight.
fn dead_letters_in_flight(harness: &Harness) -> Vec<(String, DeathReason)> {
    harness.dead_letters.iter().map(|letter| (text(&letter.message), letter.reason)).collect()
}

/// Confirms that the copies of all dead letters are stored.
fn confirm_dead_letters(harness: &mut Harness) {
    while let Some(letter) = harness.dead_letters.pop_front() {
        harness.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
    }
}

#[test]
fn max_length_drops_the_oldest_messages() {
    let mut harness = harness(max_length(2));
    harness.publish(1, &["a", "b", "c", "d"]);
    assert_eq!(harness.counts(), (2, 0));
    assert_eq!(harness.store.live(Q), [Position(3), Position(4)]);
    assert_eq!(settled(&harness, SettleReason::Dropped), 2);
    assert_eq!(harness.nacked, [] as [u64; 0]);
    assert_eq!(harness.get(1), Some((Some("c".into()), 1)));
}

#[test]
fn unacked_messages_do_not_count_against_the_limit() {
    let mut harness = harness(max_length(1));
    harness.subscribe(1, 1, 2);
    harness.publish(1, &["a", "b", "c"]);
    assert_eq!(harness.delivered(1, 1), ["a", "b"]);
    assert_eq!(harness.counts(), (1, 2));
    harness.return_deliveries(1, &[range(1, 1)], false, true);
    assert_eq!(harness.delivered(1, 1), ["a*"]);
    assert_eq!(harness.counts(), (1, 2));
}

#[test]
fn a_max_length_of_0_delivers_only_to_waiting_consumers() {
    let mut harness = harness(max_length(0));
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(1, 1), ["a"]);
    assert_eq!(harness.counts(), (0, 1));
}

#[test]
fn max_length_bytes_counts_body_sizes() {
    let mut harness = harness(QueueSettings { max_length_bytes: Some(5), ..QueueSettings::default() });
    harness.publish(1, &["123", "45"]);
    assert_eq!(harness.counts().0, 2);
    harness.publish(1, &["6"]);
    assert_eq!(harness.store.live(Q), [Position(2), Position(3)]);
    harness.publish(1, &["too long"]);
    assert_eq!(harness.store.live(Q), [] as [Position; 0]);
}

#[test]
fn unloaded_messages_are_read_to_be_dropped() {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(max_length(3)));
    let config = warren_queue::LeaderConfig { cache_bytes: 4, ..config() };
    let mut harness = Harness::with(config, directory);
    harness.attach(1, 1, 1);
    for text in ["aaa", "bbb", "ccc", "ddd", "eee"] {
        harness.publish(1, &[text]);
    }
    assert_eq!(harness.store.live(Q), [Position(3), Position(4), Position(5)]);
    assert!(harness.loads > 0);
}

#[test]
fn a_new_limit_applies_immediately_and_after_a_failover() {
    let mut harness = harness(QueueSettings::default());
    harness.publish(1, &["a", "b", "c"]);
    harness.directory.settings.insert(Q, Arc::new(max_length(2)));
    harness.directory.revision += 1;
    harness.directory.settings_revision += 1;
    harness.wait(250);
    assert_eq!(harness.store.live(Q).len(), 2);
    harness.directory.settings.insert(Q, Arc::new(max_length(1)));
    harness.fail_over(0, &[]);
    harness.wait(250);
    assert_eq!(harness.store.live(Q), [Position(3)]);
}

#[test]
fn reject_publish_nacks_exactly_the_messages_over_the_limit() {
    let mut harness = harness(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(2) });
    harness.hold = true;
    // None of these publishes is applied when the next one is checked.
    harness.publish(1, &["a"]);
    harness.publish(1, &["b", "c", "d"]);
    harness.hold = false;
    harness.commit(9);
    assert_eq!(harness.nacked, [3, 4]);
    assert_eq!(harness.store.live(Q), [Position(1), Position(2)]);
    harness.get(1);
    harness.publish(1, &["e", "f"]);
    assert_eq!(harness.nacked, [3, 4, 6]);
}

#[test]
fn a_refusal_does_not_affect_other_queues() {
    let mut directory = Directory::with([1, 2]);
    let refuses = QueueSettings { overflow: Overflow::RejectPublish, ..max_length(0) };
    directory.settings.insert(Q, Arc::new(refuses));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q, QueueId(2)], &["a"]);
    assert_eq!(harness.nacked, [1]);
    assert_eq!((harness.store.live(Q).len(), harness.store.live(QueueId(2)).len()), (0, 1));
}

#[test]
fn a_new_leader_resends_nacks_until_the_home_node_acknowledges_them() {
    let mut harness = harness(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(2) });
    harness.hold = true;
    harness.publish(1, &["a", "b", "c", "d"]);
    harness.fail_over(9, &[1]);
    harness.attach(2, 1, 2);
    let notified = LeaderFrame::Confirmed { up_to_seq: 4, rejected: vec![3, 4] };
    assert_eq!(harness.frames(2), [notified, LeaderFrame::Attached { epoch: 2, last_seq: 4, opened_at: 1 }]);

    harness.frame(2, HomeFrame::Learned { up_to_seq: 4 });
    harness.frame(2, HomeFrame::Publish { first_seq: 5, messages: vec![publish("e")] });
    harness.commit(9);
    assert!(harness.frames(2).contains(&LeaderFrame::Confirmed { up_to_seq: 5, rejected: vec![5] }));
    harness.fail_over(9, &[1]);
    harness.attach(3, 1, 3);
    let notified = LeaderFrame::Confirmed { up_to_seq: 5, rejected: vec![5] };
    assert_eq!(harness.frames(3).first(), Some(&notified), "acknowledged refusals are dropped");
}

#[test]
fn a_nack_lost_with_its_stream_is_resent() {
    let mut harness = harness(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(1) });
    harness.publish(1, &["a", "b"]);
    harness.input(Input::SessionLost(SessionKey(1)));
    harness.attach(2, 1, 2);
    let notified = LeaderFrame::Confirmed { up_to_seq: 2, rejected: vec![2] };
    assert_eq!(harness.frames(2).first(), Some(&notified));
}

#[test]
fn reject_publish_dlx_dead_letters_refused_messages() {
    let mut harness =
        harness(QueueSettings { overflow: Overflow::RejectPublishDeadLetter, max_length: Some(1), ..dlx() });
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.nacked, [2]);
    assert_eq!(dead_letters_in_flight(&harness), [("b".to_owned(), DeathReason::MaxLength)]);
    confirm_dead_letters(&mut harness);
    assert_eq!(harness.store.live(Q), [Position(1)]);
}

#[test]
fn message_over_the_delivery_limit_is_dropped() {
    let mut harness = harness(QueueSettings { delivery_limit: Some(2), ..QueueSettings::default() });
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a"]);
    for _ in 0..3 {
        assert_eq!(harness.delivered(1, 1).len(), 1);
        harness.return_deliveries(1, &[range(1, 1)], true, true);
    }
    assert_eq!(harness.delivered(1, 1), [] as [&str; 0]);
    assert_eq!(harness.counts(), (0, 0));
    assert_eq!(settled(&harness, SettleReason::DeliveryLimit), 1);
    assert_eq!(harness.delivery_limit_drops, [(Q, 1)], "the drop is reported");
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn returns_without_a_failure_never_reach_the_delivery_limit() {
    let mut harness = harness(QueueSettings { delivery_limit: Some(1), ..QueueSettings::default() });
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a"]);
    for _ in 0..9 {
        assert_eq!(harness.delivered(1, 1).len(), 1);
        harness.return_deliveries(1, &[range(1, 1)], false, true);
    }
}

#[test]
fn delivery_counts_survive_a_failover() {
    let mut harness = harness(QueueSettings { delivery_limit: Some(1), ..QueueSettings::default() });
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.return_deliveries(1, &[range(1, 1)], true, true);
    harness.fail_over(0, &[]);
    harness.attach(2, 2, 1);
    harness.subscribe(2, 1, 1);
    assert_eq!(harness.delivered(2, 1), ["a*"]);
    harness.return_deliveries(2, &[range(1, 1)], true, true);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_message_expires_in_a_queue_without_consumers() {
    let mut harness = harness(ttl(100));
    harness.publish(1, &["a"]);
    harness.wait(60);
    harness.publish(1, &["b"]);
    assert_eq!(harness.leader.next_timer(), Some(warren_types::UnixMillis(1_000_100)));
    harness.wait(40);
    assert_eq!(harness.store.live(Q), [Position(2)]);
    assert_eq!(settled(&harness, SettleReason::Expired), 1);
    harness.wait(60);
    assert_eq!(harness.store.live(Q), []);
    assert_eq!(harness.leader.next_timer(), None);
}

#[test]
fn an_expired_message_is_never_delivered() {
    let mut harness = harness(QueueSettings::default());
    publish_expiring(&mut harness, 1, "stays", "500");
    publish_expiring(&mut harness, 2, "goes", "100");
    harness.now = warren_types::UnixMillis(harness.now.0 + 200);
    assert_eq!(harness.get(1), Some((Some("stays".into()), 0)));
    assert_eq!(harness.get(1), Some((None, 0)));
    assert_eq!(settled(&harness, SettleReason::Expired), 1);
}

#[test]
fn the_lower_of_the_queue_and_message_ttls_applies() {
    let mut harness = harness(ttl(100));
    publish_expiring(&mut harness, 1, "a", "50");
    assert_eq!(harness.leader.next_timer(), Some(warren_types::UnixMillis(1_000_050)));
    harness.wait(50);
    publish_expiring(&mut harness, 2, "b", "1000");
    assert_eq!(harness.leader.next_timer(), Some(warren_types::UnixMillis(1_000_150)));
}

#[test]
fn a_ttl_of_0_delivers_only_to_waiting_consumers() {
    let mut harness = harness(ttl(0));
    harness.publish(1, &["nobody waits"]);
    assert_eq!(harness.counts(), (0, 0));
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a", "b"]);
    assert_eq!(harness.delivered(1, 1), ["a"]);
    assert_eq!(harness.counts(), (0, 1));
}

#[test]
fn unacked_message_expires_when_requeued() {
    let mut harness = harness(ttl(100));
    harness.subscribe(1, 1, 1);
    harness.publish(1, &["a"]);
    harness.wait(200);
    assert_eq!(harness.counts(), (0, 1));
    harness.return_deliveries(1, &[range(1, 1)], false, true);
    assert_eq!(harness.delivered(1, 1), ["a"]);
    assert_eq!((harness.counts(), harness.store.live(Q).len()), ((0, 0), 0));
}

#[test]
fn message_age_survives_a_failover() {
    let mut harness = harness(QueueSettings::default());
    publish_expiring(&mut harness, 1, "a", "100");
    harness.now = warren_types::UnixMillis(harness.now.0 + 90);
    harness.fail_over(0, &[]);
    harness.wait(0);
    assert_eq!(harness.store.live(Q), [Position(1)]);
    assert_eq!(harness.leader.next_timer(), Some(warren_types::UnixMillis(1_000_100)));
    harness.wait(10);
    assert_eq!(harness.store.live(Q), []);
}

#[test]
fn a_deleted_queue_is_reported_before_the_publish_is_confirmed() {
    let mut harness = Harness::with(config(), Directory::with([2]));
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q], &["a", "b"]);
    harness.publish_to(1, &[Q, QueueId(2)], &["c"]);
    let frames = harness.frames(1);
    let gone = frames.iter().position(|frame| *frame == LeaderFrame::Gone { seqs: vec![1, 2] });
    let confirmed = frames.iter().position(|frame| matches!(frame, LeaderFrame::Confirmed { .. }));
    assert!(gone.is_some() && gone < confirmed, "{frames:?}");
    assert_eq!(harness.store.live(QueueId(2)).len(), 1);
}

#[test]
fn a_new_leader_does_not_confirm_a_publish_to_a_deleted_queue() {
    let mut harness = Harness::with(config(), Directory::with([2]));
    harness.attach(1, 1, 1);
    harness.publish_to(1, &[Q], &["a"]);
    harness.fail_over(0, &[1]);
    harness.attach(2, 1, 2);
    let frames = harness.frames(2);
    assert_eq!(frames.first(), Some(&LeaderFrame::Confirmed { up_to_seq: 1, rejected: vec![1] }));
}

#[test]
fn an_unused_queue_is_deleted_when_its_lease_expires() {
    let mut harness = harness(QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() });
    harness.wait(500);
    harness.get(1);
    harness.wait(900);
    assert_eq!(harness.deletes, []);
    harness.wait(100);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn a_lease_starts_at_declaration_without_a_settings_change() {
    let mut harness = harness(QueueSettings::default());
    harness.wait(250);
    let late = QueueId(2);
    let expiring_queues = QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() };
    harness.directory.settings.insert(late, Arc::new(expiring_queues));
    for id in [2, 3] {
        harness.directory.declare(QueueId(id), false);
        harness.directory.revision += 1;
        harness.wait(250);
    }
    harness.wait(600);
    assert_eq!(harness.deletes, []);
    harness.wait(150);
    assert_eq!(harness.deletes, [late]);
}

#[test]
fn consumer_prevents_queue_expiry() {
    let mut harness = harness(QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() });
    harness.subscribe(1, 1, 1);
    for _ in 0..9 {
        harness.wait(900);
    }
    assert_eq!(harness.deletes, []);
    let subscription = warren_types::SubscriptionId(1);
    harness.frame(1, warren_proto::session::HomeFrame::Unsubscribe { subscription });
    harness.wait(1000);
    assert_eq!(harness.deletes, [Q]);
}
