//! Restores a deleted queue: declares it unless an application has, binds it, and replays the messages that it had.
//! Every step is idempotent, so a request that has failed or has not finished the replay is simply repeated.

use std::sync::Arc;

use warren_catalogue::{Access, Resource};
use warren_proto::catalogue::{BindingRecord, Command};
use warren_types::history::{Reasons, RemovalReason};
use warren_types::{AMQPValue, QueueSpec, ReplyCode, UnixMillis};

use super::Operator;
use super::admin::{
    AdminError, BindingInfo, DeletedQueue, HistoryFilter, ReplayCursor, ReplayProgress, ReplayRequest,
    Undeleted,
};
use super::history::Growth;
use crate::access::Principal;

impl Operator {
    /// The caller must have authorized the user.
    pub(super) async fn undelete(
        &self,
        deleted: &DeletedQueue,
        from: Option<ReplayCursor>,
    ) -> Result<Undeleted, AdminError> {
        let QueueSpec { id, vhost, name, durable, auto_delete, arguments, .. } = &*deleted.spec;
        self.broker.check_admitting()?;
        self.broker.linearize().await?;
        let created = self.find(vhost, name).is_err()
            && self.declare_queue(vhost, name, *durable, *auto_delete, (**arguments).clone()).await?;
        let queue = self.find(vhost, name)?;
        self.check_replayable(&queue, Growth::Lasting)?;
        if created || queue.arguments == *arguments {
            let old = self.broker.catalogue().read().old_declarations(*id).to_vec();
            self.restore_old_declarations(vhost, name, old).await?;
        }
        let existing: Vec<BindingRecord> =
            self.broker.catalogue().read().bindings_of_queue(queue.id).collect();
        let (mut bindings, mut lost_bindings) = (0, Vec::new());
        for binding in deleted.bindings.iter().filter(|binding| !existing.contains(binding)) {
            // A plain command, because an exchange's recent history has reached the old queue already.
            match self.broker.change(Command::Bind(binding.clone())).await {
                Ok(applied) => bindings += u64::from(applied.created),
                Err(error) if matches!(error.code, ReplyCode::NotFound | ReplyCode::PreconditionFailed) => {
                    let BindingRecord { vhost, source, routing_key, arguments, .. } = binding.clone();
                    let destination = name.to_string();
                    lost_bindings.push(BindingInfo {
                        vhost,
                        source,
                        destination,
                        to_queue: true,
                        routing_key,
                        arguments,
                    });
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.broker.wait_for_catalogue_sync().await;
        // The leader archives the messages a little after the deletion.
        let (reasons, until) = (Reasons::only(RemovalReason::QueueDeleted), Some(UnixMillis(u64::MAX)));
        let operation = Some(id.0);
        let filter = HistoryFilter { reasons, until, operation, ..HistoryFilter::default() };
        let request = ReplayRequest { filter, to: None, from, dry_run: false };
        let messages = self.replay_to(&queue, vec![Arc::clone(&deleted.spec)], request, None).await?;
        // Every missing entry belongs to this deletion.
        let messages = ReplayProgress { lost: messages.missing, ..messages };
        Ok(Undeleted { deleted: *id, created, bindings, lost_bindings, messages })
    }

    /// Checks everything that a client would need in order to do the same.
    pub(super) async fn authorize_undelete(
        &self,
        user: Option<&Principal>,
        deleted: &DeletedQueue,
    ) -> Result<(), AdminError> {
        let QueueSpec { vhost, name, arguments, .. } = &*deleted.spec;
        self.require(user, vhost, Access::Configure, Resource::Queue(name)).await?;
        self.require(user, vhost, Access::Write, Resource::Exchange("")).await?;
        if let Some(AMQPValue::LongString(exchange)) = arguments.inner().get("x-dead-letter-exchange") {
            self.require(user, vhost, Access::Write, Resource::Exchange(&exchange.to_string())).await?;
        }
        for binding in &deleted.bindings {
            self.require(user, vhost, Access::Write, Resource::Queue(name)).await?;
            self.require(user, vhost, Access::Read, Resource::Exchange(&binding.source)).await?;
            if let Some(user) = user {
                self.authorize_topic(user, vhost, Access::Read, &binding.source, &binding.routing_key)
                    .await?;
            }
        }
        Ok(())
    }
}
