//! The broker's session for one connection of any protocol. It accepts
//! [`Command`](warren_types::connection::Command)s and emits [`Event`](warren_types::connection::Event)s, and
//! handles authorization, routing retries, confirm tracking, consumer timeouts and memory limits.
//!
//! `warren-gateway` drives this module. The module sends work to [`crate::session`] and receives the results
//! through the connection's mailbox.

mod access;
mod admission;
mod authorize;
pub(crate) mod caller;
mod channel_limit;
mod claim;
mod close;
mod commands;
pub(crate) mod consuming;
mod events;
mod expiry;
mod links;
pub mod login;
mod memory;
mod outbox;
pub(crate) mod publishing;
mod quota;
pub(crate) mod requests;
pub(crate) mod stats;
pub(crate) mod streams;

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::task::AbortOnDropHandle;
use warren_api::calls::{ChannelInfo, ConnectionInfo, SocketStats, TlsInfo};
use warren_auth::ClientAddress;
use warren_types::link::LinkRequest;
use warren_types::request::{Get, Publish, Reply, Request};
use warren_types::{AckMode, AmqpError, ChannelNumber, QueueHost, ReplyCode, SubscriptionId};

pub use self::access::{AccessWatch, Authorizer, Need};
pub use self::claim::{Claimed, Stakes};
pub use self::expiry::CREDENTIAL_EXPIRED;
pub use crate::connections::registry::ClientEntry;

use self::access::consumers::ConsumerAccess;
use self::caller::Caller;
use self::channel_limit::UserChannels;
use self::commands::Scheduler;
use self::consuming::consumer_timeout::TimeoutTimer;
use self::consuming::consumers::Consumers;
use self::consuming::deliveries::Inbox;
use self::consuming::unacked::Unacked;
use self::login::LoginError;
use self::memory::MemoryShare;
use self::outbox::Outbox;
use self::publishing::confirms::Confirms;
use self::publishing::publisher::Publisher;
use self::publishing::transactions::Transactions;
use self::quota::CachedQuota;
use self::requests::dead_letter_barrier::DeadLetterBarrier;
use self::requests::in_flight::Requests;
use self::requests::performed::{Effect, RequestResult};
use crate::access::Principal;
use crate::audit::Protocol;
use crate::clock;
use crate::connections::registry::ClientEvent;
use crate::connections::traffic::Counters;
use crate::context::Broker;
use crate::limits::admission::Share;
use crate::mailbox::Mailbox;
use crate::session::handle::SessionInput;

/// Maximum number of concurrent `basic.get` requests from one connection to one host. The limit bounds memory
/// use, since each fetched message may be large and is buffered until the client reads it.
const GETS_MAX: usize = 4;

/// Information about a client that is available before the protocol handshake.
#[derive(Debug)]
pub struct Peer {
    /// The protocol, for the audit log.
    pub protocol: Protocol,
    /// How the protocol uses the session.
    pub mode: Mode,
    /// The connection's name in listings and in the log.
    pub name: String,
    /// The source of the connection.
    pub origin: ClientAddress,
    /// The result of the TLS handshake, if there was one.
    pub tls: Option<TlsInfo>,
    /// The user name from the client's certificate, or the reason why there is none.
    pub certified_user: Result<String, LoginError>,
    /// The user of an in-process client, which the EXTERNAL mechanism logs in without asking a backend.
    pub local_user: Option<Principal>,
    /// The virtual host of one of the node's own links, which backends receive with its password. Other clients have none.
    pub link_vhost: Option<String>,
    /// Whether the node has reached its connection limit. If so, the client cannot open a virtual host.
    pub exceeds_limit: bool,
}

/// How a protocol uses its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Requests on different channels run concurrently, and the protocol layer tracks unacknowledged
    /// deliveries.
    Multiplexed,
    /// A request blocks all later ordered commands until it completes, and the session tracks unacknowledged
    /// deliveries.
    Sequential,
}

