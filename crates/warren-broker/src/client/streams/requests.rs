//! Authorizes and performs the requests of stream clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_catalogue::{Access, Resource};
use warren_proto::stream::status_request::Extra;
use warren_types::chunk::REFERENCE_MAX_BYTES;
use warren_types::stream::{StreamError, StreamReply, StreamRequest, StreamStats, Subscription};
use warren_types::{AmqpError, QueueSpec};

use super::outcome::{NewSubscription, Outcome, Refusal};
use super::producers::{OwnPublisher, Producer, Sequence};
use super::topology;
use crate::client::authorize::find_stream;
use crate::client::caller::Caller;
use crate::streams::member::Member;
use crate::streams::status::{confirm_leader, resolve, status};

/// `producer` is the connection's publisher whose sequence the request reads, if any. `read` is the sequence that
/// the previous request has read.
pub(super) async fn perform(
    caller: Caller,
    request: StreamRequest,
    producer: Option<OwnPublisher>,
    read: Option<Sequence>,
) -> Result<Outcome, Refusal> {
    let (caller, broker) = (&caller, &caller.broker);
    broker.stall_detector.caught_up().await;
    let reply = match request {
        StreamRequest::DeclarePublisher { id, reference, stream } => {
            let spec = find(caller, Access::Write, &stream).await?;
            let producer = Producer::declare(&broker.streams, spec, reference, read).await?;
            return Ok(Outcome::Publisher(id, producer));
        }
        StreamRequest::Subscribe(parameters) => return subscribe(caller, parameters).await,
        StreamRequest::QueryPublisherSequence { reference, stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            let may_write = caller.require(Access::Write, Resource::Queue(&stream)).await.is_ok();
            return Ok(Outcome::Sequence(
                Sequence::query(&broker.streams, &spec, reference, producer, may_write).await?,
            ));
        }
        StreamRequest::QueryOffset { reference, stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            // StoreOffset has no response, so this is the only place to refuse the name.
            if reference.len() > REFERENCE_MAX_BYTES {
                return Err(Refusal::invalid("an offset's name is longer than 255 bytes"));
            }
            confirm_leader(&broker.streams, &spec).await?;
            let status = status(&broker.streams, &spec, Some(Extra::StoredOffset(reference.into()))).await?;
            StreamReply::Number(status.found.ok_or(StreamError::NoOffset)?)
        }
        StreamRequest::Stats { stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            let status = status(&broker.streams, &spec, None).await?;
            let stats =
                || StreamStats { first: status.first, last_chunk: status.last_chunk, last: status.next - 1 };
            StreamReply::Stats((status.first < status.next).then(stats))
        }
        StreamRequest::ResolveOffset { stream, offset } => {
            let spec = find(caller, Access::Read, &stream).await?;
            StreamReply::Number(resolve(&broker.streams, &spec, offset).await?)
        }
        StreamRequest::Metadata { streams } => metadata(caller, streams).await,
        StreamRequest::Create { stream, arguments } => topology::create(caller, stream, arguments).await?,
        StreamRequest::Delete { stream } => {
            let spec = find(caller, Access::Configure, &stream).await?;
            topology::delete(caller, &spec).await?
        }
        StreamRequest::Route { routing_key, super_stream } => {
            topology::route(caller, &super_stream, &routing_key).await?
        }
        StreamRequest::Partitions { super_stream } => {
            topology::list_partitions(caller, &super_stream).await?
        }
        StreamRequest::CreateSuperStream { name, partitions, arguments } => {
            topology::create_super_stream(caller, &name, &partitions, &arguments).await?
        }
        StreamRequest::DeleteSuperStream { name } => topology::delete_super_stream(caller, &name).await?,
        // The connection checks credentials itself.
        StreamRequest::UpdateSecret(_) => return Err(StreamError::AccessRefused.into()),
    };
    Ok(Outcome::Reply(reply))
}

fn find_local(caller: &Caller, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
    find_stream(&caller.broker.catalogue().read(), &caller.vhost, name).cloned()
}

/// Authorizes access to a stream and looks it up. A miss is confirmed by a linearizable read.
async fn find(caller: &Caller, access: Access, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
    caller.require(access, Resource::Queue(name)).await?;
    if find_local(caller, name).is_err() {
        caller.broker.linearize_miss().await?;
    }
    find_local(caller, name)
}

async fn metadata(caller: &Caller, mut streams: Vec<String>) -> StreamReply {
    let mut seen = BTreeSet::new();
    streams.retain(|name| seen.insert(name.clone()));
    let mut authorized = Vec::with_capacity(streams.len());
    for name in streams {
        let result = topology::require_use(caller, Resource::Queue(&name)).await;
        authorized.push((name, result));
    }
    let is_missing =
        |(name, result): &(String, Result<_, _>)| result.is_ok() && find_local(caller, name).is_err();
    let is_current = !authorized.iter().any(is_missing) || caller.broker.linearize_miss().await.is_ok();
    let describe = |(name, result): (String, Result<(), AmqpError>)| {
        let found =
            result.and_then(|()| find_local(caller, &name)).map_err(|error| Refusal::from(error).code);
        match found {
            Err(StreamError::NotFound) if !is_current => (name, Err(StreamError::NotAvailable)),
            found => (name, found.map(drop)),
        }
    };
    StreamReply::Metadata(authorized.into_iter().map(describe).collect())
}

async fn subscribe(caller: &Caller, parameters: Subscription) -> Result<Outcome, Refusal> {
    let spec = find(caller, Access::Read, &parameters.stream).await?;
    let offset = resolve(&caller.broker.streams, &spec, parameters.offset).await?;
    let mut member = None;
    if let Some(group) = &parameters.group {
        let partition = match &group.super_stream {
            Some(super_stream) => topology::partition_index(caller, super_stream, &spec.name).await?,
            None => None,
        };
        let joined = Member::join(
            Arc::clone(&caller.broker.streams),
            Arc::clone(&spec),
            group.name.clone(),
            partition,
            caller.broker.next_number(),
        );
        member = Some((joined.await?, partition));
    }
    Ok(Outcome::Subscription(Box::new(NewSubscription { parameters, spec, offset, member })))
}
