//! Both ends of a session under faults, in virtual time: streams break at any point, leaders fail
//! with some of their proposals committed, and home nodes crash and restart.
//!
//! A message is identified by (home, number). `World` tracks each one from its publish to its last
//! ack.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "test code"
)]

mod action;
mod credit;
mod early;
mod faults;
mod mqtt;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use proptest::prelude::*;
use warren_proto::session::{Delivery, SessionRequest, SessionResponse, SubscribeOutcome};
use warren_proto::shard::{AppliedRecord, Record};
use warren_queue::{
    HomeConfig, HomeOutput, HomeSession, HostLeader, LeaderConfig, MemoryStore, Output, SessionKey,
};
use warren_types::{
    AckMode, ChannelNumber, ConnectionId, NodeId, Overflow, Position, PositionRange, PublishToken, QueueId,
    QueueSettings, RequestId, SessionId, SessionPublish, SubscriptionId, UnixMillis,
};

use self::action::{Action, action};
use crate::kit::{Directory, config, consumer, message, text};

const HOMES: usize = 3;
const QUEUES: u64 = 2;
const GRACE_MS: u64 = 3000;

struct Link {
    key: SessionKey,
    up: VecDeque<Bytes>,
    down: VecDeque<Bytes>,
    /// Whether the leader has processed the `Attach`.
    attached: bool,
}

struct HomeConsumer {
    queue: QueueId,
    prefetch: u32,
    auto_ack: bool,
    credit: Option<credit::ClientCredit>,
}

struct Home {
    session: HomeSession,
    node: u64,
    incarnation: u64,
    epoch: u64,
    link: Option<Link>,
    /// The latest time at which the leader could have known that the home node was alive.
    last_seen_at: UnixMillis,
    /// Whether the home node was disconnected long enough for its deliveries to be requeued.
    stale: bool,
    consumers: BTreeMap<SubscriptionId, HomeConsumer>,
    /// Deliveries that the home node's clients hold, in order.
    held: Vec<(QueueId, Position, Option<SubscriptionId>, String)>,
    /// Every message delivered to the home node since it started.
    touched: BTreeSet<String>,
    gets: BTreeMap<RequestId, QueueId>,
}

struct World {
    config: LeaderConfig,
    directory: Directory,
    now: UnixMillis,
    store: MemoryStore,
    leader: HostLeader,
    in_flight: VecDeque<Record>,
    applied: VecDeque<AppliedRecord>,
    loads: VecDeque<Output>,
    homes: Vec<Home>,
    next: u64,
    /// The queue of each message.
    published: BTreeMap<String, QueueId>,
    confirmed: BTreeSet<String>,
    /// Messages that were nacked because the queue refused them.
    refused: BTreeSet<String>,
    tokens: BTreeMap<u64, String>,
    seen: BTreeSet<String>,
    acked: BTreeSet<String>,
    /// The message that was delivered under each position.
    positions: BTreeMap<(QueueId, Position), String>,
    /// The last message of each publisher that each consumer has received without the flag.
    newest: BTreeMap<(SubscriptionId, String), String>,
    /// The number of deliveries that preceded their commit, and of those that a later leader has moved.
    early: usize,
    moved: usize,
    /// Messages that may have been redelivered while a client still held them.
    maybe_duplicated: BTreeSet<String>,
    /// If the queues are MQTT sessions, the positions that each consumer has received.
    mqtt_received: Option<BTreeMap<SubscriptionId, BTreeSet<Position>>>,
}

