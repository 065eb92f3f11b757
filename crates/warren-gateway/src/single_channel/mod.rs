//! A connection's dealings with the broker, for protocols that have no channels of their own: what AMQP 0-9-1
//! does on one channel, as calls and events. Publishes and requests are carried out in the order in which
//! they are made; deliveries, confirms and answers come back as [`Event`]s.
//!
//! Before: a protocol's folder. After: [`warren_broker::Client`].

mod deliveries;
mod event;
mod results;

use std::collections::{HashMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, Sleep};
use warren_broker::audit::Protocol;
use warren_broker::client::{
    ClientEntry, ClientEvent, Confirmation, Consumer, Performed, Permit, Routed, View,
};
use warren_broker::{Broker, Client};
use warren_proto::operate::{ChannelInfo, ConnectionInfo};
use warren_proto::session::Delivery;
use warren_types::request::{Publish, Reply, Request, ReturnReason};
use warren_types::{
    AckMode, AmqpError, ChannelNumber, DeliveryRef, Message, QueueHost, QueueId, SubscriptionId,
};

use self::deliveries::Held;
pub(crate) use self::event::{Event, Login, OpenError, Outcome};
use self::results::Results;
use crate::socket::Place;
use crate::tls::TlsInfo;

/// The only channel.
const CHANNEL: ChannelNumber = ChannelNumber(1);
/// Most events taken from the mailbox in one turn.
const EVENTS_PER_TURN: usize = 64;
/// Bytes of publishes that may wait before no more should be read from the client.
const WAITING_MAX_BYTES: usize = 256 * 1024;
/// Publishes and requests that may wait.
const WAITING_MAX: usize = 1024;
/// How often held deliveries are checked, unless their queue's timeout is shorter.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// What waits for its turn.
enum Work {
    Publish {
        number: u64,
        message: Message,
    },
    Request {
        tag: u64,
        request: Request,
    },
    /// Waits for the deletion of a cancelled consumer's auto-delete queue. Otherwise the next declaration could
    /// find the old queue, which would then vanish.
    AwaitAutoDelete(Consumer),
    Barrier(u64),
}

impl Work {
    fn bytes(&self) -> usize {
        match self {
            Self::Publish { message, .. } => message.size(),
            Self::Request { .. } | Self::AwaitAutoDelete(_) | Self::Barrier(_) => 0,
        }
    }
}

/// What must end before the next publish is carried out.
enum Done {
    Route(View),
    Paused,
    MemoryPermit(Permit),
}

type Under<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

async fn finished<T>(under_way: &mut Under<T>) -> T {
    match under_way {
        Some(one) => one.as_mut().await,
        None => std::future::pending().await,
    }
}

/// A request under way.
struct Asked {
    tag: u64,
    subscription: SubscriptionId,
    /// Whether the consumer that it may start acknowledges.
    ack_mode: AckMode,
}

/// One connection's end of the broker.
pub(crate) struct SingleChannel {
    client: Client,
    place: Place,
    shows_channel: bool,
    waiting: VecDeque<Work>,
    waiting_bytes: usize,
    /// Bytes of unfinished messages that the protocol holds.
    unfinished_bytes: u64,
    pending: Under<Done>,
    asked: Option<Asked>,
    answer: Under<Performed>,
    results: Results,
    arrived: Vec<ClientEvent>,
    held: HashMap<DeliveryRef, Held>,
    /// Consumers whose client does not acknowledge.
    automatic: HashSet<SubscriptionId>,
    /// Deliveries of a consumer whose `Answered` has not been given yet.
    deferred: Vec<(SubscriptionId, QueueHost, QueueId, Vec<Delivery>)>,
    /// The next look at held deliveries; only while there are any.
    check: Option<Pin<Box<Sleep>>>,
    check_every: Duration,
}

