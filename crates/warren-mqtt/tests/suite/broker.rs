//! An in-memory broker that executes the actions of any number of state machines. It has a topic exchange,
//! queues, retained messages and session logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use warren_mqtt::connection::{
    Action, Connection, Delivery, Event, Failure, Now, Outcome, Request, Response, Settings, StoredQueue,
    StoredSession,
};
use warren_mqtt::stored::names;
use warren_mqtt::stored::retained::Retained;
use warren_mqtt::stored::will::StoredWill;
use warren_mqtt::topic::{Sparkplug, level_key};
use warren_mqtt::{Reason, Version};
use warren_types::request::Binding;
use warren_types::table::integer;
use warren_types::{
    AckMode, AmqpError, DeliveryRef, Message, Position, QueueHost, QueueId, ReplyCode, ShardId, ShortStr,
    SubscriptionId, UnixMillis,
};

use crate::client::{self, Connect, Received};

/// The index of a connection.
pub(crate) type Client = usize;

/// No client may publish or subscribe to this topic, or log in with this identifier.
pub(crate) const FORBIDDEN: &str = "forbidden";

struct Entry {
    message: Message,
    holder: Option<Client>,
    redelivered: bool,
}

struct Consumer {
    client: Client,
    id: SubscriptionId,
    ack_mode: AckMode,
    prefetch: usize,
}

#[derive(Default)]
struct Queue {
    id: u64,
    /// The connection that owns the queue, if it is exclusive.
    owner: Option<Client>,
    expires_ms: Option<u64>,
    bindings: Vec<Binding>,
    consumers: Vec<Consumer>,
    entries: BTreeMap<u64, Entry>,
    last_position: u64,
}

impl Queue {
    fn push(&mut self, message: Message) {
        self.last_position += 1;
        self.entries.insert(self.last_position, Entry { message, holder: None, redelivered: false });
    }
}

struct Socket {
    machine: Connection,
    level: u8,
    accepted_at: Duration,
    input: BytesMut,
    out: BytesMut,
    received: Vec<Received>,
    is_closed: bool,
    is_finished: bool,
    id: String,
    will: Option<StoredWill>,
    /// The tag of an `OpenSession` that waits for the client's previous connection to end.
    opening: Option<u64>,
}

pub(crate) struct Broker {
    pub(crate) settings: Settings,
    /// Whether new connections can neither reach nor end earlier ones, as in a partition.
    pub(crate) is_partitioned: bool,
    /// Every message that was routed.
    pub(crate) routed: Vec<Message>,
    /// The client identifier and delay of each will that was handed to a timer.
    pub(crate) delayed_wills: Vec<(String, u32)>,
    now: Duration,
    sockets: Vec<Socket>,
    queues: BTreeMap<String, Queue>,
    retained: Retained,
    last_number: u64,
}

impl Broker {
    pub(crate) fn new() -> Self {
        let settings = Settings {
            exchange: ShortStr::try_from("amq.topic").unwrap(),
            sparkplug: Sparkplug::Off,
            session_expiry_max_s: Some(3600),
            prefetch: 10,
            quorum_queues: false,
            connect_max_bytes: 1024,
            packet_max_bytes: 1024,
            topic_alias_max: 2,
            subscriptions_max: 100,
            disconnects_unauthorized: false,
            login_timeout: Duration::from_secs(10),
        };
        Self {
            settings,
            is_partitioned: false,
            routed: Vec::new(),
            delayed_wills: Vec::new(),
            now: Duration::ZERO,
            sockets: Vec::new(),
            queues: BTreeMap::new(),
            retained: Retained::default(),
            last_number: 0,
        }
    }

