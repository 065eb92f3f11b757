//! The progress of a replica.

use warren_types::{LogIndex, Term};

use crate::types::{LogId, SnapshotMeta, StoredMembership, log_id, raft_index, store_index};

/// The progress of a replica: the last applied entry, and the membership as of that entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last applied entry.
    pub(crate) applied: Option<LogId>,
    /// The last applied membership.
    pub(crate) membership: StoredMembership,
}

impl Progress {
    /// Converts the progress from the store's representation.
    pub(crate) fn stored(index: LogIndex, term: Term, membership: StoredMembership) -> Self {
        Self { applied: raft_index(index).map(|index| log_id(term.0, index)), membership }
    }

    pub(crate) fn index(&self) -> LogIndex {
        self.applied.map_or(LogIndex(0), |log_id| store_index(log_id.index))
    }

    pub(crate) fn term(&self) -> Term {
        Term(self.applied.map_or(0, |log_id| *log_id.leader_id))
    }

    pub(crate) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}
