//! The HTTP listeners: connections are bounded in number, time and header bytes before a request is
//! processed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request};
use axum::response::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use warren_gateway::WebClient;
use warren_gateway::address::{behind_proxy, canonical, names_client};
use warren_gateway::tls::{self, ServerTls};

use crate::answer;
use crate::error::ApiError;
use crate::open_connections::{DRAIN, OpenConnections};
use crate::peer::Peer;
use crate::places::{Place, Places, Waits};
use crate::routes::{self, Resource, Route};
use crate::{Management, dispatch, figures, pages, session};

/// Where clients open a WebSocket to speak another protocol.
const WEB_SOCKET: &str = "/ws";
/// A TLS handshake must be over within this.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request's head must be here within this, also on a connection that is kept open between requests.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A request's head has at most this many bytes.
const HEAD_MAX_BYTES: usize = 64 * 1024;
/// The longest time for a read; a listing that waits for an unreachable leader has a shorter limit of its
/// own.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Most time of a connection, so that one that never reads its answer does not keep its place.
const CONNECTION_MAX: Duration = Duration::from_secs(300);
/// Pause after an accept failed for want of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// The resources that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// `/api/...`, `/health/...` and the web pages.
    Api,
    /// `/metrics` and `/health/...`.
    Metrics,
}

/// The metrics that only authenticated users who may monitor can read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricsLogin {
    /// No metrics.
    #[default]
    None,
    /// Metrics with names of queues and addresses of clients: `/metrics/per-object` and `/metrics/detailed`.
    Objects,
    /// All metrics.
    All,
}

