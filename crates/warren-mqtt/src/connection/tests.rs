//! Tests the state machine against an in-memory broker that outlives its connections.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use warren_message::PublishId;
use warren_types::{DeliveryRef, Message, Position, QueueHost, QueueId, ShardId, ShortStr, SubscriptionId};

use super::*;
use crate::stored::session_log::SessionLog;
use crate::topic::Sparkplug;
use crate::{Outbound, Qos, Sender};

const CONNECT_CLEAN: &[u8] = b"\x10\x13\0\x04MQTT\x04\x06\0\0\0\x01c\0\x01w\0\x01x";
const CONNECT_PERSISTENT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x00\0\0\0\x01c";

/// The broker state that persists across connections.
#[derive(Default)]
struct Broker {
    session: StoredSession,
    connections: u64,
    routed: Vec<Bytes>,
    retained: Vec<Bytes>,
    will: Option<Option<u32>>,
    /// The messages in the session's queue, by position.
    queue: BTreeMap<u64, Message>,
    /// The publish IDs of `routed`. Like a queue, the broker drops a message whose ID it has seen.
    publish_ids: Vec<PublishId>,
    log_writes: usize,
    log_failure: Option<Failure>,
    refuses_publishes: bool,
    is_retained_store_full: bool,
}

struct World {
    machine: Connection,
    broker: Broker,
    input: BytesMut,
    out: BytesMut,
    is_finished: bool,
    /// The number of actions after which the node crashes.
    actions_until_crash: usize,
}

impl World {
    fn connect(mut broker: Broker, connect: &[u8]) -> Self {
        broker.connections += 1;
        let settings = Settings {
            exchange: ShortStr::try_from("amq.topic").unwrap(),
            sparkplug: Sparkplug::Off,
            session_expiry_max_s: Some(60),
            prefetch: 10,
            quorum_queues: false,
            connect_max_bytes: 1024,
            packet_max_bytes: 1024,
            topic_alias_max: 0,
            subscriptions_max: 2,
            disconnects_unauthorized: true,
            login_timeout: Duration::from_secs(10),
        };
        let (machine, input, out) =
            (Connection::new(Arc::new(settings), broker.connections), BytesMut::new(), BytesMut::new());
        let mut world =
            Self { machine, broker, input, out, is_finished: false, actions_until_crash: usize::MAX };
        world.input.extend_from_slice(connect);
        world.run();
        assert_eq!(world.out.split_to(4)[3], 0, "the client is accepted");
        world
    }

    /// Sends bytes, and returns what the client reads.
    fn send(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.input.extend_from_slice(bytes);
        self.run();
        self.out.split().to_vec()
    }

    /// Lets the next deadline pass, and returns what the client reads.
    fn wait(&mut self) -> Vec<u8> {
        let now = Now { elapsed: self.machine.deadline().unwrap(), ..Now::default() };
        self.machine.handle_timeout(now, &mut self.out);
        self.send(b"")
    }

    fn run(&mut self) {
        while self.actions_until_crash > 0
            && let Some(action) = self.machine.poll(Now::default(), &mut self.input, &mut self.out, true)
        {
            self.actions_until_crash -= 1;
            if let Some(event) = self.execute(action).filter(|_| self.actions_until_crash > 0) {
                self.machine.handle_event(Now::default(), event, &mut self.out);
            }
        }
    }

    fn execute(&mut self, action: Action) -> Option<Event> {
        let broker = &mut self.broker;
        let authorized =
            if broker.refuses_publishes { Err(Failure::new(Reason::NotAuthorized, "")) } else { Ok(()) };
        Some(match action {
            Action::Login(_) => Event::LoggedIn(Ok("c".into())),
            Action::Request(tag, request) => Event::Response(tag, Ok(broker.respond(request))),
            Action::Authorize(_) => Event::Authorized(authorized),
            Action::Publish(number, message) => {
                let id = PublishId::of(&message);
                if id.is_none_or(|id| !broker.publish_ids.contains(&id)) {
                    broker.publish_ids.extend(id);
                    broker.routed.push(message.body);
                }
                Event::Published(number, Outcome::Stored)
            }
            Action::Retain(messages) if broker.is_retained_store_full => {
                let full = || Err(Failure::new(Reason::QuotaExceeded, ""));
                Event::Retained(
                    messages.iter().map(|one| if one.body.is_empty() { Ok(()) } else { full() }).collect(),
                )
            }
            Action::Retain(messages) => {
                assert!(
                    messages.iter().all(|message| !broker.routed.contains(&message.body)),
                    "stored first"
                );
                broker.retained.extend(messages.iter().map(|message| message.body.clone()));
                Event::Retained(vec![authorized; messages.len()])
            }
            Action::WriteLog { .. } if broker.log_failure.is_some() => {
                Event::Logged(Err(broker.log_failure.clone()?))
            }
            Action::WriteLog { write, expires_ms } => {
                broker.log_writes += 1;
                broker.session.queues[2] = Some(StoredQueue { expires_ms, bindings: Vec::new() });
                broker.session.log.retain(|_| !write.replaces);
                broker.session.log.extend(write.records);
                Event::Logged(Ok(()))
            }
            Action::SettleDurably(id, delivery) => {
                broker.queue.remove(&delivery.position.0);
                Event::Settled(id, delivery)
            }
            other => {
                self.is_finished |= matches!(other, Action::Finish);
                return None;
            }
        })
    }

