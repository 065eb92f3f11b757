//! Deduplication: which messages are duplicates, for how long, and under a new leader.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::collections::VecDeque;
use std::sync::Arc;

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::HomeFrame;
use warren_proto::shard::{Op, SettleReason};
use warren_types::{Deduplication, Message, Overflow, QueueId, QueueSettings, SessionPublish};

/// A message with a key in its headers.
pub(crate) fn keyed_message(text: &str, key: &str) -> Message {
    let mut entry = b"\x02idS".to_vec();
    entry.extend(u32::try_from(key.len()).unwrap().to_be_bytes());
    entry.extend(key.bytes());
    let mut properties = (1_u16 << 13).to_be_bytes().to_vec();
    properties.extend(u32::try_from(entry.len()).unwrap().to_be_bytes());
    properties.extend(entry);
    Message { properties: properties.into(), ..message(text) }
}

fn window(size: u64, ttl_ms: Option<u64>) -> QueueSettings {
    let deduplication = Some(Deduplication { ttl_ms, ..Deduplication::window("id", size) });
    QueueSettings { deduplication, ..QueueSettings::default() }
}

fn harness(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1, 2]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn publish(harness: &mut Harness, key: u64, messages: &[(&str, &str)]) {
    harness.publish_messages(key, messages.iter().map(|(text, id)| keyed_message(text, id)).collect());
}

fn get_all(harness: &mut Harness, key: u64) -> Vec<String> {
    std::iter::from_fn(|| harness.get(key).unwrap().0).collect()
}

#[test]
fn a_duplicate_is_confirmed_but_not_stored() {
    let mut harness = harness(window(10, None));
    publish(&mut harness, 1, &[("a", "1"), ("again", "1"), ("b", "2")]);
    assert_eq!((harness.confirmed_seqs(1).0, &harness.nacked[..]), (3, &[][..]));
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
    publish(&mut harness, 1, &[("consumed long ago", "1")]);
    assert_eq!(harness.confirmed_seqs(1).0, 4);
    assert_eq!(get_all(&mut harness, 1), [] as [&str; 0]);
}

#[test]
fn keys_and_messages_that_were_stamped_in_the_future_expire_from_the_takeover() {
    let mut harness = harness(QueueSettings { message_ttl_ms: Some(10_000), ..window(10, Some(10_000)) });
    harness.wait(YEAR_MS);
    publish(&mut harness, 1, &[("future", "1")]);
    harness.fail_over_to_earlier_clock();
    harness.wait(9000);
    publish(&mut harness, 1, &[("duplicate", "1")]);
    assert_eq!(harness.counts().0, 1);
    harness.wait(1000);
    publish(&mut harness, 1, &[("new", "1")]);
    assert_eq!(get_all(&mut harness, 1), ["new"]);
}

#[test]
fn a_message_dead_lettered_back_to_its_queue_is_stored_once() {
    let mut harness = harness(window(10, None));
    let come = |harness: &mut Harness, seq, text, round| {
        let publish = SessionPublish {
            queues: vec![Q],
            message: keyed_message(text, "1"),
            round,
            ..SessionPublish::default()
        };
        harness.frame(1, HomeFrame::Publish { first_seq: seq, messages: vec![publish] });
    };
    come(&mut harness, 1, "a", 0);
    come(&mut harness, 2, "back", 1);
    come(&mut harness, 3, "dead-lettered back twice", 1);
    come(&mut harness, 4, "back again", 2);
    come(&mut harness, 5, "published again", 0);
    assert_eq!(get_all(&mut harness, 1), ["a", "back", "back again"]);
}

#[test]
fn a_message_without_a_key_is_never_a_duplicate() {
    let mut harness = harness(window(10, None));
    harness.publish(1, &["a", "a"]);
    assert_eq!(get_all(&mut harness, 1), ["a", "a"]);
}

#[test]
fn keys_are_ignored_without_the_argument() {
    let mut harness = harness(QueueSettings::default());
    publish(&mut harness, 1, &[("a", "1"), ("b", "1")]);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
}

#[test]
fn the_oldest_keys_are_evicted() {
    let mut harness = harness(window(2, None));
    publish(&mut harness, 1, &[("1", "1"), ("2", "2"), ("3", "3"), ("2 again", "2"), ("1 again", "1")]);
    assert_eq!(get_all(&mut harness, 1), ["1", "2", "3", "1 again"]);
    let keys = QueueId(0x200 << 48 | 1);
    assert_eq!(harness.store.live(keys).len(), 2, "the log keeps no more of them than the window");
}

#[test]
fn a_key_expires_after_its_ttl() {
    let mut harness = harness(window(10, Some(1000)));
    publish(&mut harness, 1, &[("a", "1")]);
    harness.wait(999);
    publish(&mut harness, 1, &[("repeated", "1")]);
    harness.wait(1);
    publish(&mut harness, 1, &[("b", "1")]);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
    harness.wait(10_000);
    assert_eq!(harness.store.live(QueueId(0x200 << 48 | 1)), []);
}

#[test]
fn long_keys_do_not_collide() {
    let mut harness = harness(window(10, None));
    let (one, other) = ("k".repeat(1000), "k".repeat(999) + "l");
    publish(&mut harness, 1, &[("a", &one), ("b", &other), ("again", &one)]);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
}

#[test]
fn other_queues_still_receive_a_duplicate() {
    let mut harness = harness(window(10, None));
    let publish = || SessionPublish {
        queues: vec![Q, QueueId(2)],
        message: keyed_message("a", "1"),
        ..SessionPublish::default()
    };
    harness.frame(1, HomeFrame::Publish { first_seq: 1, messages: vec![publish(), publish()] });
    assert_eq!((harness.store.live(Q).len(), harness.store.live(QueueId(2)).len()), (1, 2));
}

