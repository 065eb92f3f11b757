//! Requests between nodes on behalf of operators: listing, counting and closing client connections, and
//! collecting statistics. `warren-broker` sends them from the node that received the operator's request.

mod attempts;
mod claims;
mod counts;
mod messages;
mod traffic;
mod vitals;

use bytes::Bytes;
use prost::Message as _;
use warren_types::{ConnectionId, FieldTable, NodeId, QueueId, table};

use crate::DecodeError;
use crate::generated::operate as wire;

pub use self::attempts::Attempt;
pub use self::claims::Claim;
pub use self::counts::{ChannelCounts, ExchangeFlow};
pub use self::messages::{Look, Looked, MessageState, Move, MoveTo, Moved, Removal, SeenMessage};
pub use self::traffic::{Flow, Traffic};
pub use self::vitals::Vitals;

/// Maximum number of connections, channels or consumers decoded from one response.
const ITEMS_MAX: usize = 1 << 20;

/// A question to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// The node's client connections.
    List {
        /// Whether to include the connections' channels and consumers.
        detailed: bool,
    },
    /// How many client connections and channels there are, for limits.
    Count {
        /// Connections to this virtual host.
        vhost: String,
        /// Connections and channels of this user.
        user: String,
    },
    /// Close a connection with 320.
    Close {
        /// The connection's name.
        name: String,
        /// The reply text that the client gets.
        reason: String,
    },
    /// Close every connection of a virtual host or a user with 320.
    CloseAll {
        /// The connections to close.
        whose: Whose,
        /// The reply text that the clients get.
        reason: String,
    },
    /// Waits briefly for the node's catalogue to reach this revision, then responds.
    Seen(u64),
    /// The traffic counters of the node's clients.
    Flow,
    /// Statistics of the node's process and host.
    Vitals,
    /// The node's counters of login attempts.
    Attempts {
        /// Whether to count by address and user, and not by protocol alone.
        by_source: bool,
        /// Whether to reset the counters after responding.
        forget: bool,
    },
    /// Messages of a queue that the node serves.
    Look(Look),
    /// Delete a ready message of such a queue.
    Remove {
        /// The queue.
        queue: QueueId,
        /// The message's number.
        number: u64,
    },
    /// Move messages of such a queue.
    Move(Move),
    /// What the node's clients have published to each exchange.
    Exchanges,
    /// Disconnect the previous holders of names that connections on the requesting node have claimed.
    Claims(Vec<Claim>),
    /// Release the messages that a queue holds back behind its backlog on another broker.
    Release {
        /// The queue.
        queue: QueueId,
        /// Identifies the messages to release; 0 means none.
        snapshot: u64,
    },
    /// The shovels and federation links that the node runs.
    Links,
}

/// Selects a set of connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whose {
    /// The connections to a virtual host.
    Vhost(String),
    /// The connections of a user.
    User(String),
}

/// The answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To `List`.
    Connections(Vec<ConnectionInfo>),
    /// To `Count`.
    Counts(ClientCounts),
    /// To `Close`, `CloseAll` and `Claims`: whether there is such a connection.
    Closed(bool),
    /// To `Seen`: the revision of the node's catalogue.
    Seen(u64),
    /// To `Flow`.
    Flow(Flow),
    /// To `Vitals`.
    Vitals(Vitals),
    /// To `Attempts`.
    Attempts(Vec<Attempt>),
    /// To `Look`.
    Looked(Looked),
    /// To `Remove`.
    Removed(Removal),
    /// To `Move`.
    Moved(Moved),
    /// To `Look`, `Remove`, `Move` and `Release`: the node does not serve the queue.
    NotServed,
    /// To `Exchanges`.
    Exchanges(Vec<ExchangeFlow>),
    /// To `Release`.
    Released(Released),
    /// To `Links`: a JSON document for each, whose meaning `warren-links` knows.
    Links(Vec<String>),
}

/// A queue with a backlog on another broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Released {
    /// Identifies the latest snapshot of the messages that the queue holds back.
    pub snapshot: u64,
    /// Whether it holds anything back.
    pub holds: bool,
    /// Backlog messages that have arrived and are ready.
    pub waiting: u64,
    /// Whether the queue has a consumer or is being polled.
    pub is_used: bool,
    /// All ready messages.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
}

