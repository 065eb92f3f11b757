//! Calls about a node's client connections and logins.

use serde::{Deserialize, Serialize};
use warren_types::{ConnectionId, FieldTable, NodeId, QueueId, json};

use super::counters::{ChannelCounts, SocketStats};

call_types! {
    /// Lists a node's client connections that pass all filters. Release 0.4.0 ignores the filters.
    pub struct ListConnections {
        /// Whether to include the connections' channels and consumers.
        pub detailed: bool,
        /// Unless this is empty, only the connections that have consumed from one of these queues are listed.
        pub queues: Vec<QueueId>,
        /// Only the connections with this name.
        pub name: Option<String>,
        /// Only the connection with this number on its node.
        pub id: Option<ConnectionId>,
        /// Only the connections of this user.
        pub user: Option<String>,
        /// Only the connections to this virtual host.
        pub vhost: Option<String>,
    }

    /// Counts a node's client connections and their channels.
    pub struct CountConnections {
        /// Only those of this user.
        pub user: Option<String>,
    }

    /// The numbers of connections and channels.
    #[derive(Copy, Eq)]
    pub struct ConnectionCounts {
        /// Number of connections.
        pub connections: u64,
        /// Number of open channels.
        pub channels: u64,
    }

    /// A client connection.
    pub struct ConnectionInfo {
        /// The connection's number on its node.
        pub id: ConnectionId,
        /// The connection's home node.
        pub node: NodeId,
        /// `PEER:PORT -> HOST:PORT`, RabbitMQ's connection name.
        pub name: String,
        /// The client's protocol, as named in RabbitMQ's listings; empty for AMQP 0-9-1.
        pub protocol: String,
        /// The client-provided connection name (`connection_name`).
        pub user_provided_name: Option<String>,
        /// The user; empty before login.
        pub user: String,
        /// The vhost; empty before `connection.open`.
        pub vhost: String,
        /// Number of open channels.
        pub channels: u16,
        /// When the connection was opened, in Unix milliseconds.
        pub connected_at: u64,
        /// The heartbeat timeout, in seconds.
        pub heartbeat_s: u16,
        /// The maximum frame size, in bytes.
        pub frame_max: u32,
        /// Maximum number of channels on the connection; 0 means no limit.
        pub channel_max: u16,
        /// The SASL mechanism that the client logged in with; empty before login.
        pub mechanism: String,
        /// Bytes transferred on the connection's socket.
        pub socket_stats: SocketStats,
        /// The properties that the client sent in the handshake.
        #[serde(with = "json")]
        pub client_properties: FieldTable,
        /// Whether the connection is blocked. The node stops reading from a connection that publishes during a
        /// resource alarm.
        pub blocked: bool,
        /// The connection's channels, if they were requested.
        pub open: Vec<ChannelInfo>,
        /// The result of the TLS handshake; `None` without TLS.
        pub tls: Option<TlsInfo>,
        /// Whether the client is a shovel or another link that runs inside the node.
        pub is_direct: bool,
    }

    /// A connection's TLS parameters, named as in RabbitMQ.
    #[derive(Eq)]
    pub struct TlsInfo {
        /// The TLS version: `tlsv1.2` or `tlsv1.3`.
        pub protocol: String,
        /// The key exchange, such as `ecdhe_rsa`; `any` if the cipher suite does not specify one.
        pub key_exchange: String,
        /// The cipher, such as `aes_256_gcm`.
        pub cipher: String,
        /// The hash algorithm, such as `sha384`.
        pub hash: String,
        /// The client's certificate, if the client presented one.
        pub peer: Option<PeerCertificate>,
    }

    /// A client's certificate. Names are formatted according to RFC 4514.
    #[derive(Eq)]
    pub struct PeerCertificate {
        /// The certificate's subject.
        pub subject: String,
        /// The certificate's issuer.
        pub issuer: String,
        /// The period in which the certificate is valid.
        pub validity: String,
        /// The certificate's serial number, in hexadecimal.
        pub serial_number: String,
    }

    /// A channel.
    pub struct ChannelInfo {
        /// The channel's number. A connection whose protocol has no channels reports its consumers under number 0.
        pub number: u16,
        /// Number of unacknowledged deliveries.
        pub unacknowledged: u64,
        /// Those deliveries by consumer, ordered by subscription.
        pub held: Vec<HeldDeliveries>,
        /// Publishes not yet confirmed; `None` when not in confirm mode.
        pub unconfirmed: Option<u64>,
        /// Whether the channel is in transactional mode.
        pub transactional: bool,
        /// The prefetch for new consumers; 0 means no limit.
        pub prefetch: u16,
        /// The prefetch limit shared by all of the channel's consumers; 0 means no limit.
        pub global_prefetch: u16,
        /// The channel's consumers.
        pub consumers: Vec<ConsumerInfo>,
        /// The channel's traffic counters.
        pub total: ChannelCounts,
        /// The current rates of the traffic counters, per `recent_ms` milliseconds.
        pub recent: ChannelCounts,
        /// The period that `recent` covers, in milliseconds.
        pub recent_ms: u64,
        /// When a counter last increased, in Unix milliseconds; 0 if none has.
        pub active_at: u64,
        /// The number of publishes in the open transaction.
        pub uncommitted_publishes: u64,
        /// The number of deliveries that the open transaction settles.
        pub uncommitted_acks: u64,
        /// The state of an AMQP 1.0 session and its links, under the field names of the HTTP API.
        #[serde(with = "json")]
        pub session: Option<FieldTable>,
        /// The counters for each exchange. Only metrics use them, so they are not sent to other nodes.
        #[serde(skip)]
        pub by_exchange: Vec<(String, ChannelCounts)>,
        /// The counters for each queue. They are not sent to other nodes either.
        #[serde(skip)]
        pub by_queue: Vec<(String, ChannelCounts)>,
    }

    /// The unacknowledged deliveries of one consumer, or those that a channel has fetched from one queue.
    #[derive(Copy, Eq)]
    pub struct HeldDeliveries {
        /// The queue's id.
        pub queue: u64,
        /// The consumer, which may have been cancelled since; absent for `basic.get`.
        pub subscription: Option<u64>,
        /// The number of deliveries.
        pub count: u64,
        /// The message number of the oldest delivery.
        pub oldest_number: u64,
        /// The age of the oldest delivery, in milliseconds.
        pub oldest_ms: u64,
        /// The age of the newest delivery, in milliseconds.
        pub newest_ms: u64,
        /// The consumer timeout that currently applies, in milliseconds; 0 if there is none.
        pub timeout_ms: u64,
    }

    /// A consumer.
    pub struct ConsumerInfo {
        /// The consumer's tag.
        pub tag: String,
        /// The consumer's queue.
        pub queue: String,
        /// Whether the consumer uses manual acknowledgements.
        pub ack_required: bool,
        /// Whether the consumer is exclusive.
        pub exclusive: bool,
        /// The consumer's prefetch limit; 0 means no limit.
        pub prefetch: u16,
        /// The consumer's arguments.
        #[serde(with = "json")]
        pub arguments: FieldTable,
        /// The session of the consumer's home node. With `subscription`, it identifies the consumer to
        /// the queue's leader.
        pub session: u64,
        /// The consumer's subscription id within `session`.
        pub subscription: u64,
        /// The acknowledgement timeout in milliseconds; 0 means none.
        pub timeout_ms: u64,
        /// The offset of the last message that a stream has delivered to the consumer.
        pub offset: Option<u64>,
    }

    /// Closes a connection with reply code 320. The response is whether the node has the connection.
    pub struct CloseConnection {
        /// The connection's name.
        pub name: String,
        /// The reply text sent to the client.
        pub reason: String,
    }

    /// Gets a node's counters of login attempts.
    pub struct GetAttempts {
        /// Whether to break the counts down by address and user as well as by protocol.
        pub by_source: bool,
        /// Whether to reset the counters after responding.
        pub forget: bool,
    }

    /// Counters of successful and failed logins.
    #[derive(Eq)]
    pub struct Attempt {
        /// The protocol, as RabbitMQ names it: `amqp091` or `http`.
        pub protocol: String,
        /// The clients' address; empty when attempts are not counted by source.
        pub address: String,
        /// The user name that was given; empty when attempts are not counted by source.
        pub user: String,
        /// Attempts that succeeded.
        pub succeeded: u64,
        /// Attempts that failed.
        pub failed: u64,
    }

    /// Gets the use of old passwords by a node's clients.
    pub struct GetOldPasswordUses {}

    /// The use of one user's old password on one node.
    #[derive(Eq)]
    pub struct OldPasswordUse {
        /// The user.
        pub user: String,
        /// The open connections that have not logged in with the user's current password.
        pub connections: u64,
        /// The Unix time of the last login with the old password, or 0.
        pub last_login_ms: u64,
    }
}

