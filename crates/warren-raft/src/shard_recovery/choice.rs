//! Decides whether a shard may be recovered, and from which copy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use warren_proto::catalogue::{ShardRecord, ShardRecovery};
use warren_types::{Generation, LogIndex, NodeId, Term, UnixMillis};

use crate::types::{LogId, store_index};

/// The state of a node's copy of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyReport {
    /// The term of the replica's vote.
    pub(crate) term: u64,
    /// The last entry, or `None` if the node has no copy.
    pub(crate) last: Option<LogId>,
    /// The time of the last committed record that the log still has.
    pub(crate) last_write: Option<UnixMillis>,
    /// The voters: one set, two during joint consensus, or none if the replica is not running.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Whether the replica leads a majority.
    pub(crate) is_leading: bool,
    /// Whether the replica takes part in elections.
    pub(crate) can_vote: bool,
    /// Whether the node's store is neither corrupt nor reverted, and the copy has not diverged.
    pub(crate) is_sound: bool,
    /// Whether the replica has stopped at a record that it cannot apply.
    pub(crate) is_halted: bool,
}

/// The copy from which a shard would restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The record that starts the recovery.
    pub recovery: ShardRecovery,
    /// The time of the copy's last change, if it is known.
    pub last_write: Option<UnixMillis>,
    /// Whether the node's store is neither corrupt nor reverted, and the copy has not diverged.
    pub is_sound: bool,
    /// The shard's replicas that are unreachable.
    pub missing: Vec<NodeId>,
    /// All usable copies, with the term and the index of their last entries.
    pub copies: Vec<(NodeId, Term, LogIndex)>,
}

/// The reason why a shard cannot be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryRefusal {
    /// The catalogue has no such shard.
    UnknownShard,
    /// A majority of the replicas can elect a leader.
    HasMajority,
    /// A leader still has its lease, although no majority of the replicas is reachable from this node.
    HasLeader(NodeId),
    /// No reachable node has a copy that can run.
    NoCopy,
    /// A connected node has not reported its copy.
    NoResponse(NodeId),
    /// The shard is in its last generation.
    TooManyRecoveries,
}

