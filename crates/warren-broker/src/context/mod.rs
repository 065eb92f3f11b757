//! [`Broker`], which assembles the components of a node, and the operations that need several of them.

mod adoption;
pub(crate) mod background;
mod claim_floor;
pub(crate) mod compaction;
mod declarations;
mod drain;
mod evacuation;
mod generated_names;
pub(crate) mod memory_account;
mod mqtt_sessions;
mod queue_waits;
pub(crate) mod quota_rounds;
pub(crate) mod relocation;
mod saved_messages;
pub(crate) mod saved_purges;
mod serving;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use warren_api::calls::ProcessStats;
use warren_auth::Login;
use warren_catalogue::{Applied, ExchangeRecord, Hashing, ShardHealth};
use warren_proto::catalogue::{Command, DeclareQueue, Deletion, Precondition, VhostMetadata};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_store::simulation::{self, InjectedBug};
use warren_types::{
    AmqpError, GroupId, NodeId, QueueHost, QueueId, QueueSpec, ReplyCode, ShardId, SubscriptionId,
};

use crate::access::{Authenticator, LoginError, Principal};
use crate::audit::{Audit, ClientErrors};
use crate::cluster::Cluster;
use crate::cluster::requests::AdminError;
use crate::cluster::stall_detector::StallDetector;
use crate::connections::claims::Claims;
use crate::connections::registry::{ClientEvent, Clients};
use crate::connections::stream_readers::StreamReaders;
use crate::events::state::Events;
use crate::limits::admission::Admission;
use crate::limits::alarms::Alarms;
use crate::limits::blocking;
use crate::limits::publish_memory::PublishMemory;
use crate::limits::quota::Quotas;
use crate::link_reports::LinkReports;
use crate::mailbox::Mailbox;
use crate::messages::requests;
use crate::process;
use crate::publishing::replay_holds::ReplayHolds;
use crate::queues::host::HostContext;
use crate::queues::hosts::Hosts;
use crate::queues::internal::InternalQueues;
use crate::queues::losses::DropReporter;
use crate::queues::memory::HostMemory;
use crate::queues::relocation::Part;
use crate::session::Sessions;
use crate::session::handle::SessionHandle;
use crate::streams::state::Streams;

/// How long a login waits for the node to finish starting. This is shorter than the handshake timeout.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum number of pending queue deletions.
const DELETIONS_MAX: usize = 4096;

/// RabbitMQ's reply text for connections that a stopping node closes.
pub(crate) const SHUTDOWN_REASON: &str = "broker forced connection closure with reason 'shutdown'";
/// The error text sent to clients when the node is partitioned.
pub(crate) const PARTITIONED_REASON: &str =
    "this node is partitioned from its cluster; connect to another node";

/// The components of a running node. It dereferences to the node's [`Cluster`].
pub struct Broker {
    pub(crate) cluster: Arc<Cluster>,
    /// Cancelled when the node has stopped.
    pub(crate) running: CancellationToken,
    pub(crate) hosts: Arc<Hosts>,
    /// The resources that a host needs. They stay valid across periods of service.
    host_context: HostContext,
    /// The queues whose deletion this node's hosts have requested.
    pending_deletions: tokio::sync::Mutex<mpsc::Receiver<(QueueHost, QueueId)>>,
    /// The node whose transient queues this node is taking, and the channel to each slot.
    adoption: parking_lot::Mutex<Option<(NodeId, Vec<mpsc::Sender<Part>>)>>,
    /// Held while this node hands over or saves its transient queues.
    relocation: tokio::sync::Mutex<()>,
    saved: saved_messages::SavedMessages,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) claims: Claims,
    raised_claim_floor: tokio::sync::Mutex<u64>,
    pub(crate) authenticator: Authenticator,
    pub(crate) internal_queues: InternalQueues,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) publish_memory: PublishMemory,
    pub(crate) memory_gauges: memory_account::Gauges,
    pub(crate) spill_upkeep: compaction::SpillUpkeep,
    pub(crate) admission: Arc<Admission>,
    pub(crate) replay_holds: ReplayHolds,
    pub(crate) declaration_uses: declarations::DeclarationUses,
    sightings: mqtt_sessions::sightings::Sightings,
    next_subscription: AtomicU64,
    pub(crate) stream_readers: StreamReaders,
    pub(crate) streams: Arc<Streams>,
    started: Instant,
    pub(crate) stall_detector: StallDetector,
    audit: Audit,
    pub(crate) client_errors: ClientErrors,
    pub(crate) events: Arc<Events>,
    pub(crate) links: LinkReports,
    /// The protocols of this node's open listeners, which it reports to other nodes.
    pub(crate) listener_protocols: parking_lot::Mutex<Vec<String>>,
    /// Serializes reads of the shards' sizes, so that a stalled disk blocks only one thread.
    pub(crate) shard_size_reads: Arc<tokio::sync::Mutex<()>>,
    /// Returns the problems that only this node can detect. The HTTP API sets it.
    pub(crate) findings: std::sync::OnceLock<FindingReporter>,
}

