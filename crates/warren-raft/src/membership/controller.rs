//! Keeps this node's replicas in line with the catalogue: which shards are here, their members, and their
//! preferred leaders. On the metadata leader it also moves the transient queues of a lost node (`rebalance`
//! does the rest of its housekeeping).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use warren_proto::catalogue::{Command, NodeUp, ShardRecord};
use warren_rpc::{ClusterId, PeerState, PeerStatus};
use warren_store::StoreError;
use warren_types::{GroupId, NodeId, QueueHost, QueueId, ShardId};

use crate::StartError;
use crate::blocking;
use crate::context::Shared;
use crate::election::leader_claims;
use crate::election::partial_partition;
use crate::election::peer_health;
use crate::election::transfer;
use crate::group::Group;
use crate::membership::bootstrap;
use crate::membership::change::{self, Wanted, members};
use crate::membership::rebalance::Rebalancer;
use crate::membership::replica_removal;
use crate::metadata::client;
use crate::status;
use crate::types::Member;
use crate::{kind, peer_service, runtime};

/// Time between two looks, if the catalogue does not change.
const LOOK: Duration = Duration::from_millis(250);
/// Least time between two looks: most changes of the catalogue are declarations of queues, and each look
/// covers all shards.
const PAUSE: Duration = Duration::from_millis(20);
/// Time after which a replica that is not the preferred leader initialises a shard that no other has
/// initialised.
const UNBORN: Duration = Duration::from_secs(5);
/// How long a preferred leader must have been connected before it gets its shard back.
const STABLE: Duration = Duration::from_secs(10);
/// Time between two transfers of leaderships from this node.
const TRANSFERS: Duration = Duration::from_secs(2);
/// Time after which the transient queues of a node are moved, and exclusive ones deleted, when its process
/// has ended.
const GONE: Duration = Duration::from_secs(1);
/// `GONE` for a node that is only silent: it may be alive, stand still for a moment or be cut off, together
/// with its clients.
const SILENT: Duration = Duration::from_secs(10);
/// How long a start waits for the peers, so that they can be recorded as alive.
const COMPANY: Duration = Duration::from_secs(2);
/// How long a replica has to say whether it has any log of a shard.
const HOLDS: Duration = Duration::from_millis(500);
/// Queues that are deleted at once.
const DELETIONS: usize = 256;
/// How long a command of the controller may take.
const PROPOSE: Duration = Duration::from_secs(5);