/// Chooses among the `reports` of all reachable nodes. `last` is the shard's last recovery, and `finished` the
/// generation of the last one that has finished.
pub(crate) fn choose(
    record: &ShardRecord,
    last: Option<ShardRecovery>,
    finished: Generation,
    reports: &BTreeMap<NodeId, CopyReport>,
) -> Result<RecoveryPlan, RecoveryRefusal> {
    let generation = |copy: &CopyReport| Generation::of(Term(copy.term));
    let recorded = last.map(|last| last.generation).unwrap_or_default();
    let is_pending = last.is_some_and(|last| !last.is_finished);
    let copies = || {
        let all = reports.iter().filter(|(_, copy)| copy.last.is_some() && !copy.is_halted);
        // Until a recovery has finished, the other copies stay in place, in case the chosen node fails too.
        all.filter(|(_, copy)| generation(copy) >= finished)
    };
    // A reverted log is still valid, and corruption may be in another shard, but a shorter log is a certain loss.
    // On a tie, a replica comes before a copy that has moved away.
    let best = copies().max_by_key(|(node, copy)| {
        (copy.last, copy.is_sound, record.replicas.contains(node), Reverse(**node))
    });
    let (node, copy) = best.ok_or(RecoveryRefusal::NoCopy)?;

    let placed = [record.replicas.iter().map(|node| node.0).collect()];
    let newest = copies().map(|(_, copy)| copy).max_by_key(|copy| (copy.last, !copy.voters.is_empty()));
    let voters = newest.map(|copy| &copy.voters[..]).filter(|sets| !is_pending && !sets.is_empty());
    let can_vote = |voter: &&u64| reports.get(&NodeId(**voter)).is_some_and(|copy| copy.can_vote);
    let has_majority = |set: &BTreeSet<u64>| set.iter().filter(can_vote).count() * 2 > set.len();
    // Voters without a log cannot elect a leader among themselves.
    let has_candidate = |set: &BTreeSet<u64>| copies().any(|(node, _)| set.contains(&node.0));
    let voters = voters.unwrap_or(&placed);
    if voters.iter().all(has_majority) && voters.iter().any(has_candidate) {
        return Err(RecoveryRefusal::HasMajority);
    }
    if let Some((leader, _)) = copies().find(|(_, copy)| copy.is_leading) {
        return Err(RecoveryRefusal::HasLeader(*leader));
    }
    // A restored cluster has the terms of earlier recoveries, but no record of them.
    let latest = reports.values().map(generation).fold(recorded, Ord::max);
    let generation = latest.next().ok_or(RecoveryRefusal::TooManyRecoveries)?;
    let mut missing: BTreeSet<u64> = voters.iter().chain(&placed).flatten().copied().collect();
    missing.retain(|node| !reports.contains_key(&NodeId(*node)));
    Ok(RecoveryPlan {
        recovery: ShardRecovery { shard: record.shard, generation, node: *node, is_finished: false },
        last_write: copy.last_write,
        is_sound: copy.is_sound,
        missing: missing.into_iter().map(NodeId).collect(),
        copies: copies()
            .filter_map(|(node, copy)| {
                copy.last.map(|last| (*node, Term(*last.leader_id), store_index(last.index)))
            })
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use warren_types::ShardId;

    use super::*;
    use crate::types::log_id;

    const SHARD: ShardId = ShardId(1);

    fn empty() -> CopyReport {
        CopyReport { can_vote: true, is_sound: true, ..CopyReport::default() }
    }

    fn copy(term: u64, index: u64) -> CopyReport {
        CopyReport { term, last: Some(log_id(term, index)), voters: vec![(1..=5).collect()], ..empty() }
    }

    /// Returns the chosen node and the new generation.
    fn chosen(
        replicas: &[u64],
        last: Option<ShardRecovery>,
        reports: &[(u64, CopyReport)],
    ) -> Result<(u64, u64), RecoveryRefusal> {
        let record = ShardRecord {
            shard: SHARD,
            replicas: replicas.iter().copied().map(NodeId).collect(),
            preferred: NodeId(1),
        };
        let reports = reports.iter().map(|(node, copy)| (NodeId(*node), copy.clone())).collect();
        let finished = last.map_or(0, |last| last.generation.0 - u64::from(!last.is_finished));
        choose(&record, last, Generation(finished), &reports)
            .map(|plan| (plan.recovery.node.0, plan.recovery.generation.0))
    }

    fn of_five(reports: &[(u64, CopyReport)]) -> Result<(u64, u64), RecoveryRefusal> {
        chosen(&[1, 2, 3, 4, 5], None, reports)
    }

    #[test]
    fn the_newest_copy_is_chosen_wherever_it_is() {
        assert_eq!(of_five(&[(1, copy(1, 90)), (2, copy(2, 50))]), Ok((2, 1)), "the term comes first");
        assert_eq!(of_five(&[(1, copy(2, 50)), (9, copy(2, 51))]), Ok((9, 1)), "a learner");
        assert_eq!(of_five(&[(0, copy(2, 50)), (5, copy(2, 50))]), Ok((5, 1)), "a replica wins a tie");
        let unsound = CopyReport { is_sound: false, ..copy(3, 99) };
        assert_eq!(of_five(&[(1, unsound.clone()), (2, copy(2, 50))]), Ok((1, 1)));
        assert_eq!(of_five(&[(1, unsound.clone()), (2, copy(3, 99))]), Ok((2, 1)), "a sound copy wins a tie");
        assert_eq!(of_five(&[(1, unsound), (9, empty())]), Ok((1, 1)));
        let halted = CopyReport { is_halted: true, can_vote: false, ..copy(3, 99) };
        assert_eq!(of_five(&[(1, halted), (9, empty())]), Err(RecoveryRefusal::NoCopy));
    }

    #[test]
    fn a_shard_that_can_elect_a_leader_is_refused() {
        let three = |third| of_five(&[(1, copy(2, 50)), (2, copy(2, 50)), (3, third)]);
        assert_eq!(three(empty()), Err(RecoveryRefusal::HasMajority));
        assert_eq!(three(CopyReport { can_vote: false, ..copy(1, 9) }), Ok((1, 1)));
        let leader = CopyReport { is_leading: true, ..copy(2, 50) };
        assert_eq!(of_five(&[(1, leader)]), Err(RecoveryRefusal::HasLeader(NodeId(1))));
    }

    #[test]
    fn the_voters_in_the_log_outweigh_a_move_in_the_catalogue() {
        let voting = |voters: &[&[u64]]| CopyReport {
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
            ..copy(2, 50)
        };
        let moving = |voters| chosen(&[1, 2, 4], None, &[(1, voting(voters)), (4, empty())]);
        assert_eq!(moving(&[&[1, 2, 3]]), Ok((1, 1)));
        assert_eq!(moving(&[&[1, 2, 3], &[1, 2, 4]]), Ok((1, 1)));
        assert_eq!(moving(&[&[1, 2, 4]]), Err(RecoveryRefusal::HasMajority));
    }

    #[test]
    fn an_earlier_generation_counts_only_until_a_recovery_has_finished() {
        let last = |is_finished| {
            Some(ShardRecovery { shard: SHARD, generation: Generation(1), node: NodeId(1), is_finished })
        };
        assert_eq!(chosen(&[1], last(false), &[(2, copy(2, 50))]), Ok((2, 2)));
        assert_eq!(chosen(&[1], last(false), &[(1, copy(2, 50))]), Err(RecoveryRefusal::HasMajority));
        assert_eq!(chosen(&[1], last(true), &[(2, copy(2, 50))]), Err(RecoveryRefusal::NoCopy));
    }

    #[test]
    fn a_pending_recovery_does_not_bring_back_a_generation_that_an_earlier_one_has_ended() {
        let pending =
            ShardRecovery { shard: SHARD, generation: Generation(2), node: NodeId(1), is_finished: false };
        let from = |term| chosen(&[1], Some(pending), &[(2, copy(term, 50))]);
        assert_eq!(from(2), Err(RecoveryRefusal::NoCopy));
        assert_eq!(from(Generation(1).first_term().0), Ok((2, 3)));
    }

    #[test]
    fn the_new_generation_follows_every_known_term() {
        assert_eq!(of_five(&[(1, copy(Generation(3).first_term().0, 5))]), Ok((1, 4)));
        let last = copy(Generation::MAX.first_term().0, 5);
        assert_eq!(of_five(&[(1, last)]), Err(RecoveryRefusal::TooManyRecoveries));
    }
}
