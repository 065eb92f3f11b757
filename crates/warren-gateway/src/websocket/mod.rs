//! WebSocket (RFC 6455) as a transport. An upgraded HTTP connection becomes a byte stream that can carry any
//! protocol. No extensions are offered.

mod frame;
mod handshake;
pub(crate) mod stream;

use std::convert::Infallible;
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
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::debug;
use warren_broker::auth::ClientAddress;
use warren_broker::interfaces::address::web_socket_origin;
use warren_broker::interfaces::{WebClient, WebSocketEndpoint};
use warren_broker::{Admission, Broker};
use warren_tls::server::TlsStream;

use self::handshake::AcceptedUpgrade;
pub(crate) use self::handshake::OfferedProtocols;
use self::stream::WebSocketStream;
use crate::origins::Origins;
use crate::service::Services;
use crate::socket::{Capacity, Socket, WebSocketHandle};

/// How long the HTTP request may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of the request headers.
const HEAD_MAX_BYTES: usize = 16 * 1024;

/// Serves one client of a WebSocket listener.
pub(crate) async fn serve<S>(
    services: Services,
    offer: OfferedProtocols,
    broker: Arc<Broker>,
    stream: S,
    mut socket: Socket,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // Boxed, because this memory is only needed during the handshake.
    let handshake = Box::pin(perform_handshake(services.origins(), offer, socket.origin, stream));
    let Some((accepted, origin, upgrade)) = handshake.await else {
        return debug!(connection = %socket.name(), "WebSocket handshake failed");
    };
    socket.origin = origin;
    let protocol = accepted.protocol;
    if let Some(stream) = open::<S>(accepted, upgrade, &mut socket).await {
        services.serve(protocol, broker, stream, socket).await;
    }
}

/// Responds to the upgrade request. Any other request is rejected.
async fn perform_handshake<S>(
    origins: &Origins,
    offer: OfferedProtocols,
    client: ClientAddress,
    stream: S,
) -> Option<(AcceptedUpgrade, ClientAddress, OnUpgrade)>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let opened = Mutex::new(None);
    let service = service_fn(|mut request: Request<Incoming>| {
        let response = match handshake::accept(&request, offer, origins) {
            Ok(accepted) => {
                let response = accepted.response();
                let origin = web_socket_origin(client, request.headers());
                *opened.lock() = Some((accepted, origin, hyper::upgrade::on(&mut request)));
                response
            }
            Err(refused) => refused.response(),
        };
        async move { Ok::<_, Infallible>(response.map(|()| String::new())) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HANDSHAKE_TIMEOUT)
        .max_buf_size(HEAD_MAX_BYTES)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    // After any error, `opened` is still empty.
    let _ended = timeout(HANDSHAKE_TIMEOUT, connection).await;
    opened.into_inner()
}

/// Completes the upgrade and returns the byte stream.
async fn open<S>(
    accepted: AcceptedUpgrade,
    upgrade: OnUpgrade,
    socket: &mut Socket,
) -> Option<WebSocketStream<S>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let upgraded = timeout(HANDSHAKE_TIMEOUT, upgrade).await.ok()?.ok()?;
    let parts = upgraded.downcast::<TokioIo<S>>().ok()?;
    let web = WebSocketHandle::new(accepted.credentials);
    socket.web = Some(web.clone());
    Some(WebSocketStream::new(parts.io.into_inner(), &parts.read_buf, accepted.protocol, web))
}

/// Serves WebSocket clients on the HTTP API's port. They select their protocol with the subprotocol header.
#[derive(Clone, Debug)]
pub struct WebSockets {
    pub(crate) services: Services,
    pub(crate) admission: Admission,
    pub(crate) protocols: Vec<warren_config::Protocol>,
}

impl WebSocketEndpoint for WebSockets {
    fn accept(&self, request: Request<()>, client: WebClient) -> Response<()> {
        match client.tls {
            Some(_) => self.accept_on::<TlsStream<TcpStream>>(request, client),
            None => self.accept_on::<TcpStream>(request, client),
        }
    }
}

impl WebSockets {
    fn accept_on<S>(&self, mut request: Request<()>, client: WebClient) -> Response<()>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let accepted = match handshake::accept(&request, OfferedProtocols::Any, self.services.origins()) {
            Ok(accepted) if self.protocols.contains(&accepted.protocol) => accepted,
            Ok(_) => return handshake::RejectedUpgrade::NOT_OFFERED.response(),
            Err(refused) => return refused.response(),
        };
        if !self.admission.broker.admit_connection(&client.peer) {
            return handshake::RejectedUpgrade::NOT_SERVING.response();
        }
        let response = accepted.response();
        let upgrade = hyper::upgrade::on(&mut request);
        let WebClient { peer, local, origin, tls } = client;
        let origin = web_socket_origin(origin, request.headers());
        let (services, Admission { broker, connections, .. }) = (self.services.clone(), &self.admission);
        let is_full = connections.len() >= broker.config().max_connections;
        let capacity = if is_full { Capacity::Exceeded } else { Capacity::Available };
        let mut socket = Socket { peer, local, origin, tls, capacity, web: None };
        let broker = Arc::clone(broker);
        self.admission.spawn(async move {
            let protocol = accepted.protocol;
            if let Some(stream) = open::<S>(accepted, upgrade, &mut socket).await {
                services.serve(protocol, broker, stream, socket).await;
            }
        });
        response
    }
}
