//! The state that every Raft task of a node needs and none owns alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::Config;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use warren_rpc::Peers;
use warren_store::Store;
use warren_types::{Conditions, GroupId, NodeId, Term};

use crate::backup::shard_copies::Copies;
use crate::backup::write_barrier::Pause;
use crate::election::leader_claims::LeaderClaims;
use crate::election::leader_map::LeaderMap;
use crate::election::leadership_event::Leadership;
use crate::election::step_down_requests::Asked;
use crate::groups::Groups;
use crate::membership::bootstrap_promise::Promise;
use crate::membership::seeds::Seeds;
use crate::membership::tombstones::Guards;
use crate::metadata::catalogue::CatalogueHandle;
use crate::options::RaftOptions;
use crate::storage::log_retention::Spared;
use crate::storage::snapshot::Incoming;
use crate::storage::snapshot_rate::Budget;

/// The state that a node's Raft tasks share.
pub(crate) struct Shared {
    pub(crate) options: RaftOptions,
    pub(crate) store: Store,
    pub(crate) peers: Peers,
    pub(crate) config: Arc<Config>,
    /// Limits the rate of the snapshots that this node sends.
    pub(crate) budget: Arc<Budget>,
    pub(crate) catalogue: CatalogueHandle,
    pub(crate) groups: Groups,
    pub(crate) incoming: Incoming,
    pub(crate) leaders: watch::Sender<Arc<LeaderMap>>,
    /// The claims of the leaders of all groups.
    pub(crate) leader_claims: LeaderClaims,
    pub(crate) stop: CancellationToken,
    /// The cluster that this node has promised itself to.
    pub(crate) promise: tokio::sync::Mutex<Option<Promise>>,
    /// Held while a checkpoint is made; contains what the next one must know of earlier ones.
    pub(crate) checkpointing: tokio::sync::Mutex<Spared>,
    /// Whether this node is about to stop and must not lead any group.
    pub(crate) stopping: AtomicBool,
    /// What is wrong with this node.
    pub(crate) conditions: watch::Sender<Conditions>,
    /// Held while all of this node's leaderships are being transferred.
    pub(crate) transferring: tokio::sync::Mutex<()>,
    /// Whether this node belongs, or has promised itself, to a cluster. Before that it takes part in nothing.
    pub(crate) belongs: AtomicBool,
    /// Groups whose membership is being changed.
    pub(crate) changing: Mutex<BTreeSet<GroupId>>,
    /// The promises of replicas that were deleted on this node.
    pub(crate) guards: Guards,
    /// The seeds from peer discovery, which replace the configured ones.
    pub(crate) discovered_seeds: Mutex<Option<Seeds>>,
    /// The reason why a cluster refused this node, so that it is logged only once.
    pub(crate) refusal: Mutex<String>,
    /// Holds back new records while a backup begins.
    pub(crate) pause: Pause,
    /// The copies that this node reads for a backup.
    pub(crate) copies: Copies,
    pub(crate) asked_to_resign: Asked,
    pub(crate) events: mpsc::Sender<Leadership>,
    pub(crate) fatal: watch::Sender<Option<String>>,
}

impl Shared {
    pub(crate) fn seeds(&self) -> Seeds {
        let configured = || Seeds { addresses: self.options.seeds.clone(), expect: self.options.expect };
        self.discovered_seeds.lock().clone().unwrap_or_else(configured)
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

    /// Sends an event to the broker, and waits for it to be taken while the node runs.
    pub(crate) async fn tell(&self, event: Leadership) {
        tokio::select! {
            biased;
            sent = self.events.send(event) => {
                if sent.is_err() {
                    tracing::debug!("nobody follows this node's leaderships");
                }
            }
            () = self.stop.cancelled() => {}
        }
    }

    /// Marks the node as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: &str) {
        self.fatal.send_if_modified(|fatal| {
            if fatal.is_some() {
                return false;
            }
            tracing::error!("{reason}; this node must stop");
            *fatal = Some(reason.to_owned());
            true
        });
    }
}
