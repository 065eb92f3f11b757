//! Reads a replica from the store, without its Raft group.

use futures_util::StreamExt;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use warren_store::{GroupLog, Replica};
use warren_types::{GroupId, ShardId, Term};

use crate::apply::shard::ShardMachine;
use crate::blocking::blocking;
use crate::context::Shared;
use crate::replication::wire;
use crate::storage::log_store::LogStore;
use crate::types::LogId;

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}

/// This node's log of a shard, which is empty if it has no replica.
#[derive(Clone)]
pub(super) struct StoredLog {
    pub(super) log: GroupLog,
    shard: ShardId,
}

impl StoredLog {
    pub(super) async fn open(shared: &Shared, shard: ShardId) -> Result<Self, String> {
        let store = shared.store.clone();
        let log = blocking(move || store.log(GroupId::from(shard))).await.map_err(text)?.map_err(text)?;
        Ok(Self { log, shard })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.log.first_last().is_none() && self.log.purged().is_none()
    }

    /// Returns the term of the vote.
    pub(super) fn term(&self) -> Result<Term, String> {
        let vote = self.log.vote().map(wire::decode_vote).transpose().map_err(text)?;
        Ok(Term(vote.map_or(0, |vote| vote.leader_id.term)))
    }

    pub(super) async fn last(&self) -> Result<Option<LogId>, String> {
        Ok(LogStore::new(self.log.clone()).get_log_state().await.map_err(text)?.last_log_id)
    }

    /// Applies the whole log to the replica, whose group must be stopped. A leader confirms a publish before its
    /// followers learn of the commit, so any entry may be confirmed. Returns the replica, and whether it has stopped at
    /// a record that it cannot apply.
    pub(super) async fn apply_all(&self, shared: &Shared) -> Result<(Replica, bool), String> {
        let (store, shard) = (shared.store.clone(), self.shard);
        let replica = blocking(move || store.replica(shard)).await.map_err(text)?.map_err(text)?;
        let machine = ShardMachine::recover(replica.clone()).map_err(text)?;
        let mut log = LogStore::new(self.log.clone());
        // Warren's index of the last applied entry is openraft's index of the next one.
        let entries = log.entries_stream(replica.applied().0.0..).await;
        match machine.apply(Box::pin(entries.map(|entry| entry.map(|entry| (entry, None))))).await {
            Ok(()) => Ok((replica, false)),
            Err(_) if machine.record_error().is_some() => Ok((replica, true)),
            Err(error) => Err(text(error)),
        }
    }
}