/// How many client connections and channels there are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCounts {
    /// Connections to the virtual host.
    pub vhost_connections: u64,
    /// Connections of the user.
    pub user_connections: u64,
    /// Channels of the user.
    pub user_channels: u64,
}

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
    /// The name that the client gave (`connection_name`).
    pub user_provided_name: Option<String>,
    /// The user; empty before login.
    pub user: String,
    /// The vhost; empty before `connection.open`.
    pub vhost: String,
    /// Open channels.
    pub channels: u16,
    /// Milliseconds since 1970.
    pub connected_at: u64,
    /// Heartbeat in seconds.
    pub heartbeat_s: u16,
    /// Largest frame.
    pub frame_max: u32,
    /// Maximum number of channels on the connection; 0 means no limit.
    pub channel_max: u16,
    /// The SASL mechanism that the client logged in with; empty until then.
    pub mechanism: String,
    /// Bytes transferred on the connection's socket.
    pub octets: Octets,
    /// Client properties as sent.
    pub client_properties: FieldTable,
    /// Whether the connection is blocked: it published while a resource alarm is in effect, and is not read
    /// from.
    pub blocked: bool,
    /// The connection's channels, if they were requested.
    pub open: Vec<ChannelInfo>,
    /// The result of the TLS handshake; `None` without TLS.
    pub tls: Option<TlsInfo>,
}

/// Bytes transferred on a connection's socket, excluding TLS overhead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Octets {
    /// Bytes received from the client.
    pub received: u64,
    /// Number of reads in which they were received.
    pub reads: u64,
    /// Bytes written to the socket.
    pub sent: u64,
    /// Number of writes in which they were sent.
    pub writes: u64,
    /// Bytes waiting to be sent to the client.
    pub waiting: u64,
}

/// A connection's TLS parameters, named as in RabbitMQ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsInfo {
    /// `tlsv1.2` or `tlsv1.3`.
    pub protocol: String,
    /// `ecdhe_rsa`, or `any` where the cipher suite does not say.
    pub key_exchange: String,
    /// `aes_256_gcm`.
    pub cipher: String,
    /// `sha384`.
    pub hash: String,
    /// The client's certificate, if the client presented one.
    pub peer: Option<PeerCertificate>,
}

/// A client's certificate, as RFC 4514 writes names.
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
    /// Deliveries that the client holds.
    pub unacknowledged: u64,
    /// Publishes not yet confirmed; `None` when not in confirm mode.
    pub unconfirmed: Option<u64>,
    /// Whether the channel is in transactional mode.
    pub transactional: bool,
    /// The prefetch for new consumers; 0 means no limit.
    pub prefetch: u16,
    /// Prefetch of all consumers together; 0 is no limit.
    pub global_prefetch: u16,
    /// The channel's consumers.
    pub consumers: Vec<ConsumerInfo>,
    /// The channel's traffic counters.
    pub total: ChannelCounts,
    /// The same for the last `recent_ms`.
    pub recent: ChannelCounts,
    /// Milliseconds that `recent` covers.
    pub recent_ms: u64,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerInfo {
    /// The consumer's tag.
    pub tag: String,
    /// The consumer's queue.
    pub queue: String,
    /// The client acknowledges.
    pub ack_required: bool,
    /// Whether the consumer is exclusive: the queue takes no other.
    pub exclusive: bool,
    /// The consumer's prefetch; 0 is no limit.
    pub prefetch: u16,
    /// The consumer's arguments.
    pub arguments: FieldTable,
    /// The session of the consumer's home node, by which the queue's leader knows the consumer.
    pub session: u64,
    /// The consumer's number in that session.
    pub subscription: u64,
}

