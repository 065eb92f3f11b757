//! Tracks a node's peers, including their identities, connections and liveness.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tonic::Request;
use warren_tls::server::Expiries;
use warren_types::{GroupId, NodeId, QueueHost};

use crate::bulk;
use crate::dial::{KEEPALIVE_TIMEOUT, client, dial};
use crate::generated::CallRequest;
use crate::inbound::Inbound;
use crate::light_publishers::LightPublishers;
use crate::link::{self, handshake};
use crate::relay::Route;
use crate::remote::registry::{Registry, RemoteService};
use crate::rope::Rope;
use crate::shared::{Client, Connection, Link, Shared, StreamPair, broken, host_to_header};
use crate::tls::Security;
use crate::{ClockVerdict, Hello, HelloError, PeerTable, RpcError, SharedBodies, batch, latency};

/// Maximum payload size of a call on the urgent connection. Larger calls use the bulk connection.
const URGENT_BYTES: usize = 64 * 1024;
/// A cheap handle to this node's peers. The connections close when the last handle is dropped.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
    _guard: Arc<ShutdownGuard>,
}

/// Stops the peers' tasks when dropped.
struct ShutdownGuard(Weak<Shared>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            let links = std::mem::take(&mut *shared.links.lock());
            links.values().for_each(|link| link.wake.notify_one());
        }
    }
}

impl Peers {
    /// Creates an empty set of peers without authentication. `hello` describes this node.
    #[must_use]
    pub fn new(hello: Hello) -> Self {
        Self::secured(hello, Security::plain())
    }

    /// Creates an empty set of peers that authenticate with `security`. `hello` describes this node.
    #[must_use]
    pub fn secured(hello: Hello, security: Security) -> Self {
        let gossip = watch::Sender::default();
        let shared = Arc::new(Shared {
            hello: RwLock::new(hello),
            links: Mutex::default(),
            table: watch::Sender::default(),
            light_publishers: Arc::new(LightPublishers::new(gossip.clone())),
            gossip,
            alarms: AtomicU32::new(0),
            minimum_log_format: AtomicU32::new(0),
            bodies: Arc::default(),
            security,
            contacts: Mutex::default(),
            avoided: Mutex::default(),
            stopping: Mutex::default(),
            clocks: Mutex::default(),
            congestion: Mutex::default(),
            remote: Registry::default(),
        });
        let guard = Arc::new(ShutdownGuard(Arc::downgrade(&shared)));
        Self { shared, _guard: guard }
    }

    /// Offers `service` to the paired cluster on this node's cluster port. The service is released when the port
    /// closes, so it may own these peers.
    pub fn serve_remote(&self, service: Arc<dyn RemoteService>) {
        self.shared.remote.register(service);
    }

    /// The identity that this node currently sends in handshakes.
    #[must_use]
    pub fn own_hello(&self) -> Hello {
        self.shared.hello()
    }

    /// Refuses later handshakes with nodes that do not support this log format.
    pub fn require_log_format(&self, log_format: u32) {
        self.shared.minimum_log_format.store(log_format, Ordering::Release);
    }

    /// The log format that peers must support, or 0 if none is set.
    #[must_use]
    pub fn required_log_format(&self) -> u32 {
        self.shared.minimum_log_format.load(Ordering::Acquire)
    }

