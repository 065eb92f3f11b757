//! The peers of a node: their identities, the connections to them, and their liveness.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::Stream;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tonic::Request;
use warren_types::{GroupId, NodeId, QueueHost};

use crate::bulk::Rope;
use crate::dial::{client, dial};
use crate::generated::CallRequest;
use crate::inbound::Inbound;
use crate::link::{self, greet};
use crate::relay::Way;
use crate::shared::{Shared, StreamPair, broken, host_to_header};
use crate::tls::Security;
use crate::{Hello, HelloError, PeerTable, RpcError, latency, together};

/// Calls with more than this go over the bulk connection.
const URGENT_BYTES: usize = 64 * 1024;
/// This node's peers. A cheap handle; the connections live as long as the last one.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
    _alive: Arc<Alive>,
}

/// Ends the peers' tasks when the last handle goes.
struct Alive(Weak<Shared>);

impl Drop for Alive {
    fn drop(&mut self) {
        if let Some(shared) = self.0.upgrade() {
            let links = std::mem::take(&mut *shared.links.lock());
            links.values().for_each(|link| link.poke.notify_one());
        }
    }
}

impl Peers {
    /// No peers yet, without authentication. `hello` describes this node.
    #[must_use]
    pub fn new(hello: Hello) -> Self {
        Self::secured(hello, Security::plain())
    }

    /// No peers yet. `hello` describes this node; `security` is how it and others authenticate each other.
    #[must_use]
    pub fn secured(hello: Hello, security: Security) -> Self {
        let shared = Arc::new(Shared {
            hello: RwLock::new(hello),
            links: Mutex::default(),
            table: watch::Sender::default(),
            gossip: watch::Sender::default(),
            alarms: AtomicU32::new(0),
            security,
            contacts: Mutex::default(),
        });
        let alive = Arc::new(Alive(Arc::downgrade(&shared)));
        Self { shared, _alive: alive }
    }

    /// This node's present description of itself.
    #[must_use]
    pub fn own_hello(&self) -> Hello {
        self.shared.hello()
    }

    /// Changes what this node says of itself from now on.
    pub fn update_hello(&self, change: impl FnOnce(&mut Hello)) {
        change(&mut self.shared.hello.write());
    }

    /// Adds a peer or its new address, and keeps it connected. Ignored for this node itself. Must be called
    /// within a tokio runtime.
    pub fn set(&self, node: NodeId, address: &str) {
        if let Some(link) = self.shared.learn(node, address) {
            tokio::spawn(link::run(self.shared.clone(), link));
        }
    }

    /// Removes a peer and closes its connections.
    pub fn remove(&self, node: NodeId) {
        let link = self.shared.links.lock().remove(&node);
        if let Some(link) = link {
            link.poke.notify_one();
        }
        self.shared.table.send_modify(|table| {
            Arc::make_mut(table).remove(&node);
        });
    }

    /// Sends `gossip` with every heartbeat from now on, and at once if it is new: a few bytes that every peer
    /// should know of this node.
    pub fn set_gossip(&self, gossip: Bytes) {
        self.shared.gossip.send_if_modified(|told| {
            let news = *told != gossip;
            *told = gossip;
            news
        });
    }

    /// What [`Self::set_alarms`] was given last.
    #[must_use]
    pub fn alarms(&self) -> u32 {
        self.shared.alarms.load(Ordering::Relaxed)
    }

    /// Sends `alarms` with every heartbeat from now on, and at once: the resources that this node is short
    /// of, in the callers' encoding; 0 is none.
    pub fn set_alarms(&self, alarms: u32) {
        self.shared.alarms.store(alarms, Ordering::Relaxed);
        // Waking the senders of gossip sends the alarms, too.
        self.shared.gossip.send_modify(|_| ());
    }

    /// Every peer's state, and each change of it.
    #[must_use]
    pub fn liveness(&self) -> watch::Receiver<PeerTable> {
        self.shared.table.subscribe()
    }

