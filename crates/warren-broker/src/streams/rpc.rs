//! Sends the requests in `proto/stream.proto` to a stream's leader or to another node.

use std::time::Duration;

use bytes::Bytes;
use warren_proto::stream::{Encoding as _, Request, Response, StreamId, request, response};
use warren_rpc::CallError;
use warren_types::{NodeId, QueueHost, QueueSpec};

use super::serve;
use super::state::Streams;

/// The first byte of a request. It sets these requests apart from an operator's, which use the same call,
/// because no Protocol Buffers message starts with it.
const MARKER: u8 = 0;
/// How long a leader may take to respond, unless it is replaced first. A large chunk may have to cross a slow link.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Decodes a request. Returns `None` if the payload is another kind of request.
pub(crate) fn decode_request(payload: &Bytes) -> Option<Result<Request, CallError>> {
    let request = (payload.first() == Some(&MARKER)).then(|| Request::decode(payload.slice(1..)))?;
    Some(request.map_err(|error| CallError::NotUnderstood(error.to_string())))
}

/// Identifies a stream in requests. Streams are always on shards.
pub(crate) fn stream_id(spec: &QueueSpec) -> Option<StreamId> {
    let QueueHost::Shard(shard) = spec.host else { return None };
    Some(StreamId { shard: shard.0, queue: spec.id.0 })
}

/// Sends a request to a node, which may be this one.
pub(super) async fn call(
    streams: &Streams,
    node: NodeId,
    kind: request::Kind,
    timeout: Duration,
) -> Option<response::Kind> {
    let request = Request { kind: Some(kind) };
    if node == streams.cluster.node() {
        return serve::respond(streams, request).await.kind;
    }
    let payload = [&[MARKER], &request.encode_to_vec()[..]].concat().into();
    let response = streams.cluster.peers().call(node, warren_rpc::BROKER, 0, payload, timeout).await.ok()?;
    Response::decode(response).ok()?.kind
}

/// Sends a request to the stream's leader once. If there is no response, returns `None` when it is time to try again.
pub(crate) async fn call_leader(
    streams: &Streams,
    spec: &QueueSpec,
    kind: request::Kind,
) -> Option<response::Kind> {
    let mut leaders = streams.cluster.leaders();
    if let Some(leader) = streams.cluster.queue_leader(spec.host) {
        let is_replaced = async {
            while streams.cluster.queue_leader(spec.host) == Some(leader) && leaders.changed().await.is_ok() {
            }
        };
        tokio::select! {
            biased;
            response = call(streams, leader, kind, RESPONSE_TIMEOUT) => {
                if response.is_some() {
                    return response;
                }
            }
            () = is_replaced => {}
        }
    }
    tokio::time::sleep(RETRY_DELAY).await;
    None
}