    /// Changes the identity that this node sends in handshakes.
    pub fn update_hello(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut self.shared.hello.write());
    }

    /// Adds a peer or updates its address, and keeps it connected. Does nothing if `node` is this node. Must
    /// be called within a tokio runtime.
    pub fn set(&self, node: NodeId, address: &str) {
        if let Some(link) = self.shared.upsert_peer(node, address) {
            tokio::spawn(link::run(self.shared.clone(), link));
        }
    }

    /// Sets the addresses that this node must not dial. An address is dialed again once a member has advertised it in a
    /// handshake.
    pub fn avoid(&self, addresses: BTreeSet<String>) {
        *self.shared.avoided.lock() = addresses;
    }

    /// The addresses that this node still avoids.
    #[must_use]
    pub fn avoided(&self) -> BTreeSet<String> {
        self.shared.avoided.lock().clone()
    }

    /// Records a peer's name, so that logs can show it before the first handshake.
    pub fn set_name(&self, node: NodeId, name: &str) {
        self.shared.table.send_if_modified(|table| {
            let is_unnamed = table.get(&node).is_some_and(|peer| peer.name.is_empty() && !name.is_empty());
            if is_unnamed && let Some(peer) = Arc::make_mut(table).get_mut(&node) {
                name.clone_into(&mut peer.name);
            }
            is_unnamed
        });
    }

    /// Records whether a peer is about to stop, in which case its exit causes no warning.
    pub fn set_stopping(&self, node: NodeId, is_stopping: bool) {
        let mut stopping = self.shared.stopping.lock();
        if is_stopping {
            stopping.insert(node);
        } else {
            stopping.remove(&node);
        }
    }

    /// A node's name for logs. Falls back to its address, and then to its id.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.shared.name_of(node)
    }

    /// The names of several nodes for logs, separated by commas.
    pub fn names_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        nodes.into_iter().map(|node| self.name_of(node)).collect::<Vec<_>>().join(",")
    }

    /// Removes a peer and closes its connections.
    pub fn remove(&self, node: NodeId) {
        let link = self.shared.links.lock().remove(&node);
        if let Some(link) = link {
            link.wake.notify_one();
        }
        self.shared.table.send_modify(|table| {
            Arc::make_mut(table).remove(&node);
        });
    }

    /// Sets the gossip, a small payload that is sent to the peers with every heartbeat. A change is sent
    /// immediately.
    pub fn set_gossip(&self, gossip: Bytes) {
        self.shared.gossip.send_if_modified(|current| {
            let changed = *current != gossip;
            *current = gossip;
            changed
        });
    }

    /// The last value passed to [`Self::set_alarms`].
    #[must_use]
    pub fn alarms(&self) -> u32 {
        self.shared.alarms.load(Ordering::Relaxed)
    }

    /// Sets the resource alarms that every heartbeat carries, and sends them immediately. The caller defines the bits;
    /// 0 means no alarm.
    pub fn set_alarms(&self, alarms: u32) {
        self.shared.alarms.store(alarms, Ordering::Relaxed);
        // The tasks that send gossip send the alarms too.
        self.shared.gossip.send_modify(|_| ());
    }

    /// The reports of light publishers, which every heartbeat carries.
    #[must_use]
    pub fn light_publishers(&self) -> Arc<LightPublishers> {
        Arc::clone(&self.shared.light_publishers)
    }

    /// The bodies that this node shares with its peers.
    #[must_use]
    pub fn bodies(&self) -> &Arc<SharedBodies> {
        &self.shared.bodies
    }

    /// Subscribes to the peers' states.
    #[must_use]
    pub fn liveness(&self) -> watch::Receiver<PeerTable> {
        self.shared.table.subscribe()
    }

    /// The current state of every peer.
    #[must_use]
    pub fn table(&self) -> PeerTable {
        self.shared.table.borrow().clone()
    }

    /// Returns the nodes that `node` can reach without a relay, including itself, in ascending order. Returns
    /// `None` if they are not known.
    #[must_use]
    pub fn seen_by(&self, node: NodeId) -> Option<Vec<NodeId>> {
        if node == self.shared.hello.read().node {
            return Some(self.shared.sees());
        }
        let table = self.table();
        let peer = table.get(&node).filter(|peer| peer.is_connected() && !peer.sees.is_empty());
        peer.map(|peer| peer.sees.clone())
    }

    /// Returns the standing latency (the round-trip time of the fastest recent responses) to the fastest
    /// peer. A single slow peer does not raise it.
    #[must_use]
    pub fn network_latency(&self) -> Duration {
        self.shared.network_latency(None)
    }

    /// Returns the time to add to a timeout when all peers are slow, or the network was recently congested. This
    /// is zero on a normal network, and at most five seconds.
    #[must_use]
    pub fn extra_timeout(&self) -> Duration {
        self.shared.extra_timeout()
    }

    /// Like [`Self::extra_timeout`], but only for congestion. It is zero unless all responding peers were behind
    /// standing queues so recently that connections may still be stalled.
    #[must_use]
    pub fn congestion_timeout(&self) -> Duration {
        self.shared.congestion_timeout()
    }

    /// Like [`Self::extra_timeout`], but only for the latency of the link to one peer.
    #[must_use]
    pub fn extra_timeout_for(&self, node: NodeId) -> Duration {
        let standing = self.shared.links.lock().get(&node).map(|link| link.latency.lock().standing());
        latency::extra_timeout(standing.unwrap_or_default())
    }

    /// Returns the fastest round trip ever measured to a peer, or zero if there is no measurement yet.
    #[must_use]
    pub fn min_round_trip(&self, node: NodeId) -> Duration {
        self.shared.links.lock().get(&node).map(|link| link.latency.lock().min()).unwrap_or_default()
    }

    /// Compares this node's wall clock, as it is now, with its peers'.
    #[must_use]
    pub fn clock_verdict(&self) -> ClockVerdict {
        let (table, mut clocks) = (self.table(), self.shared.clocks.lock());
        let offset = clocks.own_offset();
        clocks.judge(offset, &table)
    }

    /// Returns a lower bound of how far a peer's wall clock is ahead of this node's.
    #[must_use]
    pub fn clock_lead(&self, node: NodeId) -> Duration {
        self.shared.clocks.lock().lead_of(node)
    }

    /// Whether this node still uses a connection that it opened without authentication. It replaces those as soon as
    /// it presents a secret.
    #[must_use]
    pub fn has_plain_links(&self) -> bool {
        let is_plain = |link: &Arc<Link>| link.connection.borrow().as_ref().is_some_and(|open| open.is_plain);
        self.shared.links.lock().values().any(is_plain)
    }

    /// Returns the expiry times of the certificates that new connections use, if this node has any.
    #[must_use]
    pub fn certificate_expiries(&self) -> Option<Expiries> {
        self.shared.security.keys()?.expiries.clone()
    }

    /// Whether this node's wall clock has jumped away from the majority's. Cheap unless the clock has jumped.
    #[must_use]
    pub fn has_clock_jumped_away(&self) -> bool {
        let has_jumped = self.shared.clocks.lock().has_jumped();
        has_jumped && self.clock_verdict() == ClockVerdict::Skewed
    }

    /// Returns the addresses of cluster members that sent a handshake to this node while it belonged to no
    /// cluster.
    #[must_use]
    pub fn callers(&self) -> Vec<String> {
        self.shared.contacts.lock().callers()
    }

    /// Returns the addresses of nodes in other clusters with which this node has recently exchanged a
    /// handshake.
    #[must_use]
    pub fn foreign_nodes(&self) -> Vec<String> {
        self.shared.contacts.lock().foreign(Instant::now())
    }

    /// Requests the identity of the node at an address, over a temporary connection.
    ///
    /// # Errors
    /// Returns [`HelloError`] if no node responds, or if the node is incompatible with this one.
    pub fn hello<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Hello, HelloError>> {
        Box::pin(async move {
            let route = Route::Direct(self.shared.security.clone());
            let (channel, _open) = dial(address, &route, KEEPALIVE_TIMEOUT, Arc::default()).await?;
            let mut client = client(channel);
            handshake(&mut client, &self.shared, address).await
        })
    }

    /// Sends a request to a group on a peer. Small requests use the urgent connection.
    ///
    /// # Errors
    /// Returns [`RpcError`] if the request fails or times out. The outcome is unknown unless the error is
    /// `NotConnected` or `Remote`.
    pub fn call(
        &self,
        node: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RpcError>> {
        let is_urgent = payload.len() <= URGENT_BYTES;
        let choose =
            move |connection: Connection| if is_urgent { connection.urgent } else { connection.bulk };
        self.call_on(choose, node, CallRequest { group: group.0, kind, payload }, deadline)
    }

    /// Like [`Peers::call`], but always uses the bulk connection, so that a large response delays no heartbeat.
    ///
    /// # Errors
    /// Returns the same errors as [`Peers::call`].
    pub fn call_bulk(
        &self,
        node: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RpcError>> {
        self.call_on(
            |connection| connection.bulk,
            node,
            CallRequest { group: group.0, kind, payload },
            deadline,
        )
    }

    fn call_on(
        &self,
        choose: impl FnOnce(Connection) -> Client + Send + 'static,
        node: NodeId,
        request: CallRequest,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, RpcError>> {
        Box::pin(async move {
            let mut client = choose(self.shared.connection(node)?);
            let mut request = Request::new(request);
            self.shared.hello.read().caller().write(request.metadata_mut());
            let reply = match tokio::time::timeout(deadline, client.call(request)).await {
                Ok(Ok(reply)) => reply.into_inner(),
                Ok(Err(status)) => return Err(broken(node, &status)),
                Err(_) => return Err(RpcError::TimedOut(node)),
            };
            batch::result(node, reply)
        })
    }

    /// Streams append requests to a group on a peer over the bulk connection, and returns the stream of
    /// responses. Dropping the response stream closes both directions.
    ///
    /// # Errors
    /// Returns [`RpcError`] if the peer is not connected or refuses the stream. A later error ends the
    /// stream.
    pub fn append_stream(
        &self,
        node: NodeId,
        group: GroupId,
        appends: impl Stream<Item = Rope> + Send + 'static,
    ) -> BoxFuture<'_, Result<Inbound, RpcError>> {
        self.open_appends(node, group, Box::pin(appends))
    }

    fn open_appends(
        &self,
        node: NodeId,
        group: GroupId,
        appends: BoxStream<'static, Rope>,
    ) -> BoxFuture<'_, Result<Inbound, RpcError>> {
        Box::pin(self.shared.open_stream(node, bulk::APPEND_PATH, group.0.to_string(), appends))
    }

    /// Opens a session with a queue host on a peer, over the bulk connection.
    ///
    /// # Errors
    /// See [`Peers::append_stream`].
    pub fn open_session(&self, node: NodeId, host: QueueHost) -> BoxFuture<'_, Result<StreamPair, RpcError>> {
        Box::pin(async move { self.shared.open_pair(node, bulk::SESSION_PATH, host_to_header(host)).await })
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}
