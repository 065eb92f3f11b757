//! The gateway's settings and their defaults.

use std::net::SocketAddr;

use warren_tls::server::{SanType, TlsFiles};

use super::mqtt::MqttConfig;
use super::stream::StreamConfig;

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// AMQP 0-9-1 or AMQP 1.0, as the client's protocol header asks.
    Amqp,
    /// MQTT.
    Mqtt,
    /// STOMP.
    Stomp,
    /// RabbitMQ's stream protocol.
    Stream,
}

/// The part of a client's certificate that names its user, for SASL EXTERNAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateNameSource {
    /// The whole subject, as in RFC 4514: `CN=client,O=Example`.
    DistinguishedName,
    /// The common name.
    CommonName,
    /// The subject alternative name of the given type, at the given zero-based index.
    AlternativeName(SanType, usize),
}

/// The listeners whose connections must begin with a PROXY header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyProtocol {
    /// The protocols whose TCP and TLS listeners expect a PROXY header.
    pub direct: Vec<Protocol>,
    /// The protocols whose WebSocket listeners expect a PROXY header.
    pub websocket: Vec<Protocol>,
}

/// The STOMP settings. The defaults are the same as RabbitMQ's.
#[derive(Clone, Debug)]
pub struct StompConfig {
    /// The credentials for clients that send no `login` header. If unset (the default), the anonymous user is
    /// used.
    pub default_login: Option<(String, String)>,
    /// The virtual host for clients that send no `host` header. Defaults to `/`.
    pub default_vhost: String,
    /// The exchange that `/topic/KEY` destinations use. Defaults to `amq.topic`.
    pub topic_exchange: String,
    /// Whether a NACK without a `requeue` header requeues the message. Defaults to true.
    pub nack_requeues: bool,
    /// Whether a client may omit the CONNECT frame. Defaults to false.
    pub implicit_connect: bool,
    /// Whether a client that sends no `login` header logs in with its certificate. Defaults to false.
    pub certificate_login: bool,
    /// Whether CONNECTED omits the `server` header. Defaults to false.
    pub hides_server: bool,
    /// The maximum frame size in bytes. Defaults to 4 MiB.
    pub frame_max_bytes: usize,
    /// The maximum frame size before login, in bytes. Defaults to 64 KiB.
    pub frame_max_before_login_bytes: usize,
    /// The login timeout in milliseconds. Defaults to 10,000.
    pub login_timeout_ms: u64,
}

/// The AMQP 1.0 settings. The defaults are the same as RabbitMQ's.
#[derive(Clone, Debug)]
pub struct Amqp10Config {
    /// The virtual host for clients whose `hostname` names none. Defaults to `/`.
    pub default_vhost: String,
    /// Whether addresses of version 1 are accepted. Defaults to false.
    pub allows_address_v1: bool,
    /// The maximum number of sessions per connection. Defaults to 64.
    pub sessions_max: u16,
    /// The maximum number of links per session. Defaults to 256.
    pub links_max: u32,
}

/// The settings of the client listeners and their protocols.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The listen addresses for AMQP without TLS. Defaults to `[::]:5672`.
    pub amqp_listen: Vec<SocketAddr>,
    /// The listen addresses for AMQP with TLS. Empty by default.
    pub amqps_listen: Vec<SocketAddr>,
    /// The listen addresses for MQTT. Empty by default.
    pub mqtt_listen: Vec<SocketAddr>,
    /// The listen addresses for MQTT with TLS. Empty by default.
    pub mqtts_listen: Vec<SocketAddr>,
    /// The listen addresses for STOMP. Empty by default.
    pub stomp_listen: Vec<SocketAddr>,
    /// The listen addresses for STOMP with TLS. Empty by default.
    pub stomps_listen: Vec<SocketAddr>,
    /// The listen addresses for the stream protocol. Empty by default.
    pub stream_listen: Vec<SocketAddr>,
    /// The listen addresses for the stream protocol with TLS. Empty by default.
    pub stream_tls_listen: Vec<SocketAddr>,
    /// The listen addresses for MQTT over WebSocket. Empty by default.
    pub web_mqtt_listen: Vec<SocketAddr>,
    /// The listen addresses for STOMP over WebSocket. Empty by default.
    pub web_stomp_listen: Vec<SocketAddr>,
    /// The listen addresses for MQTT over WebSocket with TLS. Empty by default.
    pub web_mqtts_listen: Vec<SocketAddr>,
    /// The listen addresses for STOMP over WebSocket with TLS. Empty by default.
    pub web_stomps_listen: Vec<SocketAddr>,
    /// The protocols that are served over WebSocket on the HTTP API's port. Defaults to AMQP, MQTT and
    /// STOMP.
    pub http_websocket_protocols: Vec<Protocol>,
    /// The origins that may open a WebSocket. If empty (the default), WebSocket listeners allow every origin,
    /// and the HTTP API's port allows only the same origin.
    pub web_origins: Vec<String>,
    /// The AMQP 1.0 settings.
    pub amqp10: Amqp10Config,
    /// The STOMP settings.
    pub stomp: StompConfig,
    /// The MQTT settings.
    pub mqtt: MqttConfig,
    /// The stream protocol's settings.
    pub stream: StreamConfig,
    /// The TLS options of the AMQP, MQTT, STOMP and stream listeners; required if one of them has TLS.
    pub tls: Option<TlsFiles>,
    /// The TLS options of `web_mqtts_listen`; required if it has an address.
    pub web_mqtt_tls: Option<TlsFiles>,
    /// The TLS options of `web_stomps_listen`; required if it has an address.
    pub web_stomp_tls: Option<TlsFiles>,
    /// The part of a client's certificate that contains the user name. Defaults to the distinguished name.
    pub login_from: CertificateNameSource,
    /// The TLS handshake timeout in milliseconds. Defaults to 5,000.
    pub tls_handshake_timeout_ms: u64,
    /// The listeners that are behind a load balancer and require a PROXY header. They close connections that
    /// do not send one. Empty by default.
    pub proxy_protocol: ProxyProtocol,
    /// The RabbitMQ version that the node announces to AMQP clients, some of which enable features based on
    /// it. Defaults to the version that Warren is compatible with.
    pub announced_version: String,
    /// The heartbeat interval proposed to clients, in seconds, or 0 to disable heartbeats. Defaults to 60.
    pub heartbeat_s: u16,
    /// The maximum frame size in bytes. Defaults to 131,072.
    pub frame_max_bytes: u32,
    /// The maximum number of channels per connection. Defaults to 2,047.
    pub channel_max: u16,
    /// The maximum number of consumers per AMQP channel. Unlimited by default.
    pub consumer_max_per_channel: Option<u32>,
    /// The timeout for the AMQP handshake up to `connection.open`, in milliseconds. Defaults to 10,000.
    pub handshake_timeout_ms: u64,
}
