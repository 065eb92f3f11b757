//! The leader's end of a session with another node. It passes frames between `warren-rpc` and the host's
//! task.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;
use tracing::warn;
use warren_proto::operate::OperatorRequest;
use warren_proto::session::{Envelope, HomeFrame, LeaderFrame};
use warren_proto::stream::Encoding as _;
use warren_rpc::{CallError, Inbound, SessionService, SharedBodies};
use warren_types::{NodeId, QueueHost};

use crate::context::Broker;
use crate::mailbox::Mailbox;
use crate::operator::calls;
use crate::operator::node_requests::handle_request;
use crate::queues::hosts::{HostHandle, HostInput, ResponseSender};
use crate::session::link::notify_closed;
use crate::streams;

/// How long a home node has to close its stream after the last frame. That shows a handover that it has read all frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves sessions to other nodes.
pub(crate) struct RemoteSessions {
    // A weak reference avoids a cycle, since the broker owns the server that owns this value.
    broker: Weak<Broker>,
}

impl RemoteSessions {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        Self { broker: Arc::downgrade(broker) }
    }
}

#[async_trait]
impl SessionService for RemoteSessions {
    async fn handle(&self, from: NodeId, question: Bytes) -> Result<Bytes, CallError> {
        let broker = self.broker.upgrade().ok_or(CallError::Stopping)?;
        if let Some(request) = streams::rpc::decode_request(&question) {
            return Ok(streams::serve::respond(&broker.streams, request?).await.encode_to_vec().into());
        }
        if let Some(response) = crate::operator::timelines::respond(&broker, &question) {
            return response;
        }
        if let Some(response) = crate::cluster::trust::respond(&broker, from, &question) {
            return response;
        }
        if let Some(response) = calls::table::respond(&broker, &question).await {
            return response;
        }
        if let Some(response) = calls::release_0_4::respond(&broker, &question).await {
            return response;
        }
        let question = OperatorRequest::decode(&question)
            .map_err(|error| CallError::NotUnderstood(error.to_string()))?;
        Ok(handle_request(&broker, question).await.encode())
    }

    async fn session(&self, from: NodeId, host: QueueHost, inbound: Inbound, outbound: mpsc::Sender<Bytes>) {
        let Some(broker) = self.broker.upgrade() else { return };
        let Some(handle) = broker.hosts.get(host) else {
            // The home node will look up the leader again. Ignore the error if it has already disconnected.
            let _gone = outbound.send(LeaderFrame::NotLeader.encode(&Envelope::default())).await;
            return;
        };
        let key = broker.hosts.next_key();
        let responses = Arc::new(Mailbox::new());
        let open = HostInput::Open { key, responses: ResponseSender(Arc::clone(&responses)) };
        if handle.inputs().send(open).await.is_err() {
            return;
        }
        tokio::select! {
            () = forward_inbound(&broker, from, &handle, key, inbound) => {}
            () = forward_outbound(broker.peers().bodies(), from, &responses, &outbound) => {}
        }
        responses.close();
        notify_closed(handle.inputs(), key);
    }
}

async fn forward_inbound(
    broker: &Broker,
    from: NodeId,
    handle: &HostHandle,
    key: warren_queue::SessionKey,
    mut inbound: Inbound,
) {
    while let Some(bytes) = inbound.recv().await {
        let (mut frame, envelope) = match HomeFrame::decode(bytes) {
            Ok(decoded) => decoded,
            Err(refused) => {
                warn!(node = %broker.peers().name_of(from), %refused, "invalid frame from a home node; closing its session");
                return;
            }
        };
        if !envelope.omitted.is_empty() {
            let bodies = broker.peers().bodies();
            // The home node sends the publishes again when it reattaches.
            let Some(contents) = bodies.resolve(from, envelope.ids()).await else { return };
            bodies.forward(&contents);
            if !envelope.restore(frame.bodies_mut(), contents) {
                return;
            }
        }
        if let (HomeFrame::Request { request, .. }, Some(term)) = (&frame, envelope.term) {
            let _stopped =
                handle.inputs().send(HostInput::Term { request: (key, *request), node: from, term }).await;
        }
        if handle.inputs().send(HostInput::Frame(key, frame)).await.is_err() {
            return;
        }
    }
}

async fn forward_outbound(
    bodies: &SharedBodies,
    to: NodeId,
    responses: &Mailbox<LeaderFrame>,
    outbound: &mpsc::Sender<Bytes>,
) {
    let mut frames = Vec::new();
    while responses.recv_many(&mut frames, 64).await > 0 {
        for mut frame in frames.drain(..) {
            let last = frame == LeaderFrame::NotLeader;
            let envelope = Envelope::omit(frame.bodies_mut(), bodies.references(to));
            if outbound.send(frame.encode(&envelope)).await.is_err() {
                return;
            }
            if last {
                return tokio::time::sleep(CLOSE_TIMEOUT).await;
            }
        }
    }
}
