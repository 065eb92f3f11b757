//! Shared state about a node's peers, including their addresses, their latest announcements and the open
//! connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use warren_types::{NodeId, QueueHost, ShardId, Slot};

use crate::batch::PendingCalls;
use crate::bulk;
use crate::clock::{self, Clocks};
use crate::congestion::Congestion;
use crate::contacts::Contacts;
use crate::generated::Beat;
use crate::generated::member_client::MemberClient;
use crate::inbound::Inbound;
use crate::latency::{self, Latency};
use crate::light_publishers::LightPublishers;
use crate::remote::registry::Registry;
use crate::rope::Rope;
use crate::tls::Security;
use crate::{Hello, PeerState, PeerStatus, PeerTable, RpcError, SharedBodies, Suspicion};

/// Number of frames buffered in each direction of a stream, in addition to HTTP/2's window.
pub(crate) const STREAM_FRAMES: usize = 16;
/// The header that names the group or host of a stream.
pub(crate) const TARGET_HEADER: &str = "warren-target";

/// Both directions of a stream. Dropping either half closes the stream.
pub type StreamPair = (mpsc::Sender<Rope>, Inbound);

/// The state shared by the `Peers` handle, the tasks that keep peers connected, and the server.
pub(crate) struct Shared {
    pub(crate) hello: RwLock<Hello>,
    pub(crate) links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
    pub(crate) table: watch::Sender<PeerTable>,
    pub(crate) gossip: watch::Sender<Bytes>,
    pub(crate) alarms: AtomicU32,
    /// See [`Peers::require_log_format`](crate::Peers::require_log_format).
    pub(crate) minimum_log_format: AtomicU32,
    pub(crate) light_publishers: Arc<LightPublishers>,
    pub(crate) bodies: Arc<SharedBodies>,
    pub(crate) security: Security,
    pub(crate) contacts: Mutex<Contacts>,
    /// See [`Peers::avoid`](crate::Peers::avoid).
    pub(crate) avoided: Mutex<BTreeSet<String>>,
    /// The peers that have announced that they are about to stop.
    pub(crate) stopping: Mutex<BTreeSet<NodeId>>,
    pub(crate) clocks: Mutex<Clocks>,
    pub(crate) congestion: Mutex<Congestion>,
    pub(crate) remote: Registry,
}

/// The two connections to a peer.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) urgent: Client,
    pub(crate) bulk: Client,
    /// The bulk connection, for streams of frames.
    pub(crate) streams: Channel,
    /// Whether this node has opened them directly and without authentication.
    pub(crate) is_plain: bool,
}

/// The state of the link to one peer, shared between callers and the task that keeps the peer connected.
pub(crate) struct Link {
    pub(crate) node: NodeId,
    pub(crate) connection: watch::Sender<Option<Connection>>,
    /// Wakes the task when the address has changed or the link must end.
    pub(crate) wake: Notify,
    pub(crate) pending_calls: PendingCalls,
    pub(crate) latency: Mutex<Latency>,
}

impl Link {
    pub(crate) fn new(node: NodeId) -> Self {
        let (connection, wake) = (watch::Sender::new(None), Notify::new());
        Self { node, connection, wake, pending_calls: PendingCalls::default(), latency: Mutex::default() }
    }
}

pub(crate) type Client = MemberClient<Channel>;

pub(crate) fn broken(node: NodeId, status: &Status) -> RpcError {
    RpcError::Broken { node, reason: format!("{:?}: {}", status.code(), status.message()) }
}

/// Encodes a queue host as a header value. For example, `s3` is shard 3, `n1f` is node 0x1f, and `n1f.2` its slot 2.
pub(crate) fn host_to_header(host: QueueHost) -> String {
    match host {
        QueueHost::Shard(shard) => format!("s{:x}", shard.0),
        QueueHost::Node(node, Slot::FIRST) => format!("n{:x}", node.0),
        QueueHost::Node(node, slot) => format!("n{:x}.{}", node.0, slot.number()),
    }
}

pub(crate) fn host_from_header(text: &str) -> Option<QueueHost> {
    if let Some(shard) = text.strip_prefix('s') {
        u32::from_str_radix(shard, 16).ok().map(|shard| QueueHost::Shard(ShardId(shard)))
    } else {
        let node = text.strip_prefix('n')?;
        let (node, slot) = node.split_once('.').unwrap_or((node, "0"));
        Some(QueueHost::Node(NodeId(u64::from_str_radix(node, 16).ok()?), Slot::new(slot.parse().ok()?)?))
    }
}