/// Closes all connections of a virtual host or a user with reply code 320. The response is whether the node had any.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CloseConnections {
    /// The connections to close.
    pub filter: ConnectionFilter,
    /// The reply text sent to the clients.
    #[serde(default)]
    pub reason: String,
}

/// Selects a set of connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionFilter {
    /// The connections to a virtual host.
    Vhost(String),
    /// The connections of a user.
    User(String),
}

impl ListConnections {
    /// Whether a connection passes the filters, apart from `queues`.
    #[must_use]
    pub fn includes(&self, connection: &ConnectionInfo) -> bool {
        let admits = |filter: &Option<String>, value: &str| filter.as_deref().is_none_or(|one| one == value);
        self.id.is_none_or(|id| id == connection.id)
            && admits(&self.name, &connection.name)
            && admits(&self.user, &connection.user)
            && admits(&self.vhost, &connection.vhost)
    }
}

impl ConnectionInfo {
    /// Returns the channels that the client has opened.
    pub fn opened_channels(&self) -> impl Iterator<Item = &ChannelInfo> {
        self.open.iter().filter(|channel| channel.number != 0)
    }
}

impl ChannelInfo {
    /// Returns the deliveries that one of the channel's consumers holds, if any.
    #[must_use]
    pub fn held_by(&self, consumer: &ConsumerInfo) -> Option<&HeldDeliveries> {
        let found = self.held.binary_search_by_key(&Some(consumer.subscription), |held| held.subscription);
        self.held.get(found.ok()?)
    }
}