#[test]
fn rejected_publish_stores_no_key() {
    let settings =
        QueueSettings { max_length: Some(1), overflow: Overflow::RejectPublish, ..window(10, None) };
    let mut harness = harness(settings);
    publish(&mut harness, 1, &[("a", "1"), ("refused", "2")]);
    assert_eq!(harness.nacked, [2]);
    assert_eq!(get_all(&mut harness, 1), ["a"]);
    publish(&mut harness, 1, &[("comes now", "2")]);
    assert_eq!(get_all(&mut harness, 1), ["comes now"]);
}

#[test]
fn a_new_leader_loads_the_keys_before_accepting_publishes() {
    let mut harness = harness(window(3, None));
    publish(&mut harness, 1, &[("1", "1"), ("2", "2"), ("3", "3"), ("4", "4")]);
    assert_eq!(get_all(&mut harness, 1).len(), 4);
    harness.settle_all(1);
    harness.fail_over(0, &[]);
    harness.attach(2, 101, 2);
    publish(&mut harness, 2, &[("2 again", "2"), ("5", "5"), ("4 again", "4"), ("1 is new", "1")]);
    harness.wait(1);
    assert_eq!(harness.confirmed_seqs(2).0, 4);
    assert_eq!(get_all(&mut harness, 2), ["5", "1 is new"]);
}

#[test]
fn a_key_and_its_message_are_in_one_record() {
    for commit in 0..2 {
        let mut harness = harness(window(10, None));
        harness.hold = true;
        publish(&mut harness, 1, &[("a", "1")]);
        assert_eq!(harness.pending.len(), 1);
        harness.hold = false;
        harness.fail_over(commit, &[]);
        harness.attach(2, 1, 2);
        harness.set_last_publish_seq(2, commit as u64);
        if commit == 0 {
            // The publish is not confirmed: the home node sends it again.
            publish(&mut harness, 2, &[("a", "1")]);
        }
        publish(&mut harness, 2, &[("repeated", "1")]);
        harness.wait(1);
        assert_eq!(get_all(&mut harness, 2), ["a"], "{commit} records were committed");
    }
}

#[test]
fn the_original_of_a_confirmed_duplicate_survives_its_publishers_restart() {
    let mut harness = harness(window(10, None));
    harness.attach(2, 2, 1);
    // Without a majority, some records are in flight and the rest are pending.
    harness.hold = true;
    for number in 0..config().proposals_in_flight {
        harness.publish(2, &[&format!("{number}")]);
    }
    harness.publish(1, &["nothing is confirmed yet"]);
    publish(&mut harness, 1, &[("first", "1")]);
    publish(&mut harness, 2, &[("again", "1")]);
    // The node of the first publisher restarts.
    harness.attach(3, 101, 1);
    harness.hold = false;
    harness.commit(100);
    assert_eq!(harness.confirmed_seqs(2).0, config().proposals_in_flight as u64 + 1);
    let got = get_all(&mut harness, 2);
    assert_eq!(got.last().map(String::as_str), Some("first"), "{got:?}");
    assert_eq!(got.len(), config().proposals_in_flight + 1);
    let closes = |op: &&Op| matches!(op, Op::CloseSession { .. });
    assert_eq!(harness.ops().filter(closes).count(), 1);
    assert!(harness.ops().skip_while(|op| !closes(op)).all(|op| !matches!(op, Op::Enqueue(_))));
}

#[test]
fn a_deleted_queue_leaves_no_keys() {
    let mut harness = harness(window(10, None));
    publish(&mut harness, 1, &[("a", "1")]);
    harness.directory.queues.remove(&Q);
    harness.input(warren_queue::Input::QueueDeleted(Q));
    assert_eq!(harness.store.bytes(), 0);
}

#[test]
fn a_key_evicted_before_it_is_recorded_is_settled() {
    let mut harness = harness(window(1, None));
    harness.hold = true;
    publish(&mut harness, 1, &[("a", "1"), ("b", "2")]);
    harness.hold = false;
    harness.commit(100);
    assert_eq!(harness.store.live(QueueId(0x200 << 48 | 1)).len(), 1);
    let let_go = harness.ops().filter(|op| matches!(op, Op::Settle { reason: SettleReason::Expired, .. }));
    assert_eq!(let_go.count(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Compares the window with a list of the latest keys, across failovers.
    #[test]
    fn the_window_matches_a_naive_model(
        steps in prop::collection::vec((prop::collection::vec(0..8_u8, 1..5), any::<bool>()), 0..30),
        size in 1..6_usize,
    ) {
        let mut harness = harness(window(size as u64, None));
        let mut naive: VecDeque<u8> = VecDeque::new();
        let mut expected = Vec::new();
        let (mut key, mut published) = (1, 0);
        for (ids, fail_over) in steps {
            let mut messages = Vec::new();
            for id in ids {
                published += 1;
                let text = format!("m{published}");
                messages.push(keyed_message(&text, &id.to_string()));
                if !naive.contains(&id) {
                    naive.push_back(id);
                    naive.drain(..naive.len().saturating_sub(size));
                    expected.push(text);
                }
            }
            harness.publish_messages(key, messages);
            if fail_over {
                harness.fail_over(0, &[]);
                key += 1;
                harness.attach(key, 1, key);
                harness.set_last_publish_seq(key, published);
            }
        }
        harness.wait(1);
        prop_assert_eq!(harness.store.live(Q).len(), expected.len());
        let got: Vec<String> = get_all(&mut harness, key);
        prop_assert_eq!(got, expected);
    }
}
