//! Priorities: the order of deliveries, also after a return, a change of leader, and a read from disk.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::sync::Arc;

use crate::kit::*;
use warren_proto::session::{Delivery, LeaderFrame, SessionRequest, SessionResponse};
use warren_proto::shard::Op;
use warren_queue::{DeathReason, LeaderConfig};
use warren_types::{Message, PositionRange, QueueId, QueueSettings};

/// A message with a `priority`.
fn prioritized(text: &str, priority: u8) -> Message {
    Message { properties: vec![1 << 3, 0, priority].into(), ..message(text) }
}

fn with_max_priority(max: u8) -> QueueSettings {
    QueueSettings { max_priority: Some(max), ..QueueSettings::default() }
}

fn harness_with(config: LeaderConfig, settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config, directory);
    harness.attach(1, 1, 1);
    harness
}

fn harness(settings: QueueSettings) -> Harness {
    harness_with(config(), settings)
}

fn publish(harness: &mut Harness, messages: &[(&str, u8)]) {
    let messages = messages.iter().map(|(text, priority)| prioritized(text, *priority)).collect();
    harness.publish_messages(1, messages);
}

fn get_all(harness: &mut Harness) -> Vec<String> {
    std::iter::from_fn(|| harness.get(1).unwrap().0).collect()
}

fn deliveries(frames: &[LeaderFrame]) -> Vec<Delivery> {
    let of = |frame: &LeaderFrame| match frame {
        LeaderFrame::Deliver { deliveries, .. } => deliveries.clone(),
        _ => Vec::new(),
    };
    frames.iter().flat_map(of).collect()
}

#[test]
fn delivery_is_by_priority_then_by_age() {
    let mut harness = harness(with_max_priority(5));
    publish(&mut harness, &[("a1", 1), ("a0", 0), ("a3", 3), ("b1", 1), ("b3", 3), ("b0", 0)]);
    assert_eq!(harness.counts(), (6, 0));
    assert_eq!(get_all(&mut harness), ["a3", "b3", "a1", "b1", "a0", "b0"]);
}

#[test]
fn priority_defaults_to_0_and_is_capped_at_the_maximum() {
    let mut harness = harness(with_max_priority(2));
    harness.publish(1, &["none"]);
    publish(&mut harness, &[("2", 2), ("255", 255), ("1", 1)]);
    assert_eq!(get_all(&mut harness), ["2", "255", "1", "none"]);
}

#[test]
fn priorities_are_ignored_without_the_argument() {
    let mut harness = harness(QueueSettings::default());
    publish(&mut harness, &[("a", 1), ("b", 9)]);
    assert_eq!(get_all(&mut harness), ["a", "b"]);
}

#[test]
fn a_max_priority_of_0_disables_priorities() {
    let mut harness = harness(with_max_priority(0));
    publish(&mut harness, &[("a", 1), ("b", 9)]);
    assert_eq!(get_all(&mut harness), ["a", "b"]);
}

#[test]
fn a_quorum_queue_has_32_levels_and_defaults_to_4() {
    let mut harness = harness(QueueSettings { is_quorum: true, ..QueueSettings::default() });
    harness.publish(1, &["none"]);
    publish(&mut harness, &[("0", 0), ("3", 3), ("4", 4), ("5", 5), ("31", 31), ("200", 200)]);
    assert_eq!(get_all(&mut harness), ["31", "200", "5", "none", "4", "3", "0"]);
}

#[test]
fn a_consumer_with_a_prefetch_gets_the_highest_priority_available() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("low", 1), ("high", 8)]);
    harness.subscribe(1, 1, 1);
    let got = deliveries(&harness.frames(1));
    assert_eq!(got.iter().map(format_delivery).collect::<Vec<_>>(), ["high"]);
    publish(&mut harness, &[("higher", 9)]);
    harness.settle(1, &[PositionRange::one(got[0].position)]);
    assert_eq!(harness.delivered(1, 1), ["higher"]);
}

#[test]
fn a_requeued_message_keeps_its_position() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("a5", 5), ("b5", 5), ("c5", 5)]);
    harness.subscribe(1, 1, 1);
    let first = deliveries(&harness.frames(1))[0].position;
    publish(&mut harness, &[("a6", 6)]);
    harness.return_deliveries(1, &[PositionRange::one(first)], true, true);
    let got = deliveries(&harness.frames(1));
    assert_eq!(got.iter().map(format_delivery).collect::<Vec<_>>(), ["a6"]);
    harness.settle(1, &[PositionRange::one(got[0].position)]);
    let got = deliveries(&harness.frames(1));
    assert_eq!((format_delivery(&got[0]).as_str(), got[0].delivery_count), ("a5*", 1));
}

#[test]
fn a_length_limit_drops_the_next_message_to_deliver() {
    let mut harness = harness(QueueSettings { max_length: Some(2), ..with_max_priority(9) });
    publish(&mut harness, &[("1", 1), ("9", 9), ("2", 2)]);
    assert_eq!(get_all(&mut harness), ["2", "1"]);
}

