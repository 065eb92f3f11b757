//! Compares a leader with a naive queue, which predicts after each input which message is delivered
//! next and to which consumers. Records commit immediately or on a later step.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::collections::{BTreeMap, BTreeSet};

use crate::kit::*;
use proptest::prelude::*;
use warren_proto::session::{Delivery, HomeFrame, LeaderFrame, SessionRequest, SessionResponse};
use warren_queue::LeaderConfig;
use warren_types::{AckMode, Position, SubscriptionId};

#[derive(Clone, Debug)]
enum Step {
    Publish(u8),
    Subscribe { prefetch: u32, priority: i32 },
    Unsubscribe(usize),
    Settle(usize),
    Return { which: usize, failed: bool, seen: bool },
    Get,
    Purge,
    Hold(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..6_u8).prop_map(Step::Publish),
        2 => (0..4_u32, 0..3_i32).prop_map(|(prefetch, priority)| Step::Subscribe { prefetch, priority }),
        1 => (0..4_usize).prop_map(Step::Unsubscribe),
        6 => (0..8_usize).prop_map(Step::Settle),
        4 => (0..8_usize, any::<bool>(), any::<bool>())
            .prop_map(|(which, failed, seen)| Step::Return { which, failed, seen }),
        2 => Just(Step::Get),
        1 => Just(Step::Purge),
        1 => any::<bool>().prop_map(Step::Hold),
    ]
}

#[derive(Clone, Copy, Debug, Default)]
struct ModelMessage {
    redelivered: bool,
    count: u32,
}

/// A reference model that tracks the state of each message.
#[derive(Default)]
struct Model {
    ready: BTreeMap<u64, ModelMessage>,
    held: BTreeMap<u64, (Option<u64>, ModelMessage)>,
    consumers: BTreeMap<u64, (u32, i32)>,
    /// Consumers that subscribed while earlier ones were about to receive the ready messages.
    late: BTreeSet<u64>,
    published: u64,
    /// The highest position that a client is known to have received.
    seen_to: u64,
}

impl Model {
    fn has_capacity(&self, consumer: u64) -> bool {
        let prefetch = self.consumers[&consumer].0;
        let holds = self.held.values().filter(|(of, _)| *of == Some(consumer)).count();
        prefetch == 0 || holds < prefetch as usize
    }

    fn deliver(&mut self, to: Option<u64>, delivery: &Delivery) {
        let position = delivery.position.0;
        let known = self.ready.remove(&position).unwrap_or_else(|| panic!("{position} is not ready"));
        assert_eq!((delivery.redelivered, delivery.delivery_count), (known.redelivered, known.count));
        assert_eq!(text(&delivery.message), format!("m{position}"));
        if let Some(consumer) = to {
            assert!(self.has_capacity(consumer), "{consumer} is over its prefetch");
        }
        self.held.insert(position, (to, known));
    }

    /// Checks a round of frames: messages are delivered lowest first, each to a highest-priority
    /// consumer with capacity.
    fn deliver_round(&mut self, frames: &[LeaderFrame]) {
        let mut round = BTreeMap::new();
        for frame in frames {
            if let LeaderFrame::Deliver { subscription, deliveries, .. } = frame {
                for delivery in deliveries {
                    let twice = round.insert(delivery.position.0, (subscription.0, delivery.clone()));
                    assert!(twice.is_none(), "twice in a round");
                }
            }
        }
        for (position, (consumer, delivery)) in round {
            assert_eq!(self.ready.keys().next(), Some(&position), "an older message waits");
            let priority = self.consumers[&consumer].1;
            for (other, (_, above)) in &self.consumers {
                let may_wait = !self.has_capacity(*other) || self.late.contains(other);
                assert!(*above <= priority || may_wait, "{other} was passed over");
            }
            self.deliver(Some(consumer), &delivery);
        }
    }

    fn has_starved_consumer(&self) -> bool {
        !self.ready.is_empty() && self.consumers.keys().any(|consumer| self.has_capacity(*consumer))
    }
}

