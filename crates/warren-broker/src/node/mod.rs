//! Starts and stops the components of a node in the right order.

mod default_user;
mod departure;
mod error;
mod health;
pub(crate) mod identity;
mod opening;
mod peer_service;
mod private_files;
mod quiet_log;
pub mod renewal;
pub(crate) mod resource_watch;
mod restore;
mod scrub;
mod store_rebuild;
mod timeline;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};
use warren_api::timeline::Event;
use warren_config::{BrokerConfig, CredentialFiles, DEFAULT_CLUSTER_NAME};
use warren_raft::{DefaultUser, RaftNode, RaftOptions, blocking};
use warren_rpc::network::{Network, Wire};
use warren_rpc::tls::Security;
use warren_rpc::{Hello, Peers, Services};
use warren_store::Store;
use warren_types::SessionId;

pub use self::error::StartError;
pub use self::identity::IdentityError;
use self::opening::Identity;
use self::peer_service::RemoteSessions;
use self::renewal::Renewable;
pub use self::restore::{restore, restore_from_nodes, restore_from_stream};
pub use self::store_rebuild::is_rebuild_request;
use crate::clock;
use crate::cluster::trust::{self, Trust};
use crate::cluster::{Cluster, stall_detector};
use crate::context::relocation::Departure;
use crate::context::{Broker, SHUTDOWN_REASON, background};
use crate::interfaces::address;
use crate::limits::slow_consumers;
use crate::operator::Operator;
use crate::operator::topology::Topology;
use crate::queues::saved_files;
use crate::random::random;

/// Three times the interval at which `warren nodes remove` polls.
const REMOVAL_LINGER: Duration = Duration::from_secs(3);

/// The simulated store and network that replace a node's disk and sockets.
pub struct SimulatedWorld {
    /// The simulated store, opened by [`warren_store::simulation::open`].
    pub store: Store,
    /// The network to the other nodes.
    pub network: Arc<dyn Network>,
    /// Incoming connections from other nodes.
    pub nodes: mpsc::Receiver<Box<dyn Wire>>,
    /// The node's checkpoint settings.
    pub checkpoints: Checkpoints,
}

/// Settings for how often a node takes checkpoints and how much of its log it retains.
#[derive(Clone, Copy, Debug)]
pub struct Checkpoints {
    /// The number of log bytes written that triggers a checkpoint.
    pub bytes: u64,
    /// The maximum time between checkpoints.
    pub interval: Duration,
    /// The number of bytes of each group's log that are retained for slightly lagging followers.
    pub keep_log_bytes: u64,
    /// The size from which the catalogue is checkpointed in pieces.
    pub large_catalogue_bytes: u64,
}

impl Default for Checkpoints {
    fn default() -> Self {
        let RaftOptions {
            checkpoint_bytes, checkpoint_interval, keep_log_bytes, large_catalogue_bytes, ..
        } = RaftOptions::default();
        Self { bytes: checkpoint_bytes, interval: checkpoint_interval, keep_log_bytes, large_catalogue_bytes }
    }
}

impl std::fmt::Debug for SimulatedWorld {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedWorld").finish_non_exhaustive()
    }
}

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    store: Store,
    admin: Arc<Operator>,
    accepting: CancellationToken,
    running: CancellationToken,
    connections: TaskTracker,
}

/// The handles that a gateway needs to accept clients.
#[derive(Clone, Debug)]
pub struct Admission {
    /// The broker that serves the clients.
    pub broker: Arc<Broker>,
    /// Cancelled when the node stops accepting clients.
    pub closing: CancellationToken,
    /// The tasks that serve clients. The node waits for them when it stops.
    pub connections: TaskTracker,
}

impl Admission {
    /// Spawns the task that serves a connection. It is aborted if the node stops serving before the connection ends.
    pub fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        self.broker.spawn_serving(self.connections.track_future(connection));
    }
}

