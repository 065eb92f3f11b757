//! This node's place in its cluster: its identity and settings, the catalogue, the peers, and whether it serves
//! clients. This module knows nothing about connections or the contents of queues.

pub(crate) mod abandoned;
mod client_gate;
pub(crate) mod decisions;
mod names;
pub(crate) mod pairing;
pub(crate) mod pins;
pub(crate) mod requests;
pub(crate) mod serving_period;
pub(crate) mod stall_detector;
pub(crate) mod trust;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;
use warren_config::BrokerConfig;
use warren_proto::catalogue::{Applied, BindingRecord, Command};
use warren_raft::{CatalogueHandle, LeaderMap, ProposeError, RaftNode};
use warren_rpc::Peers;
use warren_types::request::Binding;
use warren_types::{AmqpError, GroupId, NodeId, QueueHost, QueueSpec, ReplyCode, SessionId, UnixMillis};

use self::client_gate::ClientGate;
use self::names::Names;
use self::serving_period::ServingPeriod;
use self::trust::Trust;
use crate::timeline::Timeline;

/// How long a change of the catalogue may take before the client gets an error.
const CATALOGUE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a linearizable read may take before a miss is answered from this node's catalogue.
const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(15);

/// This node's view of its cluster.
pub struct Cluster {
    config: BrokerConfig,
    node: NodeId,
    incarnation: u64,
    raft: Arc<RaftNode>,
    catalogue: CatalogueHandle,
    peers: Peers,
    trust: Trust,
    gate: ClientGate,
    period: RwLock<Arc<ServingPeriod>>,
    read_coalescer: ReadCoalescer,
    /// A revision that is known to be in effect on all nodes.
    synced_revision: AtomicU64,
    /// Whether this node has learned since it started that no standby has replaced its cluster.
    is_role_confirmed: watch::Sender<bool>,
    timeline: Arc<Timeline>,
}

/// Coalesces the linearizable reads of publishes that find no queue.
#[derive(Default)]
struct ReadCoalescer {
    reads_started: AtomicU64,
    /// The sequence number and result of the last read. `reads_started` allocates the sequence numbers.
    last: tokio::sync::Mutex<Option<(u64, Result<(), AmqpError>)>>,
}

/// Returns the 541 error for a catalogue change that timed out.
fn catalogue_failed(error: &ProposeError) -> AmqpError {
    AmqpError::new(ReplyCode::InternalError, format!("failed to update the cluster's metadata: {error}"))
}

impl Cluster {
    pub(crate) fn new(
        config: BrokerConfig,
        node: NodeId,
        incarnation: u64,
        session: SessionId,
        raft: Arc<RaftNode>,
        peers: Peers,
        trust: Trust,
    ) -> Self {
        let (catalogue, period) = (raft.catalogue().clone(), RwLock::new(ServingPeriod::first(session)));
        let (gate, read_coalescer, is_role_confirmed) = Default::default();
        Self {
            config,
            node,
            incarnation,
            raft,
            catalogue,
            peers,
            trust,
            gate,
            period,
            read_coalescer,
            synced_revision: AtomicU64::new(0),
            is_role_confirmed,
            timeline: Arc::default(),
        }
    }

    pub(crate) fn catalogue(&self) -> &CatalogueHandle {
        &self.catalogue
    }

    /// Proposes a command that all nodes support, and waits until this node has applied it.
    pub(crate) async fn propose(&self, command: Command) -> Result<Applied, AmqpError> {
        self.raft.propose(command, CATALOGUE_TIMEOUT).await.map_err(|error| catalogue_failed(&error))?
    }

    /// The node's settings.
    #[must_use]
    pub fn config(&self) -> &BrokerConfig {
        &self.config
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) fn timeline(&self) -> &Arc<Timeline> {
        &self.timeline
    }

    pub(crate) fn raft(&self) -> &Arc<RaftNode> {
        &self.raft
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn trust(&self) -> &Trust {
        &self.trust
    }

    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.raft.leader_of(group)
    }

    pub(crate) fn leaders(&self) -> watch::Receiver<Arc<LeaderMap>> {
        self.raft.leaders()
    }

    /// Returns the name that identifies this cluster to other brokers. This is the configured name if there
    /// is one, and a generated unique name otherwise.
    #[must_use]
    pub fn cluster_identity(&self) -> String {
        let catalogue = self.catalogue().read();
        let effective = || Names::effective(&catalogue, None).map(|names| names.identity);
        names::given(&catalogue).or_else(effective).unwrap_or_else(|| self.config.node_name.clone())
    }

    /// Returns the cluster's name in the HTTP API and in metrics.
    pub(crate) fn cluster_name(&self) -> String {
        let (catalogue, configured) = (self.catalogue().read(), self.config.cluster_name.as_deref());
        let effective = || Names::effective(&catalogue, configured).map(|names| names.name);
        names::given(&catalogue)
            .or_else(effective)
            .unwrap_or_else(|| configured.unwrap_or_default().to_owned())
    }

    /// Returns the time, corrected if this node's clock is behind those of a majority. Other nodes count from a stored time.
    pub(crate) fn majority_time(&self) -> UnixMillis {
        let mut leads = Vec::from_iter(self.peers.table().keys().map(|node| self.peers.clock_lead(*node)));
        leads.push(Duration::ZERO);
        leads.sort_unstable();
        let lead = leads.get(leads.len() / 2).copied().unwrap_or_default();
        UnixMillis(crate::clock::now().0.saturating_add(u64::try_from(lead.as_millis()).unwrap_or_default()))
    }