impl World {
    fn new() -> Self {
        let config = LeaderConfig {
            consumer_window_messages: 3,
            cache_bytes: 40,
            reserve_ahead: 2,
            proposals_in_flight: 3,
            record_messages: 3,
            publish_delay_ms: 50,
            ..config()
        };
        let now = UnixMillis(1_000_000);
        let store = MemoryStore::new();
        let leader = HostLeader::open(config.clone(), store.opening_state(), &[], now);
        let homes = (0..HOMES as u64).map(|node| Home::new(node + 1, 1, now)).collect();
        Self {
            config,
            directory: directory_with_a_refusing_queue(),
            now,
            store,
            leader,
            in_flight: VecDeque::new(),
            applied: VecDeque::new(),
            loads: VecDeque::new(),
            homes,
            next: 1,
            published: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            refused: BTreeSet::new(),
            tokens: BTreeMap::new(),
            seen: BTreeSet::new(),
            acked: BTreeSet::new(),
            positions: BTreeMap::new(),
            newest: BTreeMap::new(),
            early: 0,
            moved: 0,
            maybe_duplicated: BTreeSet::new(),
            mqtt_received: None,
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Publish { home, queue, count } => {
                for _ in 0..count {
                    self.publish(home, QueueId(queue));
                }
                self.home_flush(home);
            }
            Action::Subscribe { home, queue, prefetch, auto_ack } => {
                self.subscribe(home, QueueId(queue), prefetch, auto_ack);
            }
            Action::Grant { home, queue, more, drain } => self.grant(home, QueueId(queue), more, drain),
            Action::Unsubscribe { home } => {
                let first = self.homes[home].consumers.keys().next().copied();
                if let Some(subscription) = first {
                    let mut outputs = Vec::new();
                    self.homes[home].consumers.remove(&subscription);
                    self.homes[home].session.unsubscribe(subscription, &mut outputs);
                    self.home_outputs(home, outputs);
                }
            }
            Action::Ack { home, skip, count } => self.ack(home, skip.into(), count.into()),
            Action::Requeue { home, skip, count } => self.requeue(home, skip.into(), count.into()),
            Action::Get { home, queue } => {
                let request = RequestId(self.number());
                let queue = QueueId(queue);
                self.homes[home].gets.insert(request, queue);
                let mut outputs = Vec::new();
                let kind = SessionRequest::Get { queue, ack_mode: AckMode::Manual, user: "app".into() };
                self.homes[home].session.send_request(request, kind, &mut outputs);
                self.home_outputs(home, outputs);
            }
            Action::Up { home, frames } => self.up(home, frames.into()),
            Action::Down { home, frames } => self.down(home, frames.into()),
            Action::Commit { records } => self.commit(records.into()),
            Action::Feed { records } => self.feed(records.into()),
            Action::Load => self.load(),
            Action::Cut { home, notified } => self.disconnect(home, notified),
            Action::Connect { home } => self.connect(home),
            Action::KillLeader { commit } => self.kill_leader(commit.into()),
            Action::KillHome { home, notified } => self.kill_home(home, notified),
            Action::Wait { ms } => self.wait(ms),
            Action::Exchange { home } => {
                self.connect(home);
                for _ in 0..2 {
                    self.up(home, 1000);
                    self.down(home, 1000);
                }
            }
        }
    }

    fn publish(&mut self, home: usize, queue: QueueId) {
        let number = self.number();
        let body = format!("{home}.{}:{number:06}", self.homes[home].incarnation);
        let token =
            PublishToken { connection: ConnectionId(1), channel: ChannelNumber(1), opening: 1, number };
        self.tokens.insert(number, body.clone());
        self.published.insert(body.clone(), queue);
        let publish =
            SessionPublish { queues: vec![queue], message: message(&body), ..SessionPublish::default() };
        self.homes[home].session.publish(token, publish);
    }

    fn subscribe(&mut self, home: usize, queue: QueueId, prefetch: u32, auto_ack: bool) {
        let mut subscribe = consumer(self.number(), prefetch);
        subscribe.queue = queue;
        subscribe.exclusive = self.mqtt_received.is_some();
        let known = HomeConsumer { queue, prefetch, auto_ack, credit: None };
        self.homes[home].consumers.insert(subscribe.subscription, known);
        let mut outputs = Vec::new();
        self.homes[home].session.subscribe(subscribe, &mut outputs);
        self.home_outputs(home, outputs);
    }

    fn ack(&mut self, home: usize, skip: usize, count: usize) {
        let node = &mut self.homes[home];
        let end = (skip + count).min(node.held.len());
        for (queue, position, _, body) in node.held.drain(skip.min(end)..end) {
            node.session.settle(queue, [position], false);
            self.acked.insert(body);
        }
        self.home_flush(home);
    }

    fn requeue(&mut self, home: usize, skip: usize, count: usize) {
        let node = &mut self.homes[home];
        let end = (skip + count).min(node.held.len());
        for (queue, position, _, _) in node.held.drain(skip.min(end)..end) {
            node.session.return_deliveries(
                queue,
                &[PositionRange::one(position)],
                warren_types::request::ReturnReason::Failed,
            );
        }
        self.home_flush(home);
    }

