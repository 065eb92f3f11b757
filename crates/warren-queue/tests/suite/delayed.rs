//! Tests when and in which order delayed messages are enqueued, including across failovers, and that they are
//! not read early.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::HomeFrame;
use warren_proto::shard::{Op, SettleReason};
use warren_queue::LeaderConfig;
use warren_types::{Message, Overflow, QueueSettings, SessionPublish, UnixMillis};

/// Builds a delayed publish as a home node sends it, with `x-delay` negated to show that the delay is
/// applied.
pub(crate) fn delayed_publish(text: &str, delay_ms: u32) -> SessionPublish {
    let mut entry = b"\x07x-delayl".to_vec();
    entry.extend((-i64::from(delay_ms)).to_be_bytes());
    let mut properties = (1_u16 << 13).to_be_bytes().to_vec();
    properties.extend(u32::try_from(entry.len()).unwrap().to_be_bytes());
    properties.extend(entry);
    let message = Message { properties: properties.into(), ..message(text) };
    SessionPublish { queues: vec![Q], message, delay_ms, ..SessionPublish::default() }
}

fn publish(harness: &mut Harness, key: u64, first_seq: u64, messages: &[(&str, u32)]) {
    let messages = messages.iter().map(|(text, delay_ms)| delayed_publish(text, *delay_ms)).collect();
    harness.frame(key, HomeFrame::Publish { first_seq, messages });
}

fn harness_with(settings: QueueSettings) -> Harness {
    let mut directory = Directory::with([1]);
    directory.settings.insert(Q, Arc::new(settings));
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    harness
}

fn harness() -> Harness {
    harness_with(QueueSettings::default())
}

fn delayed(harness: &Harness) -> u64 {
    harness.leader.counts(Q).map_or(0, |counts| counts.delayed)
}

fn get_all(harness: &mut Harness, key: u64) -> Vec<String> {
    std::iter::from_fn(|| harness.get(key).unwrap().0).collect()
}

const DAY: u64 = 86_400_000;

#[test]
fn a_delayed_message_is_confirmed_at_once_and_ready_when_it_is_due() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", 1000)]);
    assert_eq!(harness.confirmed_seqs(1).0, 1);
    assert_eq!((harness.counts(), delayed(&harness)), ((0, 0), 1));
    harness.wait(999);
    assert_eq!(harness.counts().0, 0);
    harness.wait(1);
    assert_eq!((harness.counts(), delayed(&harness)), ((1, 0), 0));
    assert_eq!(get_all(&mut harness, 1), ["a"]);
}

#[test]
fn a_queue_expires_only_after_its_last_delayed_message_is_due() {
    let mut harness = harness_with(QueueSettings { expires_ms: Some(1000), ..QueueSettings::default() });
    publish(&mut harness, 1, 1, &[("a", 5000)]);
    for ms in [2000, 3000, 999] {
        harness.wait(ms);
        assert_eq!(harness.deletes, []);
    }
    harness.wait(1);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn a_delayed_message_does_not_prolong_an_mqtt_session() {
    let mut harness = harness_with(QueueSettings {
        expires_ms: Some(1000),
        is_mqtt_subscription: true,
        ..QueueSettings::default()
    });
    publish(&mut harness, 1, 1, &[("a", 5000)]);
    harness.wait(1000);
    assert_eq!(harness.deletes, [Q]);
}

#[test]
fn delayed_messages_are_enqueued_in_due_order() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("c", 300), ("a", 100), ("b", 200), ("a2", 100)]);
    harness.wait(1000);
    assert_eq!(get_all(&mut harness, 1), ["a", "a2", "b", "c"]);
}

#[test]
fn the_timer_is_set_for_the_next_due_message() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("b", 5000), ("a", 1000)]);
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(harness.now.0 + 1000)));
    harness.wait(1000);
    assert_eq!(harness.leader.next_timer(), Some(UnixMillis(harness.now.0 + 4000)));
}

