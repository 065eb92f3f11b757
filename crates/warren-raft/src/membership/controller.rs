//! Reconciles this node's replicas with the catalogue, which determines the shards that run here, their
//! members, and their preferred leaders. On the metadata leader, the controller also moves the transient
//! queues of failed nodes. The metadata leader's other duties are in `rebalance`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use warren_proto::catalogue::{Command, Precondition, ShardRecord};
use warren_proto::standby::Role;
use warren_rpc::{ClusterId, PeerStatus};
use warren_store::StoreError;
use warren_types::{GroupId, NodeId, QueueId, ShardId};

use crate::StartError;
use crate::blocking;
use crate::context::Shared;
use crate::election::leader_claims;
use crate::election::partial_partition;
use crate::election::peer_health;
use crate::election::placement;
use crate::election::transfer;
use crate::group::Group;
use crate::membership::bootstrap;
use crate::membership::change::{self, DesiredMembers, members};
use crate::membership::failed_nodes::failed_nodes;
use crate::membership::rebalance::Rebalancer;
use crate::membership::replica_removal;
use crate::membership::saved_queues;
use crate::metadata::leader::MetadataLeader;
use crate::shard_recovery::steps::RecoverySteps;
use crate::status;
use crate::types::Member;
use crate::{kind, peer_service, runtime};

/// Interval between passes while the catalogue does not change.
const PASS_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum interval between passes. Each pass covers all shards, and most catalogue changes only declare
/// queues.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Time after which a replica other than the preferred leader initializes a new shard.
const INITIALIZE_AFTER: Duration = Duration::from_secs(5);
/// How long a preferred leader must have been connected before leadership is transferred back to it.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Minimum interval between leadership transfers from this node.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for asking a replica whether it stores a log for a shard.
const HAS_LOG_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of queues deleted concurrently.
const DELETIONS_MAX: usize = 256;

/// Updates the peers' addresses from the catalogue and from the metadata group's membership.
pub(crate) fn sync_peers(shared: &Shared) {
    let known: Vec<(NodeId, String, String)> = {
        let catalogue = shared.catalogue.read();
        catalogue.nodes().map(|node| (node.id, node.address.clone(), node.name.clone())).collect()
    };
    let named: BTreeSet<NodeId> = known.iter().map(|(node, ..)| *node).collect();
    let table = shared.peers.table();
    for (node, address, name) in known {
        // A member that has moved needs its connections in order to record its new address.
        if !table.get(&node).is_some_and(|peer| peer.is_connected() && peer.relay.is_none()) {
            shared.peers.set(node, &address);
        }
        shared.peers.set_name(node, &name);
    }
    if let Some(metadata) = shared.groups.get(GroupId::METADATA) {
        for (node, member) in members(&metadata) {
            if !named.contains(&NodeId(node)) && !shared.catalogue.read().is_removed(NodeId(node)) {
                shared.peers.set(NodeId(node), &member.address);
            }
        }
    }
    let gone: Vec<NodeId> = {
        let catalogue = shared.catalogue.read();
        shared.peers.table().keys().copied().filter(|node| catalogue.is_removed(*node)).collect()
    };
    for node in gone {
        shared.peers.remove(node);
    }
}

/// Returns the shards that must run on this node. These are the shards that the catalogue places here, and
/// those that still have a local replica, which the group needs until its membership has changed.
///
/// # Errors
/// Fails if the store fails.
pub(crate) async fn local_shards(shared: &Shared) -> Result<Vec<ShardId>, StartError> {
    let me = shared.options.node;
    let (mut placed, others): (Vec<ShardId>, Vec<ShardId>) = {
        let catalogue = shared.catalogue.read();
        let (placed, others): (Vec<_>, Vec<_>) =
            catalogue.shards().partition(|shard| shard.replicas.contains(&me));
        let shard = |record: &ShardRecord| record.shard;
        (placed.into_iter().map(shard).collect(), others.into_iter().map(shard).collect())
    };
    let store = shared.store.clone();
    let held = blocking(move || {
        let mut held = Vec::new();
        for shard in others {
            if peer_service::has_log(&store, GroupId::from(shard))? {
                held.push(shard);
            }
        }
        Ok::<_, StoreError>(held)
    });
    let held = held.await.map_err(|error| StartError::Store(error.to_string()))?;
    placed.extend(held.map_err(|error| StartError::Store(error.to_string()))?);
    Ok(placed)
}

