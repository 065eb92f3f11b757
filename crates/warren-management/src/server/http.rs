//! The HTTP listeners. They limit the number of connections, their lifetime and the size of request headers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request};
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use warren_broker::interfaces::address::{canonical, request_origin};
use warren_broker::interfaces::{WebClient, proxy};
use warren_tls::server::{self as tls, ServerTls};

use super::open_connections::{DRAIN_TIMEOUT, OpenConnections};
use super::peer::Peer;
use super::slots::{Activity, ProtectedSlot, Slot, Slots};
use crate::error::ApiError;
use crate::response::reply;
use crate::routes::{self, Resource, RouteTable};
use crate::{Management, dispatch, pages, session, stats};

/// The path of the WebSocket endpoint for messaging protocols.
const WEB_SOCKET_PATH: &str = "/ws";
/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for reading a request's headers. It also closes idle keep-alive connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a request's headers.
const HEAD_MAX_BYTES: usize = 64 * 1024;
/// Timeout for a read-only request. Queries to an unreachable leader have a shorter timeout of their own.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum lifetime of a connection, so that a client that never reads cannot hold its slot forever.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(300);
/// The delay after a failed accept, which usually means that no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The resources that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// `/api/...`, `/health/...` and the management UI.
    Api,
    /// `/metrics` and `/health/...`.
    Metrics,
}

/// Serves at most `max_connections` connections at a time until `stop` is cancelled. At the limit, a new
/// connection evicts the one that has been idle the longest. After `stop`, requests in flight get a few
/// seconds to finish.
pub fn serve(
    management: Management,
    listener: TcpListener,
    kind: ListenerKind,
    max_connections: usize,
    tls: Option<ServerTls>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if kind == ListenerKind::Api {
            tokio::spawn(stats::record(management.clone(), stop.clone()));
        }
        let shared = Arc::new(Shared::new(management, kind, tls, stop.clone()));
        let slots = Slots::new(max_connections);
        let connections = OpenConnections::default();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                accepted = accept(&listener, &slots) => accepted,
            };
            match accepted {
                Ok((stream, peer, slot)) => {
                    let connection = run(Arc::clone(&shared), stream, peer, Arc::clone(&slot), stop.clone());
                    connections.run(slot, peer, connection);
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to accept an HTTP connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        drop(listener);
        connections.drain().await;
    })
}

/// Accepts a connection and waits for a slot. Dropping the future closes a connection that is still waiting.
async fn accept(listener: &TcpListener, slots: &Arc<Slots>) -> std::io::Result<(TcpStream, Peer, Arc<Slot>)> {
    // Accept first, so that no connection is evicted unless another one has really arrived.
    let (stream, address) = listener.accept().await?;
    Ok((stream, address.ip().into(), slots.take().await))
}

/// The state shared by all connections of a listener.
pub(crate) struct Shared {
    management: Management,
    kind: ListenerKind,
    tls: Option<ServerTls>,
    stop: CancellationToken,
}

async fn run(
    shared: Arc<Shared>,
    mut stream: TcpStream,
    peer: Peer,
    slot: Arc<Slot>,
    stop: CancellationToken,
) {
    // Some load balancers send a PROXY header with their health checks too. Any client can send one here, so its
    // address is not used.
    let timeout = if shared.tls.is_some() { HANDSHAKE_TIMEOUT } else { HEAD_TIMEOUT };
    let skipped = stop.run_until_cancelled(tokio::time::timeout(timeout, proxy::skip(&mut stream))).await;
    let peer = match skipped {
        Some(Ok(Ok(false))) => peer,
        Some(Ok(Ok(true))) => Peer::Tcp(peer.origin().indirect()),
        Some(Ok(Err(error))) => {
            return tracing::debug!(%peer, %error, "HTTP connection closed before a request");
        }
        Some(Err(_)) | None => return,
    };
    let origin = peer.origin();
    let ends =
        stream.peer_addr().and_then(|peer| Ok((canonical(peer), canonical(stream.local_addr()?)))).ok();
    let client = ends.map(|(peer, local)| WebClient { peer, local, origin, tls: None });
    let Some(tls) = shared.tls.clone() else {
        return serve_connection(shared, stream, (peer, client), slot, stop).await;
    };
    let handshake = tokio::select! {
        handshake = tls.accept(stream, HANDSHAKE_TIMEOUT) => handshake,
        () = stop.cancelled() => return,
    };
    match handshake {
        Ok(stream) => {
            let client = client.map(|client| WebClient { tls: Some(tls::info(&stream)), ..client });
            serve_connection(shared, stream, (peer, client), slot, stop).await;
        }
        Err(error) => tracing::debug!(%peer, %error, "TLS handshake with an HTTP client failed"),
    }
}

