//! Connects the STOMP state machine in `warren-stomp` to the driver and the broker.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::BytesMut;
use tracing::warn;
use warren_broker::audit::Protocol;
use warren_broker::client::Mode;
use warren_broker::{Broker, BrokerConfig, Client};
use warren_config::{CertificateNameSource, GatewayConfig};
use warren_rpc::network::Wire;
use warren_stomp::{Connection, Machine, Peer};
use warren_types::connection::{Command, Credentials, Event, Step};

use crate::driver::{self, Buffers, Now};
use crate::socket::{CloseCode, Socket, WebSocketHandle};

/// How long the client may take to read the last frames and to close its side.
const LINGER: Duration = Duration::from_secs(2);
/// The extra bytes allowed for frame headers, on top of the maximum message size.
const HEADER_ALLOWANCE_BYTES: usize = 64 * 1024;
/// The maximum total size of a connection's open transactions, as a multiple of the maximum frame size.
const TRANSACTION_MAX_FRAMES: usize = 16;

/// The settings for all connections of a gateway.
#[derive(Debug)]
pub(crate) struct Settings {
    machine: Arc<warren_stomp::Settings>,
    /// The credentials to use for clients that present none.
    default_login: Credentials,
    certificate_login: bool,
    login_from: CertificateNameSource,
    /// How long a client may take to log in.
    login_timeout: Duration,
}

impl Settings {
    pub(crate) fn new(config: &GatewayConfig, broker: &BrokerConfig) -> Self {
        let stomp = &config.stomp;
        // A frame never needs to be larger than the largest message plus its headers.
        let message_max = usize::try_from(broker.max_message_size_bytes).unwrap_or(usize::MAX);
        let frame_max_bytes = stomp.frame_max_bytes.min(message_max.saturating_add(HEADER_ALLOWANCE_BYTES));
        let machine = warren_stomp::Settings {
            server: (!stomp.hides_server).then(|| format!("RabbitMQ/{}", config.announced_version)),
            frame_max_bytes,
            frame_max_before_login_bytes: stomp.frame_max_before_login_bytes,
            transactions_max_bytes: frame_max_bytes.saturating_mul(TRANSACTION_MAX_FRAMES),
            default_vhost: stomp.default_vhost.clone(),
            topic_exchange: stomp.topic_exchange.clone(),
            nack_requeues: stomp.nack_requeues,
            implicit_connect: stomp.implicit_connect,
        };
        Self {
            machine: Arc::new(machine),
            default_login: stomp
                .default_login
                .clone()
                .map_or(Credentials::Anonymous, |(user, password)| plain(user, password.into_bytes())),
            certificate_login: stomp.certificate_login,
            login_from: config.login_from,
            login_timeout: Duration::from_millis(stomp.login_timeout_ms),
        }
    }

    /// Returns the credentials to use for a client that sends no `login` header.
    fn default_login(&self, socket: &Socket) -> Credentials {
        if let Some((user, password)) = socket.web.as_ref().and_then(|web| web.credentials.clone()) {
            plain(user, password)
        } else if self.certificate_login && socket.tls.as_ref().is_some_and(|tls| tls.peer.is_some()) {
            Credentials::Certificate
        } else {
            self.default_login.clone()
        }
    }
}

fn plain(user: String, password: Vec<u8>) -> Credentials {
    Credentials::Password { mechanism: "PLAIN", user, password }
}

/// Generates an unguessable session name.
fn session_name() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(format!("session-{}", URL_SAFE_NO_PAD.encode(bytes)))
}

/// Serves one client until it disconnects.
pub(crate) async fn serve(
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    stream: impl Wire + 'static,
    socket: Socket,
) {
    let session = match session_name() {
        Ok(session) => session,
        Err(error) => return warn!(%error, "failed to generate a random number for a STOMP session"),
    };
    let peer = Peer {
        default_login: settings.default_login(&socket),
        login_timeout: settings.login_timeout,
        is_websocket: socket.web.is_some(),
    };
    let mut client =
        Client::connect(&broker, socket.describe(Protocol::Stomp, Mode::Sequential, settings.login_from));
    let machine = Machine::new(Connection::new(Arc::clone(&settings.machine), session), peer);
    driver::run(&mut Stomp { machine, web: socket.web }, &mut client, stream).await;
}

/// The STOMP state machine and its optional WebSocket transport.
struct Stomp {
    machine: Machine,
    web: Option<WebSocketHandle>,
}

impl driver::Machine for Stomp {
    type Command = Command;
    type Event = Event;

    const BUFFERS: Buffers = Buffers::Retained;

    fn poll(
        &mut self,
        (now, _): Now,
        input: &mut BytesMut,
        out: &mut BytesMut,
        has_capacity: bool,
    ) -> Option<Step> {
        self.machine.poll(now, input, out, has_capacity)
    }

    fn handle_event(&mut self, (now, _): Now, event: Event, out: &mut BytesMut) {
        if let (Event::Close { .. }, Some(web)) = (&event, &self.web) {
            web.close_with(CloseCode::GOING_AWAY);
        }
        self.machine.handle_event(now, event, out);
    }

    fn handle_timeout(&mut self, (now, _): Now, out: &mut BytesMut) {
        self.machine.handle_timeout(now, out);
    }

    fn handle_read(&mut self, (now, _): Now) {
        self.machine.handle_read(now);
    }

    fn handle_write(&mut self, (now, _): Now) {
        self.machine.handle_write(now);
    }

    fn handle_end_of_input(&mut self, (now, _): Now) {
        self.machine.handle_end_of_input(now);
    }

    fn handle_end_of_output(&mut self, (now, _): Now) {
        self.machine.handle_end_of_output(now);
    }

    fn deadline(&self) -> Option<Duration> {
        self.machine.deadline()
    }

    fn wants_input(&self) -> bool {
        self.machine.wants_input()
    }

    fn holds_output(&self) -> bool {
        self.machine.holds_output()
    }

    fn linger(&self) -> Duration {
        if self.machine.is_losing_publishes() { driver::WRITE_ONLY_LINGER } else { LINGER }
    }

    fn buffered_bytes(&self) -> usize {
        self.machine.buffered_bytes()
    }
}