/// The broker's session for one connection.
pub struct Client {
    caller: Caller,
    protocol: Protocol,
    mode: Mode,
    name: String,
    origin: ClientAddress,
    certified_user: Result<String, LoginError>,
    local_user: Option<Principal>,
    link_vhost: Option<String>,
    interception: publishing::interceptors::Interception,
    /// Closes the connection when its token expires.
    expiry: Option<AbortOnDropHandle<()>>,
    exceeds_limit: bool,
    entry: Arc<ClientEntry>,
    scheduler: Scheduler,
    requests: Requests,
    inbox: Inbox,
    outbox: Outbox,
    /// Batches and routes publishes. `None` until a virtual host is open.
    publisher: Option<Publisher>,
    confirms: Confirms,
    /// The hosts that the connection has published to.
    published_to: Vec<QueueHost>,
    /// Publishes whose queue was deleted before they arrived. They are routed again.
    orphaned: Vec<Publish>,
    barrier: DeadLetterBarrier,
    transactions: Transactions,
    consumers: Consumers,
    access: ConsumerAccess,
    unacked: Unacked,
    timeouts: TimeoutTimer,
    watch: links::QueueWatch,
    memory: MemoryShare,
    share: Share,
    quota: CachedQuota,
    user_channels: UserChannels,
    /// Semaphores that limit concurrent `basic.get` requests, by host. Empty for most connections.
    gets: HashMap<Option<QueueHost>, Arc<Semaphore>>,
    /// Reply senders for pending operator requests to list this connection's channels.
    pending_describes: Vec<oneshot::Sender<Vec<ChannelInfo>>>,
    /// Whether the connection owns exclusive queues, which are deleted when it closes.
    owns_queues: bool,
    /// The traffic counters for the connection's protocol. `None` for AMQP 0-9-1.
    protocol_traffic: Option<Arc<Counters>>,
    /// Whether the client has claimed its identifier.
    has_claimed: bool,
    /// Present while the connection is open and the event exchange is enabled.
    event_source: Option<Box<stats::event_source::EventSource>>,
    /// Identifies the client in the audit log and in events. Created by its first request.
    actor: std::sync::OnceLock<Arc<crate::audit::Actor>>,
}

impl Client {
    /// Registers a new connection, which appears in listings from now on.
    #[must_use]
    pub fn connect(broker: &Arc<Broker>, peer: Peer) -> Self {
        let Peer { protocol, mode, name, origin, tls, certified_user, local_user, link_vhost, exceeds_limit } =
            peer;
        let id = broker.clients.next_id();
        let mailbox = Arc::new(Mailbox::new());
        let info = ConnectionInfo {
            id,
            name: name.clone(),
            protocol: String::new(),
            user_provided_name: None,
            user: String::new(),
            vhost: String::new(),
            channels: 0,
            connected_at: clock::now().0,
            heartbeat_s: 0,
            frame_max: 0,
            channel_max: 0,
            mechanism: String::new(),
            socket_stats: SocketStats::default(),
            client_properties: warren_types::FieldTable::default(),
            node: broker.node(),
            open: Vec::new(),
            blocked: false,
            is_direct: link_vhost.is_some(),
            tls,
        };
        let entry = Arc::new(ClientEntry::new(Arc::clone(&mailbox), info));
        broker.clients.insert(id, Arc::clone(&entry));
        if broker.clients.is_stopping() {
            // The connection was accepted after shutdown had already closed the other connections.
            let error = AmqpError::new(ReplyCode::ConnectionForced, "broker is stopping");
            mailbox.push_urgent(ClientEvent::Close(error));
        } else if let Some(reason) = broker.client_refusal() {
            // The connection was accepted before the gate closed.
            mailbox.push_urgent(ClientEvent::Close(AmqpError::new(ReplyCode::ConnectionForced, &*reason)));
        }
        Self {
            caller: Caller {
                broker: Arc::clone(broker),
                connection: id,
                user: Arc::from(""),
                principal: Principal::internal(""),
                vhost: Arc::from(""),
                client_id: Arc::from(""),
                is_link: link_vhost.is_some(),
                mailbox,
                redeclared_exchanges: Arc::default(),
            },
            protocol,
            name,
            origin,
            entry,
            publisher: None,
            confirms: Confirms::default(),
            published_to: Vec::new(),
            orphaned: Vec::new(),
            mode,
            certified_user,
            local_user,
            link_vhost,
            interception: publishing::interceptors::Interception::new(broker, protocol),
            expiry: None,
            exceeds_limit,
            scheduler: Scheduler::default(),
            requests: Requests::default(),
            inbox: Inbox::default(),
            unacked: Unacked::default(),
            timeouts: TimeoutTimer::default(),
            pending_describes: Vec::new(),
            barrier: DeadLetterBarrier::default(),
            consumers: Consumers::default(),
            access: ConsumerAccess::default(),
            outbox: Outbox::default(),
            transactions: Transactions::default(),
            watch: links::QueueWatch::default(),
            memory: MemoryShare::default(),
            share: Share::default(),
            quota: CachedQuota::default(),
            user_channels: UserChannels::default(),
            gets: HashMap::new(),
            owns_queues: false,
            protocol_traffic: None,
            has_claimed: false,
            event_source: None,
            actor: std::sync::OnceLock::new(),
        }
    }

    /// The node that serves the connection.
    #[must_use]
    pub fn broker(&self) -> &Arc<Broker> {
        &self.caller.broker
    }

    /// Returns this connection's entry in the node's connection registry.
    #[must_use]
    pub fn entry(&self) -> &Arc<ClientEntry> {
        &self.entry
    }