    fn home_flush(&mut self, home: usize) {
        let mut outputs = Vec::new();
        self.homes[home].session.flush(&mut outputs);
        self.home_outputs(home, outputs);
    }

    fn home_outputs(&mut self, home: usize, outputs: Vec<HomeOutput>) {
        for output in outputs {
            match output {
                HomeOutput::Send(frame) => {
                    if let Some(link) = &mut self.homes[home].link {
                        link.up.push_back(frame.encode(&Default::default()));
                    }
                }
                HomeOutput::Confirmed(tokens) => {
                    for token in tokens {
                        assert!(self.confirmed.insert(self.tokens[&token.number].clone()), "confirmed twice");
                    }
                }
                HomeOutput::Rejected(tokens) => {
                    for token in tokens {
                        let body = &self.tokens[&token.number];
                        assert_eq!(
                            self.published[body],
                            QueueId(QUEUES),
                            "{body} goes to a queue without a limit"
                        );
                        assert!(self.refused.insert(body.clone()), "{body} refused twice");
                    }
                }
                HomeOutput::QueueGone(publishes) => panic!("no queue is deleted here: {publishes:?}"),
                HomeOutput::Deliver { subscription, queue, deliveries } => {
                    self.on_deliver(home, subscription, queue, deliveries);
                }
                HomeOutput::Drained { subscription, limit } => self.on_drained(home, subscription, limit),
                HomeOutput::Subscribed { subscription, outcome: SubscribeOutcome::ExclusiveUse }
                | HomeOutput::Cancelled { subscription }
                    if self.mqtt_received.is_some() =>
                {
                    self.homes[home].consumers.remove(&subscription);
                }
                HomeOutput::Subscribed { .. } => {}
                HomeOutput::Cancelled { subscription } => panic!("no queue was deleted: {subscription}"),
                HomeOutput::Response { request, response } => {
                    let queue = self.homes[home].gets.remove(&request).expect("answered once");
                    match response {
                        SessionResponse::Got { delivery: Some(delivery), .. } => {
                            self.deliver(home, queue, None, delivery);
                        }
                        SessionResponse::Got { delivery: None, .. } => {}
                        other => panic!("{other:?}"),
                    }
                }
                HomeOutput::NotLeader => self.homes[home].link = None,
                // Only in-memory queues are throttled.
                HomeOutput::Pace { .. } | HomeOutput::Activity { .. } => {}
            }
        }
    }

    fn on_deliver(
        &mut self,
        home: usize,
        subscription: SubscriptionId,
        queue: QueueId,
        deliveries: Vec<Delivery>,
    ) {
        let (prefetch, auto_ack) = {
            let consumer = &self.homes[home].consumers[&subscription];
            assert_eq!(consumer.queue, queue);
            (consumer.prefetch, consumer.auto_ack)
        };
        self.use_credit(home, subscription, deliveries.len());
        for delivery in deliveries {
            let (position, size) = (delivery.position, delivery.message.size() as u64);
            let body = self.deliver(home, queue, Some(subscription), delivery);
            self.check_mqtt_order(subscription, position, &body);
            let node = &mut self.homes[home];
            node.session.credit(subscription, 1, size);
            if auto_ack {
                node.held.pop();
                node.session.settle(queue, [position], false);
                self.acked.insert(body);
            }
        }
        let holds = self.homes[home].held.iter().filter(|(.., of, _)| *of == Some(subscription)).count();
        if prefetch > 0 && !self.homes[home].stale {
            assert!(holds <= prefetch as usize, "{holds} held with a prefetch of {prefetch}");
        }
        self.home_flush(home);
    }

