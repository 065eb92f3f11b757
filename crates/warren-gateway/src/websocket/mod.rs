//! WebSocket (RFC 6455) as a transport: a client's HTTP request becomes a stream of bytes on which any protocol
//! is served as on a plain socket. Extensions are not offered.
//!
//! Before: [`crate::listener`], or the HTTP API's server. After: a protocol's folder.

mod frame;
mod handshake;
mod stream;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tracing::debug;
use warren_broker::{Admission, Broker};

use self::handshake::Accepted;
pub(crate) use self::handshake::Offer;
use self::stream::WebSocketStream;
use crate::origins::Origins;
use crate::service::Services;
use crate::socket::{Place, Socket, Web};
use crate::tls::TlsInfo;

/// How long the HTTP request may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The request's head has at most this many bytes.
const HEAD_MAX_BYTES: usize = 16 * 1024;

/// Serves one client of a port that is for WebSocket.
pub(crate) async fn serve<S>(
    services: Services,
    offer: Offer,
    broker: Arc<Broker>,
    stream: S,
    mut socket: Socket,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // In a box, since the memory is needed for the request only.
    let Some((accepted, upgrade)) = Box::pin(shake(services.origins(), offer, stream)).await else {
        return debug!(connection = %socket.name(), "no WebSocket was opened");
    };
    let protocol = accepted.protocol;
    if let Some(stream) = open::<S>(accepted, upgrade, &mut socket).await {
        services.serve(protocol, broker, stream, socket).await;
    }
}

/// Answers the request that opens a WebSocket; others are refused.
async fn shake<S>(origins: &Origins, offer: Offer, stream: S) -> Option<(Accepted, OnUpgrade)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let opened = Mutex::new(None);
    let service = service_fn(|mut request: Request<Incoming>| {
        let response = match handshake::accept(&request, offer, origins) {
            Ok(accepted) => {
                let response = accepted.response();
                *opened.lock() = Some((accepted, hyper::upgrade::on(&mut request)));
                response
            }
            Err(refused) => refused.response(),
        };
        async move { Ok::<_, Infallible>(response.map(|()| String::new())) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HANDSHAKE_MAX)
        .max_buf_size(HEAD_MAX_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    // What went wrong shows in that nothing was opened.
    let _ended = timeout(HANDSHAKE_MAX, connection).await;
    opened.into_inner()
}

/// The stream beneath the protocol.
async fn open<S>(accepted: Accepted, upgrade: OnUpgrade, socket: &mut Socket) -> Option<WebSocketStream<S>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let upgraded = timeout(HANDSHAKE_MAX, upgrade).await.ok()?.ok()?;
    let parts = upgraded.downcast::<TokioIo<S>>().ok()?;
    if accepted.is_proxied {
        socket.origin = crate::address::behind_proxy(socket.origin);
    }
    let web = Web::new(accepted.credentials);
    socket.web = Some(web.clone());
    Some(WebSocketStream::new(parts.io.into_inner(), &parts.read_buf, accepted.protocol, web))
}

/// The ends of an HTTP connection that becomes a WebSocket.
#[derive(Clone, Debug)]
pub struct WebClient {
    /// The client's end.
    pub peer: SocketAddr,
    /// The address that the client has connected to.
    pub local: SocketAddr,
    /// What the TLS handshake says of the connection; `None` without TLS.
    pub tls: Option<TlsInfo>,
}

/// Lets clients of the HTTP API's port speak any protocol, which they choose as the WebSocket's subprotocol.
#[derive(Clone, Debug)]
pub struct WebSockets {
    pub(crate) services: Services,
    pub(crate) admission: Admission,
    pub(crate) protocols: Vec<crate::protocol::Protocol>,
}

impl WebSockets {
    /// Answers the request that opens a WebSocket, and serves the client in a task of its own. `S` is the
    /// stream that the request came on.
    pub fn accept<S, B>(&self, mut request: Request<B>, client: WebClient) -> Response<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let accepted = match handshake::accept(&request, Offer::Any, self.services.origins()) {
            Ok(accepted) if self.protocols.contains(&accepted.protocol) => accepted,
            Ok(_) => return handshake::Refused::NOT_OFFERED.response(),
            Err(refused) => return refused.response(),
        };
        let response = accepted.response();
        let upgrade = hyper::upgrade::on(&mut request);
        let WebClient { peer, local, tls } = client;
        let (services, Admission { broker, connections, .. }) = (self.services.clone(), &self.admission);
        let is_full = connections.len() >= broker.config().max_connections;
        let place = if is_full { Place::Surplus } else { Place::Free };
        let mut socket = Socket { peer, local, origin: peer.ip(), tls, place, web: None };
        let broker = Arc::clone(broker);
        connections.spawn(async move {
            let protocol = accepted.protocol;
            if let Some(stream) = open::<S>(accepted, upgrade, &mut socket).await {
                services.serve(protocol, broker, stream, socket).await;
            }
        });
        response
    }
}