    /// Opens a socket and sends these bytes. The responses are parsed for this protocol level.
    pub(crate) fn open(&mut self, level: u8, bytes: &[u8]) -> Client {
        let machine = Connection::new(Arc::new(self.settings.clone()), self.sockets.len() as u64);
        self.sockets.push(Socket {
            machine,
            level,
            accepted_at: self.now,
            input: BytesMut::from(bytes),
            out: BytesMut::new(),
            received: Vec::new(),
            is_closed: false,
            is_finished: false,
            id: String::new(),
            will: None,
            opening: None,
        });
        self.wait_ms(50);
        self.sockets.len() - 1
    }

    /// Sends CONNECT, and returns the connection with everything that it has received.
    pub(crate) fn try_connect(&mut self, connect: &Connect) -> (Client, Vec<Received>) {
        let client = self.open(connect.level, &connect.encode());
        (client, self.read(client))
    }

    /// Connects a client that has no session yet.
    pub(crate) fn connect(&mut self, connect: &Connect) -> Client {
        let (client, received) = self.try_connect(connect);
        assert_eq!(received, ["CONNACK 0000"]);
        client
    }

    /// Connects a client and subscribes it to one filter.
    pub(crate) fn subscriber(&mut self, connect: &Connect, filter: &str, options: u8) -> Client {
        let client = self.connect(connect);
        assert_eq!(self.send(client, &client::subscribe(&[(filter, options)])).len(), 1);
        client
    }

    /// Sends a packet, and returns everything that the client has received.
    pub(crate) fn send(&mut self, client: Client, packet: &client::Request) -> Vec<Received> {
        let now = self.now_of(client);
        let socket = &mut self.sockets[client];
        socket.input.extend(packet.encode(socket.level));
        socket.machine.handle_read(now);
        self.run();
        self.read(client)
    }

    pub(crate) fn read(&mut self, client: Client) -> Vec<Received> {
        std::mem::take(&mut self.sockets[client].received)
    }

    /// Closes the socket without DISCONNECT.
    pub(crate) fn close(&mut self, client: Client) {
        self.sockets[client].machine.handle_end_of_input();
        self.wait_ms(1);
    }

    /// Simulates a crash of the connection's node. The state machine takes no further steps.
    pub(crate) fn crash(&mut self, client: Client) {
        self.finish(client);
        self.run();
    }

    /// Passes an event to a machine, and returns everything that its client has received.
    pub(crate) fn inject(&mut self, client: Client, event: Event) -> Vec<Received> {
        self.handle(client, event);
        self.wait_ms(50);
        self.read(client)
    }

    /// Advances the clock. A machine is woken only if its deadline has passed.
    pub(crate) fn wait_ms(&mut self, ms: u64) {
        self.run();
        self.now += Duration::from_millis(ms);
        for client in 0..self.sockets.len() {
            let now = self.now_of(client);
            let Socket { machine, out, is_finished, .. } = &mut self.sockets[client];
            if !*is_finished && machine.deadline().is_some_and(|deadline| deadline <= now.elapsed) {
                machine.handle_timeout(now, out);
            }
        }
        self.run();
    }

    /// The name and `x-expires` of each queue.
    pub(crate) fn queues(&self) -> Vec<(&str, Option<u64>)> {
        self.queues.iter().map(|(name, queue)| (name.as_str(), queue.expires_ms)).collect()
    }

    fn now_of(&self, client: Client) -> Now {
        let wall = UnixMillis(self.now.as_millis().try_into().unwrap());
        Now { elapsed: self.now - self.sockets[client].accepted_at, wall }
    }

    fn handle(&mut self, client: Client, event: Event) {
        let now = self.now_of(client);
        let socket = &mut self.sockets[client];
        socket.machine.handle_event(now, event, &mut socket.out);
    }

    fn run(&mut self) {
        while (0..self.sockets.len()).any(|client| self.step(client)) || self.deliver() {}
    }

