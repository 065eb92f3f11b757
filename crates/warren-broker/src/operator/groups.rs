//! Pauses queues, and acts on message groups and scheduled messages, through the node that serves the queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_api::calls::{ActOnScheduled, ControlQueue, ListGroups, Refusal, Removal};
use warren_catalogue::{Catalogue, is_stream};
use warren_types::groups::{GroupBy, GroupList, GroupQuery, GroupState, QueueControl, ScheduledAction};
use warren_types::{AmqpError, QueueId, QueueSpec, ReplyCode, history};

use super::Operator;
use super::admin::AdminError;
use super::calls::{Call, call_leader};
use super::clients::check_not_locked;
use super::messages::check_id;
use crate::audit::Actor;
use crate::context::saved_purges::PurgeScope;
use crate::messages::history::Purge;
use crate::queues::internal::check_not_internal;

/// How long a request is retried while the queue's leader is not ready for it, and the delay between attempts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The caller must have checked the user's permissions on the queue. A command has been committed when its method
/// returns successfully.
impl Operator {
    /// Lists a queue's message groups, and returns where their keys come from.
    pub fn groups<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        query: GroupQuery,
    ) -> BoxFuture<'a, Result<(GroupBy, GroupList), AdminError>> {
        Box::pin(async move {
            let spec = self.find_controllable(vhost, queue)?;
            let by = self.require_groups(&spec).await?;
            let list = self.list_groups(&spec, query).await?;
            Ok((list.group_by.parse().unwrap_or(by), list))
        })
    }

    /// Returns the settings that are in effect for a queue.
    pub fn effective_settings(&self, vhost: &str, queue: &str) -> Option<warren_types::QueueSettings> {
        let catalogue = self.broker.catalogue().read();
        Some(catalogue.queue_settings(catalogue.queue(vhost, queue)?))
    }

    /// Executes a command once. A purge may need several commands, so use [`Self::purge_group`] for that.
    pub fn control_queue<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        control: QueueControl,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find_controllable(vhost, queue)?;
            if !matches!(control, QueueControl::Pause | QueueControl::Resume) {
                self.require_groups(&spec).await?;
            }
            self.control(&spec, control, Actor::for_history(Actor::current_user().into())).await.map(drop)
        })
    }

    /// Removes a group's waiting messages. Adds their number to `purge`, even if it fails halfway.
    pub fn purge_group<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        key: Bytes,
        purge: &'a mut Purge,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find_controllable(vhost, queue)?;
            self.require_groups(&spec).await?;
            // The number of messages left to purge. Without it, fast publishers could keep the purge running forever.
            let mut left = None;
            let mut progress_at = Instant::now();
            loop {
                let user = self.purger(&spec, purge);
                let (count, has_more) =
                    self.control(&spec, QueueControl::PurgeGroup(key.clone()), user).await?;
                purge.messages += count;
                left = left.map(|left: u64| left.saturating_sub(count));
                if !has_more || left == Some(0) {
                    return Ok(());
                }
                if left.is_none() {
                    left = self.count_waiting(&spec, key.clone()).await?;
                }
                if count > 0 {
                    progress_at = Instant::now();
                } else if progress_at.elapsed() < RETRY_TIMEOUT {
                    tokio::time::sleep(RETRY_DELAY).await;
                } else {
                    return Err(refusal_error(&spec, Refusal::Loading));
                }
            }
        })
    }

    /// Removes a queue's scheduled messages, as a part of `purge`.
    pub fn purge_scheduled<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        purge: &'a mut Purge,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find_accessible(vhost, queue)?;
            if is_stream(&spec.arguments) {
                return Err(refused(format!("{} is a stream; streams cannot be purged", describe(&spec))));
            }
            let user = self.purger(&spec, purge);
            let control = self.control(&spec, QueueControl::PurgeScheduled, user);
            purge.messages += self.broker.purge_with_saved(&spec, PurgeScope::Scheduled, control).await?.0;
            Ok(())
        })
    }

    /// Deletes a delayed message or makes it ready. Fails with [`AdminError::NotFound`] if the message is no
    /// longer delayed, or if `id` is not the queue's.
    pub fn act_on_scheduled<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        id: Option<QueueId>,
        number: u64,
        action: ScheduledAction,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let spec = self.find_accessible(vhost, queue)?;
            check_id(&spec, id)?;
            let request = ActOnScheduled { queue: spec.id, number, action, user: Actor::current_user() };
            match self.ask_leader(&spec, request).await? {
                Removal::Done => Ok(()),
                Removal::Held | Removal::Gone => Err(AdminError::NotFound),
            }
        })
    }
}

impl Operator {
    /// Finds a queue that is neither exclusive nor internal.
    pub(super) fn find_accessible(&self, vhost: &str, queue: &str) -> Result<Arc<QueueSpec>, AdminError> {
        let spec = self.find(vhost, queue)?;
        check_not_locked(&spec)?;
        check_not_internal(vhost, queue)?;
        self.broker.check_admitting()?;
        Ok(spec)
    }

    /// Finds a queue that can be paused and can have groups.
    fn find_controllable(&self, vhost: &str, queue: &str) -> Result<Arc<QueueSpec>, AdminError> {
        let spec = self.find_accessible(vhost, queue)?;
        if is_stream(&spec.arguments) {
            return Err(refusal_error(&spec, Refusal::Stream));
        }
        Ok(spec)
    }