impl Question {
    /// Encodes the question.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        use wire::question::Question as Wire;
        let question = match self {
            Self::List { detailed } => Wire::List(wire::List { detailed: *detailed }),
            Self::Count { vhost, user } => {
                Wire::Count(wire::Count { vhost: vhost.clone(), user: user.clone() })
            }
            Self::Close { name, reason } => {
                Wire::Close(wire::Close { name: name.clone(), reason: reason.clone() })
            }
            Self::CloseAll { whose, reason } => {
                let whose = match whose {
                    Whose::Vhost(vhost) => wire::close_all::Whose::Vhost(vhost.clone()),
                    Whose::User(user) => wire::close_all::Whose::User(user.clone()),
                };
                Wire::CloseAll(wire::CloseAll { whose: Some(whose), reason: reason.clone() })
            }
            Self::Seen(revision) => Wire::Seen(wire::Seen { revision: *revision }),
            Self::Flow => Wire::Flow(wire::Flow::default()),
            Self::Vitals => Wire::Vitals(wire::Vitals::default()),
            Self::Attempts { by_source, forget } => {
                Wire::Attempts(wire::AskAttempts { by_source: *by_source, forget: *forget })
            }
            Self::Look(look) => Wire::Look(look.to_wire()),
            Self::Remove { queue, number } => Wire::Remove(wire::Remove { queue: queue.0, number: *number }),
            Self::Move(moving) => Wire::Move(moving.to_wire()),
            Self::Exchanges => Wire::Exchanges(wire::Exchanges::default()),
            Self::Claims(claims) => {
                Wire::Claims(wire::Claims { claims: claims.iter().map(Claim::to_wire).collect() })
            }
            Self::Release { queue, snapshot } => {
                Wire::Release(wire::Release { queue: queue.0, snapshot: *snapshot })
            }
            Self::Links => Wire::Links(wire::Links::default()),
        };
        wire::Question { question: Some(question) }.encode_to_vec().into()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are corrupt, or are a request that this version does not know.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        use wire::question::Question as Wire;
        const WHAT: &str = "operator's question";
        let message = wire::Question::decode(bytes)
            .map_err(|error| DecodeError::Malformed { what: WHAT, reason: error.to_string() })?;
        Ok(match message.question.ok_or(DecodeError::Unknown { what: WHAT })? {
            Wire::List(list) => Self::List { detailed: list.detailed },
            Wire::Count(count) => Self::Count { vhost: count.vhost, user: count.user },
            Wire::Close(close) => Self::Close { name: close.name, reason: close.reason },
            Wire::CloseAll(close) => Self::CloseAll {
                whose: match close.whose.ok_or(DecodeError::Field { what: WHAT, field: "whose" })? {
                    wire::close_all::Whose::Vhost(vhost) => Whose::Vhost(vhost),
                    wire::close_all::Whose::User(user) => Whose::User(user),
                },
                reason: close.reason,
            },
            Wire::Seen(seen) => Self::Seen(seen.revision),
            Wire::Flow(_) => Self::Flow,
            Wire::Vitals(_) => Self::Vitals,
            Wire::Attempts(ask) => Self::Attempts { by_source: ask.by_source, forget: ask.forget },
            Wire::Look(look) => Self::Look(Look::from_wire(look)),
            Wire::Remove(remove) => Self::Remove { queue: QueueId(remove.queue), number: remove.number },
            Wire::Move(moving) => Self::Move(Move::from_wire(moving)?),
            Wire::Exchanges(_) => Self::Exchanges,
            Wire::Claims(list) => {
                Self::Claims(bounded(list.claims)?.into_iter().map(Claim::from_wire).collect())
            }
            Wire::Release(release) => {
                Self::Release { queue: QueueId(release.queue), snapshot: release.snapshot }
            }
            Wire::Links(_) => Self::Links,
        })
    }
}