impl SingleChannel {
    /// Registers a new connection, which listings show from now on under `name`.
    pub(crate) fn connect(
        broker: &Arc<Broker>,
        protocol: Protocol,
        name: String,
        origin: IpAddr,
        tls: Option<&TlsInfo>,
        place: Place,
    ) -> Self {
        Self {
            client: Client::connect(broker, protocol, name, origin, tls.map(TlsInfo::shown)),
            place,
            shows_channel: protocol == Protocol::Stomp,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            unfinished_bytes: 0,
            pending: None,
            asked: None,
            answer: None,
            results: Results::default(),
            arrived: Vec::new(),
            held: HashMap::new(),
            automatic: HashSet::new(),
            deferred: Vec::new(),
            check: None,
            check_every: CHECK_EVERY,
        }
    }

    /// Lets the client in and opens its virtual host.
    ///
    /// # Errors
    /// [`OpenError`]; the connection may be opened again with another login.
    pub(crate) async fn open(&mut self, login: Login, vhost: &str) -> Result<(), OpenError> {
        let (broker, from) = (Arc::clone(self.client.broker()), self.client.origin());
        // A node that has just started may have an old catalogue; it decides all the same when no majority
        // answers.
        let _is_current = broker.announced().await;
        let (mechanism, user, result) = match login {
            Login::Password { user, password } => {
                let result = broker.authenticate(&user, &password, from);
                ("PLAIN", user, result)
            }
            Login::Certificate(certified) => {
                let user = certified.clone().unwrap_or_default();
                ("EXTERNAL", user, certified.and_then(|user| broker.recognise(user, from).map(|_| ())))
            }
            Login::Anonymous => {
                let (user, password) = broker.config().anonymous_login.clone().unwrap_or_default();
                let result = broker.authenticate(&user, password.as_bytes(), from);
                ("ANONYMOUS", user, result)
            }
        };
        self.client.note_login(mechanism, &user, result.as_ref().err());
        result.map_err(OpenError::Login)?;
        self.client.logged_in(&user, mechanism);
        let opened = match self.place {
            Place::Free => self.client.open_vhost(vhost).await,
            Place::Surplus => Err(warren_broker::node_is_full(&broker)),
        };
        self.client.note_refusal("connection.open", opened.as_ref().err());
        self.client.vhost_opened(opened.map_err(OpenError::Vhost)?);
        self.client.count_channels(usize::from(self.shows_channel));
        let channels = u16::from(self.shows_channel);
        self.client.update_info(|info| info.channels = channels);
        Ok(())
    }

    /// Notes the protocol with its version: `shown` in listings, `counted` in metrics.
    pub(crate) fn speaks(&mut self, shown: String, counted: &'static str) {
        self.client.speaks(shown, counted);
    }

    /// Changes what listings show of the connection.
    pub(crate) fn update_info(&self, update: impl FnOnce(&mut ConnectionInfo)) {
        self.client.update_info(update);
    }

    /// Gives the client the identifier that it has in its protocol; before [`Self::open`].
    pub(crate) fn identify(&mut self, client_id: &Arc<str>) {
        self.client.identify(client_id);
    }

    /// The broker's side of the connection, for what is not ordered with publishes and requests.
    pub(crate) fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// Reports [`Event::Answered`] with this tag once all earlier publishes have been routed.
    pub(crate) fn barrier(&mut self, tag: u64) {
        self.waiting.push_back(Work::Barrier(tag));
        self.advance();
    }

    /// The user that has logged in.
    pub(crate) fn user(&self) -> String {
        self.client.entry().user()
    }