    /// Executes a machine's next action. Returns `false` if there is none.
    fn step(&mut self, client: Client) -> bool {
        if self.sockets[client].is_finished {
            return false;
        }
        if (self.is_partitioned || self.predecessors(client).is_empty())
            && let Some(tag) = self.sockets[client].opening.take()
        {
            let session = self.stored_session(&self.sockets[client].id);
            self.handle(client, Event::Response(tag, Ok(Response::Session(Box::new(session)))));
        }
        let now = self.now_of(client);
        let socket = &mut self.sockets[client];
        let action = socket.machine.poll(now, &mut socket.input, &mut socket.out, true);
        let packets = Received::parse(&socket.out.split(), socket.level);
        assert!(packets.is_empty() || !socket.is_closed, "{packets:?} after the socket was closed");
        socket.received.extend(packets);
        let Some(action) = action else { return false };
        if let Some(event) = self.execute(client, action) {
            self.handle(client, event);
        }
        true
    }

    fn predecessors(&self, client: Client) -> Vec<Client> {
        let is_rival = |other: &Client| {
            !self.sockets[*other].is_finished && self.sockets[*other].id == self.sockets[client].id
        };
        (0..client).filter(is_rival).collect()
    }

    fn stored_session(&self, id: &str) -> StoredSession {
        let stored = |name: String| {
            let queue = self.queues.get(&name).filter(|queue| queue.owner.is_none())?;
            Some(StoredQueue { expires_ms: queue.expires_ms, bindings: queue.bindings.clone() })
        };
        let queues = names::session_queues(id).map(stored);
        StoredSession {
            queues,
            log: self.log(id),
            had_delayed_will: false,
            is_contended: self.is_partitioned,
            revoked: Vec::new(),
            allows_early_pubcomp: true,
        }
    }

    fn log(&self, id: &str) -> Vec<Message> {
        let entries =
            self.queues.get(&names::session_log(id)).into_iter().flat_map(|queue| queue.entries.values());
        entries.map(|entry| entry.message.clone()).collect()
    }

    fn execute(&mut self, client: Client, action: Action) -> Option<Event> {
        let authorize = |message: &Message| match message.routing_key.as_str() {
            FORBIDDEN => Err(Failure::new(Reason::NotAuthorized, "access refused")),
            _ => Ok(()),
        };
        match action {
            Action::Login(connect) => {
                let id = match connect.client_id.as_str() {
                    FORBIDDEN => {
                        return Some(Event::LoggedIn(Err(Failure::new(
                            Reason::BadUserNameOrPassword,
                            "login refused",
                        ))));
                    }
                    "" => format!("assigned{client}"),
                    id => id.to_owned(),
                };
                self.sockets[client].id.clone_from(&id);
                return Some(Event::LoggedIn(Ok(id)));
            }
            Action::Request(tag, request) => {
                return Some(Event::Response(tag, self.respond(client, tag, request)?));
            }
            Action::Publish(number, message) => {
                let outcome = authorize(&message).map_or_else(Outcome::Failed, |()| self.route(&message));
                return Some(Event::Published(number, outcome));
            }
            Action::Authorize(message) => return Some(Event::Authorized(authorize(&message))),
            Action::Retain(messages) => {
                let results =
                    messages.iter().map(|message| authorize(message).map(|()| self.retain(message)));
                return Some(Event::Retained(results.collect()));
            }
            Action::WriteLog { write, expires_ms } => {
                let name = names::session_log(&self.sockets[client].id);
                let log = self.queues.entry(name).or_insert(Queue { expires_ms, ..Queue::default() });
                log.entries.retain(|_, _| !write.replaces);
                write.records.into_iter().for_each(|record| log.push(record));
                return Some(Event::Logged(Ok(())));
            }
            Action::Enqueue(name, messages) => {
                messages.into_iter().for_each(|message| self.queues.get_mut(&name).unwrap().push(message));
                return Some(Event::Enqueued(Ok(())));
            }
            Action::SettleDurably(id, delivery) => {
                self.settle(delivery);
                return Some(Event::Settled(id, delivery));
            }
            Action::Settle(_, delivery) => self.settle(delivery),
            Action::Requeue(delivery) => panic!("{delivery:?} has no consumer"),
            Action::Cancel(id) => self
                .queues
                .values_mut()
                .for_each(|queue| queue.consumers.retain(|consumer| consumer.id != id)),
            Action::CloseSocket(_) => self.close_socket(client),
            Action::Finish => self.finish(client),
            Action::RenewLog
            | Action::BeginChange(_)
            | Action::StopWaiting
            | Action::EndChange
            | Action::CheckAccess { .. }
            | Action::SetAside(..)
            | Action::ReturnSetAside(..)
            | Action::CountBacklog(_)
            | Action::Sent { .. }
            | Action::Skipped(..) => {}
        }
        None
    }

