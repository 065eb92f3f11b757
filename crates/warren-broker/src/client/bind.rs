//! `queue.bind`, `queue.unbind`, `exchange.bind`, `exchange.unbind` (0-9-1 §1.7.2.3, §1.7.2.5; RabbitMQ's
//! exchange-to-exchange bindings).

use warren_catalogue::{Access, Resource, check_not_default_exchange};
use warren_proto::catalogue::{BindingRecord, Command, Destination};
use warren_types::request::{Binding, ExchangeBinding, REPLY_QUEUE, Reply, is_reply_queue};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::caller::Caller;
use super::exchange::check_exists;
use crate::context::Broker;
use crate::queues::history;

/// Make or remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Bind,
    Unbind,
}

impl Caller {
    /// # Errors
    /// 403 for a routing key that topic permissions keep from the client.
    pub(super) fn check_topic_read(&self, exchange: &str, routing_key: &str) -> Result<(), AmqpError> {
        let catalogue = self.broker.catalogue().read();
        let (user, vhost, client_id) = (&self.user, &self.vhost, &self.client_id);
        catalogue.check_client_topic_access(user, vhost, exchange, Access::Read, routing_key, client_id)
    }
}

/// Binds or unbinds a queue.
///
/// # Errors
/// 403, 404 (bind only), 405, 541.
pub(super) async fn queue(caller: &Caller, binding: Binding, change: Change) -> Result<Reply, AmqpError> {
    let (broker, user, vhost) = (&caller.broker, &caller.user, &caller.vhost);
    if binding.queue == REPLY_QUEUE || is_reply_queue(&binding.queue) {
        return Err(AmqpError::new(
            ReplyCode::AccessRefused,
            "cannot bind or unbind to a volatile (direct reply-to) queue",
        ));
    }
    broker.check_access(user, vhost, Access::Write, Resource::Queue(&binding.queue))?;
    check_not_default_exchange(&binding.exchange)?;
    broker.check_access(user, vhost, Access::Read, Resource::Exchange(&binding.exchange))?;
    caller.check_topic_read(&binding.exchange, &binding.routing_key)?;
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
        // The metadata group decides whether this is an error, and which of the two missing objects the text
        // names.
        Err(error) if error.code == ReplyCode::NotFound => {}
        // A lock does not prevent the removal of a binding that does not exist.
        Err(error)
            if change == Change::Unbind
                && error.code == ReplyCode::ResourceLocked
                && !is_bound(caller, &record) =>
        {
            return Ok(Reply::Done);
        }
        Err(error) => {
            // A missing exchange is named first, also where the queue is locked.
            if change == Change::Bind && error.code == ReplyCode::ResourceLocked {
                check_exists(caller, &record.source).await?;
            }
            return Err(error);
        }
    }
    apply(caller, record, change).await
}

/// Whether the catalogue of this node has the binding of a queue.
fn is_bound(caller: &Caller, record: &BindingRecord) -> bool {
    let Destination::Queue(name) = &record.destination else { return false };
    let Some(spec) = caller.local_queue(name) else { return false };
    let catalogue = caller.broker.catalogue().read();
    catalogue.bindings_of_queue(spec.id).any(|bound| bound == *record)
}

/// Binds or unbinds an exchange.
///
/// # Errors
/// 403, 404 (bind only), 541.
pub(super) async fn exchange(
    caller: &Caller,
    binding: ExchangeBinding,
    change: Change,
) -> Result<Reply, AmqpError> {
    let (broker, user, vhost) = (&caller.broker, &caller.user, &caller.vhost);
    broker.check_access(user, vhost, Access::Write, Resource::Exchange(&binding.destination))?;
    check_not_default_exchange(&binding.destination)?;
    check_not_default_exchange(&binding.source)?;
    broker.check_access(user, vhost, Access::Read, Resource::Exchange(&binding.source))?;
    caller.check_topic_read(&binding.source, &binding.routing_key)?;
    let record = BindingRecord {
        vhost: vhost.to_string(),
        source: binding.source,
        destination: Destination::Exchange(binding.destination),
        routing_key: binding.routing_key,
        arguments: binding.arguments,
    };
    apply(caller, record, change).await
}

impl Broker {
    /// The bindings of a queue to an exchange, as far as this node knows.
    #[must_use]
    pub fn queue_bindings(&self, queue: &QueueSpec, exchange: &str) -> Vec<Binding> {
        let catalogue = self.catalogue().read();
        let records = catalogue.bindings_of_queue(queue.id).filter(|record| record.source == exchange);
        let binding = |BindingRecord { source, routing_key, arguments, .. }| Binding {
            queue: queue.name.to_string(),
            exchange: source,
            routing_key,
            arguments,
        };
        records.map(binding).collect()
    }
}

async fn apply(caller: &Caller, record: BindingRecord, change: Change) -> Result<Reply, AmqpError> {
    let changed = match change {
        Change::Bind => history::bind(&caller.broker, record).await.map(drop),
        Change::Unbind => {
            let unbound = caller.broker.change(Command::Unbind(record)).await.map(drop);
            // Messages that other nodes publish after this must not go to the queue any more.
            caller.broker.seen_everywhere().await;
            unbound
        }
    };
    match changed {
        Ok(()) => Ok(Reply::Done),
        // RabbitMQ: there is no such binding afterwards, which is what was asked for.
        Err(error) if change == Change::Unbind && error.code == ReplyCode::NotFound => Ok(Reply::Done),
        Err(error) => Err(error),
    }
}
