//! Commits the decisions that the metadata leader makes on its own, such as moving a failed node's queues.
//!
//! A decision rests on this leader's view of its peers, which is wrong if the leader itself is partitioned. It is
//! therefore appended to the log only in the term in which it was made, and is never forwarded or retried. The next
//! leader decides again from its own view. Within a term, the command's preconditions cover what may change between the
//! decision and its place in the log. Requests from clients use `client`, which does retry.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;
use warren_proto::catalogue::{Applied, Command, Precondition};
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_types::{AmqpError, GroupId, Term};

use crate::context::Shared;
use crate::group::Group;
use crate::metadata::client;
use crate::types::{Data, LeaderTerm, Reply, Response, Types};

/// Timeout for a command. The command may still commit afterwards, but only at the log index that it already has.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's leadership of the metadata group in one term. Obtain it before reading the state that a decision
/// depends on.
pub struct MetadataLeader {
    shared: Arc<Shared>,
    pub(crate) group: Arc<Group>,
    pub(crate) term: Term,
}

impl MetadataLeader {
    /// Returns `None` unless this node leads, is in contact with a majority, and has applied every command of the
    /// earlier leaders.
    pub(crate) fn current(shared: &Arc<Shared>) -> Option<Self> {
        let group = shared.groups.get(GroupId::METADATA)?;
        let term = Term(group.vote().leader_id.term);
        let leads = group.leads_with_applied_log()
            && (!group.has_lost_quorum() || is_bug_injected(InjectedBug::DecideWhileIsolated));
        leads.then(|| Self { shared: Arc::clone(shared), group, term })
    }

    /// The term. Observations from another one must be discarded.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Proposes a command, and waits until this node's catalogue shows the result. Returns false if the command was
    /// refused, the term or the lease has ended, or the outcome is unknown.
    pub async fn propose(&self, preconditions: Vec<Precondition>, command: Command) -> bool {
        if is_bug_injected(InjectedBug::DecideWhileIsolated) {
            return client::propose(&self.shared, &command, COMMIT_TIMEOUT).await.is_ok();
        }
        let catalogue = &self.shared.catalogue;
        let command = catalogue.read().conditional(preconditions, command);
        let committed = async {
            let data = Data::command(catalogue.encode(&command.map_err(|error| error.text)?));
            let outcome = write(&self.group, self.term, data).await.ok_or("the term has ended")?;
            catalogue.wait_for(outcome.map_err(|error| error.text)?.revision).await;
            Ok::<(), String>(())
        };
        let outcome = tokio::select! {
            outcome = tokio::time::timeout(COMMIT_TIMEOUT, committed) => {
                outcome.unwrap_or_else(|timeout| Err(timeout.to_string()))
            }
            () = self.shared.stop.cancelled() => return false,
        };
        if let Err(error) = &outcome {
            tracing::debug!(term = self.term.0, error, "failed to commit a command of the metadata leader");
        }
        outcome.is_ok()
    }
}

async fn write(group: &Group, term: Term, data: Data) -> Option<Result<Applied, AmqpError>> {
    let (sender, receiver) = oneshot::channel();
    let reply = Reply::new(move |result: ClientWriteResult<Types>| {
        // The caller may have timed out.
        let _gone = sender.send(result);
    });
    group.commit_waiters.register_all();
    group.raft.write(data).with_leader(LeaderTerm::new(term.0)).responder(reply).await.ok()?;
    match receiver.await.ok()?.ok()?.data {
        Response::Outcome(outcome) => Some(outcome),
        Response::Outcomes(_) | Response::Done => None,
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
        let command = || Data::command(Command::CreateVhost { name: "v".to_owned() }.encode());
        assert!(write(&stage.group, Term(term - 1), command()).await.is_none());
        assert_eq!(stage.group.log.last_index(), last);
        assert!(write(&stage.group, Term(term), command()).await.is_some());
    }
}
