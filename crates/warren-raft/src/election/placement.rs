//! Lets the host of a shard move its leadership because of traffic. This module finds the nodes that can take over,
//! exchanges the nodes' loads, and transfers leadership. `warren-queue` decides when and where to move.
//!
//! The catalogue's preferred leader does not change. Instead, the leader *holds* the shard, which keeps its controller
//! from returning it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use warren_proto::catalogue::{Duty, ShardRecord};
use warren_rpc::{CallError, PeerStatus};
use warren_types::{GroupId, NodeId, ShardId};

use crate::context::Shared;
use crate::election::loads::{Loads, PlacementState, Report, VALID_FOR};
use crate::election::{leader_claims, partial_partition, peer_health, transfer};
use crate::group::Group;
use crate::{kind, status};

/// Minimum interval between requests for the peers' loads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between the moves to or from a node that balance load, so that each sees the effect of the last.
const BALANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a successor to catch up and accept an offer. The shard is paused in the meantime.
const OFFER_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between checks whether the successor has caught up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(1);

/// The nodes that could lead a shard.
#[derive(Clone, Debug)]
pub struct Candidates {
    /// The shard's preferred leader.
    pub preferred: NodeId,
    /// The load of all shards that this node leads.
    pub node_load: u64,
    /// The other replicas, each with the load of the shards that it leads, or `None` if it cannot take over now.
    pub replicas: BTreeMap<NodeId, Option<u64>>,
}

/// Returns whether `interval` has passed since `last`, and restarts it if so.
fn try_restart(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}

/// A leader's handle for moving its shard.
pub struct ShardPlacement {
    shared: Weak<Shared>,
    loads: Arc<Mutex<Loads>>,
    shard: ShardId,
    /// This node.
    pub node: NodeId,
}

impl ShardPlacement {
    /// Returns `None` if leaders do not follow traffic on this node.
    pub(crate) fn new(shared: &Arc<Shared>, shard: ShardId) -> Option<Self> {
        let (loads, node) = (Arc::clone(&shared.loads), shared.options.node);
        shared.options.leader_locality.then(|| Self { shared: Arc::downgrade(shared), loads, shard, node })
    }

    /// Returns the state that the previous leader passed on, or the default if there is none.
    #[must_use]
    pub fn inherited(&self) -> PlacementState {
        self.loads.lock().state(self.shard)
    }

    /// Returns the attachment that the previous leader sent with its offer. It is empty if there was none.
    #[must_use]
    pub fn take_attachment(&self) -> Bytes {
        self.loads.lock().take_attachment(self.shard)
    }

    /// Reports the shard's load and state. A report expires after a few seconds.
    pub fn report(&self, load: u64, state: PlacementState) {
        self.loads.lock().shards.insert(self.shard, Report { load, state, at: Instant::now() });
    }

    /// Holds the shard on this node until the next report.
    pub fn hold(&self) {
        self.loads.lock().shards.entry(self.shard).and_modify(|report| report.state.is_held = true);
    }

    /// Returns the nodes that could lead the shard. Peers are asked for their loads only while this is called, so none
    /// is available at the first call.
    #[must_use]
    pub fn candidates(&self) -> Option<Candidates> {
        let (shared, group, record) = self.resolve()?;
        if try_restart(&mut self.loads.lock().last_polled, POLL_INTERVAL) {
            poll_peers(&shared);
        }
        let available = available_successors(&shared, &group, &record);
        let loads = self.loads.lock();
        let load_of = |node: &NodeId| {
            let known = loads.peers.get(node).filter(|(_, at)| at.elapsed() < VALID_FOR);
            known.filter(|_| available.contains(node)).map(|(load, _)| *load)
        };
        let others = record.replicas.iter().filter(|node| **node != self.node);
        let replicas = others.map(|node| (*node, load_of(node))).collect();
        Some(Candidates { preferred: record.preferred, node_load: loads.total(), replicas })
    }

    /// Returns whether a shard may move now to balance load. If so, this node's other shards must wait their turn.
    #[must_use]
    pub fn try_start_balancing(&self) -> bool {
        try_restart(&mut self.loads.lock().last_balanced, BALANCE_INTERVAL)
    }

    /// Returns whether `to` has the whole log and accepts the shard. The caller must not propose records in the
    /// meantime. `attachment` is for the host on `to`.
    pub async fn offer(
        &self,
        to: NodeId,
        state: PlacementState,
        balances_load: bool,
        attachment: &[u8],
    ) -> bool {
        let Some((shared, group, record)) = self.resolve() else { return false };
        group.deferred_followers.disable_temporarily(Instant::now());
        let header = [state.recent_moves, u8::from(state.is_held), u8::from(balances_load)];
        let offer = Bytes::from([&header, attachment].concat());
        let agreed = async {
            while !status::of(&group).replicas.iter().any(|replica| replica.node == to && replica.lag == 0) {
                tokio::time::sleep(CATCH_UP_INTERVAL).await;
            }
            shared.peers.call(to, group.id, kind::OFFER_LEADERSHIP, offer, OFFER_TIMEOUT).await.is_ok()
        };
        tokio::time::timeout(OFFER_TIMEOUT, agreed).await == Ok(true)
            && available_successors(&shared, &group, &record).contains(&to)
    }

