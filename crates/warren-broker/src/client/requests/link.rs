//! The requests with which links attach, and those of the AMQP 1.0 management node.

use std::sync::Arc;

use warren_catalogue::{QueueKind, no_queue};
use warren_proto::session::SessionRequest;
use warren_types::link::{BindingPath, LinkReply, LinkRequest, QueueDetails, QueueType};
use warren_types::request::{QueueDeclare, Reply};
use warren_types::{AMQPValue, AmqpError, FieldTable, QueueHost, QueueSpec, ReplyCode, SubscriptionId};

use super::performed::RequestResult;
use super::{consume, declare, exchange};
use crate::client::authorize::check_publishable;
use crate::client::caller::Caller;
use crate::session::ask::{LEADER_TIMEOUT, leader_counts};

/// Performs an authorized request. `generated_name` is the name of a temporary queue.
pub(super) async fn perform(
    caller: &Caller,
    request: LinkRequest,
    generated_name: Option<String>,
    subscription: SubscriptionId,
) -> RequestResult {
    match request {
        LinkRequest::CheckTarget { exchange, queue } => check_target(caller, &exchange, queue).await.into(),
        LinkRequest::Consume { consume, filters } => {
            consume::consume(caller, consume, filters, subscription).await
        }
        LinkRequest::DeclareTemporary(_) => declare::declare(caller, temporary_queue(), generated_name).await,
        LinkRequest::CheckBrowsable(name) => check_browsable(caller, &name).await.into(),
        LinkRequest::DescribeQueue(name) => describe(caller, &name, false).await.into(),
        LinkRequest::DescribeDeclared(name) => describe(caller, &name, true).await.into(),
        LinkRequest::ListBindings(path) => list_bindings(caller, &path).await.into(),
    }
}

pub(super) fn queue_type(spec: &QueueSpec) -> QueueType {
    match QueueKind::of(&spec.arguments) {
        QueueKind::Classic => QueueType::Classic,
        QueueKind::Quorum => QueueType::Quorum,
        QueueKind::Stream => QueueType::Stream,
    }
}

async fn check_target(caller: &Caller, exchange: &str, queue: Option<String>) -> Result<Reply, AmqpError> {
    exchange::check_exists(caller, exchange).await?;
    if let Some(queue) = queue {
        find_queue(caller, &queue).await?;
    }
    let catalogue = caller.broker.catalogue().read();
    check_publishable(&catalogue, &caller.vhost, exchange).map(|()| Reply::Done)
}

async fn check_browsable(caller: &Caller, name: &str) -> Result<Reply, AmqpError> {
    let spec = find_queue(caller, name).await?;
    if queue_type(&spec) == QueueType::Stream {
        return Ok(Reply::Done);
    }
    let text = format!("queue '{name}' cannot be browsed: only streams support distribution-mode copy");
    Err(AmqpError::new(ReplyCode::NotImplemented, text))
}

/// Looks up a queue, which may be exclusive to another connection.
async fn find_queue(caller: &Caller, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
    if caller.local_queue(name).is_none() {
        caller.broker.linearize().await?;
    }
    caller.local_queue(name).ok_or_else(|| no_queue(&caller.vhost, name))
}

fn temporary_queue() -> QueueDeclare {
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".into()));
    QueueDeclare {
        name: String::new(),
        passive: false,
        durable: true,
        exclusive: true,
        auto_delete: false,
        no_wait: true,
        arguments,
    }
}

async fn describe(caller: &Caller, name: &str, is_declaration: bool) -> Result<Reply, AmqpError> {
    let (broker, spec) = (&caller.broker, find_queue(caller, name).await?);
    let request = SessionRequest::Info { queue: spec.id, uses: false, after_deaths: false };
    let (messages, consumers) = match is_declaration {
        true => declare::counts_unless_unavailable(broker, &spec, request).await?,
        false => leader_counts(&broker.sessions, &spec, request, LEADER_TIMEOUT).await?,
    };
    let leader = match spec.host {
        QueueHost::Node(node, _) => Some(node),
        QueueHost::Shard(shard) => broker.leader_of(shard.into()),
    };
    let catalogue = broker.catalogue().read();
    let replicas = match spec.host {
        QueueHost::Node(node, _) => vec![node],
        QueueHost::Shard(shard) => {
            catalogue.shard(shard).map(|shard| shard.replicas.clone()).unwrap_or_default()
        }
    };
    let name_of = |node| catalogue.node(node).map(|node| node.name.clone());
    Ok(Reply::Link(LinkReply::Queue(Box::new(QueueDetails {
        queue_type: queue_type(&spec),
        spec,
        messages,
        consumers,
        leader: leader.and_then(name_of),
        replicas: replicas.into_iter().filter_map(name_of).collect(),
    }))))
}

async fn list_bindings(caller: &Caller, path: &BindingPath) -> Result<Reply, AmqpError> {
    caller.broker.linearize().await?;
    let (catalogue, vhost) = (caller.broker.catalogue().read(), &caller.vhost);
    let mut bindings: Vec<_> = match path.is_to_queue {
        true => catalogue
            .queue(vhost, &path.destination)
            .into_iter()
            .flat_map(|queue| catalogue.bindings_of_queue(queue.id))
            .collect(),
        false => catalogue.bindings_to_exchange(vhost, &path.destination).collect(),
    };
    bindings.retain(|binding| binding.source == path.source && binding.routing_key == path.key);
    Ok(Reply::Link(LinkReply::Bindings(bindings.into_iter().map(|binding| binding.arguments).collect())))
}
