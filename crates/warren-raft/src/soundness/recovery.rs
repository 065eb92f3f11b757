//! Makes the replicas of a reverted node sound again, and fences a replica that has diverged from its leader.
//!
//! A reverted replica is a valid earlier state of itself, so its leader can bring it up to date like any lagging
//! follower, and nothing is deleted. It only must not break the promises that it has forgotten. It therefore raises
//! its term to the group's [`Floor`], and votes as if its log ended there until it does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::RaftLogReader;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::{GroupId, NodeId};

use crate::blocking::blocking;
use crate::context::Shared;
use crate::election::failover::NO_NODE;
use crate::group::Group;
use crate::membership::{change, replica_removal};
use crate::shard_recovery::fence;
use crate::soundness::floor::{self, Floor, NodeReport, ReplicaReport};
use crate::soundness::state::Fence;
use crate::soundness::{committed, witness};
use crate::storage::log_store::LogStore;
use crate::types::{AppendRequest, Vote, VoteRequest, VoteResponse, store_index};
use crate::{kind, runtime};

/// Interval between the steps of a recovery.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Recovers from every revert, until the node stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut state = shared.soundness.state.subscribe();
    let recoveries = async {
        while state.wait_for(|state| state.stored.is_reverted).await.is_ok() {
            if is_sole_voter(&shared) {
                witness::save(&shared).await;
                return shared.fail(
                    "this node's disk was reverted to a time when it was the cluster's only voter, so it cannot catch \
                     up; move its data directory to a safe place, and start it with an empty one",
                );
            }
            recover(&shared).await;
        }
    };
    shared.stop.run_until_cancelled(recoveries).await;
}

/// A sole voter has committed entries since its start, so it is no longer an earlier state of its cluster. It would
/// keep confirming messages as a second cluster.
fn is_sole_voter(shared: &Shared) -> bool {
    let metadata = shared.groups.get(GroupId::METADATA);
    metadata.is_some_and(|metadata| change::voters(&metadata).into_iter().eq([shared.options.node]))
}

async fn recover(shared: &Shared) {
    let mut floors = BTreeMap::new();
    loop {
        find_floors(shared, &mut floors).await;
        for group in shared.groups.all() {
            let Some(floor) = floors.get(&group.id) else { continue };
            let own = replica_removal::last(&group).await;
            let fence = floor.last.filter(|last| own < Some(*last)).map_or(Fence::Open, Fence::Below);
            shared
                .soundness
                .state
                .send_if_modified(|state| state.fences.insert(group.id, fence) != Some(fence));
        }
        if has_caught_up(shared, &floors) {
            break;
        }
        runtime::pause(POLL_INTERVAL).await;
    }
    // A follower may apply an entry before it has synced it.
    let (sender, written) = tokio::sync::oneshot::channel();
    shared.store.when_written(Box::new(move |outcome| drop(sender.send(outcome))));
    if !matches!(written.await, Ok(Ok(()))) {
        return std::future::pending().await;
    }
    let latest = witness::current_history(shared).latest();
    shared.soundness.state.send_modify(|state| {
        state.stored.is_reverted = false;
        state.stored.history.forgive(latest);
        state.confirmed_by = None;
        state.fences.clear();
    });
    witness::save(shared).await;
    tracing::info!("recovered from the reverted disk");
}

/// Adds the missing floors, and replaces those that have become unreachable, if enough nodes respond.
async fn find_floors(shared: &Shared, floors: &mut BTreeMap<GroupId, Floor>) {
    let mut groups = shared.groups.all();
    groups.retain(|group| !is_done(shared, floors, group.id));
    // A node that has lost all of its data is refused when it joins, and must not store a term meanwhile.
    if groups.is_empty() || !shared.has_cluster.load(Ordering::Acquire) {
        return;
    }
    let table = shared.peers.table();
    let requests = table.iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| async {
        let call = shared.peers.call(*node, GroupId::METADATA, kind::REPLICAS, Bytes::new(), REQUEST_TIMEOUT);
        (*node, call.await)
    });
    let Some(own) = report(shared).await else { return };
    let mut reports = BTreeMap::from([(shared.options.node, own)]);
    for (node, response) in join_all(requests).await {
        // A peer that has not responded may know of a membership that the others have missed.
        let Ok(Ok(report)) = response.map(NodeReport::decode) else { return };
        reports.insert(node, report);
    }
    // The outdated catalogue lacks the nodes that joined after the snapshot. They are asked in the next round.
    for (node, address) in reports.values().flat_map(NodeReport::voter_addresses) {
        if !table.contains_key(node) && !shared.catalogue.read().is_removed(*node) {
            shared.peers.set(*node, address);
        }
    }
    for group in groups {
        // Any other floor stays, because a replica might never catch up with one that follows its leader.
        if floors.get(&group.id).is_none_or(|floor| floor.is_unreachable(group.id, &reports))
            && let Some(floor) = floor::of(group.id, &reports, table.len() + 1)
            && raise_term(&group, floor).await
        {
            floors.insert(group.id, floor);
        }
    }
}

/// Stores a vote for no node in the floor's term. The replica then rejects older leaders, and cannot vote a second
/// time in that term.
async fn raise_term(group: &Group, floor: Floor) -> bool {
    if group.vote().leader_id.term >= floor.term {
        return true;
    }
    // A replica from before a shard's recovery is set aside instead.
    if !fence::admits(group, floor.term) {
        return false;
    }
    let vote = Vote::new(floor.term, NO_NODE);
    let response =
        group.raft.vote(VoteRequest { vote, last_log_id: floor.last, leadership_transfer: true }).await;
    response.is_ok_and(|response| response.vote.leader_id.term >= floor.term)
}

