//! Scheduled messages, retries, holds and message keys in combination with limits, policies and operator commands.

use warren_message::scheduling::{DELIVERY_TIME, MESSAGE_KEY, ON_DUPLICATE, delivery_time};
use warren_proto::session::{Counts, DeleteOutcome, Delivery, HomeFrame, SessionRequest, SessionResponse};
use warren_proto::shard::StoredMessage;
use warren_queue::LeaderConfig;
use warren_types::groups::{GroupLimits, QueueControl, ScheduledAction};
use warren_types::{
    AckMode, DelayedRetry, Message, Overflow, Position, PositionRange, QueueSettings, RetryScope,
    SessionPublish,
};

use super::{STATE_LANE, grouping, with_headers};
use crate::kit::*;

/// A client of one queue, whose leader may change before each operation.
struct Client {
    harness: Harness,
    fails_over: bool,
    epoch: u64,
    published: u64,
    unacked: Vec<PositionRange>,
}

/// Runs a scenario with and without a cache, and with and without leader changes.
fn run(settings: &QueueSettings, scenario: impl Fn(&mut Client)) {
    for (cache_bytes, fails_over) in [(1 << 20, false), (0, false), (1 << 20, true), (0, true)] {
        let mut harness = Harness::with(LeaderConfig { cache_bytes, ..config() }, Directory::with([1]));
        harness.configure(settings.clone());
        harness.attach(1, 1, 1);
        scenario(&mut Client { harness, fails_over, epoch: 1, published: 0, unacked: Vec::new() });
    }
}

impl Client {
    fn step(&mut self) -> &mut Harness {
        self.harness.flush();
        if self.fails_over {
            self.fail_over();
        }
        &mut self.harness
    }

    fn fail_over(&mut self) {
        self.epoch += 1;
        self.harness.fail_over(0, &[1]);
        self.harness.attach_with(1, 1, self.epoch, Vec::new(), vec![held(None, &self.unacked)]);
    }

    /// Returns whether the queue accepted the message.
    fn send(&mut self, message: Message, is_redrive: bool) -> bool {
        self.published += 1;
        let (first_seq, messages) = (
            self.published,
            vec![SessionPublish { queues: vec![Q], message, is_redrive, ..SessionPublish::default() }],
        );
        self.step().frame(1, HomeFrame::Publish { first_seq, messages });
        !self.harness.nacked.contains(&first_seq)
    }

    fn publish(&mut self, body: &str, headers: &[(&str, &str)]) -> bool {
        self.send(with_headers(body, headers), false)
    }

    fn get(&mut self) -> Option<Delivery> {
        let response = self
            .step()
            .request(1, SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() });
        let Some(SessionResponse::Got { delivery, .. }) = response else { panic!("{response:?}") };
        self.unacked.extend(delivery.as_ref().map(|delivery| PositionRange::one(delivery.position)));
        delivery
    }

    fn settle(&mut self, rejected: bool) {
        self.step();
        let ranges = std::mem::take(&mut self.unacked);
        self.harness.frame(
            1,
            HomeFrame::Settle { seq: 1, queue: Q, ranges, rejected, failed: false, deferrable: false },
        );
    }

    fn reject_next(&mut self) -> Message {
        let delivery = self.get().unwrap();
        self.settle(true);
        delivery.message
    }

    fn requeue(&mut self) {
        self.step();
        self.harness.return_deliveries(1, &std::mem::take(&mut self.unacked), false, true);
    }

    fn drain(&mut self) -> Vec<String> {
        let mut bodies = Vec::new();
        while let Some(delivery) = self.get() {
            bodies.push(text(&delivery.message));
            self.settle(false);
        }
        bodies
    }

    fn control(&mut self, control: QueueControl) -> u64 {
        let Harness { leader, now, directory, .. } = self.step();
        leader.control(*now, &*directory, Q, (control, "ops"), 1).unwrap().purged
    }

    fn counts(&mut self) -> Counts {
        let response =
            self.step().request(1, SessionRequest::Info { queue: Q, uses: false, after_deaths: false });
        let Some(SessionResponse::Info(counts)) = response else { panic!("{response:?}") };
        *counts
    }

    fn is_empty(&mut self) -> bool {
        let response = self
            .step()
            .request(1, SessionRequest::CheckDelete { queue: Q, if_unused: false, if_empty: true });
        response.unwrap() != SessionResponse::CheckDelete(DeleteOutcome::NotEmpty)
    }

    fn browse(&mut self) -> Vec<StoredMessage> {
        let mut found = Vec::new();
        for part in self.step().leader.parts(Q) {
            let (messages, _) = self.harness.store.load(part.stored, Position(0), 100, u64::MAX);
            found.extend(
                messages
                    .into_iter()
                    .map(|one| StoredMessage { position: part.position(one.position), ..one }),
            );
        }
        found
    }
}