    /// Executes a request and returns the response, or `None` if the response is deferred.
    fn respond(&mut self, client: Client, tag: u64, request: Request) -> Option<Result<Response, AmqpError>> {
        self.last_number += 1;
        let id = self.sockets[client].id.clone();
        match request {
            Request::OpenSession { clean_start } => {
                self.sockets[client].opening = Some(tag);
                for other in if self.is_partitioned { Vec::new() } else { self.predecessors(client) } {
                    self.handle(other, Event::Replaced { resumes: !clean_start });
                }
                return None;
            }
            Request::Authorize(bindings) => {
                let authorize = |binding: &Binding| match binding.routing_key.as_str() {
                    FORBIDDEN => Err(AmqpError::new(ReplyCode::AccessRefused, "access refused")),
                    _ => Ok(()),
                };
                return Some(Ok(Response::Authorized(bindings.iter().map(authorize).collect())));
            }
            Request::Declare(declare) => {
                let expires_ms =
                    declare.arguments.inner().get("x-expires").and_then(integer).map(i64::cast_unsigned);
                let queue = Queue {
                    id: self.last_number,
                    owner: declare.exclusive.then_some(client),
                    expires_ms,
                    ..Queue::default()
                };
                self.queues.entry(declare.name).or_insert(queue);
            }
            Request::Consume(consume) => {
                let consumers = &mut self.queues.get_mut(&consume.queue).unwrap().consumers;
                if consume.exclusive && !consumers.is_empty() {
                    return Some(Err(AmqpError::new(ReplyCode::AccessRefused, "queue in exclusive use")));
                }
                let id = SubscriptionId(self.last_number);
                consumers.push(Consumer {
                    client,
                    id,
                    ack_mode: consume.ack_mode,
                    prefetch: consume.prefetch.into(),
                });
                return Some(Ok(Response::Consumer(id)));
            }
            Request::Delete(name) => drop(self.queues.remove(&name)),
            Request::DeleteLog => drop(self.queues.remove(&names::session_log(&id))),
            Request::ReadLog => return Some(Ok(Response::Log(self.log(&id)))),
            Request::Rebind(add, remove) => {
                for (bindings, is_added) in [(add, true), (remove, false)] {
                    for (binding, alias) in bindings {
                        let bindings = &mut self.queues.get_mut(&binding.queue).unwrap().bindings;
                        let alias = alias.map(|routing_key| Binding { routing_key, ..binding.clone() });
                        for binding in alias.into_iter().chain([binding]) {
                            bindings.retain(|known| *known != binding);
                            bindings.extend(is_added.then_some(binding));
                        }
                    }
                }
            }
            Request::MatchRetained(filters) => {
                let matches = filters.iter().map(|filter| self.retained.matching(filter).collect());
                return Some(Ok(Response::Retained(matches.collect())));
            }
            Request::StoreWill(message, delay_s) => {
                self.sockets[client].will =
                    Some(StoredWill { user: String::new(), client_id: id, delay_s, message });
            }
            Request::EndWill(delay_s) => match (self.sockets[client].will.take(), delay_s) {
                (Some(will), Some(0)) => {
                    if will.is_retained() {
                        self.retain(&will.message);
                    }
                    self.route(&will.message);
                }
                (Some(_), Some(delay_s)) => self.delayed_wills.push((id, delay_s)),
                _ => {}
            },
            Request::AuthorizeSession { .. }
            | Request::Flush
            | Request::DeleteUnusedGroup(_)
            | Request::CancelExpiry
            | Request::ScheduleExpiry { .. } => {}
        }
        Some(Ok(Response::Done))
    }

