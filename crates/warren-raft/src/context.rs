//! The state that a node's Raft tasks share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::Config;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use warren_rpc::Peers;
use warren_store::Store;
use warren_types::{Conditions, GroupId, NodeId, Term};

use crate::apply::Machine;
use crate::backup::shard_copies::BackupSnapshots;
use crate::backup::write_barrier::WriteBarrier;
use crate::election::leader_claims::{self, LeaderClaims};
use crate::election::leader_map::LeaderMap;
use crate::election::leadership_event::Leadership;
use crate::election::loads::Loads;
use crate::election::peer_health;
use crate::election::step_down_requests::StepDownRequests;
use crate::group_table::GroupTable;
use crate::membership::bootstrap_promise::Promise;
use crate::membership::evacuation_state::Evacuation;
use crate::membership::placement_state::SharedPlacement;
use crate::membership::seeds::Seeds;
use crate::membership::tombstones::Tombstones;
use crate::metadata::catalogue::CatalogueHandle;
use crate::metadata::lease::HeldLease;
use crate::options::RaftOptions;
use crate::soundness::state::{Fence, Soundness};
use crate::standby_state::StandbyState;
use crate::storage::checkpoint_watch::CheckpointWatch;
use crate::storage::compaction_requests::Compactions;
use crate::storage::log_retention::LogRetention;
use crate::storage::snapshot::Incoming;
use crate::storage::snapshot_rate::RateLimiter;

/// The state that a node's Raft tasks share.
pub(crate) struct Shared {
    pub(crate) options: RaftOptions,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub(crate) config: Arc<Config>,
    /// Limits the rate of the snapshots that this node sends.
    pub(crate) rate_limiter: Arc<RateLimiter>,
    /// Limits the snapshots that this node receives, as `rate_limiter` limits those that it sends.
    pub(crate) incoming_rate: RateLimiter,
    pub(crate) compactions: Compactions,
    pub(crate) catalogue: CatalogueHandle,
    pub(crate) catalogue_lease: RwLock<HeldLease>,
    /// A latch that is cancelled once the catalogue has everything that was committed before this node started.
    pub(crate) catalogue_confirmed: CancellationToken,
    pub(crate) groups: GroupTable,
    pub(crate) incoming: Incoming,
    pub(crate) leaders: watch::Sender<Arc<LeaderMap>>,
    /// The latest leadership claim for each group.
    pub(crate) leader_claims: LeaderClaims,
    pub(crate) stop: CancellationToken,
    /// This node's persisted commitment to join one specific cluster (see `bootstrap`).
    pub(crate) promise: tokio::sync::Mutex<Option<Promise>>,
    /// Tracks the log entries retained for followers. The lock is held for the duration of a checkpoint.
    pub(crate) checkpoint_lock: tokio::sync::Mutex<LogRetention>,
    pub(crate) checkpoint_watch: CheckpointWatch,
    /// Whether this node is about to stop and must not lead any group.
    pub(crate) stopping: AtomicBool,
    /// Whether this process will serve no client and no queue again.
    pub(crate) exiting: AtomicBool,
    /// Whether this node has saved messages of transient queues, or may be about to.
    pub(crate) has_saved_messages: AtomicBool,
    /// Whether this node is in maintenance mode (see `election::maintenance`).
    pub(crate) maintenance: AtomicBool,
    pub(crate) evacuation: watch::Sender<Evacuation>,
    pub(crate) placement: SharedPlacement,
    /// This node's health issues.
    pub(crate) conditions: watch::Sender<Conditions>,
    /// Held while this node transfers leadership of its groups, to prevent concurrent transfers.
    pub(crate) transfer_lock: tokio::sync::Mutex<()>,
    /// Whether this node belongs to a cluster or has promised to join one. Until then it takes no part in Raft.
    pub(crate) has_cluster: AtomicBool,
    /// Groups whose membership is being changed.
    pub(crate) reconfiguring_groups: Mutex<BTreeSet<GroupId>>,
    /// The tombstones of replicas that were deleted on this node.
    pub(crate) tombstones: Tombstones,
    pub(crate) soundness: Arc<Soundness>,
    /// The seeds from peer discovery, which replace the configured ones.
    pub(crate) discovered_seeds: Mutex<Option<Seeds>>,
    /// The last reason that a cluster gave for refusing this node. It is stored so that it is logged only
    /// once.
    pub(crate) last_join_error: Mutex<String>,
    /// Blocks new records while a backup starts.
    pub(crate) pause: WriteBarrier,
    /// The snapshots that this node holds for a backup.
    pub(crate) backup_snapshots: BackupSnapshots,
    pub(crate) standby: StandbyState,
    pub(crate) step_down_requests: StepDownRequests,
    /// The load of the shards that this node and its peers lead.
    pub(crate) loads: Arc<Mutex<Loads>>,
    pub(crate) events: mpsc::Sender<Leadership>,
    pub(crate) fatal: watch::Sender<Option<String>>,
}