    fn deliver(&mut self, position: u64, message: Message, redelivered: bool) -> Vec<u8> {
        let (host, subscription) = (QueueHost::Shard(ShardId(1)), Some(SubscriptionId(1)));
        let source = DeliveryRef { host, queue: QueueId(1), position: Position(position), subscription };
        let event = Event::Delivered(Delivery { source, redelivered, message });
        self.machine.handle_event(Now::default(), event, &mut self.out);
        self.send(b"")
    }
}

impl Broker {
    fn respond(&mut self, request: Request) -> Response {
        match request {
            Request::OpenSession { .. } => return Response::Session(Box::new(self.session.clone())),
            Request::Authorize(bindings) => return Response::Authorized(vec![Ok(()); bindings.len()]),
            Request::Consume(_) => return Response::Consumer(SubscriptionId(1)),
            Request::Rebind(add, _) => {
                let queue = self.session.queues[1].get_or_insert_default();
                queue.bindings.extend(add.into_iter().map(|(binding, _)| binding));
            }
            Request::EndWill(delay_s) => self.will = Some(delay_s),
            _ => {}
        }
        Response::Done
    }
}

fn message(topic: &str, qos: Qos, payload: &[u8]) -> Message {
    let (topic, payload) = (topic.into(), Bytes::copy_from_slice(payload));
    let sender = Sender::new(None, ShortStr::try_from("amq.topic").unwrap(), Sparkplug::Off);
    let outbound = Outbound { topic: &topic, qos, retain: false, properties: None, payload: &payload };
    sender.message(outbound, Now::default().wall).unwrap()
}

fn subscribe(filter: &str, qos: u8) -> Vec<u8> {
    let length = u8::try_from(filter.len()).unwrap();
    [&[0x82, 5 + length, 0, 1, 0, length], filter.as_bytes(), &[qos]].concat()
}

#[test]
fn packets_before_the_end_of_input_are_processed() {
    for (last, will) in [(&b"\xe0\0"[..], None), (b"", Some(0))] {
        let mut world = World::connect(Broker::default(), CONNECT_CLEAN);
        world.machine.handle_end_of_input();
        world.send(&[&subscribe("a", 0)[..], b"\x31\x04\0\x01t1", b"\x30\x04\0\x01t2", last].concat());
        assert_eq!(world.broker.routed, ["1", "2"], "the retained message is not overtaken");
        assert_eq!(
            (world.broker.retained.len(), world.broker.will, world.is_finished),
            (1, Some(will), true)
        );
    }
}

#[test]
fn a_qos_2_message_that_is_not_stored_gets_no_pubrec() {
    let full = Broker { log_failure: Some(Failure::new(Reason::QuotaExceeded, "")), ..Broker::default() };
    for broker in [full, Broker { refuses_publishes: true, ..Broker::default() }] {
        let mut world = World::connect(broker, CONNECT_PERSISTENT);
        assert_eq!(world.send(b"\x34\x06\0\x01t\0\x07x"), b"");
        assert!(world.is_finished && world.broker.session.log.is_empty());
    }
}

#[test]
fn a_retained_message_is_acknowledged_only_once_the_store_has_space() {
    for (connect, publish, before, after) in [
        (CONNECT_CLEAN, &b"\x33\x06\0\x01t\0\x07x"[..], &b""[..], b"\x40\x02\0\x07"),
        (CONNECT_CLEAN, b"\x35\x06\0\x01t\0\x07x", b"", b"\x50\x02\0\x07"),
        (CONNECT_PERSISTENT, b"\x35\x06\0\x01t\0\x07x\x62\x02\0\x07", b"\x50\x02\0\x07", b"\x70\x02\0\x07"),
    ] {
        let mut world = World::connect(Broker { is_retained_store_full: true, ..Broker::default() }, connect);
        assert_eq!(world.send(publish), before);
        assert_eq!(world.wait(), b"");
        assert_eq!(world.send(b"\x32\x06\0\x01u\0\x08y"), b"\x40\x02\0\x08", "other messages pass");
        world.broker.is_retained_store_full = false;
        assert_eq!(world.wait(), after);
        assert_eq!(world.broker.retained, ["x"]);
        assert_eq!(world.broker.routed, ["y", "x"]);
    }
}

