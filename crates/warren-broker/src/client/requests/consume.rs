//! `basic.consume` (0-9-1 §1.8.3.3).

use std::sync::Arc;

use tokio::sync::oneshot;
use warren_catalogue::{
    QueueKind, TAGS_AND_CREDIT_FORMAT, check_consumer_arguments, consumer_priority, is_stream, no_queue,
};
use warren_proto::catalogue::Command;
use warren_proto::operate::ConsumerInfo;
use warren_proto::session::{ConsumerCredit, Subscribe, SubscribeOutcome};
use warren_types::request::{Consume, REPLY_QUEUE, Reply};
use warren_types::{AckMode, AmqpError, QueueSpec, ReplyCode, SubscriptionId};

use super::ask::{LEADER_TIMEOUT, leader_timeout};
use super::get::is_single_active;
use super::performed::{Effect, RequestResult};
use super::{direct_reply, stream};
use crate::client::caller::Caller;
use crate::client::consuming::consumer_timeout::{consumer_timeout_ms, timeout_argument_ms};
use crate::session::handle::SessionInput;

/// Starts a consumer.
pub(in crate::client) async fn consume(
    caller: &Caller,
    consume: Consume,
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
    });
    match subscribe(caller, consume, subscription).await {
        Ok((reply, spec)) => {
            let tag = match &reply {
                Reply::Consumed { tag, .. } => tag.clone(),
                _ => String::new(),
            };
            let info = Box::new(ConsumerInfo { tag, ..*info });
            let (queue, auto_delete) = (spec.id, spec.auto_delete);
            let counts = QueueKind::of(&spec.arguments) == QueueKind::Quorum;
            let timeout_ms = timeout_argument_ms(&info.arguments).unwrap_or_else(|| {
                consumer_timeout_ms(&caller.broker, &caller.broker.catalogue().read(), &spec)
            });
            let effect = Effect::Consumer {
                subscription,
                host: spec.host,
                queue,
                auto_delete,
                counts,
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
    match subscribe_to(caller, consume, Arc::clone(&spec), subscription).await {
        Ok((reply, queue)) => RequestResult::with(Ok(reply), Effect::ReplyConsumer { subscription, queue }),
        Err(error) => {
            // Delete the reply queue now. Otherwise it would remain until the connection closes.
            let _goes_with_its_owner = caller.broker.change(Command::DeleteQueue { queue: spec.id }).await;
            refused(error)
        }
    }
}

async fn subscribe(
    caller: &Caller,
    consume: Consume,
    subscription: SubscriptionId,
) -> Result<(Reply, Arc<QueueSpec>), AmqpError> {
    let spec = caller.queue(&consume.queue).await?;
    subscribe_to(caller, consume, spec, subscription).await
}

async fn subscribe_to(
    caller: &Caller,
    consume: Consume,
    spec: Arc<QueueSpec>,
    subscription: SubscriptionId,
) -> Result<(Reply, Arc<QueueSpec>), AmqpError> {
    check_consumer_arguments(&spec, &consume.arguments)?;
    if consume.uses_credit {
        check_credit_support(caller)?;
    }
    let single_active = is_single_active(&spec);
    // The exclusive flag applies only to classic queues. Stream consumers are never exclusive, and quorum
    // queues ignore the flag.
    let exclusive = consume.exclusive && QueueKind::of(&spec.arguments) == QueueKind::Classic;
    if single_active && exclusive {
        return Err(exclusive_use(&spec));
    }
    let priority = consumer_priority(&consume.arguments);
    let offset = stream::offset(&consume, &spec)?;
    let filter = if offset.is_some() { stream::filter(&consume.arguments) } else { None };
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
            offset,
            filter,
            credit: consume.uses_credit.then(ConsumerCredit::default),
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
        Ok(Some(SubscribeOutcome::Subscribed)) => {
            let tag = if consume.tag.is_empty() { caller.broker.consumer_tag() } else { consume.tag };
            Ok((Reply::Consumed { tag, subscription }, spec))
        }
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

/// Returns an error if any node runs an older release, because that node would ignore consumer credit if it
/// became the queue's leader.
fn check_credit_support(caller: &Caller) -> Result<(), AmqpError> {
    let catalogue = caller.broker.catalogue().read();
    // A member that has not started yet has not reported its format.
    let Some(old) =
        catalogue.nodes().find(|node| node.incarnation > 0 && node.log_format < TAGS_AND_CREDIT_FORMAT)
    else {
        return Ok(());
    };
    let text = format!("node '{}' must be upgraded before consumers can grant credit", old.name);
    Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
}

/// Returns the 403 error for a conflict with an exclusive consumer.
fn exclusive_use(spec: &QueueSpec) -> AmqpError {
    AmqpError::new(
        ReplyCode::AccessRefused,
        format!("queue '{}' in vhost '{}' in exclusive use", spec.name, spec.vhost),
    )
}
