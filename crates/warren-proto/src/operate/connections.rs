//! Descriptions of client connections, channels and consumers, and their encoding.

use bytes::Bytes;
use warren_types::{ConnectionId, FieldTable, NodeId, table};

use super::{ChannelCounts, MESSAGE_NAME, check_item_count};
use crate::DecodeError;
use crate::generated::operate as wire;

/// A client connection.
#[derive(Clone, Debug, PartialEq)]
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
    pub client_properties: FieldTable,
    /// Whether the connection is blocked. The node stops reading from a connection that publishes during a
    /// resource alarm.
    pub blocked: bool,
    /// The connection's channels, if they were requested.
    pub open: Vec<ChannelInfo>,
    /// The result of the TLS handshake; `None` without TLS.
    pub tls: Option<TlsInfo>,
}

/// Bytes transferred on a connection's socket, excluding TLS overhead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketStats {
    /// Bytes received from the client.
    pub received: u64,
    /// Number of socket reads.
    pub reads: u64,
    /// Bytes written to the socket.
    pub sent: u64,
    /// Number of socket writes.
    pub writes: u64,
    /// Bytes waiting to be sent to the client.
    pub waiting: u64,
}

/// A connection's TLS parameters, named as in RabbitMQ.
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The certificate's subject.
    pub subject: String,
    /// The certificate's issuer.
    pub issuer: String,
    /// The period in which the certificate is valid.
    pub validity: String,
}

/// A channel.
#[derive(Clone, Debug, PartialEq)]
pub struct ChannelInfo {
    /// The channel's number.
    pub number: u16,
    /// Number of unacknowledged deliveries.
    pub unacknowledged: u64,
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
    /// The increase in the traffic counters over the last `recent_ms` milliseconds.
    pub recent: ChannelCounts,
    /// The period that `recent` covers, in milliseconds.
    pub recent_ms: u64,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq)]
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
    pub arguments: FieldTable,
    /// The session of the consumer's home node. With `subscription`, it identifies the consumer to
    /// the queue's leader.
    pub session: u64,
    /// The consumer's subscription id within `session`.
    pub subscription: u64,
}

pub(super) fn connection_to_wire(info: &ConnectionInfo) -> wire::Connection {
    wire::Connection {
        id: info.id.0,
        name: info.name.clone(),
        protocol: info.protocol.clone(),
        user_provided_name: info.user_provided_name.clone(),
        user: info.user.clone(),
        vhost: info.vhost.clone(),
        channels: info.channels.into(),
        connected_at_ms: info.connected_at,
        heartbeat_s: info.heartbeat_s.into(),
        frame_max: info.frame_max,
        client_properties: table_to_wire(&info.client_properties),
        open: info.open.iter().map(channel_to_wire).collect(),
        node: info.node.0,
        blocked: info.blocked,
        tls: info.tls.as_ref().map(tls_to_wire),
        mechanism: info.mechanism.clone(),
        channel_max: info.channel_max.into(),
        socket_stats: Some(socket_stats_to_wire(info.socket_stats)),
    }
}

pub(super) fn connection_from_wire(info: wire::Connection) -> Result<ConnectionInfo, DecodeError> {
    Ok(ConnectionInfo {
        id: ConnectionId(info.id),
        node: NodeId(info.node),
        name: info.name,
        protocol: info.protocol,
        user_provided_name: info.user_provided_name,
        user: info.user,
        vhost: info.vhost,
        channels: to_u16(info.channels, "channels")?,
        connected_at: info.connected_at_ms,
        heartbeat_s: to_u16(info.heartbeat_s, "heartbeat")?,
        frame_max: info.frame_max,
        channel_max: to_u16(info.channel_max, "channel_max")?,
        mechanism: info.mechanism,
        socket_stats: info.socket_stats.map(socket_stats_from_wire).unwrap_or_default(),
        client_properties: table_from_wire(&info.client_properties)?,
        blocked: info.blocked,
        open: check_item_count(info.open)?.into_iter().map(channel_from_wire).collect::<Result<_, _>>()?,
        tls: info.tls.map(tls_from_wire),
    })
}

