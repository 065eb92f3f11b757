//! Tests deduplication with the scope `queue`, where a key is in effect only while its message is in the
//! queue.

#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use warren_proto::session::{HomeFrame, SessionRequest, SessionResponse};
use warren_proto::shard::{Op, Record, SettleReason};
use warren_queue::{Input, LeaderConfig};
use warren_types::{
    AckMode, Deduplication, DeduplicationScope, Message, PositionRange, QueueId, QueueSettings,
    SessionPublish,
};

use crate::deduplication::keyed_message;
use crate::kit::*;

/// The id under which the store keeps the queue's deduplication keys.
const KEYS: QueueId = QueueId(0x200 << 48 | 1);

/// One client, which reconnects to each new leader.
struct Client {
    harness: Harness,
    stream: u64,
    published: u64,
}

impl Client {
    fn new(config: LeaderConfig, settings: QueueSettings) -> Self {
        // The size must not matter in this scope.
        let deduplication =
            Deduplication { scope: DeduplicationScope::Queue, ..Deduplication::window("id", 1) };
        let mut directory = Directory::with([1]);
        directory
            .settings
            .insert(Q, Arc::new(QueueSettings { deduplication: Some(deduplication), ..settings }));
        let mut harness = Harness::with(config, directory);
        harness.attach(1, 1, 1);
        Self { harness, stream: 1, published: 0 }
    }

    fn send(&mut self, message: Message, delay_ms: u32) {
        self.published += 1;
        let messages =
            vec![SessionPublish { queues: vec![Q], message, delay_ms, ..SessionPublish::default() }];
        self.harness.frame(self.stream, HomeFrame::Publish { first_seq: self.published, messages });
    }

    /// Publishes a message with this key, and returns whether the queue has stored it.
    fn is_accepted(&mut self, key: &str) -> bool {
        let stored = |harness: &Harness| harness.leader.counts(Q).map_or(0, |counts| counts.total.publish);
        let before = stored(&self.harness);
        self.send(keyed_message("m", key), 0);
        assert_eq!(self.harness.confirmed_seqs(self.stream).0, self.published, "every publish is confirmed");
        stored(&self.harness) > before
    }

    fn get(&mut self, ack_mode: AckMode) -> Option<PositionRange> {
        match self
            .harness
            .request(self.stream, SessionRequest::Get { queue: Q, ack_mode, user: "app".into() })
        {
            Some(SessionResponse::Got { delivery, .. }) => {
                delivery.map(|delivery| PositionRange::one(delivery.position))
            }
            other => panic!("{other:?}"),
        }
    }

    fn fail_over(&mut self) {
        self.harness.fail_over(0, &[]);
        self.stream += 1;
        self.harness.attach(self.stream, 1, self.stream);
    }
}

#[test]
fn a_delivery_without_acknowledgement_releases_its_key_at_once() {
    let mut client = Client::new(config(), QueueSettings::default());
    assert!(client.is_accepted("k") && !client.is_accepted("k"));
    client.get(AckMode::Automatic).unwrap();
    assert!(client.is_accepted("k"));
}

#[test]
fn a_key_expires_with_its_message_even_while_a_consumer_holds_it() {
    let mut client =
        Client::new(config(), QueueSettings { message_ttl_ms: Some(1000), ..QueueSettings::default() });
    assert!(client.is_accepted("k"));
    client.fail_over();
    let first = client.get(AckMode::Manual).unwrap();
    client.harness.wait(999);
    assert!(!client.is_accepted("k"));
    client.harness.wait(1);
    assert!(client.is_accepted("k"));
    client.harness.settle(client.stream, &[first]);
    assert!(!client.is_accepted("k"), "the key belongs to the second message now");
}

#[test]
fn a_rejected_message_releases_its_key_before_it_is_dead_lettered() {
    let settings = QueueSettings { dead_letter_exchange: Some("".into()), ..QueueSettings::default() };
    let mut client = Client::new(config(), settings);
    assert!(client.is_accepted("k"));
    let held = client.get(AckMode::Manual).unwrap();
    client.harness.frame(
        1,
        HomeFrame::Settle {
            seq: 1,
            queue: Q,
            ranges: vec![held],
            rejected: true,
            failed: true,
            deferrable: true,
        },
    );
    assert!(client.is_accepted("k"), "a dead letter may be routed back to its queue");
    let position = client.harness.dead_letters.pop_front().unwrap().position;
    client.harness.input(Input::DeadLettered { queue: Q, position });
    assert!(!client.is_accepted("k"));
    assert_eq!(client.harness.store.live(KEYS).len(), 1);
}

