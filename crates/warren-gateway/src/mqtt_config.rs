//! What the operator says of MQTT, with the defaults.

use crate::config::LoginFrom;

/// The type of the queues of sessions that outlive their connection. Both are replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionQueues {
    /// Classic queues.
    Classic,
    /// Quorum queues, which count failed deliveries.
    Quorum,
}

/// What MQTT's clients may do.
#[derive(Clone, Debug)]
pub struct MqttConfig {
    /// The virtual host of clients that name none. Default `/`.
    pub vhost: String,
    /// The exchange of type `topic` that messages are published to. Default `amq.topic`.
    pub exchange: String,
    /// Whether clients without a user name are let in as the anonymous user. Default true.
    pub allow_anonymous: bool,
    /// Whether the certificate of a client without a user name logs it in. Default false.
    pub certificate_login: bool,
    /// The name in a client's certificate that its identifier must equal. Default none.
    pub client_id_from: Option<LoginFrom>,
    /// Longest time for which a session outlives its connection, in seconds; `None` is without a limit.
    /// Default 86,400.
    pub session_expiry_max_s: Option<u32>,
    /// Most messages of QoS 1 and 2 that a client has not acknowledged. Default 10.
    pub prefetch: u16,
    /// The type of the queues of sessions that outlive their connection. Default classic.
    pub session_queues: SessionQueues,
    /// Largest packet before the login. Default 65,536.
    pub packet_max_bytes_before_login: usize,
    /// Largest packet. Default 16,777,216.
    pub packet_max_bytes: usize,
    /// Most topic aliases in each direction. Default 16.
    pub topic_alias_max: u16,
    /// Whether a client that does what its user may not do is disconnected. Default true.
    pub disconnects_unauthorized: bool,
    /// Longest time until a client's CONNECT is there, in milliseconds. Default 10,000.
    pub login_timeout_ms: u64,
    /// Whether the first level of Sparkplug's topics keeps its dot. Default false.
    pub sparkplug: bool,
    /// The maximum number of subscriptions of a session. Default 100,000.
    pub subscriptions_max: usize,
    /// Most retained messages of a virtual host. Default 100,000.
    pub retained_max: usize,
    /// Most bytes of retained messages of a virtual host; each node has them in memory. Default 268,435,456.
    pub retained_max_bytes: usize,
}

impl Default for MqttConfig {
    fn default() -> Self {
        Self {
            vhost: String::from("/"),
            exchange: String::from("amq.topic"),
            allow_anonymous: true,
            certificate_login: false,
            client_id_from: None,
            session_expiry_max_s: Some(86_400),
            prefetch: 10,
            session_queues: SessionQueues::Classic,
            packet_max_bytes_before_login: 65_536,
            packet_max_bytes: 16_777_216,
            topic_alias_max: 16,
            disconnects_unauthorized: true,
            login_timeout_ms: 10_000,
            sparkplug: false,
            subscriptions_max: 100_000,
            retained_max: 100_000,
            retained_max_bytes: 256 << 20,
        }
    }
}