impl Shared {
    pub(crate) fn seeds(&self) -> Seeds {
        let configured = || Seeds { addresses: self.options.seeds.clone(), expect: self.options.expect };
        self.discovered_seeds.lock().clone().unwrap_or_else(configured)
    }

    /// Returns the health issues of this node or of a connected peer, or `None` if the node is unreachable.
    pub(crate) fn conditions_of(&self, node: NodeId) -> Option<Conditions> {
        if node == self.options.node {
            return Some(*self.conditions.borrow());
        }
        self.peers.table().get(&node).filter(|peer| peer.is_connected()).map(peer_health::of)
    }

    /// Returns the groups whose replicas have halted on this node or on a peer.
    pub(crate) fn halted_on(&self, node: NodeId) -> BTreeSet<GroupId> {
        if node == self.options.node {
            return self.soundness.halted();
        }
        self.peers.table().get(&node).map(leader_claims::halted_groups).unwrap_or_default()
    }

    /// Returns the shards of which a node still has a replica from before their recovery.
    pub(crate) fn outdated_on(&self, node: NodeId) -> BTreeSet<GroupId> {
        if node == self.options.node {
            return self.soundness.outdated();
        }
        let table = self.peers.table();
        table
            .get(&node)
            .map(|peer| leader_claims::announced_groups(peer, leader_claims::outdated))
            .unwrap_or_default()
    }

    /// Whether the local replica has every entry that this node has ever acknowledged, and so may lead.
    pub(crate) fn may_campaign(&self, group: GroupId) -> bool {
        !self.tombstones.is_set(group) && self.soundness.fence(group) == Fence::Open
    }

    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.leaders.borrow().get(group)
    }

    pub(crate) fn set_leader(&self, group: GroupId, leader: Option<(NodeId, Term)>) {
        self.leaders.send_if_modified(|map| {
            let mut changed = LeaderMap::clone(map);
            let differs = changed.set(group, leader);
            if differs {
                *map = Arc::new(changed);
            }
            differs
        });
    }

    /// Sends an event to the broker, waiting for capacity unless the node stops.
    pub(crate) async fn notify_broker(&self, event: Leadership) {
        tokio::select! {
            biased;
            sent = self.events.send(event) => {
                if sent.is_err() {
                    tracing::debug!("dropping a leadership event: the broker has stopped listening");
                }
            }
            () = self.stop.cancelled() => {}
        }
    }

    /// Isolates a group that has stopped, if the cause is a record that it cannot apply, and returns whether it did.
    /// Every replica has that record, so an exit would stop all nodes at every start. Skipping it would lose data.
    pub(crate) fn halt_on_record_error(&self, group: GroupId, machine: &Machine) -> bool {
        let Machine::Shard(machine) = machine else { return false };
        let Some(error) = machine.record_error() else { return false };
        tracing::error!(%group, %error, "failed to apply a record; halting this shard's replica");
        // In the other order, the controller could start the shard again.
        self.soundness.state.send_if_modified(|state| state.halted.insert(group));
        self.groups.remove(group);
        true
    }

    /// Marks the node as failed.
    pub(crate) fn fail(&self, reason: &str) {
        self.require_stop(reason, || tracing::error!("{reason}; this node must stop"));
    }

    /// Reports why the node must stop. Only the first reason is kept and logged.
    pub(crate) fn require_stop(&self, reason: &str, log: impl FnOnce()) {
        self.fatal.send_if_modified(|fatal| {
            if fatal.is_some() {
                return false;
            }
            log();
            *fatal = Some(reason.to_owned());
            true
        });
    }
}