    fn deliver(
        &mut self,
        home: usize,
        queue: QueueId,
        subscription: Option<SubscriptionId>,
        delivery: Delivery,
    ) -> String {
        let body = text(&delivery.message);
        assert_eq!(self.published.get(&body), Some(&queue));
        let known = self.positions.entry((queue, delivery.position)).or_insert_with(|| body.clone());
        assert_eq!(*known, body, "position {} was reused", delivery.position);
        if let Some(subscription) = subscription.filter(|_| !delivery.redelivered) {
            let before =
                self.newest.insert((subscription, body.split_once(':').unwrap().0.to_owned()), body.clone());
            assert!(before.is_none_or(|before| before < body), "{body} is out of order");
        }
        if !self.seen.insert(body.clone()) {
            assert!(delivery.redelivered, "{body} was redelivered without the flag");
        }
        if !self.maybe_duplicated.contains(&body) {
            assert!(!self.acked.contains(&body), "{body} was delivered after its acknowledgement");
            let holder = self.homes.iter().position(|home| home.held.iter().any(|held| held.3 == body));
            assert_eq!(holder, None, "{body} is held by a client and was delivered to home {home}");
        }
        let node = &mut self.homes[home];
        node.touched.insert(body.clone());
        node.held.push((queue, delivery.position, subscription, body.clone()));
        body
    }
}

impl Home {
    fn new(node: u64, incarnation: u64, now: UnixMillis) -> Self {
        let session = SessionId(node + 1000 * incarnation);
        let config = HomeConfig { batch_messages: 2, ..HomeConfig::new(session, NodeId(node), incarnation) };
        Self {
            session: HomeSession::new(config),
            node,
            incarnation,
            epoch: 0,
            link: None,
            last_seen_at: now,
            stale: false,
            consumers: BTreeMap::new(),
            held: Vec::new(),
            touched: BTreeSet::new(),
            gets: BTreeMap::new(),
        }
    }
}

/// A directory whose first queue delivers early, and whose last one refuses messages over its length limit.
fn directory_with_a_refusing_queue() -> Directory {
    let mut directory = Directory::with(1..=QUEUES);
    directory.settings.insert(
        QueueId(1),
        QueueSettings { supports_early_delivery: true, ..QueueSettings::default() }.into(),
    );
    let settings =
        QueueSettings { max_length: Some(2), overflow: Overflow::RejectPublish, ..QueueSettings::default() };
    directory.settings.insert(QueueId(QUEUES), settings.into());
    directory
}

/// Checks that each publisher's messages are stored in the order in which they were published, each once.
fn check_store(world: &World) {
    for queue in 1..=QUEUES {
        let (messages, _) = world.store.load(QueueId(queue), Position(0), u32::MAX, u64::MAX);
        let mut last: BTreeMap<String, String> = BTreeMap::new();
        for stored in messages {
            let body = text(&stored.message);
            let (publisher, _) = body.split_once(':').unwrap();
            let before = last.insert(publisher.to_owned(), body.clone());
            assert!(before.is_none_or(|before| before < body), "{body} is out of order or twice");
        }
    }
}

fn run(mut world: World, actions: Vec<Action>) -> World {
    for action in actions {
        world.act(action);
        check_store(&world);
    }
    world.heal();
    check_store(&world);
    for home in &world.homes {
        assert_eq!(home.session.unconfirmed_count(), 0, "a publish was never confirmed");
        assert_eq!(home.session.unsettled_count(), 0, "a settle was never recorded");
        assert!(home.gets.is_empty(), "a get was never answered");
    }
    world.check_drains_completed();
    // A consumer without a prefetch must get every message that is left.
    for queue in 1..=QUEUES {
        world.subscribe(0, QueueId(queue), 0, true);
    }
    for home in 0..HOMES {
        world.ack(home, 0, usize::MAX / 2);
        for consumer in world.homes[home].consumers.values_mut() {
            consumer.auto_ack = true;
        }
    }
    world.heal();
    for queue in 1..=QUEUES {
        let left = world.store.live(QueueId(queue));
        assert!(
            left.is_empty(),
            "queue {queue} stalls at {left:?}: {:?}",
            world.leader.counts(QueueId(queue))
        );
    }
    let both: Vec<_> = world.refused.intersection(&world.seen).collect();
    assert!(both.is_empty(), "refused and delivered: {both:?}");
    let lost: Vec<_> = world.confirmed.difference(&world.seen).collect();
    assert!(lost.is_empty(), "confirmed and never delivered: {lost:?}");
    for home in &world.homes {
        assert_eq!(home.session.held_count(), 0);
    }
    world
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, max_shrink_iters: 4000, ..ProptestConfig::default() })]

    #[test]
    fn confirmed_messages_are_never_lost_and_duplicates_are_flagged(
        actions in prop::collection::vec(action(), 0..120)
    ) {
        run(World::new(), actions);
    }
}
