//! Up-front permission checks and bulk binding changes, for protocols that have subscriptions.

use std::future::{Ready, ready};
use std::sync::Arc;

use futures_util::future::{BoxFuture, Either};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use warren_catalogue::{Access, Resource};
use warren_proto::catalogue::{BindingRecord, Command, Destination};
use warren_types::request::Binding;
use warren_types::{AmqpError, Message};

use crate::client::Client;
use crate::client::publishing::router::Router;

/// The result of a permission check, which is ready at once unless a backend must be asked.
type Authorization = Either<Ready<Result<(), AmqpError>>, BoxFuture<'static, Result<(), AmqpError>>>;

/// The maximum number of binding changes that one connection proposes concurrently.
const PROPOSALS_MAX: usize = 128;

impl Client {
    /// Checks that the client may publish a message. Protocols call this before they store the message
    /// elsewhere.
    ///
    /// # Errors
    /// Returns 403 if access is refused, or 404 if the exchange does not exist.
    pub fn authorize_publish(&mut self, message: &Message) -> Authorization {
        let Some(publisher) = &mut self.publisher else {
            let error = AmqpError::new(warren_types::ReplyCode::AccessRefused, "no virtual host is open");
            return Either::Left(ready(Err(error)));
        };
        if let Some(result) = publisher.authorize(&self.caller, message) {
            return Either::Left(ready(result));
        }
        let (caller, message) = (self.caller.clone(), message.clone());
        Either::Right(Box::pin(async move {
            let mut router = Router::new(
                caller.broker.catalogue().clone(),
                Arc::clone(&caller.vhost),
                caller.principal.clone(),
                |_| false,
            );
            loop {
                let result = router.resolve(&caller.broker.catalogue().read(), &message, &[]);
                let Some(request) = router.gate.ask() else { return result.map(drop) };
                let decision = request.await;
                router.gate.record(decision);
            }
        }))
    }

    /// Checks, for each binding, that the client may create it and consume from its queue. A result is 403 if the
    /// user lacks a required permission.
    pub fn authorize_subscriptions(
        &self,
        bindings: Vec<Binding>,
    ) -> impl Future<Output = Vec<Result<(), AmqpError>>> + Send + use<> {
        let caller = self.caller.clone();
        async move {
            let mut results = Vec::with_capacity(bindings.len());
            for binding in &bindings {
                results.push(match caller.authorize_binding(binding).await {
                    Ok(()) => caller.require(Access::Read, Resource::Queue(&binding.queue)).await,
                    refused => refused,
                });
            }
            results
        }
    }

    /// Checks that the client may consume from those of the queues that exist, or may delete them if `deletes` is
    /// true.
    ///
    /// # Errors
    /// Returns 403 if the user lacks the required permission.
    pub fn authorize_takeover(
        &self,
        queues: Vec<String>,
        deletes: bool,
    ) -> impl Future<Output = Result<(), AmqpError>> + Send + use<> {
        let (caller, access) = (self.caller.clone(), if deletes { Access::Configure } else { Access::Read });
        async move {
            for queue in &queues {
                if caller.local_queue(queue).is_some_and(|spec| spec.exclusive.is_none()) {
                    caller.require(access, Resource::Queue(queue)).await?;
                }
            }
            Ok(())
        }
    }

    /// Creates the bindings in `add`, removes those in `remove`, and waits until all connected nodes have
    /// applied the changes. Each binding may have an alias, a second routing key that matches the same topics
    /// and is covered by the same permission. `permission_key` returns the routing key that topic permissions are checked
    /// against.
    ///
    /// # Errors
    /// Returns 403 or 405, before making any change, if access to a queue or exchange is refused. Returns 404
    /// if one does not exist or 541 if the cluster does not respond, possibly after making some of the
    /// changes.
    pub fn rebind<K: Fn(&Binding) -> String + Send + 'static>(
        &self,
        add: Vec<(Binding, Option<String>)>,
        remove: Vec<(Binding, Option<String>)>,
        permission_key: K,
    ) -> impl Future<Output = Result<(), AmqpError>> + Send + use<K> {
        let caller = self.caller.clone();
        self.actor().perform(async move {
            let (mut binds, mut unbinds) = (Vec::new(), Vec::new());
            for (bindings, records) in [(add, &mut binds), (remove, &mut unbinds)] {
                for (binding, alias) in bindings {
                    let checked = Binding { routing_key: permission_key(&binding), ..binding.clone() };
                    caller.authorize_binding(&checked).await?;
                    caller.local_queue(&binding.queue).map_or(Ok(()), |spec| caller.check_owner(&spec))?;
                    let Binding { queue, exchange: source, routing_key, arguments } = binding;
                    let (vhost, destination) = (caller.vhost.to_string(), Destination::Queue(queue));
                    let record = BindingRecord { vhost, source, destination, routing_key, arguments };
                    records.extend(alias.map(|routing_key| BindingRecord { routing_key, ..record.clone() }));
                    records.push(record);
                }
            }
            let binds: Vec<Command> = binds.into_iter().map(Command::Bind).collect();
            for commands in [binds, unbinds.into_iter().map(Command::Unbind).collect()] {
                let broker = &caller.broker;
                let propose = |command| async move { broker.change(command).await.map(drop) };
                stream::iter(commands).map(Ok).try_for_each_concurrent(PROPOSALS_MAX, propose).await?;
            }
            caller.broker.wait_for_catalogue_sync().await;
            Ok(())
        })
    }
}