fn run(steps: Vec<Step>, cache_bytes: u64) {
    let config = LeaderConfig { cache_bytes, reserve_ahead: 3, record_messages: 4, ..config() };
    let mut harness = Harness::with(config, Directory::with([1]));
    harness.attach(1, 1, 1);
    let mut naive = Model::default();
    let mut next_consumer = 10;
    for step in steps {
        match step {
            Step::Publish(count) => {
                let texts: Vec<String> =
                    (1..=u64::from(count)).map(|more| format!("m{}", naive.published + more)).collect();
                harness.publish(1, &texts.iter().map(String::as_str).collect::<Vec<_>>());
                for _ in 0..count {
                    naive.published += 1;
                    naive.ready.insert(naive.published, ModelMessage::default());
                }
            }
            Step::Subscribe { prefetch, priority } => {
                next_consumer += 1;
                if naive.has_starved_consumer() {
                    naive.late.insert(next_consumer);
                }
                let mut subscribe = consumer(next_consumer, prefetch);
                subscribe.priority = priority;
                naive.consumers.insert(next_consumer, (prefetch, priority));
                harness.frame(1, HomeFrame::Subscribe(subscribe));
            }
            Step::Unsubscribe(which) => {
                if let Some(id) = naive.consumers.keys().nth(which).copied() {
                    // The consumer must not be served between messages that wait for the log.
                    harness.hold = false;
                    harness.commit(1000);
                    naive.deliver_round(&harness.frames(1));
                    naive.consumers.remove(&id);
                    harness.frame(1, HomeFrame::Unsubscribe { subscription: SubscriptionId(id) });
                }
            }
            Step::Settle(which) => {
                if let Some(position) = naive.held.keys().nth(which).copied() {
                    naive.held.remove(&position);
                    naive.seen_to = naive.seen_to.max(position);
                    harness.settle(1, &[range(position, position)]);
                }
            }
            Step::Return { which, failed, seen } => {
                if let Some(position) = naive.held.keys().nth(which).copied() {
                    let (_, mut known) = naive.held.remove(&position).unwrap();
                    if seen {
                        naive.seen_to = naive.seen_to.max(position);
                    }
                    // A message that comes after a newer one must be flagged as redelivered.
                    let newest = naive.held.keys().next_back().copied().unwrap_or(0).max(naive.seen_to);
                    known.redelivered |= seen || position < newest;
                    known.count += u32::from(failed);
                    naive.ready.insert(position, known);
                    harness.return_deliveries(1, &[range(position, position)], failed, seen);
                }
            }
            Step::Get => {
                harness.hold = false;
                harness.commit(1000);
                naive.deliver_round(&harness.frames(1));
                match harness.request(
                    1,
                    SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() },
                ) {
                    Some(SessionResponse::Got { delivery: Some(delivery), remaining }) => {
                        assert_eq!(naive.ready.keys().next(), Some(&delivery.position.0));
                        naive.deliver(None, &delivery);
                        assert_eq!(remaining, naive.ready.len() as u64);
                    }
                    Some(SessionResponse::Got { delivery: None, .. }) => assert!(naive.ready.is_empty()),
                    other => panic!("{other:?}"),
                }
            }
            Step::Purge => {
                harness.hold = false;
                harness.commit(1000);
                naive.deliver_round(&harness.frames(1));
                let purged = naive.ready.len() as u64;
                naive.ready.clear();
                assert_eq!(
                    harness.request(1, SessionRequest::Purge { queue: Q, user: "ops".into() }),
                    Some(SessionResponse::Purged(purged))
                );
            }
            Step::Hold(hold) => {
                harness.hold = hold;
                if !hold {
                    harness.commit(1000);
                }
            }
        }
        naive.deliver_round(&harness.frames(1));
        let consumers: Vec<u64> = naive.consumers.keys().copied().collect();
        for id in consumers {
            harness.credit(1, id, u32::MAX, u64::MAX);
        }
        naive.deliver_round(&harness.frames(1));
        if harness.pending.is_empty() {
            naive.late.clear();
            assert!(
                !naive.has_starved_consumer(),
                "ready messages and a consumer with room: {:?}",
                naive.ready
            );
            assert_eq!(harness.counts(), (naive.ready.len() as u64, naive.held.len() as u64));
            let mut live: Vec<Position> =
                naive.ready.keys().chain(naive.held.keys()).map(|position| Position(*position)).collect();
            live.sort_unstable();
            assert_eq!(harness.store.live(Q), live);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn a_leader_matches_a_naive_queue(steps in prop::collection::vec(step(), 0..100)) {
        run(steps, 8 << 20);
    }

    #[test]
    fn a_leader_without_a_cache_matches_a_naive_queue(
        steps in prop::collection::vec(step(), 0..100),
    ) {
        run(steps, 8);
    }
}
