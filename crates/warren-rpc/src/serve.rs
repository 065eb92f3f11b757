//! The server for the cluster port. It authenticates nodes, validates request headers and dispatches requests
//! to the services.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming, async_trait};
use tower::Service;
use warren_types::{GroupId, NodeId};

use crate::batch::{self, BATCH_GROUP};
use crate::bulk::{self, APPEND_PATH, BODIES_PATH, RELAY_PATH, SESSION_PATH};
use crate::dial::{BULK_KEEPALIVE_TIMEOUT, CONNECTION_WINDOW, KEEPALIVE_INTERVAL, STREAM_WINDOW};
use crate::frame_decoder::MAX_FRAME;
use crate::generated::member_server::{Member, MemberServer};
use crate::generated::{Beat, CallReply, CallRequest, Greeting};
use crate::hello::Caller;
use crate::inbound::Inbound;
use crate::network;
use crate::relay::{node_from_header, splice};
use crate::release;
use crate::remote::registry::Registry;
use crate::remote::server::{self as remote, Proof};
use crate::shared::{STREAM_FRAMES, Shared, TARGET_HEADER, host_from_header};
use crate::silent_peer;
use crate::throttle::Throttle;
use crate::tls::{ConnectionInfo, Refusal, Security, Wire, accept, open};
use crate::{BROKER, CallError, Hello, MAX_MESSAGE_BYTES, PROTOCOL, Peers, ServeError, Services};

/// Maximum number of concurrent streams per connection.
const MAX_STREAMS: u32 = 4096;
/// Maximum number of streams that a peer may open and reset before this node processes them. A busy node does that when
/// many leaders change, and h2's default of 20 would close the connection. Only authenticated peers get this far.
const RESET_STREAMS_MAX: usize = 1024;
/// Maximum number of unauthenticated connections, capped at half of the connection limit. Real nodes authenticate
/// quickly, so the oldest connection is closed to make room.
const UNAUTHENTICATED_MAX: usize = 256;
/// Maximum number of relayed connections. Each pair of partitioned nodes needs two.
const RELAYED_MAX: usize = 256;
/// Delay after `accept` fails, usually because the process has run out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves the cluster port until `stop` resolves, with at most `max_connections` connections. Closes
/// connections that do not authenticate in time, or that come from another cluster or protocol version. Each
/// kind of refusal is logged at most once every ten seconds.
///
/// # Errors
/// Returns [`ServeError`] if the listener fails.
pub async fn serve(
    listener: TcpListener,
    peers: Peers,
    services: Services,
    max_connections: usize,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let (security, registry) = (peers.shared().security.clone(), peers.shared().remote.clone());
    let _release = registry.open();
    let (members, incoming) = mpsc::channel(1);
    let (remotes, remote_incoming) = mpsc::channel(1);
    let servers = Servers { members, remotes };
    let acceptor = accept_loop(listener, security.clone(), registry.clone(), max_connections, servers);
    let incoming = ReceiverStream::new(incoming)
        .map(move |wire| wire.map(silent_peer::close_if_abandoned).inspect(|wire| security.track(wire)));
    // Streams never end by themselves, so a graceful shutdown would wait forever.
    tokio::select! {
        result = run(Box::pin(incoming), &peers, services, Transport::Sockets) => result,
        result = remote::run(Box::pin(ReceiverStream::new(remote_incoming)), registry) => result,
        () = acceptor => Ok(()),
        () = stop => Ok(()),
    }
}

/// Serves connections from a simulated network, without authentication, until `stop` resolves.
///
/// # Errors
/// Returns [`ServeError`] if `incoming` is closed.
pub async fn serve_incoming(
    incoming: mpsc::Receiver<Box<dyn network::Wire>>,
    peers: Peers,
    services: Services,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let _release = peers.shared().remote.open();
    let incoming =
        ReceiverStream::new(incoming).map(|stream| Ok(Wire::other(stream).with_control(Arc::default())));
    tokio::select! {
        result = run(Box::pin(incoming), &peers, services, Transport::Simulated) => result,
        () = stop => Ok(()),
    }
}