impl Shared {
    pub(crate) fn hello(&self) -> Hello {
        self.hello.read().clone()
    }

    pub(crate) fn connection(&self, node: NodeId) -> Result<Connection, RpcError> {
        let link = self.links.lock().get(&node).cloned();
        let connection = link.and_then(|link| link.connection.borrow().clone());
        connection.ok_or(RpcError::NotConnected(node))
    }

    /// Returns the standing latency of the fastest open link other than the link to `except`, or zero if
    /// there is none. It is high only if the whole network, or this node's own connection to it, is slow.
    pub(crate) fn network_latency(&self, except: Option<NodeId>) -> Duration {
        let links = self.links.lock();
        let open =
            links.values().filter(|link| Some(link.node) != except && link.connection.borrow().is_some());
        open.map(|link| link.latency.lock().standing()).min().unwrap_or_default()
    }

    /// Ends a heartbeat interval of one link, and checks all open links for congestion.
    pub(crate) fn tick_latency(&self, link: &Link, now: Instant) {
        link.latency.lock().tick();
        let links = self.links.lock();
        let open = links.values().filter(|link| link.connection.borrow().is_some());
        let delays: Vec<_> = open.map(|link| link.latency.lock().queueing()).collect();
        self.congestion.lock().observe(&delays, now);
    }

    /// See [`Peers::extra_timeout`](crate::Peers::extra_timeout).
    pub(crate) fn extra_timeout(&self) -> Duration {
        latency::extra_timeout(self.network_latency(None)).max(self.congestion_timeout())
    }

    /// See [`Peers::congestion_timeout`](crate::Peers::congestion_timeout).
    pub(crate) fn congestion_timeout(&self) -> Duration {
        self.congestion.lock().extra_timeout(Instant::now())
    }

    /// Streams frames and returns the responses. Dropping the responses also ends the request, because HTTP/2 would let
    /// one direction continue alone.
    pub(crate) async fn open_stream(
        &self,
        node: NodeId,
        path: &'static str,
        target: String,
        frames: impl Stream<Item = Rope> + Send + 'static,
    ) -> Result<Inbound, RpcError> {
        let channel = self.connection(node)?.streams;
        let (open, closed) = oneshot::channel::<()>();
        let frames = frames.take_until(closed);
        let mut metadata = MetadataMap::new();
        self.hello.read().caller().write(&mut metadata);
        if let Ok(value) = MetadataValue::<Ascii>::try_from(target) {
            metadata.insert(TARGET_HEADER, value);
        }
        let opened = bulk::open(channel, path, metadata, Box::pin(frames)).await;
        let frames = opened.map_err(|status| broken(node, &status))?;
        Ok(Inbound::new(frames, Some(open)))
    }

    /// Like [`open_stream`](Self::open_stream), but also returns a sender for the outgoing frames.
    pub(crate) async fn open_pair(
        &self,
        node: NodeId,
        path: &'static str,
        target: String,
    ) -> Result<StreamPair, RpcError> {
        let (outbound, frames) = mpsc::channel(STREAM_FRAMES);
        let inbound = self.open_stream(node, path, target, ReceiverStream::new(frames)).await?;
        Ok((outbound, inbound))
    }

    /// Builds the next heartbeat to send to a peer.
    pub(crate) fn next_heartbeat(&self, number: u64) -> Beat {
        let sees = self.sees().into_iter().map(|node| node.0).collect();
        let nodes_where = |matches: fn(&PeerStatus) -> bool| {
            let table = self.table.borrow();
            table.iter().filter(|(_, peer)| matches(peer)).map(|(node, _)| node.0).collect()
        };
        let sent_ms = self.clocks.lock().monotonic_ms();
        Beat {
            number,
            sent_ms,
            unix_ms: 0,
            gossip: self.gossip(),
            alarms: self.alarms.load(Ordering::Relaxed),
            light_publishers_ms: self.light_publishers.own_remaining_ms(Instant::now()),
            sees,
            late: nodes_where(|peer| peer.is_late),
            stuck: nodes_where(|peer| peer.suspicion == Suspicion::Strong),
            uneasy: nodes_where(|peer| peer.suspicion == Suspicion::Some),
        }
    }

    /// Returns the nodes that this node can reach without a relay, including itself.
    pub(crate) fn sees(&self) -> Vec<NodeId> {
        let me = self.hello.read().node;
        let table = self.table.borrow();
        let direct = table.iter().filter(|(_, peer)| peer.is_direct()).map(|(node, _)| *node);
        let mut seen: Vec<NodeId> = direct.chain([me]).collect();
        seen.sort_unstable();
        seen
    }

