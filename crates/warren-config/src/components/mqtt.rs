//! The MQTT settings and their defaults.

use super::gateway::CertificateNameSource;

/// The queue type of persistent sessions. Both types are replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionQueues {
    /// Classic queues.
    Classic,
    /// Quorum queues, which count failed deliveries.
    Quorum,
}

/// The MQTT settings.
#[derive(Clone, Debug)]
pub struct MqttConfig {
    /// The virtual host for clients that do not specify one. Defaults to `/`.
    pub vhost: String,
    /// The topic exchange that messages are published to. Defaults to `amq.topic`.
    pub exchange: String,
    /// Whether clients without a user name log in as the anonymous user. Defaults to true.
    pub allow_anonymous: bool,
    /// Whether a client without a user name logs in with its certificate. Defaults to false.
    pub certificate_login: bool,
    /// The part of a client's certificate that its client identifier must match. Unset by default.
    pub client_id_from: Option<CertificateNameSource>,
    /// The maximum session expiry interval in seconds, or `None` for no limit, which is the default.
    pub session_expiry_max_s: Option<u32>,
    /// The maximum number of unacknowledged QoS 1 and 2 messages per client. Defaults to 10.
    pub prefetch: u16,
    /// The queue type of persistent sessions. Defaults to classic.
    pub session_queues: SessionQueues,
    /// The maximum packet size before login, in bytes. Defaults to 65,536.
    pub packet_max_bytes_before_login: usize,
    /// The maximum packet size in bytes. Defaults to 16,777,216.
    pub packet_max_bytes: usize,
    /// The maximum number of topic aliases in each direction. Defaults to 16.
    pub topic_alias_max: u16,
    /// Whether an unauthorized publish or subscription disconnects the client. Defaults to true.
    pub disconnects_unauthorized: bool,
    /// How long a client may take to send CONNECT, in milliseconds. Defaults to 10,000.
    pub login_timeout_ms: u64,
    /// Whether to support Sparkplug B topics, whose first level (such as `spBv1.0`) contains a dot that must
    /// be preserved. Defaults to false.
    pub sparkplug: bool,
    /// The maximum number of subscriptions per session. Defaults to 100,000.
    pub subscriptions_max: usize,
    /// The maximum number of retained messages per virtual host. Defaults to 100,000.
    pub retained_max: usize,
    /// The maximum total size of a virtual host's retained messages in bytes. Each node keeps them in memory.
    /// Defaults to 268,435,456.
    pub retained_max_bytes: usize,
}
