//! Exchanges operator calls with nodes of release 0.4.0, which encode them with Protocol Buffers.
//!
//! Such a node refuses a JSON request without running it, and the caller then repeats the request here. So no node needs
//! to know its peers' releases, during an upgrade, under a hold or after a rollback. New calls and fields need no change
//! here, unless a field narrows what a request removes.
//!
//! Delete this folder, its two callers' branches and `proto/operate_0_4.proto` when upgrades from 0.4.0 end.

mod convert;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use warren_api::calls::{
    ActOnScheduled, CloseConnection, CloseConnections, Compact, ConnectionCounts, ConnectionInfo,
    ControlQueue, CountConnections, GetAttempts, GetExchangeFlows, GetFlow, GetLinkReports, GetNodeStatus,
    GetProcessStats, GetVhostFlows, ListConnections, ListGroups, Move, Moved, Release, RemoveMessage,
};
use warren_proto::operate_0_4::reply::Kind as Reply;
use warren_proto::operate_0_4::request::Kind as Request;
use warren_proto::operate_0_4::{self as wire, Encoding as _};
use warren_rpc::CallError;
use warren_types::NodeId;

use self::convert::Convert;
use super::Call;
use crate::cluster::requests::RequestError;
use crate::context::Broker;
use crate::messages::transfer::limit_error;

/// Sends a request in the old encoding. Returns `None` if release 0.4.0 lacks the call.
pub(super) async fn call<C: Call>(
    broker: &Broker,
    node: NodeId,
    request: &C,
    timeout: Duration,
) -> Option<Result<Option<C::Response>, RequestError>> {
    let payload = encode_request(request)?;
    Some(broker.send_request(node, payload, timeout).await.and_then(|reply| decode_response(request, reply)))
}

/// Responds to a request in the old encoding. Returns `None` if the payload is another kind of request.
pub(crate) async fn respond(broker: &Broker, payload: &Bytes) -> Option<Result<Bytes, CallError>> {
    let request = wire::Request::decode(payload.clone()).ok()?.kind?;
    Some(serve(broker, request).await.map(encode_reply))
}

fn encode_request(call: &dyn Any) -> Option<Bytes> {
    // Release 0.4.0 would ignore this filter, and move too much.
    if call.downcast_ref::<Move>().is_some_and(|request| request.origin.is_some()) {
        return None;
    }
    if call.is::<CountConnections>() {
        return encode_request(&ListConnections::default());
    }
    Some(wire::Request { kind: Some(request_of(call)?) }.encode_to_vec().into())
}

/// Release 0.4.0 does not know that `max-bytes` can stop a move, and its clients would repeat the request forever.
fn reply_of<R: Convert<Reply> + 'static>(response: R) -> Result<Reply, CallError> {
    match <dyn Any>::downcast_ref::<Moved>(&response).and_then(limit_error) {
        Some(reason) => Err(CallError::Refused(reason)),
        None => Ok(response.into_wire()),
    }
}

fn encode_reply(reply: Option<Reply>) -> Bytes {
    wire::Reply { kind: Some(reply.unwrap_or(Reply::NotServed(wire::Empty {}))) }.encode_to_vec().into()
}

fn decode_response<C: Call>(request: &C, reply: Bytes) -> Result<Option<C::Response>, RequestError> {
    let reply =
        wire::Reply::decode(reply).map_err(|error| RequestError::InvalidResponse(error.to_string()))?;
    if let Some(Reply::NotServed(_)) = reply.kind {
        return Ok(None);
    }
    let response = reply.kind.and_then(|reply| match <dyn Any>::downcast_ref::<CountConnections>(request) {
        Some(request) => count_listed(request, reply),
        None => response_of(request, reply),
    });
    let response = response.and_then(|response| response.downcast::<C::Response>().ok());
    response
        .map(|response| Some(*response))
        .ok_or_else(|| RequestError::InvalidResponse("unexpected reply".to_owned()))
}

/// Release 0.4.0 can only list its connections.
fn count_listed(request: &CountConnections, reply: Reply) -> Option<Box<dyn Any>> {
    let mut listed = <Vec<ConnectionInfo> as Convert<Reply>>::from_wire(reply)?;
    listed.retain(|connection| request.user.as_ref().is_none_or(|user| *user == connection.user));
    let channels = listed.iter().map(|connection| u64::from(connection.channels)).sum();
    Some(Box::new(ConnectionCounts { connections: listed.len() as u64, channels }))
}

/// Pairs each call with its variant of the old request.
macro_rules! calls {
    ($($call:ident => $variant:ident,)*) => {
        convert::variants!(Request: $($call => $variant,)*);

        fn request_of(call: &dyn Any) -> Option<Request> {
            $(if let Some(call) = call.downcast_ref::<$call>() {
                return Some(call.clone().into_wire());
            })*
            None
        }

        fn response_of(call: &dyn Any, reply: Reply) -> Option<Box<dyn Any>> {
            $(if call.is::<$call>() {
                return Some(Box::new(<$call as Call>::Response::from_wire(reply)?));
            })*
            None
        }

        async fn serve(broker: &Broker, request: Request) -> Result<Option<Reply>, CallError> {
            let invalid = || CallError::NotUnderstood("invalid operator request".to_owned());
            Ok(match request {
                $(Request::$variant(_) => {
                    let response = $call::from_wire(request).ok_or_else(invalid)?.run(broker).await;
                    response.map(reply_of).transpose()?
                })*
            })
        }
    };
}

calls! {
    ListConnections => List,
    CloseConnection => Close,
    CloseConnections => CloseAll,
    GetAttempts => Attempts,
    GetFlow => Flow,
    GetExchangeFlows => Exchanges,
    GetVhostFlows => Vhosts,
    GetProcessStats => ProcessStats,
    GetNodeStatus => NodeStatus,
    GetLinkReports => Links,
    Compact => Compact,
    RemoveMessage => Remove,
    Move => Move,
    Release => Release,
    ControlQueue => Control,
    ListGroups => ListGroups,
    ActOnScheduled => ActOnScheduled,
}