fn socket_stats_to_wire(socket_stats: SocketStats) -> wire::SocketStats {
    let SocketStats { received, reads, sent, writes, waiting } = socket_stats;
    wire::SocketStats { received, reads, sent, writes, waiting }
}

fn socket_stats_from_wire(socket_stats: wire::SocketStats) -> SocketStats {
    let wire::SocketStats { received, reads, sent, writes, waiting } = socket_stats;
    SocketStats { received, reads, sent, writes, waiting }
}

fn tls_to_wire(info: &TlsInfo) -> wire::Tls {
    let certificate = |peer: &PeerCertificate| wire::PeerCertificate {
        subject: peer.subject.clone(),
        issuer: peer.issuer.clone(),
        validity: peer.validity.clone(),
    };
    wire::Tls {
        protocol: info.protocol.clone(),
        key_exchange: info.key_exchange.clone(),
        cipher: info.cipher.clone(),
        hash: info.hash.clone(),
        peer: info.peer.as_ref().map(certificate),
    }
}

fn tls_from_wire(info: wire::Tls) -> TlsInfo {
    let certificate =
        |wire::PeerCertificate { subject, issuer, validity }| PeerCertificate { subject, issuer, validity };
    TlsInfo {
        protocol: info.protocol,
        key_exchange: info.key_exchange,
        cipher: info.cipher,
        hash: info.hash,
        peer: info.peer.map(certificate),
    }
}

fn channel_to_wire(info: &ChannelInfo) -> wire::Channel {
    wire::Channel {
        number: info.number.into(),
        unacknowledged: info.unacknowledged,
        unconfirmed: info.unconfirmed,
        transactional: info.transactional,
        prefetch: info.prefetch.into(),
        global_prefetch: info.global_prefetch.into(),
        consumers: info.consumers.iter().map(consumer_to_wire).collect(),
        total: info.total.to_wire(),
        recent: info.recent.to_wire(),
        recent_ms: info.recent_ms,
    }
}

fn channel_from_wire(info: wire::Channel) -> Result<ChannelInfo, DecodeError> {
    Ok(ChannelInfo {
        number: to_u16(info.number, "channel")?,
        unacknowledged: info.unacknowledged,
        unconfirmed: info.unconfirmed,
        transactional: info.transactional,
        prefetch: to_u16(info.prefetch, "prefetch")?,
        global_prefetch: to_u16(info.global_prefetch, "prefetch")?,
        consumers: check_item_count(info.consumers)?
            .into_iter()
            .map(consumer_from_wire)
            .collect::<Result<_, _>>()?,
        total: ChannelCounts::from_wire(info.total),
        recent: ChannelCounts::from_wire(info.recent),
        recent_ms: info.recent_ms,
    })
}

fn consumer_to_wire(info: &ConsumerInfo) -> wire::Consumer {
    wire::Consumer {
        tag: info.tag.clone(),
        queue: info.queue.clone(),
        ack_required: info.ack_required,
        exclusive: info.exclusive,
        prefetch: info.prefetch.into(),
        arguments: table_to_wire(&info.arguments),
        session: info.session,
        subscription: info.subscription,
    }
}

fn consumer_from_wire(info: wire::Consumer) -> Result<ConsumerInfo, DecodeError> {
    Ok(ConsumerInfo {
        tag: info.tag,
        queue: info.queue,
        ack_required: info.ack_required,
        exclusive: info.exclusive,
        prefetch: to_u16(info.prefetch, "prefetch")?,
        arguments: table_from_wire(&info.arguments)?,
        session: info.session,
        subscription: info.subscription,
    })
}

fn table_to_wire(table: &FieldTable) -> Bytes {
    let mut bytes = Vec::new();
    table::encode(table, &mut bytes);
    bytes.into()
}

fn table_from_wire(bytes: &[u8]) -> Result<FieldTable, DecodeError> {
    table::decode(bytes).map_err(|_| DecodeError::Field { what: MESSAGE_NAME, field: "table" })
}

fn to_u16(number: u32, field: &'static str) -> Result<u16, DecodeError> {
    u16::try_from(number).map_err(|_| DecodeError::Field { what: MESSAGE_NAME, field })
}