    /// Transfers leadership to a node that has accepted an offer. Returns whether this node's term has ended.
    pub async fn transfer(&self, to: NodeId) -> bool {
        let Some((shared, group, record)) = self.resolve() else { return false };
        // The others are fallbacks, because the shard has no leader if `to` fails during the transfer.
        let mut successors = available_successors(&shared, &group, &record);
        successors.sort_by_key(|node| *node != to);
        let has_moved =
            successors.first() == Some(&to) && transfer::transfer_to(&shared, &group, &successors).await;
        if has_moved {
            self.loads.lock().shards.remove(&self.shard);
        }
        has_moved
    }

    fn resolve(&self) -> Option<(Arc<Shared>, Arc<Group>, ShardRecord)> {
        let shared = self.shared.upgrade()?;
        let group = shared.groups.get(GroupId::from(self.shard)).filter(|group| group.is_leader())?;
        let record = shared.catalogue.read().shard(self.shard)?.clone();
        Some((shared, group, record))
    }
}

/// Whether traffic keeps a shard on this node. Draining or removing the node overrides that.
pub(crate) fn is_held(shared: &Shared, record: &ShardRecord) -> bool {
    let is_held = shared.loads.lock().state(record.shard).is_held;
    is_held && record.replicas.contains(&shared.options.node) && may_lead(shared)
}

/// Whether this node would keep a shard that it leads.
fn may_lead(shared: &Shared) -> bool {
    shared.options.leader_locality
        && !shared.maintenance.load(Ordering::Acquire)
        && !shared.stopping.load(Ordering::Acquire)
        && has_full_duty(shared, shared.options.node)
        && shared.conditions.borrow().is_healthy()
}

fn has_full_duty(shared: &Shared, node: NodeId) -> bool {
    shared.catalogue.read().node(node).is_some_and(|node| node.duty == Duty::Full)
}

/// Returns the voters that can take over now and would keep the shard.
fn available_successors(shared: &Shared, group: &Group, record: &ShardRecord) -> Vec<NodeId> {
    let table = shared.peers.table();
    // A new leader pauses deliveries until every node has claimed its own.
    let is_stable = table.values().all(PeerStatus::is_connected)
        && shared.leader_claims.is_settled(record.shard, &record.replicas);
    if !is_stable || !may_lead(shared) {
        return Vec::new();
    }
    let status = status::of(group);
    let is_fit = |peer| !leader_claims::is_stopping(peer) && peer_health::of(peer).is_healthy();
    let is_available = |node: &NodeId| {
        table.get(node).is_some_and(is_fit)
            && has_full_duty(shared, *node)
            && !shared.step_down_requests.is_cooling_down(*node)
            && transfer::can_take_over(group, &status, *node)
            && !partial_partition::reaches_fewer_nodes(shared, *node)
    };
    record.replicas.iter().copied().filter(is_available).collect()
}

fn poll_peers(shared: &Arc<Shared>) {
    for node in shared.peers.table().keys().copied() {
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            let response = shared
                .peers
                .call(node, GroupId::METADATA, kind::LEADER_LOAD, Bytes::new(), POLL_INTERVAL)
                .await;
            let load = response.ok().and_then(|bytes| bytes.first_chunk().copied()).map(u64::from_le_bytes);
            let peers = &mut shared.loads.lock().peers;
            match load {
                Some(load) => peers.insert(node, (load, Instant::now())),
                None => peers.remove(&node),
            };
        });
    }
}

fn refusal() -> CallError {
    CallError::Refused("the node does not take over shards now".to_owned())
}

/// Responds with the load of the shards that this node leads.
///
/// # Errors
/// Returns [`CallError::Refused`] if this node would not accept a shard.
pub(crate) fn handle_load(shared: &Shared) -> Result<Bytes, CallError> {
    if !may_lead(shared) {
        return Err(refusal());
    }
    Ok(Bytes::copy_from_slice(&shared.loads.lock().total().to_le_bytes()))
}

/// Accepts a shard whose leadership is about to be transferred to this node.
///
/// # Errors
/// Returns [`CallError`] if the offer is malformed, or this node does not accept the shard now.
pub(crate) fn handle_offer(shared: &Shared, group: GroupId, offer: &[u8]) -> Result<Bytes, CallError> {
    let (Some(shard), Some(([recent_moves, is_held, balances_load], attachment))) =
        (group.shard(), offer.split_first_chunk())
    else {
        return Err(CallError::NotUnderstood("malformed leadership offer".to_owned()));
    };
    if !may_lead(shared) {
        return Err(refusal());
    }
    let mut loads = shared.loads.lock();
    if *balances_load != 0 && !try_restart(&mut loads.last_balanced, BALANCE_INTERVAL) {
        return Err(refusal());
    }
    let state = PlacementState { recent_moves: *recent_moves, is_held: *is_held != 0 };
    loads.shards.insert(shard, Report { load: 0, state, at: Instant::now() });
    loads.keep_attachment(shard, Bytes::copy_from_slice(attachment));
    Ok(Bytes::new())
}
