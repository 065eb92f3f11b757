//! The registry of this node's connections. It holds each connection's mailbox for confirms and deliveries,
//! and the details shown in listings.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_api::calls::{
    ChannelCounts, ChannelInfo, ConnectionCounts, ConnectionInfo, ListConnections, Traffic, VhostFlow,
};
use warren_proto::operate::ClientCounts;
use warren_types::connection::{Delivery, UNWRITTEN_MAX_BYTES};
use warren_types::{
    AmqpError, ConnectionId, PublishToken, QueueHost, QueueId, SessionPublish, SubscriptionId,
};

use super::delivery_counts::{AMQP_091, ConsumerMetrics, DeliveriesByProtocol};
use super::exchange_counts::ExchangeCounters;
use super::index::{ConnectionIndex, Key};
use super::meters::Meters;
use super::protocol_counts::{ProtocolCounters, ProtocolMetrics};
use super::socket_counts::SocketCounters;
use super::tally::Tally;
use super::traffic::Counters;
use super::unroutable::UnroutableRoutes;
use super::vhost_counts::{ClosedUsage, Usage, VhostMeter, vhost_flows};
use crate::mailbox::Mailbox;

/// An event for a connection from the rest of the node.
#[derive(Debug)]
pub(crate) enum ClientEvent {
    /// Publishes that one host has stored.
    Confirmed(Vec<PublishToken>),
    /// Publishes that one host has rejected.
    Rejected(Vec<PublishToken>),
    /// A publish whose queue was deleted before it arrived.
    QueueGone(PublishToken, Box<SessionPublish>),
    /// The node is about to close the connection, so its consumers get only the messages that would be lost with it.
    StopDeliveries,
    /// Messages for a consumer.
    Deliver {
        /// The consumer's subscription ID.
        subscription: SubscriptionId,
        /// The host of the consumer's queue.
        host: QueueHost,
        /// The queue.
        queue: QueueId,
        /// The deliveries, in the order in which the queue serves them.
        deliveries: Vec<Delivery>,
    },
    /// The consumer's request to drain its credit has completed.
    CreditDrained {
        /// The consumer.
        subscription: SubscriptionId,
        /// The limit of the grant that was drained.
        limit: u64,
    },
    /// The consumer was cancelled because its queue was deleted.
    Cancelled(SubscriptionId),
    /// An event for a protocol with links.
    Link(warren_types::link::LinkEvent),
    /// The consumer's transient queue has moved to another node, and the consumer has followed it.
    Moved(SubscriptionId),
    /// An alarm now blocks all publishers. Only protocols with links are told before they publish.
    AlarmRaised,
    /// An operator's request for the connection's channels and consumers.
    Describe(oneshot::Sender<Vec<ChannelInfo>>),
    /// An alarm has cleared, so a blocked connection may be able to continue.
    AlarmsCleared,
    /// Asks the connection to check the permissions of its consumers and subscriptions.
    CheckAccess,
    /// Asks the connection to check whether it is making progress with the memory it holds. See
    /// [`crate::client::Client::is_stalled_holding_memory`].
    CheckMemoryPermit,
    /// Asks the connection to close. The close is graceful if the connection's entry has a drain deadline,
    /// and immediate otherwise.
    Close(AmqpError),
    /// Ends a graceful close without waiting for the client's acks or its response. Outstanding confirms are still
    /// sent. The event is repeated until the connection has closed.
    GraceExpired(AmqpError),
    /// The client has stopped reading, and is disconnected without a reply.
    Disconnect,
    /// A newer connection has claimed this connection's name. See [`crate::client::Client::claim`].
    Replaced {
        /// Whether the newer connection resumes the session.
        continues: bool,
    },
}

