//! Connections, channels and consumers.

use serde_json::Value;

use crate::common::Table;
use crate::stats::{MessageStats, Rate};

objects! {
    /// A client connection.
    pub struct Connection {
        /// The connection's name, in the form `CLIENT:PORT -> SERVER:PORT`.
        pub name: String,
        /// The node that the client is connected to.
        pub node: String,
        /// The virtual host.
        pub vhost: String,
        /// The authenticated user.
        pub user: String,
        /// The same as `user`.
        pub user_who_performed_action: String,
        /// The connection name that the client set.
        pub user_provided_name?: String,
        /// The container id of an AMQP 1.0 client.
        pub container_id?: String,
        /// The connection's state: `running` or `blocked`.
        pub state: String,
        /// The connection type: `network`, or `direct` for a shovel or another link inside the node.
        #[serde(rename = "type")]
        pub kind: String,
        /// The protocol and its version, such as `AMQP 0-9-1`.
        pub protocol: String,
        /// When the connection was opened, as Unix time in milliseconds.
        pub connected_at: u64,
        /// The server's address.
        pub host: String,
        /// The server's port.
        pub port: u16,
        /// The client's address.
        pub peer_host: String,
        /// The client's port.
        pub peer_port: u16,
        /// Whether the connection uses TLS.
        pub ssl: bool,
        /// The TLS version.
        pub ssl_protocol: Option<String>,
        /// The TLS cipher.
        pub ssl_cipher: Option<String>,
        /// The TLS hash function.
        pub ssl_hash: Option<String>,
        /// The TLS key exchange.
        pub ssl_key_exchange: Option<String>,
        /// The subject of the client's certificate.
        pub peer_cert_subject: Option<String>,
        /// The issuer of the client's certificate.
        pub peer_cert_issuer: Option<String>,
        /// The validity period of the client's certificate.
        pub peer_cert_validity: Option<String>,
        /// The SASL mechanism.
        pub auth_mechanism: String,
        /// The negotiated maximum frame size in bytes.
        pub frame_max: u64,
        /// The negotiated maximum number of channels.
        pub channel_max: u64,
        /// The negotiated heartbeat timeout in seconds.
        pub timeout: u64,
        /// Number of open channels.
        pub channels: u64,
        /// Bytes received.
        pub recv_oct: u64,
        /// Number of socket reads.
        pub recv_cnt: u64,
        /// Bytes sent.
        pub send_oct: u64,
        /// Number of socket writes.
        pub send_cnt: u64,
        /// Bytes waiting to be sent.
        pub send_pend: u64,
        /// The properties that the client sent.
        pub client_properties: Table,
        /// Message counters, summed over the connection's channels. Absent in lists.
        pub message_stats?: MessageStats,
        /// The rate of change of `recv_oct`.
        pub recv_oct_details: Rate,
        /// The rate of change of `send_oct`.
        pub send_oct_details: Rate,
        /// The serial number of the client's certificate, in hexadecimal.
        pub peer_cert_serial_number: Option<String>,
    }

    /// A connection in the list of one user's connections.
    pub struct UserConnection {
        /// The connection's name.
        pub name: String,
        /// The node that the client is connected to.
        pub node: String,
        /// The virtual host.
        pub vhost: String,
        /// The authenticated user.
        pub user: String,
    }

    /// A channel.
    pub struct Channel {
        /// The connection's name, followed by the channel number in parentheses.
        pub name: String,
        /// The channel number.
        pub number: u16,
        /// The node that the client is connected to.
        pub node: String,
        /// The virtual host.
        pub vhost: String,
        /// The authenticated user.
        pub user: String,
        /// The same as `user`.
        pub user_who_performed_action: String,
        /// The channel's state. Always `running`.
        pub state: String,
        /// The channel's connection.
        pub connection_details: ConnectionDetails,
        /// Number of consumers.
        pub consumer_count: u64,
        /// Whether publisher confirms are enabled.
        pub confirm: bool,
        /// Whether the channel uses transactions.
        pub transactional: bool,
        /// The prefetch limit for each new consumer.
        pub prefetch_count: u64,
        /// The prefetch limit for the whole channel.
        pub global_prefetch_count: u64,
        /// Messages delivered but not yet acknowledged.
        pub messages_unacknowledged: u64,
        /// Messages published but not yet confirmed.
        pub messages_unconfirmed: u64,
        /// Messages published in the open transaction.
        pub messages_uncommitted: u64,
        /// Deliveries that the open transaction settles.
        pub acks_uncommitted: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub pending_raft_commands: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub reductions: u64,
        /// Message counters. Absent until the channel has had traffic.
        pub message_stats?: MessageStats,
        /// The consumers. Absent in lists.
        pub consumer_details?: Vec<Consumer>,
        /// Included for compatibility with RabbitMQ. Always empty. Absent in lists.
        pub publishes?: Vec<Value>,
        /// Included for compatibility with RabbitMQ. Always empty. Absent in lists.
        pub deliveries?: Vec<Value>,
        /// The time of the last message, if that was over five seconds ago.
        pub idle_since?: String,
    }

    /// The connection that a channel belongs to.
    pub struct ConnectionDetails {
        /// The connection's name.
        pub name: String,
        /// The client's address.
        pub peer_host: String,
        /// The client's port.
        pub peer_port: u16,
    }

    /// A consumer.
    pub struct Consumer {
        /// The consumer tag.
        pub consumer_tag: String,
        /// The queue that the consumer is subscribed to.
        pub queue: QueueName,
        /// The consumer's channel.
        pub channel_details: ChannelDetails,
        /// Whether the consumer uses manual acknowledgement.
        pub ack_required: bool,
        /// Whether the consumer is exclusive.
        pub exclusive: bool,
        /// Whether the consumer is active. False while it is waiting to become the single active consumer.
        pub active: bool,
        /// The consumer's status: `up`, `single_active` or `waiting`.
        pub activity_status: String,
        /// The prefetch limit, or 0 for none.
        pub prefetch_count: u64,
        /// The consumer's arguments.
        pub arguments: Table,
        /// The acknowledgement timeout in milliseconds, or 0 for none.
        pub consumer_timeout: u64,
        /// The number of deliveries that the consumer holds. Absent for the stream protocol.
        pub messages_unacknowledged?: u64,
        /// How long the consumer has held its oldest delivery, in milliseconds. Absent if it holds none.
        pub oldest_delivery_age_ms?: u64,
        /// The offset of the last message that the consumer has received from a stream. Absent for the stream protocol.
        pub offset?: u64,
    }

    /// Identifies a queue.
    pub struct QueueName {
        /// The virtual host.
        pub vhost: String,
        /// The queue's name.
        pub name: String,
    }

    /// The channel that a consumer belongs to.
    pub struct ChannelDetails {
        /// The channel's name.
        pub name: String,
        /// The channel number.
        pub number: u16,
        /// The node that the client is connected to.
        pub node: String,
        /// The authenticated user.
        pub user: String,
        /// The connection's name.
        pub connection_name: String,
        /// The name that the client has given to the connection.
        pub user_provided_name?: String,
        /// The client's address.
        pub peer_host: String,
        /// The client's port.
        pub peer_port: u16,
    }
}