    async fn require_groups(&self, spec: &QueueSpec) -> Result<GroupBy, AdminError> {
        let configured = group_by(&self.broker.catalogue().read(), spec);
        if let Some(by) = configured {
            return Ok(by);
        }
        // A queue with a held group keeps its groups after their policy is gone.
        let query = GroupQuery { state: Some(GroupState::Held), ..GroupQuery::default() };
        let request = ListGroups { queue: spec.id, query };
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let reply = call_leader(&self.broker, spec.host, &request).await?;
            match held_group_by(reply) {
                Ok(Some(by)) => return Ok(by),
                Ok(None) => break,
                Err(refusal) if Instant::now() >= deadline => return Err(refusal_error(spec, refusal)),
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
        let conflict = self.broker.catalogue().read().policy_conflict(spec);
        Err(match conflict {
            Some(conflict) => refused(format!("{} has no message groups. {conflict}", describe(spec))),
            None => refusal_error(spec, Refusal::NotGrouped),
        })
    }

    async fn list_groups(&self, spec: &QueueSpec, query: GroupQuery) -> Result<GroupList, AdminError> {
        self.ask_leader(spec, ListGroups { queue: spec.id, query }).await
    }

    /// Returns the number of a group's messages that a purge would remove, or `None` while the leader is still
    /// assigning messages to groups.
    async fn count_waiting(&self, spec: &QueueSpec, key: Bytes) -> Result<Option<u64>, AdminError> {
        let query = GroupQuery { count: 1, key: Some(key), ..GroupQuery::default() };
        let list = self.list_groups(spec, query).await?;
        Ok((list.ungrouped == 0).then(|| list.groups.iter().map(|group| group.ready + group.delayed).sum()))
    }

    /// Returns the actor of a purge's next command.
    pub(super) fn purger(&self, spec: &QueueSpec, purge: &mut Purge) -> history::Actor {
        purge.actor(&self.broker.catalogue().read(), spec, Actor::current_user().into())
    }

    /// Executes a command. Returns the number of purged messages, and whether the purge is incomplete.
    async fn control(
        &self,
        spec: &QueueSpec,
        control: QueueControl,
        user: history::Actor,
    ) -> Result<(u64, bool), AdminError> {
        let done = self.ask_leader(spec, ControlQueue { queue: spec.id, control, user }).await?;
        Ok((done.purged, done.has_more))
    }

    /// Sends a request that this node's catalogue allows. The leader may still refuse it for a moment, because it
    /// is loading the queue or has not applied a catalogue change yet, so a refusal is retried.
    async fn ask_leader<T, C: Call<Response = Result<T, Refusal>>>(
        &self,
        spec: &QueueSpec,
        request: C,
    ) -> Result<T, AdminError> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let refusal = match call_leader(&self.broker, spec.host, &request).await? {
                Ok(response) => return Ok(response),
                Err(refusal) => refusal,
            };
            if matches!(refusal, Refusal::NoQueue | Refusal::Stream) || Instant::now() >= deadline {
                return Err(refusal_error(spec, refusal));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns where a queue's group keys come from, if it has message groups.
pub(super) fn group_by(catalogue: &Catalogue, spec: &QueueSpec) -> Option<GroupBy> {
    catalogue.queue_settings(spec).grouping.map(|grouping| grouping.by)
}

/// Returns the grouping that a listing of held groups shows, or a refusal that the caller should retry.
fn held_group_by(reply: Result<GroupList, Refusal>) -> Result<Option<GroupBy>, Refusal> {
    match reply {
        Ok(list) if list.matching > 0 => Ok(list.group_by.parse().ok()),
        Err(Refusal::Loading) => Err(Refusal::Loading),
        _ => Ok(None),
    }
}

fn refusal_error(spec: &QueueSpec, refusal: Refusal) -> AdminError {
    let queue = describe(spec);
    match refusal {
        Refusal::NoQueue => AdminError::NotFound,
        Refusal::Stream => {
            refused(format!("{queue} is a stream; streams cannot be paused and have no message groups"))
        }
        Refusal::NotGrouped => refused(format!(
            "{queue} has no message groups; set the argument x-group-by or the policy key group-by"
        )),
        Refusal::Unsupported => refused(format!("{queue} does not support this operation")),
        Refusal::Loading => {
            AdminError::Unavailable(format!("the leader is still loading {queue}; try again later"))
        }
    }
}

fn refused(reason: String) -> AdminError {
    AmqpError::new(ReplyCode::PreconditionFailed, reason).into()
}

fn describe(spec: &QueueSpec) -> String {
    format!("queue '{}' in vhost '{}'", spec.name, spec.vhost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_loading_may_have_a_held_group() {
        let list = |matching| {
            Ok(GroupList { group_by: "header:tenant".to_owned(), matching, ..GroupList::default() })
        };
        assert_eq!(held_group_by(list(1)), Ok(Some(GroupBy::Header("tenant".into()))));
        assert_eq!(held_group_by(list(0)), Ok(None));
        assert_eq!(held_group_by(Err(Refusal::NotGrouped)), Ok(None));
        assert_eq!(held_group_by(Err(Refusal::Loading)), Err(Refusal::Loading));
    }
}
