//! `basic.get` (0-9-1 §1.8.3.10).

use warren_catalogue::QueueKind;
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::request::{FetchedMessage, Get, Reply};
use warren_types::{AMQPValue, AmqpError, DeliveryCounts, DeliveryRef, QueueSpec, ReplyCode};

use super::stream;
use crate::client::caller::Caller;
use crate::session::ask::{request_with_host, unexpected};

/// Returns whether the queue was declared with `x-single-active-consumer`.
pub(in crate::client) fn is_single_active(spec: &QueueSpec) -> bool {
    spec.arguments.inner().get("x-single-active-consumer") == Some(&AMQPValue::Boolean(true))
}

/// Fetches one message, if the queue has any. With automatic acknowledgement, the connection settles the
/// message when it sends it.
///
/// # Errors
/// Returns 403 if access is refused, 404 if the queue does not exist, 405 if the queue is locked, or 541 if
/// its leader does not respond.
pub(in crate::client) async fn get(caller: &Caller, get: Get) -> Result<Reply, AmqpError> {
    let name = &get.queue;
    let spec = caller.queue(name).await?;
    stream::refuse("basic.get", &spec)?;
    let kind = QueueKind::of(&spec.arguments);
    if is_single_active(&spec) && !caller.broker.catalogue().read().serves_classic_clients(&spec) {
        let text = format!(
            "cannot obtain access to locked queue '{}' in vhost '{}'. basic.get operations are not supported \
             by quorum queues with single active consumer",
            spec.name, spec.vhost
        );
        return Err(AmqpError::new(ReplyCode::ResourceLocked, text));
    }
    let user = crate::audit::Actor::for_history(caller.user.clone());
    let request = SessionRequest::Get { queue: spec.id, ack_mode: get.ack_mode, user };
    let (response, host) = request_with_host(&caller.broker.sessions, &spec, request).await?;
    match response {
        SessionResponse::Got { delivery: None, .. } => Ok(Reply::Got(None)),
        SessionResponse::Got { delivery: Some(delivery), remaining } => {
            Ok(Reply::Got(Some(FetchedMessage {
                source: DeliveryRef { host, queue: spec.id, position: delivery.position, subscription: None },
                redelivered: delivery.redelivered,
                // RabbitMQ reports delivery counts only for quorum queues.
                counts: match kind {
                    QueueKind::Quorum => {
                        DeliveryCounts { acquired: delivery.acquired_count, failed: delivery.delivery_count }
                    }
                    QueueKind::Classic | QueueKind::Stream => DeliveryCounts::default(),
                },
                message: delivery.message,
                remaining,
            })))
        }
        other => Err(unexpected(&other)),
    }
}