    fn retain(&mut self, message: &Message) {
        self.last_number += 1;
        self.retained.apply(1, self.last_number, message);
    }

    /// Routes by the routing key, and for a topic with dots also by its level key.
    fn route(&mut self, message: &Message) -> Outcome {
        self.routed.push(message.clone());
        let topic = warren_mqtt::Received::new(message, Version::V3_1_1, Sparkplug::Off, UnixMillis(0)).topic;
        let keys =
            [Some(message.routing_key.as_str().to_owned()), level_key(std::str::from_utf8(&topic).unwrap())];
        let is_bound =
            |binding: &Binding| keys.iter().flatten().any(|key| key_matches(&binding.routing_key, key));
        let mut outcome = Outcome::Unroutable;
        for queue in self.queues.values_mut().filter(|queue| queue.bindings.iter().any(is_bound)) {
            queue.push(message.clone());
            outcome = Outcome::Stored;
        }
        outcome
    }

    /// Delivers one message. Returns `false` if no consumer can accept one.
    fn deliver(&mut self) -> bool {
        let next = self.queues.values_mut().find_map(|queue| {
            let held = |client| queue.entries.values().filter(|entry| entry.holder == Some(client)).count();
            let index = queue
                .consumers
                .iter()
                .position(|consumer| consumer.prefetch == 0 || held(consumer.client) < consumer.prefetch)?;
            let (&position, entry) = queue.entries.iter_mut().find(|(_, entry)| entry.holder.is_none())?;
            let Consumer { client, id, ack_mode, .. } = queue.consumers[index];
            let host = QueueHost::Shard(ShardId(1));
            let source = DeliveryRef {
                host,
                queue: QueueId(queue.id),
                position: Position(position),
                subscription: Some(id),
            };
            let delivery =
                Delivery { source, redelivered: entry.redelivered, message: entry.message.clone() };
            (entry.holder, entry.redelivered) = (Some(client), true);
            if ack_mode == AckMode::Automatic {
                queue.entries.remove(&position);
            }
            queue.consumers.rotate_left(index + 1);
            Some((client, delivery))
        });
        next.map(|(client, delivery)| self.handle(client, Event::Delivered(delivery))).is_some()
    }

    fn settle(&mut self, delivery: DeliveryRef) {
        for queue in self.queues.values_mut().filter(|queue| queue.id == delivery.queue.0) {
            queue.entries.remove(&delivery.position.0);
        }
    }

    fn close_socket(&mut self, client: Client) {
        if !std::mem::replace(&mut self.sockets[client].is_closed, true) {
            self.sockets[client].received.push(Received::Closed);
        }
    }

    fn finish(&mut self, client: Client) {
        self.close_socket(client);
        self.sockets[client].is_finished = true;
        self.queues.retain(|_, queue| queue.owner != Some(client));
        for queue in self.queues.values_mut() {
            queue.consumers.retain(|consumer| consumer.client != client);
            queue
                .entries
                .values_mut()
                .for_each(|entry| entry.holder = entry.holder.filter(|holder| *holder != client));
        }
    }
}

/// Matches a routing key like an AMQP topic exchange. `#` is supported only at the end of the binding key.
fn key_matches(binding_key: &str, key: &str) -> bool {
    let mut words = key.split('.');
    for wanted in binding_key.split('.') {
        match (wanted, words.next()) {
            ("#", _) => return true,
            (_, Some(word)) if wanted == "*" || wanted == word => {}
            _ => return false,
        }
    }
    words.next().is_none()
}
