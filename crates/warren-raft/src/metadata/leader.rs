//! Commits the decisions that the metadata leader makes on its own, such as moving a failed node's queues.
//!
//! A decision rests on this leader's view of its peers, which is wrong if the leader itself is partitioned. It is
//! therefore appended to the log only in the term in which it was made, and is never forwarded or retried. The next
//! leader decides again from its own view. Requests from clients use `client`, which does retry.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;
use warren_proto::catalogue::{Applied, Command};
use warren_types::{AmqpError, GroupId, Term};

use crate::context::Shared;
use crate::group::Group;
use crate::types::{Data, LeaderTerm, Reply, Response, Types};

/// Timeout for a command. The command may still commit afterwards, but only at the log index that it already has.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's leadership of the metadata group in one term. Obtain it before reading the state that a decision
/// depends on.
pub(crate) struct MetadataLeader {
    pub(crate) group: Arc<Group>,
    pub(crate) term: Term,
}

impl MetadataLeader {
    /// Returns `None` unless this node leads, is in contact with a majority, and has applied every command of the
    /// earlier leaders.
    pub(crate) fn current(shared: &Shared) -> Option<Self> {
        let group = shared.groups.get(GroupId::METADATA)?;
        let term = Term(group.vote().leader_id.term);
        (group.leads_with_applied_log() && !group.has_lost_quorum()).then_some(Self { group, term })
    }

    /// Proposes a command, and returns whether the catalogue has accepted it.
    pub(crate) async fn propose(&self, shared: &Shared, command: Command) -> bool {
        match self.commit(shared, command).await {
            Some(Ok(_)) => true,
            Some(Err(error)) => {
                tracing::debug!(%error, "the catalogue rejected a command");
                false
            }
            None => false,
        }
    }

    /// Proposes a command and waits until this node's catalogue shows the result. Returns `None` if the term or the
    /// lease has ended, or the outcome is unknown.
    pub(crate) async fn commit(
        &self,
        shared: &Shared,
        command: Command,
    ) -> Option<Result<Applied, AmqpError>> {
        let data = Data::command(shared.catalogue.encode(&command));
        let committed = async {
            let outcome = self.write(data).await?;
            if let Ok(applied) = &outcome {
                shared.catalogue.wait_for(applied.revision).await;
            }
            Some(outcome)
        };
        let outcome = tokio::select! {
            outcome = tokio::time::timeout(COMMIT_TIMEOUT, committed) => outcome.ok().flatten(),
            () = shared.stop.cancelled() => None,
        };
        if outcome.is_none() {
            tracing::debug!(term = self.term.0, "failed to commit a command of the metadata leader");
        }
        outcome
    }

    async fn write(&self, data: Data) -> Option<Result<Applied, AmqpError>> {
        let (sender, receiver) = oneshot::channel();
        let reply = Reply::new(move |result: ClientWriteResult<Types>| {
            // The caller may have timed out.
            let _gone = sender.send(result);
        });
        self.group.commit_waiters.register_all();
        self.group.raft.write(data).with_leader(LeaderTerm::new(self.term.0)).responder(reply).await.ok()?;
        match receiver.await.ok()?.ok()?.data {
            Response::Outcome(outcome) => Some(outcome),
            Response::Outcomes(_) | Response::Done => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::scripted::ScriptedCluster;

    #[tokio::test]
    async fn a_decision_from_an_earlier_term_is_not_appended() {
        let stage = ScriptedCluster::leading().await;
        let (term, last) = (stage.group.vote().leader_id.term, stage.group.log.last_index());
        let leader = |term| MetadataLeader { group: Arc::clone(&stage.group), term: Term(term) };
        let command = || Data::command(Command::CreateVhost { name: "v".to_owned() }.encode());
        assert!(leader(term - 1).write(command()).await.is_none());
        assert_eq!(stage.group.log.last_index(), last);
        assert!(leader(term).write(command()).await.is_some());
    }
}
