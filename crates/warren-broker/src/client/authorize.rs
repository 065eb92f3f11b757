//! All permission checks for a connection. Every request passes [`Caller::authorize`] before it has any
//! effect. Every publish passes [`authorize_exchange`] and [`authorize_topic`] before the router caches its
//! route, and that cache is cleared whenever the catalogue changes.
//!
//! Stream protocol clients use streams by name, without an exchange, and pass [`authorize_stream`] instead.
//!
//! Names are also validated here wherever RabbitMQ reports an invalid name before a missing permission.

use std::sync::Arc;

use warren_catalogue::{
    Access, Catalogue, ExchangeKind, Resource, check_exchange_deletable, check_not_default_exchange,
    check_queue_name, is_stream, no_exchange, no_queue,
};
use warren_types::link::{BindingPath, LinkRequest};
use warren_types::request::{Binding, REPLY_QUEUE, Request, is_reply_queue};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::caller::Caller;
use crate::queues::internal::check_not_internal;

impl Caller {
    /// Checks that the user may make this request. `generated_name` is the name of a server-named queue.
    ///
    /// # Errors
    /// Returns 403 if access is refused, or the parse error if the exchange type is unknown.
    pub(super) fn authorize(&self, request: &Request, generated_name: Option<&str>) -> Result<(), AmqpError> {
        let is_reply = |name: &str| name == REPLY_QUEUE || is_reply_queue(name);
        match request {
            Request::ExchangeDeclare(declare) if declare.passive => {
                check_not_default_exchange(&declare.name)?;
                self.require_any(Resource::Exchange(&declare.name))
            }
            Request::ExchangeDeclare(declare) => {
                ExchangeKind::parse(&declare.kind)?;
                check_not_default_exchange(&declare.name)?;
                self.require(Access::Configure, Resource::Exchange(&declare.name))
            }
            Request::ExchangeDelete(delete) => {
                check_exchange_deletable(&self.vhost, &delete.name)?;
                self.require(Access::Configure, Resource::Exchange(&delete.name))
            }
            Request::ExchangeBind(binding) | Request::ExchangeUnbind(binding) => {
                self.require(Access::Write, Resource::Exchange(&binding.destination))?;
                check_not_default_exchange(&binding.destination)?;
                self.authorize_source(&binding.source, &binding.routing_key)
            }
            // Direct reply-to needs no permission: the queue's name cannot be guessed.
            Request::QueueDeclare(declare) if is_reply(&declare.name) => Ok(()),
            Request::Consume(consume) if consume.queue == REPLY_QUEUE => Ok(()),
            Request::QueueDeclare(declare) if declare.passive => {
                self.require_any(Resource::Queue(&declare.name))
            }
            Request::QueueDeclare(declare) => {
                if generated_name.is_none() {
                    check_queue_name(&declare.name)?;
                }
                self.require(Access::Configure, Resource::Queue(generated_name.unwrap_or(&declare.name)))
            }
            Request::QueueBind(binding) | Request::QueueUnbind(binding) if is_reply(&binding.queue) => {
                Err(AmqpError::new(
                    ReplyCode::AccessRefused,
                    "cannot bind or unbind to a volatile (direct reply-to) queue",
                ))
            }
            Request::QueueBind(binding) | Request::QueueUnbind(binding) => self.authorize_binding(binding),
            Request::QueueDelete(delete) => self.require(Access::Configure, Resource::Queue(&delete.queue)),
            Request::QueuePurge(purge) => self.require(Access::Read, Resource::Queue(&purge.queue)),
            Request::Consume(consume) => self.require(Access::Read, Resource::Queue(&consume.queue)),
            Request::Get(get) => self.require(Access::Read, Resource::Queue(&get.queue)),
            Request::Link(request) => self.authorize_link(request, generated_name),
            // These requests act on consumers, deliveries and publishes that were authorized earlier.
            Request::Cancel(_) | Request::Recover(_) | Request::TxCommit(_) | Request::UpdateSecret(_) => {
                Ok(())
            }
        }
    }

