//! The state of a Raft group that only its replicas know.

use warren_types::NodeId;

/// A Raft group's voters, size, load and replica move.
#[derive(Clone, Debug, Default)]
pub struct ShardDetails {
    /// The nodes that vote now.
    pub voters: Vec<NodeId>,
    /// Whether `voters` is more than a guess. If no replica of an unsettled shard reports, it is the recorded placement.
    pub are_voters_known: bool,
    /// The voters that are unreachable or unsound, or whose replica has halted.
    pub unsound: Vec<NodeId>,
    /// The number of copies that the group should have.
    pub wanted_copies: usize,
    /// The estimated size of one copy, if a replica has reported it.
    pub bytes: Option<u64>,
    /// The publishes and deliveries per [`PERIOD_MS`](warren_types::rates::PERIOD_MS), if the leader has reported them.
    pub load: Option<u64>,
    /// The change of voters that is in progress.
    pub replica_move: Option<MoveInfo>,
}

impl ShardDetails {
    /// Returns the group's voters, counted for [`warren_api::tolerated_failures`].
    #[must_use]
    pub fn voter_count(&self) -> warren_api::VoterCount {
        let total = self.voters.len() as u64;
        warren_api::VoterCount { total, sound: total.saturating_sub(self.unsound.len() as u64) }
    }
}

/// A change of a shard's voters.
#[derive(Clone, Debug)]
pub struct MoveInfo {
    /// The voters that lose their replica.
    pub from: Vec<NodeId>,
    /// The nodes that become voters.
    pub to: Vec<NodeId>,
    /// The share of the shard's bytes that the slowest of `to` has, if all of them have reported.
    pub progress_percent: Option<u64>,
}