/// Serves until `stop` is cancelled, with TLS if `tls` is given, at most `most` connections at a time. A
/// further one replaces the connection that has been idle for longest. After the stop, open requests have a
/// few seconds to end.
pub async fn serve(
    management: Management,
    listener: TcpListener,
    kind: ListenerKind,
    most: usize,
    tls: Option<ServerTls>,
    stop: CancellationToken,
) {
    if kind == ListenerKind::Api {
        tokio::spawn(figures::record(management.clone(), stop.clone()));
    }
    let shared = Arc::new(Shared::new(management, kind, tls, stop.clone()));
    let places = Places::new(most);
    let connections = OpenConnections::default();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = accept(&listener, &places) => accepted,
        };
        match accepted {
            Ok((stream, peer, place)) => {
                let connection = run(Arc::clone(&shared), stream, peer, Arc::clone(&place), stop.clone());
                connections.run(place, peer, connection);
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
    connections.drain().await;
}

/// Accepts a connection and waits for a place for it. Dropping the future closes a connection that has none
/// yet.
async fn accept(
    listener: &TcpListener,
    places: &Arc<Places>,
) -> std::io::Result<(TcpStream, Peer, Arc<Place>)> {
    // The connection is accepted first: no other has to make room for one that does not come.
    let (stream, address) = listener.accept().await?;
    Ok((stream, Peer::At(address.ip().to_canonical()), places.take().await))
}

/// What all connections of a listener share.
pub(crate) struct Shared {
    management: Management,
    kind: ListenerKind,
    tls: Option<ServerTls>,
    stop: CancellationToken,
}

async fn run(shared: Arc<Shared>, stream: TcpStream, peer: Peer, place: Arc<Place>, stop: CancellationToken) {
    let ends =
        stream.peer_addr().and_then(|peer| Ok((canonical(peer), canonical(stream.local_addr()?)))).ok();
    let client = ends.map(|(peer, local)| WebClient { peer, local, tls: None });
    let Some(tls) = shared.tls.clone() else {
        return converse(shared, stream, (peer, client), place, stop).await;
    };
    let shaken = tokio::select! {
        shaken = tls.accept(stream, HANDSHAKE_TIMEOUT) => shaken,
        () = stop.cancelled() => return,
    };
    match shaken {
        Ok(stream) => {
            let client = client.map(|client| WebClient { tls: Some(tls::info(&stream)), ..client });
            converse(shared, stream, (peer, client), place, stop).await;
        }
        Err(error) => tracing::debug!(%peer, %error, "no TLS handshake with an HTTP client"),
    }
}

/// Answers the requests of one connection. `client` is whom a WebSocket would serve; without it none is
/// opened.
pub(crate) async fn converse<S>(
    shared: Arc<Shared>,
    stream: S,
    (peer, client): (Peer, Option<WebClient>),
    place: Arc<Place>,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        let (shared, place, client) = (Arc::clone(&shared), Arc::clone(&place), client.clone());
        async move {
            let peer = match peer {
                Peer::At(address) if names_client(request.headers()) => Peer::At(behind_proxy(address)),
                Peer::At(_) | Peer::Operator => peer,
            };
            if shared.kind == ListenerKind::Api
                && peer != Peer::Operator
                && let Some(response) = crate::prefix::strip(&shared.management.path_prefix, &mut request)
            {
                return Ok(response);
            }
            if let Some(client) = client.filter(|_| shared.kind == ListenerKind::Api)
                && request.uri().path() == WEB_SOCKET
                && let Some(web_sockets) = shared.management.web_sockets()
            {
                return Ok(web_sockets.accept::<S, _>(request, client).map(|()| Body::empty()));
            }
            let waits = match peer {
                Peer::Operator => Waits::Known,
                Peer::At(_) => shared.waits(&request),
            };
            let waiting = place.waiting(waits);
            let answer = shared.answer(peer, request.map(Body::new)).await;
            Ok::<_, Infallible>(match waits {
                Waits::Known => answer.map(|body| waiting.until_sent(body)),
                Waits::Idle | Waits::Stranger => answer,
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
        () = tokio::time::sleep(CONNECTION_MAX) => finish(connection).await,
    };
    if let Err(error) = ended {
        tracing::debug!(%peer, %error, "an HTTP connection ended early");
    }
}

/// Lets the open request end, then closes.
async fn finish<I, S>(
    mut connection: std::pin::Pin<&mut http1::UpgradeableConnection<TokioIo<I>, S>>,
) -> Result<(), hyper::Error>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: hyper::service::HttpService<hyper::body::Incoming, ResBody = Body>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    connection.as_mut().graceful_shutdown();
    tokio::time::timeout(DRAIN, connection).await.unwrap_or(Ok(()))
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

    fn routes(&self) -> &'static [Route] {
        match self.kind {
            ListenerKind::Api => routes::API,
            ListenerKind::Metrics => routes::METRICS,
        }
    }

    /// Whether a connection is safe from eviction during this request. That requires credentials that are
    /// checked at once. A login form does not count, because its body has to arrive first.
    fn waits<B>(&self, request: &Request<B>) -> Waits {
        let route = || Resource::find(self.routes(), request.uri().path())?.route(request.method());
        let is_checked = session::has_credentials(request.headers())
            && route().is_ok_and(|route| dispatch::requires_login(route, self.management.metrics_login));
        if is_checked { Waits::Known } else { Waits::Stranger }
    }

    async fn answer(&self, peer: Peer, mut request: Request<Body>) -> Response {
        if self.kind == ListenerKind::Api {
            if let Some(file) = pages::answer(request.method(), request.uri().path(), request.headers()) {
                return file;
            }
            if self.tls.is_some() {
                session::mark_encrypted(request.headers_mut());
            }
            // Streams end with the listener.
            request.extensions_mut().insert(self.stop.clone());
        }
        if self.kind == ListenerKind::Api
            && matches!(*request.method(), Method::PUT | Method::POST | Method::DELETE)
        {
            return self.change(peer, request).await;
        }
        let answer = dispatch::respond(&self.management, self.routes(), peer, request);
        let too_slow = || answer::refusal(&ApiError::Unavailable("the answer took too long".to_owned()));
        tokio::time::timeout(READ_TIMEOUT, answer).await.unwrap_or_else(|_| too_slow())
    }

    /// Carries out a change in a task of its own: it must not stop half way because its caller has gone. The
    /// broker's deadlines end it.
    async fn change(&self, peer: Peer, request: Request<Body>) -> Response {
        let management = self.management.clone();
        let change =
            tokio::spawn(async move { dispatch::respond(&management, routes::API, peer, request).await });
        let failed =
            || answer::refusal(&ApiError::Unavailable("the request failed; the log says why".to_owned()));
        change.await.unwrap_or_else(|_| failed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fake;
    use axum::http::header;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    fn shared(management: Management, kind: ListenerKind) -> Shared {
        Shared::new(management, kind, None, CancellationToken::new())
    }

    /// Sends bytes to a listener of this kind and reads until it closes.
    async fn talk(kind: ListenerKind, bytes: &[u8]) -> String {
        let management = Management::new();
        management.attach(Arc::new(Fake::default()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server = tokio::spawn(serve(management, listener, kind, 9, None, stop.clone()));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(bytes).await.unwrap();
        let mut read = Vec::new();
        // A reset after bytes that were not read is as good as a close.
        let _closed = client.read_to_end(&mut read).await;
        stop.cancel();
        server.await.unwrap();
        String::from_utf8_lossy(&read).into_owned()
    }

    #[tokio::test]
    async fn both_listeners_answer_probes_and_only_one_the_api() {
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
            let reply = talk(kind, get(path).as_bytes()).await;
            assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{kind:?} {path}: {reply}");
        }
    }

    #[tokio::test]
    async fn a_hostile_request_gets_a_status_and_the_connection_is_closed() {
        let header = format!("GET / HTTP/1.1\r\nx: {}\r\n\r\n", "a".repeat(2 * HEAD_MAX_BYTES));
        for (bytes, status) in [
            ("AMQP\0\0\x09\x01".to_owned() + &"\0".repeat(64) + "\r\n\r\n", "400"),
            ("\u{16}\u{3}\u{1}\u{2}\u{0}\r\n\r\n".to_owned(), "400"),
            (header, "431"),
            ("GET /api/queues/%00%ff HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n".to_owned(), "400"),
        ] {
            let reply = talk(ListenerKind::Api, bytes.as_bytes()).await;
            assert!(reply.starts_with(&format!("HTTP/1.1 {status} ")), "{status}: {reply}");
        }
    }

    #[tokio::test]
    async fn strangers_that_hold_every_place_keep_no_probe_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server =
            tokio::spawn(serve(Management::new(), listener, ListenerKind::Metrics, 2, None, stop.clone()));
        let mut first = TcpStream::connect(address).await.unwrap();
        let _second = TcpStream::connect(address).await.unwrap();
        let mut probe = TcpStream::connect(address).await.unwrap();
        probe.write_all(b"GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut reply = [0; 12];
        probe.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"HTTP/1.1 200");
        assert_eq!(first.read(&mut reply).await.unwrap(), 0, "the one that came first is closed");
        stop.cancel();
        server.await.unwrap();
    }

    #[tokio::test]
    async fn names_and_addresses_among_the_metrics_are_for_monitors_where_that_is_wanted() {
        let status = async |login: MetricsLogin, path: &str, user: &str| {
            let management = Management::new().with_metrics_login(login);
            management.attach(Arc::new(Fake::default()));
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
            shared.answer(Peer::At([127, 0, 0, 1].into()), request).await.status().as_u16()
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
    fn only_who_is_refused_at_once_if_it_is_not_true_is_known() {
        for (kind, path, waits) in [
            (ListenerKind::Api, "/api/queues", Waits::Known),
            (ListenerKind::Api, "/api/login", Waits::Stranger),
            (ListenerKind::Api, "/api/%6Cogin/", Waits::Stranger),
            (ListenerKind::Api, "/api/session", Waits::Stranger),
            (ListenerKind::Metrics, "/metrics", Waits::Stranger),
        ] {
            let shared = shared(Management::new(), kind);
            let method = if path == "/api/queues" || path == "/metrics" { "GET" } else { "POST" };
            let request = |name: header::HeaderName| {
                Request::builder().method(method).uri(path).header(name, "Basic eDp5").body(()).unwrap()
            };
            assert_eq!(shared.waits(&request(header::AUTHORIZATION)), waits, "{path}");
            assert_eq!(shared.waits(&request(header::COOKIE)), Waits::Stranger, "{path}");
        }
    }

    #[tokio::test]
    async fn who_logged_in_keeps_his_place_until_a_long_answer_is_sent() {
        let places = Places::new(1);
        let place = places.take().await;
        let long = place.waiting(Waits::Known).until_sent(Body::from("x".repeat(100_000)));
        let octets = axum::body::to_bytes(long, usize::MAX).await.unwrap();
        let newcomer = tokio::spawn(async move { places.take().await });
        tokio::task::yield_now().await;
        assert!(tokio::time::timeout(Duration::ZERO, place.lost()).await.is_err());
        drop(octets);
        place.lost().await;
        drop(place);
        newcomer.await.unwrap();
    }

    #[tokio::test]
    async fn an_open_connection_does_not_delay_the_stop() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let server =
            tokio::spawn(serve(Management::new(), listener, ListenerKind::Api, 9, None, stop.clone()));
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(b"GET /health/live HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut reply = [0; 12];
        idle.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"HTTP/1.1 200");
        stop.cancel();
        server.await.unwrap();
    }
}
