//! The two directions of a stream to a leader on another node. They encode frames, and handle their envelopes.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::mpsc;
use tracing::warn;
use warren_proto::session::{Envelope, HomeFrame, LeaderFrame};
use warren_rpc::{Inbound, Rope, SharedBodies};
use warren_types::{NodeId, QueueHost};

use crate::cluster::Cluster;

pub(super) struct RemoteSender {
    pub(super) frames: mpsc::Sender<Rope>,
    cluster: Arc<Cluster>,
    host: QueueHost,
    node: NodeId,
}

pub(super) struct RemoteReceiver {
    frames: Inbound,
    bodies: Arc<SharedBodies>,
    node: NodeId,
    /// A frame that is waiting for its bodies.
    incomplete: Option<Box<(LeaderFrame, Envelope)>>,
}

/// Wraps the stream to the leader of `host` on `node`.
pub(super) fn wrap(
    cluster: &Arc<Cluster>,
    (host, node): (QueueHost, NodeId),
    (requests, responses): warren_rpc::StreamPair,
) -> (RemoteSender, RemoteReceiver) {
    let bodies = Arc::clone(cluster.peers().bodies());
    (
        RemoteSender { frames: requests, cluster: Arc::clone(cluster), host, node },
        RemoteReceiver { frames: responses, bodies, node, incomplete: None },
    )
}

impl RemoteSender {
    pub(super) fn encode(&self, mut frame: HomeFrame) -> Rope {
        let bodies = self.cluster.peers().bodies();
        let mut envelope = Envelope::omit(frame.bodies_mut(), bodies.references(self.node));
        if let (HomeFrame::Request { .. }, QueueHost::Shard(shard)) = (&frame, self.host) {
            envelope.term = self.cluster.raft().latest_term(shard);
        }
        frame.encode(&envelope).into()
    }
}

impl RemoteReceiver {
    /// Waits for the next frame. Returns `None` if the stream has ended or must end. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<LeaderFrame> {
        if self.incomplete.is_none() {
            let (frame, envelope) = decode(self.frames.recv().await?)?;
            if envelope.omitted.is_empty() {
                return Some(frame);
            }
            self.incomplete = Some(Box::new((frame, envelope)));
        }
        let contents = self.bodies.resolve(self.node, self.incomplete.as_ref()?.1.ids()).await?;
        let (mut frame, envelope) = *self.incomplete.take()?;
        envelope.restore(frame.bodies_mut(), contents).then_some(frame)
    }

    /// Like [`Self::next`], but returns `None` instead of waiting.
    pub(super) fn try_next(&mut self) -> Option<Option<LeaderFrame>> {
        self.next().now_or_never()
    }
}

fn decode(bytes: Bytes) -> Option<(LeaderFrame, Envelope)> {
    LeaderFrame::decode(bytes)
        .inspect_err(|refused| warn!(%refused, "invalid frame from a leader; reattaching"))
        .ok()
}
