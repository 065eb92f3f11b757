//! Handles `queue.delete` (0-9-1 §1.7.2.9). The queue's leader checks `if-unused` and `if-empty`, and the
//! queue is then removed from the catalogue.

use std::sync::Arc;

use warren_api::calls::Traffic;
use warren_catalogue::QueueKind;
use warren_proto::catalogue::Command;
use warren_proto::session::{DeleteOutcome, SessionRequest, SessionResponse};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use crate::client::caller::Caller;
use crate::context::{Broker, ParkedMessages};
use crate::session::ask::{ask, unexpected};

/// Deletes a queue and returns its number of ready messages, or 0 if the queue does not exist.
///
/// # Errors
/// Returns 403 if access is refused, 405 if the queue is exclusive to another connection, 406 if it is in use
/// or not empty, 540 if `if_unused` or `if_empty` is set for a quorum queue, or 541 if the cluster does not
/// respond.
pub(in crate::client) async fn delete(
    caller: &Caller,
    name: &str,
    if_unused: bool,
    if_empty: bool,
) -> Result<u64, AmqpError> {
    let spec = match caller.queue(name).await {
        Ok(spec) => spec,
        Err(error) if error.code == ReplyCode::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };
    let serves_classic_clients = caller.broker.catalogue().read().serves_classic_clients(&spec);
    let (if_unused, if_empty) = match QueueKind::of(&spec.arguments) {
        QueueKind::Classic => (if_unused, if_empty),
        QueueKind::Quorum if serves_classic_clients => (if_unused, if_empty),
        QueueKind::Quorum if if_unused => return Err(unsupported(&spec, "if-unused")),
        QueueKind::Quorum if if_empty => return Err(unsupported(&spec, "if-empty")),
        QueueKind::Quorum => (false, false),
        QueueKind::Stream => {
            // RabbitMQ ignores both flags for a stream, and always reports 0 messages.
            return delete_queue(&caller.broker, &spec, false, false).await.map(|_| 0);
        }
    };
    delete_queue(&caller.broker, &spec, if_unused, if_empty).await
}

fn unsupported(spec: &QueueSpec, flag: &str) -> AmqpError {
    let text = format!(
        "cannot delete queue '{}' in vhost '{}'. queue.delete operations with {flag} flag set are not \
         supported by quorum queues",
        spec.name, spec.vhost
    );
    AmqpError::new(ReplyCode::NotImplemented, text)
}

/// Deletes a queue on behalf of a client or an operator.
pub(crate) async fn delete_queue(
    broker: &Broker,
    spec: &Arc<QueueSpec>,
    if_unused: bool,
    if_empty: bool,
) -> Result<u64, AmqpError> {
    let parked = if if_empty { ParkedMessages::Keep } else { ParkedMessages::Remove };
    delete_queue_with(broker, spec, if_unused, if_empty, parked).await
}

/// Like [`delete_queue`], for a caller that decides about the parked messages.
pub(crate) async fn delete_queue_with(
    broker: &Broker,
    spec: &Arc<QueueSpec>,
    if_unused: bool,
    if_empty: bool,
    parked: ParkedMessages,
) -> Result<u64, AmqpError> {
    let messages = loop {
        let same_host = broker.catalogue().read().same_host(spec.id);
        let messages = check(broker, spec, if_unused, if_empty).await?;
        let preconditions = if if_unused || if_empty { same_host } else { Vec::new() };
        let deletion = match parked {
            ParkedMessages::Keep => broker.deletion(spec.id, parked).await,
            // `change_if` fills this in.
            ParkedMessages::Remove => None,
        };
        let command = Command::DeleteQueue { queue: spec.id, deletion };
        let Err(error) = broker.change_if(preconditions.clone(), command).await else { break messages };
        // If the queue has moved, its new host must check it again.
        if error.code != ReplyCode::PreconditionFailed
            || broker.linearize().await.is_err()
            || broker.catalogue().read().check_preconditions(&preconditions).is_ok()
        {
            return Err(error);
        }
    };
    crate::audit::timeline::record_deleted_messages(broker.timeline(), spec, messages);
    // From now on, other nodes must neither report this queue nor publish to it.
    broker.wait_for_catalogue_sync().await;
    broker.clients.traffic().add(Traffic { queue_deleted: 1, ..Traffic::default() });
    Ok(messages)
}

/// Has the leader of a delayed-message exchange's holding queue refuse further messages, so that the exchange can be
/// deleted without a loss. If the caller does not delete the exchange, the leader does, unless it has bindings.
///
/// # Errors
/// Returns 406 if the exchange holds messages, or 541 if the cluster does not respond.
pub(crate) async fn close_holding_queue(
    broker: &Broker,
    vhost: &str,
    exchange: &str,
) -> Result<(), AmqpError> {
    let Some(spec) = broker.catalogue().read().holding_queue(vhost, exchange).cloned() else { return Ok(()) };
    match check(broker, &spec, false, true).await {
        Err(error) if error.code == ReplyCode::PreconditionFailed => {
            let text = format!("exchange '{exchange}' in vhost '{vhost}' holds delayed messages");
            Err(AmqpError::new(error.code, text))
        }
        checked => checked.map(drop),
    }
}

/// Has the queue's leader check the conditions, and returns the number of ready messages.
async fn check(broker: &Broker, spec: &QueueSpec, if_unused: bool, if_empty: bool) -> Result<u64, AmqpError> {
    match ask(&broker.sessions, spec, SessionRequest::CheckDelete { queue: spec.id, if_unused, if_empty })
        .await
    {
        Ok(SessionResponse::CheckDelete(DeleteOutcome::Allowed { messages })) => Ok(messages),
        Ok(SessionResponse::CheckDelete(DeleteOutcome::InUse)) => Err(precondition_failed(spec, "in use")),
        Ok(SessionResponse::CheckDelete(DeleteOutcome::NotEmpty)) => {
            Err(precondition_failed(spec, "not empty"))
        }
        Ok(other) => Err(unexpected(&other)),
        // Another client has deleted the queue in the meantime.
        Err(error) if error.code == ReplyCode::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

fn precondition_failed(spec: &QueueSpec, why: &str) -> AmqpError {
    AmqpError::new(
        ReplyCode::PreconditionFailed,
        format!("queue '{}' in vhost '{}' {why}", spec.name, spec.vhost),
    )
}