#[test]
fn a_refused_retained_value_is_routed_before_the_value_that_replaces_it() {
    let mut world =
        World::connect(Broker { is_retained_store_full: true, ..Broker::default() }, CONNECT_CLEAN);
    assert_eq!(world.send(b"\x33\x06\0\x01t\0\x01x\x33\x06\0\x01u\0\x02y"), b"");
    assert_eq!(world.send(b"\x33\x05\0\x01t\0\x03"), b"\x40\x02\0\x01\x40\x02\0\x03");
    assert_eq!(world.broker.routed, ["x", ""]);
    assert_eq!(
        (world.send(b"\xe0\0"), world.is_finished),
        (Vec::new(), true),
        "the other does not delay the close"
    );
}

fn upgraded_broker(allows_early_pubcomp: bool) -> Broker {
    Broker {
        session: StoredSession { allows_early_pubcomp, ..StoredSession::default() },
        ..Broker::default()
    }
}

#[test]
fn a_qos_2_publish_waits_for_one_log_write_once_all_nodes_are_upgraded() {
    for (is_upgraded, writes) in [(true, 10), (false, 20)] {
        let mut world = World::connect(upgraded_broker(is_upgraded), CONNECT_PERSISTENT);
        for _ in 0..10 {
            assert_eq!(world.send(b"\x34\x06\0\x01t\0\x07x"), b"\x50\x02\0\x07");
            assert_eq!(world.send(b"\x62\x02\0\x07"), b"\x70\x02\0\x07");
        }
        assert_eq!((world.broker.routed.len(), world.broker.log_writes), (10, writes));
    }
}

#[test]
fn a_crash_leaves_a_bounded_amount_of_completed_messages_in_the_log() {
    let mut world = World::connect(upgraded_broker(true), CONNECT_PERSISTENT);
    for id in 1..=255 {
        world.send(&[&b"\x34\xed\x07\0\x01t\0"[..], &[id], &[0; 1000]].concat());
    }
    for id in 1..=255 {
        assert_eq!(world.send(&[0x62, 2, 0, id]), [0x70, 2, 0, id]);
    }
    let log = SessionLog::restore(&world.broker.session.log, Default::default());
    assert!(log.received_bytes_except(0) <= 128 << 10);
}

#[test]
fn log_compaction_preserves_incomplete_handshake() {
    let mut world = World::connect(Broker::default(), CONNECT_PERSISTENT);
    world.send(b"\x34\x06\0\x01t\0\x09x");
    for _ in 0..1500 {
        assert_eq!(world.send(b"\x34\x06\0\x01t\0\x07y\x62\x02\0\x07"), b"\x50\x02\0\x07\x70\x02\0\x07");
    }
    assert!(world.broker.session.log.len() < 1100);
    let mut world = World::connect(Broker { routed: Vec::new(), ..world.broker }, CONNECT_PERSISTENT);
    assert_eq!(world.send(b"\x62\x02\0\x07\x62\x02\0\x09"), b"\x70\x02\0\x07\x70\x02\0\x09");
    assert_eq!(world.broker.routed, ["x"]);
}

#[test]
fn deliveries_are_matched_by_the_rules_of_mqtt() {
    for (filter, topic, is_delivered) in [
        ("a/b", "a.b", false),
        ("a.b", "a/b", false),
        ("a/*", "a/b", false),
        ("#", "$x", false),
        ("a/+", "a/b.c", true),
    ] {
        let mut world = World::connect(Broker::default(), CONNECT_CLEAN);
        world.send(&subscribe(filter, 1));
        let sent = world.deliver(1, message(topic, Qos::AtLeastOnce, b"x"), false);
        assert_eq!(!sent.is_empty(), is_delivered, "{filter} {topic}");
    }
}

#[test]
fn subscriptions_above_the_limit_are_refused() {
    let mut world = World::connect(Broker::default(), CONNECT_CLEAN);
    let codes = ["a", "b", "c", "a"].map(|filter| world.send(&subscribe(filter, 1))[4]);
    assert_eq!(codes, [1, 1, 0x80, 1]);
}