    fn authorize_link(&self, request: &LinkRequest, generated_name: Option<&str>) -> Result<(), AmqpError> {
        match request {
            LinkRequest::CheckTarget { exchange, .. } => {
                self.require(Access::Write, Resource::Exchange(exchange))
            }
            LinkRequest::Consume { consume, .. } if consume.queue == REPLY_QUEUE => Ok(()),
            LinkRequest::Consume { consume, .. } => {
                self.require(Access::Read, Resource::Queue(&consume.queue))
            }
            LinkRequest::DeclareTemporary(_) => {
                self.require(Access::Configure, Resource::Queue(generated_name.unwrap_or_default()))
            }
            LinkRequest::DescribeQueue(name) => self.require_any(Resource::Queue(name)),
            LinkRequest::ListBindings(BindingPath { source, destination, is_to_queue, .. }) => {
                self.require_any(Resource::Exchange(source))?;
                self.require_any(if *is_to_queue {
                    Resource::Queue(destination)
                } else {
                    Resource::Exchange(destination)
                })
            }
        }
    }

    pub(super) fn authorize_binding(&self, binding: &Binding) -> Result<(), AmqpError> {
        self.require(Access::Write, Resource::Queue(&binding.queue))?;
        self.authorize_source(&binding.exchange, &binding.routing_key)
    }

    /// Checks that a new queue or exchange may forward messages to a dead-letter or alternate exchange. As in
    /// RabbitMQ, redeclaring an existing queue or exchange does not need this permission, so the code that
    /// handles the declaration calls this method directly.
    pub(super) fn authorize_forwarding(
        &self,
        from: Resource<'_>,
        to_exchange: &str,
    ) -> Result<(), AmqpError> {
        self.require(Access::Read, from)?;
        self.require(Access::Write, Resource::Exchange(to_exchange))
    }

    pub(super) fn require(&self, access: Access, resource: Resource<'_>) -> Result<(), AmqpError> {
        self.broker.check_access(&self.user, &self.vhost, access, resource)
    }

    fn require_any(&self, resource: Resource<'_>) -> Result<(), AmqpError> {
        self.broker.check_any_access(&self.user, &self.vhost, resource)
    }

    fn authorize_source(&self, exchange: &str, routing_key: &str) -> Result<(), AmqpError> {
        check_not_default_exchange(exchange)?;
        self.require(Access::Read, Resource::Exchange(exchange))?;
        let (catalogue, Self { user, vhost, client_id, .. }) = (self.broker.catalogue().read(), self);
        catalogue.check_client_topic_access(user, vhost, exchange, Access::Read, routing_key, client_id)
    }
}

/// Checks that a user may publish to an exchange.
///
/// # Errors
/// Returns 403 if the user lacks write permission or the exchange is internal, or 404 if the exchange does
/// not exist.
pub(super) fn authorize_exchange(
    catalogue: &Catalogue,
    user: &str,
    vhost: &str,
    exchange: &str,
) -> Result<(), AmqpError> {
    catalogue.check_access(user, vhost, Access::Write, Resource::Exchange(exchange))?;
    if catalogue.exchange(vhost, exchange).ok_or_else(|| no_exchange(vhost, exchange))?.internal {
        let text = format!("cannot publish to internal exchange '{exchange}' in vhost '{vhost}'");
        return Err(AmqpError::new(ReplyCode::AccessRefused, text));
    }
    Ok(())
}

/// Checks that a user may publish with the given routing keys.
///
/// # Errors
/// Returns 403 if the user's topic permissions forbid any of the keys.
pub(super) fn authorize_topic(
    catalogue: &Catalogue,
    (user, vhost, client_id): (&str, &str, &str),
    exchange: &str,
    keys: &[&str],
) -> Result<(), AmqpError> {
    keys.iter().try_for_each(|key| {
        catalogue.check_client_topic_access(user, vhost, exchange, Access::Write, key, client_id)
    })
}

/// Checks that a user has the given access to a stream, and returns the stream.
///
/// # Errors
/// Returns 403 if the user lacks the permission, or 404 if there is no stream with this name.
pub(super) fn authorize_stream<'a>(
    catalogue: &'a Catalogue,
    (user, vhost): (&str, &str),
    access: Access,
    name: &str,
) -> Result<&'a Arc<QueueSpec>, AmqpError> {
    check_not_internal(vhost, name)?;
    catalogue.check_access(user, vhost, access, Resource::Queue(name))?;
    catalogue
        .queue(vhost, name)
        .filter(|spec| is_stream(&spec.arguments))
        .ok_or_else(|| no_queue(vhost, name))
}