/// Learns the peers' addresses from the catalogue and from the metadata group's membership.
pub(crate) fn know_peers(shared: &Shared) {
    let known: Vec<(NodeId, String)> = {
        let catalogue = shared.catalogue.read();
        catalogue.nodes().map(|node| (node.id, node.address.clone())).collect()
    };
    let named: BTreeSet<NodeId> = known.iter().map(|(node, _)| *node).collect();
    for (node, address) in known {
        shared.peers.set(node, &address);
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

/// The shards that the catalogue places on this node, and others whose replicas are still here: their members
/// may be about to change, and until then they need this replica.
///
/// # Errors
/// When the store fails.
pub(crate) async fn shards_here(shared: &Shared) -> Result<Vec<ShardId>, StartError> {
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
            if peer_service::holds_log(&store, GroupId::from(shard))? {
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
    /// Shards without members, with the time since which they have none.
    unborn: BTreeMap<ShardId, Instant>,
    /// Stopped replicas, with the time at which they may be deleted.
    retired: BTreeMap<ShardId, Instant>,
    /// Whether a deletion was tried in this look. A leader may be slow to answer, and starting shards must
    /// not wait for many such questions.
    tried: bool,
    last_transfer: Instant,
    /// Dead nodes whose transient queues were moved.
    moved: BTreeSet<NodeId>,
    rebalancer: Rebalancer,
}

/// Runs until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut revisions = shared.catalogue.revision();
    let mut controller = Controller {
        shared: Arc::clone(&shared),
        unborn: BTreeMap::new(),
        retired: BTreeMap::new(),
        tried: false,
        last_transfer: Instant::now(),
        moved: BTreeSet::new(),
        rebalancer: Rebalancer::default(),
    };
    loop {
        revisions.mark_unchanged();
        controller.look().await;
        let pause = tokio::time::Instant::now() + PAUSE;
        tokio::select! {
            changed = revisions.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = runtime::pause(LOOK) => {}
            () = shared.stop.cancelled() => return,
        }
        tokio::time::sleep_until(pause).await;
    }
}

impl Controller {
    async fn look(&mut self) {
        let shared = Arc::clone(&self.shared);
        know_peers(&shared);
        let (formed, shards, addresses) = {
            let catalogue = shared.catalogue.read();
            let shards: Vec<ShardRecord> = catalogue.shards().cloned().collect();
            let addresses: BTreeMap<u64, Member> =
                catalogue.nodes().map(|node| (node.id.0, Member { address: node.address.clone() })).collect();
            (catalogue.cluster().map(|cluster| ClusterId(cluster.id)), shards, addresses)
        };
        if formed.is_some() && shared.peers.own_hello().cluster != formed {
            shared.belongs.store(true, Ordering::Release);
            shared.peers.update_hello(|hello| {
                hello.cluster = formed;
                hello.fresh = false;
                hello.sees = Vec::new();
            });
        }
        self.tried = false;
        for shard in &shards {
            self.keep_shard(shard, &addresses).await;
        }
        self.give_back(&shards).await;
        let Some(metadata) = shared.groups.get(GroupId::METADATA).filter(|metadata| metadata.leads()) else {
            self.moved.clear();
            self.rebalancer.rest();
            return;
        };
        if formed.is_none() {
            bootstrap::form(&shared).await;
            return;
        }
        self.rebalancer.look(&shared, &metadata).await;
        self.move_transient().await;
    }

    /// Keeps one shard as it should be: started, initialised, and with the catalogue's members.
    async fn keep_shard(&mut self, record: &ShardRecord, addresses: &BTreeMap<u64, Member>) {
        let (shared, shard) = (&Arc::clone(&self.shared), record.shard);
        let me = shared.options.node;
        let placed = record.replicas.contains(&me);
        let group = match shared.groups.get(GroupId::from(shard)) {
            Some(group) => group,
            None if !placed => {
                self.forget(shard).await;
                return;
            }
            None => match shared.start_shard(shard).await {
                Ok(group) => {
                    self.retired.remove(&shard);
                    group
                }
                Err(error) => {
                    shared.fail(&error.to_string());
                    return;
                }
            },
        };
        replica_removal::lift(shared, &group).await;
        let wanted: BTreeMap<u64, Member> = record
            .replicas
            .iter()
            .filter_map(|node| addresses.get_key_value(&node.0))
            .map(|(node, member)| (*node, member.clone()))
            .collect();
        if group.leads() {
            change::reconcile(shared, &group, Wanted { voters: wanted, ..Wanted::default() });
            return;
        }
        if !placed {
            self.retire(record, &group).await;
            return;
        }
        if !members(&group).is_empty() || group.is_initialized().await {
            self.unborn.remove(&shard);
            return;
        }
        let since = *self.unborn.entry(shard).or_insert_with(Instant::now);
        let place = record.replicas.iter().position(|node| *node == me).unwrap_or_default();
        let late = UNBORN + Duration::from_secs(place as u64);
        if (record.preferred == me || since.elapsed() >= late)
            && self.may_initialise(record, since.elapsed() >= UNBORN).await
        {
            match group.raft.initialize(wanted).await {
                Ok(()) => tracing::debug!(%shard, "initialised"),
                Err(error) => tracing::debug!(%shard, %error, "not initialised"),
            }
        }
    }

    /// Stops a replica that its group does not need any more. The leader's claim tells that exactly the
    /// others are its members; until then the replica takes part.
    async fn retire(&mut self, record: &ShardRecord, group: &Arc<Group>) {
        let shared = Arc::clone(&self.shared);
        let elsewhere =
            shared.leader_claims.leader(group.id).is_some_and(|leader| leader != shared.options.node);
        if !elsewhere || !shared.leader_claims.is_settled(record.shard, &record.replicas) {
            return;
        }
        tracing::info!(shard = %record.shard, "this node's replica is not needed any more");
        group.retire();
        shared.groups.remove(group.id);
        if let Err(error) = group.raft.shutdown().await {
            tracing::warn!(group = %group.id, %error, "group not stopped in order");
        }
        self.retired.insert(record.shard, Instant::now() + replica_removal::AFTER);
    }

    /// Deletes a stopped replica, if its leader agrees.
    async fn forget(&mut self, shard: ShardId) {
        let Some(due) = self.retired.get(&shard).copied().filter(|_| !self.tried) else { return };
        let shared = Arc::clone(&self.shared);
        let leader = shared.leader_claims.leader(GroupId::from(shard));
        let Some(leader) = leader.filter(|leader| *leader != shared.options.node && Instant::now() >= due)
        else {
            return;
        };
        self.tried = true;
        match replica_removal::forget(&shared, shard, leader).await {
            Ok(true) => {
                self.retired.remove(&shard);
            }
            Ok(false) => {
                self.retired.insert(shard, Instant::now() + replica_removal::AFTER);
            }
            Err(_) if shared.stop.is_cancelled() => {}
            Err(reason) => shared.fail(&format!("what is left of shard {shard} cannot be deleted: {reason}")),
        }
    }

    /// Whether no replica has any log of the shard, which means that it was never initialised. All replicas
    /// must say so; or, if one stays away, a majority of them, if these have been its replicas since the
    /// cluster was formed. A replica that was added later, to a shard whose other replicas it cannot ask,
    /// must wait for them, since a second initialisation would start another log. (Two may be added at once:
    /// they are a majority that never held what the third one does.)
    async fn may_initialise(&self, record: &ShardRecord, waited: bool) -> bool {
        let shared = &self.shared;
        let group = GroupId::from(record.shard);
        if shared.guards.is_set(group) {
            return false;
        }
        let mut unheld = 1;
        for node in record.replicas.iter().filter(|node| **node != shared.options.node) {
            let asked = shared.peers.call(*node, group, kind::HOLDS, Bytes::new(), HOLDS).await;
            match asked.ok().as_deref() {
                Some([0]) => unheld += 1,
                Some(_) => return false,
                None => {}
            }
        }
        if unheld == record.replicas.len() {
            return true;
        }
        if !waited || unheld * 2 <= record.replicas.len() {
            return false;
        }
        let promise = shared.promise.lock().await;
        promise
            .as_ref()
            .is_some_and(|promise| shared.catalogue.read().is_at_first_place(record, &promise.members))
    }

    /// Gives shards back to preferred leaders that are back and up to date, one after the other.
    async fn give_back(&mut self, shards: &[ShardRecord]) {
        if self.last_transfer.elapsed() < TRANSFERS {
            return;
        }
        let table = self.shared.peers.table();
        for record in shards.iter().filter(|record| record.preferred != self.shared.options.node) {
            let stable = table
                .get(&record.preferred)
                .is_some_and(|peer| peer.is_connected() && peer.since.elapsed() >= STABLE);
            let group = self.shared.groups.get(GroupId::from(record.shard)).filter(|group| group.leads());
            let (true, Some(group)) = (stable, group) else { continue };
            // The node is about to stop, and the shard would soon have no leader; or it would hand it over.
            let is_fit = |peer| !leader_claims::is_stopping(peer) && peer_health::of(peer).are_well();
            let rests = self.shared.asked_to_resign.rests(record.preferred);
            if rests || !table.get(&record.preferred).is_some_and(is_fit) {
                continue;
            }
            let ready = transfer::can_take_over(&group, &status::of(&group), record.preferred)
                && !partial_partition::sees_less(&self.shared, record.preferred);
            if ready {
                tracing::debug!(shard = %record.shard, node = %record.preferred, "giving leadership back");
                self.last_transfer = Instant::now();
                let (shared, preferred) = (Arc::clone(&self.shared), record.preferred);
                tokio::spawn(async move {
                    let heirs = transfer::heirs(&shared, &group, Some(preferred));
                    transfer::hand_over(&shared, &group, &heirs).await;
                });
                return;
            }
        }
    }

    /// The transient queues of a node that has been gone for a while move to one that lives.
    async fn move_transient(&mut self) {
        let table = self.shared.peers.table();
        self.moved.retain(|node| table.get(node).is_some_and(|peer| !peer.is_connected()));
        for (node, peer) in table.iter() {
            let gone = match peer.state {
                PeerState::Dead => peer.since.elapsed() >= GONE,
                PeerState::Suspect { silent_since } => silent_since.elapsed() >= SILENT,
                PeerState::Connecting => peer.since.elapsed() >= SILENT,
                PeerState::Connected => false,
            };
            // If another node reaches it, only a link is cut: its clients continue to use its queues.
            if !gone || self.moved.contains(node) || partial_partition::is_seen(&table, *node) {
                continue;
            }
            let hosts = {
                let catalogue = self.shared.catalogue.read();
                catalogue.node(*node).is_some() && catalogue.queue_count_of_host(QueueHost::Node(*node)) > 0
            };
            if !hosts {
                continue;
            }
            let living = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| *node);
            let to = living.chain([self.shared.options.node]).min_by_key(|living| {
                self.shared.catalogue.read().queue_count_of_host(QueueHost::Node(*living))
            });
            let Some(to) = to else { return };
            end_auto_delete(&self.shared, *node).await;
            tracing::warn!(from = %node, %to, "the transient queues of a lost node begin anew, empty");
            if self.propose(Command::MoveTransient { from: *node, to }).await {
                self.moved.insert(*node);
            }
        }
    }

    async fn propose(&self, command: Command) -> bool {
        match client::propose(&self.shared, &command, PROPOSE).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                tracing::debug!(%error, "the catalogue refused");
                false
            }
            Err(error) => {
                tracing::debug!(%error, "not carried out");
                false
            }
        }
    }
}

