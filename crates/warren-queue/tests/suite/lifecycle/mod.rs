//! How messages leave a queue: length limits, TTLs, delivery limits and dead-lettering.

mod dead_letters;

use std::sync::Arc;

use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_proto::shard::{Op, SettleReason};
use warren_queue::{DeathReason, Input, SessionKey};
use warren_types::{Overflow, Position, QueueId, QueueSettings, SessionPublish};

use crate::kit::*;

fn bench(settings: QueueSettings) -> Bench {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut bench = Bench::with(config(), directory);
    bench.attach(1, 1, 1);
    bench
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
fn publish_expiring(bench: &mut Bench, seq: u64, body: &str, expiration: &str) {
    let message = expiring(body, expiration);
    let messages = vec![SessionPublish { queues: vec![Q], message, ..SessionPublish::default() }];
    bench.frame(1, warren_proto::session::HomeFrame::Publish { first_seq: seq, messages });
}

fn publish(body: &str) -> SessionPublish {
    SessionPublish { queues: vec![Q], message: message(body), ..SessionPublish::default() }
}

fn settled(bench: &Bench, wanted: SettleReason) -> u64 {
    let ranges = bench.ops().filter_map(|op| match op {
        Op::Settle { reason, ranges, .. } if *reason == wanted => Some(ranges),
        _ => None,
    });
    ranges.flatten().map(|range| range.count()).sum()
}

fn reject(bench: &mut Bench, seq: u64, positions: warren_types::PositionRange) {
    let ranges = vec![positions];
    bench.frame(
        1,
        warren_proto::session::HomeFrame::Settle { seq, queue: Q, ranges, rejected: true, deferrable: true },
    );
}

/// Returns the body and reason of each dead letter in flight.
fn out(bench: &Bench) -> Vec<(String, DeathReason)> {
    bench.letters.iter().map(|letter| (text(&letter.message), letter.reason)).collect()
}

/// Confirms that the copies of all dead letters are stored.
fn confirm_dead_letters(bench: &mut Bench) {
    while let Some(letter) = bench.letters.pop_front() {
        bench.input(Input::DeadLettered { queue: letter.queue, position: letter.position });
    }
}

#[test]
fn over_its_length_a_queue_drops_its_oldest_messages() {
    let mut bench = bench(max_length(2));
    bench.publish(1, &["a", "b", "c", "d"]);
    assert_eq!(bench.counts(), (2, 0));
    assert_eq!(bench.store.live(Q), [Position(3), Position(4)]);
    assert_eq!(settled(&bench, SettleReason::Dropped), 2);
    assert_eq!(bench.nacked, [] as [u64; 0]);
    assert_eq!(bench.get(1), Some((Some("c".into()), 1)));
}

#[test]
fn unacked_messages_do_not_count_against_the_limit() {
    let mut bench = bench(max_length(1));
    bench.subscribe(1, 1, 2);
    bench.publish(1, &["a", "b", "c"]);
    assert_eq!(bench.delivered(1, 1), ["a", "b"]);
    assert_eq!(bench.counts(), (1, 2));
    bench.give_back(1, &[range(1, 1)], false, true);
    assert_eq!(bench.delivered(1, 1), ["a*"]);
    assert_eq!(bench.counts(), (1, 2));
}

#[test]
fn a_max_length_of_0_delivers_only_to_waiting_consumers() {
    let mut bench = bench(max_length(0));
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a", "b"]);
    assert_eq!(bench.delivered(1, 1), ["a"]);
    assert_eq!(bench.counts(), (0, 1));
}

#[test]
fn the_limit_in_bytes_counts_bodies() {
    let mut bench = bench(QueueSettings { max_length_bytes: Some(5), ..QueueSettings::default() });
    bench.publish(1, &["123", "45"]);
    assert_eq!(bench.counts().0, 2);
    bench.publish(1, &["6"]);
    assert_eq!(bench.store.live(Q), [Position(2), Position(3)]);
    bench.publish(1, &["too long"]);
    assert_eq!(bench.store.live(Q), [] as [Position; 0]);
}

#[test]
fn unloaded_messages_are_read_to_be_dropped() {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(max_length(3)));
    let config = warren_queue::LeaderConfig { cache_bytes: 4, ..config() };
    let mut bench = Bench::with(config, directory);
    bench.attach(1, 1, 1);
    for text in ["aaa", "bbb", "ccc", "ddd", "eee"] {
        bench.publish(1, &[text]);
    }
    assert_eq!(bench.store.live(Q), [Position(3), Position(4), Position(5)]);
    assert!(bench.loads > 0);
}