struct Controller {
    shared: Arc<Shared>,
    /// The uninitialized shards, each with the time at which it started waiting.
    uninitialized: BTreeMap<ShardId, Instant>,
    /// Stopped replicas, with the time at which they may be deleted.
    retired: BTreeMap<ShardId, Instant>,
    /// Whether this pass has attempted a deletion. A leader may respond slowly, and starting shards must not
    /// wait for many such requests.
    deletion_attempted: bool,
    recovery_steps: RecoverySteps,
    last_transfer: Instant,
    /// Dead nodes whose transient queues were moved.
    moved: BTreeSet<NodeId>,
    rebalancer: Rebalancer,
}

/// Runs the controller until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut revisions = shared.catalogue.revision();
    let mut controller = Controller {
        shared: Arc::clone(&shared),
        uninitialized: BTreeMap::new(),
        retired: BTreeMap::new(),
        deletion_attempted: false,
        recovery_steps: RecoverySteps::default(),
        last_transfer: Instant::now(),
        moved: BTreeSet::new(),
        rebalancer: Rebalancer::default(),
    };
    loop {
        revisions.mark_unchanged();
        controller.reconcile().await;
        let pause = tokio::time::Instant::now() + PASS_INTERVAL_MIN;
        tokio::select! {
            changed = revisions.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = runtime::pause(PASS_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
        tokio::time::sleep_until(pause).await;
    }
}

impl Controller {
    async fn reconcile(&mut self) {
        let shared = Arc::clone(&self.shared);
        sync_peers(&shared);
        let (formed, shards, addresses) = {
            let catalogue = shared.catalogue.read();
            let shards: Vec<ShardRecord> = catalogue.shards().cloned().collect();
            let addresses: BTreeMap<u64, Member> =
                catalogue.nodes().map(|node| (node.id.0, Member { address: node.address.clone() })).collect();
            (catalogue.cluster().map(|cluster| ClusterId(cluster.id)), shards, addresses)
        };
        if formed.is_some() && shared.peers.own_hello().cluster != formed {
            shared.has_cluster.store(true, Ordering::Release);
            shared.peers.update_hello(|hello| {
                hello.cluster = formed;
                hello.fresh = false;
                hello.sees = Vec::new();
            });
        }
        self.deletion_attempted = false;
        for shard in &shards {
            self.reconcile_shard(shard, &addresses).await;
        }
        self.restore_preferred_leaders(&shards).await;
        let Some(leader) = MetadataLeader::current(&shared) else {
            self.moved.clear();
            self.rebalancer.reset(&shared);
            return;
        };
        leader.group.grants.lock().on_leading(leader.term, tokio::time::Instant::now());
        if formed.is_none() {
            bootstrap::form(&shared).await;
            return;
        }
        self.rebalancer.reconcile(&shared, &leader).await;
        self.move_transient(&leader).await;
    }

    /// Ensures that a shard is started, is initialized, and has the members that the catalogue lists.
    async fn reconcile_shard(&mut self, record: &ShardRecord, addresses: &BTreeMap<u64, Member>) {
        let (shared, shard) = (&Arc::clone(&self.shared), record.shard);
        if self.recovery_steps.reconcile(shared, shard).await {
            self.retired.remove(&shard);
            return;
        }
        let me = shared.options.node;
        let placed = record.replicas.contains(&me);
        let group = match shared.groups.get(GroupId::from(shard)) {
            Some(group) => group,
            None if !placed => {
                self.delete_replica(shard).await;
                return;
            }
            None => match shared.start_shard(shard).await {
                Ok(None) => return,
                Ok(Some(group)) => {
                    self.retired.remove(&shard);
                    group
                }
                Err(error) => {
                    shared.fail(&error.to_string());
                    return;
                }
            },
        };
        replica_removal::clear_expired_tombstone(shared, &group).await;
        let wanted: BTreeMap<u64, Member> = record
            .replicas
            .iter()
            .filter_map(|node| addresses.get_key_value(&node.0))
            .map(|(node, member)| (*node, member.clone()))
            .collect();
        if group.is_leader() {
            change::reconcile(shared, &group, DesiredMembers { voters: wanted, ..DesiredMembers::default() });
            return;
        }
        if !placed {
            self.retire(record, &group).await;
            return;
        }
        if !members(&group).is_empty() || group.is_initialized().await {
            self.uninitialized.remove(&shard);
            return;
        }
        let since = *self.uninitialized.entry(shard).or_insert_with(Instant::now);
        let place = record.replicas.iter().position(|node| *node == me).unwrap_or_default();
        let late = INITIALIZE_AFTER + Duration::from_secs(place as u64);
        if (record.preferred == me || since.elapsed() >= late)
            && self.may_initialize(record, since.elapsed() >= INITIALIZE_AFTER).await
        {
            match group.raft.initialize(wanted).await {
                Ok(()) => tracing::debug!(%shard, "shard initialized"),
                Err(error) => tracing::debug!(%shard, %error, "failed to initialize the shard"),
            }
        }
    }

    /// Stops a replica once the leader's claim shows that the membership no longer includes it.
    async fn retire(&mut self, record: &ShardRecord, group: &Arc<Group>) {
        let shared = Arc::clone(&self.shared);
        let elsewhere =
            shared.leader_claims.leader(group.id).is_some_and(|leader| leader != shared.options.node);
        if !elsewhere || !shared.leader_claims.is_settled(record.shard, &record.replicas) {
            return;
        }
        tracing::info!(shard = %record.shard, "stopping a replica that is no longer needed");
        replica_removal::stop(&shared, group).await;
        self.retired.insert(record.shard, Instant::now() + replica_removal::DELETION_DELAY);
    }

    /// Deletes a stopped replica, if its leader agrees and has all of its committed entries.
    async fn delete_replica(&mut self, shard: ShardId) {
        let Some(due) = self.retired.get(&shard).copied().filter(|_| !self.deletion_attempted) else {
            return;
        };
        let shared = Arc::clone(&self.shared);
        if shared.soundness.has_diverged(GroupId::from(shard)) {
            return;
        }
        let leader = shared.leader_claims.leader(GroupId::from(shard));
        let Some(leader) = leader.filter(|leader| *leader != shared.options.node && Instant::now() >= due)
        else {
            return;
        };
        self.deletion_attempted = true;
        match replica_removal::delete(&shared, shard, leader).await {
            Ok(true) => {
                self.retired.remove(&shard);
            }
            Ok(false) => {
                self.retired.insert(shard, Instant::now() + replica_removal::DELETION_DELAY);
            }
            Err(_) if shared.stop.is_cancelled() => {}
            Err(reason) => shared.fail(&format!("failed to delete the replica of shard {shard}: {reason}")),
        }
    }

    /// Whether the shard may be initialized, which requires that no replica has a log for it.
    ///
    /// All replicas must confirm this. If one stays down, a majority is enough, but only if they have been
    /// the shard's replicas since it was created. Replicas that were added later must wait, because
    /// two replicas that were added together form a majority that never had the third one's log, and
    /// initializing again would start a second log.
    ///
    /// While a shard's only replica moves, the record lists just the new node, and the log is on a node that
    /// it does not list. For such a shard, all nodes must therefore confirm.
    async fn may_initialize(&self, record: &ShardRecord, waited: bool) -> bool {
        let shared = &self.shared;
        let group = GroupId::from(record.shard);
        if !shared.may_campaign(group) || shared.catalogue.read().shard_recovery(record.shard).is_some() {
            return false;
        }
        let mut others: Vec<NodeId> = match record.replicas.len() {
            1 => shared.catalogue.read().nodes().map(|node| node.id).collect(),
            _ => record.replicas.clone(),
        };
        others.retain(|node| *node != shared.options.node);
        let (mut empty_replicas, mut all_responded) = (1, true);
        let table = shared.peers.table();
        for node in &others {
            // A timeout for each new shard of a silent node would stall the whole pass.
            if !table.get(node).is_some_and(PeerStatus::is_connected) {
                all_responded = false;
                continue;
            }
            let response =
                shared.peers.call(*node, group, kind::HAS_LOG, Bytes::new(), HAS_LOG_TIMEOUT).await;
            match response.ok().as_deref() {
                Some([0]) => empty_replicas += usize::from(record.replicas.contains(node)),
                Some(_) => return false,
                None => all_responded = false,
            }
        }
        if all_responded {
            return true;
        }
        if !waited || empty_replicas * 2 <= record.replicas.len() {
            return false;
        }
        let promise = shared.promise.lock().await;
        let founders = promise.as_ref().map_or(&[][..], |promise| &promise.members);
        shared.catalogue.read().has_initial_placement(record, founders)
    }

    /// Transfers leadership back to preferred leaders that have reconnected and caught up, one shard at a
    /// time.
    async fn restore_preferred_leaders(&mut self, shards: &[ShardRecord]) {
        if self.last_transfer.elapsed() < TRANSFER_INTERVAL {
            return;
        }
        let table = self.shared.peers.table();
        for record in shards.iter().filter(|record| record.preferred != self.shared.options.node) {
            let stable = table
                .get(&record.preferred)
                .is_some_and(|peer| peer.is_connected() && peer.since.elapsed() >= STABLE_AFTER);
            let group = self.shared.groups.get(GroupId::from(record.shard)).filter(|group| group.is_leader());
            let (true, Some(group)) = (stable, group) else { continue };
            if placement::is_held(&self.shared, record) {
                continue;
            }
            // A node that is shutting down or unhealthy would soon give the shard up again.
            let is_fit = |peer| !leader_claims::is_stopping(peer) && peer_health::of(peer).is_healthy();
            let is_cooling_down = self.shared.step_down_requests.is_cooling_down(record.preferred);
            if is_cooling_down || !table.get(&record.preferred).is_some_and(is_fit) {
                continue;
            }
            let ready = transfer::can_take_over(&group, &status::of(&group), record.preferred)
                && !partial_partition::reaches_fewer_nodes(&self.shared, record.preferred);
            if ready {
                tracing::debug!(shard = %record.shard, node = %self.shared.peers.name_of(record.preferred), "returning leadership to the preferred leader");
                self.last_transfer = Instant::now();
                let (shared, preferred) = (Arc::clone(&self.shared), record.preferred);
                tokio::spawn(async move {
                    let successors = transfer::successors(&shared, &group, Some(preferred));
                    transfer::hand_over(&shared, &group, &successors).await;
                });
                return;
            }
        }
    }

    /// Moves the transient queues of a node that has been down for a while to a live node. It handles one node per
    /// pass, because the peers' states may change while it waits for a commit.
    async fn move_transient(&mut self, leader: &MetadataLeader) {
        let shared = &*self.shared;
        // These are read first, so that a node that has started again since is never taken for the failed process.
        let incarnations: BTreeMap<NodeId, Precondition> = {
            let catalogue = shared.catalogue.read();
            catalogue.nodes().map(|node| (node.id, catalogue.same_incarnation(node.id))).collect()
        };
        let (table, me) = (shared.peers.table(), shared.options.node);
        self.moved.retain(|node| table.get(node).is_some_and(|peer| !peer.is_connected()));
        let queue_count = |node: NodeId| shared.catalogue.read().queue_count_of_node(node);
        let failed = failed_nodes(&table, &change::voters(&leader.group), me, Instant::now())
            .into_iter()
            .filter(|node| !self.moved.contains(node) && queue_count(*node) > 0)
            .find_map(|node| Some((node, incarnations.get(&node)?)));
        let Some((from, incarnation)) = failed else { return };
        let alive = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| *node);
        let to = alive.chain([me]).min_by_key(|alive| queue_count(*alive)).unwrap_or(me);
        let commit = |host, command| leader.propose(vec![host, incarnation.clone()], command);
        // Only a primary deletes queues.
        let is_primary = shared.catalogue.read().role() == Role::Primary;
        // A node that stops last has no quorum to record its saved messages, and this node has not seen its gossip.
        let may_have_saved = table.get(&from).and_then(leader_claims::has_saved_messages) != Some(false);
        if is_primary && may_have_saved {
            for command in saved_queues::record_commands(shared, from) {
                if !leader.propose(vec![incarnation.clone()], command).await {
                    return;
                }
            }
        }
        if (!is_primary || may_have_saved || delete_auto_delete_queues(shared, from, commit).await)
            && leader.propose(vec![incarnation.clone()], Command::MoveTransient { from, to }).await
        {
            tracing::warn!(from = %shared.peers.name_of(from), to = %shared.peers.name_of(to), "recreating the transient queues of a failed node; their messages are lost");
            self.moved.insert(from);
        }
    }
}