/// A callback that returns a node's findings, each as JSON.
pub type FindingReporter = Box<dyn Fn() -> Vec<String> + Send + Sync>;

impl std::ops::Deref for Broker {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

/// What the deletion of a queue does to its parked messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParkedMessages {
    /// They stay, because the deletion is not a request to remove messages.
    Keep,
    /// They go with the queue, unless its history keeps it.
    Remove,
}

impl Broker {
    pub(crate) fn new(cluster: Cluster, running: CancellationToken) -> Arc<Self> {
        let cluster = Arc::new(cluster);
        let alarms = Arc::new(Alarms::new(cluster.config()));
        let (clients, hosts) = (Arc::<Clients>::default(), Arc::default());
        let sessions = Sessions::new(Arc::clone(&cluster), Arc::clone(&hosts), Arc::clone(&clients));
        let (deletions, pending_deletions) = mpsc::channel(DELETIONS_MAX);
        Arc::new(Self {
            host_context: HostContext {
                hosts: Arc::clone(&hosts),
                peers: cluster.peers().clone(),
                catalogue: cluster.catalogue().clone(),
                memory: Arc::new(HostMemory::new(
                    cluster.config().cache_bytes,
                    alarms.memory_limit(),
                    cluster.raft().store(),
                )),
                commit_delay_ms: cluster.config().commit_delay_ms,
                deletions,
                dead_letters: Arc::new(Mailbox::new()),
                losses: Arc::new(DropReporter::new(Arc::clone(clients.traffic()))),
            },
            pending_deletions: tokio::sync::Mutex::new(pending_deletions),
            adoption: parking_lot::Mutex::default(),
            relocation: tokio::sync::Mutex::default(),
            saved: Default::default(),
            claims: Claims::default(),
            raised_claim_floor: tokio::sync::Mutex::default(),
            authenticator: Authenticator::new(Arc::clone(&cluster)),
            internal_queues: InternalQueues::default(),
            quotas: Arc::default(),
            admission: Admission::new(cluster.peers().light_publishers()),
            publish_memory: PublishMemory::new(alarms.resources().memory_limit),
            memory_gauges: Default::default(),
            spill_upkeep: Default::default(),
            replay_holds: ReplayHolds::default(),
            declaration_uses: Default::default(),
            sightings: Default::default(),
            next_subscription: AtomicU64::new(0),
            stream_readers: StreamReaders::default(),
            streams: Streams::new(Arc::clone(&cluster), Arc::clone(&sessions)),
            started: Instant::now(),
            stall_detector: StallDetector::default(),
            audit: Audit::default(),
            client_errors: ClientErrors::default(),
            events: Arc::new(Events::new(Arc::clone(&cluster), Arc::clone(&sessions), Arc::clone(&alarms))),
            links: LinkReports::default(),
            listener_protocols: parking_lot::Mutex::default(),
            shard_size_reads: Arc::default(),
            findings: std::sync::OnceLock::new(),
            cluster,
            running,
            hosts,
            sessions,
            clients,
            alarms,
        })
    }

    pub(crate) fn host_memory(&self) -> &Arc<HostMemory> {
        &self.host_context.memory
    }

    /// Returns the session with `host`, starting it on first use.
    pub(crate) fn session(&self, host: QueueHost) -> SessionHandle {
        self.sessions.get(host)
    }

