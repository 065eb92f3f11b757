//! Connects the AMQP 0-9-1 and AMQP 1.0 state machines to the driver and the broker.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::info;
use warren_amqp::{ConnectionConfig, External, Machine};
use warren_amqp10::Value;
use warren_broker::audit::Protocol;
use warren_broker::auth::{Chain, Login};
use warren_broker::client::login::LoginError;
use warren_broker::client::{Mode, Peer};
use warren_broker::{Broker, BrokerConfig, Client};
use warren_config::{Amqp10Config, CertificateNameSource, GatewayConfig};
use warren_rpc::Throttle;
use warren_rpc::network::Wire;
use warren_types::AMQPValue;

use crate::amqp_port::AmqpPort;
use crate::driver;
use crate::socket::Socket;

/// The settings for all connections of a gateway.
#[derive(Debug)]
pub(crate) struct Settings {
    announced_version: String,
    machine: ConnectionConfig,
    /// Variants of `machine` that include the cluster name. They are rebuilt when the name changes.
    configs: Mutex<Configs>,
    amqp10: Amqp10Config,
    login_from: CertificateNameSource,
    allows_external: bool,
    handshake_timeout: Duration,
    certificate_log: Throttle,
}

/// The connection settings for each kind of client.
#[derive(Debug, Default)]
struct Configs {
    cluster_name: String,
    plain: Arc<ConnectionConfig>,
    /// The settings for TLS connections.
    tls: Arc<ConnectionConfig>,
    /// The settings for connections whose client certificate identifies a user.
    with_certificate: Arc<ConnectionConfig>,
    /// The settings for in-process links, which `auth_mechanisms` does not restrict.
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
            initial_frame_max: broker.login_frame_max(machine.initial_frame_max),
            ..machine
        };
        Self {
            announced_version: config.announced_version.clone(),
            machine,
            amqp10: config.amqp10.clone(),
            configs: Mutex::default(),
            certificate_log: Throttle::default(),
            login_from: config.login_from,
            allows_external: broker.auth_mechanisms.external,
            handshake_timeout: Duration::from_millis(config.handshake_timeout_ms),
        }
    }

    pub(crate) fn describe(&self, socket: &Socket) -> Peer {
        socket.describe(Protocol::Amqp, Mode::Multiplexed, self.login_from)
    }

    /// Returns the AMQP 1.0 settings for a client that would have had `config` with AMQP 0-9-1.
    fn amqp10(&self, config: &ConnectionConfig, broker: &Broker) -> warren_amqp10::Settings {
        let mechanisms = [
            ("PLAIN", config.plain),
            ("AMQPLAIN", config.amqplain),
            ("ANONYMOUS", config.anonymous),
            ("EXTERNAL", config.external == External::Offered),
        ];
        let texts = config.server_properties.inner().iter().filter_map(|(key, value)| match value {
            AMQPValue::LongString(text) => {
                Some((Value::symbol(key.as_str()), Value::String(text.to_string())))
            }
            _ => None,
        });
        let node = (Value::symbol("node"), Value::string(&broker.config().node_name));
        warren_amqp10::Settings {
            container_id: broker.cluster_identity().to_string(),
            properties: Value::Map(texts.chain([node]).collect()),
            mechanisms: mechanisms
                .into_iter()
                .filter_map(|(name, is_offered)| is_offered.then_some(name))
                .collect(),
            default_vhost: self.amqp10.default_vhost.clone(),
            allows_address_v1: self.amqp10.allows_address_v1,
            frame_max_bytes: config.frame_max.max(warren_amqp10::frame::MIN_MAX_FRAME_SIZE),
            heartbeat_s: config.heartbeat_s,
            sessions_max: self.amqp10.sessions_max,
            links_max: self.amqp10.links_max,
            message_max_bytes: config.max_message_size,
            incomplete_max_bytes: config.max_held_bytes,
            handshake_frame_max_bytes: config.initial_frame_max,
            handshake_timeout: self.handshake_timeout,
        }
    }

    fn machine(&self, external: External, is_local: bool, cluster_name: &str) -> Arc<ConnectionConfig> {
        let mut configs = self.configs.lock();
        if configs.cluster_name != cluster_name {
            let version = env!("CARGO_PKG_VERSION");
            let server_properties =
                warren_amqp::server_properties(&self.announced_version, version, cluster_name);
            let plain = ConnectionConfig { server_properties, ..self.machine.clone() };
            *configs = Configs {
                cluster_name: cluster_name.to_owned(),
                tls: Arc::new(ConnectionConfig { external: External::Hidden, ..plain.clone() }),
                with_certificate: Arc::new(ConnectionConfig { external: External::Offered, ..plain.clone() }),
                local: Arc::new(ConnectionConfig {
                    external: External::Offered,
                    plain: true,
                    ..plain.clone()
                }),
                plain: Arc::new(plain),
            };
        }
        Arc::clone(match external {
            _ if is_local => &configs.local,
            _ if !self.allows_external => &configs.plain,
            External::Unknown => &configs.plain,
            External::Hidden => &configs.tls,
            External::Offered => &configs.with_certificate,
        })
    }
}

/// Serves one client until it disconnects.
pub(crate) async fn serve(
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    stream: impl Wire + 'static,
    socket: Socket,
) {
    let peer = settings.describe(&socket);
    serve_peer(settings, broker, stream, peer, false).await;
}

/// Serves a client whose `Peer` has already been built. `is_local` is true for an in-process client.
pub(crate) async fn serve_peer(
    settings: Arc<Settings>,
    broker: Arc<Broker>,
    stream: impl Wire + 'static,
    peer: Peer,
    is_local: bool,
) {
    let mut unusable_certificate = None;
    let external = match &peer.certified_user {
        Err(LoginError::NoCertificate) if peer.tls.is_none() => External::Unknown,
        // If password logins are disabled, hiding EXTERNAL from an unknown user would leave the client with
        // no mechanism.
        Ok(_) if !settings.machine.plain && !settings.machine.amqplain => External::Offered,
        // Other backends may know the user, and are not asked before the client tries to log in.
        Ok(_) if !is_local && !broker.config().auth.is_internal_only(Chain::Messaging) => External::Offered,
        Ok(user) => {
            unusable_certificate = broker
                .log_in_internally(Login { user, password: None, origin: &peer.origin.into() })
                .err()
                .filter(|_| settings.allows_external && !is_local);
            if unusable_certificate.is_some() { External::Hidden } else { External::Offered }
        }
        Err(_) => External::Hidden,
    };
    let config = settings.machine(external, is_local, &broker.cluster_identity());
    let amqp10_settings = || settings.amqp10(&config, &broker);
    let mut machine =
        AmqpPort::new(Machine::new(Arc::clone(&config), settings.handshake_timeout), amqp10_settings);
    let origin = peer.origin.ip;
    let mut client = Client::connect(&broker, peer);
    driver::run(&mut machine, &mut client, stream).await;
    // A client that requires EXTERNAL disconnects without a login attempt, so nothing would be logged
    // otherwise.
    if let Some(error) = unusable_certificate
        && client.entry().user().is_empty()
        && let Some(suppressed) = settings.certificate_log.pass()
    {
        info!(client = %origin, %error, suppressed, "client did not log in, and EXTERNAL was not offered for its certificate");
    }
}