    /// Returns whether `node` is this node or a connected peer.
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.node || self.peers.table().get(&node).is_some_and(|peer| peer.is_connected())
    }

    /// Returns whether the given incarnation of `node` is this process or a connected peer.
    pub(crate) fn is_incarnation_running(&self, node: NodeId, incarnation: u64) -> bool {
        if node == self.node {
            return incarnation == self.incarnation();
        }
        let table = self.peers.table();
        table.get(&node).is_some_and(|peer| peer.is_connected() && peer.incarnation == incarnation)
    }

    /// Waits until the local catalogue contains every change that the cluster had committed at the time of
    /// the call.
    ///
    /// # Errors
    /// Returns 541 if the metadata group has no leader for too long.
    pub(crate) async fn linearize(&self) -> Result<(), AmqpError> {
        self.raft.linearize(LINEARIZE_TIMEOUT).await.map_err(|error| catalogue_failed(&error))
    }

    /// Performs a linearizable read for a publish that found no destination in this node's catalogue. Only
    /// one read runs at a time, and its result is shared by all callers that arrived before it started. A
    /// read that started before the call cannot be reused, since the exchange or queue may have been declared
    /// in between.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::linearize`].
    pub(crate) async fn linearize_miss(&self) -> Result<(), AmqpError> {
        let before = self.read_coalescer.reads_started.load(Ordering::Acquire);
        let mut last = self.read_coalescer.last.lock().await;
        if let Some((read, result)) = &*last
            && *read > before
        {
            return result.clone();
        }
        let read = self.read_coalescer.reads_started.fetch_add(1, Ordering::AcqRel) + 1;
        let result = self.linearize().await;
        // Failures are shared too. Without a leader, each caller would otherwise wait for its own timeout.
        *last = Some((read, result.clone()));
        result
    }

    /// Returns the node ID and incarnation, which together identify this run of the node across the cluster.
    #[must_use]
    pub fn start(&self) -> (u64, u64) {
        (self.node.0, self.incarnation)
    }

    /// Returns whether the given incarnation of `node` is this process or a connected peer. See
    /// [`Self::start`].
    #[must_use]
    pub fn runs(&self, node: u64, incarnation: u64) -> bool {
        self.is_incarnation_running(NodeId(node), incarnation)
    }

    /// Returns whether the given incarnation of `node` has ended or has failed. Unlike `!runs`, this is never the result of
    /// this node's own partition, so it may justify a destructive action.
    #[must_use]
    pub fn has_incarnation_ended(&self, node: u64, incarnation: u64) -> bool {
        let node = NodeId(node);
        let recorded = self.catalogue().read().node(node).map(|known| known.incarnation);
        recorded.is_none_or(|recorded| recorded > incarnation) || self.raft.has_failed(node)
    }

    /// Returns whether this node is in contact with a majority.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.raft.has_majority()
    }

    /// Returns the names of the virtual hosts in this node's catalogue.
    #[must_use]
    pub fn vhosts(&self) -> Vec<String> {
        self.catalogue().read().vhosts().map(str::to_owned).collect()
    }

    /// Returns whether the virtual host exists in this node's catalogue.
    #[must_use]
    pub fn has_vhost(&self, vhost: &str) -> bool {
        self.catalogue().read().has_vhost(vhost)
    }

    /// Returns the value of a global parameter, as JSON.
    #[must_use]
    pub fn global_parameter(&self, name: &str) -> Option<String> {
        self.catalogue().read().global_parameter(name).map(str::to_owned)
    }

    /// Returns whether the catalogue has recorded this node's current incarnation.
    pub(crate) fn is_start_recorded(&self, catalogue: &warren_catalogue::Catalogue) -> bool {
        catalogue.node(self.node).is_some_and(|node| node.incarnation == self.incarnation)
    }

    /// Returns the node that currently leads `host`, if known.
    pub(crate) fn queue_leader(&self, host: QueueHost) -> Option<NodeId> {
        match host {
            QueueHost::Shard(shard) => self.leader_of(GroupId::from(shard)),
            QueueHost::Node(node, _) => Some(node),
        }
    }

    /// Returns whether this node runs the host's queues.
    pub(crate) fn serves(&self, host: QueueHost) -> bool {
        self.queue_leader(host) == Some(self.node)
    }

    /// Returns the number of replicas that a shard has besides its leader.
    #[must_use]
    pub fn followers_per_shard(&self) -> usize {
        self.catalogue().read().shards().next().map_or(0, |shard| shard.replicas.len().saturating_sub(1))
    }

    /// Returns a queue's bindings to one exchange or to all, according to this node's catalogue.
    #[must_use]
    pub fn queue_bindings(&self, queue: &QueueSpec, exchange: Option<&str>) -> Vec<Binding> {
        let catalogue = self.catalogue().read();
        let records = catalogue
            .bindings_of_queue(queue.id)
            .filter(|record| exchange.is_none_or(|name| record.source == name));
        let binding = |BindingRecord { source, routing_key, arguments, .. }| Binding {
            queue: queue.name.to_string(),
            exchange: source,
            routing_key,
            arguments,
        };
        records.map(binding).collect()
    }
}
