//! The status of Raft groups, as reported to operators.

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use warren_types::{GroupId, LogIndex, NodeId, Term};

use crate::group::Group;
use crate::types::store_index;

/// Maximum lag, in entries, at which a follower can still take over.
pub(crate) const CAUGHT_UP_LAG_MAX: u64 = 200;

/// This node's role in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupRole {
    /// The node is the leader.
    Leader,
    /// The node is a voting follower.
    Follower,
    /// The node is campaigning.
    Candidate,
    /// The node is a non-voting follower.
    Learner,
    /// The group is stopping on this node.
    Stopping,
}

/// A follower's replication progress, as seen by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLag {
    /// The follower.
    pub node: NodeId,
    /// The last entry that the follower is known to have.
    pub matched: LogIndex,
    /// Number of entries by which the follower lags.
    pub lag: u64,
}

/// The status of a Raft group on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// This node's role in the group.
    pub role: GroupRole,
    /// The group's leader, if known.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: Term,
    /// The index of the last entry in this node's log.
    pub last_log: LogIndex,
    /// The index of the last entry that this node knows to be committed.
    pub committed: LogIndex,
    /// The index of the last entry that this node has applied.
    pub applied: LogIndex,
    /// The index of the last entry that was purged from this node's log.
    pub purged: LogIndex,
    /// Number of committed entries that this node does not have yet, according to the leader. `None` if this
    /// node is not in contact with the leader, or is a leader without a majority.
    pub missing: Option<u64>,
    /// The bytes that this node has received of its latest snapshot.
    pub snapshot_bytes: u64,
    /// The voters.
    pub members: Vec<NodeId>,
    /// The learners.
    pub learners: Vec<NodeId>,
    /// The followers' progress; empty if this node does not lead.
    pub replicas: Vec<ReplicaLag>,
}

impl GroupStatus {
    /// Whether this node has all but a few of the committed entries, so that other replicas may be stopped.
    /// Returns `None` if that is not known.
    #[must_use]
    pub fn is_caught_up(&self) -> Option<bool> {
        self.missing.map(|missing| missing <= CAUGHT_UP_LAG_MAX)
    }
}

/// Returns the number of committed entries that this node lacks, if known. `committed` is the commit index
/// received from a leader since this node started, or `None` if none has been received.
fn missing(in_contact: bool, committed: Option<u64>, last_log: LogIndex) -> Option<u64> {
    let committed = committed.filter(|_| in_contact).map(store_index)?;
    Some(committed.0.saturating_sub(last_log.0))
}

pub(crate) fn of(group: &Group) -> GroupStatus {
    // Read this before borrowing the metrics, which must never be borrowed twice (see
    // [`Group::has_majority`]).
    let in_contact = group.has_majority();
    let metrics = group.raft.metrics();
    let metrics = metrics.borrow_watched();
    let index = |index: Option<u64>| index.map_or(LogIndex(0), store_index);
    let last_log = index(metrics.last_log_index);
    let me = metrics.id;
    let membership = metrics.membership_config.membership();
    let replicas = metrics.replication.iter().flatten().filter(|(node, _)| **node != me);
    GroupStatus {
        group: group.id,
        role: match metrics.state {
            ServerState::Leader => GroupRole::Leader,
            ServerState::Follower => GroupRole::Follower,
            ServerState::Candidate => GroupRole::Candidate,
            ServerState::Learner => GroupRole::Learner,
            ServerState::Shutdown => GroupRole::Stopping,
        },
        leader: metrics.current_leader.map(NodeId),
        term: Term(metrics.vote.leader_id.term),
        last_log,
        committed: index(metrics.local_committed.map(|log_id| log_id.index)),
        applied: index(metrics.last_applied.map(|log_id| log_id.index)),
        purged: index(metrics.purged.map(|log_id| log_id.index)),
        missing: missing(in_contact, metrics.cluster_committed.map(|log_id| log_id.index), last_log),
        snapshot_bytes: group.snapshot_bytes(),
        members: membership.voter_ids().map(NodeId).collect(),
        learners: membership.learner_ids().map(NodeId).collect(),
        replicas: replicas
            .map(|(node, matched)| {
                let matched = index(matched.map(|log_id| log_id.index));
                ReplicaLag { node: NodeId(*node), matched, lag: last_log.0.saturating_sub(matched.0) }
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_unknown_until_the_leader_reports_its_commit_index() {
        let last = LogIndex(1000);
        assert_eq!(missing(true, None, last), None, "the leader was not heard since the start");
        assert_eq!(missing(false, Some(999), last), None, "the leader is not in contact");
        // openraft's indexes start at 0.
        assert_eq!(missing(true, Some(999), last), Some(0));
        assert_eq!(missing(true, Some(5999), last), Some(5000));
        assert_eq!(missing(true, Some(500), last), Some(0), "what is not committed yet does not count");
    }
}