/// Whether a replica has applied its floor, or has diverged. A diverged one accepts no entries, and stays fenced anyway.
fn is_done(shared: &Shared, floors: &BTreeMap<GroupId, Floor>, id: GroupId) -> bool {
    let group = shared.groups.get(id).zip(floors.get(&id));
    group.is_some_and(|(group, floor)| group.machine.progress().applied >= floor.last)
        || shared.soundness.has_diverged(id)
}

/// Whether every replica is done. The catalogue comes first, because it may add replicas.
fn has_caught_up(shared: &Shared, floors: &BTreeMap<GroupId, Floor>) -> bool {
    let is_done = |id: GroupId| is_done(shared, floors, id);
    let placed = || -> Vec<GroupId> {
        let catalogue = shared.catalogue.read();
        let placed = catalogue.shards().filter(|shard| shard.replicas.contains(&shared.options.node));
        placed.map(|shard| GroupId::from(shard.shard)).collect()
    };
    is_done(GroupId::METADATA)
        && placed().into_iter().all(is_done)
        && shared.groups.all().iter().all(|group| is_done(group.id))
}

/// Describes this node's replicas to a node that is recovering. Returns `None` if a log is unreadable.
pub(crate) async fn report(shared: &Shared) -> Option<NodeReport> {
    let mut replicas = BTreeMap::new();
    for group in shared.groups.all() {
        let last = replica_removal::last(&group).await.max(shared.tombstones.get(group.id));
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().get_joint_config().clone();
        replicas.insert(group.id, ReplicaReport { term: metrics.vote.leader_id.term, last, voters });
    }
    for group in shared.soundness.halted() {
        replicas.insert(group, report_halted(shared, group).await?);
    }
    let table = shared.peers.table();
    let direct = table.iter().filter(|(_, peer)| peer.is_connected() && peer.relay.is_none());
    let addresses = direct.map(|(node, peer)| (*node, peer.address.clone())).collect();
    let diverged = shared.soundness.state.borrow().stored.diverged.clone();
    Some(NodeReport { is_reverted: shared.soundness.is_reverted(), replicas, addresses, diverged })
}

/// Describes a halted replica from its log. Without its entries, the caller could vote for a log that lacks them.
async fn report_halted(shared: &Shared, group: GroupId) -> Option<ReplicaReport> {
    let store = shared.store.clone();
    let mut log = LogStore::new(blocking(move || store.log(group)).await.ok()?.ok()?);
    let last = log.get_log_state().await.ok()?.last_log_id.max(shared.tombstones.get(group));
    let term = log.read_vote().await.ok()?.map_or(0, |vote| vote.leader_id.term);
    Some(ReplicaReport { term, last, voters: Vec::new() })
}

/// Rejects a candidate for which this replica must not vote. `None` leaves the decision to Raft.
pub(crate) async fn vote_rejection(
    shared: &Shared,
    group: &Group,
    from: NodeId,
    request: &VoteRequest,
) -> Option<VoteResponse> {
    let is_rejected = match shared.soundness.election_fence(&shared.peers, from, group.id).await {
        Fence::Open => false,
        Fence::Below(floor) => request.last_log_id < Some(floor),
        Fence::Closed => true,
    };
    is_rejected.then(|| VoteResponse { vote: group.vote(), vote_granted: false, last_log_id: None })
}

/// Whether a leader's heartbeat may be passed to Raft. Never reads the disk.
pub(crate) async fn accepts_heartbeat(
    shared: &Shared,
    group: &Group,
    from: NodeId,
    request: &AppendRequest,
) -> bool {
    if !shared.soundness.follows(&shared.peers, from, group.id).await
        || !fence::admits(group, request.vote.leader_id.term)
    {
        return false;
    }
    let is_contradicted = group.log.committed().is_contradicted_by(request);
    !(is_contradicted && fence_diverged(shared, group, from).await)
}

/// Like [`accepts_heartbeat`], but also compares the request with the stored log. The two overlap only while a leader
/// searches for the end of the follower's log.
pub(crate) async fn accepts(shared: &Shared, group: &Group, from: NodeId, request: &AppendRequest) -> bool {
    if !accepts_heartbeat(shared, group, from, request).await {
        return false;
    }
    let Some((id, sent)) = group.log.committed().overlap(request) else { return true };
    // A purged entry cannot be compared.
    let stored = group.log.read(id.index, id.index + 1, usize::MAX).await.unwrap_or_default();
    let stored = stored.first().filter(|stored| stored.index == store_index(id.index));
    let differs = stored.is_some_and(|stored| committed::differs(stored, id, sent));
    !(differs && fence_diverged(shared, group, from).await)
}

/// Fences a replica permanently, because it may hold the only copy of its committed entries. Returns `false` if an
/// injected bug is the cause, which the simulation must find by itself.
async fn fence_diverged(shared: &Shared, group: &Group, leader: NodeId) -> bool {
    if is_bug_injected(InjectedBug::ServeUncommitted) {
        return false;
    }
    tracing::error!(
        group = %group.id, leader = %shared.peers.name_of(leader),
        "the leader lacks entries that this replica has committed; keeping them and rejecting the leader"
    );
    shared.soundness.state.send_if_modified(|state| state.stored.diverged.insert(group.id));
    witness::save(shared).await;
    true
}