const IN_A_SECOND: (&str, &str) = (DELIVERY_TIME, "1001000");
const IN_AN_HOUR: (&str, &str) = (DELIVERY_TIME, "4600000");
const KEY: (&str, &str) = (MESSAGE_KEY, "k");
const REPLACE: (&str, &str) = (ON_DUPLICATE, "replace");
const ORDER: (&str, &str) = ("order", "a");

fn keyed() -> QueueSettings {
    QueueSettings { has_message_keys: true, ..QueueSettings::default() }
}

fn retrying() -> QueueSettings {
    let retry = DelayedRetry {
        scope: RetryScope::All,
        min_ms: 500,
        max_ms: 500,
        multiplier_permille: None,
        jitter_permille: 0,
    };
    QueueSettings { delayed_retry: Some(retry), ..keyed() }
}

fn holding(header: &str, concurrency: u32) -> QueueSettings {
    QueueSettings {
        grouping: Some(grouping(header, GroupLimits { concurrency, ..GroupLimits::default() }, true)),
        ..QueueSettings::default()
    }
}

#[test]
fn scheduled_messages_fill_a_queue_until_they_are_purged() {
    for (max_length, max_length_bytes) in [(Some(2), None), (None, Some(2))] {
        run(
            &QueueSettings { max_length, max_length_bytes, overflow: Overflow::RejectPublish, ..keyed() },
            |client| {
                assert!(client.publish("a", &[IN_AN_HOUR]) && client.publish("b", &[IN_A_SECOND, KEY]));
                assert!(
                    !client.publish("c", &[IN_A_SECOND]) && !client.publish("d", &[]) && !client.is_empty()
                );
                assert!(client.publish("e", &[IN_A_SECOND, KEY, REPLACE]));
                assert_eq!(client.control(QueueControl::PurgeScheduled), 2);
                assert_eq!(client.step().store.bytes(), 0);
                assert!(client.publish("f", &[IN_A_SECOND]) && client.publish("g", &[IN_AN_HOUR]));
                client.step().wait(3_600_000);
                assert_eq!(client.drain(), ["f", "g"]);
                let later = [(DELIVERY_TIME, "8200000")];
                assert!(client.publish("h", &later) && client.publish("i", &later));
                assert_eq!(client.control(QueueControl::PurgeScheduled), 2);
                assert!(client.is_empty());
            },
        );
    }
}

#[test]
fn a_delayed_message_is_either_moved_or_keeps_its_due_time() {
    for is_moved in [false, true] {
        run(&retrying(), |client| {
            client.publish("retry", &[]);
            client.publish("scheduled", &[IN_A_SECOND]);
            client.get();
            client.requeue();
            assert_eq!((client.counts().delayed, client.counts().detail.retrying), (2, 1));
            let messages = client.browse();
            let Harness { leader, now, .. } = &mut client.harness;
            assert_eq!(leader.withdraw(*now, Q, messages.clone()), []);
            let positions = leader.withdraw_delayed(*now, Q, messages);
            assert_eq!(positions.len(), 2);
            if is_moved {
                leader.remove(Q, &positions, &moved(), 1);
            } else {
                leader.restore(Q, &positions);
            }
            for body in ["retry", "scheduled"] {
                assert!(client.drain().is_empty());
                client.step().wait(500);
                assert_eq!(client.drain(), Vec::from_iter((!is_moved).then_some(body)));
            }
            assert!(client.is_empty() && client.browse().is_empty());
        });
    }
}