/// The origin of the connections that the members' server receives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Sockets,
    /// There is no TLS handshake to identify the paired cluster, so one server offers both services.
    Simulated,
}

/// Runs the members' gRPC server. The boxes keep it from being compiled again for each caller.
fn run(
    incoming: BoxStream<'static, io::Result<Wire>>,
    peers: &Peers,
    services: Services,
    transport: Transport,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let relayed = Arc::new(Semaphore::new(RELAYED_MAX));
    let port = ClusterPort { shared: peers.shared().clone(), services, refused: Arc::default(), relayed };
    let port = Arc::new(port);
    let generated = MemberServer::from_arc(Arc::clone(&port))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let mut server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(MAX_FRAME)
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_pending_accept_reset_streams(Some(RESET_STREAMS_MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(BULK_KEEPALIVE_TIMEOUT));
    let simulated_remote = (transport == Transport::Simulated)
        .then(|| remote::service(peers.shared().remote.clone(), Proof::Headers));
    let mut routes = server.add_service(Router { port, generated });
    if let Some(service) = simulated_remote {
        routes = routes.add_service(service);
    }
    let serving = routes.serve_with_incoming(incoming);
    Box::pin(async move { serving.await.map_err(|error| ServeError(crate::dial::describe(&error))) })
}

/// The inputs of the two gRPC servers. A connection reaches only one of them.
#[derive(Clone)]
struct Servers {
    members: mpsc::Sender<io::Result<Wire>>,
    remotes: mpsc::Sender<io::Result<Wire>>,
}

/// Accepts connections, and passes on those that have authenticated.
async fn accept_loop(
    listener: TcpListener,
    security: Security,
    registry: Registry,
    max_connections: usize,
    servers: Servers,
) {
    let permits = Arc::new(Semaphore::new(max_connections));
    let unauthenticated_max = UNAUTHENTICATED_MAX.min(max_connections / 2);
    let refused = Arc::new(Throttle::default());
    let refuse = |refused: &Throttle, address: String, reason: &dyn std::fmt::Display| {
        if let Some(suppressed) = refused.pass() {
            tracing::warn!(suppressed, "rejected a connection from {address} on the cluster port: {reason}");
        }
    };
    let mut unauthenticated: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let (stream, address) = match listener.accept().await {
            Ok((stream, address)) => (stream, SocketAddr::new(address.ip().to_canonical(), address.port())),
            Err(error) => {
                if let Some(suppressed) = refused.pass() {
                    tracing::warn!(suppressed, %error, "failed to accept a connection on the cluster port");
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            refuse(&refused, address.to_string(), &"too many open connections");
            continue;
        };
        unauthenticated.retain(|handshake| !handshake.is_finished());
        if unauthenticated.len() >= unauthenticated_max
            && let Some(oldest) = unauthenticated.pop_front()
        {
            oldest.abort();
        }
        let (security, registry, servers, refused) =
            (security.clone(), registry.clone(), servers.clone(), Arc::clone(&refused));
        let handshake = tokio::spawn(async move {
            match accept(stream, &security, || registry.keys()).await {
                Ok(wire) => {
                    let server = if wire.is_remote() { servers.remotes } else { servers.members };
                    // This fails only when the port is closing.
                    let _closing = server.send(Ok(wire.with_permit(permit))).await;
                }
                Err(Refusal::Closed) => tracing::debug!(%address, "connection closed before the handshake"),
                Err(reason) => refuse(&refused, address.to_string(), &reason),
            }
        });
        unauthenticated.push_back(handshake.abort_handle());
    }
}

/// Serves the streams of frames itself, and passes the other methods to tonic's generated server.
#[derive(Clone)]
struct Router {
    port: Arc<ClusterPort>,
    generated: MemberServer<ClusterPort>,
}

impl NamedService for Router {
    const NAME: &'static str = <MemberServer<ClusterPort> as NamedService>::NAME;
}

impl Service<http::Request<Body>> for Router {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let port = Arc::clone(&self.port);
        let finish = |result: Result<_, Status>| Ok(result.unwrap_or_else(Status::into_http));
        match request.uri().path() {
            APPEND_PATH => Box::pin(async move { finish(port.append(Request::from_http(request)).await) }),
            SESSION_PATH => Box::pin(async move { finish(port.session(Request::from_http(request))) }),
            BODIES_PATH => Box::pin(async move { finish(port.bodies(Request::from_http(request))) }),
            RELAY_PATH => Box::pin(async move { finish(port.relay(Request::from_http(request)).await) }),
            _ => self.generated.call(request),
        }
    }
}

struct ClusterPort {
    shared: Arc<Shared>,
    services: Services,
    refused: Arc<Throttle>,
    /// Permits for relayed connections.
    relayed: Arc<Semaphore>,
}

type BeatStream = Pin<Box<dyn Stream<Item = Result<Beat, Status>> + Send>>;

impl ClusterPort {
    async fn append(&self, request: Request<Body>) -> Result<http::Response<Body>, Status> {
        let from = self.admit_stream(&request)?;
        let group = target(request.metadata())
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| Status::invalid_argument("missing or invalid group in an append stream"))?;
        let inbound = Inbound::new(request.into_inner(), None);
        let responses = self.services.member.append_stream(from, GroupId(group), inbound).await;
        Ok(bulk::respond(responses))
    }

    fn session(&self, request: Request<Body>) -> Result<http::Response<Body>, Status> {
        let from = self.admit_stream(&request)?;
        let host = target(request.metadata())
            .and_then(host_from_header)
            .ok_or_else(|| Status::invalid_argument("missing or invalid host in a session"))?;
        let session = self.services.session.clone();
        let session = session.ok_or_else(|| Status::unavailable("this node does not serve sessions"))?;
        let (inbound, outbound, response) = split_stream(request.into_inner());
        tokio::spawn(async move { session.session(from, host, inbound, outbound).await });
        Ok(response)
    }

    fn bodies(&self, request: Request<Body>) -> Result<http::Response<Body>, Status> {
        let from = self.admit_stream(&request)?;
        let stream = target(request.metadata())
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| Status::invalid_argument("missing or invalid id in a stream of bodies"))?;
        let (inbound, outbound, response) = split_stream(request.into_inner());
        tokio::spawn(Arc::clone(&self.shared.bodies).receive((from, stream), inbound, outbound));
        Ok(response)
    }

    async fn relay(&self, request: Request<Body>) -> Result<http::Response<Body>, Status> {
        self.admit_stream(&request)?;
        let node = target(request.metadata())
            .and_then(node_from_header)
            .ok_or_else(|| Status::invalid_argument("missing or invalid target node in a relay request"))?;
        let permit = Arc::clone(&self.relayed).try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("too many relayed connections"))?;
        let address = self.shared.direct_address(node);
        let address =
            address.ok_or_else(|| Status::unavailable("the target is unreachable from the relay too"))?;
        let opened = open(&address, &self.shared.security).await;
        let wire = opened.map_err(|error| Status::unavailable(error.to_string()))?;
        let (inbound, outbound, response) = split_stream(request.into_inner());
        tokio::spawn(async move {
            splice(wire, inbound, outbound).await;
            drop(permit);
        });
        Ok(response)
    }

    /// Admits a member's stream, and ensures that its connection is closed if that member goes silent.
    fn admit_stream<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let from = self.admit_member(request.metadata())?;
        if let Some(ConnectionInfo { control: Some(control), .. }) = request.extensions().get() {
            silent_peer::start(from, &self.shared.table, control);
        }
        Ok(from)
    }

    /// Returns the caller if it belongs to this cluster.
    fn admit_member(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        let caller = self.caller(metadata)?;
        if let (None, Some(ours)) = (caller.cluster, self.shared.hello().cluster) {
            let text = format!("node {} is not a member of cluster {ours}", caller.node);
            self.log_refusal(&text);
            return Err(Status::permission_denied(text));
        }
        Ok(caller.node)
    }

    /// Returns the caller unless it belongs to another cluster. Nodes without a cluster are admitted.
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
                "node {} uses protocol version {}, but this node uses {PROTOCOL}",
                caller.node, caller.protocol
            );
            self.log_refusal(&text);
            return Err(Status::failed_precondition(text));
        }
        let ours = self.shared.hello().cluster;
        if let (Some(theirs), Some(ours)) = (caller.cluster, ours)
            && theirs != ours
        {
            let text =
                format!("node {} belongs to cluster {theirs}, but this node belongs to {ours}", caller.node);
            self.log_refusal(&text);
            return Err(Status::permission_denied(text));
        }
        Ok(())
    }

    fn log_refusal(&self, text: &str) {
        if let Some(suppressed) = self.refused.pass() {
            tracing::warn!(suppressed, "rejected a request on the cluster port: {text}");
        }
    }
}

