//! Browses, deletes and moves a queue's messages through the node that serves it, and explains routing.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use warren_api::calls::{CountMessages, Counted, Move, PurgeSelection, RemoveMessage, Selection};
use warren_catalogue::{Access, Destination, Resource};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::history::Operation;
use warren_types::{FieldTable, QueueId, QueueSpec};

use super::Operator;
use super::admin::{AdminError, BindingInfo, Browse, Browsed, MoveTo, Moved, Removal, RouteInfo};
use super::calls::{call, call_leader};
use super::clients::check_not_locked;
use crate::access::{Principal, resource_check};
use crate::audit::Actor;
use crate::client::requests::stream;
use crate::cluster::requests::LEADER_TIMEOUT;
use crate::messages::history::Purge;
use crate::messages::transfer::limit_error;
use crate::queues::internal::check_not_internal;

/// The caller must have checked the user's read permission on the queue. Positions restart in a queue that is declared
/// again, so a method with an `id` fails with [`AdminError::NotFound`] if the queue has another one.
impl Operator {
    /// Reads a queue's messages without changing them. The method sets [`Browse::queue`] itself.
    pub fn look<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        look: Browse,
    ) -> BoxFuture<'a, Result<Browsed, AdminError>> {
        Box::pin(async move {
            let spec = self.find_readable(vhost, queue)?;
            match self
                .broker
                .ask_server(&spec, OperatorRequest::Browse(Browse { queue: spec.id, ..look }))
                .await?
            {
                Reply::Browsed(looked) => Ok(looked),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Deletes one ready message.
    pub fn remove_message<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        id: Option<QueueId>,
        number: u64,
    ) -> BoxFuture<'a, Result<Removal, AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, queue)?;
            check_id(&spec, id)?;
            check_not_locked(&spec)?;
            check_not_internal(vhost, queue)?;
            self.broker.check_admitting()?;
            stream::refuse("deleting a message", &spec)?;
            let request = RemoveMessage { queue: spec.id, number, user: Actor::current_user() };
            call_leader(&self.broker, spec.host, &request).await
        })
    }

    /// Moves messages. The user needs write permission on the destination. The method sets the request's `queue` and `user`.
    pub fn move_messages<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        id: Option<QueueId>,
        request: Move,
    ) -> BoxFuture<'a, Result<Moved, AdminError>> {
        Box::pin(async move {
            let spec = self.check_move(user, vhost, queue, &request).await?;
            check_id(&spec, id)?;
            let moving = Move { queue: spec.id, user: Actor::current_user(), ..request };
            let moved = call_leader(&self.broker, spec.host, &moving).await?;
            limit_error(&moved).map_or(Ok(moved), |reason| Err(AdminError::Unavailable(reason)))
        })
    }

    /// Checks everything that [`Self::move_messages`] requires, and returns the source.
    pub fn check_move<'a>(
        &'a self,
        user: Option<&'a Principal>,
        vhost: &'a str,
        queue: &'a str,
        request: &'a Move,
    ) -> BoxFuture<'a, Result<Arc<QueueSpec>, AdminError>> {
        Box::pin(async move {
            let spec = self.find_accessible(vhost, queue)?;
            if !request.copy {
                stream::refuse("moving messages", &spec)?;
            }
            self.check_destination(user, vhost, &request.to).await?;
            Ok(spec)
        })
    }

    /// Checks that messages can be removed from a queue, and returns it.
    pub fn check_removal(
        &self,
        vhost: &str,
        queue: &str,
        action: &str,
    ) -> Result<Arc<QueueSpec>, AdminError> {
        let spec = self.find_accessible(vhost, queue)?;
        stream::refuse(action, &spec)?;
        Ok(spec)
    }

    /// Counts a part of a selection. Returns `None` if the queue's leader runs release 0.4.0, which cannot.
    pub fn count_messages<'a>(
        &'a self,
        spec: &'a QueueSpec,
        request: &'a CountMessages,
    ) -> BoxFuture<'a, Result<Option<Counted>, AdminError>> {
        let attempt = move |node| async move {
            match call(&self.broker, node, request, LEADER_TIMEOUT).await {
                Err(error) if error.is_not_understood() => Ok(Some(None)),
                response => response.map(|counted| counted.map(Some)),
            }
        };
        Box::pin(self.broker.on_leader(spec.host, || false, attempt))
    }

    /// Purges a part of a plan's selection. Returns the result, and the message number to continue from.
    pub fn purge_selection<'a>(
        &'a self,
        vhost: &'a str,
        queue: &'a str,
        selection: Selection,
    ) -> BoxFuture<'a, Result<(Purge, Option<u64>), AdminError>> {
        Box::pin(async move {
            let spec = self.check_removal(vhost, queue, "queue.purge")?;
            check_id(&spec, Some(selection.queue))?;
            // All requests of a plan have its time, so they get the same ID. The factor moves the time into the high bits.
            let id =
                Operation::id_from(selection.until.unwrap_or_default().0.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let operation = self.broker.catalogue().read().history_limits(spec.id).map(|_| id);
            let mut purge = Purge { messages: 0, operation };
            let request = PurgeSelection { selection, user: self.purger(&spec, &mut purge) };
            let done = call_leader(&self.broker, spec.host, &request).await?;
            crate::audit::log_purge(self.broker.timeline(), &spec, done.purged);
            Ok((Purge { messages: done.purged, operation }, done.next))
        })
    }

    /// Returns how many more messages a queue's `max-length` allows, or `None` if it has none or the length is unknown.
    pub fn free_capacity<'a>(&'a self, vhost: &'a str, queue: &'a str) -> BoxFuture<'a, Option<u64>> {
        Box::pin(async move {
            let spec = self.find(vhost, queue).ok()?;
            let max_length = self.broker.catalogue().read().queue_settings(&spec).max_length?;
            Some(max_length.saturating_sub(self.queue(vhost, queue).await?.ready?))
        })
    }

    /// Explains how a message with this key and these headers would be routed.
    pub fn route(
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
    /// Finds a queue whose messages can be read, which a held or fenced cluster also allows.
    pub(super) fn find_readable(&self, vhost: &str, queue: &str) -> Result<Arc<QueueSpec>, AdminError> {
        let spec = self.find(vhost, queue)?;
        check_not_locked(&spec)?;
        check_not_internal(vhost, queue)?;
        if !self.broker.is_read_only() {
            self.broker.check_admitting()?;
        }
        Ok(spec)
    }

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