    /// The node that serves the connection.
    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.client.broker()
    }

    /// Counts what passes on the socket.
    pub(crate) fn entry(&self) -> &Arc<ClientEntry> {
        self.client.entry()
    }

    /// Publishes a message. The outcome comes as [`Event::Published`] with this number, which is used once;
    /// with 0 only a failure is reported.
    pub(crate) fn publish(&mut self, number: u64, message: Message) {
        self.waiting_bytes += message.size();
        self.waiting.push_back(Work::Publish { number, message });
        self.advance();
    }

    /// Makes a request: to declare, bind, consume and so on, but not to cancel, recover or commit. The answer
    /// comes as [`Event::Answered`] with this tag.
    pub(crate) fn request(&mut self, tag: u64, request: Request) {
        self.waiting.push_back(Work::Request { tag, request });
        self.advance();
    }

    /// Whether more publishes and requests should be read from the client: not while those that it sent wait
    /// for a resource alarm to end, or for a queue's leader.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX && self.waiting_bytes < WAITING_MAX_BYTES && self.client.has_sent()
    }

    /// Notes how many bytes of unfinished messages the protocol holds: all connections share the node's
    /// memory for them.
    pub(crate) fn note_unfinished(&mut self, bytes: usize) {
        self.unfinished_bytes = bytes as u64;
    }

    /// Sends what is gathered and waits for news, or until there is room again ([`Self::has_room`]). Cancel
    /// safe.
    pub(crate) async fn events(&mut self, into: &mut Vec<Event>) {
        self.wait(into, true).await;
    }

    /// As [`Self::events`], but leaves deliveries and confirms where they are, for a client that does not
    /// read what is written to it: only what cannot wait is taken. Cancel safe.
    pub(crate) async fn urgent_events(&mut self, into: &mut Vec<Event>) {
        self.wait(into, false).await;
    }

    pub(crate) async fn wait(&mut self, into: &mut Vec<Event>, takes_all: bool) {
        let (mailbox, entry) = (Arc::clone(self.client.events()), Arc::clone(self.client.entry()));
        let was_full = !self.has_room();
        loop {
            self.count_memory();
            self.advance();
            self.flush();
            if was_full && self.has_room() {
                into.append(&mut self.results.events);
                return;
            }
            if !self.results.events.is_empty() {
                into.append(&mut self.results.events);
                return;
            }
            self.set_check();
            tokio::select! {
                biased;
                done = finished(&mut self.pending), if self.pending.is_some() => self.on_done(done),
                performed = finished(&mut self.answer), if self.answer.is_some() => {
                    self.on_answer(performed);
                }
                () = self.client.sent_some(), if !self.client.has_sent() => {}
                count = mailbox.recv_many(&mut self.arrived, EVENTS_PER_TURN), if takes_all => {
                    if count == 0 {
                        self.results.events.push(Event::Cut);
                    }
                    self.take_arrived();
                }
                () = mailbox.urgent(), if !takes_all => {
                    mailbox.take(&mut self.arrived, |event| {
                        matches!(
                            event,
                            ClientEvent::Close(_)
                                | ClientEvent::CheckMemoryPermit
                                | ClientEvent::Replaced { .. }
                        )
                    });
                    self.take_arrived();
                }
                () = async { match &mut self.check { Some(check) => check.await, None => std::future::pending().await } } => {
                    self.check = None;
                    self.check_overdue();
                }
                () = entry.cut() => self.results.events.push(Event::Cut),
            }
        }
    }

    /// Begins what waits, in order, as far as nothing must end before.
    fn advance(&mut self) {
        while self.pending.is_none() && self.asked.is_none() && self.client.has_sent() {
            let is_publish = matches!(self.waiting.front(), Some(Work::Publish { .. }));
            if is_publish && self.client.is_blocked() {
                return;
            }
            let Some(work) = self.waiting.pop_front() else { return };
            self.waiting_bytes = self.waiting_bytes.saturating_sub(work.bytes());
            match work {
                Work::Publish { number, message } => self.begin_publish(number, message),
                Work::Barrier(tag) => {
                    self.flush();
                    if self.pending.is_some() || !self.client.has_sent() {
                        return self.waiting.push_front(Work::Barrier(tag));
                    }
                    self.results.events.push(Event::Answered { tag, reply: Ok(Reply::Done) });
                }
                Work::AwaitAutoDelete(consumer) => {
                    let deleted = self.client.queue_settled(&consumer);
                    self.pending = Some(Box::pin(async move {
                        deleted.await;
                        Done::Paused
                    }));
                }
                Work::Request { tag, request } => {
                    self.flush();
                    if self.pending.is_some() || !self.client.has_sent() {
                        // The publishes before it are not routed yet.
                        self.waiting.push_front(Work::Request { tag, request });
                        return;
                    }
                    self.ask(tag, request);
                }
            }
        }
    }

    fn begin_publish(&mut self, number: u64, message: Message) {
        // This one is still carried out.
        self.block_if_alarmed();
        self.results.opening = self.results.opening.wrapping_add(1);
        let opening = self.results.opening;
        self.results.gathered.push((opening, number));
        let publish = Publish { channel: CHANNEL, opening, number, mandatory: number != 0, message };
        if self.client.push(publish) {
            self.route(&View::MayLag);
        }
    }

    fn block_if_alarmed(&mut self) {
        if let Some(reason) = self.client.block(self.unfinished_bytes) {
            self.results.events.push(Event::Blocked(reason));
        }
    }

    /// Routes the gathered publishes, unless something must end before.
    fn flush(&mut self) {
        if self.pending.is_some() || !self.client.has_sent() {
            return;
        }
        if self.client.gather_queue_gone() {
            self.ask_cluster();
        } else if self.client.has_publishes() {
            self.route(&View::MayLag);
        }
    }

    fn route(&mut self, view: &View) {
        match self.client.route(view, &mut self.results) {
            Routed::All => self.results.gathered.clear(),
            Routed::AskCluster => self.ask_cluster(),
            Routed::Pause(pause) => {
                self.results.gathered.clear();
                self.pending = Some(Box::pin(async move {
                    tokio::time::sleep(pause).await;
                    Done::Paused
                }));
            }
        }
        self.block_if_alarmed();
    }

    fn ask_cluster(&mut self) {
        let asked = self.client.ask_cluster();
        self.pending = Some(Box::pin(async move { Done::Route(asked.await) }));
    }

    fn ask(&mut self, tag: u64, request: Request) {
        let ack_mode = match &request {
            Request::Consume(consume) => consume.ack_mode,
            Request::Get(get) => get.ack_mode,
            _ => AckMode::Manual,
        };
        let (subscription, performed) = self.client.perform(CHANNEL, request);
        self.asked = Some(Asked { tag, subscription, ack_mode });
        self.answer = Some(Box::pin(performed));
    }

    fn on_done(&mut self, done: Done) {
        self.pending = None;
        match done {
            Done::Route(view) => self.route(&view),
            Done::Paused => {}
            Done::MemoryPermit(permit) => self.client.take_memory_permit(permit, self.held_bytes()),
        }
    }

    fn on_answer(&mut self, mut performed: Performed) {
        self.answer = None;
        let Some(Asked { tag, subscription, ack_mode }) = self.asked.take() else { return };
        let timeout_ms = self.client.remember(CHANNEL, &mut performed);
        self.check_within(timeout_ms);
        let reply = std::mem::replace(&mut performed.reply, Ok(Reply::Done));
        match &reply {
            Ok(Reply::Consumed { .. }) if ack_mode == AckMode::Automatic => {
                self.automatic.insert(subscription);
            }
            Ok(Reply::Got(Some(got))) if ack_mode == AckMode::Manual => {
                let held = Held { since: Instant::now(), is_written: true, ack_mode };
                self.held.insert(got.source, held);
            }
            Ok(_) | Err(_) => {}
        }
        self.results.events.push(Event::Answered { tag, reply });
        for (subscription, host, queue, deliveries) in std::mem::take(&mut self.deferred) {
            self.deliver(subscription, host, queue, deliveries);
        }
    }

    fn take_arrived(&mut self) {
        for event in std::mem::take(&mut self.arrived) {
            match event {
                ClientEvent::Confirmed(tokens) => {
                    self.client.on_confirms(&tokens, Confirmation::Taken, &mut self.results);
                }
                ClientEvent::Rejected(tokens) => {
                    self.client.on_confirms(&tokens, Confirmation::Refused, &mut self.results);
                }
                ClientEvent::QueueGone(token, message) => {
                    self.client.on_queue_gone(token, message, &mut self.results);
                }
                ClientEvent::Deliver { subscription, host, queue, deliveries } => {
                    if self.asked.as_ref().is_some_and(|asked| asked.subscription == subscription) {
                        self.deferred.push((subscription, host, queue, deliveries));
                    } else {
                        self.deliver(subscription, host, queue, deliveries);
                    }
                }
                ClientEvent::Cancelled(subscription) => {
                    self.automatic.remove(&subscription);
                    if self.client.forget_consumer(subscription).is_some() {
                        self.results.events.push(Event::Cancelled(subscription));
                    }
                }
                ClientEvent::Describe(tell) => {
                    let described = if self.shows_channel { vec![self.describe()] } else { Vec::new() };
                    // The caller may have given up.
                    let _gone = tell.send(described);
                }
                ClientEvent::AlarmsOver => {
                    if self.client.unblock() {
                        self.results.events.push(Event::Unblocked);
                    }
                }
                ClientEvent::CheckMemoryPermit => {
                    let waits = self.pending.is_some() || self.asked.is_some();
                    if self.client.wastes_memory(self.held_bytes(), waits) {
                        let text = "unfinished messages take room that others wait for";
                        let error = AmqpError::new(warren_types::ReplyCode::ResourceError, text);
                        self.results.events.push(Event::Close(error));
                    }
                }
                ClientEvent::Close(error) => self.results.events.push(Event::Close(error)),
                ClientEvent::Replaced { continues } => {
                    self.results.events.push(Event::Replaced { continues });
                }
            }
        }
    }

    fn describe(&mut self) -> ChannelInfo {
        let (total, recent, recent_ms) = self.client.channel_counts(CHANNEL);
        ChannelInfo {
            number: CHANNEL.0,
            unacknowledged: self.held.len() as u64,
            unconfirmed: None,
            transactional: false,
            prefetch: 0,
            global_prefetch: 0,
            consumers: self.client.consumers_of(CHANNEL),
            total,
            recent,
            recent_ms,
        }
    }

    fn held_bytes(&self) -> u64 {
        self.unfinished_bytes + self.waiting_bytes as u64
    }

    /// Counts the bytes of messages that the connection holds, and waits for a permit if all connections hold
    /// too many.
    fn count_memory(&mut self) {
        if self.client.needs_memory_permit(self.held_bytes(), true) && self.pending.is_none() {
            let permit = self.client.memory_permit();
            self.pending = Some(Box::pin(async move { Done::MemoryPermit(permit.await) }));
        }
    }

    /// Ends the connection: what the client published before is still carried out, its deliveries return to
    /// their queues, and its exclusive queues are deleted.
    pub(crate) async fn close(mut self) {
        self.pending = None;
        let undo = self.client.give_up_requests();
        if let Some(answer) = self.answer.take() {
            tokio::spawn(async move { undo.undo(answer.await).await });
        }
        for work in std::mem::take(&mut self.waiting) {
            if let Work::Publish { message, .. } = work {
                let publish = Publish { channel: CHANNEL, opening: 0, number: 0, mandatory: false, message };
                self.client.push(publish);
            }
        }
        // Publishes that this node's catalogue cannot route are dropped: there is no client left to tell.
        self.client.route(&View::Current, &mut self.results);
        for subscription in self.client.subscriptions() {
            self.client.unsubscribe(subscription);
        }
        let (written, unseen): (Vec<_>, Vec<_>) = self.held.drain().partition(|(_, held)| held.is_written);
        let sources = |held: Vec<(DeliveryRef, Held)>| {
            let mut sources: Vec<DeliveryRef> = held.into_iter().map(|(source, _)| source).collect();
            sources.sort_by_key(|source| source.position);
            sources
        };
        self.client.return_deliveries(&sources(written), ReturnReason::Failed);
        self.client.return_deliveries(&sources(unseen), ReturnReason::NeverDelivered);
        for (_, host, queue, deliveries) in std::mem::take(&mut self.deferred) {
            self.client.return_unseen(host, queue, &deliveries);
        }
        self.client.close().await;
    }
}