/// Deletes the auto-delete queues that were in the memory of a lost process. Their consumers were there too
/// in most cases, and nothing else would ever delete them. Consumers elsewhere are cancelled, as by RabbitMQ.
/// False if some queues may be left.
async fn end_auto_delete(shared: &Shared, node: NodeId) -> bool {
    let ended: Vec<QueueId> = {
        let catalogue = shared.catalogue.read();
        let hosted = catalogue.queues_of_host(QueueHost::Node(node));
        hosted.filter(|spec| spec.auto_delete && spec.exclusive.is_none()).map(|spec| spec.id).collect()
    };
    for some in ended.chunks(DELETIONS) {
        let deletions = some.iter().map(|queue| async {
            client::propose(shared, &Command::DeleteQueue { queue: *queue }, PROPOSE).await.is_ok()
        });
        if !futures_util::future::join_all(deletions).await.into_iter().all(|answered| answered) {
            return false;
        }
    }
    true
}

/// Records this start of the node, once.
pub(crate) async fn announce(shared: Arc<Shared>) {
    let me = shared.options.node;
    let mut revisions = shared.catalogue.revision();
    let known = || shared.catalogue.read().node(me).is_some();
    while !known() {
        tokio::select! {
            _ = revisions.changed() => {}
            () = shared.stop.cancelled() => return,
        }
    }
    let began = Instant::now();
    let mut tidy = false;
    loop {
        let table = shared.peers.table();
        let all = table.values().all(|peer| peer.is_connected());
        if (all || began.elapsed() >= COMPANY) && !shared.stop.is_cancelled() {
            if tidy {
                if record_start(&shared, &table).await {
                    return;
                }
            } else if client::linearize(&shared, PROPOSE).await.is_ok() && end_auto_delete(&shared, me).await
            {
                // Clients are served only after the announcement, so that everything found before it is of an
                // earlier start.
                tidy = true;
                continue;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(50)) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Records this start in the catalogue; false when that must be tried again.
async fn record_start(shared: &Shared, table: &BTreeMap<NodeId, PeerStatus>) -> bool {
    let me = shared.options.node;
    let moved = shared.options.zone.is_some()
        && shared.catalogue.read().node(me).is_some_and(|node| node.zone != shared.options.zone);
    if moved {
        let recorded =
            client::propose(shared, &Command::AddNode(bootstrap::own_record(shared)), PROPOSE).await;
        if let Err(error) = recorded {
            tracing::debug!(%error, "this node's zone is not recorded yet");
        }
    }
    let alive = table.iter().filter(|(_, peer)| peer.is_connected());
    let command = Command::NodeUp(NodeUp {
        node: me,
        incarnation: shared.options.incarnation,
        address: shared.options.advertise.clone(),
        name: shared.options.name.clone(),
        http_address: shared.options.http_address.clone(),
        alive: alive.map(|(node, peer)| (*node, peer.incarnation)).collect(),
        log_format: warren_catalogue::DEDUPLICATION_POLICIES_FORMAT,
    });
    match client::propose(shared, &command, PROPOSE).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            let latest = shared.catalogue.read().node(me).map_or(0, |node| node.incarnation);
            if latest > shared.options.incarnation {
                // This start could never be recorded. A later one can, when the clock has advanced.
                shared.fail(&format!(
                    "the cluster knows a later start of this node, at {latest} ms since 1970: its clock was \
                     ahead then. It can start again when its clock is past that, or with that number in the \
                     file last-start of its data directory"
                ));
            } else {
                tracing::warn!(%error, "this start of the node is not recorded");
            }
            true
        }
        Err(error) => {
            tracing::debug!(%error, "this start of the node is not recorded yet");
            false
        }
    }
}