#[test]
fn a_new_limit_applies_immediately_and_after_a_failover() {
    let mut bench = bench(QueueSettings::default());
    bench.publish(1, &["a", "b", "c"]);
    bench.directory.settings.insert(Q, Arc::new(max_length(2)));
    bench.directory.revision += 1;
    bench.directory.settings_revision += 1;
    bench.wait(250);
    assert_eq!(bench.store.live(Q).len(), 2);
    bench.directory.settings.insert(Q, Arc::new(max_length(1)));
    bench.fail_over(0, &[]);
    bench.wait(250);
    assert_eq!(bench.store.live(Q), [Position(3)]);
}

#[test]
fn reject_publish_nacks_exactly_the_messages_over_the_limit() {
    let mut bench = bench(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(2) });
    bench.hold = true;
    // None of these publishes is applied when the next one is checked.
    bench.publish(1, &["a"]);
    bench.publish(1, &["b", "c", "d"]);
    bench.hold = false;
    bench.commit(9);
    assert_eq!(bench.nacked, [3, 4]);
    assert_eq!(bench.store.live(Q), [Position(1), Position(2)]);
    bench.get(1);
    bench.publish(1, &["e", "f"]);
    assert_eq!(bench.nacked, [3, 4, 6]);
}

#[test]
fn a_refusal_does_not_affect_other_queues() {
    let mut directory = Directory::with([1, 2]);
    let refuses = QueueSettings { overflow: Overflow::RejectPublish, ..max_length(0) };
    directory.settings.insert(Q, Arc::new(refuses));
    let mut bench = Bench::with(config(), directory);
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[Q, QueueId(2)], &["a"]);
    assert_eq!(bench.nacked, [1]);
    assert_eq!((bench.store.live(Q).len(), bench.store.live(QueueId(2)).len()), (0, 1));
}

#[test]
fn a_new_leader_resends_nacks_until_the_home_node_acknowledges_them() {
    let mut bench = bench(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(2) });
    bench.hold = true;
    bench.publish(1, &["a", "b", "c", "d"]);
    bench.fail_over(9, &[1]);
    bench.attach(2, 1, 2);
    let notified = LeaderFrame::Confirmed { up_to_seq: 4, rejected: vec![3, 4] };
    assert_eq!(bench.frames(2), [notified, LeaderFrame::Attached { epoch: 2, last_seq: 4 }]);

    bench.frame(2, HomeFrame::Learned { up_to_seq: 4 });
    bench.frame(2, HomeFrame::Publish { first_seq: 5, messages: vec![publish("e")] });
    bench.commit(9);
    assert!(bench.frames(2).contains(&LeaderFrame::Confirmed { up_to_seq: 5, rejected: vec![5] }));
    bench.fail_over(9, &[1]);
    bench.attach(3, 1, 3);
    let notified = LeaderFrame::Confirmed { up_to_seq: 5, rejected: vec![5] };
    assert_eq!(bench.frames(3).first(), Some(&notified), "acknowledged refusals are dropped");
}