#[test]
fn a_delayed_message_is_checked_when_it_is_due() {
    let mut client = Client::new(config(), QueueSettings::default());
    assert!(client.is_accepted("consumed") && client.is_accepted("queued"));
    for key in ["consumed", "queued", "new", "new"] {
        let mut message = keyed_message("late", key);
        // Home nodes record the applied delay as a negative header.
        let entry = [&b"\x07x-delayl"[..], &(-1000_i64).to_be_bytes()].concat();
        let mut properties = [&message.properties[..], &entry].concat();
        properties[5] += u8::try_from(entry.len()).unwrap();
        message.properties = properties.into();
        client.send(message, 1000);
    }
    let first = client.get(AckMode::Manual).unwrap();
    client.harness.settle(1, &[first]);
    client.fail_over();
    client.harness.wait(1000);
    let counts = client.harness.leader.counts(Q).unwrap();
    assert_eq!((counts.ready, counts.delayed), (3, 0));
    client.fail_over();
    assert!(["consumed", "queued", "new"].iter().all(|key| !client.is_accepted(key)));
}

#[test]
fn stale_keys_from_an_older_release_are_ignored() {
    let mut client = Client::new(config(), QueueSettings::default());
    assert!(["a", "b", "c"].iter().all(|key| client.is_accepted(key)));
    let ops = vec![Op::Settle { queue: Q, reason: SettleReason::Expired, ranges: vec![range(1, 2)] }];
    client.harness.store.apply(Record { time: client.harness.now, ops });
    client.fail_over();
    client.harness.wait(60_000);
    assert!(client.is_accepted("a") && !client.is_accepted("c"));
    client.harness.wait(60_000);
    assert_eq!(client.harness.store.live(KEYS).len(), 2);
}

#[derive(Clone, Debug)]
enum Step {
    Publish(u8),
    /// Publishes while the log is stalled.
    Burst(Vec<u8>),
    Get,
    Ack(usize),
    Requeue(usize),
    Purge,
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..6_u8).prop_map(Step::Publish),
        2 => prop::collection::vec(0..6_u8, 2..8).prop_map(Step::Burst),
        5 => Just(Step::Get),
        4 => (0..3_usize).prop_map(Step::Ack),
        1 => (0..3_usize).prop_map(Step::Requeue),
        1 => Just(Step::Purge),
        2 => Just(Step::FailOver),
    ]
}

/// A reference model that maps each message's position to its key. A purge also releases the keys of
/// unacknowledged messages.
#[derive(Default)]
struct Model {
    ready: BTreeMap<u64, Option<u8>>,
    held: BTreeMap<u64, Option<u8>>,
    last: u64,
}

impl Model {
    fn keys(&self) -> impl Iterator<Item = u8> {
        self.ready.values().chain(self.held.values()).flatten().copied()
    }

    fn publish(&mut self, key: u8) -> bool {
        let is_new = self.keys().all(|other| other != key);
        if is_new {
            self.last += 1;
            self.ready.insert(self.last, Some(key));
        }
        is_new
    }

    fn take_held(&mut self, index: usize) -> Option<(u64, Option<u8>)> {
        let position = *self.held.keys().nth(index)?;
        self.held.remove_entry(&position)
    }
}

fn run(steps: Vec<Step>, max_length: Option<u64>, cache_bytes: u64) {
    let config = LeaderConfig { cache_bytes, record_messages: 2, ..config() };
    let mut client = Client::new(config, QueueSettings { max_length, ..QueueSettings::default() });
    let mut model = Model::default();
    for step in steps {
        match step {
            Step::Publish(key) => assert_eq!(client.is_accepted(&key.to_string()), model.publish(key)),
            Step::Burst(keys) => {
                client.harness.hold = true;
                for key in keys {
                    client.send(keyed_message("m", &key.to_string()), 0);
                    model.publish(key);
                }
                client.harness.hold = false;
                client.harness.commit(100);
            }
            Step::Get => {
                let first = model.ready.pop_first();
                assert_eq!(client.get(AckMode::Manual), first.map(|(position, _)| range(position, position)));
                model.held.extend(first);
            }
            Step::Ack(index) => {
                let Some((position, _)) = model.take_held(index) else { continue };
                client.harness.settle(client.stream, &[range(position, position)]);
            }
            Step::Requeue(index) => {
                let Some((position, key)) = model.take_held(index) else { continue };
                model.ready.insert(position, key);
                client.harness.return_deliveries(client.stream, &[range(position, position)], false, true);
            }
            Step::Purge => {
                model.ready.clear();
                model.held.values_mut().for_each(|key| *key = None);
                client
                    .harness
                    .request(client.stream, SessionRequest::Purge { queue: Q, user: "ops".into() })
                    .unwrap();
            }
            Step::FailOver => {
                model.ready.append(&mut model.held);
                client.fail_over();
                client.harness.wait(1);
            }
        }
        while max_length.is_some_and(|max| model.ready.len() as u64 > max) {
            model.ready.pop_first();
        }
        assert_eq!(client.harness.counts(), (model.ready.len() as u64, model.held.len() as u64));
        assert_eq!(client.harness.store.live(KEYS).len(), model.keys().count(), "stored keys");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn key_is_active_only_while_its_message_is_queued(
        steps in prop::collection::vec(step(), 0..60),
        max_length in prop::option::of(1..5_u64),
        cache_bytes in prop_oneof![Just(8), Just(8 << 20)],
    ) {
        run(steps, max_length, cache_bytes);
    }
}
