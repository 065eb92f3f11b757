//! Runs random clients against the state machine and against a reference model of the specification. The model
//! knows nothing of queues, bindings or packets, and accepts every outcome that the specification allows.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;

use crate::broker::{Broker, Client};
use crate::client::{
    Connect, Delivery, PUBACK, PUBCOMP, PUBREC, PUBREL, Received, Request, ack, publish, raw, subscribe,
    unsubscribe,
};

const CLIENTS: usize = 3;
const TOPICS: &[&str] = &["a", "a/b", "a/b", "a.b", "a/b.c", "a/*", "/b", "$x/b"];
const FILTERS: &[&str] = &["#", "a/#", "a/b", "a/b", "a/+", "+/b", "a.b", "a/*", "+", "$x/+"];

#[derive(Clone, Copy, Debug)]
struct Options {
    qos: u8,
    no_local: bool,
    retain_as_published: bool,
    retain_handling: u8,
    id: Option<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Content {
    topic: &'static str,
    qos: u8,
    retain: bool,
}

#[derive(Clone, Debug)]
enum Op {
    Connect {
        is_v5: bool,
        clean_start: bool,
        is_persistent: bool,
        will: Option<Content>,
    },
    Disconnect,
    Close,
    /// The client's network stalls, so it misses everything that the server sends until it reconnects.
    Stall,
    Subscribe(&'static str, Options),
    Unsubscribe(&'static str),
    Publish(Content),
    ClearRetained(&'static str),
}

/// A message that must be delivered to a session.
#[derive(Clone, Debug)]
struct ExpectedMessage {
    topic: &'static str,
    payload: String,
    qos: u8,
    /// The maximum number of copies. The server may send one for each matching subscription.
    copies_max: usize,
    retain_flags: BTreeSet<bool>,
    subscription_ids: BTreeSet<u8>,
    /// Whether the message may be lost, because it has QoS 0 and the client was offline.
    is_optional: bool,
}

#[derive(Default)]
struct Session {
    is_persistent: bool,
    is_reachable: bool,
    subscriptions: BTreeMap<&'static str, Options>,
    will: Option<(Content, String)>,
    expected_messages: Vec<ExpectedMessage>,
}

#[derive(Default)]
struct Model {
    sessions: BTreeMap<usize, Session>,
    retained: BTreeMap<&'static str, (String, u8)>,
}

/// Matches a topic against a filter, following section 4.7 of both specifications.
fn matches(filter: &str, topic: &str) -> bool {
    fn levels_match(filter: &[&str], topic: &[&str]) -> bool {
        match (filter, topic) {
            (["#"], _) | ([], []) => true,
            ([wanted, filter @ ..], [level, topic @ ..]) => {
                (*wanted == "+" || wanted == level) && levels_match(filter, topic)
            }
            _ => false,
        }
    }
    let is_hidden = topic.starts_with('$') && filter.starts_with(['+', '#']);
    !is_hidden && levels_match(&Vec::from_iter(filter.split('/')), &Vec::from_iter(topic.split('/')))
}

impl Model {
    fn publish(&mut self, publisher: usize, Content { topic, qos, retain }: Content, payload: &str) {
        if retain {
            self.retained.insert(topic, (payload.to_owned(), qos));
            self.retained.retain(|_, (payload, _)| !payload.is_empty());
        }
        for (client, session) in &mut self.sessions {
            let subscriptions = session.subscriptions.iter().filter(|(filter, _)| matches(filter, topic));
            let matching = subscriptions
                .map(|(_, options)| options)
                .filter(|options| !options.no_local || *client != publisher);
            let matching: Vec<_> = matching.collect();
            let Some(qos) = matching.iter().map(|options| options.qos.min(qos)).max() else { continue };
            session.expected_messages.push(ExpectedMessage {
                topic,
                payload: payload.to_owned(),
                qos,
                copies_max: matching.len(),
                retain_flags: matching.iter().map(|options| retain && options.retain_as_published).collect(),
                subscription_ids: matching.iter().filter_map(|options| options.id).collect(),
                is_optional: qos == 0 && !session.is_reachable,
            });
        }
    }

    fn subscribe(&mut self, client: usize, filter: &'static str, options: Options) {
        let session = self.sessions.get_mut(&client).unwrap();
        let is_new = session.subscriptions.insert(filter, options).is_none();
        let replays = options.retain_handling == 0 || options.retain_handling == 1 && is_new;
        for (topic, (payload, qos)) in
            self.retained.iter().filter(|(topic, _)| replays && matches(filter, topic))
        {
            session.expected_messages.push(ExpectedMessage {
                topic,
                payload: payload.clone(),
                qos: options.qos.min(*qos),
                copies_max: 1,
                retain_flags: [true].into(),
                subscription_ids: options.id.into_iter().collect(),
                is_optional: false,
            });
        }
    }

    fn end_connection(&mut self, client: usize, publishes_will: bool) {
        let Some(session) = self.sessions.get_mut(&client) else { return };
        let will = session.will.take().filter(|_| publishes_will);
        session.is_reachable = false;
        if !session.is_persistent {
            self.sessions.remove(&client);
        }
        if let Some((content, payload)) = will {
            self.publish(client, content, &payload);
        }
    }
}

/// A client's connection. Like Paho, the client passes a QoS 2 message to the application on PUBREL.
#[derive(Clone, Copy)]
struct Link {
    socket: Client,
    is_v5: bool,
    is_stalled: bool,
}

struct World {
    broker: Broker,
    model: Model,
    links: [Option<Link>; CLIENTS],
    /// The messages that each client's application has received since the last check.
    inboxes: [Vec<Delivery>; CLIENTS],
    unreleased: BTreeMap<(usize, u16), Delivery>,
}

impl World {
    /// Applies an operation to both the broker and the model. `payload` must be unique.
    fn apply(&mut self, client: usize, op: Op, payload: &str) {
        match (op, self.links[client]) {
            (Op::Connect { is_v5, clean_start, is_persistent, will }, _) => {
                self.connect(
                    client,
                    is_v5,
                    clean_start,
                    if is_v5 { is_persistent } else { !clean_start },
                    will.map(|will| (will, payload.to_owned())),
                );
            }
            (Op::Close, Some(link)) => {
                self.broker.close(link.socket);
                self.links[client] = None;
                self.model.end_connection(client, true);
            }
            (_, None | Some(Link { is_stalled: true, .. })) => {}
            (Op::Disconnect, Some(_)) => {
                assert_eq!(self.send(client, &raw(0xe0, "")), ["closed"]);
                self.links[client] = None;
                self.model.end_connection(client, false);
            }
            (Op::Stall, Some(link)) => {
                self.links[client] = Some(Link { is_stalled: true, ..link });
                self.model.sessions.get_mut(&client).unwrap().is_reachable = false;
            }
            (Op::Subscribe(filter, mut options), Some(link)) => {
                if !link.is_v5 {
                    options = Options {
                        no_local: false,
                        retain_as_published: false,
                        retain_handling: 0,
                        id: None,
                        ..options
                    };
                }
                let Options { qos, no_local, retain_as_published, retain_handling, id } = options;
                let byte =
                    qos | u8::from(no_local) << 2 | u8::from(retain_as_published) << 3 | retain_handling << 4;
                let packet = subscribe(&[(filter, byte)])
                    .with(&id.map_or_else(String::new, |id| format!("0b {id:02x}")));
                let suback = format!("SUBACK #9 {}{qos:02x}", if link.is_v5 { "00" } else { "" });
                assert_eq!(self.send(client, &packet), [suback.as_str()]);
                self.model.subscribe(client, filter, options);
            }
            (Op::Unsubscribe(filter), Some(link)) => {
                let existed =
                    self.model.sessions.get_mut(&client).unwrap().subscriptions.remove(filter).is_some();
                let unsuback = if !link.is_v5 {
                    "UNSUBACK #8"
                } else if existed {
                    "UNSUBACK #8 0000"
                } else {
                    "UNSUBACK #8 0011"
                };
                assert_eq!(self.send(client, &unsubscribe(&[filter])), [unsuback]);
            }
            (Op::Publish(content), Some(_)) => self.publish(client, content, payload),
            (Op::ClearRetained(topic), Some(_)) => {
                self.publish(client, Content { topic, qos: 1, retain: true }, "")
            }
        }
    }

    fn connect(
        &mut self,
        client: usize,
        is_v5: bool,
        clean_start: bool,
        is_persistent: bool,
        will: Option<(Content, String)>,
    ) {
        let flags = u8::from(clean_start) << 1;
        let mut connect =
            Connect { flags, ..Connect::clean(4 + u8::from(is_v5), &format!("client{client}")) };
        connect = connect.with(if is_persistent { "11 00000e10 21 0002" } else { "" });
        if let Some((Content { topic, qos, retain }, payload)) = &will {
            connect = connect.will(topic, payload, *qos, *retain, "");
        }
        if clean_start {
            self.model.sessions.entry(client).and_modify(|session| session.is_persistent = false);
        }
        // Whether a session without expiry survives a takeover is not specified, so the client avoids that.
        if let Some(link) =
            self.links[client].filter(|_| !clean_start && !self.model.sessions[&client].is_persistent)
        {
            self.broker.close(link.socket);
        }
        self.model.end_connection(client, true);
        let (socket, mut received) = self.broker.try_connect(&connect);
        let connack = received.remove(0);
        match self.model.sessions.get(&client) {
            None => assert_eq!(connack, "CONNACK 0000"),
            Some(session) if !session.subscriptions.is_empty() => assert_eq!(connack, "CONNACK 0100"),
            // Warren stores nothing for an empty session; see `tests/protocols/mqtt/statements.md`.
            Some(_) => assert!(connack == "CONNACK 0000" || connack == "CONNACK 0100"),
        }
        let session = self.model.sessions.entry(client).or_default();
        (session.is_persistent, session.is_reachable, session.will) = (is_persistent, true, will);
        self.links[client] = Some(Link { socket, is_v5, is_stalled: false });
        assert_eq!(self.receive(client, received), [] as [&str; 0]);
    }

    fn publish(&mut self, client: usize, content: Content, payload: &str) {
        let packet = publish(content.topic, payload, content.qos, 7);
        let mut responses = self.send(client, &if content.retain { packet.retained() } else { packet });
        if content.qos == 2 {
            responses.extend(self.send(client, &ack(PUBREL, 7)));
        }
        let is_success = |packet: &Received, kind| matches!(packet, Received::Other(first, body) if *first == kind && body[1] == 7 && body.get(2).is_none_or(|reason| *reason < 0x80));
        let expected: &[u8] = [&[][..], &[PUBACK], &[PUBREC, PUBCOMP]][usize::from(content.qos)];
        assert!(
            responses.len() == expected.len()
                && responses.iter().zip(expected).all(|(packet, kind)| is_success(packet, *kind)),
            "{responses:?}"
        );
        self.model.publish(client, content, payload);
    }

    fn send(&mut self, client: usize, packet: &Request) -> Vec<Received> {
        let received = self.broker.send(self.links[client].unwrap().socket, packet);
        self.receive(client, received)
    }

    /// Completes the handshakes of all deliveries, and returns the other packets.
    fn receive(&mut self, client: usize, mut packets: Vec<Received>) -> Vec<Received> {
        let mut others = Vec::new();
        while !packets.is_empty() {
            let response = match packets.remove(0) {
                Received::Publish(delivery) if delivery.qos == 2 => {
                    let id = delivery.id;
                    assert!(
                        self.unreleased.insert((client, id), delivery).is_none(),
                        "identifier {id} is in use"
                    );
                    Some(ack(PUBREC, id))
                }
                Received::Publish(delivery) => {
                    let response = (delivery.qos == 1).then(|| ack(PUBACK, delivery.id));
                    self.inboxes[client].push(delivery);
                    response
                }
                Received::Other(PUBREL, body) => {
                    let id = u16::from_be_bytes([body[0], body[1]]);
                    self.inboxes[client].extend(self.unreleased.remove(&(client, id)));
                    Some(ack(PUBCOMP, id))
                }
                other => {
                    others.push(other);
                    None
                }
            };
            if let Some(response) = response {
                packets.extend(self.broker.send(self.links[client].unwrap().socket, &response));
            }
        }
        others
    }

    /// Checks that a reachable client has received exactly the messages that the model expects.
    fn check(&mut self, client: usize) {
        let Some(link) = self.links[client].filter(|link| !link.is_stalled) else { return };
        let received = self.broker.read(link.socket);
        assert_eq!(self.receive(client, received), [] as [&str; 0]);
        let mut inbox: Vec<_> = std::mem::take(&mut self.inboxes[client]).into_iter().enumerate().collect();
        let mut last_index = BTreeMap::new();
        let expected_messages =
            std::mem::take(&mut self.model.sessions.get_mut(&client).unwrap().expected_messages);
        for message in &expected_messages {
            let is_same = |topic: &str, payload: &str| topic == message.topic && payload == message.payload;
            if expected_messages.iter().filter(|other| is_same(other.topic, &other.payload)).count() > 1 {
                // Empty messages cannot be told apart.
                inbox.retain(|(_, copy)| !is_same(&copy.topic, &copy.payload));
                continue;
            }
            let copies: Vec<_> =
                inbox.extract_if(.., |(_, copy)| is_same(&copy.topic, &copy.payload)).collect();
            let Some((index, best)) = copies.iter().max_by_key(|(_, copy)| copy.qos) else {
                assert!(message.is_optional, "client {client} does not get {message:?}");
                continue;
            };
            let context = format!("client {client} gets {copies:?} for {message:?}");
            assert!(best.qos == message.qos && copies.len() <= message.copies_max, "{context}");
            assert!(copies.iter().all(|(_, copy)| message.retain_flags.contains(&copy.retain)), "{context}");
            assert!(
                last_index.insert((message.topic, message.qos), *index) < Some(*index) || message.qos == 0,
                "out of order: {context}"
            );
            let ids: BTreeSet<u8> =
                copies.iter().flat_map(|(_, copy)| copy.properties.chunks(2).map(|pair| pair[1])).collect();
            // A stalled client misses the copy for its QoS 0 subscriptions.
            let is_complete = ids == message.subscription_ids
                || !link.is_v5
                || message.is_optional
                || best.dup
                || expected_messages.len() > 1;
            assert!(ids.is_subset(&message.subscription_ids) && is_complete, "{context}");
        }
        assert!(inbox.is_empty(), "client {client} is not owed {inbox:?}");
    }
}

fn any_op() -> impl Strategy<Value = Op> {
    let content = || {
        (select(TOPICS), 0..3_u8, any::<bool>()).prop_map(|(topic, qos, retain)| Content {
            topic,
            qos,
            retain,
        })
    };
    let options = (
        0..3_u8,
        prop::bool::weighted(0.2),
        any::<bool>(),
        select(&[0_u8, 0, 1, 2][..]),
        prop::option::of(1..4_u8),
    );
    let options = options.prop_map(|(qos, no_local, retain_as_published, retain_handling, id)| Options {
        qos,
        no_local,
        retain_as_published,
        retain_handling,
        id,
    });
    let connect =
        (any::<bool>(), prop::bool::weighted(0.2), prop::bool::weighted(0.8), prop::option::of(content()));
    prop_oneof![
        5 => connect.prop_map(|(is_v5, clean_start, is_persistent, will)| Op::Connect { is_v5, clean_start, is_persistent, will }),
        2 => select(vec![Op::Disconnect, Op::Close, Op::Stall]),
        5 => (select(FILTERS), options).prop_map(|(filter, options)| Op::Subscribe(filter, options)),
        2 => select(FILTERS).prop_map(Op::Unsubscribe),
        8 => content().prop_map(Op::Publish),
        1 => select(TOPICS).prop_map(Op::ClearRetained),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn deliveries_match_the_reference_model(ops in prop::collection::vec((0..CLIENTS, any_op()), 0..80)) {
        let mut world = World {
            broker: Broker::new(),
            model: Model::default(),
            links: [None; CLIENTS],
            inboxes: Default::default(),
            unreleased: BTreeMap::new(),
        };
        for (number, (client, op)) in ops.into_iter().enumerate() {
            world.apply(client, op, &number.to_string());
            (0..CLIENTS).for_each(|client| world.check(client));
        }
    }
}