#[test]
fn a_nack_lost_with_its_stream_is_resent() {
    let mut bench = bench(QueueSettings { overflow: Overflow::RejectPublish, ..max_length(1) });
    bench.publish(1, &["a", "b"]);
    bench.input(Input::SessionLost(SessionKey(1)));
    bench.attach(2, 1, 2);
    let notified = LeaderFrame::Confirmed { up_to_seq: 2, rejected: vec![2] };
    assert_eq!(bench.frames(2).first(), Some(&notified));
}

#[test]
fn reject_publish_dlx_dead_letters_refused_messages() {
    let mut bench =
        bench(QueueSettings { overflow: Overflow::RejectPublishDeadLetter, max_length: Some(1), ..dlx() });
    bench.publish(1, &["a", "b"]);
    assert_eq!(bench.nacked, [2]);
    assert_eq!(out(&bench), [("b".to_owned(), DeathReason::MaxLength)]);
    confirm_dead_letters(&mut bench);
    assert_eq!(bench.store.live(Q), [Position(1)]);
}

#[test]
fn a_message_is_dropped_when_it_failed_more_often_than_the_limit() {
    let mut bench = bench(QueueSettings { delivery_limit: Some(2), ..QueueSettings::default() });
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a"]);
    for _ in 0..3 {
        assert_eq!(bench.delivered(1, 1).len(), 1);
        bench.give_back(1, &[range(1, 1)], true, true);
    }
    assert_eq!(bench.delivered(1, 1), [] as [&str; 0]);
    assert_eq!(bench.counts(), (0, 0));
    assert_eq!(settled(&bench, SettleReason::DeliveryLimit), 1);
    assert_eq!(bench.given_up, [(Q, 1)], "the drop is reported");
    assert_eq!(bench.store.live(Q), []);
}

#[test]
fn returns_without_a_failure_never_reach_the_delivery_limit() {
    let mut bench = bench(QueueSettings { delivery_limit: Some(1), ..QueueSettings::default() });
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a"]);
    for _ in 0..9 {
        assert_eq!(bench.delivered(1, 1).len(), 1);
        bench.give_back(1, &[range(1, 1)], false, true);
    }
}

#[test]
fn delivery_counts_survive_a_failover() {
    let mut bench = bench(QueueSettings { delivery_limit: Some(1), ..QueueSettings::default() });
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.give_back(1, &[range(1, 1)], true, true);
    bench.fail_over(0, &[]);
    bench.attach(2, 2, 1);
    bench.subscribe(2, 1, 1);
    assert_eq!(bench.delivered(2, 1), ["a*"]);
    bench.give_back(2, &[range(1, 1)], true, true);
    assert_eq!(bench.store.live(Q), []);
}

#[test]
fn a_message_expires_in_a_queue_without_consumers() {
    let mut bench = bench(ttl(100));
    bench.publish(1, &["a"]);
    bench.wait(60);
    bench.publish(1, &["b"]);
    assert_eq!(bench.leader.next_timer(), Some(warren_types::UnixMillis(1_000_100)));
    bench.wait(40);
    assert_eq!(bench.store.live(Q), [Position(2)]);
    assert_eq!(settled(&bench, SettleReason::Expired), 1);
    bench.wait(60);
    assert_eq!(bench.store.live(Q), []);
    assert_eq!(bench.leader.next_timer(), None);
}

#[test]
fn an_expired_message_is_never_delivered() {
    let mut bench = bench(QueueSettings::default());
    publish_expiring(&mut bench, 1, "stays", "500");
    publish_expiring(&mut bench, 2, "goes", "100");
    bench.now = warren_types::UnixMillis(bench.now.0 + 200);
    assert_eq!(bench.get(1), Some((Some("stays".into()), 0)));
    assert_eq!(bench.get(1), Some((None, 0)));
    assert_eq!(settled(&bench, SettleReason::Expired), 1);
}

