//! All permission checks for a connection. Every request passes [`Caller::authorize`] before it has any
//! effect. Every publish passes [`authorize_exchange`] and [`authorize_topic`] before the router caches its
//! route, and that cache is cleared whenever the catalogue or the user's permissions change.
//!
//! Stream protocol clients use streams by name, without an exchange, and pass [`authorize_stream`] instead.
//!
//! Names are also validated here wherever RabbitMQ reports an invalid name before a missing permission.

use std::sync::Arc;

use warren_auth::Check;
use warren_catalogue::{
    Access, Catalogue, ExchangeKind, Resource, check_exchange_deletable, check_not_default_exchange,
    check_queue_name, is_stream, no_exchange, no_queue,
};
use warren_proto::catalogue::BindingRecord;
use warren_types::link::{BindingPath, LinkRequest};
use warren_types::request::{Binding, REPLY_QUEUE, Request, is_reply_queue};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::caller::Caller;
use crate::access::{
    Gate, Principal, is_generated_stomp_queue, resource_check, subscription_checks, topic_check,
};
use crate::queues::internal::check_not_internal;

impl Caller {
    /// Checks that the user may make this request. `generated_name` is the name of a server-named queue.
    ///
    /// # Errors
    /// Returns 403 if access is refused, or the parse error if the exchange type is unknown.
    pub(super) async fn authorize(
        &self,
        request: &Request,
        generated_name: Option<&str>,
    ) -> Result<(), AmqpError> {
        let is_reply = |name: &str| name == REPLY_QUEUE || is_reply_queue(name);
        match request {
            Request::ExchangeDeclare(declare) if declare.passive => {
                check_not_default_exchange(&declare.name)?;
                self.require_any(Resource::Exchange(&declare.name)).await
            }
            Request::ExchangeDeclare(declare) => {
                ExchangeKind::parse(&declare.kind)?;
                check_not_default_exchange(&declare.name)?;
                self.require(Access::Configure, Resource::Exchange(&declare.name)).await
            }
            Request::ExchangeDelete(delete) => {
                check_exchange_deletable(&self.vhost, &delete.name)?;
                self.require(Access::Configure, Resource::Exchange(&delete.name)).await
            }
            Request::ExchangeBind(binding) | Request::ExchangeUnbind(binding) => {
                self.require(Access::Write, Resource::Exchange(&binding.destination)).await?;
                check_not_default_exchange(&binding.destination)?;
                self.authorize_source(&binding.source, &binding.routing_key).await
            }
            // Direct reply-to needs no permission on the queue, whose name cannot be guessed.
            Request::QueueDeclare(declare) if is_reply(&declare.name) => self.require_vhost(),
            Request::Consume(consume) if consume.queue == REPLY_QUEUE => self.require_vhost(),
            Request::QueueDeclare(declare) if declare.passive => {
                self.require_any(Resource::Queue(&declare.name)).await
            }
            Request::QueueDeclare(declare) => {
                if generated_name.is_none() {
                    check_queue_name(&declare.name)?;
                }
                self.require_messages(Access::Configure, generated_name.unwrap_or(&declare.name)).await
            }
            Request::QueueBind(binding) | Request::QueueUnbind(binding) if is_reply(&binding.queue) => {
                Err(AmqpError::new(
                    ReplyCode::AccessRefused,
                    "cannot bind or unbind to a volatile (direct reply-to) queue",
                ))
            }
            Request::QueueBind(binding) => {
                self.authorize_binding(binding).await?;
                self.require_declarer_unless_bound(&binding.queue, |bound| {
                    bound.source == binding.exchange && bound.routing_key == binding.routing_key
                })
            }
            Request::QueueUnbind(binding) => self.authorize_binding(binding).await,
            Request::QueueDelete(delete) => self.require_messages(Access::Configure, &delete.queue).await,
            Request::QueuePurge(purge) => self.require_messages(Access::Read, &purge.queue).await,
            Request::Consume(consume) => self.require_consume(&consume.queue).await,
            Request::Get(get) => self.require_get(&get.queue).await,
            Request::Link(request) => self.authorize_link(request, generated_name).await,
            // These requests act on consumers, deliveries and publishes that were authorized earlier.
            Request::Cancel(_) | Request::Recover(_) | Request::TxCommit(_) | Request::UpdateSecret(_) => {
                Ok(())
            }
        }
    }

