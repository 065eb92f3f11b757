//! Collects the timelines of this node and of its peers.
//!
//! The request is a marker and a [`Range`] in JSON. The response has the format of the timeline's file.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use warren_api::timeline::{MissingNode, Range, Source};
use warren_rpc::{CallError, RpcError};
use warren_types::NodeId;

use super::Operator;
use super::admin::Timeline;
use crate::cluster::requests::NODE_TIMEOUT;
use crate::context::Broker;

/// The first byte of the request. An older release refuses it, because no Protocol Buffers message starts with it.
const MARKER: u8 = 5;

/// Records and collects timelines.
impl Operator {
    /// This node's timeline.
    pub fn timeline(&self) -> &Timeline {
        self.broker.timeline()
    }

    /// Returns the records of a period from every node that responds, and the other nodes.
    pub fn timelines(&self, range: Range) -> BoxFuture<'_, (Vec<Source>, Vec<MissingNode>)> {
        Box::pin(async move {
            let broker = &self.broker;
            let mut peers =
                Vec::from_iter(broker.catalogue().read().nodes().map(|node| (node.name.clone(), node.id)));
            peers.retain(|(_, id)| *id != broker.node());
            peers.sort_unstable();
            let responses = join_all(peers.iter().map(|(_, id)| request(broker, *id, range))).await;
            let own =
                Source { node: broker.config().node_name.clone(), lines: broker.timeline().select(range) };
            let (mut sources, mut missing) = (vec![own], Vec::new());
            for ((node, _), response) in peers.into_iter().zip(responses) {
                match response {
                    Ok(lines) => sources.push(Source { node, lines: lines.into() }),
                    Err(reason) => missing.push(MissingNode { name: Some(node), reason: reason.to_owned() }),
                }
            }
            (sources, missing)
        })
    }
}

async fn request(broker: &Broker, node: NodeId, range: Range) -> Result<Bytes, &'static str> {
    const UNREACHABLE: &str = "is down or unreachable";
    if !broker.is_reachable(node) {
        return Err(UNREACHABLE);
    }
    let payload = [vec![MARKER], serde_json::to_vec(&range).unwrap_or_default()].concat().into();
    let response = broker.peers().call_bulk(node, warren_rpc::BROKER, 0, payload, NODE_TIMEOUT).await;
    response.map_err(|error| match error {
        RpcError::Remote { error: CallError::NotUnderstood(_), .. } => {
            "runs an older release without a timeline"
        }
        RpcError::NotConnected(_) | RpcError::Broken { .. } => UNREACHABLE,
        RpcError::TimedOut(_) | RpcError::Remote { .. } => "did not respond",
    })
}

/// Responds to a request for records. Returns `None` if the payload is another kind of request.
pub(crate) fn respond(broker: &Broker, payload: &[u8]) -> Option<Result<Bytes, CallError>> {
    let range = serde_json::from_slice(payload.strip_prefix(&[MARKER])?);
    let range = range.map_err(|error| CallError::NotUnderstood(error.to_string()));
    Some(range.map(|range| broker.timeline().select(range).into()))
}
