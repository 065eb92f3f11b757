//! `exchange.declare` and `exchange.delete` (0-9-1 §1.6).

use warren_catalogue::{
    ExchangeKind, ExchangeRecord, Hashing, Resource, check_exchange_equivalence, check_exchange_name,
    no_exchange,
};
use warren_proto::catalogue::Command;
use warren_types::request::{ExchangeDeclare, ExchangeDelete, Reply};
use warren_types::{AMQPValue, AmqpError};

use crate::client::caller::Caller;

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