    async fn authorize_link(
        &self,
        request: &LinkRequest,
        generated_name: Option<&str>,
    ) -> Result<(), AmqpError> {
        match request {
            LinkRequest::CheckTarget { exchange, .. } => {
                self.require(Access::Write, Resource::Exchange(exchange)).await?;
                // As in RabbitMQ, an attached link does not depend on the backend.
                self.principal.keep_grant(&resource_check(
                    &self.vhost,
                    Access::Write,
                    Resource::Exchange(exchange),
                ));
                Ok(())
            }
            LinkRequest::Consume { consume, .. } if consume.queue == REPLY_QUEUE => self.require_vhost(),
            LinkRequest::Consume { consume, .. } => self.require_consume(&consume.queue).await,
            LinkRequest::DeclareTemporary(_) => {
                self.require(Access::Configure, Resource::Queue(generated_name.unwrap_or_default())).await
            }
            LinkRequest::CheckBrowsable(name) => self.require(Access::Read, Resource::Queue(name)).await,
            LinkRequest::DescribeQueue(name) | LinkRequest::DescribeDeclared(name) => {
                self.require_any(Resource::Queue(name)).await
            }
            LinkRequest::ListBindings(BindingPath { source, destination, is_to_queue, .. }) => {
                self.require_any(Resource::Exchange(source)).await?;
                self.require_any(if *is_to_queue {
                    Resource::Queue(destination)
                } else {
                    Resource::Exchange(destination)
                })
                .await
            }
        }
    }

    pub(super) async fn authorize_binding(&self, binding: &Binding) -> Result<(), AmqpError> {
        self.require(Access::Write, Resource::Queue(&binding.queue)).await?;
        self.authorize_source(&binding.exchange, &binding.routing_key).await
    }

    /// Checks that a new queue or exchange may forward messages to a dead-letter or alternate exchange. As in
    /// RabbitMQ, redeclaring an existing queue or exchange does not need this permission, so the code that
    /// handles the declaration calls this method directly.
    pub(super) async fn authorize_forwarding(
        &self,
        from: Resource<'_>,
        to_exchange: &str,
    ) -> Result<(), AmqpError> {
        self.require(Access::Read, from).await?;
        self.require(Access::Write, Resource::Exchange(to_exchange)).await
    }

    pub(super) async fn require(&self, access: Access, resource: Resource<'_>) -> Result<(), AmqpError> {
        if let Resource::Queue(name) = resource {
            check_not_internal(&self.vhost, name)?;
        }
        self.decide(&resource_check(&self.vhost, access, resource)).await
    }

    /// Like [`Self::require`], but uses a backend's earlier grant, because a client may fetch message after message.
    async fn require_get(&self, queue: &str) -> Result<(), AmqpError> {
        check_not_internal(&self.vhost, queue)?;
        self.decide_with_grants(&resource_check(&self.vhost, Access::Read, Resource::Queue(queue))).await?;
        self.require_topics_of(queue).await
    }

    async fn require_consume(&self, queue: &str) -> Result<(), AmqpError> {
        // This check is first, so that the topic checks include the binding that it has found.
        self.require_declarer_unless_bound(queue, |_| true)?;
        self.require_messages(Access::Read, queue).await
    }

    /// Refuses another user's STOMP subscription queue, unless it has a binding that `is_wanted`.
    ///
    /// The name of a durable subscription's queue is predictable, and topic permissions protect the queue only once it
    /// is bound. A consumer or a dead letter exchange that was set up earlier would get the subscriber's messages.
    fn require_declarer_unless_bound(
        &self,
        queue: &str,
        is_wanted: impl Fn(&BindingRecord) -> bool,
    ) -> Result<(), AmqpError> {
        if !is_generated_stomp_queue(queue) {
            return Ok(());
        }
        let catalogue = self.broker.catalogue().read();
        let Some(spec) = catalogue.queue(&self.vhost, queue) else { return Ok(()) };
        let is_foreign = catalogue.declarer(&self.vhost, spec.id).is_some_and(|user| user != &*self.user);
        if !is_foreign || catalogue.bindings_of_queue(spec.id).any(|bound| is_wanted(&bound)) {
            return Ok(());
        }
        let text = format!(
            "queue '{queue}' in vhost '{}' was declared by another user, and is not bound for this subscription",
            self.vhost
        );
        Err(AmqpError::new(ReplyCode::AccessRefused, text))
    }

    /// Checks the permissions for taking a queue's messages, or for deciding what happens to them.
    async fn require_messages(&self, access: Access, queue: &str) -> Result<(), AmqpError> {
        self.require(access, Resource::Queue(queue)).await?;
        self.require_topics_of(queue).await
    }

    async fn require_topics_of(&self, queue: &str) -> Result<(), AmqpError> {
        let checks = self.subscription_checks(&self.broker.catalogue().read(), queue);
        for check in checks {
            self.decide_with_grants(&check).await?;
        }
        Ok(())
    }

