//! A node's client listeners. They are bound before the node touches its data, and served once it is running.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use warren_broker::interfaces::LocalClients;
use warren_broker::{Admission, renewal};
use warren_config::{GatewayConfig, Protocol};
use warren_rpc::network::Wire;
use warren_tls::server::{ServerTls, TlsError};

use crate::amqp;
use crate::carrier::ListenerTransport;
use crate::listener::{self, Port};
use crate::local::LocalGateway;
use crate::service::Services;
use crate::socket::{Capacity, Socket};
use crate::websocket::{OfferedProtocols, WebSockets};

/// An error from opening the client listeners.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// A listener's address could not be bound.
    #[error("failed to listen on {address}: {error}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The reason.
        error: std::io::Error,
    },
    /// The certificates of a listener cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A TLS listener has no certificate.
    #[error("the {0} listener has no certificate")]
    NoCertificate(&'static str),
}

/// The bound client listeners. Connections wait in the accept backlog until they are served.
#[derive(Debug)]
pub struct Gateway {
    config: GatewayConfig,
    ports: Vec<(ListenerKind, TcpListener, Option<ServerTls>)>,
}

/// The type of a listener.
#[derive(Clone, Copy, Debug)]
struct ListenerKind {
    /// RabbitMQ's name for this type of listener.
    name: &'static str,
    carrier: ListenerTransport,
    uses_tls: bool,
}

/// An active listener.
#[derive(Clone, Debug)]
pub struct ActiveListener {
    /// The protocol, as RabbitMQ's listings name it: `amqp`, `amqp/ssl`, `mqtt` and so on.
    pub protocol: &'static str,
    /// The address, with the port that the system assigned.
    pub address: SocketAddr,
    /// The certificates, if the listener uses TLS.
    pub tls: Option<ServerTls>,
    /// Cancel this to close the listener. Established connections stay open.
    pub stop: CancellationToken,
    /// Cancelled once the socket is closed.
    pub closed: CancellationToken,
}

impl ActiveListener {
    /// Wraps the task that owns the socket, so that its end is reported through `closed`.
    pub fn track<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let guard = self.closed.clone().drop_guard();
        async move {
            task.await;
            drop(guard);
        }
    }
}

/// The listener types with their configured addresses.
fn listener_kinds(config: &GatewayConfig) -> [(ListenerKind, &Vec<SocketAddr>); 12] {
    let plain = |name, carrier| ListenerKind { name, carrier, uses_tls: false };
    let with_tls = |name, carrier| ListenerKind { name, carrier, uses_tls: true };
    [
        (plain("amqp", ListenerTransport::Plain(Protocol::Amqp)), &config.amqp_listen),
        (with_tls("amqp/ssl", ListenerTransport::Plain(Protocol::Amqp)), &config.amqps_listen),
        (plain("mqtt", ListenerTransport::Plain(Protocol::Mqtt)), &config.mqtt_listen),
        (with_tls("mqtt/ssl", ListenerTransport::Plain(Protocol::Mqtt)), &config.mqtts_listen),
        (plain("stomp", ListenerTransport::Plain(Protocol::Stomp)), &config.stomp_listen),
        (with_tls("stomp/ssl", ListenerTransport::Plain(Protocol::Stomp)), &config.stomps_listen),
        (plain("stream", ListenerTransport::Plain(Protocol::Stream)), &config.stream_listen),
        (with_tls("stream/ssl", ListenerTransport::Plain(Protocol::Stream)), &config.stream_tls_listen),
        (
            plain("http/web-mqtt", ListenerTransport::WebSocket(OfferedProtocols::Mqtt)),
            &config.web_mqtt_listen,
        ),
        (
            plain("http/web-stomp", ListenerTransport::WebSocket(OfferedProtocols::Stomp)),
            &config.web_stomp_listen,
        ),
        (
            with_tls("https/web-mqtt", ListenerTransport::WebSocket(OfferedProtocols::Mqtt)),
            &config.web_mqtts_listen,
        ),
        (
            with_tls("https/web-stomp", ListenerTransport::WebSocket(OfferedProtocols::Stomp)),
            &config.web_stomps_listen,
        ),
    ]
}

impl Gateway {
    /// Binds the listeners and reads their certificates. Blocks while it reads the files.
    ///
    /// # Errors
    /// Returns a [`GatewayError`] if an address cannot be bound, or if a certificate is missing or unusable.
    /// No listener stays open in that case.
    pub fn open(config: GatewayConfig) -> Result<Self, GatewayError> {
        Self::open_only(config, |_| true)
    }