    /// The user that the client has logged in as.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.caller.principal
    }

    /// Sets the protocol's client identifier, which topic permissions can refer to.
    pub fn identify(&mut self, client_id: &Arc<str>) {
        self.caller.client_id = Arc::clone(client_id);
    }

    /// Starts any request other than a recover, cancel or commit. Pass the result to
    /// [`Client::apply_result`], or to [`Undo::undo`] if the client has disconnected.
    fn perform(
        &mut self,
        channel: ChannelNumber,
        request: Request,
    ) -> (SubscriptionId, impl Future<Output = RequestResult> + Send + use<>) {
        let subscription = self.caller.broker.next_subscription();
        let refused = self.check_reply_consumer(channel, &request);
        self.note_destination(&request);
        let caller = self.caller.clone();
        let dead_letters = self.barrier.before(&request, &caller.broker);
        let place = match &request {
            Request::Get(Get { queue, ack_mode }) => {
                let spec = caller.local_queue(queue);
                self.gets(channel, *ack_mode, spec.as_ref().map(|spec| spec.id));
                Some(self.acquire_get_permit(spec.map(|spec| spec.host)))
            }
            _ => None,
        };
        let performed = async move {
            if let Err(refused) = refused {
                return RequestResult::with(Err(refused), Effect::NoConsumer { subscription });
            }
            dead_letters.await;
            let place = match place {
                Some(place) => match place.await {
                    Some(place) => Some(place),
                    // The client has disconnected, so do not fetch a message for it.
                    None => return Ok(Reply::Got(None)).into(),
                },
                None => None,
            };
            RequestResult { _permit: place, ..requests::perform(caller, request, subscription).await }
        };
        (subscription, self.actor().perform(performed))
    }

    /// If the request starts a direct reply-to consumer, checks that the channel may have one.
    ///
    /// # Errors
    /// Returns 406 if the consumer uses manual acknowledgement or the channel already has a direct reply-to
    /// consumer.
    fn check_reply_consumer(&mut self, channel: ChannelNumber, request: &Request) -> Result<(), AmqpError> {
        if let Request::Link(request) = request
            && let LinkRequest::Consume { consume, .. } = &**request
        {
            self.owns_queues |= consume.queue == warren_types::request::REPLY_QUEUE;
        }
        let Request::Consume(consume) = request else { return Ok(()) };
        if consume.queue != warren_types::request::REPLY_QUEUE {
            return Ok(());
        }
        let taken = self.publisher.as_ref().is_some_and(|publisher| publisher.has_reply_consumer(channel));
        let refusal = match (consume.ack_mode, taken) {
            (AckMode::Manual, _) => "reply consumer cannot acknowledge",
            (AckMode::Automatic, true) => "reply consumer already set",
            (AckMode::Automatic, false) => {
                // Set even if the request fails, since the reply queue may exist by then.
                self.owns_queues = true;
                return Ok(());
            }
        };
        Err(AmqpError::new(ReplyCode::PreconditionFailed, refusal))
    }

    /// Acquires a permit to fetch a message from `host`. Returns `None` if the connection has closed.
    fn acquire_get_permit(
        &mut self,
        host: Option<QueueHost>,
    ) -> impl Future<Output = Option<OwnedSemaphorePermit>> + Send + use<> {
        let permits = self.gets.entry(host).or_insert_with(|| Arc::new(Semaphore::new(GETS_MAX)));
        let place = Arc::clone(permits).acquire_owned();
        async move { place.await.ok() }
    }

    /// Deletes the connection's exclusive queues, and waits briefly for the deletion to complete.
    fn release_queues(&self) -> impl Future<Output = ()> + Send + use<> {
        let caller = self.caller.clone();
        async move { caller.broker.release_owner(caller.owner()).await }
    }
}

/// Undoes the requests of a closed connection, which would otherwise leave a consumer or an exclusive queue
/// behind.
struct Undo {
    caller: Caller,
}

impl Undo {
    /// Undoes a request that completed after its client disconnected.
    async fn undo(&self, performed: RequestResult) {
        let broker = &self.caller.broker;
        if let Ok(Reply::Got(Some(got))) = &performed.reply {
            let input = SessionInput::never_delivered(got.source.queue, vec![got.source.position]);
            // A session stops only when the node does.
            let _stopping = broker.session(got.source.host).inputs().send(input).await;
        }
        match performed.effect {
            Effect::Nothing | Effect::Binding | Effect::Rechecked | Effect::NoConsumer { .. } => {}
            Effect::Owner => broker.release_owner(self.caller.owner()).await,
            Effect::Consumer { subscription, host, .. } => {
                let input = SessionInput::Unsubscribe(subscription);
                let _stopping = broker.session(host).inputs().send(input).await;
            }
            Effect::ReplyConsumer { subscription, queue } => {
                let input = SessionInput::Unsubscribe(subscription);
                let _stopping = broker.session(queue.host).inputs().send(input).await;
                broker.release_owner(self.caller.owner()).await;
            }
        }
    }
}
