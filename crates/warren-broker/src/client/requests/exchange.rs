//! `exchange.declare` and `exchange.delete` (0-9-1 §1.6).

use std::collections::BTreeSet;

use warren_catalogue::{
    ExchangeKind, ExchangeRecord, Hashing, Resource, check_exchange_equivalence, check_exchange_name,
    no_exchange,
};
use warren_proto::catalogue::Command;
use warren_types::request::{ExchangeDeclare, ExchangeDelete, Reply};
use warren_types::{AMQPValue, AmqpError};

use crate::client::caller::Caller;

/// The number of auto-delete exchanges that a connection can have declared ahead of their queues.
const REDECLARED_MAX: usize = 64;

/// Declares an exchange, or finds an equivalent one.
///
/// # Errors
/// Returns 403 if access is refused, 404 if a passive declare finds no exchange, 406 if the declaration is
/// invalid or not equivalent to the existing exchange, or 541 if the cluster does not respond.
pub(in crate::client) async fn declare(
    caller: &Caller,
    declare: ExchangeDeclare,
) -> Result<Reply, AmqpError> {
    if declare.passive {
        return check_exists(caller, &declare.name).await.map(|()| Reply::Done);
    }
    let (broker, vhost) = (&caller.broker, &caller.vhost);
    let kind = ExchangeKind::parse(&declare.kind)?;
    let record = ExchangeRecord {
        name: declare.name,
        kind,
        durable: declare.durable,
        auto_delete: declare.auto_delete,
        internal: declare.internal,
        arguments: declare.arguments,
        hashing: Hashing::default(),
    };
    // An equivalent declaration of an existing exchange is answered from the local catalogue; everything else
    // is decided by the cluster.
    let known = broker
        .catalogue()
        .read()
        .exchange(vhost, &record.name)
        .map(|existing| check_exchange_equivalence(vhost, existing, &record).is_ok());
    if known == Some(true) {
        if record.auto_delete {
            let mut names = caller.redeclared_exchanges.lock();
            names.retain(|name| *name != record.name);
            names.truncate(REDECLARED_MAX - 1);
            names.push_front(record.name);
        }
        return Ok(Reply::Done);
    }
    if known.is_none() {
        check_exchange_name(&record.name)?;
        if let Some(AMQPValue::LongString(alternate)) = record.arguments.inner().get("alternate-exchange") {
            caller.authorize_forwarding(Resource::Exchange(&record.name), &alternate.to_string()).await?;
        }
    }
    broker.change(broker.exchange_declaration(vhost.to_string(), record, None)).await?;
    Ok(Reply::Done)
}

/// Runs the declaration of a queue, and keeps the auto-delete exchanges that the connection has declared before it.
///
/// A recovering client declares its exchange, its queue and their binding. The queue's declaration may have to wait until
/// the queue of the previous connection is deleted, which deletes the exchange too.
pub(super) async fn keeping_exchanges(
    caller: &Caller,
    queue: &str,
    declare: impl Future<Output = Result<Reply, AmqpError>>,
) -> Result<Reply, AmqpError> {
    let (broker, vhost) = (&caller.broker, &caller.vhost);
    let names = caller.redeclared_exchanges.lock().clone();
    let Some(previous) = (!names.is_empty()).then(|| caller.local_queue(queue)).flatten() else {
        return declare.await;
    };
    let exchanges: Vec<ExchangeRecord> = {
        let catalogue = broker.catalogue().read();
        let sources =
            BTreeSet::from_iter(catalogue.bindings_of_queue(previous.id).map(|binding| binding.source));
        let declared = names.iter().filter(|name| sources.contains(*name));
        declared
            .filter_map(|name| catalogue.exchange(vhost, name))
            .filter(|one| one.auto_delete)
            .cloned()
            .collect()
    };
    let reply = declare.await?;
    if caller.local_queue(queue).is_some_and(|current| current.id != previous.id) {
        for exchange in exchanges {
            if broker.catalogue().read().exchange(vhost, &exchange.name).is_none() {
                let exchange = ExchangeRecord { hashing: Hashing::default(), ..exchange };
                broker.change(broker.exchange_declaration(vhost.to_string(), exchange, None)).await?;
            }
        }
    }
    Ok(reply)
}

/// Checks that an exchange exists. A miss is confirmed by a linearizable read before it is reported to the
/// client.
///
/// # Errors
/// Returns 404 if the exchange does not exist.
pub(in crate::client) async fn check_exists(caller: &Caller, name: &str) -> Result<(), AmqpError> {
    let broker = &caller.broker;
    let exists = || broker.catalogue().read().exchange(&caller.vhost, name).is_some();
    if !exists() {
        broker.linearize().await?;
        if !exists() {
            return Err(no_exchange(&caller.vhost, name));
        }
    }
    Ok(())
}

/// Deletes an exchange. Succeeds if it does not exist.
///
/// # Errors
/// Returns 403 if access is refused, 406 if `if_unused` is set and the exchange is in use, or 541 if the
/// cluster does not respond.
pub(in crate::client) async fn delete(caller: &Caller, delete: ExchangeDelete) -> Result<Reply, AmqpError> {
    let vhost = caller.vhost.to_string();
    let command = Command::DeleteExchange { vhost, name: delete.name, if_unused: delete.if_unused };
    caller.broker.change(command).await?;
    // Wait until all nodes have applied the deletion, so that none still reports the exchange as existing.
    caller.broker.wait_for_catalogue_sync().await;
    Ok(Reply::Done)
}