    /// Returns the topic checks for a queue, unless this is an MQTT client, whose session checks its filters.
    pub(super) fn subscription_checks(&self, catalogue: &Catalogue, queue: &str) -> Vec<Check<'static>> {
        if self.client_id.is_empty() {
            subscription_checks(catalogue, &self.broker.config().mqtt_exchange, &self.vhost, queue)
        } else {
            Vec::new()
        }
    }

    fn require_vhost(&self) -> Result<(), AmqpError> {
        let result = self.principal.check_local(&self.broker.catalogue().read(), &Check::vhost(&self.vhost));
        // Like any other refused request, this closes only the channel.
        result.map_err(|error| AmqpError { code: ReplyCode::AccessRefused, ..error })
    }

    /// Like [`Self::decide`], but uses a backend's earlier grant.
    pub(super) async fn decide_with_grants(&self, check: &Check<'_>) -> Result<(), AmqpError> {
        match self.principal.is_granted(check) {
            true => self.principal.check_local(&self.broker.catalogue().read(), check),
            false => self.decide(check).await,
        }
    }

    /// Checks that the user has at least one permission on a resource, as passive declarations require.
    async fn require_any(&self, resource: Resource<'_>) -> Result<(), AmqpError> {
        let require = async |access| self.decide(&resource_check(&self.vhost, access, resource)).await;
        let configure = require(Access::Configure).await;
        if configure.is_ok() || require(Access::Read).await.is_ok() || require(Access::Write).await.is_ok() {
            return Ok(());
        }
        configure
    }

    async fn authorize_source(&self, exchange: &str, routing_key: &str) -> Result<(), AmqpError> {
        check_not_default_exchange(exchange)?;
        self.require(Access::Read, Resource::Exchange(exchange)).await?;
        // The binding is made by the metadata group, which may know a topic exchange that this node does not yet.
        if !self.principal.is_internal()
            && self.broker.catalogue().read().exchange(&self.vhost, exchange).is_none()
        {
            self.broker.linearize_miss().await?;
        }
        let check =
            topic_check(&self.broker.catalogue().read(), &self.vhost, Access::Read, exchange, routing_key);
        match check {
            Some(check) => self.decide(&check).await,
            None => Ok(()),
        }
    }

    async fn decide(&self, check: &Check<'_>) -> Result<(), AmqpError> {
        self.principal.check_local(&self.broker.catalogue().read(), check)?;
        // Boxed, so that the requests of other users stay small.
        if self.principal.has_remote_rules() {
            Box::pin(self.principal.check_remote(check)).await
        } else {
            Ok(())
        }
    }
}

/// Checks that a user may publish to an exchange.
///
/// # Errors
/// Returns 403 if the user lacks write permission or the exchange is internal, or 404 if the exchange does
/// not exist.
pub(super) fn authorize_exchange(
    catalogue: &Catalogue,
    gate: &mut Gate,
    vhost: &str,
    exchange: &str,
) -> Result<(), AmqpError> {
    gate.check(catalogue, &resource_check(vhost, Access::Write, Resource::Exchange(exchange)))?;
    check_publishable(catalogue, vhost, exchange)
}

/// Checks that an exchange accepts publishes.
///
/// # Errors
/// Returns 403 if the exchange is internal, or 404 if it does not exist.
pub(super) fn check_publishable(catalogue: &Catalogue, vhost: &str, exchange: &str) -> Result<(), AmqpError> {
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
    gate: &mut Gate,
    vhost: &str,
    exchange: &str,
    keys: &[&str],
) -> Result<(), AmqpError> {
    let mut result = Ok(());
    for check in keys.iter().map_while(|key| topic_check(catalogue, vhost, Access::Write, exchange, key)) {
        result = result.and(gate.check(catalogue, &check));
        // If a backend must be asked, it is asked about all keys at once.
        if result.is_err() && !gate.is_undecided() {
            break;
        }
    }
    result
}

/// Checks that a stream publisher or subscription still has its access, and returns the stream. It does not ask a
/// backend's server: refusing one chunk during an outage would leave a gap that deduplication hides. The connection
/// confirms those grants in the background instead, and ends a revoked publisher.
///
/// # Errors
/// Returns 403 if the user has lost the permission, or 404 if there is no stream with this name.
pub(super) fn authorize_stream<'a>(
    catalogue: &'a Catalogue,
    principal: &Principal,
    vhost: &str,
    access: Access,
    name: &str,
) -> Result<&'a Arc<QueueSpec>, AmqpError> {
    check_not_internal(vhost, name)?;
    principal.check_local(catalogue, &resource_check(vhost, access, Resource::Queue(name)))?;
    find_stream(catalogue, vhost, name)
}

/// Looks up a stream that the user has been authorized for.
///
/// # Errors
/// Returns 404 if there is no stream with this name.
pub(super) fn find_stream<'a>(
    catalogue: &'a Catalogue,
    vhost: &str,
    name: &str,
) -> Result<&'a Arc<QueueSpec>, AmqpError> {
    catalogue
        .queue(vhost, name)
        .filter(|spec| is_stream(&spec.arguments))
        .ok_or_else(|| no_queue(vhost, name))
}