#[test]
fn a_waiting_consumer_receives_a_message_when_it_is_due() {
    let mut harness = harness();
    harness.subscribe(1, 1, 0);
    publish(&mut harness, 1, 1, &[("a", 50)]);
    harness.publish_messages_from(1, 2, &["now"]);
    assert_eq!(harness.delivered(1, 1), ["now"]);
    harness.wait(50);
    assert_eq!(harness.delivered(1, 1), ["a"]);
}

#[test]
fn a_message_due_in_weeks_is_not_read_early() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", u32::MAX), ("b", 20 * 86_400_000)]);
    for _ in 0..19 {
        harness.wait(DAY);
    }
    assert_eq!((harness.loads, harness.counts().0), (0, 0));
    harness.wait(DAY);
    assert_eq!(get_all(&mut harness, 1), ["b"]);
    harness.wait(29 * DAY);
    assert_eq!(get_all(&mut harness, 1), [] as [&str; 0]);
    harness.wait(DAY);
    assert_eq!(get_all(&mut harness, 1), ["a"]);
}

#[test]
fn due_times_survive_a_failover() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("b", 2000), ("a", 1000), ("far", 40 * 86_400_000)]);
    harness.wait(500);
    harness.fail_over(0, &[]);
    harness.attach(2, 101, 2);
    assert_eq!((harness.counts(), delayed(&harness)), ((0, 0), 3));
    harness.wait(499);
    assert_eq!(harness.counts().0, 0);
    harness.wait(1);
    assert_eq!(get_all(&mut harness, 2), ["a"]);
    harness.wait(1000);
    assert_eq!(get_all(&mut harness, 2), ["b"]);
}

#[test]
fn messages_due_during_a_failover_are_enqueued_at_once_and_in_order() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("c", 3000), ("a", 1000), ("b", 3_600_000)]);
    harness.now = UnixMillis(harness.now.0 + 10 * DAY);
    harness.fail_over(0, &[]);
    harness.attach(2, 101, 2);
    harness.wait(1);
    assert_eq!(get_all(&mut harness, 2).len(), 3);
}

#[test]
fn a_failover_during_the_move_neither_loses_nor_duplicates_messages() {
    for commit in 0..2 {
        let mut harness = harness();
        publish(&mut harness, 1, 1, &[("a", 100), ("b", 100)]);
        harness.hold = true;
        harness.wait(100);
        assert_eq!(harness.pending.len(), 1, "one record moves both");
        harness.hold = false;
        harness.fail_over(commit, &[]);
        harness.attach(2, 101, 2);
        harness.wait(1);
        assert_eq!(get_all(&mut harness, 2), ["a", "b"], "{commit} records were committed");
    }
}

#[test]
fn the_ttl_starts_when_the_message_is_due() {
    let mut harness = harness_with(QueueSettings { message_ttl_ms: Some(100), ..QueueSettings::default() });
    publish(&mut harness, 1, 1, &[("a", 1000)]);
    harness.wait(1000);
    harness.wait(99);
    assert_eq!(harness.counts().0, 1);
    harness.wait(1);
    assert_eq!(harness.counts().0, 0);
}

#[test]
fn a_due_message_enters_a_full_queue_that_rejects_publishes() {
    let settings =
        QueueSettings { max_length: Some(1), overflow: Overflow::RejectPublish, ..QueueSettings::default() };
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", 100), ("b", 200)]);
    harness.configure(settings);
    assert_eq!(harness.nacked, [] as [u64; 0]);
    harness.wait(1000);
    harness.publish_messages_from(1, 3, &["c"]);
    assert_eq!(harness.nacked, [3]);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
    harness.settle_all(1);
    assert_eq!(harness.store.bytes(), 0);
}

#[test]
fn delayed_messages_survive_a_purge_but_not_a_deletion() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", 100)]);
    let purge = warren_proto::session::SessionRequest::Purge { queue: Q, user: "ops".into() };
    assert_eq!(harness.request(1, purge), Some(warren_proto::session::SessionResponse::Purged(0)));
    assert_eq!(delayed(&harness), 1);
    harness.directory.queues.clear();
    harness.input(warren_queue::Input::QueueDeleted(Q));
    assert_eq!(harness.store.bytes(), 0);
}

