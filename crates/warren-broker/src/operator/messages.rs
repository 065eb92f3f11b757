//! Implements [`Messages`] by querying the node that serves the queue.

use async_trait::async_trait;
use warren_api::calls::{Move, RemoveMessage};
use warren_catalogue::{Access, Destination, Resource};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::{FieldTable, QueueId, QueueSpec};

use super::Operator;
use super::admin::{
    AdminError, BindingInfo, Browse, Browsed, Messages, MoveRequest, MoveTo, Moved, Removal, RouteInfo,
};
use super::calls::call_leader;
use super::clients::check_not_locked;
use crate::access::{Principal, resource_check};
use crate::audit::Actor;
use crate::client::requests::stream;
use crate::queues::internal::check_not_internal;

#[async_trait]
impl Messages for Operator {
    async fn look(&self, vhost: &str, queue: &str, look: Browse) -> Result<Browsed, AdminError> {
        let spec = self.find(vhost, queue)?;
        check_not_locked(&spec)?;
        check_not_internal(vhost, queue)?;
        if !self.broker.is_read_only() {
            self.broker.check_admitting()?;
        }
        match self
            .broker
            .ask_server(&spec, OperatorRequest::Browse(Browse { queue: spec.id, ..look }))
            .await?
        {
            Reply::Browsed(looked) => Ok(looked),
            other => Err(unexpected(&other)),
        }
    }

    async fn remove_message(
        &self,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        number: u64,
    ) -> Result<Removal, AdminError> {
        let spec = self.find(vhost, queue)?;
        check_id(&spec, id)?;
        check_not_locked(&spec)?;
        check_not_internal(vhost, queue)?;
        self.broker.check_admitting()?;
        stream::refuse("deleting a message", &spec)?;
        let request = RemoveMessage { queue: spec.id, number, user: Actor::current_user() };
        call_leader(&self.broker, spec.host, &request).await
    }

    async fn move_messages(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        request: MoveRequest,
    ) -> Result<Moved, AdminError> {
        let spec = self.find(vhost, queue)?;
        check_id(&spec, id)?;
        check_not_locked(&spec)?;
        check_not_internal(vhost, queue)?;
        self.broker.check_admitting()?;
        if !request.copy {
            stream::refuse("moving messages", &spec)?;
        }
        self.check_destination(user, vhost, &request.to).await?;
        let MoveRequest { numbers, from, until, search, ignore_case, copy, include_delayed, to } = request;
        let moving = Move {
            queue: spec.id,
            numbers,
            from,
            until,
            search: search.into(),
            ignore_case,
            copy,
            include_delayed,
            to,
            user: Actor::current_user(),
        };
        match call_leader(&self.broker, spec.host, &moving).await? {
            // A request that has made progress reports it. The caller's next request then gets this error.
            Moved { moved: 0, reached_max_bytes: Some(max), .. } => Err(AdminError::Unavailable(format!(
                "the next message would exceed vhost limit max-bytes ({max})"
            ))),
            moved => Ok(moved),
        }
    }

    fn route(
        &self,
        vhost: &str,
        exchange: &str,
        routing_key: &str,
        headers: &FieldTable,
    ) -> Result<RouteInfo, AdminError> {
        let explained = self.broker.catalogue().read().explain(vhost, exchange, routing_key, headers)?;
        let shown = |binding: warren_catalogue::BindingRecord| {
            let (destination, to_queue) = match binding.destination {
                Destination::Queue(name) => (name, true),
                Destination::Exchange(name) => (name, false),
            };
            BindingInfo {
                vhost: binding.vhost,
                source: binding.source,
                destination,
                to_queue,
                routing_key: binding.routing_key,
                arguments: binding.arguments,
            }
        };
        let path = explained.path.into_iter().map(shown).collect();
        Ok(RouteInfo { queues: explained.queues, path })
    }
}

impl Operator {
    /// Checks that the user may publish to the destination of a move. A local operator, for whom `user` is
    /// `None`, needs no permission.
    async fn check_destination(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        to: &MoveTo,
    ) -> Result<(), AdminError> {
        let (exchange, key) = match to {
            MoveTo::Exchange { name, routing_key } => (name.as_str(), routing_key.as_str()),
            MoveTo::Origin => ("", ""),
        };
        if let Some(user) = user {
            self.broker
                .authenticator
                .authorize(user, &resource_check(vhost, Access::Write, Resource::Exchange(exchange)))
                .await?;
        }
        self.broker.catalogue().read().check_publishable(vhost, exchange)?;
        if let Some(user) = user {
            self.authorize_topic(user, vhost, Access::Write, exchange, key).await?;
        }
        Ok(())
    }
}

/// Refuses a queue that was declared again after the caller listed its messages.
pub(super) fn check_id(spec: &QueueSpec, expected: Option<QueueId>) -> Result<(), AdminError> {
    if expected.is_none_or(|id| id == spec.id) { Ok(()) } else { Err(AdminError::NotFound) }
}

pub(super) fn unexpected(reply: &Reply) -> AdminError {
    AdminError::Unavailable(format!("unexpected response from the queue's node: {reply:?}"))
}
