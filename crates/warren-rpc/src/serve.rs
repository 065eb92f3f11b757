//! The cluster port: authenticates nodes, checks the headers of requests and passes them to the services.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming, async_trait};
use warren_types::{GroupId, NodeId};

use crate::dial::{CONNECTION_WINDOW, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_FRAME, STREAM_WINDOW};
use crate::generated::member_server::{Member, MemberServer};
use crate::generated::{Beat, CallReply, CallRequest, Frame, Greeting};
use crate::hello::Caller;
use crate::inbound::Inbound;
use crate::network;
use crate::relay::{node_from_header, splice};
use crate::shared::{STREAM_FRAMES, Shared, TARGET_HEADER, host_from_header};
use crate::throttle::Throttle;
use crate::tls::{Refusal, Security, Wire, accept, open};
use crate::together::{self, TOGETHER};
use crate::{BROKER, CallError, Hello, MAX_MESSAGE_BYTES, PROTOCOL, Peers, ServeError, Services};

/// Streams that one connection may have open.
const MAX_STREAMS: u32 = 4096;
/// Most streams that a peer may open and reset before this node has processed them. Leaders of a busy node do
/// that when leaderships change; at h2's own limit of 20 the whole connection would be closed. Only
/// authenticated peers get this far.
const RESET_STREAMS_MAX: usize = 1024;
/// Most open connections when the caller sets no limit: a peer has two, and one more while it greets.
pub const CONNECTIONS_MAX: usize = 2048;
/// Most connections that have not authenticated yet, though no more than half of all. Nodes authenticate at
/// once: beyond the limit the connection is closed that has taken longest.
const STRANGERS_MAX: usize = 256;
/// Most connections relayed through this node: two for each pair of nodes that do not reach each other.
const RELAYED_MAX: usize = 256;
/// Pause after an accept failed for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves the cluster port until `stop` resolves, `most` connections at a time. Connections that do not
/// authenticate in time are closed, and so are callers of another cluster or protocol version. Both are
/// logged, at most one line in ten seconds each.
///
/// # Errors
/// [`ServeError`] when the listener fails.
pub async fn serve(
    listener: TcpListener,
    peers: Peers,
    services: Services,
    most: usize,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let (proved, incoming) = mpsc::channel(1);
    let door = take_in(listener, peers.shared().security.clone(), most, proved);
    // Open streams never end by themselves: a graceful end would wait for ever.
    tokio::select! {
        result = run(ReceiverStream::new(incoming), &peers, services) => result,
        () = door => Ok(()),
        () = stop => Ok(()),
    }
}

/// Serves connections of another network than the system's, until `stop` resolves. They need no
/// authentication.
///
/// # Errors
/// [`ServeError`] when no further connection can come.
pub async fn serve_incoming(
    incoming: mpsc::Receiver<Box<dyn network::Wire>>,
    peers: Peers,
    services: Services,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let incoming = ReceiverStream::new(incoming).map(|stream| Ok(Wire::other(stream)));
    tokio::select! {
        result = run(incoming, &peers, services) => result,
        () = stop => Ok(()),
    }
}

async fn run(
    incoming: impl Stream<Item = io::Result<Wire>>,
    peers: &Peers,
    services: Services,
) -> Result<(), ServeError> {
    let relayed = Arc::new(Semaphore::new(RELAYED_MAX));
    let port = Port { shared: peers.shared().clone(), services, refused: Arc::default(), relayed };
    let service = MemberServer::new(port)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let mut server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(MAX_FRAME)
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_pending_accept_reset_streams(Some(RESET_STREAMS_MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT));
    let serving = server.add_service(service).serve_with_incoming(incoming);
    serving.await.map_err(|error| ServeError(crate::dial::describe(&error)))
}

