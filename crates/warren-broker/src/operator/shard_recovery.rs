//! Plans and starts the recovery of a shard that has lost its majority. `warren-raft` carries it out.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use warren_catalogue::role_refusal;
use warren_proto::catalogue::Command;
use warren_raft::{RecoveryPlan, RecoveryRefusal};
use warren_types::{AmqpError, Feature, QueueHost, QueueSpec, ReplyCode, ShardId};

use super::Operator;
use super::admin::AdminError;

/// How long a plan waits for the metadata group. The refusal must arrive before a command's own timeout of 10 s.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(4);
const RUNBOOK: &str = "docs/recovery/runbook.md";

fn refused(text: String) -> AdminError {
    AdminError::Refused(AmqpError::new(ReplyCode::PreconditionFailed, text))
}

type PlanWithQueues = (RecoveryPlan, Vec<Arc<QueueSpec>>);

impl Operator {
    /// Returns the copy from which a shard would restart, and the shard's queues. Changes nothing.
    ///
    /// # Errors
    /// Returns [`AdminError::NotFound`] for an unknown shard, and otherwise the reason why it cannot be recovered.
    pub fn plan_shard_recovery(&self, shard: ShardId) -> BoxFuture<'_, Result<PlanWithQueues, AdminError>> {
        Box::pin(async move {
            if self.broker.raft().linearize(MAJORITY_TIMEOUT).await.is_err() {
                return Err(AdminError::Unavailable(format!(
                    "shard {shard} cannot be recovered while the metadata group has no majority; start the missing \
                     nodes, or follow \"A lost majority\" in {RUNBOOK}"
                )));
            }
            self.check_may_recover(shard)?;
            let plan = self.broker.raft().plan_recovery(shard).await;
            let plan = plan.map_err(|refusal| self.explain(shard, refusal))?;
            let catalogue = self.broker.catalogue().read();
            Ok((plan, catalogue.queues_of_host(QueueHost::Shard(shard)).cloned().collect()))
        })
    }

    /// Starts a planned recovery. The shard has a leader soon afterwards.
    ///
    /// # Errors
    /// Fails if another recovery has started since the plan, or if the metadata group does not respond.
    pub fn recover_shard(&self, plan: &RecoveryPlan) -> BoxFuture<'_, Result<bool, AdminError>> {
        self.change(Command::SetShardRecovery(plan.recovery))
    }

    fn check_may_recover(&self, shard: ShardId) -> Result<(), AdminError> {
        let catalogue = self.broker.catalogue().read();
        catalogue.shard(shard).ok_or(AdminError::NotFound)?;
        if let Some(reason) = role_refusal(catalogue.role()) {
            return Err(refused(format!(
                "shard {shard} cannot be recovered, because {reason}; see {RUNBOOK}"
            )));
        }
        catalogue.require(Feature::ShardRecovery).map_err(|awaiting| {
            refused(format!(
                "shard {shard} cannot be recovered until {awaiting}; if that is impossible, follow \"A lost \
                 majority\" in {RUNBOOK}"
            ))
        })
    }

    fn explain(&self, shard: ShardId, refusal: RecoveryRefusal) -> AdminError {
        let name = |node| self.broker.peers().name_of(node);
        match refusal {
            RecoveryRefusal::UnknownShard => AdminError::NotFound,
            RecoveryRefusal::HasMajority => {
                refused(format!("shard {shard} has a majority of its replicas, so it needs no recovery"))
            }
            RecoveryRefusal::HasLeader(node) => refused(format!(
                "shard {shard} has a majority, led by {}, so it needs no recovery",
                name(node)
            )),
            RecoveryRefusal::NoCopy => refused(format!(
                "no running node has a usable copy of shard {shard}; start a node that has one, or follow \"A lost \
                 majority\" in {RUNBOOK}"
            )),
            RecoveryRefusal::NoResponse(node) => AdminError::Unavailable(format!(
                "{} has not reported its copy of shard {shard}; try again",
                name(node)
            )),
            RecoveryRefusal::TooManyRecoveries => {
                refused(format!("shard {shard} has reached the maximum number of recoveries"))
            }
        }
    }
}