#[test]
fn the_lower_of_the_queue_and_message_ttls_applies() {
    let mut bench = bench(ttl(100));
    publish_expiring(&mut bench, 1, "a", "50");
    assert_eq!(bench.leader.next_timer(), Some(warren_types::UnixMillis(1_000_050)));
    bench.wait(50);
    publish_expiring(&mut bench, 2, "b", "1000");
    assert_eq!(bench.leader.next_timer(), Some(warren_types::UnixMillis(1_000_150)));
}

#[test]
fn a_ttl_of_0_delivers_only_to_waiting_consumers() {
    let mut bench = bench(ttl(0));
    bench.publish(1, &["nobody waits"]);
    assert_eq!(bench.counts(), (0, 0));
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a", "b"]);
    assert_eq!(bench.delivered(1, 1), ["a"]);
    assert_eq!(bench.counts(), (0, 1));
}

#[test]
fn a_held_message_expires_when_it_comes_back() {
    let mut bench = bench(ttl(100));
    bench.subscribe(1, 1, 1);
    bench.publish(1, &["a"]);
    bench.wait(200);
    assert_eq!(bench.counts(), (0, 1));
    bench.give_back(1, &[range(1, 1)], false, true);
    assert_eq!(bench.delivered(1, 1), ["a"]);
    assert_eq!((bench.counts(), bench.store.live(Q).len()), ((0, 0), 0));
}

#[test]
fn a_new_leader_knows_how_old_messages_are() {
    let mut bench = bench(QueueSettings::default());
    publish_expiring(&mut bench, 1, "a", "100");
    bench.now = warren_types::UnixMillis(bench.now.0 + 90);
    bench.fail_over(0, &[]);
    bench.wait(0);
    assert_eq!(bench.store.live(Q), [Position(1)]);
    assert_eq!(bench.leader.next_timer(), Some(warren_types::UnixMillis(1_000_100)));
    bench.wait(10);
    assert_eq!(bench.store.live(Q), []);
}

#[test]
fn a_deleted_queue_is_reported_before_the_publish_is_confirmed() {
    let mut bench = Bench::with(config(), Directory::with([2]));
    bench.attach(1, 1, 1);
    bench.publish_to(1, &[Q], &["a", "b"]);
    bench.publish_to(1, &[Q, QueueId(2)], &["c"]);
    let frames = bench.frames(1);
    let gone = frames.iter().position(|frame| *frame == LeaderFrame::Gone { seqs: vec![1, 2] });
    let confirmed = frames.iter().position(|frame| matches!(frame, LeaderFrame::Confirmed { .. }));
    assert!(gone.is_some() && gone < confirmed, "{frames:?}");
    assert_eq!(bench.store.live(QueueId(2)).len(), 1);
}

#[test]
fn an_unused_queue_is_deleted_when_its_lease_expires() {
    let mut bench = bench(QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() });
    bench.wait(500);
    bench.get(1);
    bench.wait(900);
    assert_eq!(bench.deletes, []);
    bench.wait(100);
    assert_eq!(bench.deletes, [Q]);
}

#[test]
fn a_lease_starts_at_declaration_without_a_settings_change() {
    let mut bench = bench(QueueSettings::default());
    bench.wait(250);
    let late = QueueId(2);
    let leased = QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() };
    bench.directory.settings.insert(late, Arc::new(leased));
    for id in [2, 3] {
        bench.directory.declare(QueueId(id), false);
        bench.directory.revision += 1;
        bench.wait(250);
    }
    bench.wait(600);
    assert_eq!(bench.deletes, []);
    bench.wait(150);
    assert_eq!(bench.deletes, [late]);
}

#[test]
fn a_consumer_keeps_its_queue() {
    let mut bench = bench(QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() });
    bench.subscribe(1, 1, 1);
    for _ in 0..9 {
        bench.wait(900);
    }
    assert_eq!(bench.deletes, []);
    let subscription = warren_types::SubscriptionId(1);
    bench.frame(1, warren_proto::session::HomeFrame::Unsubscribe { subscription });
    bench.wait(1000);
    assert_eq!(bench.deletes, [Q]);
}