#[test]
fn a_released_message_loses_its_delivery_time() {
    run(&keyed(), |client| {
        client.publish("a", &[IN_AN_HOUR]);
        let stored = client.browse().remove(0);
        let Harness { leader, now, .. } = &mut client.harness;
        assert_eq!(
            leader.act_on_scheduled(*now, Q, stored, (ScheduledAction::DeliverNow, "ops"), 1),
            Ok(true)
        );
        assert_eq!(delivery_time(&client.get().unwrap().message), None);
    });
}

#[test]
fn a_message_keeps_the_ttl_that_its_queue_had_when_it_arrived() {
    run(&QueueSettings::default(), |client| {
        for (body, message_ttl_ms) in
            [("before", Some(100)), ("short", Some(900)), ("long", None), ("after", Some(1))]
        {
            client.publish(body, &[]);
            client.step().configure(QueueSettings { message_ttl_ms, ..QueueSettings::default() });
        }
        client.step().wait(500);
        assert_eq!(client.drain(), ["before", "long", "after"]);
        let (entries, _) = client.harness.store.load(STATE_LANE, Position(0), 100, u64::MAX);
        assert!(
            !entries.iter().any(|entry| entry.message.body.starts_with(b"l")),
            "an earlier TTL is still stored"
        );
    });
}

#[test]
fn returned_dead_letters_go_first_even_if_they_fail_again() {
    run(&holding("order", 2), |client| {
        assert!(["create", "pay", "ship"].iter().all(|body| client.publish(body, &[ORDER])));
        let failed = [client.get().unwrap().message, client.reject_next()];
        client.step().configure(holding("order", 1));
        assert!(failed.into_iter().all(|message| client.send(message, true)));
        client.control(QueueControl::ResumeGroup("a".into()));
        let failed = client.reject_next();
        client.send(failed, true);
        assert!(client.drain().is_empty());
        client.control(QueueControl::ResumeGroup("a".into()));
        assert_eq!(client.drain(), ["create", "pay", "ship"]);
    });
}

#[test]
fn a_hold_outlasts_the_policy_that_grouped_the_queue() {
    for displacing in [QueueSettings::default(), holding("other", 1)] {
        run(&holding("order", 1), |client| {
            assert!(["create", "pay", "ship"].iter().all(|body| client.publish(body, &[ORDER])));
            let failed = client.reject_next();
            client.step().configure(displacing.clone());
            client.publish("unrelated", &[("order", "b")]);
            assert_eq!(client.drain(), ["unrelated"]);
            assert_eq!((client.counts().detail.held_groups, client.counts().detail.held), (1, 2));
            client.send(failed, true);
            client.control(QueueControl::ResumeGroup("a".into()));
            // The old grouping would allow only one unacknowledged message.
            assert_eq!([(); 3].map(|()| text(&client.get().unwrap().message)), ["create", "pay", "ship"]);
        });
    }
}

#[test]
fn a_replaced_message_is_never_delivered_after_its_replacement() {
    for (settings, is_overtaken, expected) in
        [(retrying(), false, &["new"][..]), (keyed(), false, &["old", "new"]), (keyed(), true, &["new"])]
    {
        run(&settings, |client| {
            client.publish("old", &[KEY]);
            client.get();
            client.publish("new", &[KEY, REPLACE]);
            let mut bodies = Vec::new();
            if is_overtaken {
                bodies.push(text(&client.get().unwrap().message));
                client.harness.settle(1, &client.unacked.split_off(1));
            }
            client.requeue();
            client.step().wait(500);
            bodies.extend(client.drain());
            assert_eq!(bodies, expected);
            assert_eq!(client.harness.store.bytes(), 0);
        });
    }
}