/// Serves the requests of one connection. Without `client`, the connection cannot be upgraded to WebSocket.
pub(crate) async fn serve_connection<S>(
    shared: Arc<Shared>,
    stream: S,
    (peer, client): (Peer, Option<WebClient>),
    slot: Arc<Slot>,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        let (shared, slot, client) = (Arc::clone(&shared), Arc::clone(&slot), client.clone());
        async move {
            let peer = match peer {
                Peer::Tcp(client) => Peer::Tcp(request_origin(client, request.headers())),
                Peer::Operator(_) => peer,
            };
            if shared.kind == ListenerKind::Api
                && matches!(peer, Peer::Tcp(_))
                && let Some(response) = super::prefix::strip(&shared.management.path_prefix, &mut request)
            {
                return Ok(response);
            }
            if let Some(client) = client.filter(|_| shared.kind == ListenerKind::Api)
                && request.uri().path() == WEB_SOCKET_PATH
                && let Some(web_sockets) = shared.management.web_sockets()
            {
                return Ok(web_sockets.accept(request.map(drop), client).map(|()| Body::empty()));
            }
            if let Some(response) = super::tunnel::accept(&shared.management, peer, &mut request) {
                return Ok(response);
            }
            let activity = match peer {
                Peer::Operator(_) => Activity::Authenticated,
                Peer::Tcp(_) => shared.activity(peer, &request),
            };
            let in_flight = slot.in_flight(activity);
            if activity == Activity::Authenticated {
                request.extensions_mut().insert(ProtectedSlot(Arc::downgrade(&slot)));
            }
            let response = shared.respond(peer, request.map(Body::new)).await;
            if let Some(&dispatch::RefusalDelay(delay)) = response.extensions().get() {
                // The wait ends with the connection, which any new one may evict.
                drop(in_flight);
                tokio::time::sleep(delay).await;
                return Ok(response);
            }
            Ok::<_, Infallible>(match activity {
                Activity::Authenticated => response.map(|body| in_flight.hold_until_sent(body)),
                Activity::Idle | Activity::Unauthenticated => response,
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_MAX_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stop.cancelled() => finish(connection).await,
        () = tokio::time::sleep(CONNECTION_LIFETIME) => finish(connection).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "HTTP connection closed with an error");
    }
}

/// Lets the request in flight finish, then closes the connection.
async fn finish<I, S>(
    mut connection: std::pin::Pin<&mut http1::UpgradeableConnection<TokioIo<I>, S>>,
) -> Result<(), hyper::Error>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: hyper::service::HttpService<hyper::body::Incoming, ResBody = Body>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    connection.as_mut().graceful_shutdown();
    tokio::time::timeout(DRAIN_TIMEOUT, connection).await.unwrap_or(Ok(()))
}

impl Shared {
    pub(crate) fn new(
        management: Management,
        kind: ListenerKind,
        tls: Option<ServerTls>,
        stop: CancellationToken,
    ) -> Self {
        Self { management, kind, tls, stop }
    }

