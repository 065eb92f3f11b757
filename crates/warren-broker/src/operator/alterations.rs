//! Implements [`Alterations`]. The rules are in the catalogue, and the queue's leader applies the new settings like
//! those of a policy.

use async_trait::async_trait;
use warren_catalogue::{Backlog, check_backlog, depends_on_backlog};
use warren_proto::catalogue::Command;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{FieldTable, QueueSpec};

use super::Operator;
use super::admin::{AdminError, AlterQueue, Alteration, Alterations, OldDeclaration};

#[async_trait]
impl Alterations for Operator {
    async fn plan_alteration(
        &self,
        vhost: &str,
        queue: &str,
        alteration: &Alteration,
    ) -> Result<AlterQueue, AdminError> {
        self.broker.check_admitting()?;
        self.broker.linearize().await?;
        let (spec, now) = (self.find(vhost, queue)?, self.broker.majority_time());
        let scope = self.broker.default_deduplication_scope();
        let command = self.broker.catalogue().read().plan_alteration(&spec, alteration, scope, now)?;
        if depends_on_backlog(&command) {
            check_backlog(&spec, &command, self.backlog_of(&spec).await?)?;
        }
        Ok(command)
    }

    async fn alter_queue(&self, command: AlterQueue) -> Result<(), AdminError> {
        self.change(Command::AlterQueue(command)).await?;
        self.broker.wait_for_catalogue_sync().await;
        Ok(())
    }

    async fn restore_old_declarations(
        &self,
        vhost: &str,
        queue: &str,
        old: Vec<OldDeclaration>,
    ) -> Result<(), AdminError> {
        if old.is_empty() {
            return Ok(());
        }
        let spec = self.find(vhost, queue)?;
        let from = FieldTable::clone(&spec.arguments);
        let command = AlterQueue { queue: spec.id, to: from.clone(), from, old, finish: false };
        self.change(Command::AlterQueue(command)).await.map(drop)
    }
}

impl Operator {
    async fn backlog_of(&self, spec: &QueueSpec) -> Result<Backlog, AdminError> {
        match self
            .ask(spec.host, SessionRequest::Info { queue: spec.id, uses: false, after_deaths: false })
            .await
        {
            Some(SessionResponse::Info(counts)) => Ok(Backlog {
                messages: counts.ready + counts.unacked + counts.delayed,
                priorities: counts.detail.priorities,
            }),
            Some(SessionResponse::NoQueue) => Err(AdminError::NotFound),
            Some(_) | None => {
                Err(AdminError::Unavailable("timed out waiting for the queue's leader".to_owned()))
            }
        }
    }
}
