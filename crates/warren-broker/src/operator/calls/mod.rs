//! Runs an operator call on this node, on a queue's leader or on all nodes. `warren_api::calls` has the requests and
//! responses, and [`table`] their implementations.
//!
//! A request is [`MARKER`], the name of its type, a space and its JSON. The response is the JSON of a `Result`, whose
//! error means that the node does not serve the request's queue.

pub(crate) mod release_0_4;
pub(crate) mod table;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use warren_rpc::CallError;
use warren_types::{NodeId, QueueHost};

use super::Operator;
use super::admin::Partial;
use crate::cluster::requests::{AdminError, LEADER_TIMEOUT, NODE_TIMEOUT, RequestError};
use crate::context::Broker;

/// The first byte of a request. No Protocol Buffers message starts with it.
const MARKER: u8 = 6;

/// A request that any node can run for an operator.
pub trait Call: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name that identifies the request between nodes.
    const NAME: &'static str;
    /// How long a call on all nodes waits for each.
    const TIMEOUT: Duration = NODE_TIMEOUT;
    /// The response of one node.
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Runs the request on this node. Returns `None` if it is about a queue that this node does not serve.
    fn run(self, broker: &Broker) -> BoxFuture<'_, Option<Self::Response>>;
}

impl Operator {
    /// Runs a request on all nodes, and returns the responses with this node's first. A node is omitted if it does not
    /// respond in time, or if its release lacks the call.
    pub async fn call_all<C: Call>(&self, request: C) -> Vec<(NodeId, C::Response)> {
        let (broker, request) = (&*self.broker, &request);
        let nodes = std::iter::once(broker.node()).chain(broker.connected_nodes());
        let calls = Vec::from_iter(nodes.map(|node| async move {
            let response = call(broker, node, request, C::TIMEOUT).await;
            let response =
                response.inspect_err(|error| tracing::debug!(%error, call = C::NAME, "call failed"));
            Some((node, response.ok()??))
        }));
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Runs a request about clients on all nodes, and combines the responses with `add`.
    pub(super) async fn gather<C: Call, T: Default>(
        &self,
        request: C,
        add: impl Fn(&mut T, C::Response),
    ) -> Partial<T> {
        let connected = self.broker.connected_nodes();
        let responses = self.call_all(request).await;
        let unresponsive =
            self.unresponsive(&connected, &Vec::from_iter(responses.iter().map(|(node, _)| *node)));
        let mut value = T::default();
        responses.into_iter().for_each(|(_, response)| add(&mut value, response));
        Partial { value, unresponsive }
    }

    /// Names the members whose clients a request to the `connected` nodes has missed.
    ///
    /// A node that the majority has lost contact with serves no clients. Without a majority, this node cannot know that.
    pub(super) fn unresponsive(&self, connected: &[NodeId], responders: &[NodeId]) -> Vec<String> {
        let has_majority = self.broker.has_majority();
        let is_missing =
            |node: NodeId| (connected.contains(&node) || !has_majority) && !responders.contains(&node);
        let catalogue = self.broker.catalogue().read();
        catalogue.nodes().filter(|node| is_missing(node.id)).map(|node| node.name.clone()).collect()
    }
}

/// Runs a request on the node that serves a host's queues, and waits for an election if there is none.
pub(super) async fn call_leader<C: Call>(
    broker: &Broker,
    host: QueueHost,
    request: &C,
) -> Result<C::Response, AdminError> {
    broker.on_leader(host, || false, |node| call(broker, node, request, LEADER_TIMEOUT)).await
}

/// Runs a request on one node, which may be this one. Returns `None` if the node does not serve the request's queue.
pub(super) async fn call<C: Call>(
    broker: &Broker,
    node: NodeId,
    request: &C,
    timeout: Duration,
) -> Result<Option<C::Response>, RequestError> {
    if node == broker.node() {
        return Ok(request.clone().run(broker).await);
    }
    match broker.send_request(node, encode_request(request), timeout).await {
        Ok(response) => decode_response::<C>(&response),
        Err(error) if error.is_not_understood() => {
            release_0_4::call(broker, node, request, timeout).await.unwrap_or(Err(error))
        }
        Err(error) => Err(error),
    }
}

/// Runs another node's request, and encodes the response.
async fn serve<C: Call>(broker: &Broker, json: &[u8]) -> Result<Bytes, CallError> {
    let request: C =
        serde_json::from_slice(json).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    Ok(encode_response::<C>(request.run(broker).await))
}

// Serialization fails only for a map whose keys JSON cannot represent. The receiver then reports invalid JSON.
fn encode_request<C: Call>(request: &C) -> Bytes {
    let json = serde_json::to_vec(request).unwrap_or_default();
    [[MARKER].as_slice(), C::NAME.as_bytes(), b" ", &json].concat().into()
}

/// Returns the name and the JSON of a request, or `None` if the payload is another kind of request.
fn split_request(payload: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = payload.strip_prefix(&[MARKER])?.splitn(2, |byte| *byte == b' ');
    Some((parts.next()?, parts.next()?))
}

fn encode_response<C: Call>(response: Option<C::Response>) -> Bytes {
    serde_json::to_vec(&response.ok_or(())).unwrap_or_default().into()
}

fn decode_response<C: Call>(json: &[u8]) -> Result<Option<C::Response>, RequestError> {
    let response = serde_json::from_slice::<Result<C::Response, ()>>(json);
    response.map(Result::ok).map_err(|error| RequestError::InvalidResponse(error.to_string()))
}
