//! A node's Raft groups: the metadata group, the shards, and the tasks that manage them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;
use warren_catalogue::planner::{ClusterView, Demand};
use warren_proto::catalogue::{Applied, Command};
use warren_rpc::{MemberService, Peers};
use warren_store::{Replica, Store, StoreMetrics};
use warren_types::{AmqpError, Conditions, Generation, GroupId, LogIndex, NodeId, ShardId};

use crate::apply::Machine;
use crate::apply::catalogue::CatalogueMachine;
use crate::backup::coordinator::{self, Backup, BackupError};
use crate::backup::shard_copies::BackupSnapshots;
use crate::backup::write_barrier::WriteBarrier;
use crate::blocking;
use crate::context::Shared;
use crate::election::handover::{self, HandoverRequest};
use crate::election::leader_claims::{self, LeaderClaims};
use crate::election::maintenance;
use crate::election::step_down;
use crate::election::step_down_requests::StepDownRequests;
use crate::membership::announcement;
use crate::membership::bootstrap_promise;
use crate::membership::evacuation_state::Evacuation;
use crate::membership::failed_nodes;
use crate::membership::minimum_format;
use crate::membership::placement_state::{Decision, PlacementReport, SharedPlacement};
use crate::membership::removal;
use crate::membership::saved_queues;
use crate::membership::survey;
use crate::membership::tombstones::Tombstones;
use crate::metadata::leader::MetadataLeader;
use crate::metadata::lease::CATALOGUE_LEASE;
use crate::shard_recovery::choice::{RecoveryPlan, RecoveryRefusal};
use crate::shard_recovery::{copies, fence};
use crate::soundness::{recovery, witness};
use crate::standby::StandbyAccess;
use crate::standby_state::StandbyState;
use crate::storage::checkpoint::Reason;
use crate::storage::checkpoint_watch::CheckpointWatch;
use crate::storage::compaction_requests::{CompactionProgress, Compactions};
use crate::storage::full_compaction;
use crate::storage::log_retention::LogRetention;
use crate::storage::snapshot_rate::RateLimiter;

use crate::group;
use crate::group_table::GroupTable;
use crate::peer_service::Service;

use crate::election::failover;
use crate::election::heartbeats;
use crate::election::leader_gossip;
use crate::election::node_health;
use crate::election::partial_partition;
use crate::election::placement::ShardPlacement;
use crate::election::transfer;
use crate::membership::bootstrap;
use crate::membership::check;
use crate::membership::controller;
use crate::membership::rebalance;
use crate::membership::rejoin;
use crate::membership::relocation;
use crate::metadata::client;
use crate::replication::follower_reads;
use crate::storage::checkpoint;
use crate::storage::settle_ahead;
use crate::storage::snapshot::Incoming;
use crate::{
    CatalogueHandle, GroupStatus, LeaderMap, Leadership, ProposeError, RaftOptions, StartError, status,
};

/// Capacity of the channel that carries leadership events to the broker. It fits one event per shard, with
/// headroom.
const EVENT_CHANNEL_CAPACITY: usize = 1024;

/// A node's Raft groups. Dropping it ends their tasks.
pub struct RaftNode {
    shared: Arc<Shared>,
    events: Mutex<Option<mpsc::Receiver<Leadership>>>,
}

impl std::fmt::Debug for RaftNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftNode").field("node", &self.shared.options.node).finish_non_exhaustive()
    }
}

