//! Moves a group's membership toward the desired one. New members join as learners and catch up. Then the
//! voters change, by joint consensus if one leaves, and finally unwanted learners are removed. A leader that
//! will lose its vote transfers leadership first. Each call takes one step, and the controller calls again
//! until none is left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, Precondition};
use warren_types::{GroupId, NodeId};

use crate::context::Shared;
use crate::election::transfer;
use crate::group::Group;
use crate::kind;
use crate::replication::wire::{Malformed, Reader};
use crate::status;
use crate::status::CAUGHT_UP_LAG_MAX;
use crate::types::{LeaderTerm, Member, Types};

/// Timeout for asking a leader for its voters.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The desired members of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct DesiredMembers {
    pub(crate) voters: BTreeMap<u64, Member>,
    pub(crate) learners: BTreeMap<u64, Member>,
}

impl DesiredMembers {
    fn has(&self, node: u64) -> bool {
        self.voters.contains_key(&node) || self.learners.contains_key(&node)
    }
}

/// The current members of a group.
struct CurrentMembers {
    known: BTreeSet<u64>,
    voters: BTreeSet<u64>,
    /// Whether the group is between two configurations (joint consensus).
    joint: bool,
}

fn current_members(group: &Group) -> CurrentMembers {
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    CurrentMembers {
        known: membership.nodes().map(|(node, _)| *node).collect(),
        voters: membership.voter_ids().collect(),
        joint: membership.get_joint_config().len() > 1,
    }
}

/// The members of a group, as far as this node knows.
pub(crate) fn members(group: &Group) -> BTreeMap<u64, Member> {
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().map(|(node, member)| (*node, member.clone())).collect()
}

/// The voters of a group, as far as this node knows.
pub(crate) fn voters(group: &Group) -> BTreeSet<NodeId> {
    current_members(group).voters.into_iter().map(NodeId).collect()
}

/// Returns the voters of a group. The set is empty unless this node is the leader, the membership is
/// committed and a majority responds.
pub(crate) fn agreed_voters(group: &Group) -> BTreeSet<NodeId> {
    if !group.is_leader() || group.has_lost_quorum() {
        return BTreeSet::new();
    }
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let agreed = metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
        && membership.get_joint_config().len() == 1;
    if agreed { membership.voter_ids().map(NodeId).collect() } else { BTreeSet::new() }
}

/// Asks a group's leader for its committed voters. Returns an empty set if no leader is reachable.
pub(crate) async fn query_voters(shared: &Shared, group: GroupId) -> BTreeSet<NodeId> {
    // A leader from before a shard's recovery may not have stopped yet.
    let generation =
        group.shard().map(|shard| shared.catalogue.read().shard_generation(shard)).unwrap_or_default();
    let here = shared.groups.get(group).filter(|group| group.is_leader());
    if let Some(here) = here.filter(|here| here.vote().leader_id.term >= generation.first_term().0) {
        return agreed_voters(&here);
    }
    let Some(leader) = shared.leader_claims.leader_since(group, generation) else { return BTreeSet::new() };
    let response = shared.peers.call(leader, group, kind::VOTERS, Bytes::new(), REQUEST_TIMEOUT).await;
    response.ok().and_then(|response| decode_voters(response).ok()).unwrap_or_default()
}

/// Handles the request sent by [`query_voters`].
pub(crate) fn handle_voters(group: &Group) -> Bytes {
    encode_voters(&agreed_voters(group))
}

fn encode_voters(voters: &BTreeSet<NodeId>) -> Bytes {
    voters.iter().flat_map(|node| node.0.to_le_bytes()).collect()
}

fn decode_voters(response: Bytes) -> Result<BTreeSet<NodeId>, Malformed> {
    let count = response.len() / size_of::<u64>();
    let mut reader = Reader::new(response, "voters of a group");
    let mut voters = BTreeSet::new();
    for _ in 0..count {
        voters.insert(NodeId(reader.u64()?));
    }
    reader.end()?;
    Ok(voters)
}

/// Starts the next step of a membership change in the background, unless no change is needed or a step is in
/// progress.
pub(crate) fn reconcile(shared: &Arc<Shared>, group: &Arc<Group>, wanted: DesiredMembers) {
    let now = current_members(group);
    let voters = now.voters.iter().eq(wanted.voters.keys());
    let known = now.known.len() == wanted.voters.len() + wanted.learners.len()
        && now.known.iter().all(|node| wanted.has(*node));
    if wanted.voters.is_empty() || (voters && known && !now.joint) {
        return;
    }
    if !shared.reconfiguring_groups.lock().insert(group.id) {
        return;
    }
    let (shared, group) = (Arc::clone(shared), Arc::clone(group));
    tokio::spawn(async move {
        step(&shared, &group, &wanted).await;
        shared.reconfiguring_groups.lock().remove(&group.id);
    });
}