/// A connection's entry in the registry, shared between its task and the rest of the node.
#[derive(Debug)]
pub struct ClientEntry {
    pub(crate) mailbox: Arc<Mailbox<ClientEvent>>,
    pub(crate) info: Mutex<ConnectionInfo>,
    pub(crate) flow: SocketCounters,
    /// The message counters, and the number of unconfirmed publishes.
    pub(crate) messages: Mutex<(ChannelCounts, u64)>,
    pub(crate) vhost: OnceLock<VhostMeter>,
    /// The virtual host and the user towards whose limits the connection counts.
    counted_for: OnceLock<(Arc<str>, Arc<str>)>,
    /// Identifies the internal user's password that the client has logged in with, or is 0.
    pub(crate) password: AtomicU64,
    /// The number of channels that have published.
    publishing: AtomicU32,
    consumers: AtomicU64,
    /// The queues that the connection may hold deliveries from. Change it through [`Clients`], which indexes it.
    pub(crate) consumed_queues: Mutex<BTreeSet<QueueId>>,
    /// The protocol's name in metrics. Unset for AMQP 0-9-1.
    protocol: OnceLock<&'static str>,
    /// The deadline for a graceful close. Unset until one is requested.
    pub(crate) drain_deadline: OnceLock<Instant>,
}

impl ClientEntry {
    /// Whether the connection's protocol has links.
    pub(crate) fn uses_links(&self) -> bool {
        self.protocol.get() == Some(&crate::audit::Protocol::Amqp10.as_str())
    }

    pub(crate) fn new(mailbox: Arc<Mailbox<ClientEvent>>, info: ConnectionInfo) -> Self {
        Self {
            mailbox,
            info: Mutex::new(info),
            flow: SocketCounters::default(),
            messages: Mutex::default(),
            vhost: OnceLock::new(),
            counted_for: OnceLock::new(),
            password: AtomicU64::new(0),
            publishing: AtomicU32::new(0),
            consumers: AtomicU64::new(0),
            consumed_queues: Mutex::default(),
            protocol: OnceLock::new(),

            drain_deadline: OnceLock::new(),
        }
    }

    /// Asks the connection to send its outstanding confirms and then to close, by `deadline` at the latest.
    /// Returns false if the connection has ended.
    pub(crate) fn close_gracefully(&self, error: AmqpError, deadline: Instant) -> bool {
        self.drain_deadline.get_or_init(|| deadline);
        self.mailbox.push_urgent(ClientEvent::Close(error))
    }

    /// Returns the authenticated user's name, or an empty string before login.
    #[must_use]
    pub fn user(&self) -> String {
        self.info.lock().user.clone()
    }

    /// Returns the user of a connection that has opened its virtual host.
    pub(crate) fn opened_by(&self) -> Option<&str> {
        self.counted_for.get().map(|(_, user)| &**user)
    }

    /// Counts bytes that were read from the socket.
    pub fn record_read(&self, octets: usize) {
        self.flow.record_read(octets);
    }

    /// Records the number of channels that have published.
    pub(crate) fn set_publishing_channels(&self, channels: u32) {
        self.publishing.store(channels, Ordering::Relaxed);
    }

    pub(crate) fn set_consumers(&self, consumers: usize) {
        self.consumers.store(consumers as u64, Ordering::Relaxed);
    }

    pub(crate) fn has_consumers(&self) -> bool {
        self.consumers.load(Ordering::Relaxed) > 0
    }

