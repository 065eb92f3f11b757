//! Creates, lists and deletes super streams, for the stream protocol and for the HTTP API. A super stream is a direct
//! exchange whose bindings lead to its partitions, in the order that an argument of each binding gives.
//!
//! The callers check permissions.

use std::sync::Arc;

use warren_catalogue::{
    Destination, ExchangeKind, ExchangeRecord, Hashing, check_exchange_deletable, check_new_queue,
    check_queue_name, is_stream, no_exchange,
};
use warren_proto::catalogue::{BindingRecord, Command, DeclareQueue};
use warren_types::scalar::integer;
use warren_types::stream::PARTITION_ORDER;
use warren_types::{AMQPValue, AmqpError, FieldTable, ReplyCode};

use crate::client::requests::delete::delete_queue;
use crate::client::requests::recent_history;
use crate::context::Broker;
use crate::queues::internal::check_not_internal;

/// Why a super stream was not created.
#[derive(Debug, thiserror::Error)]
pub enum SuperStreamError {
    /// An exchange has the super stream's name, or a queue has a partition's. The text names it.
    #[error("{0}")]
    Exists(String),
    /// A declaration was refused, or the cluster did not respond.
    #[error("{0}")]
    Failed(#[from] AmqpError),
}

/// Creates a super stream. Each partition is a stream's name and its binding key. A refusal leaves nothing behind.
pub(crate) async fn create(
    broker: &Arc<Broker>,
    vhost: &str,
    name: &str,
    partitions: &[(String, String)],
    arguments: &FieldTable,
) -> Result<(), SuperStreamError> {
    broker.linearize().await?;
    let exists =
        |kind, name| SuperStreamError::Exists(format!("{kind} '{name}' already exists in vhost '{vhost}'"));
    if has_exchange(broker, vhost, name) {
        return Err(exists("exchange", name));
    }
    for (stream, _) in partitions {
        if broker.catalogue().read().queue(vhost, stream).is_some() {
            return Err(exists("queue", stream.as_str()));
        }
    }
    let mut created = Vec::new();
    let declared = declare(broker, vhost, name, partitions, arguments, &mut created).await;
    // Another client may be creating the same super stream, so only a refusal, which it gets too, is undone.
    let is_refused = declared.as_ref().is_err_and(|error| error.code != ReplyCode::InternalError);
    if is_refused && !has_exchange(broker, vhost, name) {
        let _left_over = delete_streams(broker, vhost, &created).await;
    }
    Ok(declared?)
}

/// Lists a super stream's partitions in order. Clients hash over the list, so it must not lack a recent binding.
pub(super) async fn partitions(broker: &Broker, vhost: &str, name: &str) -> Result<Vec<String>, AmqpError> {
    broker.linearize_miss().await?;
    if !has_exchange(broker, vhost, name) {
        return Err(no_exchange(vhost, name));
    }
    let catalogue = broker.catalogue().read();
    let mut found = Vec::new();
    for binding in catalogue.bindings_of_exchange(vhost, name) {
        if let Destination::Queue(queue) = binding.destination
            && catalogue.queue(vhost, &queue).is_some_and(|spec| is_stream(&spec.arguments))
        {
            let order = binding.arguments.inner().get(PARTITION_ORDER).and_then(integer);
            found.push((order.is_none(), order, queue));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, _, queue)| queue).collect())
}

/// Deletes a super stream, given its [`partitions`].
pub(super) async fn delete(
    broker: &Arc<Broker>,
    vhost: &str,
    name: &str,
    streams: &[String],
) -> Result<(), AmqpError> {
    check_exchange_deletable(vhost, name)?;
    // The exchange goes last, so that the request can be repeated after a failure.
    delete_streams(broker, vhost, streams).await?;
    broker
        .change(Command::DeleteExchange { vhost: vhost.to_owned(), name: name.to_owned(), if_unused: false })
        .await?;
    broker.wait_for_catalogue_sync().await;
    Ok(())
}

/// Adds each stream that it creates to `created`.
async fn declare(
    broker: &Arc<Broker>,
    vhost: &str,
    name: &str,
    partitions: &[(String, String)],
    arguments: &FieldTable,
    created: &mut Vec<String>,
) -> Result<(), AmqpError> {
    broker.store_default_queue_type(vhost).await?;
    // The streams come first, because their arguments or the vhost's queue limit can cause a refusal. Other clients
    // then also rarely see only some of the partitions.
    for (stream, _) in partitions {
        if declare_stream(broker, vhost, stream, arguments.clone()).await? {
            created.push(stream.clone());
        }
    }
    let exchange = ExchangeRecord {
        name: name.to_owned(),
        kind: ExchangeKind::Direct,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: table("x-super-stream", AMQPValue::Boolean(true)),
        hashing: Hashing::default(),
    };
    broker.change(broker.exchange_declaration(vhost.to_owned(), exchange, None)).await?;
    for (order, (stream, key)) in (0..).zip(partitions) {
        let binding = BindingRecord {
            vhost: vhost.to_owned(),
            source: name.to_owned(),
            destination: Destination::Queue(stream.clone()),
            routing_key: key.clone(),
            arguments: table(PARTITION_ORDER, AMQPValue::LongLongInt(order)),
        };
        recent_history::bind(broker, binding).await?;
    }
    Ok(())
}

/// Returns whether the stream is new.
async fn declare_stream(
    broker: &Broker,
    vhost: &str,
    name: &str,
    mut arguments: FieldTable,
) -> Result<bool, AmqpError> {
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("stream".into()));
    let command = DeclareQueue {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        durable: true,
        exclusive: None,
        auto_delete: false,
        arguments,
        home: broker.node(),
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    };
    check_queue_name(name)?;
    check_not_internal(vhost, name)?;
    check_new_queue(&command, &command.arguments)?;
    Ok(broker.declare_queue(&command).await?.created)
}

async fn delete_streams(broker: &Arc<Broker>, vhost: &str, streams: &[String]) -> Result<(), AmqpError> {
    for stream in streams {
        let spec = broker.catalogue().read().queue(vhost, stream).cloned();
        if let Some(spec) = spec.filter(|spec| is_stream(&spec.arguments)) {
            delete_queue(broker, &spec, false, false).await?;
        }
    }
    Ok(())
}

fn has_exchange(broker: &Broker, vhost: &str, name: &str) -> bool {
    broker.catalogue().read().exchange(vhost, name).is_some()
}

fn table(key: &str, value: AMQPValue) -> FieldTable {
    let mut table = FieldTable::default();
    table.insert(key.into(), value);
    table
}