#[test]
fn shutdown_acks_accepted_publishes_and_drops_new_ones() {
    let mut world = World::connect(Broker::default(), CONNECT_CLEAN);
    world.input.extend_from_slice(b"\x32\x06\0\x01t\0\x01x");
    let publish = world.machine.poll(Now::default(), &mut world.input, &mut world.out, true).unwrap();
    let shutdown = Event::Shutdown(Failure::new(Reason::ServerShuttingDown, ""));
    world.machine.handle_event(Now::default(), shutdown, &mut world.out);
    assert_eq!((world.send(b"\x32\x06\0\x01t\0\x02y"), world.is_finished), (Vec::new(), false));
    let confirm = world.execute(publish).unwrap();
    world.machine.handle_event(Now::default(), confirm, &mut world.out);
    assert_eq!((world.send(b""), world.is_finished), (b"\x40\x02\0\x01".to_vec(), true));
    assert_eq!(world.broker.routed, ["x"]);
}

#[test]
fn only_a_client_with_no_reason_to_read_is_losing_publishes_at_a_shutdown() {
    let (qos_0, qos_1) = (b"\x30\x04\0\x01tx".to_vec(), b"\x32\x06\0\x01t\0\x01x".to_vec());
    for (connect, packet, is_losing) in [
        (CONNECT_CLEAN, &qos_0, true),
        (CONNECT_CLEAN, &qos_1, false),
        (CONNECT_CLEAN, &subscribe("t", 0), false),
        (CONNECT_PERSISTENT, &qos_0, false),
    ] {
        let mut world = World::connect(Broker::default(), connect);
        world.send(packet);
        assert!(!world.machine.is_losing_publishes());
        let shutdown = Event::Shutdown(Failure::new(Reason::ServerShuttingDown, ""));
        world.machine.handle_event(Now::default(), shutdown, &mut world.out);
        world.run();
        assert_eq!(world.machine.is_losing_publishes(), is_losing, "{packet:02x?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    /// Like Paho, the client passes a message to the application on PUBREL. Each node crashes after a random
    /// number of actions.
    #[test]
    fn qos_2_delivery_is_exactly_once_across_crashes(lives in prop::collection::vec(0..12_usize, 0..6)) {
        let mut world = World::connect(Broker::default(), CONNECT_PERSISTENT);
        world.send(&subscribe("t", 2));
        let mut broker = world.broker;
        broker.queue = (1..=3).map(|number| (u64::from(number), message("t", Qos::ExactlyOnce, &[number]))).collect();
        let (mut held, mut passed_on) = (BTreeMap::new(), Vec::new());
        for actions_until_crash in lives.into_iter().chain([usize::MAX]) {
            let mut world = World::connect(broker, CONNECT_PERSISTENT);
            world.actions_until_crash = actions_until_crash;
            let mut unread = world.send(b"");
            for (position, message) in world.broker.queue.clone() {
                unread.extend(world.deliver(position, message, true));
            }
            while !unread.is_empty() {
                let packet: Vec<u8> = unread.drain(..2 + usize::from(unread[1])).collect();
                let response = if packet[0] == 0x62 {
                    passed_on.extend(held.remove(&packet[3]));
                    [0x70, 2, 0, packet[3]]
                } else {
                    held.insert(packet[6], packet[7]);
                    [0x50, 2, 0, packet[6]]
                };
                unread.extend(world.send(&response));
            }
            broker = world.broker;
        }
        prop_assert_eq!(passed_on, [1, 2, 3]);
        prop_assert!(broker.queue.is_empty());
    }

    /// The client publishes equal messages under one packet identifier, and the node crashes after any number of actions.
    /// The last response before a crash may be lost.
    #[test]
    fn qos_2_publish_is_exactly_once_across_crashes(
        lives in prop::collection::vec((0..10_usize, any::<bool>()), 0..8),
        is_upgraded: bool,
    ) {
        let (mut broker, mut responses, mut is_resent) = (upgraded_broker(is_upgraded), 0, false);
        for (actions_until_crash, loses_response) in lives.into_iter().chain([(usize::MAX, false)]) {
            let mut world = World::connect(broker, CONNECT_PERSISTENT);
            world.actions_until_crash = actions_until_crash;
            while responses < 8 {
                let publish = [0x34 | u8::from(is_resent) << 3, 6, 0, 1, b't', 0, 7, b'x'];
                let response = world.send(if responses % 2 == 0 { &publish } else { b"\x62\x02\0\x07" });
                is_resent = response.is_empty() || (loses_response && world.actions_until_crash <= 1);
                if is_resent {
                    break;
                }
                responses += 1;
                prop_assert_eq!(world.broker.routed.len(), responses / 2);
            }
            broker = world.broker;
        }
        prop_assert_eq!(broker.routed.len(), 4);
    }
}