/// Deletes the transient auto-delete queues of a failed process, unless they may have saved messages. Their consumers
/// were usually on the same node, so nothing else would delete them. Consumers elsewhere are cancelled, as in RabbitMQ.
/// `commit` proposes a command with its precondition, and returns whether it was committed. Returns false if some queues
/// may remain.
pub(super) async fn delete_auto_delete_queues<F: Future<Output = bool>>(
    shared: &Shared,
    node: NodeId,
    commit: impl Fn(Precondition, Command) -> F,
) -> bool {
    let mut saved = saved_queues::saved_by_others(shared, node).unwrap_or_default();
    if node == shared.options.node {
        saved.extend(shared.options.saved_queues.iter().copied());
    }
    let ended: Vec<QueueId> = {
        let catalogue = shared.catalogue.read();
        let hosted = catalogue.queues_of_node(node);
        let ended = hosted.filter(|spec| spec.auto_delete && spec.exclusive.is_none()).map(|spec| spec.id);
        ended.filter(|queue| !saved.contains(queue)).collect()
    };
    for batch in ended.chunks(DELETIONS_MAX) {
        let deletions: Vec<F> = batch
            .iter()
            .map(|&queue| {
                commit(Precondition::Host { queue, node }, Command::DeleteQueue { queue, deletion: None })
            })
            .collect();
        if futures_util::future::join_all(deletions).await.contains(&false) {
            return false;
        }
    }
    true
}