#[test]
fn the_head_of_every_priority_expires() {
    let settings = QueueSettings {
        message_ttl_ms: Some(100),
        dead_letter_exchange: Some("dlx".into()),
        ..with_max_priority(9)
    };
    let mut harness = harness(settings);
    publish(&mut harness, &[("low", 1), ("high", 9)]);
    harness.wait(150);
    let dead: Vec<_> =
        harness.dead_letters.iter().map(|letter| (text(&letter.message), letter.reason)).collect();
    let expired = |text: &str| (text.to_owned(), DeathReason::Expired);
    assert_eq!(dead, [expired("high"), expired("low")]);
    assert_eq!(harness.counts(), (0, 0));
    while let Some(letter) = harness.dead_letters.pop_front() {
        let (queue, position) = (letter.queue, letter.position);
        harness.input(warren_queue::Input::DeadLettered { queue, position });
    }
    assert_eq!(harness.store.bytes(), 0);
}

#[test]
fn a_purge_removes_all_priorities_except_unacked_messages() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("9", 9), ("8", 8), ("7", 7)]);
    harness.subscribe(1, 1, 1);
    let held = deliveries(&harness.frames(1))[0].position;
    assert_eq!(
        harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
        Some(SessionResponse::Purged(2))
    );
    assert_eq!(harness.counts(), (0, 1));
    harness.return_deliveries(1, &[PositionRange::one(held)], false, true);
    assert_eq!(harness.delivered(1, 1), ["9*"]);
}

#[test]
fn deleting_a_queue_drops_all_priority_lanes() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("9", 9), ("0", 0)]);
    harness.directory.queues.clear();
    harness.input(warren_queue::Input::QueueDeleted(Q));
    assert_eq!(harness.store.bytes(), 0);
    let drops = harness.ops().filter(|op| matches!(op, Op::DropQueue { .. })).count();
    assert_eq!(drops, 2);
}

#[test]
fn the_next_leader_delivers_in_the_same_order() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("a1", 1), ("a9", 9), ("a5", 5), ("b5", 5)]);
    harness.fail_over(0, &[]);
    harness.attach(2, 101, 2);
    assert_eq!(harness.counts(), (4, 0));
    harness.set_last_publish_seq(2, 4);
    harness.publish_messages(2, vec![prioritized("c5", 5), prioritized("b9", 9)]);
    harness.subscribe(2, 1, 0);
    let got = deliveries(&harness.frames(2));
    assert_eq!(got.iter().map(format_delivery).collect::<Vec<_>>(), ["a9", "b9", "a5", "b5", "c5", "a1"]);
}

#[test]
fn deliveries_are_claimed_in_every_priority() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("a1", 1), ("a9", 9), ("a5", 5)]);
    harness.subscribe(1, 1, 2);
    let got = deliveries(&harness.frames(1));
    let held_now = [PositionRange::one(got[0].position)];
    // The second delivery was lost in transit.
    harness.fail_over(0, &[1]);
    harness.attach_with(2, 1, 2, vec![consumer(1, 0)], vec![held(Some(1), &held_now)]);
    let again = deliveries(&harness.frames(2));
    let again: Vec<String> = again.iter().map(|delivery| text(&delivery.message)).collect();
    assert_eq!(again, ["a5", "a1"]);
    assert_eq!(harness.counts(), (0, 3));
}

#[test]
fn lanes_are_separate_queues_in_the_log() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("0", 0), ("3", 3)]);
    let enqueued: Vec<QueueId> = harness
        .ops()
        .filter_map(|op| match op {
            Op::Enqueue(enqueue) => Some(enqueue.messages.iter().flat_map(|message| message.queues.clone())),
            _ => None,
        })
        .flatten()
        .collect();
    assert_eq!(enqueued, [Q, QueueId(3 << 48 | 1)]);
}

#[test]
fn a_quorum_queue_reports_acquired_and_delivery_counts() {
    let mut harness = harness(QueueSettings { is_quorum: true, ..QueueSettings::default() });
    publish(&mut harness, &[("a", 4)]);
    harness.subscribe(1, 1, 1);
    let mut reported = Vec::new();
    for failed in [false, true, false] {
        let got = deliveries(&harness.frames(1));
        reported.push((got[0].acquired_count, got[0].delivery_count));
        harness.return_deliveries(1, &[PositionRange::one(got[0].position)], failed, true);
    }
    let got = deliveries(&harness.frames(1));
    reported.push((got[0].acquired_count, got[0].delivery_count));
    assert_eq!(reported, [(0, 0), (1, 0), (2, 1), (3, 1)]);
    harness.settle(1, &[PositionRange::one(got[0].position)]);
}

#[test]
fn other_queues_report_no_acquired_count() {
    let mut harness = harness(with_max_priority(9));
    publish(&mut harness, &[("a", 4)]);
    harness.subscribe(1, 1, 1);
    let first = deliveries(&harness.frames(1));
    harness.return_deliveries(1, &[PositionRange::one(first[0].position)], false, true);
    assert_eq!(deliveries(&harness.frames(1))[0].acquired_count, 0);
}
