//! Detects a leader whose log contradicts entries that this replica knows to be committed.
//!
//! Raft rules that out, unless a majority has lost data. openraft checks it only in debug builds. A release build
//! would skip the leader's entries, and serve a mixture of both logs.

use warren_store::LogEntry;

use crate::types::{AppendRequest, Entry, Kind, LogId, Vote};

/// The last entry that a replica knows to be committed, and its term at that time or later.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Committed {
    pub(crate) term: u64,
    pub(crate) last: Option<LogId>,
    /// The vote of the last leader that the replica has followed or been.
    pub(crate) leader: Option<Vote>,
}

impl Committed {
    /// Returns the entry that the request's sender must have. A deposed leader may lack it, and Raft rejects its
    /// requests.
    fn required_of(self, request: &AppendRequest) -> Option<LogId> {
        self.last.filter(|_| request.vote.leader_id.term >= self.term)
    }

    /// Returns the last entry that the request sends or refers to, among those before the committed one. Raft would
    /// skip these entries unread.
    pub(crate) fn overlap(self, request: &AppendRequest) -> Option<(LogId, Option<&Entry>)> {
        let last = self.required_of(request)?;
        let previous = request.prev_log_id.map(|id| (id, None));
        let all = previous.into_iter().chain(request.entries.iter().map(|entry| (entry.log_id, Some(entry))));
        all.take_while(|(id, _)| id.index < last.index).last()
    }

    /// Whether the request proves that its sender's log lacks the committed entry, or that a term has had two leaders.
    /// Their entries have the same ids, and Raft would reject the second leader for as long as it leads.
    pub(crate) fn is_contradicted_by(self, request: &AppendRequest) -> bool {
        let Some(last) = self.required_of(request) else { return false };
        let sender = request.vote.leader_id;
        if self.leader.is_some_and(|vote| vote.leader_id.term == sender.term && vote.leader_id != sender) {
            return true;
        }
        // Terms never decrease along a log.
        let contradicts = |other: &LogId| {
            (other.index <= last.index && *other.leader_id > *last.leader_id)
                || (other.index >= last.index && *other.leader_id < *last.leader_id)
        };
        request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id)).any(contradicts)
    }
}

/// Whether a stored entry differs from the leader's entry with the same index. After a revert, two leaders may have
/// written in the same term, so records are compared too.
pub(crate) fn differs(stored: &LogEntry, id: LogId, sent: Option<&Entry>) -> bool {
    let record = sent.filter(|entry| entry.payload.kind() == Kind::Record);
    stored.term.0 != *id.leader_id || record.is_some_and(|entry| *entry.payload.data() != stored.payload)
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftPayload;

    use super::*;
    use crate::types::{Payload, Vote, log_id};

    fn contradicts(leader_term: u64, previous: (u64, u64), terms: &[u64]) -> bool {
        let entry =
            |(index, term): (u64, &u64)| Entry { log_id: log_id(*term, index), payload: Payload::blank() };
        let leader = Some(Vote::new_committed(5, 1));
        Committed { term: 5, last: Some(log_id(3, 10)), leader }.is_contradicted_by(&AppendRequest {
            vote: Vote::new_committed(leader_term, 1),
            prev_log_id: Some(log_id(previous.0, previous.1)),
            leader_commit: None,
            entries: (previous.1 + 1..).zip(terms).map(entry).collect(),
        })
    }

    #[test]
    fn only_a_current_leader_without_the_committed_entry_contradicts_it() {
        assert!(!contradicts(5, (2, 8), &[3, 3, 5]) && !contradicts(6, (3, 10), &[6]));
        assert!(contradicts(6, (2, 8), &[3, 6]) && contradicts(6, (6, 9), &[]));
        assert!(contradicts(6, (2, 12), &[]), "its older entries extend past the committed one");
        assert!(!contradicts(4, (2, 8), &[4]), "it was deposed");
    }

    #[test]
    fn a_second_leader_of_a_term_contradicts_the_first() {
        let committed =
            Committed { term: 5, last: Some(log_id(5, 10)), leader: Some(Vote::new_committed(5, 1)) };
        let is_contradicted_by = |term, node| {
            let vote = Vote::new_committed(term, node);
            let heartbeat =
                AppendRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() };
            committed.is_contradicted_by(&heartbeat)
        };
        assert!(is_contradicted_by(5, 2));
        assert!(!is_contradicted_by(5, 1) && !is_contradicted_by(6, 2) && !is_contradicted_by(4, 2));
    }
}
