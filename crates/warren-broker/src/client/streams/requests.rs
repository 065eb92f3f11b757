//! Authorizes and performs the requests of stream clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_catalogue::Access;
use warren_proto::stream::status_request::Extra;
use warren_types::stream::{StreamError, StreamReply, StreamRequest, StreamStats, Subscription};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::outcome::{NewSubscription, Outcome, Refusal};
use super::topology;
use crate::client::authorize::authorize_stream;
use crate::client::caller::Caller;
use crate::streams::member::Member;
use crate::streams::state::check_upgraded;
use crate::streams::status::{resolve, status};

pub(super) async fn perform(caller: Caller, request: StreamRequest) -> Result<Outcome, Refusal> {
    let (caller, broker) = (&caller, &caller.broker);
    broker.stall_detector().caught_up().await;
    let reply = match request {
        StreamRequest::DeclarePublisher { id, reference, stream } => {
            let spec = find(caller, Access::Write, &stream).await?;
            check_upgraded(&broker.catalogue().read())?;
            return Ok(Outcome::Publisher { id, reference, spec });
        }
        StreamRequest::Subscribe(parameters) => return subscribe(caller, parameters).await,
        StreamRequest::QueryPublisherSequence { reference, stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            let status = status(broker, &spec, Some(Extra::Producer(reference.into()))).await?;
            StreamReply::Number(status.found.unwrap_or(0))
        }
        StreamRequest::QueryOffset { reference, stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            let status = status(broker, &spec, Some(Extra::StoredOffset(reference.into()))).await?;
            StreamReply::Number(status.found.ok_or(StreamError::NoOffset)?)
        }
        StreamRequest::Stats { stream } => {
            let spec = find(caller, Access::Read, &stream).await?;
            let status = status(broker, &spec, None).await?;
            let stats =
                || StreamStats { first: status.first, last_chunk: status.last_chunk, last: status.next - 1 };
            StreamReply::Stats((status.first < status.next).then(stats))
        }
        StreamRequest::ResolveOffset { stream, offset } => {
            let spec = find(caller, Access::Read, &stream).await?;
            StreamReply::Number(resolve(broker, &spec, offset).await?)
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

fn find_local(caller: &Caller, access: Access, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
    authorize_stream(&caller.broker.catalogue().read(), (&caller.user, &caller.vhost), access, name).cloned()
}

/// Authorizes access to a stream and looks it up. A miss is confirmed by a linearizable read.
async fn find(caller: &Caller, access: Access, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
    if find_local(caller, access, name).is_err_and(|error| error.code == ReplyCode::NotFound) {
        caller.broker.linearize_miss().await?;
    }
    find_local(caller, access, name)
}

async fn metadata(caller: &Caller, mut streams: Vec<String>) -> StreamReply {
    let mut seen = BTreeSet::new();
    streams.retain(|name| seen.insert(name.clone()));
    let check = |name: &str| match find_local(caller, Access::Read, name) {
        Err(error) if error.code == ReplyCode::AccessRefused => find_local(caller, Access::Write, name),
        found => found,
    };
    let is_missing = |name: &String| check(name).is_err_and(|error| error.code == ReplyCode::NotFound);
    let is_current = !streams.iter().any(is_missing) || caller.broker.linearize_miss().await.is_ok();
    let result = |name: &str| match check(name).map_err(|error| Refusal::from(error).code) {
        Err(StreamError::NotFound) if !is_current => Err(StreamError::NotAvailable),
        found => found.map(drop),
    };
    StreamReply::Metadata(streams.into_iter().map(|name| (name.clone(), result(&name))).collect())
}

async fn subscribe(caller: &Caller, parameters: Subscription) -> Result<Outcome, Refusal> {
    let spec = find(caller, Access::Read, &parameters.stream).await?;
    let offset = resolve(&caller.broker, &spec, parameters.offset).await?;
    let mut member = None;
    if let Some(group) = &parameters.group {
        let partition = match &group.super_stream {
            Some(super_stream) => topology::partition_index(caller, super_stream, &spec.name).await?,
            None => None,
        };
        let joined =
            Member::join(Arc::clone(&caller.broker), Arc::clone(&spec), group.name.clone(), partition);
        member = Some((joined.await?, partition));
    }
    Ok(Outcome::Subscription(Box::new(NewSubscription { parameters, spec, offset, member })))
}