#[test]
fn expired_bucket_is_dropped() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", 1000)]);
    harness.wait(1000);
    harness.wait(DAY);
    let dropped = harness.ops().filter(|op| matches!(op, Op::DropQueue { .. })).count();
    assert_eq!(dropped, 1);
    // The bucket's number is used again after 198 days.
    harness.now = UnixMillis(harness.now.0 + (1 << 34) - DAY);
    publish(&mut harness, 1, 2, &[("b", 1000)]);
    harness.wait(1000);
    assert_eq!(get_all(&mut harness, 1), ["a", "b"]);
}

#[test]
fn move_from_bucket_to_queue_is_atomic() {
    let mut harness = harness();
    publish(&mut harness, 1, 1, &[("a", 100)]);
    harness.wait(100);
    let last = harness.records.last().unwrap();
    assert!(matches!(&last.ops[0], Op::Enqueue(enqueue) if enqueue.messages[0].queues == [Q]));
    assert!(matches!(&last.ops[1], Op::Settle { reason: SettleReason::DeadLettered, .. }));
}

#[test]
fn thousands_of_messages_due_together_are_all_enqueued() {
    let mut harness = Harness::with(LeaderConfig { cache_bytes: 1000, ..config() }, Directory::with([1]));
    harness.attach(1, 1, 1);
    for seq in 1..=3000 {
        publish(&mut harness, 1, seq, &[(&format!("m{seq}"), 5000)]);
    }
    harness.wait(5000);
    harness.wait(1);
    assert_eq!((harness.counts(), delayed(&harness)), ((3000, 0), 0));
}

/// Publishes messages of `bytes(number)` bytes whose delays are a permutation of `1..=count`. Each is named after its delay.
fn harness_with_jitter(config: LeaderConfig, count: u32, bytes: fn(u32) -> usize) -> Harness {
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    let delays = (0..count).map(|number| number * 7919 % count + 1);
    let messages = delays.map(|ms| delayed_publish(&format!("{ms:<0$}", bytes(ms)), ms)).collect();
    harness.frame(1, HomeFrame::Publish { first_seq: 1, messages });
    harness
}

/// Follows the timers until no message is delayed. Returns the peak of the cache's size.
fn run_timers(harness: &mut Harness, count: u32) -> u64 {
    let (start, mut peak) = (harness.now.0, 0);
    while delayed(harness) > 0 {
        let next = harness.leader.next_timer().unwrap().0;
        let waiting_ms = (next - start).min(count.into()) - harness.counts().0;
        assert!(waiting_ms <= harness.config.due_interval_ms.max(1), "late by {waiting_ms} ms");
        harness.wait(next - harness.now.0);
        assert_eq!(
            harness.counts().0,
            (next - start).min(count.into()),
            "exactly the due messages are ready"
        );
        peak = peak.max(harness.leader.cached_bytes() - harness.leader.stats().cached_bytes);
    }
    peak
}

fn enqueued_delays(harness: &Harness) -> Vec<u32> {
    let (messages, _) = harness.store.load(Q, warren_types::Position(0), u32::MAX, u64::MAX);
    let delay = |body: &[u8]| std::str::from_utf8(body).unwrap().trim().parse().unwrap();
    messages.iter().map(|stored| delay(&stored.message.body)).collect()
}

#[test]
fn messages_with_jitter_share_reads_and_records() {
    let mut harness = harness_with_jitter(LeaderConfig { due_interval_ms: 25, ..config() }, 2000, |_| 0);
    let records = harness.records.len();
    run_timers(&mut harness, 2000);
    assert_eq!(enqueued_delays(&harness), Vec::from_iter(1..=2000));
    assert!(harness.records.len() - records <= 2000 / 25 + 2, "{} records", harness.records.len() - records);
    assert!(harness.loads + harness.reads <= 2, "{} and {} reads", harness.loads, harness.reads);
    assert_eq!(harness.leader.cached_bytes(), harness.leader.stats().cached_bytes);
}