/// Accepts connections, and passes on those that have authenticated.
async fn take_in(
    listener: TcpListener,
    security: Security,
    most: usize,
    proved: mpsc::Sender<io::Result<Wire>>,
) {
    let places = Arc::new(Semaphore::new(most));
    let strangers_max = STRANGERS_MAX.min(most / 2);
    let refused = Arc::new(Throttle::default());
    let refuse = |refused: &Throttle, address: String, reason: &dyn std::fmt::Display| {
        if let Some(held_back) = refused.pass() {
            tracing::warn!(held_back, "refused a connection from {address} on the cluster port: {reason}");
        }
    };
    let mut strangers: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if let Some(held_back) = refused.pass() {
                    tracing::warn!(held_back, %error, "cannot accept a connection on the cluster port");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            refuse(&refused, address.to_string(), &"too many are open");
            continue;
        };
        strangers.retain(|stranger| !stranger.is_finished());
        if strangers.len() >= strangers_max
            && let Some(slowest) = strangers.pop_front()
        {
            slowest.abort();
        }
        let (security, proved, refused) = (security.clone(), proved.clone(), Arc::clone(&refused));
        let stranger = tokio::spawn(async move {
            match accept(stream, &security).await {
                Ok(wire) => {
                    // This fails only when the port is closing.
                    let _closing = proved.send(Ok(wire.holding(place))).await;
                }
                Err(Refusal::Closed) => tracing::debug!(%address, "a connection that said nothing"),
                Err(reason) => refuse(&refused, address.to_string(), &reason),
            }
        });
        strangers.push_back(stranger.abort_handle());
    }
}

struct Port {
    shared: Arc<Shared>,
    services: Services,
    refused: Arc<Throttle>,
    /// Places for connections that go through this node.
    relayed: Arc<Semaphore>,
}

type Frames = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;
type BeatStream = Pin<Box<dyn Stream<Item = Result<Beat, Status>> + Send>>;

impl Port {
    /// The node that opens a stream which only members of this cluster may open.
    fn admit_member(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        let caller = self.caller(metadata)?;
        if let (None, Some(ours)) = (caller.cluster, self.shared.hello().cluster) {
            let text = format!("node {} belongs to no cluster, this node to {ours}", caller.node);
            self.log_refusal(&text);
            return Err(Status::permission_denied(text));
        }
        Ok(caller.node)
    }

    /// The caller, if it may call: nodes that belong to no cluster yet may, too.
    fn admit(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        self.caller(metadata).map(|caller| caller.node)
    }

    fn caller(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let caller = Caller::read(metadata).inspect_err(|status| self.log_refusal(status.message()))?;
        self.check(caller)?;
        Ok(caller)
    }

    fn check(&self, caller: Caller) -> Result<(), Status> {
        if caller.protocol != PROTOCOL {
            let text = format!(
                "node {} speaks protocol version {}, this node {PROTOCOL}",
                caller.node, caller.protocol
            );
            self.log_refusal(&text);
            return Err(Status::failed_precondition(text));
        }
        let ours = self.shared.hello().cluster;
        if let (Some(theirs), Some(ours)) = (caller.cluster, ours)
            && theirs != ours
        {
            let text = format!("node {} belongs to cluster {theirs}, this node to {ours}", caller.node);
            self.log_refusal(&text);
            return Err(Status::permission_denied(text));
        }
        Ok(())
    }

    fn log_refusal(&self, text: &str) {
        if let Some(held_back) = self.refused.pass() {
            tracing::warn!(held_back, "refused on the cluster port: {text}");
        }
    }
}

/// Both directions of a stream, for the service that handles it, and its answers, for the connection.
fn both_ways(frames: Streaming<Frame>) -> (Inbound, mpsc::Sender<Bytes>, Frames) {
    let (outbound, outbound_receiver) = mpsc::channel(STREAM_FRAMES);
    let answers = ReceiverStream::new(outbound_receiver).map(|payload| Ok(Frame { payload }));
    (Inbound::new(frames, None), outbound, Box::pin(answers))
}