    /// A directly connected peer that can relay to `node`.
    pub(crate) fn relay_to(&self, node: NodeId) -> Option<NodeId> {
        let table = self.table.borrow();
        let mut others = table.iter().filter(|(other, peer)| **other != node && peer.is_direct());
        others.find(|(_, peer)| peer.sees.binary_search(&node).is_ok()).map(|(other, _)| *other)
    }

    /// The address of a directly connected peer.
    pub(crate) fn direct_address(&self, node: NodeId) -> Option<String> {
        self.table.borrow().get(&node).filter(|peer| peer.is_direct()).map(|peer| peer.address.clone())
    }

    fn gossip(&self) -> Bytes {
        self.gossip.borrow().clone()
    }

    /// Adds a peer or updates its address. If the peer is new, returns its link, which the caller must keep
    /// connected.
    pub(crate) fn upsert_peer(&self, node: NodeId, address: &str) -> Option<Arc<Link>> {
        if node == self.hello.read().node || address.is_empty() {
            return None;
        }
        let mut links = self.links.lock();
        if let Some(link) = links.get(&node) {
            self.update_address(link, address);
            return None;
        }
        self.table.send_modify(|table| {
            let status = PeerStatus {
                state: PeerState::Connecting,
                since: Instant::now(),
                address: address.to_owned(),
                name: String::new(),
                incarnation: 0,
                gossip: Bytes::new(),
                sees: Vec::new(),
                relay: None,
                is_late: false,
                reports_late: Vec::new(),
                suspicion: Suspicion::None,
                suspicions: Vec::new(),
                alarms: 0,
            };
            Arc::make_mut(table).insert(node, status);
        });
        let link = Arc::new(Link::new(node));
        links.insert(node, link.clone());
        Some(link)
    }

    /// Records a peer's address, and reconnects if it has changed.
    fn update_address(&self, link: &Link, address: &str) {
        if address.is_empty() || self.address_of(link.node) == address || self.avoids(address) {
            return;
        }
        self.table.send_modify(|table| {
            if let Some(status) = Arc::make_mut(table).get_mut(&link.node) {
                address.clone_into(&mut status.address);
            }
        });
        link.wake.notify_one();
    }

    pub(crate) fn avoids(&self, address: &str) -> bool {
        self.avoided.lock().contains(address)
    }

    /// Stops avoiding the address of a member that has completed a handshake, in either direction.
    pub(crate) fn trust(&self, hello: &Hello) {
        if hello.cluster.is_some() && hello.cluster == self.hello.read().cluster {
            self.avoided.lock().remove(&hello.address);
        }
    }

    /// Records the address from a known peer's handshake. Unknown nodes are not added, because the catalogue lists the
    /// peers.
    pub(crate) fn on_hello(&self, hello: &Hello) {
        self.trust(hello);
        let same_cluster = hello.cluster.is_some() && hello.cluster == self.hello.read().cluster;
        if same_cluster && let Some(link) = self.links.lock().get(&hello.node) {
            self.update_address(link, &hello.address);
        }
    }

    /// Describes the conflict if the caller's id is already used by this node or by a connected peer. That happens when
    /// a data directory was copied, or moved while its process still runs.
    pub(crate) fn duplicate_id(&self, hello: &Hello) -> Option<String> {
        let ours = self.hello.read();
        let (incarnation, address) = if hello.node == ours.node {
            (ours.incarnation, ours.address.clone())
        } else {
            let table = self.table.borrow();
            let status = table.get(&hello.node).filter(|status| status.is_connected())?;
            (status.incarnation, status.address.clone())
        };
        let is_duplicate = incarnation != hello.incarnation && address != hello.address;
        is_duplicate.then(|| {
            format!(
                "node {} is already running at {address}; the node at {} uses a copy of its data directory",
                hello.node, hello.address
            )
        })
    }

    pub(crate) fn is_current_link(&self, link: &Arc<Link>) -> bool {
        self.links.lock().get(&link.node).is_some_and(|known| Arc::ptr_eq(known, link))
    }

    pub(crate) fn name_of(&self, node: NodeId) -> String {
        {
            let hello = self.hello.read();
            if hello.node == node {
                return hello.name.clone();
            }
        }
        match self.table.borrow().get(&node) {
            Some(peer) if peer.name.is_empty() => peer.address.clone(),
            Some(peer) => peer.name.clone(),
            None => node.to_string(),
        }
    }

