//! Starts the task of a new client, which serves it until it goes.
//!
//! Before: [`crate::listener`].

use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use warren_amqp::{Connection as Machine, ConnectionConfig, External};
use warren_broker::audit::Protocol;
use warren_broker::client::login::LoginError;
use warren_broker::{Broker, BrokerConfig, Client};

use super::consumer_timeout::CHECK_EVERY;
use super::requests::Requests;
use super::{Connection, Deferred};
use crate::config::{GatewayConfig, LoginFrom};
use crate::socket::Socket;
use crate::tls::TlsInfo;

/// The settings for all connections of a gateway.
#[derive(Debug)]
pub(crate) struct Settings {
    announced_version: String,
    machine: ConnectionConfig,
    /// The same with the cluster's name, as of the last connection: it may change.
    named: Mutex<Machines>,
    login_from: LoginFrom,
    allows_external: bool,
    pub(super) handshake_timeout_ms: u64,
}

/// The machine's settings for the clients of a cluster.
#[derive(Debug, Default)]
struct Machines {
    cluster_name: String,
    plain: Arc<ConnectionConfig>,
    /// For connections with TLS.
    tls: Arc<ConnectionConfig>,
    /// For connections whose certificate names a user.
    certified: Arc<ConnectionConfig>,
    /// For links in this process, which `auth_mechanisms` does not restrict.
    local: Arc<ConnectionConfig>,
}

impl Settings {
    pub(crate) fn new(config: &GatewayConfig, broker: &BrokerConfig) -> Self {
        let machine = ConnectionConfig {
            channel_max: config.channel_max,
            frame_max: config.frame_max_bytes,
            heartbeat_s: config.heartbeat_s,
            max_message_size: broker.max_message_size_bytes,
            consumers_per_channel: config.consumer_max_per_channel,
            plain: broker.auth_mechanisms.plain,
            amqplain: broker.auth_mechanisms.amqplain,
            anonymous: broker.auth_mechanisms.anonymous && broker.anonymous_login.is_some(),
            ..ConnectionConfig::default()
        };
        // A connection may always hold one message of the largest size.
        let machine = ConnectionConfig {
            max_held_bytes: machine.max_held_bytes.max(broker.max_message_size_bytes),
            ..machine
        };
        Self {
            announced_version: config.announced_version.clone(),
            machine,
            named: Mutex::default(),
            login_from: config.login_from,
            allows_external: broker.auth_mechanisms.external,
            handshake_timeout_ms: config.handshake_timeout_ms,
        }
    }

    fn machine(&self, external: External, is_local: bool, cluster_name: &str) -> Arc<ConnectionConfig> {
        let mut named = self.named.lock();
        if named.cluster_name != cluster_name {
            let version = env!("CARGO_PKG_VERSION");
            let server_properties =
                warren_amqp::server_properties(&self.announced_version, version, cluster_name);
            let plain = ConnectionConfig { server_properties, ..self.machine.clone() };
            *named = Machines {
                cluster_name: cluster_name.to_owned(),
                tls: Arc::new(ConnectionConfig { external: External::Taken, ..plain.clone() }),
                certified: Arc::new(ConnectionConfig { external: External::Offered, ..plain.clone() }),
                local: Arc::new(ConnectionConfig {
                    external: External::Offered,
                    plain: true,
                    ..plain.clone()
                }),
                plain: Arc::new(plain),
            };
        }
        Arc::clone(match external {
            _ if is_local => &named.local,
            _ if !self.allows_external => &named.plain,
            External::Unknown => &named.plain,
            External::Taken => &named.tls,
            External::Offered => &named.certified,
        })
    }
}

/// Who a client is, where something else than a password proves it.
pub(crate) struct Proven {
    /// The user that SASL EXTERNAL logs in.
    pub(crate) user: Result<String, LoginError>,
    /// The connection's name in listings and in the log.
    pub(crate) name: String,
    /// Whether the client runs in this process.
    pub(crate) is_local: bool,
}

/// Serves one client until it goes.
pub(crate) async fn serve<S>(settings: Arc<Settings>, broker: Arc<Broker>, stream: S, socket: Socket)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let proven =
        Proven { user: socket.certified_user(settings.login_from), name: socket.name(), is_local: false };
    serve_proven(settings, broker, stream, socket, proven).await;
}

/// As [`serve`], for a client that is known already.
pub(crate) async fn serve_proven<S>(
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    stream: S,
    socket: Socket,
    proven: Proven,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let Socket { origin, tls, place, .. } = socket;
    let Proven { user: certified_user, name, is_local } = proven;
    let external = match &certified_user {
        Err(LoginError::NoCertificate) if tls.is_none() => External::Unknown,
        // Without passwords, hiding EXTERNAL from an unknown user would leave the client no mechanism at all.
        Ok(_) if !settings.machine.plain && !settings.machine.amqplain => External::Offered,
        Ok(user) if broker.recognise(user.clone(), origin).is_ok() => External::Offered,
        Ok(_) | Err(_) => External::Taken,
    };
    let connection = Connection {
        machine: Machine::new(settings.machine(external, is_local, &broker.cluster_identity())),
        client: Client::connect(&broker, Protocol::Amqp, name, origin, tls.as_ref().map(TlsInfo::shown)),
        settings,
        certified_user,
        place,
        input: BytesMut::new(),
        out: BytesMut::new(),
        answer_bytes: 0,
        deferred: Deferred::default(),
        stashed: None,
        pending: None,
        requests: Requests::default(),
        drain: None,
        ending: None,
        vanished: None,
        holds_back: false,
        started: Instant::now(),
        check_timeouts_every: CHECK_EVERY,
    };
    connection.run(stream).await;
}