    /// Sends a request about a queue's messages to the node that serves the queue.
    pub(crate) fn ask_server<'a>(
        &'a self,
        spec: &'a QueueSpec,
        request: OperatorRequest,
    ) -> BoxFuture<'a, Result<Reply, AdminError>> {
        Box::pin(async move {
            let local = || requests::handle_request(&self.sessions, request.clone());
            self.ask_host(spec.host, &request, local).await
        })
    }

    /// Authenticates a user with the internal database, whatever the configured backends are.
    ///
    /// # Errors
    /// Returns [`LoginError`] if the credentials are invalid or the user may not connect from this address.
    pub fn log_in_internally(&self, login: Login<'_>) -> Result<Principal, LoginError> {
        self.authenticator.log_in_internally(login)
    }

    /// The node's event exchange.
    #[must_use]
    pub fn events(&self) -> &Arc<Events> {
        &self.events
    }

    /// The node's service for stream protocol clients.
    #[must_use]
    pub fn streams(&self) -> &Arc<Streams> {
        &self.streams
    }

    /// Returns statistics about this node's process and machine.
    pub(crate) fn process_stats(&self) -> ProcessStats {
        ProcessStats {
            memory_bytes: self.config().total_memory_bytes.unwrap_or_else(warren_config::available_memory),
            disk: process::disk_counts(&self.raft().store_metrics()),
            traffic: self.clients.traffic().total(),
            ..process::process_stats(self.started, self.alarms.resources(), self.clients.len())
        }
    }

    /// The node's audit log.
    #[must_use]
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// Allocates a subscription ID that is unique since the node started. Its low bits differ from those of
    /// every stream consumer on this node.
    pub(crate) fn next_subscription(&self) -> SubscriptionId {
        let mut next = || SubscriptionId(self.next_subscription.fetch_add(1, Ordering::Relaxed) + 1);
        self.stream_readers.choose(&mut next)
    }

    /// Proposes a change to the catalogue, and waits until this node has applied it.
    ///
    /// # Errors
    /// Returns the error for the client if the catalogue rejects the change, or 541 if the metadata group
    /// does not respond in time.
    pub(crate) async fn change(&self, command: Command) -> Result<Applied, AmqpError> {
        self.change_if(Vec::new(), command).await
    }

    /// Like [`Self::change`], for a change that is based on facts which may no longer hold when it is applied.
    pub(crate) async fn change_if(
        &self,
        preconditions: Vec<Precondition>,
        mut command: Command,
    ) -> Result<Applied, AmqpError> {
        if let Some(outcome) = self.events.redeclare_event_exchange(&command) {
            return outcome;
        }
        self.catalogue().read().check_nodes_support(&command)?;
        if let Command::DeclareQueue(declare) = &mut command {
            warren_catalogue::store_default_scope(self.default_deduplication_scope(), &mut declare.arguments);
            if let Some(actor) = crate::audit::Actor::current() {
                declare.user.clone_from(&actor.user);
            }
            if declare.durable {
                declare.avoid = self.shards_to_avoid(declare);
            }
            if !declare.durable || declare.exclusive.is_some() {
                declare.slot = crate::queues::slots::choose(declare);
            }
        }
        if let Command::DeleteQueue { queue, deletion: deletion @ None } = &mut command {
            *deletion = self.deletion(*queue, ParkedMessages::Remove).await;
        }
        self.propose_if(preconditions, command).await
    }

    /// Returns what the catalogue must keep of a queue that is about to be deleted.
    pub(crate) async fn deletion(&self, queue: QueueId, parked: ParkedMessages) -> Option<Deletion> {
        let (user, time) = (crate::audit::Actor::current_user(), self.majority_time());
        let (deletion, keeps_parked) = {
            let catalogue = self.catalogue().read();
            // The queue may park a message until its leader has seen the deletion, so asking it would prove nothing.
            let parks = catalogue.queue_by_id(queue).is_some_and(|spec| catalogue.parks(spec));
            (catalogue.deletion(queue, &user, time), parks && parked == ParkedMessages::Keep)
        };
        if let Some(deletion) = deletion {
            return Some(Deletion { keeps_parked, ..deletion });
        }
        let limits = Box::pin(crate::messages::history::recorded_limits(&self.sessions, queue)).await;
        (limits.is_some() || keeps_parked).then_some(Deletion { user, time, limits, keeps_parked })
    }

    /// Returns the default scope for deduplication in new queues, or `None` if their arguments decide.
    pub(crate) fn default_deduplication_scope(&self) -> Option<warren_types::DeduplicationScope> {
        self.catalogue().read().default_deduplication_scope(self.config().deduplication_scope)
    }

    /// Builds the command that declares an exchange, and chooses its hashing if it has no `imported` one.
    pub(crate) fn exchange_declaration(
        &self,
        vhost: String,
        mut exchange: ExchangeRecord,
        imported: Option<Hashing>,
    ) -> Command {
        let catalogue = self.catalogue().read();
        // A redeclaration changes nothing, so it must not write the new format.
        if catalogue.exchange(&vhost, &exchange.name).is_none()
            && let Some(hashing) = catalogue.hashing_for(&exchange, imported)
        {
            if !hashing.is_new_format() {
                tracing::warn!(
                    vhost,
                    exchange = exchange.name,
                    "the exchange uses legacy hashing with this cluster's queue IDs; its keys may map to other queues than on another broker"
                );
            }
            exchange.hashing = hashing;
        }
        Command::DeclareExchange { vhost, exchange }
    }

    /// Returns the shards that a new queue should avoid.
    fn shards_to_avoid(&self, declare: &DeclareQueue) -> Vec<ShardId> {
        let catalogue = self.catalogue().read();
        let reachable =
            Vec::from_iter(catalogue.nodes().map(|node| node.id).filter(|node| self.is_reachable(*node)));
        catalogue.shards_to_avoid(declare, |shard| {
            let running = shard.replicas.iter().filter(|node| reachable.contains(node)).count();
            let leader =
                self.leader_of(GroupId::from(shard.shard)).filter(|leader| reachable.contains(leader));
            if warren_api::problems::is_majority_lost(running, shard.replicas.len()) {
                ShardHealth::Unavailable
            } else if leader.is_none() || self.alarms.blocks(QueueHost::Shard(shard.shard)) {
                ShardHealth::Interrupted
            } else {
                ShardHealth::Serving
            }
        })
    }

    /// Whether this node's catalogue has every binding that a client may rely on. The lease's clock pauses while
    /// the machine is suspended.
    pub(crate) fn may_route(&self) -> bool {
        (self.raft().has_catalogue_lease() && !self.stall_detector.was_paused())
            || simulation::is_bug_injected(InjectedBug::RouteWithoutLease)
    }

    /// Returns whether the node is shutting down and closing its client connections.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.clients.is_stopping()
    }

    /// Allocates a number that is unique on this node.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.next_subscription().0
    }

    /// Returns whether the catalogue has everything that this node records when it starts, and a log format in which
    /// this node may serve.
    pub(crate) fn is_announced(&self) -> bool {
        let catalogue = self.catalogue().read();
        self.is_start_recorded(&catalogue)
            && self.raft().has_minimum_format(&catalogue)
            && !self.events.awaits_event_exchange(&catalogue)
    }

    /// Waits until the cluster has recorded this node's start. Until then its catalogue may be stale or
    /// empty, and the exclusive queues of its previous run may still exist. Returns false on a timeout.
    pub async fn wait_until_announced(&self) -> bool {
        let mut revisions = self.catalogue().revision();
        let wait_until_announced = async {
            while !self.is_announced() {
                if revisions.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::time::timeout(ANNOUNCE_TIMEOUT, wait_until_announced).await.is_ok()
    }

    /// Returns the virtual host's metadata with the node's default queue type filled in. Returns `None` if
    /// the node has no default or the virtual host already has its own.
    pub(crate) fn with_default_queue_type(&self, vhost: &str) -> Option<VhostMetadata> {
        let default = self.config().default_queue_type?;
        let catalogue = self.catalogue().read();
        let metadata =
            catalogue.vhost_metadata(vhost).filter(|stored| stored.default_queue_type.is_empty())?;
        Some(VhostMetadata { default_queue_type: default.to_owned(), ..metadata.clone() })
    }

    /// Returns the defaults for queue settings that come from this node's configuration.
    pub(crate) fn node_defaults(&self) -> warren_catalogue::NodeDefaults {
        warren_catalogue::NodeDefaults { quorum_consumer_timeout_ms: self.config().consumer_timeout_ms }
    }

    /// Stores the node's default queue type in a virtual host that has none, as RabbitMQ does. The type must
    /// be in the catalogue because each replica derives a new queue's type, and the result must not depend on
    /// any node's configuration.
    pub(crate) async fn store_default_queue_type(&self, vhost: &str) -> Result<(), AmqpError> {
        let Some(metadata) = self.with_default_queue_type(vhost) else { return Ok(()) };
        self.change(Command::SetVhostMetadata { vhost: vhost.to_owned(), metadata }).await.map(drop)
    }

    /// Blocks or unblocks this node's publishers because of the standby's lag. The node's health is not affected.
    pub fn set_standby_lag_exceeded(&self, is_exceeded: bool) {
        let before = std::mem::replace(&mut *self.alarms.is_standby_lagging.lock(), is_exceeded);
        if before != is_exceeded {
            blocking::refresh(self, &self.alarms, &self.admission, &self.clients);
        }
    }

    /// Closes every connection gracefully with 320, and refuses connections that are still being opened.
    /// Returns the deadline for outstanding confirms. The deadline is half the shutdown timeout from now,
    /// which leaves time to close the connections.
    pub(crate) fn close_connections(&self, reason: &str) -> tokio::time::Instant {
        self.clients.end();
        let mut deadline = tokio::time::Instant::now();
        if !simulation::is_bug_injected(InjectedBug::CloseEarly) {
            deadline += Duration::from_millis(self.config().shutdown_timeout_ms / 2);
        }
        for client in self.clients.all() {
            let _gone =
                client.close_gracefully(AmqpError::new(ReplyCode::ConnectionForced, reason), deadline);
        }
        deadline
    }

    /// Closes every connection immediately. Called when the node is partitioned from its cluster and cannot
    /// confirm publishes.
    pub(crate) fn disconnect_all_clients(&self) {
        for client in self.clients.all() {
            let error = AmqpError::new(ReplyCode::ConnectionForced, PARTITIONED_REASON);
            let _gone = client.mailbox.push_urgent(ClientEvent::Close(error));
        }
    }
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker").field("node", &self.node()).finish_non_exhaustive()
    }
}
