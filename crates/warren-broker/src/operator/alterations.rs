//! Changes the arguments or the type of an existing queue. The rules are in the catalogue, and the queue's leader
//! applies the new settings like those of a policy.

use futures_util::future::BoxFuture;
use warren_catalogue::{Backlog, check_backlog, depends_on_backlog};
use warren_proto::catalogue::Command;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{FieldTable, QueueSpec};

use super::Operator;
use super::admin::{AdminError, AlterQueue, Alteration, OldDeclaration};

/// An alteration has two steps, so that the caller can check the user's permissions for the new arguments in between.
impl Operator {
    /// Validates an alteration against the current queue and its backlog, and returns its command. It changes nothing.
    pub fn plan_alteration<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        alteration: &'a Alteration,
    ) -> BoxFuture<'a, Result<AlterQueue, AdminError>> {
        Box::pin(async move {
            self.broker.check_admitting()?;
            self.broker.linearize().await?;
            let (spec, now) = (self.find(vhost, queue)?, self.broker.majority_time());
            let scope = self.broker.default_deduplication_scope();
            let command = self.broker.catalogue().read().plan_alteration(&spec, alteration, scope, now)?;
            if depends_on_backlog(&command) {
                check_backlog(&spec, &command, self.backlog_of(&spec).await?)?;
            }
            Ok(command)
        })
    }

    /// Commits a planned alteration, and waits until every node uses it. It is refused if another alteration has
    /// changed the queue since it was planned.
    pub async fn alter_queue(&self, command: AlterQueue) -> Result<(), AdminError> {
        self.change(Command::AlterQueue(command)).await?;
        self.broker.wait_for_catalogue_sync().await;
        Ok(())
    }

    /// Adds the old declarations of an exported or deleted queue to the queue that has replaced it.
    pub async fn restore_old_declarations(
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