/// Splits a stream into the service's two halves and the response.
fn split_stream(body: Body) -> (Inbound, mpsc::Sender<Bytes>, http::Response<Body>) {
    let (outbound, frames) = mpsc::channel(STREAM_FRAMES);
    (Inbound::new(body, None), outbound, bulk::respond(ReceiverStream::new(frames)))
}

#[async_trait]
impl Member for ClusterPort {
    type LivenessStream = BeatStream;

    async fn hello(&self, request: Request<Greeting>) -> Result<Response<Greeting>, Status> {
        let greeting = request.into_inner();
        let (protocol, log_format) = (greeting.protocol, greeting.log_format);
        let theirs = Hello::from_wire(greeting);
        let ours = self.shared.hello();
        self.shared.contacts.lock().on_handshake(&ours, &theirs, &theirs.address, Instant::now());
        self.check(Caller { protocol, ..theirs.caller() })?;
        let probe = Box::pin(release::probe_at(&theirs.address, &self.shared));
        let older = release::check(&self.shared, &theirs.name, log_format, probe).await.err();
        if let Some(text) = older.or_else(|| self.shared.duplicate_id(&theirs)) {
            self.log_refusal(&text);
            // With this code, a node of any release exits with the text once all of its peers have refused it.
            return Err(Status::already_exists(text));
        }
        self.shared.on_hello(&theirs);
        Ok(Response::new(self.shared.hello().to_wire()))
    }

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallReply>, Status> {
        let from = match GroupId(request.get_ref().group) {
            BROKER => self.admit_member(request.metadata())?,
            _ => self.admit(request.metadata())?,
        };
        let CallRequest { group, kind, payload } = request.into_inner();
        let response = match (&self.services.session, GroupId(group)) {
            (Some(session), BROKER) => session.handle(from, payload).await,
            (None, BROKER) => Err(CallError::Stopping),
            (_, BATCH_GROUP) => batch::handle(&*self.services.member, from, payload).await,
            (_, group) => self.services.member.call(from, group, kind, payload).await,
        };
        Ok(Response::new(batch::encode_reply(response)))
    }

    async fn liveness(&self, request: Request<Streaming<Beat>>) -> Result<Response<BeatStream>, Status> {
        let from = self.admit(request.metadata())?;
        let shared = self.shared.clone();
        let responses = request.into_inner().map(move |beat| Ok(shared.on_heartbeat(from, beat?)));
        Ok(Response::new(Box::pin(responses)))
    }
}

fn target(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(TARGET_HEADER).and_then(|value| value.to_str().ok())
}