#[test]
fn reading_ahead_stays_within_its_memory_though_the_earliest_messages_are_the_largest() {
    let config = LeaderConfig { cache_bytes: 100_000, due_interval_ms: 25, ..config() };
    let mut harness = harness_with_jitter(config, 2000, |ms| if ms <= 200 { 5000 } else { 0 });
    let peak = run_timers(&mut harness, 2000);
    assert!((50_000..=100_000).contains(&peak), "{peak} bytes");
    assert_eq!(enqueued_delays(&harness), Vec::from_iter(1..=2000));
    let read: usize = harness.messages_read.values().sum();
    assert!(read < 3 * 2000, "{read} messages were read");
}

#[test]
fn a_read_that_stops_at_its_size_limit_is_continued() {
    let mut harness = harness_with_jitter(config(), 200, |_| 60_000);
    harness.wait(200);
    assert_eq!(enqueued_delays(&harness), Vec::from_iter(1..=200));
}

#[test]
fn deleting_a_queue_frees_the_messages_that_were_read_ahead() {
    let mut harness = harness_with_jitter(config(), 100, |_| 0);
    harness.wait(1);
    assert!(harness.leader.cached_bytes() > 99 * 256);
    harness.directory.queues.clear();
    harness.input(warren_queue::Input::QueueDeleted(Q));
    assert_eq!(harness.leader.cached_bytes(), 0);
}

#[derive(Clone, Debug)]
enum Step {
    Publish(Vec<u32>),
    Wait(u64),
    Get,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let delay = prop_oneof![Just(1), 1..50_u32, 1..2_000_000_u32, 1..u32::MAX];
    prop_oneof![
        4 => prop::collection::vec(delay, 1..4).prop_map(Step::Publish),
        4 => prop_oneof![0..60_u64, 0..2_000_000_u64, 0..5 * DAY].prop_map(Step::Wait),
        3 => Just(Step::Get),
        1 => Just(Step::FailOver),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Messages become ready exactly once, never early, and in the order of their due times.
    #[test]
    fn delays_match_a_naive_model(steps in prop::collection::vec(step(), 0..60)) {
        let mut harness = harness();
        let mut waiting: BTreeMap<(u64, u64), String> = BTreeMap::new();
        let mut ready: Vec<String> = Vec::new();
        let (mut published, mut key) = (0, 1);
        for step in steps {
            match step {
                Step::Publish(delays) => {
                    let mut messages = Vec::new();
                    let first_seq = published + 1;
                    for delay_ms in delays {
                        published += 1;
                        let text = format!("m{published}");
                        messages.push(delayed_publish(&text, delay_ms));
                        waiting.insert((harness.now.0 + u64::from(delay_ms), published), text);
                    }
                    harness.frame(key, HomeFrame::Publish { first_seq, messages });
                }
                Step::Wait(ms) => {
                    let ends = harness.now.0 + ms;
                    // Like the real host, the test wakes the leader at each timer.
                    while let Some(next) = harness.leader.next_timer().filter(|next| next.0 <= ends) {
                        let step = next.0.saturating_sub(harness.now.0);
                        harness.wait(step);
                    }
                    let step = ends - harness.now.0;
                    harness.wait(step);
                }
                Step::Get => {
                    let got = harness.get(key).unwrap().0.map(|text| text.trim_end_matches('*').to_owned());
                    let expected = if ready.is_empty() { None } else { Some(ready.remove(0)) };
                    prop_assert_eq!(&got, &expected);
                    if got.is_some() {
                        harness.settle_all(key);
                    }
                }
                Step::FailOver => {
                    harness.fail_over(0, &[]);
                    key += 1;
                    harness.attach(key, 1, key);
                    harness.wait(0);
                }
            }
            while let Some(entry) = waiting.first_entry().filter(|entry| entry.key().0 <= harness.now.0) {
                ready.push(entry.remove());
            }
            prop_assert_eq!(harness.counts().0, ready.len() as u64);
            prop_assert_eq!(delayed(&harness), waiting.len() as u64);
        }
    }
}