impl Reply {
    /// Encodes the answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        use wire::reply::Reply as Wire;
        let reply = match self {
            Self::Connections(connections) => Wire::Connections(wire::Connections {
                connections: connections.iter().map(connection_to_wire).collect(),
            }),
            Self::Counts(counts) => Wire::Counts(wire::Counts {
                vhost_connections: counts.vhost_connections,
                user_connections: counts.user_connections,
                user_channels: counts.user_channels,
            }),
            Self::Closed(found) => Wire::Closed(wire::Closed { found: *found }),
            Self::Seen(revision) => Wire::Seen(wire::Seen { revision: *revision }),
            Self::Flow(flow) => Wire::Flow(flow.to_wire()),
            Self::Vitals(vitals) => Wire::Vitals(vitals.to_wire()),
            Self::Attempts(attempts) => {
                Wire::Attempts(wire::Attempts { attempts: attempts.iter().map(Attempt::to_wire).collect() })
            }
            Self::Looked(looked) => Wire::Looked(looked.to_wire()),
            Self::Removed(removal) => Wire::Removed(removal.to_wire()),
            Self::Moved(moved) => Wire::Moved(moved.to_wire()),
            Self::NotServed => Wire::NotServed(wire::NotServed::default()),
            Self::Exchanges(exchanges) => {
                let exchanges = exchanges.iter().map(ExchangeFlow::to_wire).collect();
                Wire::Exchanges(wire::Exchanges { exchanges })
            }
            Self::Released(released) => Wire::Released(wire::Released {
                snapshot: released.snapshot,
                holds: released.holds,
                waiting: released.waiting,
                is_used: released.is_used,
                ready: released.ready,
                unacked: released.unacked,
            }),
            Self::Links(reports) => Wire::Links(wire::Links { reports: reports.clone() }),
        };
        wire::Reply { reply: Some(reply) }.encode_to_vec().into()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are corrupt, too large for any response, or a response that this version
    /// does not know.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        use wire::reply::Reply as Wire;
        let message = wire::Reply::decode(bytes)
            .map_err(|error| DecodeError::Malformed { what: WHAT, reason: error.to_string() })?;
        Ok(match message.reply.ok_or(DecodeError::Unknown { what: WHAT })? {
            Wire::Connections(list) => Self::Connections(
                bounded(list.connections)?.into_iter().map(connection_from_wire).collect::<Result<_, _>>()?,
            ),
            Wire::Counts(counts) => Self::Counts(ClientCounts {
                vhost_connections: counts.vhost_connections,
                user_connections: counts.user_connections,
                user_channels: counts.user_channels,
            }),
            Wire::Closed(closed) => Self::Closed(closed.found),
            Wire::Seen(seen) => Self::Seen(seen.revision),
            Wire::Flow(flow) => Self::Flow(Flow::from_wire(&flow)),
            Wire::Vitals(vitals) => Self::Vitals(Vitals::from_wire(&vitals)),
            Wire::Attempts(list) => {
                Self::Attempts(bounded(list.attempts)?.into_iter().map(Attempt::from_wire).collect())
            }
            Wire::Looked(looked) => Self::Looked(Looked::from_wire(looked)?),
            Wire::Removed(removed) => Self::Removed(Removal::from_wire(removed)?),
            Wire::Moved(moved) => Self::Moved(Moved::from_wire(moved)),
            Wire::NotServed(_) => Self::NotServed,
            Wire::Exchanges(list) => {
                Self::Exchanges(bounded(list.exchanges)?.into_iter().map(ExchangeFlow::from_wire).collect())
            }
            Wire::Released(released) => {
                let wire::Released { snapshot, holds, waiting, is_used, ready, unacked } = released;
                Self::Released(Released { snapshot, holds, waiting, is_used, ready, unacked })
            }
            Wire::Links(links) => Self::Links(bounded(links.reports)?),
        })
    }
}

const WHAT: &str = "answer for an operator";

fn bounded<T>(items: Vec<T>) -> Result<Vec<T>, DecodeError> {
    if items.len() > ITEMS_MAX { Err(DecodeError::Field { what: WHAT, field: "items" }) } else { Ok(items) }
}

fn table_to_wire(table: &FieldTable) -> Bytes {
    let mut bytes = Vec::new();
    table::encode(table, &mut bytes);
    bytes.into()
}

fn table_from_wire(bytes: &[u8]) -> Result<FieldTable, DecodeError> {
    table::decode(bytes).map_err(|_| DecodeError::Field { what: WHAT, field: "table" })
}

fn small(number: u32, field: &'static str) -> Result<u16, DecodeError> {
    u16::try_from(number).map_err(|_| DecodeError::Field { what: WHAT, field })
}

fn connection_to_wire(info: &ConnectionInfo) -> wire::Connection {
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
        octets: Some(octets_to_wire(info.octets)),
    }
}

fn octets_to_wire(octets: Octets) -> wire::Octets {
    let Octets { received, reads, sent, writes, waiting } = octets;
    wire::Octets { received, reads, sent, writes, waiting }
}