    pub(crate) fn address_of(&self, node: NodeId) -> String {
        self.table.borrow().get(&node).map(|status| status.address.clone()).unwrap_or_default()
    }

    /// Records a completed handshake. `relay` is the node that relays the connection, if any.
    pub(crate) fn on_connected(&self, node: NodeId, hello: &Hello, relay: Option<NodeId>) {
        self.table.send_modify(|table| {
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                hello.name.clone_into(&mut status.name);
                status.incarnation = hello.incarnation;
                status.state = PeerState::Connected;
                status.relay = relay;
                status.since = Instant::now();
            }
        });
    }

    /// Records a response to a heartbeat, which proves that the peer is alive.
    pub(crate) fn on_heartbeat_response(&self, node: NodeId, beat: Beat) {
        {
            let mut clocks = self.clocks.lock();
            let received_ms = clocks.monotonic_ms();
            clocks.record(node, beat.unix_ms, beat.sent_ms, received_ms);
        }
        self.record_heartbeat(node, beat, true);
    }

    /// Records a heartbeat that the peer initiated, and returns the response.
    pub(crate) fn on_heartbeat(&self, node: NodeId, beat: Beat) -> Beat {
        let (number, sent_ms) = (beat.number, beat.sent_ms);
        self.record_heartbeat(node, beat, false);
        Beat { sent_ms, unix_ms: clock::unix_ms(), ..self.next_heartbeat(number) }
    }

    fn record_heartbeat(&self, node: NodeId, beat: Beat, is_response: bool) {
        let Beat { gossip, alarms, light_publishers_ms, sees, late, stuck, uneasy, .. } = beat;
        self.light_publishers.on_peer_report(Instant::now(), light_publishers_ms);
        let [sees, late] = [sees, late].map(|nodes| nodes.into_iter().map(NodeId).collect::<Vec<_>>());
        let of = |nodes: Vec<u64>, suspicion| nodes.into_iter().map(move |node| (NodeId(node), suspicion));
        let suspicions: Vec<_> = of(stuck, Suspicion::Strong).chain(of(uneasy, Suspicion::Some)).collect();
        self.table.send_if_modified(|table| {
            let Some(status) = table.get(&node) else { return false };
            let changed = status.gossip != gossip
                || status.alarms != alarms
                || status.sees != sees
                || status.reports_late != late
                || status.suspicions != suspicions;
            let recovered = is_response && !status.is_connected();
            // Ignore the announcements of a peer that does not respond.
            let applies = recovered || (changed && status.is_connected());
            if !applies {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                if recovered {
                    status.state = PeerState::Connected;
                    status.since = Instant::now();
                }
                status.gossip = gossip;
                status.alarms = alarms;
                status.sees = sees;
                status.reports_late = late;
                status.suspicions = suspicions;
            }
            true
        });
    }

    /// Records whether a peer responds late.
    pub(crate) fn set_late(&self, node: NodeId, is_late: bool) {
        self.table.send_if_modified(|table| {
            if table.get(&node).is_none_or(|status| status.is_late == is_late) {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                status.is_late = is_late;
            }
            true
        });
    }

    /// Records how strongly a peer is suspected, and notifies the other nodes immediately.
    pub(crate) fn set_suspicion(&self, node: NodeId, suspicion: Suspicion) {
        let changed = self.table.send_if_modified(|table| {
            if table.get(&node).is_none_or(|status| status.suspicion == suspicion) {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                status.suspicion = suspicion;
            }
            true
        });
        if changed {
            self.gossip.send_modify(|_| ());
        }
    }

    pub(crate) fn set_state(&self, node: NodeId, state: PeerState) {
        self.table.send_if_modified(|table| {
            if table.get(&node).is_none_or(|status| status.state == state) {
                return false;
            }
            if let Some(status) = Arc::make_mut(table).get_mut(&node) {
                if std::mem::discriminant(&status.state) != std::mem::discriminant(&state) {
                    status.since = Instant::now();
                }
                status.state = state;
            }
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_header_round_trips() {
        for host in QueueHost::all_on(NodeId(u64::MAX)).chain([QueueHost::Shard(ShardId(300))]) {
            assert_eq!(host_from_header(&host_to_header(host)), Some(host));
        }
        for text in ["", "s", "n", "x3", "s-1", "s100000000", "nxyz", "n1.", "n1.8"] {
            assert_eq!(host_from_header(text), None, "{text:?}");
        }
    }
}