impl Drop for RaftNode {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl RaftNode {
    /// Restores and starts this node's groups. A node without data forms or joins a cluster in the
    /// background.
    ///
    /// # Errors
    /// Returns [`StartError`] if the stored data is corrupt or cannot be read, or if the options are invalid.
    pub fn start(
        options: RaftOptions,
        store: Store,
        peers: Peers,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            if options.node.0 == 0 || options.shards == 0 || options.replication == 0 {
                return Err(StartError::Options(
                    "the node id, shard count and replication factor must not be 0".to_owned(),
                ));
            }
            let (events, receiver) = mpsc::channel(EVENT_CHANNEL_CAPACITY);
            let catalogue = CatalogueHandle::new();
            let stored = {
                let (store, handle, incarnation) = (store.clone(), catalogue.clone(), options.incarnation);
                blocking(move || {
                    let machine =
                        CatalogueMachine::recover(&store, handle).map_err(|error| error.to_string())?;
                    let promise = bootstrap_promise::load(&store).map_err(|error| error.to_string())?;
                    let log_format = minimum_format::load(&store).map_err(|error| error.to_string())?;
                    Ok((machine, promise, log_format, witness::begin_run(&store, incarnation)?))
                })
            };
            let stored = stored.await.map_err(|error| error.to_string()).and_then(|stored| stored);
            let (machine, promise, log_format, soundness) = stored.map_err(StartError::Store)?;
            peers.require_log_format(log_format);
            let rate_limiter = Arc::new(RateLimiter::new(options.snapshot_bytes_per_s));
            let retention = LogRetention::new(options.snapshot_log_retention_bytes);
            let shared = Arc::new(Shared {
                has_saved_messages: AtomicBool::new(options.has_saved_messages),
                incoming_rate: RateLimiter::new(options.snapshot_bytes_per_s),
                options,
                store,
                peers,
                config: group::raft_config()?,
                compactions: Compactions::default(),
                rate_limiter,
                catalogue,
                catalogue_lease: parking_lot::RwLock::default(),
                catalogue_confirmed: CancellationToken::new(),
                groups: GroupTable::default(),
                incoming: Incoming::default(),
                leaders: watch::Sender::default(),
                leader_claims: LeaderClaims::default(),
                stop: CancellationToken::new(),
                promise: tokio::sync::Mutex::new(promise.clone()),
                checkpoint_lock: tokio::sync::Mutex::new(retention),
                checkpoint_watch: CheckpointWatch::default(),
                stopping: AtomicBool::new(false),
                exiting: AtomicBool::new(false),
                maintenance: AtomicBool::new(false),
                evacuation: watch::Sender::default(),
                placement: SharedPlacement::default(),
                conditions: watch::Sender::default(),
                transfer_lock: tokio::sync::Mutex::default(),
                has_cluster: AtomicBool::new(false),
                reconfiguring_groups: Mutex::default(),
                tombstones: Tombstones::default(),
                soundness: Arc::new(soundness),
                discovered_seeds: Mutex::default(),
                last_join_error: Mutex::default(),
                pause: WriteBarrier::default(),
                backup_snapshots: BackupSnapshots::default(),
                standby: StandbyState::default(),
                step_down_requests: StepDownRequests::default(),
                loads: Arc::default(),
                events,
                fatal: watch::Sender::new(None),
            });
            let failing = Arc::downgrade(&shared);
            shared.store.failed().on_failure(move |reason| {
                if let Some(shared) = failing.upgrade() {
                    shared.fail(&format!("the store has failed: {reason}"));
                }
            });
            let metadata = shared.start_group(GroupId::METADATA, Machine::Catalogue(machine)).await?;
            let fresh = promise.is_none() && !metadata.is_initialized().await;
            if fresh {
                // A node without data has forgotten nothing, or else it is refused when it joins.
                shared.soundness.state.send_modify(|state| state.confirmed_by = None);
                shared.catalogue_confirmed.cancel();
            } else {
                tokio::spawn(fence::confirm_catalogue(Arc::clone(&shared)));
            }
            relocation::avoid_former_addresses(&shared, &metadata, promise.as_ref()).await?;
            bootstrap::update_identity(&shared, promise.as_ref(), fresh);
            controller::sync_peers(&shared);
            for shard in controller::local_shards(&shared).await? {
                shared.start_shard(shard).await?;
            }
            tokio::spawn(witness::run(Arc::clone(&shared)));
            tokio::spawn(recovery::run(Arc::clone(&shared)));
            tokio::spawn(bootstrap::run(Arc::clone(&shared), metadata));
            tokio::spawn(controller::run(Arc::clone(&shared)));
            tokio::spawn(minimum_format::run(Arc::clone(&shared)));
            tokio::spawn(announcement::run(Arc::clone(&shared)));
            tokio::spawn(failover::run(Arc::clone(&shared)));
            tokio::spawn(partial_partition::run(Arc::clone(&shared)));
            tokio::spawn(check::run(Arc::clone(&shared)));
            tokio::spawn(check::detect_split(Arc::clone(&shared)));
            tokio::spawn(leader_gossip::publish(Arc::clone(&shared)));
            tokio::spawn(leader_gossip::listen(Arc::clone(&shared)));
            tokio::spawn(checkpoint::run(Arc::clone(&shared)));
            tokio::spawn(full_compaction::run(Arc::clone(&shared)));
            tokio::spawn(node_health::run(Arc::clone(&shared)));
            tokio::spawn(step_down::run(Arc::clone(&shared)));
            tokio::spawn(heartbeats::run(Arc::clone(&shared)));
            Ok(Arc::new(Self { shared, events: Mutex::new(Some(receiver)) }))
        })
    }

    /// Returns the service that handles Raft requests on the cluster port.
    #[must_use]
    pub fn member_service(&self) -> Arc<dyn MemberService> {
        Arc::new(Service(Arc::downgrade(&self.shared)))
    }

    /// Replaces the configured seeds with the result of peer discovery.
    pub fn set_seeds(&self, seeds: crate::Seeds) {
        *self.shared.discovered_seeds.lock() = Some(seeds);
    }

    /// This node's catalogue.
    #[must_use]
    pub fn catalogue(&self) -> &CatalogueHandle {
        &self.shared.catalogue
    }

    /// Whether the cluster has committed the oldest log format that this build serves. `catalogue` is this node's.
    #[must_use]
    pub fn has_minimum_format(&self, catalogue: &warren_catalogue::Catalogue) -> bool {
        minimum_format::is_reached(&self.shared, catalogue)
    }

    /// Waits until [`Self::has_minimum_format`] is true. Cancel safe.
    pub async fn wait_for_minimum_format(&self) {
        let mut revisions = self.shared.catalogue.revision();
        let is_reached = || self.has_minimum_format(&self.shared.catalogue.read());
        while !is_reached() && revisions.changed().await.is_ok() {}
    }

    /// Executes a catalogue command from any node, and waits until the result is visible in this node's
    /// catalogue. Retries until the deadline, which is safe because all commands are idempotent. The command
    /// may still take effect if this future is dropped.
    ///
    /// # Errors
    /// Returns [`ProposeError`] if the outcome is unknown. A rejected command is reported in the inner
    /// result.
    pub fn propose(
        &self,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Result<Applied, AmqpError>, ProposeError>> {
        Box::pin(async move { client::propose(&self.shared, &command, deadline).await })
    }

    /// Returns the handle for this node's decisions as the metadata leader, if it leads a majority.
    #[must_use]
    pub fn metadata_leader(&self) -> Option<MetadataLeader> {
        MetadataLeader::current(&self.shared)
    }

    /// Waits until this node's catalogue includes every change that was committed before the call. Cancel
    /// safe.
    ///
    /// # Errors
    /// Returns [`ProposeError`] if the metadata group has no leader or this node cannot catch up before the
    /// deadline.
    pub fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move { client::linearize(&self.shared, deadline).await })
    }

    /// Whether this node may route messages with its catalogue. [`Self::linearize`] renews the lease.
    #[must_use]
    pub fn has_catalogue_lease(&self) -> bool {
        let is_valid = self.shared.catalogue_lease.read().is_valid(tokio::time::Instant::now());
        is_valid || client::is_catalogue_frozen(&self.shared)
    }

    /// Renews the lease in the background, so that a request to a silent leader does not delay the next one.
    pub fn renew_catalogue_lease(&self) {
        let shared = Arc::clone(&self.shared);
        if self.shared.catalogue_lease.read().should_renew(shared.catalogue.applied()) {
            tokio::spawn(async move { client::linearize(&shared, CATALOGUE_LEASE).await });
        }
    }

    /// Waits until `node` can no longer route without the changes that were committed before the call. Cancel safe.
    pub fn outlast_catalogue_lease(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(client::outlast_lease(&self.shared, node))
    }

    /// Returns the last known leader of a group. The result may be out of date.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.shared.leader_of(group)
    }

    /// Returns the latest term that this node's replica of a shard knows, if it has one.
    #[must_use]
    pub fn latest_term(&self, shard: ShardId) -> Option<warren_types::Term> {
        Some(warren_types::Term(self.shared.groups.get(GroupId::from(shard))?.latest_term()))
    }

    /// Returns this node's replica of a shard, if it has one.
    #[must_use]
    pub fn replica(&self, shard: ShardId) -> Option<Replica> {
        self.shared.groups.get(GroupId::from(shard))?.machine.replica().cloned()
    }

    /// Asks a shard's leader to keep this node's replica up to date without delay. Repeat the call every
    /// [`FOLLOW_INTERVAL`](crate::FOLLOW_INTERVAL). Returns the leader's last applied entry, if it is another node and
    /// responds.
    pub fn follow_commits(&self, shard: ShardId) -> BoxFuture<'_, Option<LogIndex>> {
        Box::pin(follower_reads::follow(&self.shared, shard))
    }

    /// Returns the handle with which a shard's leader follows its traffic, or `None` if that is disabled.
    #[must_use]
    pub fn placement(&self, shard: ShardId) -> Option<ShardPlacement> {
        ShardPlacement::new(&self.shared, shard)
    }

    /// Registers the host of a shard's queues, which receives a request before each planned end of its leadership.
    #[must_use]
    pub fn handover_requests(&self, shard: ShardId) -> Option<mpsc::Receiver<HandoverRequest>> {
        Some(self.shared.groups.get(GroupId::from(shard))?.host.register())
    }

    /// Subscribes to leader changes in all groups.
    #[must_use]
    pub fn leaders(&self) -> watch::Receiver<Arc<LeaderMap>> {
        self.shared.leaders.subscribe()
    }

    /// Takes the stream of this node's leadership changes, which is ordered per shard. Later calls return a closed
    /// channel.
    #[must_use]
    pub fn take_leadership_events(&self) -> mpsc::Receiver<Leadership> {
        self.events.lock().take().unwrap_or_else(|| mpsc::channel(1).1)
    }

    /// Starts a consistent snapshot of all shards and the catalogue. Leaders pause writes for a few
    /// milliseconds.
    ///
    /// # Errors
    /// Returns [`BackupError`] if a shard has no leader, or a node fails or does not respond.
    pub fn begin_backup(&self) -> BoxFuture<'_, Result<Backup, BackupError>> {
        Box::pin(async move { coordinator::start(&self.shared).await })
    }

    /// Reads the next chunk of a shard's snapshot. Chunks are numbered from 1, and an empty one marks the
    /// end.
    ///
    /// # Errors
    /// Returns [`BackupError`] if the chunk cannot be fetched. The backup is unusable after that.
    pub fn backup_part<'a>(
        &'a self,
        backup: &'a Backup,
        shard: ShardId,
        part: u32,
    ) -> BoxFuture<'a, Result<Bytes, BackupError>> {
        Box::pin(async move { coordinator::part(&self.shared, backup, shard, part).await })
    }

    /// Ends a backup and releases its snapshots, which keep deleted messages on disk for as long as they are
    /// open.
    pub fn end_backup<'a>(&'a self, backup: &'a Backup) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            coordinator::end(&self.shared, backup).await;
        })
    }

    /// Returns the handle with which the broker ships this node's logs to a standby cluster.
    #[must_use]
    pub fn standby(&self) -> StandbyAccess {
        StandbyAccess(Arc::clone(&self.shared))
    }

    /// Returns the status of every group on this node.
    #[must_use]
    pub fn groups_status(&self) -> Vec<GroupStatus> {
        self.shared.groups.all().iter().map(|group| status::of(group)).collect()
    }

    /// Returns the metrics of this node's log store.
    #[must_use]
    pub fn store_metrics(&self) -> StoreMetrics {
        self.shared.store.metrics()
    }

    /// Whether this node is in contact with a majority of the metadata group, directly or through its leader.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.shared.groups.get(GroupId::METADATA).is_some_and(|metadata| metadata.has_majority())
    }

    /// Whether a peer has exited or has long been unreachable. A partition of this node itself never makes this true.
    #[must_use]
    pub fn has_failed(&self, node: NodeId) -> bool {
        failed_nodes::has_failed(&self.shared, node)
    }

    /// Whether the last run of a peer that the catalogue records has announced its exit. A crash never makes this true.
    #[must_use]
    pub fn has_exited(&self, node: NodeId) -> bool {
        let recorded = self.shared.catalogue.read().node(node).map_or(0, |node| node.incarnation);
        let table = self.shared.peers.table();
        table.get(&node).is_some_and(|peer| peer.incarnation >= recorded && leader_claims::has_exited(peer))
    }

    /// Announces that this process will serve no client and no transient queue again, so that its peers need not wait for
    /// its lease or its return.
    pub fn announce_exit(&self) {
        self.shared.exiting.store(true, Ordering::Release);
        leader_gossip::publish_now(&self.shared);
    }

    /// Announces whether this node has saved messages of transient queues, or may be about to.
    pub fn set_saved_messages(&self, has_saved: bool) {
        if self.shared.has_saved_messages.swap(has_saved, Ordering::AcqRel) != has_saved {
            leader_gossip::publish_now(&self.shared);
        }
    }

    /// Whether a member may have saved messages of transient queues. That is assumed if it is unreachable.
    #[must_use]
    pub fn may_have_saved_messages(&self, node: NodeId) -> bool {
        saved_queues::may_have_saved(&self.shared, node)
    }

    /// Makes the cluster keep this node's transient queues after their move, until its saved messages have returned.
    /// Returns false if that was not committed in time.
    pub async fn record_saved_queues(&self) -> bool {
        saved_queues::record_own(&self.shared).await
    }

    /// Clears the records of [`Self::record_saved_queues`] that no longer matter.
    pub async fn clear_saved_queues(&self) {
        saved_queues::clear_outdated(&self.shared).await;
    }

    /// Whether a member is known to have saved messages of transient queues. During a stop, that is not known yet.
    /// For a member that this node has never heard from, the catalogue's record decides.
    #[must_use]
    pub fn has_saved_messages(&self, node: NodeId) -> bool {
        if node == self.shared.options.node {
            return self.may_have_saved_messages(node) && !self.shared.stopping.load(Ordering::Acquire);
        }
        let gossiped = self.shared.peers.table().get(&node).and_then(|peer| {
            let is_final = leader_claims::has_exited(peer) || !leader_claims::is_stopping(peer);
            Some(leader_claims::has_saved_messages(peer)? && is_final)
        });
        gossiped.unwrap_or_else(|| saved_queues::is_recorded(&self.shared, node))
    }

    /// Whether a peer has announced that it is shutting down or cannot serve. Maintenance mode does not count.
    #[must_use]
    pub fn is_peer_stopping(&self, node: NodeId) -> bool {
        let table = self.shared.peers.table();
        table
            .get(&node)
            .is_some_and(|peer| leader_claims::is_stopping(peer) && !leader_claims::is_in_maintenance(peer))
    }

    /// Whether a connected peer reports that it leads the metadata group with a majority.
    #[must_use]
    pub fn is_led_elsewhere(&self) -> bool {
        let table = self.shared.peers.table();
        table.values().any(|peer| peer.is_connected() && leader_claims::leads_metadata(peer))
    }

    /// Transfers leadership of every group that this node leads to a live, up-to-date node, if there is one.
    /// Takes a few seconds at most.
    pub fn transfer_all_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            transfer::transfer_all(&self.shared).await;
        })
    }

    /// Permanently steps down from all groups. Call this before [`RaftNode::shutdown`], while clients are
    /// still being served.
    ///
    /// It notifies the other nodes, transfers leadership as [`RaftNode::transfer_all_leadership`] does, and
    /// transfers leadership again if this node becomes a leader later.
    pub fn step_down_permanently(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.shared.stopping.swap(true, Ordering::AcqRel) {
                return;
            }
            leader_gossip::publish_now(&self.shared);
            // The task continues even if this future is dropped.
            tokio::spawn(transfer::keep_transferring(Arc::clone(&self.shared)));
            transfer::transfer_all(&self.shared).await;
        })
    }

    /// Starts or ends a node's maintenance mode, in which it transfers leadership to other nodes where possible.
    /// A restart also ends the mode.
    ///
    /// # Errors
    /// Returns the reason if the node is unreachable, or runs a release without this mode.
    pub fn set_maintenance(&self, node: NodeId, is_active: bool) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(maintenance::set(&self.shared, node, is_active))
    }

    /// Whether a node is running and in maintenance mode.
    #[must_use]
    pub fn is_in_maintenance(&self, node: NodeId) -> bool {
        maintenance::is_active(&self.shared, node)
    }

    /// Sets this node's health conditions. While the node is unhealthy, it transfers leadership to other
    /// nodes where possible. See also [`Condition::RefusesEntries`](warren_types::Condition::RefusesEntries).
    ///
    /// The caller must also report the conditions to the peers with [`Peers::set_alarms`].
    pub fn set_conditions(&self, conditions: Conditions) {
        self.shared.conditions.send_replace(conditions);
    }

    /// Sets the free disk space below which this node raises its alarm. The planner keeps replicas clear of it.
    pub fn set_reserved_bytes(&self, bytes: u64) {
        self.shared.placement.reserved_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the health issues of this node's replicas: whether they are reverted, diverged or halted.
    #[must_use]
    pub fn replica_conditions(&self) -> Conditions {
        self.shared.soundness.conditions()
    }

    /// Returns the shards whose replicas on `node` have stopped at a record that they cannot apply.
    #[must_use]
    pub fn halted_shards(&self, node: NodeId) -> Vec<ShardId> {
        self.shared.halted_on(node).into_iter().filter_map(|group| group.shard()).collect()
    }

    /// Whether a shard's leader reports that its members match the catalogue, with no change in progress.
    #[must_use]
    pub fn is_settled(&self, shard: ShardId) -> bool {
        let replicas = self.shared.catalogue.read().shard(shard).map(|record| record.replicas.clone());
        replicas.is_some_and(|replicas| self.shared.leader_claims.is_settled(shard, &replicas))
    }

    /// Describes the data loss that removing a node now would cause, if any.
    #[must_use]
    pub fn removal_hazard(&self, node: NodeId) -> Option<String> {
        removal::hazard(&self.shared, node)
    }

    /// Returns what the planner is waiting for. The report is empty unless this node is the metadata leader.
    #[must_use]
    pub fn placement_report(&self) -> PlacementReport {
        self.shared.placement.report.lock().clone()
    }

    /// Subscribes to the decisions about placement that this node makes as the metadata leader.
    #[must_use]
    pub fn placement_decisions(&self) -> broadcast::Receiver<Decision> {
        self.shared.placement.decisions.subscribe()
    }

    /// Describes the cluster as the planner would see it with another number of copies and with all requests approved.
    /// Also returns what the shards' queues ask for beyond that number.
    pub fn view_with_copies(&self, copies: u32) -> BoxFuture<'_, (ClusterView, BTreeMap<ShardId, Demand>)> {
        Box::pin(survey::view_with_copies(&self.shared, copies))
    }

    /// Chooses the copy from which a shard without a majority would restart, and changes nothing.
    ///
    /// # Errors
    /// Returns the reason if the shard cannot be recovered, or need not be.
    pub fn plan_recovery(&self, shard: ShardId) -> BoxFuture<'_, Result<RecoveryPlan, RecoveryRefusal>> {
        Box::pin(copies::plan(&self.shared, shard))
    }

    /// Whether a shard is waiting for the first leader after its recovery.
    #[must_use]
    pub fn is_recovering(&self, shard: ShardId) -> bool {
        let leader = self.shared.leaders.borrow().get_with_term(GroupId::from(shard));
        let recorded = self.shared.catalogue.read().shard_generation(shard);
        Generation::of(leader.map(|(_, term)| term).unwrap_or_default()) < recorded
    }

    /// Returns the latest generation of a shard that this node knows of, from the catalogue or from its leader.
    #[must_use]
    pub fn generation(&self, shard: ShardId) -> Generation {
        let leader = self.shared.leaders.borrow().get_with_term(GroupId::from(shard));
        let recorded = self.shared.catalogue.read().shard_generation(shard);
        leader.map_or(recorded, |(_, term)| recorded.max(Generation::of(term)))
    }

    /// Whether every group has a majority and a sound leader without this node, so that it may discard its store.
    pub fn can_be_rebuilt(&self) -> BoxFuture<'_, bool> {
        Box::pin(rejoin::can_rebuild(&self.shared))
    }

    /// Marks the node as failed, so that [`RaftNode::fatal`] reports `reason`.
    pub fn fail(&self, reason: &str) {
        self.shared.fail(reason);
    }

    /// The progress of this node's evacuation before its removal. The removal waits for a subscriber to report it as done.
    #[must_use]
    pub fn evacuation(&self) -> &watch::Sender<Evacuation> {
        &self.shared.evacuation
    }

    /// Whether this node must stop because the cluster has removed it.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.shared.fatal.borrow().as_deref().is_some_and(check::is_removal_error)
    }

    /// Whether a node votes in the metadata group, as far as this node knows.
    #[must_use]
    pub fn votes_in_metadata(&self, node: NodeId) -> bool {
        rebalance::votes_in_metadata(&self.shared, node)
    }

    /// Writes checkpoints until all message bodies have been moved out of the logs, and purges the logs.
    /// After that, disk space can be freed with few further writes. An error is fatal to the node. Returns early if
    /// checkpoints are stalled.
    pub fn checkpoint(&self) -> BoxFuture<'_, ()> {
        let shared = Arc::clone(&self.shared);
        let write = async move {
            settle_ahead::run(&shared).await;
            checkpoint::write_until_moved(&shared, Reason::LowDisk).await;
        };
        Box::pin(async move {
            // A checkpoint that is dropped halfway loses its parts, so it runs in a task of its own.
            self.shared.checkpoint_watch.unless_stalled(async { tokio::spawn(write).await }).await;
        })
    }

    /// Returns for how long a stalled checkpoint has made no progress.
    #[must_use]
    pub fn checkpoint_stall(&self) -> Option<Duration> {
        self.shared.checkpoint_watch.stalled_for()
    }

    /// Removes deleted data from all files of this node's store, and returns the progress. A request with a new `id`
    /// starts a full compaction, and a repeated one only reports on it.
    #[must_use]
    pub fn compact(&self, id: u64) -> CompactionProgress {
        self.shared.compactions.request(id)
    }

    /// Returns the node's store.
    #[must_use]
    pub fn store(&self) -> &warren_store::Store {
        &self.shared.store
    }

    /// Writes a final checkpoint, so that the next start is fast, and stops every group.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // A shard that no other node could take is handed over to its leader after the restart.
            let groups = self.shared.groups.all();
            let hosts =
                Vec::from_iter(groups.iter().filter(|group| group.has_majority()).map(|group| &group.host));
            let _prepared = handover::prepare(&hosts).await;
            let save = async {
                if let Err(error) = checkpoint::write_checkpoint(&self.shared, Reason::Shutdown).await {
                    tracing::warn!(%error, "final checkpoint failed; the next start recovers from the log");
                }
                witness::save_marks(&self.shared).await;
            };
            if self.shared.checkpoint_watch.unless_stalled(save).await.is_none() {
                tracing::warn!("checkpoints are stalled; the next start recovers from the log");
            }
            // Transfer leadership of any remaining groups, because a group whose leader stops is stalled until
            // the lease expires.
            transfer::transfer_all(&self.shared).await;
            self.shared.stop.cancel();
            for group in self.shared.groups.all() {
                if let Err(error) = group.raft.shutdown().await {
                    tracing::warn!(group = %group.id, %error, "failed to stop a Raft group cleanly");
                }
            }
        })
    }

    /// Subscribes to fatal errors. The value is `None` until the node must exit, and then holds the reason.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.shared.fatal.subscribe()
    }
}