async fn step(shared: &Shared, group: &Group, wanted: &DesiredMembers) {
    let now = current_members(group);
    let me = shared.options.node.0;
    let table = shared.peers.table();
    let is_connected =
        |node: u64| node == me || table.get(&NodeId(node)).is_some_and(|peer| peer.is_connected());
    for (node, member) in wanted.voters.iter().chain(&wanted.learners) {
        if !now.known.contains(node) && is_connected(*node) {
            tracing::info!(group = %group.id, node = %shared.peers.name_of(NodeId(*node)), "adding a member");
            let newcomer = ChangeMembers::AddNodes(BTreeMap::from([(*node, member.clone())]));
            if let Err(reason) = change(group, newcomer).await {
                tracing::debug!(group = %group.id, node = %shared.peers.name_of(NodeId(*node)), reason, "failed to add a member");
            }
            return;
        }
    }
    let voters: BTreeSet<u64> = wanted.voters.keys().copied().collect();
    if now.voters != voters || now.joint {
        let status = status::of(group);
        let caught_up = |node: u64| {
            status.replicas.iter().any(|r| r.node.0 == node && r.lag <= CAUGHT_UP_LAG_MAX && r.matched.0 > 0)
        };
        if voters.difference(&now.voters).any(|node| *node != me && !caught_up(*node)) {
            return;
        }
        let mut target = voters.clone();
        if !voters.contains(&me) {
            let successors: Vec<NodeId> = transfer::successors(shared, group, None)
                .into_iter()
                .filter(|successor| voters.contains(&successor.0) && caught_up(successor.0))
                .collect();
            if !successors.is_empty() {
                transfer::hand_over(shared, group, &successors).await;
                return;
            }
            // None of the remaining members is a voter yet, so promote them first.
            target.insert(me);
        }
        if target == now.voters && !now.joint {
            return;
        }
        // A change takes effect as soon as it is in the log. Without a majority of the new voters, neither it
        // nor any later entry could be committed.
        let responsive_members = group.responsive_members(shared.options.node);
        if target.intersection(&responsive_members).count() * 2 <= target.len() {
            tracing::debug!(group = %group.id, "membership change postponed: no majority of the new voters responds");
            return;
        }
        tracing::info!(
            group = %group.id, voters = %shared.peers.names_of(target.iter().copied().map(NodeId)),
            "changing members"
        );
        if let Err(reason) = change(group, ChangeMembers::ReplaceAllVoters(target)).await {
            tracing::debug!(group = %group.id, reason, "failed to change the voters");
        }
        return;
    }
    let unwanted: BTreeSet<u64> = now.known.iter().copied().filter(|node| !wanted.has(*node)).collect();
    if !unwanted.is_empty() {
        tracing::info!(
            group = %group.id, nodes = %shared.peers.names_of(unwanted.iter().copied().map(NodeId)),
            "removing members"
        );
        if let Err(reason) = change(group, ChangeMembers::RemoveNodes(unwanted)).await {
            tracing::debug!(group = %group.id, reason, "failed to remove members");
        }
    }
}

/// Changes the members of a group that this node leads, but only once an entry of its own term is committed.
/// Until then, an earlier leader may have an unseen change in progress and be re-elected, and the two
/// memberships could have disjoint majorities. openraft 0.10.0-alpha.37 does not check this.
///
/// # Errors
/// Returns the reason if the change failed or its outcome is unknown.
async fn change(group: &Group, changes: ChangeMembers<u64, Member>) -> Result<(), String> {
    let term_of_commit = |state: &openraft::RaftState<Types>| {
        let term = state.vote_ref().leader_id.term;
        let committed = state.cluster_committed();
        committed.is_some_and(|committed| *committed.leader_id == term).then_some(term)
    };
    let Some(term) = group.raft.with_raft_state(term_of_commit).await.map_err(|error| error.to_string())?
    else {
        return Err("no entry of this leader's term is committed yet".to_owned());
    };
    // The node may be deposed and elected again before the change is proposed.
    let same_term = Precondition::CommittedLeaderId { committed_leader_id: LeaderTerm::new(term) };
    let changed = group.raft.change_membership_if(changes, true, [same_term]).await;
    changed.map(drop).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use warren_types::{LogIndex, Term};

    use super::*;
    use crate::replication::scripted::{ScriptedCluster, wait_until};
    use crate::types::{AppendRequest, Vote};

    #[tokio::test]
    async fn a_leader_changes_members_only_when_an_entry_of_its_own_term_is_committed() {
        let stage = ScriptedCluster::leading().await;
        let first_term = stage.group.log.last_index();
        stage.acknowledge(first_term);
        // Another node leads briefly and writes no entry.
        let vote = Vote::new_committed(1000, 2);
        let heartbeat = AppendRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
        stage.group.raft.append_entries(heartbeat).await.unwrap();
        stage.group.raft.trigger().elect(false).await.unwrap();
        let next = Some((NodeId(1), Term(1001)));
        wait_until("it leads again", || {
            stage.group.leader() == next && stage.group.log.last_index() > first_term
        })
        .await;
        // Raft rejects every write until the followers have responded.
        wait_until("its followers answer", || stage.group.responsive_members(NodeId(1)).len() == 3).await;
        let before = stage.group.log.last_index();
        let newcomer = || ChangeMembers::AddNodes(BTreeMap::from([(4, Member::default())]));
        let group = Arc::clone(&stage.group);
        let early = tokio::spawn(async move { change(&group, newcomer()).await });
        wait_until("it is refused or proposed", || {
            early.is_finished() || stage.group.log.last_index() > before
        })
        .await;
        assert_eq!(stage.group.log.last_index(), before);
        assert!(early.await.expect("it ends").is_err());
        stage.acknowledge(LogIndex(u64::MAX));
        wait_until("its first entry is committed", || stage.committed() >= before).await;
        assert_eq!(change(&stage.group, newcomer()).await, Ok(()));
        assert!(members(&stage.group).contains_key(&4));
    }

    #[test]
    fn voters_round_trip_and_a_partial_voter_is_rejected() {
        for voters in [BTreeSet::new(), BTreeSet::from([NodeId(1), NodeId(u64::MAX)])] {
            let bytes = encode_voters(&voters);
            assert_eq!(decode_voters(bytes.clone()), Ok(voters));
            let mut longer = bytes.to_vec();
            longer.push(1);
            assert!(decode_voters(longer.into()).is_err());
        }
    }
}