    /// Returns the protocol's name in metrics.
    pub(crate) fn metrics_protocol(&self) -> &'static str {
        self.protocol.get().copied().unwrap_or(AMQP_091)
    }

    /// Sets the protocol's name in metrics. Only the first call has an effect.
    pub(crate) fn set_metrics_protocol(&self, protocol: &'static str) {
        self.protocol.get_or_init(|| protocol);
    }

    /// Counts bytes that were written to the socket.
    pub fn record_written(&self, octets: usize) {
        self.flow.record_written(octets);
    }

    /// Records the number of bytes waiting to be written to the client.
    pub fn set_unwritten_bytes(&self, octets: usize) {
        self.flow.set_unwritten_bytes(octets);
    }

    /// Returns the connection's details for listings, without its channels.
    pub(crate) fn connection_info(&self) -> ConnectionInfo {
        ConnectionInfo { socket_stats: self.flow.sample(), ..self.info.lock().clone() }
    }

    fn usage(&self) -> Usage {
        let (messages, unconfirmed) = *self.messages.lock();
        Usage { messages, sockets: self.flow.totals(), unconfirmed }
    }

    /// Returns the number of bytes waiting for the client, in the write buffer and in queued deliveries.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        let deliveries = self.mailbox.sum(|event| match event {
            ClientEvent::Deliver { deliveries, .. } => {
                deliveries.iter().map(|delivery| delivery.message.size() as u64).sum()
            }
            ClientEvent::Confirmed(_)
            | ClientEvent::Rejected(_)
            | ClientEvent::QueueGone(..)
            | ClientEvent::CreditDrained { .. }
            | ClientEvent::Link(_)
            | ClientEvent::Moved(_)
            | ClientEvent::AlarmRaised
            | ClientEvent::StopDeliveries
            | ClientEvent::Cancelled(_)
            | ClientEvent::Describe(_)
            | ClientEvent::AlarmsCleared
            | ClientEvent::CheckMemoryPermit
            | ClientEvent::CheckAccess
            | ClientEvent::Replaced { .. }
            | ClientEvent::GraceExpired(_)
            | ClientEvent::Disconnect
            | ClientEvent::Close(_) => 0,
        });
        self.flow.unwritten.load(Ordering::Relaxed) + deliveries
    }
}

/// Returns a test entry for a connection that has no task.
#[cfg(test)]
pub(crate) fn test_entry() -> ClientEntry {
    let info = ConnectionInfo {
        id: ConnectionId(1),
        name: String::new(),
        protocol: String::new(),
        user_provided_name: None,
        user: String::new(),
        vhost: String::new(),
        channels: 0,
        connected_at: 0,
        heartbeat_s: 0,
        frame_max: 0,
        channel_max: 0,
        mechanism: String::new(),
        socket_stats: warren_api::calls::SocketStats::default(),
        client_properties: warren_types::FieldTable::default(),
        node: warren_types::NodeId(1),
        open: Vec::new(),
        blocked: false,
        is_direct: false,
        tls: None,
    };
    let mailbox = Arc::new(Mailbox::new());
    ClientEntry::new(mailbox, info)
}

/// A host's response to one of the node's own publishes, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Stored,
    Refused,
    /// The queues were deleted before the publish arrived.
    QueueGone,
}

pub(crate) type OutcomeMailbox = Mailbox<(PublishToken, Outcome)>;

/// All connections of this node.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    next: AtomicU64,
    open: RwLock<HashMap<ConnectionId, Arc<ClientEntry>>>,
    index: ConnectionIndex,
    /// The mailboxes that receive confirms for the node's own publishes.
    internal_publishers: RwLock<HashMap<ConnectionId, Arc<OutcomeMailbox>>>,
    /// Open channels by user.
    channels: Tally,
    /// The connections that have opened a virtual host.
    by_vhost: Tally,
    by_user: Tally,
    traffic: Arc<Counters>,
    protocols: ProtocolCounters,
    pub(crate) deliveries: DeliveriesByProtocol,
    exchanges: Arc<Meters<ExchangeCounters>>,
    pub(crate) closed: ClosedUsage,
    pub(crate) unroutable: UnroutableRoutes,
    /// Whether the node is stopping. If so, new connections are closed immediately.
    is_stopping: AtomicBool,
    /// Shared by the connections that are routing a batch of publishes.
    routing: RwLock<()>,
}

