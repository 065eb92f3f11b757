//! Chooses among the stopped nodes' copies of a group, and decides whether the chosen one can lack anything.

use std::collections::BTreeSet;

use warren_raft::CopyStatus;
use warren_types::NodeId;

/// One directory's copy of a group.
pub(super) struct Candidate {
    /// The node, if its id is readable and its log is intact. Only then does the copy show where the node's log ended.
    pub(super) witness: Option<NodeId>,
    pub(super) status: CopyStatus,
}

impl Candidate {
    fn is_intact(&self) -> bool {
        self.status.missing_entries == 0 && !self.status.is_checkpoint_corrupt
    }
}

/// Returns the index of the copy that lacks the fewest log entries and messages. A corrupt checkpoint outweighs both,
/// because its loss is unknown. `count_unreadable` reads all messages of a copy, so it is called only if the result
/// matters.
pub(super) fn best<E>(
    candidates: &[Candidate],
    mut count_unreadable: impl FnMut(usize) -> Result<u64, E>,
) -> Result<Option<usize>, E> {
    let Some(newest) = candidates.iter().map(|one| one.status.last).max() else { return Ok(None) };
    let known_loss = |Candidate { status, .. }: &Candidate| {
        let lag = if status.last < newest { newest.1.0.saturating_sub(status.last.1.0).max(1) } else { 0 };
        (status.is_checkpoint_corrupt, lag + status.missing_entries, status.missing_entries)
    };
    let mut ranked: Vec<_> = candidates.iter().map(known_loss).zip(0..).collect();
    ranked.sort_unstable();
    let mut best = None;
    for (mut loss, index) in ranked {
        if best.is_some_and(|(least, _)| least <= loss) {
            break;
        }
        if candidates.len() > 1 {
            loss.1 += count_unreadable(index)?;
        }
        if best.is_none_or(|(least, _)| loss < least) {
            best = Some((loss, index));
        }
    }
    Ok(best.map(|(_, index)| index))
}

/// Returns whether `chosen` has every committed entry. That is so if no copy is newer, and every majority of the voters
/// includes one of the nodes at hand.
pub(super) fn is_complete(chosen: &Candidate, candidates: &[Candidate]) -> bool {
    let sound = candidates.iter().filter(|one| one.status.missing_entries == 0);
    let witnesses: BTreeSet<NodeId> = sound.filter_map(|one| one.witness).collect();
    let meets_every_majority =
        |voters: &BTreeSet<NodeId>| voters.difference(&witnesses).count() <= voters.len() / 2;
    chosen.is_intact()
        && candidates.iter().all(|one| one.status.last <= chosen.status.last)
        && !chosen.status.voters.is_empty()
        && chosen.status.voters.iter().all(meets_every_majority)
}

#[cfg(test)]
mod tests {
    use warren_types::{LogIndex, Term};

    use super::*;

    fn copy(node: u64, term: u64, index: u64) -> Candidate {
        let (last, voters) = ((Term(term), LogIndex(index)), vec![(1..=3).map(NodeId).collect()]);
        Candidate {
            witness: Some(NodeId(node)),
            status: CopyStatus { last, voters, ..CopyStatus::default() },
        }
    }

    fn choose(candidates: &[Candidate], unreadable: &[u64]) -> Option<usize> {
        best(candidates, |index| Ok::<_, ()>(unreadable[index])).unwrap()
    }

    #[test]
    fn the_copy_that_lacks_least_is_chosen() {
        assert_eq!(choose(&[], &[]), None);
        assert_eq!(choose(&[copy(1, 1, 90), copy(2, 2, 50)], &[0, 0]), Some(1), "the term comes first");
        assert_eq!(choose(&[copy(1, 2, 50), copy(2, 2, 50)], &[1, 0]), Some(1));
        assert_eq!(choose(&[copy(1, 2, 50), copy(2, 2, 40)], &[1, 0]), Some(0));
        assert_eq!(choose(&[copy(1, 2, 50), copy(2, 2, 40)], &[30, 0]), Some(1));
        let mut corrupt = copy(1, 2, 50);
        corrupt.status.is_checkpoint_corrupt = true;
        assert_eq!(choose(&[corrupt, copy(2, 2, 40)], &[0, 0]), Some(1));
    }

    #[test]
    fn a_copy_is_complete_only_if_no_majority_can_have_more() {
        let first_is_complete = |all: &[Candidate]| is_complete(&all[0], all);
        assert!(first_is_complete(&[copy(1, 2, 50), copy(2, 2, 40)]));
        assert!(!first_is_complete(&[copy(1, 2, 50)]));
        assert!(!first_is_complete(&[copy(1, 2, 50), copy(1, 2, 50)]), "one node counts once");
        assert!(!first_is_complete(&[copy(1, 2, 50), copy(4, 2, 50)]), "a learner does not count");
        assert!(!first_is_complete(&[copy(1, 2, 40), copy(2, 2, 50)]));
        assert!(!first_is_complete(&[copy(1, 2, 50), Candidate { witness: None, ..copy(2, 2, 40) }]));
    }
}
