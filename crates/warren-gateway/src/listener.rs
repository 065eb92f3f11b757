//! Accepts client connections, enforces the connection limits, and spawns a task for each connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{debug, info, warn};
use warren_broker::auth::ClientAddress;
use warren_broker::interfaces::address::{balanced_origin, canonical, claims_loopback};
use warren_broker::interfaces::proxy::{self, ProxyError};
use warren_broker::{Admission, Broker};
use warren_config::{GatewayConfig, Protocol};
use warren_rpc::Throttle;
use warren_tls::server::{self as tls, HandshakeError, ServerTls};

use crate::carrier::ListenerTransport;
use crate::service::Services;
use crate::socket::{Capacity, Socket};
use crate::websocket::OfferedProtocols;

/// The delay after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The number of connections above the limit that receive an error message. Further connections are closed
/// silently.
const EXCESS_CONNECTIONS_MAX: usize = 64;
/// The maximum number of concurrent PROXY and TLS handshakes per listener.
const HANDSHAKES_MAX: usize = 1024;

/// A client listener.
pub(crate) struct Port {
    pub(crate) listener: TcpListener,
    pub(crate) carrier: ListenerTransport,
    pub(crate) tls: Option<ServerTls>,
    /// Whether load balancers begin each connection with a PROXY header.
    pub(crate) proxy_protocol: bool,
    /// How long the TLS handshake may take.
    pub(crate) timeout: Duration,
}

impl Port {
    pub(crate) fn new(
        listener: TcpListener,
        carrier: ListenerTransport,
        tls: Option<ServerTls>,
        config: &GatewayConfig,
    ) -> Self {
        let timeout = Duration::from_millis(config.tls_handshake_timeout_ms);
        let proxy_protocol = match carrier {
            ListenerTransport::Plain(protocol) => config.proxy_protocol.direct.contains(&protocol),
            ListenerTransport::WebSocket(OfferedProtocols::Mqtt) => {
                config.proxy_protocol.websocket.contains(&Protocol::Mqtt)
            }
            ListenerTransport::WebSocket(OfferedProtocols::Stomp) => {
                config.proxy_protocol.websocket.contains(&Protocol::Stomp)
            }
            ListenerTransport::WebSocket(OfferedProtocols::Any) => false,
        };
        Self { listener, carrier, tls, proxy_protocol, timeout }
    }
}

/// Accepts connections until the listener is closed. A client is served after its PROXY header and TLS
/// handshake, if these are configured.
pub(crate) async fn accept(services: Services, admission: Admission, port: Port) {
    let Port { listener, carrier, tls, proxy_protocol, timeout } = port;
    let Admission { broker, closing, connections } = &admission;
    let local = listener.local_addr().unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)));
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    // Clients can trigger these errors repeatedly, so the log lines are rate limited.
    let (refused, failure_log) = (Throttle::default(), Arc::new(Throttle::default()));
    loop {
        let accepted = tokio::select! {
            () = closing.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let peer = canonical(peer);
                // Closing at once makes a client with a list of addresses try the next one.
                if !broker.admit_connection(&peer) {
                    continue;
                }
                // Connections that are still in their handshake count, too.
                let limit = broker.config().max_connections;
                let capacity =
                    if connections.len() >= limit { Capacity::Exceeded } else { Capacity::Available };
                if capacity == Capacity::Exceeded {
                    if let Some(suppressed) = refused.pass() {
                        warn!(%peer, limit, suppressed, "connection refused: limit reached");
                    }
                    if connections.len() >= limit.saturating_add(EXCESS_CONNECTIONS_MAX) {
                        continue;
                    }
                }
                // Otherwise a small response would wait for the peer's delayed ACK.
                if let Err(error) = stream.set_nodelay(true) {
                    warn!(%peer, %error, "failed to set TCP_NODELAY");
                }
                let local = stream.local_addr().map_or(local, canonical);
                let socket = Socket { peer, local, origin: peer.ip().into(), tls: None, capacity, web: None };
                if tls.is_none() && !proxy_protocol {
                    admission.spawn(carrier.serve(services.clone(), Arc::clone(broker), stream, socket));
                    continue;
                }
                let Ok(handshake) = Arc::clone(&handshakes).try_acquire_owned() else {
                    if let Some(suppressed) = refused.pass() {
                        warn!(%peer, suppressed, "connection refused: too many handshakes in progress");
                    }
                    continue;
                };
                let preamble = Preamble {
                    services: services.clone(),
                    carrier,
                    tls: tls.clone(),
                    proxy_protocol,
                    timeout,
                    failure_log: Arc::clone(&failure_log),
                    _handshake: handshake,
                };
                admission.spawn(preamble.pass(Arc::clone(broker), stream, socket));
            }
            Err(error) => {
                if let Some(suppressed) = refused.pass() {
                    warn!(%error, suppressed, "failed to accept a connection");
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// The steps before the protocol: the load balancer's PROXY header, and TLS.
struct Preamble {
    services: Services,
    carrier: ListenerTransport,
    tls: Option<ServerTls>,
    proxy_protocol: bool,
    timeout: Duration,
    failure_log: Arc<Throttle>,
    /// The handshake permit, which is held until the handshake ends.
    _handshake: OwnedSemaphorePermit,
}

impl Preamble {
    async fn pass(self, broker: Arc<Broker>, mut stream: TcpStream, mut socket: Socket) {
        let peer = socket.peer;
        if self.proxy_protocol {
            match proxy::read(&mut stream).await {
                // A remote client must not be able to log in as a loopback-only user by forging the header.
                Ok(Some(addresses)) if claims_loopback(peer.ip(), addresses.client.ip()) => {
                    return self.log(peer, &"the PROXY header from a remote peer claims a loopback client");
                }
                Ok(Some(addresses)) => {
                    (socket.peer, socket.local, socket.origin) = (
                        addresses.client,
                        addresses.server,
                        balanced_origin(peer.ip(), addresses.client.ip()),
                    );
                }
                // The header has no client address. The load balancer may be local, but its client could be
                // anywhere.
                Ok(None) => socket.origin = ClientAddress::UNKNOWN,
                Err(ProxyError::Closed) => return debug!(%peer, "closed before the PROXY header"),
                Err(error) => return self.log(peer, &error),
            }
        }
        let (services, carrier) = (self.services.clone(), self.carrier);
        let Some(tls) = &self.tls else {
            drop(self);
            return carrier.serve(services, broker, stream, socket).await;
        };
        let client = socket.peer;
        match tls.accept(stream, self.timeout).await {
            Ok(stream) => {
                drop(self);
                socket.tls = Some(tls::info(&stream));
                carrier.serve(services, broker, stream, socket).await;
            }
            Err(HandshakeError::Closed) => debug!(%client, "closed before the TLS handshake"),
            Err(error) => self.log(client, &error),
        }
    }

    fn log(&self, client: SocketAddr, reason: &dyn std::fmt::Display) {
        if let Some(suppressed) = self.failure_log.pass() {
            info!(%client, suppressed, "connection rejected before the protocol handshake: {reason}");
        }
    }
}