fn octets_from_wire(octets: wire::Octets) -> Octets {
    let wire::Octets { received, reads, sent, writes, waiting } = octets;
    Octets { received, reads, sent, writes, waiting }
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

fn connection_from_wire(info: wire::Connection) -> Result<ConnectionInfo, DecodeError> {
    Ok(ConnectionInfo {
        id: ConnectionId(info.id),
        node: NodeId(info.node),
        name: info.name,
        protocol: info.protocol,
        user_provided_name: info.user_provided_name,
        user: info.user,
        vhost: info.vhost,
        channels: small(info.channels, "channels")?,
        connected_at: info.connected_at_ms,
        heartbeat_s: small(info.heartbeat_s, "heartbeat")?,
        frame_max: info.frame_max,
        channel_max: small(info.channel_max, "channel_max")?,
        mechanism: info.mechanism,
        octets: info.octets.map(octets_from_wire).unwrap_or_default(),
        client_properties: table_from_wire(&info.client_properties)?,
        blocked: info.blocked,
        open: bounded(info.open)?.into_iter().map(channel_from_wire).collect::<Result<_, _>>()?,
        tls: info.tls.map(tls_from_wire),
    })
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
        number: small(info.number, "channel")?,
        unacknowledged: info.unacknowledged,
        unconfirmed: info.unconfirmed,
        transactional: info.transactional,
        prefetch: small(info.prefetch, "prefetch")?,
        global_prefetch: small(info.global_prefetch, "prefetch")?,
        consumers: bounded(info.consumers)?.into_iter().map(consumer_from_wire).collect::<Result<_, _>>()?,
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
        prefetch: small(info.prefetch, "prefetch")?,
        arguments: table_from_wire(&info.arguments)?,
        session: info.session,
        subscription: info.subscription,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_survive_a_round_trip_and_damage_is_refused() {
        let consumer = ConsumerInfo {
            tag: "t".to_owned(),
            queue: "q".to_owned(),
            ack_required: true,
            exclusive: false,
            prefetch: 7,
            arguments: FieldTable::default(),
            session: 3,
            subscription: 4,
        };
        let channel = ChannelInfo {
            number: 3,
            unacknowledged: 2,
            unconfirmed: Some(0),
            transactional: false,
            prefetch: 1,
            global_prefetch: 0,
            consumers: vec![consumer],
            total: ChannelCounts { publish: 9, ack: 8, ..ChannelCounts::default() },
            recent: ChannelCounts { deliver: 7, ..ChannelCounts::default() },
            recent_ms: 6,
        };
        let connection = ConnectionInfo {
            id: ConnectionId(9),
            node: NodeId(4),
            name: "a -> b".to_owned(),
            protocol: "STOMP 1.2".to_owned(),
            user_provided_name: None,
            user: "u".to_owned(),
            vhost: "/".to_owned(),
            channels: 1,
            connected_at: 5,
            heartbeat_s: 60,
            frame_max: 131_072,
            channel_max: 2047,
            mechanism: "PLAIN".to_owned(),
            octets: Octets { received: 1, reads: 2, sent: 3, writes: 4, waiting: 5 },
            client_properties: FieldTable::default(),
            blocked: true,
            open: vec![channel],
            tls: Some(TlsInfo {
                protocol: "tlsv1.3".to_owned(),
                key_exchange: "any".to_owned(),
                cipher: "aes_256_gcm".to_owned(),
                hash: "sha384".to_owned(),
                peer: Some(PeerCertificate {
                    subject: "CN=client".to_owned(),
                    issuer: "CN=authority".to_owned(),
                    validity: "from - to".to_owned(),
                }),
            }),
        };
        let counts = ClientCounts { vhost_connections: 1, user_connections: 2, user_channels: 3 };
        let traffic = Traffic { publish: 1, queue_deleted: 2, ..Traffic::default() };
        let vitals = Vitals { process_id: 1, processors: 2, connections: 3, ..Vitals::default() };
        let flow = Flow { total: traffic, recent: Traffic::default(), recent_ms: 5 };
        for reply in [
            Reply::Connections(vec![connection]),
            Reply::Counts(counts),
            Reply::Closed(true),
            Reply::Seen(7),
            Reply::Exchanges(vec![ExchangeFlow {
                vhost: "/".to_owned(),
                publish_in: 3,
                ..ExchangeFlow::default()
            }]),
            Reply::Flow(flow),
            Reply::Links(vec!["{}".to_owned()]),
            Reply::Vitals(vitals),
            Reply::Attempts(vec![Attempt { protocol: "http".to_owned(), failed: 2, ..Attempt::default() }]),
        ] {
            let bytes = reply.encode();
            assert_eq!(Reply::decode(&bytes), Ok(reply));
            for end in 1..bytes.len() {
                drop(Reply::decode(&bytes[..end]));
            }
        }
        for question in [
            Question::List { detailed: true },
            Question::Count { vhost: "/".to_owned(), user: "u".to_owned() },
            Question::Close { name: "n".to_owned(), reason: "r".to_owned() },
            Question::CloseAll { whose: Whose::Vhost("v".to_owned()), reason: "r".to_owned() },
            Question::CloseAll { whose: Whose::User("u".to_owned()), reason: "r".to_owned() },
            Question::Seen(u64::MAX),
            Question::Flow,
            Question::Exchanges,
            Question::Links,
            Question::Vitals,
            Question::Attempts { by_source: true, forget: false },
        ] {
            assert_eq!(Question::decode(&question.encode()), Ok(question));
        }
        assert!(Question::decode(&[]).is_err() && Reply::decode(&[0xff]).is_err());
    }
}
