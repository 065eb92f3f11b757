//! Tests that messages expire anywhere in the queue, with examples and against a reference model.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::{HomeFrame, LeaderFrame, SessionRequest, SessionResponse};
use warren_queue::{DeathReason, Input, LeaderConfig, Output};
use warren_types::{AckMode, Position, QueueId, QueueSettings, SessionPublish, SubscriptionId, UnixMillis};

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
    harness.request(1, SessionRequest::Get { queue: QueueId(2), ack_mode: AckMode::Manual });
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

#[derive(Clone, Debug)]
enum Step {
    Publish(Option<u64>),
    Wait(u64),
    Subscribe(u32),
    Unsubscribe(usize),
    Settle(usize),
    Return(usize),
    Get,
    Purge,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::option::of(1..60_u64).prop_map(Step::Publish),
        4 => (1..40_u64).prop_map(Step::Wait),
        1 => (1..4_u32).prop_map(Step::Subscribe),
        1 => (0..4_usize).prop_map(Step::Unsubscribe),
        4 => (0..8_usize).prop_map(Step::Settle),
        3 => (0..8_usize).prop_map(Step::Return),
        2 => Just(Step::Get),
        1 => Just(Step::Purge),
    ]
}

/// A reference model that tracks the expiry time of each message.
#[derive(Default)]
struct Model {
    ready: BTreeMap<u64, u64>,
    held: BTreeMap<u64, u64>,
    published: u64,
}

impl Model {
    fn take(&mut self, position: u64, now: u64) {
        let expires = self.ready.remove(&position).unwrap_or_else(|| panic!("{position} is not ready"));
        assert!(expires > now, "{position} has expired");
        self.held.insert(position, expires);
    }

    fn take_all(&mut self, harness: &mut Harness) {
        let now = harness.now.0;
        for frame in harness.frames(1) {
            if let LeaderFrame::Deliver { deliveries, .. } = frame {
                deliveries.iter().for_each(|delivery| self.take(delivery.position.0, now));
            }
        }
    }
}

fn run(steps: Vec<Step>, cache_bytes: u64) {
    let mut harness = harness(QueueSettings::default(), cache_bytes);
    let mut naive = Model::default();
    let mut consumers: Vec<u64> = Vec::new();
    for (number, step) in steps.into_iter().enumerate() {
        match step {
            Step::Publish(expires_in) => {
                naive.published += 1;
                let expires = expires_in.map_or(u64::MAX, |ms| harness.now.0 + ms);
                naive.ready.insert(naive.published, expires);
                publish(&mut harness, naive.published, &format!("m{}", naive.published), expires_in);
            }
            Step::Wait(ms) => {
                let next = naive.ready.values().min().filter(|expires| **expires != u64::MAX);
                if let Some(next) = next {
                    let timer = harness.leader.next_timer();
                    assert!(timer.is_some_and(|timer| timer.0 <= *next), "{timer:?}, one goes at {next}");
                }
                harness.wait(ms);
                let timer = harness.leader.next_timer();
                assert!(timer.is_none_or(|timer| timer > harness.now), "{timer:?} at {:?}", harness.now);
                naive.ready.retain(|_, expires| *expires > harness.now.0);
            }
            Step::Subscribe(prefetch) => {
                consumers.push(number as u64 + 10);
                harness.frame(1, HomeFrame::Subscribe(consumer(number as u64 + 10, prefetch)));
            }
            Step::Unsubscribe(which) => {
                if which < consumers.len() {
                    let subscription = SubscriptionId(consumers.remove(which));
                    harness.frame(1, HomeFrame::Unsubscribe { subscription });
                }
            }
            Step::Settle(which) => {
                if let Some(position) = naive.held.keys().nth(which).copied() {
                    naive.held.remove(&position);
                    harness.settle(1, &[range(position, position)]);
                }
            }
            Step::Return(which) => {
                if let Some((position, expires)) = naive.held.iter().nth(which).map(|(at, to)| (*at, *to)) {
                    naive.held.remove(&position);
                    naive.ready.insert(position, expires);
                    harness.return_deliveries(1, &[range(position, position)], false, true);
                    naive.ready.retain(|_, expires| *expires > harness.now.0);
                }
            }
            Step::Get => {
                match harness.request(1, SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual }) {
                    Some(SessionResponse::Got { delivery: Some(delivery), remaining }) => {
                        assert_eq!(naive.ready.keys().next(), Some(&delivery.position.0));
                        naive.take(delivery.position.0, harness.now.0);
                        assert_eq!(remaining, naive.ready.len() as u64);
                    }
                    Some(SessionResponse::Got { delivery: None, .. }) => assert!(naive.ready.is_empty()),
                    other => panic!("{other:?}"),
                }
            }
            Step::Purge => {
                let purged = naive.ready.len() as u64;
                naive.ready.clear();
                assert_eq!(
                    harness.request(1, SessionRequest::Purge { queue: Q }),
                    Some(SessionResponse::Purged(purged))
                );
            }
        }
        naive.take_all(&mut harness);
        for id in &consumers {
            harness.credit(1, *id, u32::MAX, u64::MAX);
        }
        naive.take_all(&mut harness);
        assert_eq!(harness.counts(), (naive.ready.len() as u64, naive.held.len() as u64));
        let mut live: Vec<Position> =
            naive.ready.keys().chain(naive.held.keys()).copied().map(Position).collect();
        live.sort_unstable();
        assert_eq!(harness.store.live(Q), live);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn every_message_expires_on_time(steps in prop::collection::vec(step(), 0..100)) {
        run(steps, 8 << 20);
    }

    #[test]
    fn every_message_expires_on_time_without_a_cache(steps in prop::collection::vec(step(), 0..100)) {
        run(steps, 8);
    }
}