impl Node {
    /// Starts a node, including its store, replication, hosts and cluster listener. A gateway may accept
    /// clients immediately ([`Node::admission`]). They are served once the cluster has formed.
    ///
    /// # Errors
    /// Returns [`StartError`] if a component fails to start. Nothing is left running in that case.
    pub fn start(config: BrokerConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            resource_watch::wait_for_disk_space(&config).await;
            if departure::clear(&config.data_dir)? {
                info!("this node previously left its cluster; starting as a new node");
            }
            let (node, first_start) = identity::load_or_generate(&config.data_dir)?;
            let incarnation = identity::begin(&config.data_dir, clock::now().0)?;
            info!(node = config.node_name, id = %format_args!("{:016x}", node.0), first_start, "starting");

            // Bind the address first, because a node that cannot be reached must not touch its data.
            let address = config.cluster_listen;
            let cluster = address::bind(address).map_err(|error| StartError::Listen { address, error })?;
            let trust = load_trust(&config).await?;
            let identity = Identity { node, incarnation, first_start };
            let (identity, store) = opening::open_or_rebuild(&config, identity, trust.security()).await?;
            identity::mark_store_created(&config.data_dir)?;

            let renewing = trust.security().clone();
            let data_dir = config.data_dir.clone();
            let assembled = Self::assemble(config, identity, store, trust, Checkpoints::default()).await;
            let (started, services) = assembled.inspect_err(|error| {
                store_rebuild::record_corruption(&data_dir, &error.to_string());
            })?;
            let (broker, running) = (Arc::clone(&started.broker), started.running.clone());
            tokio::spawn(renewal::follow(vec![Renewable::cluster(renewing)], running.clone()));
            let rebuild = store_rebuild::rebuild_when_corrupt(Arc::clone(&broker), started.store.clone());
            tokio::spawn(started.accepting.clone().run_until_cancelled_owned(rebuild));
            timeline::start(&broker, first_start).await;
            let closing = Arc::clone(&broker);
            tokio::spawn(
                running.clone().run_until_cancelled_owned(async move { trust::run(&closing).await }),
            );
            let peers = broker.peers().clone();
            let max_connections = broker.config().cluster_connections_max;
            tokio::spawn(serve_nodes(cluster, peers, services, max_connections, running));

            Ok(started)
        })
    }

    /// Starts a node in a simulation, using the given store and network. Must be called on a current-thread
    /// runtime whose thread has simulation enabled ([`warren_store::simulation`]).
    ///
    /// # Errors
    /// Returns [`StartError`] if a component fails to start. Nothing is left running in that case.
    pub fn start_simulated(
        config: BrokerConfig,
        world: SimulatedWorld,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let (node, first_start) = identity::load_or_generate(&config.data_dir)?;
            let incarnation = identity::begin(&config.data_dir, clock::now().0)?;
            identity::mark_store_created(&config.data_dir)?;
            let SimulatedWorld { store, network, nodes, checkpoints } = world;
            let identity = Identity { node, incarnation, first_start };
            let trust = Trust::new(&config, Security::over(network));
            let (started, services) = Self::assemble(config, identity, store, trust, checkpoints).await?;
            let (broker, running) = (Arc::clone(&started.broker), started.running.clone());
            let peers = broker.peers().clone();
            tokio::spawn(async move {
                warren_rpc::serve_incoming(nodes, peers, services, running.cancelled()).await
            });
            Ok(started)
        })
    }

    /// Starts all components other than the store and the listeners.
    async fn assemble(
        config: BrokerConfig,
        identity: Identity,
        store: Store,
        trust: Trust,
        checkpoints: Checkpoints,
    ) -> Result<(Self, Services), StartError> {
        let Identity { node, incarnation, first_start } = identity;
        let hello = Hello {
            node,
            incarnation,
            cluster: None,
            address: config.cluster_advertise.clone(),
            name: config.node_name.clone(),
            // The Raft layer updates this flag once it has read the store.
            fresh: first_start,
            sees: Vec::new(),
            zone: config.zone.clone(),
        };
        let peers = Peers::secured(hello, trust.security().clone());
        // Each retained log segment holds an open file descriptor.
        let retained_files = u64::try_from(config.store_open_files / 4).unwrap_or(0);
        // After an error, the task that returns the messages retries and reports it.
        let has_saved_messages = saved_files::recover(&config.data_dir).unwrap_or(true);
        let options = RaftOptions {
            has_saved_messages,
            salvage_directory: config.data_dir.join(private_files::SALVAGE_DIR),
            saved_queues: saved_files::queues(&config.data_dir),
            snapshot_log_retention_bytes: RaftOptions::default()
                .snapshot_log_retention_bytes
                .min(retained_files * (16 << 20)),
            node,
            incarnation,
            name: config.node_name.clone(),
            advertise: config.cluster_advertise.clone(),
            zone: config.zone.clone(),
            seeds: config.seeds.clone(),
            expect: config.expect,
            discovers_seeds: config.discovers_seeds,
            bootstrap_wait: Duration::from_millis(config.bootstrap_wait_ms),
            shards: config.shards,
            replication: config.replication_factor,
            repair_delay: Duration::from_secs(config.repair_delay_s),
            default_user: DefaultUser {
                name: config.default_user.clone(),
                password: config.default_password.clone(),
            },
            default_user_tags: config.default_user_tags.clone(),
            default_permissions: config.default_permissions.clone(),
            forms_held: config.standby,
            cluster_name: config.cluster_name.as_deref().unwrap_or(DEFAULT_CLUSTER_NAME).to_owned(),
            default_vhost: config.default_vhost.clone(),
            checkpoint_bytes: checkpoints.bytes,
            large_catalogue_bytes: checkpoints.large_catalogue_bytes,
            checkpoint_interval: checkpoints.interval,
            keep_log_bytes: checkpoints.keep_log_bytes,
            snapshot_bytes_per_s: config.snapshot_bytes_per_s,
            spare_copy_delay: Duration::from_millis(config.spare_copy_delay_ms),
            leader_locality: config.leader_locality,
            ..RaftOptions::default()
        };
        let raft = RaftNode::start(options, store.clone(), peers.clone()).await?;
        let session = SessionId(u64::from_be_bytes(random().map_err(StartError::Random)?).max(1));
        let running = CancellationToken::new();
        let cluster = Cluster::new(config, node, incarnation, session, Arc::clone(&raft), peers, trust);
        let broker = Broker::new(cluster, running.clone());

        crate::events::observe_catalogue(&broker.events);
        broker.start_serving_tasks();
        let standby = crate::standby::start::start(&broker);
        tokio::spawn(background::forward_deletions(Arc::clone(&broker), running.clone()));
        tokio::spawn(background::renew_catalogue_lease(Arc::clone(&broker), running.clone()));
        tokio::spawn(
            running.clone().run_until_cancelled_owned(background::notify_access_changes(Arc::clone(&broker))),
        );
        tokio::spawn(background::prune_meters(Arc::clone(&broker), running.clone()));
        tokio::spawn(background::sample_rates(Arc::clone(&broker), running.clone()));
        tokio::spawn(background::watch_peers(Arc::clone(&broker), running.clone()));
        tokio::spawn(resource_watch::measure(Arc::clone(&broker), store.clone(), running.clone()));
        tokio::spawn(resource_watch::limit_histories(Arc::clone(&broker), store.clone(), running.clone()));
        tokio::spawn(resource_watch::watch_peer_health(Arc::clone(&broker), running.clone()));
        let (watched, stopping) = (Arc::clone(&broker), running.clone());
        tokio::spawn(async move {
            stall_detector::watch(&watched.stall_detector, || watched.linearize(), stopping).await;
        });
        tokio::spawn(crate::context::compaction::tend_spill(Arc::clone(&broker), running.clone()));
        tokio::spawn(slow_consumers::watch(Arc::clone(&broker.clients), running.clone()));
        tokio::spawn(store_rebuild::follow(Arc::clone(&broker), running.clone()));
        let services =
            Services { member: raft.member_service(), session: Some(Arc::new(RemoteSessions::new(&broker))) };
        let admin = Arc::new(Operator::new(Arc::clone(&broker), standby));
        let started = Self {
            broker,
            store,
            admin,
            accepting: CancellationToken::new(),
            running,
            connections: TaskTracker::new(),
        };
        Ok((started, services))
    }

    /// Writes the log on the async runtime instead of the log writer thread while `is_quiet` is true, that
    /// is, while one worker handles the whole load. `waited` accumulates the nanoseconds that the worker
    /// spends waiting for the disk.
    pub fn enable_inline_log_writes(&self, is_quiet: watch::Receiver<bool>, waited: Arc<AtomicU64>) {
        tokio::spawn(quiet_log::write(self.store.inline_writer(), is_quiet, waited));
    }

    /// Waits until the cluster has formed and this node's copy of the catalogue is up to date. This requires
    /// a quorum.
    pub async fn wait_for_current_catalogue(&self) {
        while !self.broker.wait_until_announced().await || self.broker.linearize().await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The operator interface.
    #[must_use]
    pub fn admin(&self) -> Arc<Operator> {
        Arc::clone(&self.admin)
    }

    /// Applies changes of the default user's credentials to the cluster until the node stops.
    pub fn sync_default_user(&self, files: CredentialFiles) {
        let sync = default_user::sync(Arc::clone(&self.broker), self.admin(), files);
        tokio::spawn(self.running.clone().run_until_cancelled_owned(sync));
    }

    /// The handle through which an orchestrator reports the cluster's topology.
    #[must_use]
    pub fn topology(&self) -> Topology {
        self.admin.topology().clone()
    }

    /// The handle through which a gateway accepts clients.
    #[must_use]
    pub fn admission(&self) -> Admission {
        Admission {
            broker: Arc::clone(&self.broker),
            closing: self.accepting.clone(),
            connections: self.connections.clone(),
        }
    }

    /// Subscribes to the node's fatal error, after which the process must exit.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.broker.raft().fatal()
    }

    /// If `reason` from [`Node::fatal`] indicates corruption, records it for the next start and returns true.
    /// Performs blocking I/O.
    #[must_use]
    pub fn record_fatal_error(&self, reason: &str) -> bool {
        departure::resume(&self.broker.config().data_dir, reason);
        let is_corruption = store_rebuild::record_corruption(&self.broker.config().data_dir, reason);
        timeline::record_failure(&self.broker, reason);
        is_corruption
    }

    /// Whether the cluster has removed this node.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.broker.raft().is_removed()
    }

    /// Disconnects any remaining clients of a removed node, which can no longer store anything. Then it waits for a moment, because
    /// `warren nodes remove` may be polling this node for the result. The caller must still stop the node.
    pub async fn finish_removal(&self) {
        if let Some(reason) = self.fatal().borrow().as_deref() {
            departure::resume(&self.broker.config().data_dir, reason);
        }
        self.accepting.cancel();
        self.broker.drain_clients(SHUTDOWN_REASON, Duration::ZERO).await;
        tokio::time::sleep(REMOVAL_LINGER).await;
    }

    /// Transfers leadership of all groups that this node leads to other nodes. The node keeps running and may
    /// be elected again.
    pub fn transfer_leadership(&self) -> impl Future<Output = ()> + Send + use<> {
        let broker = Arc::clone(&self.broker);
        async move { broker.raft().transfer_all_leadership().await }
    }

    /// Leaves the cluster permanently. Disconnects clients, moves this node's replicas to other nodes, and
    /// returns once the node has been removed or has failed. The caller must still stop the node afterwards.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.accepting.cancel();
            self.admin.draining();
            self.close_connections().await;
            let timeout = Duration::from_millis(self.broker.config().shutdown_timeout_ms);
            if tokio::time::timeout(timeout, self.connections.wait()).await.is_err() {
                warn!(connections = self.broker.clients.len(), "timed out waiting for clients to disconnect");
            }
            departure::request_removal(&self.broker).await;
            drop(self.fatal().wait_for(Option::is_some).await);
            if !self.is_removed() {
                return;
            }
            info!("this node has left its cluster");
            if let Err(error) = departure::record_removal(&self.broker.config().data_dir) {
                warn!(%error, "this data directory cannot be used again; empty it before the next start");
            }
        })
    }

    /// Shuts down gracefully: stops accepting clients, transfers leaderships, drains and closes the connections
    /// (320), waits until their publishes and acks are recorded, moves or saves the transient queues, stops the groups,
    /// and closes the store. The wait
    /// for clients is bounded by `shutdown_timeout_ms`.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let timeout = Duration::from_millis(self.broker.config().shutdown_timeout_ms);
            let departure = Departure::Stop(tokio::time::Instant::now() + timeout);
            self.accepting.cancel();
            self.admin.draining();
            self.broker.timeline().begin_stop();
            let stop = async {
                self.broker.raft().step_down_permanently().await;
                let deadline = self.close_connections().await;
                self.connections.wait().await;
                let _late = tokio::time::timeout_at(deadline, self.broker.events.flush_events()).await;
                // A client that does not use confirms may have disconnected before its publishes were stored.
                if tokio::time::timeout_at(deadline, self.broker.sessions.publishes_confirmed())
                    .await
                    .is_err()
                {
                    warn!("timed out waiting for unconfirmed publishes to be stored");
                }
                // Once this node is gone, a leader must assume that the clients have received these messages.
                let returned = self.broker.sessions.abandoned_gets.wait();
                let _late = tokio::time::timeout_at(deadline, returned).await;
                self.broker.sessions.wait_for_settlements().await;
            };
            if !self.is_removed() && tokio::time::timeout(timeout, stop).await.is_err() {
                warn!(
                    connections = self.broker.clients.len(),
                    "timed out waiting for clients to disconnect; stopping anyway"
                );
            }
            self.broker.relocate_transient_queues(departure).await;
            if self.broker.clients.len() == 0 {
                self.broker.raft().announce_exit();
            }
            self.broker.raft().shutdown().await;
            self.running.cancel();
            let store = self.store.clone();
            if blocking(move || store.shutdown()).await.is_err() {
                warn!("failed to close the store cleanly; the next start recovers from the log");
            }
            let timeline = Arc::clone(self.broker.timeline());
            let _exiting = blocking(move || timeline.close(Event::Stopped)).await;
            info!("stopped");
        })
    }

    /// Lets the workers finish, and starts to close all connections. Returns the deadline for their confirms.
    async fn close_connections(&self) -> tokio::time::Instant {
        let timeout = Duration::from_millis(self.broker.config().shutdown_timeout_ms);
        self.broker.finish_deliveries(timeout / 10).await;
        self.connections.close();
        self.broker.close_connections(SHUTDOWN_REASON)
    }
}

/// Loads the credentials with which nodes authenticate each other.
async fn load_trust(config: &BrokerConfig) -> Result<Trust, StartError> {
    let config = config.clone();
    let loading = blocking(move || {
        let security = Security::load(config.cluster_credentials.clone(), config.cluster_encryption)?;
        Trust::new(&config, security).load().map_err(|error| StartError::Credentials(error.to_string()))
    });
    loading.await.map_err(|error| StartError::Credentials(error.to_string()))?
}

async fn serve_nodes(
    listener: TcpListener,
    peers: Peers,
    services: Services,
    max_connections: usize,
    running: CancellationToken,
) {
    if let Err(error) =
        warren_rpc::serve(listener, peers, services, max_connections, running.cancelled()).await
    {
        error!(%error, "cluster listener failed; other nodes cannot reach this node");
    }
}
