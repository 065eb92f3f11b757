//! Executes channel requests, with one file for each kind of request. A request may wait for the catalogue or
//! for a queue's leader without blocking the connection.

pub(super) mod bind;
pub(super) mod consume;
pub(crate) mod dead_letter_barrier;
pub(super) mod declare;
pub(crate) mod delete;
pub(super) mod direct_reply;
pub(super) mod exchange;
pub(super) mod get;
pub(super) mod in_flight;
pub(super) mod link;
mod name_prefix;
pub(crate) mod performed;
pub(super) mod purge;
pub(crate) mod recent_history;
pub(crate) mod stream;
pub(super) mod subscribe;

use bytes::Bytes;
use warren_types::link::LinkRequest;
use warren_types::request::{Reply, Request};
use warren_types::{AmqpError, ReplyCode, SubscriptionId};

use self::performed::{Effect, RequestResult};
use crate::client::caller::Caller;

/// Authorizes and performs a request. `subscription` is the ID that a new consumer gets.
pub(crate) async fn perform(
    caller: Caller,
    mut request: Request,
    subscription: SubscriptionId,
) -> RequestResult {
    caller.broker.stall_detector.caught_up().await;
    let generated_name = match &mut request {
        Request::QueueDeclare(declare) => match name_prefix::take(declare) {
            Ok(prefix) => (declare.name.is_empty() && !declare.passive)
                .then(|| caller.broker.queue_name(prefix.as_deref())),
            Err(error) => return Err(error).into(),
        },
        Request::Link(request) => match &**request {
            LinkRequest::DeclareTemporary(label) => Some(caller.broker.temporary_queue_name(label)),
            _ => None,
        },
        _ => None,
    };
    if let Err(error) = caller.authorize(&request, generated_name.as_deref()).await {
        return Err(error).into();
    }
    match request {
        Request::ExchangeDeclare(declare) => exchange::declare(&caller, declare).await.into(),
        Request::ExchangeDelete(delete) => exchange::delete(&caller, delete).await.into(),
        Request::ExchangeBind(bind) => bind::exchange(&caller, bind, bind::Change::Bind).await.into(),
        Request::ExchangeUnbind(bind) => bind::exchange(&caller, bind, bind::Change::Unbind).await.into(),
        Request::QueueDeclare(declare) => declare::declare(&caller, declare, generated_name).await,
        Request::QueueBind(bind) => {
            RequestResult::with(bind::queue(&caller, bind, bind::Change::Bind).await, Effect::Binding)
        }
        Request::QueueUnbind(bind) => bind::queue(&caller, bind, bind::Change::Unbind).await.into(),
        Request::QueuePurge(purge) => purge::purge(&caller, &purge.queue).await.into(),
        Request::QueueDelete(delete) => {
            delete::delete(&caller, &delete.queue, delete.if_unused, delete.if_empty)
                .await
                .map(Reply::Deleted)
                .into()
        }
        Request::Consume(consume) => consume::consume(&caller, consume, Bytes::new(), subscription).await,
        Request::Link(request) => {
            Box::pin(link::perform(&caller, *request, generated_name, subscription)).await
        }
        Request::Get(get) => get::get(&caller, get).await.into(),
        Request::UpdateSecret(update) => {
            let renewed =
                Box::pin(caller.principal.renew(&caller.broker.authenticator, &update.secret, &caller.vhost))
                    .await;
            RequestResult::with(renewed.map(|()| Reply::Done), Effect::Rechecked)
        }
        // `in_flight` handles these requests, since they need the connection's own state.
        Request::Cancel(_) | Request::Recover(_) | Request::TxCommit(_) => {
            Err(AmqpError::new(ReplyCode::InternalError, "the request was dispatched incorrectly")).into()
        }
    }
}