impl Clients {
    /// A connection holds this guard from looking up a batch's routes until it has passed the batch on.
    pub(crate) fn begin_routing(&self) -> RwLockReadGuard<'_, ()> {
        self.routing.read()
    }

    /// Blocks until the batches that other threads are routing have been passed on.
    pub(crate) fn wait_for_routing(&self) {
        drop(self.routing.write());
    }

    pub(crate) fn next_id(&self) -> ConnectionId {
        ConnectionId(self.next.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub(crate) fn insert(&self, id: ConnectionId, registered: Arc<ClientEntry>) {
        let keys = Key::all_of(&registered.info.lock());
        self.index.update(id, [], keys);
        self.open.write().insert(id, registered);
        self.traffic.add(Traffic { connection_created: 1, ..Traffic::default() });
    }

    /// Sets the user and the virtual host under which a connection is listed. The first user stays.
    pub(crate) fn identify(&self, id: ConnectionId, user: &str, vhost: &str) {
        let Some(entry) = self.get(id) else { return };
        let [before, now] = {
            let mut info = entry.info.lock();
            let before = Key::all_of(&info);
            if info.user.is_empty() {
                user.clone_into(&mut info.user);
            }
            vhost.clone_into(&mut info.vhost);
            [before, Key::all_of(&info)]
        };
        self.index.update(id, before, now);
    }

    /// Records that a connection consumes from a queue.
    pub(crate) fn add_consumed_queue(&self, id: ConnectionId, queue: QueueId) {
        if self.get(id).is_some_and(|entry| entry.consumed_queues.lock().insert(queue)) {
            self.index.update(id, [], [Key::Queue(queue)]);
        }
    }

    /// Forgets deleted queues that a connection has consumed from. They must be sorted.
    pub(crate) fn remove_consumed_queues(&self, id: ConnectionId, queues: Vec<QueueId>) {
        if let Some(entry) = self.get(id) {
            entry.consumed_queues.lock().retain(|queue| queues.binary_search(queue).is_err());
            self.index.update(id, queues.into_iter().map(Key::Queue), []);
        }
    }

    /// Returns the connections that pass a request's filters.
    pub(crate) fn select(&self, request: &ListConnections) -> Vec<Arc<ClientEntry>> {
        let mut entries = match (request.id, Key::narrowest(request)) {
            (Some(id), _) => Vec::from_iter(self.get(id)),
            (None, keys) if keys.is_empty() => self.all(),
            (None, keys) => self.index.find(keys).into_iter().filter_map(|id| self.get(id)).collect(),
        };
        let queues = BTreeSet::from_iter(request.queues.iter().copied());
        entries.retain(|entry| queues.is_empty() || !entry.consumed_queues.lock().is_disjoint(&queues));
        entries.retain(|entry| request.includes(&entry.info.lock()));
        entries
    }

    /// Counts the connections and channels of one user, or of all.
    pub(crate) fn count_open(&self, user: Option<&str>) -> ConnectionCounts {
        match user {
            Some(user) => {
                ConnectionCounts { connections: self.by_user.get(user), channels: self.channels.get(user) }
            }
            None => ConnectionCounts { connections: self.len() as u64, channels: self.channels.total() },
        }
    }

    /// Marks the node as stopping, so that it serves no more connections.
    pub(crate) fn end(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Allocates an internal publisher's ID, and the mailbox for its confirms.
    pub(crate) fn register_internal_publisher(&self) -> (ConnectionId, Arc<OutcomeMailbox>) {
        let (id, mailbox) = (self.next_id(), Arc::new(Mailbox::new()));
        self.internal_publishers.write().insert(id, Arc::clone(&mailbox));
        (id, mailbox)
    }

    pub(crate) fn unregister_internal_publisher(&self, id: ConnectionId) {
        self.internal_publishers.write().remove(&id);
    }

    /// Ends the internal publishers' waits for their confirms.
    pub(crate) fn discard_internal_publishes(&self) {
        self.internal_publishers.write().drain().for_each(|(_, mailbox)| mailbox.close());
    }

    /// Counts this node's connections to `vhost`, and the connections and channels that `user` has on this
    /// node.
    pub(crate) fn count(&self, vhost: &str, user: &str) -> ClientCounts {
        ClientCounts {
            vhost_connections: self.by_vhost.get(vhost),
            user_connections: self.by_user.get(user),
            user_channels: self.channels_of(user),
        }
    }

    /// Counts a connection towards the limits of its virtual host and its user, until it is removed.
    pub(crate) fn count_opened(&self, entry: &ClientEntry, vhost: &Arc<str>, user: &Arc<str>) {
        if entry.counted_for.set((Arc::clone(vhost), Arc::clone(user))).is_ok() {
            self.by_vhost.change(vhost, 0, 1);
            self.by_user.change(user, 0, 1);
        }
    }

    pub(crate) fn channels_of(&self, user: &str) -> u64 {
        self.channels.get(user)
    }

    /// The per-exchange counters.
    pub(crate) fn exchanges(&self) -> &Arc<Meters<ExchangeCounters>> {
        &self.exchanges
    }

    /// The traffic counters of all clients.
    pub(crate) fn traffic(&self) -> &Arc<Counters> {
        &self.traffic
    }

    /// Returns the traffic counters for protocols other than AMQP 0-9-1.
    pub(crate) fn protocols(&self) -> &ProtocolCounters {
        &self.protocols
    }

    /// The traffic of each protocol other than AMQP 0-9-1.
    pub(crate) fn by_protocol(&self) -> Vec<ProtocolMetrics> {
        let open = self.open.read();
        self.protocols.snapshot(|protocol| {
            let speakers = open.values().filter(|client| client.protocol.get() == Some(&protocol));
            speakers.map(|client| u64::from(client.publishing.load(Ordering::Relaxed))).sum()
        })
    }

    /// The consumers and deliveries of each protocol.
    pub(crate) fn consumers_by_protocol(&self) -> Vec<ConsumerMetrics> {
        let mut consumers: BTreeMap<&str, u64> = BTreeMap::new();
        for client in self.open.read().values() {
            *consumers.entry(client.metrics_protocol()).or_default() +=
                client.consumers.load(Ordering::Relaxed);
        }
        self.deliveries.snapshot(&consumers)
    }

    /// Records that one of the user's connections went from `before` to `now` channels.
    pub(crate) fn count_channels(&self, user: &Arc<str>, before: usize, now: usize) {
        self.traffic.add(Traffic {
            channel_created: now.saturating_sub(before) as u64,
            channel_closed: before.saturating_sub(now) as u64,
            ..Traffic::default()
        });
        self.channels.change(user, before as u64, now as u64);
    }

    pub(crate) fn remove(&self, id: ConnectionId) {
        // The lock keeps the connection from being counted twice or not at all.
        let mut open = self.open.write();
        if let Some(entry) = open.remove(&id) {
            let keys = Key::all_of(&entry.info.lock());
            let queues = Vec::from_iter(entry.consumed_queues.lock().iter().copied().map(Key::Queue));
            self.index.update(id, keys.into_iter().chain(queues), []);
            self.closed.add(entry.vhost.get(), entry.usage());
            if let Some((vhost, user)) = entry.counted_for.get() {
                self.by_vhost.change(vhost, 1, 0);
                self.by_user.change(user, 1, 0);
            }
            self.traffic.add(Traffic { connection_closed: 1, ..Traffic::default() });
        }
    }

    /// Returns the traffic of all connections since the node started.
    pub(crate) fn usage(&self) -> Usage {
        self.closed.total(self.open.read().values().map(|entry| entry.usage()))
    }

    pub(crate) fn vhost_flows(&self, vhosts: &[VhostMeter]) -> Vec<VhostFlow> {
        vhost_flows(
            vhosts,
            self.open.read().values().filter_map(|entry| Some((entry.vhost.get()?, entry.usage()))),
        )
    }

    /// Like [`Self::vhost_flows`], but visits only the connections of one virtual host.
    pub(crate) fn flow_of_vhost(&self, vhost: VhostMeter) -> Vec<VhostFlow> {
        let open = self.open.read();
        let entries =
            self.index.find([Key::Vhost((*vhost.vhost).into())]).into_iter().filter_map(|id| open.get(&id));
        vhost_flows(&[vhost], entries.filter_map(|entry| Some((entry.vhost.get()?, entry.usage()))))
    }

    /// Updates the rates of the node, its virtual hosts and its sockets, whose counters change too often to sample each
    /// change.
    pub(crate) fn sample_rates(&self, vhosts: &[VhostMeter]) {
        self.traffic.snapshot();
        self.vhost_flows(vhosts);
        let now = crate::clock::now();
        self.open.read().values().for_each(|entry| entry.flow.record_sample(now));
    }

    /// Returns the number of channels that have published.
    pub(crate) fn publishers(&self) -> u64 {
        let open = self.open.read();
        open.values().map(|client| u64::from(client.publishing.load(Ordering::Relaxed))).sum()
    }

    pub(crate) fn len(&self) -> usize {
        self.open.read().len()
    }

    /// Returns the connections whose write buffer is full because the client is not reading.
    pub(crate) fn slow_clients(&self) -> Vec<(ConnectionId, Arc<ClientEntry>)> {
        let open = self.open.read();
        let slow_clients = |registered: &&Arc<ClientEntry>| {
            registered.flow.unwritten.load(Ordering::Relaxed) >= UNWRITTEN_MAX_BYTES as u64
        };
        let slow_clients = open.iter().filter(|(_, registered)| slow_clients(registered));
        slow_clients.map(|(id, registered)| (*id, Arc::clone(registered))).collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<ClientEntry>> {
        self.open.read().values().cloned().collect()
    }

    /// Makes every connection check whether it may publish again.
    pub(crate) fn retry_blocked(&self) {
        for connection in self.all() {
            // A connection that has ended needs no event.
            let _gone = connection.mailbox.push(ClientEvent::AlarmsCleared);
        }
    }

    /// Returns publishes whose queues were deleted to their publishers. A publish without confirms is dropped.
    pub(crate) fn return_orphaned_publishes(&self, publishes: Vec<(PublishToken, SessionPublish)>) {
        for (token, publish) in publishes.into_iter().filter(|(token, _)| token.number != 0) {
            if let Some(client) = self.get(token.connection) {
                let _gone = client.mailbox.push(ClientEvent::QueueGone(token, Box::new(publish)));
            } else if let Some(mailbox) = self.internal_publishers.read().get(&token.connection) {
                let _gone = mailbox.push((token, Outcome::QueueGone));
            }
        }
    }

    pub(crate) fn get(&self, connection: ConnectionId) -> Option<Arc<ClientEntry>> {
        self.open.read().get(&connection).cloned()
    }

    /// Reports confirms or rejections to the connections that made these publishes.
    pub(crate) fn settle_publishes(&self, tokens: &[PublishToken], rejected: bool) {
        let open = self.open.read();
        for tokens in tokens.chunk_by(|a, b| a.connection == b.connection) {
            let Some(first) = tokens.first() else { continue };
            // Publishes without confirms need no response.
            let waited: Vec<PublishToken> =
                tokens.iter().filter(|token| token.number != 0).copied().collect();
            if waited.is_empty() {
                continue;
            }
            if let Some(client) = open.get(&first.connection) {
                let event =
                    if rejected { ClientEvent::Rejected(waited) } else { ClientEvent::Confirmed(waited) };
                // The connection may have closed.
                let _gone = client.mailbox.push(event);
            } else if let Some(mailbox) = self.internal_publishers.read().get(&first.connection) {
                let outcome = if rejected { Outcome::Refused } else { Outcome::Stored };
                let _gone = mailbox.push_all(&mut waited.into_iter().map(|token| (token, outcome)).collect());
            }
        }
    }
}

#[cfg(test)]
mod tests;
