//! Authorizes and performs the stream protocol's requests that create, look up and delete streams and super streams.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use warren_api::calls::Traffic;
use warren_catalogue::routing::{RouteInput, RouteSet};
use warren_catalogue::{Access, Resource};
use warren_types::request::{QueueDeclare, Request};
use warren_types::stream::{StreamError, StreamReply};
use warren_types::{AMQPValue, AmqpError, FieldTable, QueueSpec, ReplyCode, SubscriptionId};

use super::outcome::Refusal;
use super::super_streams::{self, SuperStreamError, partitions};
use crate::client::caller::Caller;
use crate::client::requests::{self, delete::delete_queue};

/// The maximum length of a name or a binding key, as in AMQP.
const NAME_MAX_BYTES: usize = 255;
/// The time without progress after which a super stream no longer counts as being created.
const CREATION_STEP_MAX: Duration = Duration::from_millis(750);

pub(super) async fn create(
    caller: &Caller,
    name: String,
    arguments: FieldTable,
) -> Result<StreamReply, Refusal> {
    check_name(&name)?;
    caller.require(Access::Configure, Resource::Queue(&name)).await?;
    // This node may not know yet that another one has just created or deleted the stream.
    caller.broker.linearize().await?;
    let existing = caller.local_queue(&name);
    declare_stream(caller, name, arguments).await?;
    if existing.is_some() { Err(StreamError::AlreadyExists.into()) } else { Ok(StreamReply::Done) }
}

/// Deletes a stream that the caller may configure.
pub(super) async fn delete(caller: &Caller, spec: &Arc<QueueSpec>) -> Result<StreamReply, Refusal> {
    delete_queue(&caller.broker, spec, false, false).await?;
    Ok(StreamReply::Done)
}

pub(super) async fn create_super_stream(
    caller: &Caller,
    name: &str,
    partitions: &[(String, String)],
    arguments: &FieldTable,
) -> Result<StreamReply, Refusal> {
    let streams: Vec<String> = partitions.iter().map(|(stream, _)| stream.clone()).collect();
    streams.iter().map(String::as_str).chain([name]).try_for_each(check_name)?;
    if streams.is_empty() || streams.iter().collect::<BTreeSet<_>>().len() < streams.len() {
        return Err(Refusal::invalid("a super stream needs partitions with distinct names"));
    }
    if partitions.iter().any(|(_, key)| key.len() > NAME_MAX_BYTES) {
        return Err(Refusal::invalid("a binding key is longer than 255 bytes"));
    }
    authorize_super_stream(caller, name, &streams).await?;
    match super_streams::create(&caller.broker, &caller.vhost, name, partitions, arguments).await {
        Ok(()) => {
            let count = streams.len() as u64;
            let declared = Traffic { queue_declared: count, queue_created: count, ..Traffic::default() };
            caller.broker.clients.traffic().add(declared);
            Ok(StreamReply::Done)
        }
        Err(SuperStreamError::Exists(_)) => {
            await_creation(caller, name, &streams).await;
            Err(StreamError::AlreadyExists.into())
        }
        Err(SuperStreamError::Failed(error)) => Err(error.into()),
    }
}

pub(super) async fn delete_super_stream(caller: &Caller, name: &str) -> Result<StreamReply, Refusal> {
    caller.require(Access::Configure, Resource::Exchange(name)).await?;
    let streams = partitions(&caller.broker, &caller.vhost, name).await?;
    authorize_super_stream(caller, name, &streams).await?;
    super_streams::delete(&caller.broker, &caller.vhost, name, &streams).await?;
    Ok(StreamReply::Done)
}

pub(super) async fn list_partitions(caller: &Caller, name: &str) -> Result<StreamReply, Refusal> {
    require_use(caller, Resource::Exchange(name)).await?;
    let streams = partitions(&caller.broker, &caller.vhost, name).await?;
    for stream in &streams {
        require_use(caller, Resource::Queue(stream)).await?;
    }
    Ok(StreamReply::Streams(streams))
}

/// Checks that the user may read from or write to a resource.
pub(super) async fn require_use(caller: &Caller, resource: Resource<'_>) -> Result<(), AmqpError> {
    match caller.require(Access::Read, resource).await {
        Ok(()) => Ok(()),
        Err(_) => caller.require(Access::Write, resource).await,
    }
}

pub(super) async fn route(caller: &Caller, name: &str, key: &str) -> Result<StreamReply, Refusal> {
    caller.require(Access::Write, Resource::Exchange(name)).await?;
    caller.broker.linearize_miss().await?;
    let streams: Vec<String> = {
        let (catalogue, mut routes) = (caller.broker.catalogue().read(), RouteSet::default());
        catalogue.route(&caller.vhost, name, RouteInput::new(&[key], &|| None), &mut routes)?;
        routes.iter().filter_map(|(_, queue)| Some(catalogue.queue_by_id(queue)?.name.to_string())).collect()
    };
    for stream in &streams {
        caller.require(Access::Write, Resource::Queue(stream)).await?;
    }
    Ok(StreamReply::Streams(streams))
}

/// Returns a stream's index in a super stream, or `None` if it is not one of its partitions.
pub(super) async fn partition_index(
    caller: &Caller,
    name: &str,
    stream: &str,
) -> Result<Option<u32>, AmqpError> {
    match partitions(&caller.broker, &caller.vhost, name).await {
        Ok(streams) => {
            Ok((0..).zip(streams).find(|(_, partition)| partition == stream).map(|(index, _)| index))
        }
        Err(error) if error.code == ReplyCode::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Waits while another client is still creating a super stream. The instances of an application often start together,
/// and each keeps the first list of partitions that it gets.
async fn await_creation(caller: &Caller, name: &str, streams: &[String]) {
    let mut progress = None;
    loop {
        let bindings = caller.broker.catalogue().read().bindings_of_exchange(&caller.vhost, name).count();
        let now =
            Some((streams.iter().filter(|stream| caller.local_queue(stream).is_some()).count(), bindings));
        if bindings >= streams.len() || now <= std::mem::replace(&mut progress, now) {
            return;
        }
        tokio::time::sleep(CREATION_STEP_MAX).await;
    }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > NAME_MAX_BYTES || name.starts_with("amq.") {
        return Err(Refusal::invalid(
            "a stream's name must have 1 to 255 bytes, and must not start with 'amq.'",
        ));
    }
    Ok(())
}

/// Checks all permissions in advance, so that a refusal has no effect.
async fn authorize_super_stream(caller: &Caller, name: &str, streams: &[String]) -> Result<(), AmqpError> {
    caller.require(Access::Configure, Resource::Exchange(name)).await?;
    caller.require(Access::Read, Resource::Exchange(name)).await?;
    for stream in streams {
        caller.require(Access::Configure, Resource::Queue(stream)).await?;
        caller.require(Access::Write, Resource::Queue(stream)).await?;
    }
    Ok(())
}

async fn declare_stream(caller: &Caller, name: String, mut arguments: FieldTable) -> Result<(), AmqpError> {
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("stream".into()));
    let declare = QueueDeclare {
        name,
        passive: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        no_wait: true,
        arguments,
    };
    let request = Request::QueueDeclare(declare);
    Box::pin(requests::perform(caller.clone(), request, SubscriptionId(0))).await.reply.map(drop)
}