    /// Every peer's state now.
    #[must_use]
    pub fn table(&self) -> PeerTable {
        self.shared.table.borrow().clone()
    }

    /// The nodes that a peer reaches without the help of another one, itself included, ascending; `None`
    /// where that is not known.
    #[must_use]
    pub fn seen_by(&self, node: NodeId) -> Option<Vec<NodeId>> {
        if node == self.shared.hello.read().node {
            return Some(self.shared.sees());
        }
        let table = self.table();
        let peer = table.get(&node).filter(|peer| peer.is_connected() && !peer.sees.is_empty());
        peer.map(|peer| peer.sees.clone())
    }

    /// The standing round-trip time to the fastest peer. One slow peer does not raise it.
    #[must_use]
    pub fn network_latency(&self) -> Duration {
        self.shared.network_latency(None)
    }

    /// The time to add to a timeout because every peer is slow. Zero on a normal network, and at most five seconds.
    #[must_use]
    pub fn extra_timeout(&self) -> Duration {
        latency::extra_timeout(self.network_latency())
    }

    /// The fastest round trip ever measured to a peer, or zero.
    #[must_use]
    pub fn min_round_trip(&self, node: NodeId) -> Duration {
        self.shared.links.lock().get(&node).map(|link| link.latency.lock().min()).unwrap_or_default()
    }

    /// The addresses of cluster members that have greeted this node while it belonged to no cluster.
    #[must_use]
    pub fn callers(&self) -> Vec<String> {
        self.shared.contacts.lock().callers()
    }

    /// The addresses of the nodes of another cluster that this node has recently greeted or been greeted by.
    #[must_use]
    pub fn foreign_nodes(&self) -> Vec<String> {
        self.shared.contacts.lock().foreign(Instant::now())
    }

    /// Asks the node at an address for its identity, over a connection of its own.
    ///
    /// # Errors
    /// [`HelloError`] when no node answers, or one that must not talk to this one.
    pub async fn hello(&self, address: &str) -> Result<Hello, HelloError> {
        let (channel, _open) = dial(address, &Way::Direct(self.shared.security.clone())).await?;
        let mut client = client(channel);
        greet(&mut client, &self.shared, address).await
    }

    /// Puts a question to a group on a peer. Small ones go over the urgent connection.
    ///
    /// # Errors
    /// [`RpcError`]; only `NotConnected` and `Remote` say for sure what happened.
    pub async fn call(
        &self,
        node: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RpcError> {
        let connection = self.shared.connection(node)?;
        let urgent = payload.len() <= URGENT_BYTES;
        let mut client = if urgent { connection.urgent } else { connection.bulk };
        let mut request = Request::new(CallRequest { group: group.0, kind, payload });
        self.shared.hello.read().caller().write(request.metadata_mut());
        let reply = match tokio::time::timeout(deadline, client.call(request)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) => return Err(broken(node, &status)),
            Err(_) => return Err(RpcError::TimedOut(node)),
        };
        together::result(node, reply)
    }

    /// Sends a stream of appends to a group on a peer, over the bulk connection, and returns the answers. Dropping
    /// these ends the stream.
    ///
    /// # Errors
    /// [`RpcError`]: not connected, or refused. Later errors show as the end of the stream.
    pub async fn append_stream(
        &self,
        node: NodeId,
        group: GroupId,
        appends: impl Stream<Item = Rope> + Send + 'static,
    ) -> Result<Inbound, RpcError> {
        self.shared.open_stream(node, "/warren.member.v1.Member/Append", group.0.to_string(), appends).await
    }

    /// Opens a session with a host of queues on a peer, over the bulk connection.
    ///
    /// # Errors
    /// As [`Peers::append_stream`].
    pub async fn open_session(&self, node: NodeId, host: QueueHost) -> Result<StreamPair, RpcError> {
        self.shared.open_pair(node, "/warren.member.v1.Member/Session", host_to_header(host)).await
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}