    fn routes(&self) -> &'static RouteTable {
        match self.kind {
            ListenerKind::Api => routes::API,
            ListenerKind::Metrics => routes::METRICS,
        }
    }

    /// Classifies a request for connection eviction. A connection is protected from eviction only if the
    /// request has credentials that are checked immediately. A login form does not qualify, because its body
    /// has to arrive first.
    fn activity<B>(&self, peer: Peer, request: &Request<B>) -> Activity {
        let route = || Resource::find(self.routes(), request.uri().path())?.route(request.method());
        let is_checked = session::has_credentials(request.headers())
            && route().is_ok_and(|route| dispatch::requires_login(route, &self.management, peer));
        if is_checked { Activity::Authenticated } else { Activity::Unauthenticated }
    }

    async fn respond(&self, peer: Peer, mut request: Request<Body>) -> Response {
        if self.kind == ListenerKind::Api {
            let providers = self.management.admin().map(|admin| admin.single_sign_on().providers.as_slice());
            let (method, uri, headers) = (request.method(), request.uri(), request.headers());
            if let Some(file) = pages::respond(method, uri, headers, providers.unwrap_or_default()) {
                return file;
            }
            if self.tls.is_some() {
                session::mark_encrypted(request.headers_mut());
            }
            // Pass the stop token to event streams, so that they end when the listener stops.
            request.extensions_mut().insert(self.stop.clone());
        }
        if self.kind == ListenerKind::Api
            && matches!(*request.method(), Method::PUT | Method::POST | Method::DELETE)
        {
            return self.change(peer, request).await;
        }
        let response = dispatch::respond(&self.management, self.routes(), peer, request);
        let too_slow = || reply::error_response(&ApiError::Unavailable("the request timed out".to_owned()));
        tokio::time::timeout(READ_TIMEOUT, response).await.unwrap_or_else(|_| too_slow())
    }

    /// Runs a write request in its own task, so that a client's disconnect cannot cancel it midway. The broker's
    /// timeouts bound its duration.
    async fn change(&self, peer: Peer, request: Request<Body>) -> Response {
        let management = self.management.clone();
        let change =
            tokio::spawn(async move { dispatch::respond(&management, routes::API, peer, request).await });
        let failed =
            || reply::error_response(&ApiError::Unavailable("internal error; see the node's log".to_owned()));
        change.await.unwrap_or_else(|_| failed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetricsLogin;
    use crate::testing::TestNode;
    use axum::http::header;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const LOCAL: Peer = Peer::Tcp(warren_broker::auth::ClientAddress::LOCAL);

    fn shared(management: Management, kind: ListenerKind) -> Shared {
        Shared::new(management, kind, None, CancellationToken::new())
    }

    /// Sends bytes to a listener of this kind and reads until it closes.
    async fn exchange(node: &TestNode, kind: ListenerKind, bytes: &[u8]) -> String {
        let management = node.management.clone();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server = tokio::spawn(serve(management, listener, kind, 9, None, stop.clone()));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(bytes).await.unwrap();
        let mut read = Vec::new();
        // The server resets the connection if it has unread bytes, which counts as a close here.
        let _closed = client.read_to_end(&mut read).await;
        stop.cancel();
        server.await.unwrap();
        String::from_utf8_lossy(&read).into_owned()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn metrics_listener_serves_probes_but_not_the_api() {
        let node = TestNode::empty(|_| ()).await;
        let get = |path: &str| format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        for (kind, path, status) in [
            (ListenerKind::Api, "/health/live", "200"),
            (ListenerKind::Metrics, "/health/ready", "200"),
            (ListenerKind::Metrics, "/metrics", "200"),
            (ListenerKind::Metrics, "/api/overview", "404"),
            (ListenerKind::Metrics, "/nothing", "404"),
            (ListenerKind::Api, "/metrics", "404"),
            (ListenerKind::Api, "/api/overview", "401"),
        ] {
            let reply = exchange(&node, kind, get(path).as_bytes()).await;
            assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{kind:?} {path}: {reply}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_proxy_header_may_precede_a_request_but_never_makes_it_local() {
        let node = TestNode::empty(|_| ()).await;
        let (v1, v2) = ("PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n", "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0");
        for (kind, path, status) in [
            (ListenerKind::Api, "/health/serving", "200"),
            (ListenerKind::Metrics, "/health/serving", "200"),
            (ListenerKind::Api, "/api/whoami", "401"),
        ] {
            for (header, status) in [("", "200"), (v1, status), (v2, status)] {
                let guest = "authorization: Basic Z3Vlc3Q6Z3Vlc3Q=";
                let request = format!("{header}GET {path} HTTP/1.1\r\n{guest}\r\nconnection: close\r\n\r\n");
                let reply = exchange(&node, kind, request.as_bytes()).await;
                assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{header:?} {path}: {reply}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_hostile_request_gets_a_status_and_the_connection_is_closed() {
        let node = TestNode::empty(|_| ()).await;
        let header = format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "a".repeat(2 * HEAD_MAX_BYTES));
        for (bytes, status) in [
            ("AMQP\0\0\x09\x01".to_owned() + &"\0".repeat(64) + "\r\n\r\n", "400"),
            ("\u{16}\u{3}\u{1}\u{2}\u{0}\r\n\r\n".to_owned(), "400"),
            (header, "431"),
            ("GET /api/queues/%00%ff HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n".to_owned(), "400"),
        ] {
            let reply = exchange(&node, ListenerKind::Api, bytes.as_bytes()).await;
            assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{status}: {reply}");
        }
    }

    #[tokio::test]
    async fn unauthenticated_clients_cannot_lock_out_a_probe() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server = tokio::spawn(serve(
            Management::default(),
            listener,
            ListenerKind::Metrics,
            2,
            None,
            stop.clone(),
        ));
        let mut first = TcpStream::connect(address).await.unwrap();
        let _second = TcpStream::connect(address).await.unwrap();
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe.write_all(b"GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut reply = [0; 12];
        probe.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"HTTP/1.1 200");
        assert_eq!(first.read(&mut reply).await.unwrap(), 0, "the oldest connection is closed");
        stop.cancel();
        server.await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn metrics_login_decides_which_pages_need_a_monitoring_user() {
        let node = TestNode::start().await;
        let status = async |login: MetricsLogin, path: &str, user: &str| {
            let management = Management { metrics_login: login, ..node.management.clone() };
            let shared = shared(management, ListenerKind::Metrics);
            let mut request = Request::builder().uri(path);
            if !user.is_empty() {
                let token = base64::Engine::encode(
                    &base64::engine::general_purpose::STANDARD,
                    format!("{user}:{user}"),
                );
                request = request.header(header::AUTHORIZATION, format!("Basic {token}"));
            }
            let request = request.body(Body::empty()).unwrap();
            shared.respond(LOCAL, request).await.status().as_u16()
        };
        for (login, aggregated, objects) in
            [(MetricsLogin::None, 200, 200), (MetricsLogin::Objects, 200, 401), (MetricsLogin::All, 401, 401)]
        {
            assert_eq!(status(login, "/metrics", "").await, aggregated, "{login:?}");
            for path in
                ["/metrics/per-object", "/metrics/per-object/", "/metrics/detailed?family=queue_metrics"]
            {
                assert_eq!(status(login, path, "").await, objects, "{login:?} {path}");
                assert_eq!(status(login, path, "ann").await, objects, "{login:?} {path}");
                assert_eq!(status(login, path, "mon").await, 200, "{login:?} {path}");
            }
            assert_eq!(status(login, "/health/live", "").await, 200, "{login:?}");
        }
    }

    #[test]
    fn only_credentials_that_are_checked_at_once_prevent_eviction() {
        for (kind, path, activity) in [
            (ListenerKind::Api, "/api/queues", Activity::Authenticated),
            (ListenerKind::Api, "/api/login", Activity::Unauthenticated),
            (ListenerKind::Api, "/api/%6Cogin/", Activity::Unauthenticated),
            (ListenerKind::Api, "/api/session", Activity::Unauthenticated),
            (ListenerKind::Metrics, "/metrics", Activity::Unauthenticated),
        ] {
            let shared = shared(Management::default(), kind);
            let method = if path == "/api/queues" || path == "/metrics" { "GET" } else { "POST" };
            let request = |name: header::HeaderName| {
                Request::builder().method(method).uri(path).header(name, "Basic eDp5").body(()).unwrap()
            };
            assert_eq!(shared.activity(LOCAL, &request(header::AUTHORIZATION)), activity, "{path}");
            assert_eq!(shared.activity(LOCAL, &request(header::COOKIE)), Activity::Unauthenticated, "{path}");
        }
    }

    #[tokio::test]
    async fn an_authenticated_client_keeps_its_slot_until_a_large_response_is_sent() {
        let slots = Slots::new(1);
        let slot = slots.take().await;
        let long = slot.in_flight(Activity::Authenticated).hold_until_sent(Body::from("x".repeat(100_000)));
        let bytes = axum::body::to_bytes(long, usize::MAX).await.unwrap();
        let newcomer = tokio::spawn(async move { slots.take().await });
        tokio::task::yield_now().await;
        assert!(tokio::time::timeout(Duration::ZERO, slot.evicted()).await.is_err());
        drop(bytes);
        slot.evicted().await;
        drop(slot);
        newcomer.await.unwrap();
    }

    #[tokio::test]
    async fn an_open_connection_does_not_delay_the_stop() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server =
            tokio::spawn(serve(Management::default(), listener, ListenerKind::Api, 9, None, stop.clone()));
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(b"GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut reply = [0; 12];
        idle.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"HTTP/1.1 200");
        stop.cancel();
        server.await.unwrap();
    }
}