#[async_trait]
impl Member for Port {
    type AppendStream = Frames;
    type RelayStream = Frames;
    type SessionStream = Frames;
    type LivenessStream = BeatStream;

    async fn hello(&self, request: Request<Greeting>) -> Result<Response<Greeting>, Status> {
        let greeting = request.into_inner();
        let protocol = greeting.protocol;
        let theirs = Hello::from_wire(greeting);
        let ours = self.shared.hello();
        self.shared.contacts.lock().on_greeting(&ours, &theirs, &theirs.address, Instant::now());
        self.check(Caller { protocol, ..theirs.caller() })?;
        if let Some(text) = self.shared.twin_of(&theirs) {
            self.log_refusal(&text);
            return Err(Status::already_exists(text));
        }
        self.shared.heard_of(&theirs);
        Ok(Response::new(self.shared.hello().to_wire()))
    }

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let from = match GroupId(request.get_ref().group) {
            BROKER => self.admit_member(request.metadata())?,
            _ => self.admit(request.metadata())?,
        };
        let CallRequest { group, kind, payload } = request.into_inner();
        let answer = match (&self.services.session, GroupId(group)) {
            (Some(session), BROKER) => session.answer(from, payload).await,
            (None, BROKER) => Err(CallError::Stopping),
            (_, TOGETHER) => together::answer(&*self.services.member, from, payload).await,
            (_, group) => self.services.member.call(from, group, kind, payload).await,
        };
        Ok(Response::new(together::reply_of(answer)))
    }

    async fn append(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        let from = self.admit_member(request.metadata())?;
        let group = target(request.metadata())
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| Status::invalid_argument("an append stream names its group"))?;
        let inbound = Inbound::new(request.into_inner(), None);
        let answers = self.services.member.append_stream(from, GroupId(group), inbound).await;
        Ok(Response::new(Box::pin(answers.map(|payload| Ok(Frame { payload })))))
    }

    async fn session(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        let from = self.admit_member(request.metadata())?;
        let host = target(request.metadata())
            .and_then(host_from_header)
            .ok_or_else(|| Status::invalid_argument("a session names its host"))?;
        let session = self.services.session.clone();
        let session = session.ok_or_else(|| Status::unavailable("no sessions here"))?;
        let (inbound, outbound, answers) = both_ways(request.into_inner());
        tokio::spawn(async move { session.session(from, host, inbound, outbound).await });
        Ok(Response::new(answers))
    }

    async fn relay(&self, request: Request<Streaming<Frame>>) -> Result<Response<Frames>, Status> {
        self.admit_member(request.metadata())?;
        let node = target(request.metadata())
            .and_then(node_from_header)
            .ok_or_else(|| Status::invalid_argument("a relayed connection names its node"))?;
        let place = Arc::clone(&self.relayed).try_acquire_owned();
        let place = place.map_err(|_| Status::resource_exhausted("too many connections are relayed"))?;
        let address = self.shared.direct_address(node);
        let address = address.ok_or_else(|| Status::unavailable("not reached from here either"))?;
        let opened = open(&address, &self.shared.security).await;
        let wire = opened.map_err(|error| Status::unavailable(error.to_string()))?;
        let (inbound, outbound, answers) = both_ways(request.into_inner());
        tokio::spawn(async move {
            splice(wire, inbound, outbound).await;
            drop(place);
        });
        Ok(Response::new(answers))
    }

    async fn liveness(&self, request: Request<Streaming<Beat>>) -> Result<Response<BeatStream>, Status> {
        let from = self.admit(request.metadata())?;
        let shared = self.shared.clone();
        let answers = request.into_inner().map(move |beat| {
            let beat = beat?;
            let number = beat.number;
            shared.told(from, beat);
            Ok(shared.next_beat(number))
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

fn target(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(TARGET_HEADER).and_then(|value| value.to_str().ok())
}
