//! Handles `queue.bind` and `queue.unbind` (0-9-1 §1.7.2.3, §1.7.2.5), and RabbitMQ's `exchange.bind` and
//! `exchange.unbind` for exchange-to-exchange bindings.

use warren_catalogue::{Catalogue, is_internal};
use warren_proto::catalogue::{BindingRecord, Command, Destination};
use warren_types::request::{Binding, ExchangeBinding, Reply};
use warren_types::{AmqpError, ReplyCode};

use super::exchange::check_exists;
use super::recent_history;
use crate::client::caller::Caller;
use crate::context::Broker;

/// Whether to add or remove a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::client) enum Change {
    Bind,
    Unbind,
}

/// Binds or unbinds a queue.
///
/// # Errors
/// Returns 403 if the binding is not allowed, 404 if the queue or exchange does not exist (bind only), 405 if
/// the queue is exclusive to another connection, or 541 if the cluster does not respond.
pub(in crate::client) async fn queue(
    caller: &Caller,
    binding: Binding,
    change: Change,
) -> Result<Reply, AmqpError> {
    let vhost = &caller.vhost;
    let name = binding.queue.clone();
    let record = BindingRecord {
        vhost: vhost.to_string(),
        source: binding.exchange,
        destination: Destination::Queue(binding.queue),
        routing_key: binding.routing_key,
        arguments: binding.arguments,
    };
    match caller.queue(&name).await {
        Ok(_) => {}
        // The metadata group decides whether a missing queue is an error, and which object the error names if
        // the exchange is missing too.
        Err(error) if error.code == ReplyCode::NotFound => {}
        // Removing a nonexistent binding succeeds even if the queue is exclusive to another connection.
        Err(error)
            if change == Change::Unbind
                && error.code == ReplyCode::ResourceLocked
                && !caller.broker.catalogue().read().has_binding(&record) =>
        {
            return Ok(Reply::Done);
        }
        Err(error) => {
            // A missing exchange is reported first, even if the queue is locked.
            if change == Change::Bind && error.code == ReplyCode::ResourceLocked {
                check_exists(caller, &record.source).await?;
            }
            return Err(error);
        }
    }
    apply(caller, record, change).await
}

/// Binds or unbinds an exchange.
///
/// # Errors
/// Returns 403 if the binding is not allowed, 404 if either exchange does not exist (bind only), or 541 if
/// the cluster does not respond.
pub(in crate::client) async fn exchange(
    caller: &Caller,
    binding: ExchangeBinding,
    change: Change,
) -> Result<Reply, AmqpError> {
    let vhost = &caller.vhost;
    let record = BindingRecord {
        vhost: vhost.to_string(),
        source: binding.source,
        destination: Destination::Exchange(binding.destination),
        routing_key: binding.routing_key,
        arguments: binding.arguments,
    };
    apply(caller, record, change).await
}

async fn apply(caller: &Caller, record: BindingRecord, change: Change) -> Result<Reply, AmqpError> {
    let changed = match change {
        Change::Bind if is_in_effect(&caller.broker, &record).await => Ok(()),
        Change::Bind => recent_history::bind(&caller.broker, record).await.map(drop),
        Change::Unbind => {
            let unbound = caller.broker.change(Command::Unbind(record)).await.map(drop);
            // Wait until all nodes have applied the change, so that later publishes on other nodes do not use
            // the binding.
            caller.broker.wait_for_catalogue_sync().await;
            unbound
        }
    };
    match changed {
        Ok(()) => Ok(Reply::Done),
        // As in RabbitMQ, removing a missing binding succeeds.
        Err(error) if change == Change::Unbind && error.code == ReplyCode::NotFound => Ok(Reply::Done),
        Err(error) => Err(error),
    }
}

/// Returns whether the binding exists and every node routes with it. Many programs repeat their bindings on every
/// connection, which then needs no commit.
async fn is_in_effect(broker: &Broker, binding: &BindingRecord) -> bool {
    let is_current = {
        let catalogue = broker.catalogue().read();
        let is_reserved = matches!(&binding.destination, Destination::Queue(name) if is_internal(name));
        if is_reserved || !catalogue.has_binding(binding) {
            return false;
        }
        broker.may_route() && !may_vanish(&catalogue, binding)
    };
    let exists = is_current
        || (broker.linearize_miss().await.is_ok() && broker.catalogue().read().has_binding(binding));
    if exists {
        // Another client may have created it a moment ago.
        broker.wait_for_catalogue_sync().await;
    }
    exists
}

/// Whether the broker may delete the binding's destination by itself. The lease covers only the deletions that a
/// client or an operator requests.
fn may_vanish(catalogue: &Catalogue, binding: &BindingRecord) -> bool {
    match &binding.destination {
        Destination::Queue(name) => catalogue.queue(&binding.vhost, name).is_none_or(|spec| {
            !spec.durable || spec.auto_delete || catalogue.queue_settings(spec).expires_ms.is_some()
        }),
        Destination::Exchange(name) => {
            catalogue.exchange(&binding.vhost, name).is_none_or(|exchange| exchange.auto_delete)
        }
    }
}