    /// The protocols for which `config` has an address, named as in [`ActiveListener::protocol`].
    #[must_use]
    pub fn protocols(config: &GatewayConfig) -> Vec<&'static str> {
        listener_kinds(config)
            .into_iter()
            .filter(|(_, addresses)| !addresses.is_empty())
            .map(|(kind, _)| kind.name)
            .collect()
    }

    /// Like `open`, but binds only the listeners of the protocols that `is_wanted` accepts.
    ///
    /// # Errors
    /// Returns the same errors as [`Gateway::open`].
    pub fn open_only(config: GatewayConfig, is_wanted: impl Fn(&str) -> bool) -> Result<Self, GatewayError> {
        let mut ports = Vec::new();
        for (kind, addresses) in listener_kinds(&config).into_iter().filter(|(kind, _)| is_wanted(kind.name))
        {
            let files = match kind.carrier {
                ListenerTransport::WebSocket(OfferedProtocols::Mqtt) => &config.web_mqtt_tls,
                ListenerTransport::WebSocket(OfferedProtocols::Stomp) => &config.web_stomp_tls,
                ListenerTransport::Plain(_) | ListenerTransport::WebSocket(OfferedProtocols::Any) => {
                    &config.tls
                }
            };
            let tls = match kind.uses_tls && !addresses.is_empty() {
                true => Some(ServerTls::load(files.clone().ok_or(GatewayError::NoCertificate(kind.name))?)?),
                false => None,
            };
            for address in addresses {
                let listener = warren_broker::interfaces::address::bind(*address);
                let listener = listener.map_err(|error| GatewayError::Listen { address: *address, error })?;
                ports.push((kind, listener, tls.clone()));
            }
        }
        Ok(Self { config, ports })
    }

    /// Serves clients until the node stops. Returns the listeners, and the entry points for in-process
    /// clients and for WebSocket clients on the HTTP API's port.
    #[must_use]
    pub fn serve(self, admission: &Admission) -> (Vec<ActiveListener>, Arc<dyn LocalClients>, WebSockets) {
        let services = Services::new(&self.config, admission.broker.config());
        services.start(&admission.broker);
        let local = Arc::new(LocalGateway {
            settings: Arc::clone(services.amqp()),
            mqtt: Arc::clone(services.mqtt()),
            admission: admission.clone(),
        });
        let protocols = self.config.http_websocket_protocols.clone();
        let web_sockets = WebSockets { services, admission: admission.clone(), protocols };
        (self.serve_with(&web_sockets), local, web_sockets)
    }

    /// Serves clients on these listeners, sharing the state of a gateway that is already running.
    #[must_use]
    pub fn serve_with(self, running: &WebSockets) -> Vec<ActiveListener> {
        let WebSockets { services, admission, .. } = running;
        let Self { config, ports } = self;
        let renewables = ports
            .iter()
            .filter_map(|(kind, _, tls)| Some(renewal::Renewable::listener(kind.name, tls.clone()?)));
        let renewables: Vec<_> = renewables.collect();
        if !renewables.is_empty() {
            tokio::spawn(renewal::follow(renewables, admission.closing.clone()));
        }
        let mut listening = Vec::new();
        for (kind, listener, tls) in ports {
            let stop = admission.closing.child_token();
            let Ok(address) = listener.local_addr() else { continue };
            let active = ActiveListener {
                protocol: kind.name,
                address,
                tls: tls.clone(),
                stop: stop.clone(),
                closed: CancellationToken::new(),
            };
            let port = Port::new(listener, kind.carrier, tls, &config);
            let admission = Admission { closing: stop, ..admission.clone() };
            tokio::spawn(active.track(listener::accept(services.clone(), admission, port)));
            listening.push(active);
        }
        listening
    }
}

/// Serves the clients of a simulated node, which connect in memory.
pub fn serve_simulated(
    config: &GatewayConfig,
    admission: Admission,
    mut clients: mpsc::Receiver<Box<dyn Wire>>,
) {
    let settings = Arc::new(amqp::Settings::new(config, admission.broker.config()));
    admission.connections.clone().spawn(async move {
        let Admission { broker, closing, .. } = &admission;
        let address = SocketAddr::from(([127, 0, 0, 1], 5672));
        while let Some(Some(stream)) = closing.run_until_cancelled(clients.recv()).await {
            let (peer, local, origin) = (address, address, address.ip().into());
            let socket = Socket { peer, local, origin, tls: None, capacity: Capacity::Available, web: None };
            if broker.admit_connection(&peer) {
                admission.spawn(amqp::serve(Arc::clone(&settings), Arc::clone(broker), stream, socket));
            }
        }
    });
}
