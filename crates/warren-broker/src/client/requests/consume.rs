//! `basic.consume` (0-9-1 §1.8.3.3).

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use warren_api::calls::ConsumerInfo;
use warren_catalogue::{check_consumer_arguments, consumer_priority, is_stream, no_queue};
use warren_proto::catalogue::Command;
use warren_proto::session::{ConsumerCredit, Subscribe, SubscribeOutcome};
use warren_types::history::Actor;
use warren_types::link::LinkReply;
use warren_types::request::{Consume, REPLY_QUEUE, Reply};
use warren_types::{AckMode, AmqpError, QueueSpec, ReplyCode, SubscriptionId};

use super::get::is_single_active;
use super::performed::{Effect, RequestResult};
use super::{direct_reply, link, stream};
use crate::client::caller::Caller;
use crate::client::consuming::consumer_timeout::{consumer_timeout_ms, timeout_argument_ms};
use crate::session::ask::{LEADER_TIMEOUT, leader_timeout};
use crate::session::handle::SessionInput;

/// Starts a consumer. `filters` holds the AMQP 1.0 filters of a stream consumer, or is empty.
pub(in crate::client) async fn consume(
    caller: &Caller,
    consume: Consume,
    filters: Bytes,
    subscription: SubscriptionId,
) -> RequestResult {
    if consume.queue == REPLY_QUEUE {
        return consume_replies(caller, consume, subscription).await;
    }
    let info = Box::new(ConsumerInfo {
        tag: String::new(),
        queue: consume.queue.clone(),
        ack_required: consume.ack_mode == AckMode::Manual,
        exclusive: consume.exclusive,
        prefetch: consume.prefetch,
        arguments: consume.arguments.clone(),
        session: caller.broker.session_id().0,
        subscription: subscription.0,
        timeout_ms: 0,
        offset: None,
    });
    let consume_tag = consume.tag.clone();
    match subscribe(caller, consume, filters, subscription).await {
        Ok((reply, spec)) => {
            let tag = match &reply {
                Reply::Consumed { tag, .. } => tag.clone(),
                _ => consume_tag,
            };
            let (queue, auto_delete) = (spec.id, spec.auto_delete);
            let timeout_ms = timeout_argument_ms(&info.arguments).unwrap_or_else(|| {
                consumer_timeout_ms(&caller.broker, &caller.broker.catalogue().read(), &spec)
            });
            let info = Box::new(ConsumerInfo { tag, timeout_ms, ..*info });
            let effect = Effect::Consumer {
                subscription,
                host: spec.host,
                queue,
                auto_delete,
                reads: is_stream(&spec.arguments),
                timeout_ms,
                info,
            };
            RequestResult::with(Ok(reply), effect)
        }
        Err(error) => RequestResult::with(Err(error), Effect::NoConsumer { subscription }),
    }
}

/// Starts a direct reply-to consumer. The connection has already checked that the channel may have one.
async fn consume_replies(caller: &Caller, consume: Consume, subscription: SubscriptionId) -> RequestResult {
    let refused = |error| RequestResult::with(Err(error), Effect::NoConsumer { subscription });
    let spec = match direct_reply::open(caller).await {
        Ok(spec) => spec,
        Err(error) => return refused(error),
    };
    match subscribe_to(caller, consume, Bytes::new(), Arc::clone(&spec), subscription).await {
        Ok((reply, queue)) => RequestResult::with(Ok(reply), Effect::ReplyConsumer { subscription, queue }),
        Err(error) => {
            // Delete the reply queue now. Otherwise it would remain until the connection closes.
            let _goes_with_its_owner =
                caller.broker.change(Command::DeleteQueue { queue: spec.id, deletion: None }).await;
            refused(error)
        }
    }
}

async fn subscribe(
    caller: &Caller,
    consume: Consume,
    filters: Bytes,
    subscription: SubscriptionId,
) -> Result<(Reply, Arc<QueueSpec>), AmqpError> {
    let spec = caller.queue(&consume.queue).await?;
    subscribe_to(caller, consume, filters, spec, subscription).await
}

async fn subscribe_to(
    caller: &Caller,
    consume: Consume,
    filters: Bytes,
    spec: Arc<QueueSpec>,
    subscription: SubscriptionId,
) -> Result<(Reply, Arc<QueueSpec>), AmqpError> {
    check_consumer_arguments(&spec, &consume.arguments)?;
    let single_active = is_single_active(&spec);
    // The exclusive flag applies only to classic queues. Stream consumers are never exclusive, and quorum
    // queues ignore the flag.
    let exclusive = consume.exclusive && caller.broker.catalogue().read().serves_classic_clients(&spec);
    if single_active && exclusive {
        return Err(exclusive_use(&spec));
    }
    let priority = consumer_priority(&consume.arguments);
    let offset = stream::offset(&consume, &spec)?;
    let filter = stream::filter(&consume.arguments, filters, &spec)?;
    let tag = if consume.tag.is_empty() && !consume.uses_credit {
        caller.broker.consumer_tag()
    } else {
        consume.tag
    };
    let (outcome, told) = oneshot::channel();
    let input = SessionInput::Subscribe {
        subscribe: Subscribe {
            subscription,
            queue: spec.id,
            prefetch: consume.prefetch.into(),
            exclusive,
            priority,
            ack_mode: consume.ack_mode,
            single_active,
            active: None,
            order: None,
            offset,
            filter,
            credit: consume.uses_credit.then(ConsumerCredit::default),
            actor: Actor {
                consumer: tag.as_str().into(),
                ..crate::audit::Actor::for_history(Arc::clone(&caller.user))
            },
        },
        mailbox: caller.mailbox.clone(),
        outcome,
    };
    let session = caller.broker.session(spec.host);
    let sent = async {
        session.inputs().send(input).await.ok()?;
        told.await.ok()
    };
    let told = tokio::time::timeout(LEADER_TIMEOUT, sent).await;
    match told {
        Ok(Some(SubscribeOutcome::Subscribed)) if consume.uses_credit => {
            let reply = LinkReply::Consuming(subscription, Arc::clone(&spec), link::queue_type(&spec));
            Ok((Reply::Link(reply), spec))
        }
        Ok(Some(SubscribeOutcome::Subscribed)) => Ok((Reply::Consumed { tag, subscription }, spec)),
        Ok(Some(SubscribeOutcome::ExclusiveUse)) => Err(exclusive_use(&spec)),
        Ok(Some(SubscribeOutcome::NoQueue)) => Err(no_queue(&spec.vhost, &spec.name)),
        Ok(None) | Err(_) => {
            // Unsubscribe in case the leader accepts the consumer after the timeout, which would leave it
            // orphaned.
            let _stopping = session.inputs().send(SessionInput::Unsubscribe(subscription)).await;
            Err(leader_timeout(&spec))
        }
    }
}

/// Returns the 403 error for a conflict with an exclusive consumer.
fn exclusive_use(spec: &QueueSpec) -> AmqpError {
    AmqpError::new(
        ReplyCode::AccessRefused,
        format!("queue '{}' in vhost '{}' in exclusive use", spec.name, spec.vhost),
    )
}
