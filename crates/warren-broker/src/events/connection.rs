//! Publishes the events of one client: its logins, its connection, its channels and its consumers.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use warren_api::calls::{ConnectionInfo, ConsumerInfo};
use warren_types::{AMQPValue, ConnectionId};

use super::event::{Event, array};
use super::state::Events;
use crate::audit::Protocol;

/// Maximum size of a user name or an error in a login event. Clients control both before they authenticate.
const LOGIN_FIELD_MAX_BYTES: usize = 512;

/// Formats an identifier for a connection or one of its channels in the style of an Erlang process ID.
pub(super) fn pid(node: &str, incarnation: u64, connection: ConnectionId, channel: u16) -> String {
    format!("<{node}.{incarnation}.{}.{channel}>", connection.0)
}

/// The source of an open connection's events. It exists only while the event exchange is enabled.
pub(crate) struct ConnectionEvents {
    events: Arc<Events>,
    info: ConnectionInfo,
    /// The open channels.
    channels: BTreeSet<u16>,
}

impl ConnectionEvents {
    /// Publishes `connection.created`.
    pub(crate) fn open(events: &Arc<Events>, info: ConnectionInfo) -> Self {
        let guard = Self { events: Arc::clone(events), info, channels: BTreeSet::new() };
        events.publish_event(|| guard.connection_event("connection.created"));
        guard
    }

    /// Publishes the channels that were opened or closed since the last call.
    pub(crate) fn set_channels(&mut self, open: BTreeSet<u16>, consumer_count: impl Fn(u16) -> usize) {
        let ConnectionInfo { name, user, vhost, .. } = &self.info;
        for number in self.channels.difference(&open) {
            self.events.publish_event(|| {
                let event = Event::new("channel.closed").text("pid", &self.pid(*number));
                event.number("consumer_count", consumer_count(*number)).by(user)
            });
        }
        for number in open.difference(&self.channels) {
            self.events.publish_event(|| {
                Event::new("channel.created")
                    .about(vhost, &format!("{name} ({number})"))
                    .text("pid", &self.pid(*number))
                    .text("connection", &self.pid(0))
                    .number("number", *number)
                    .text("user", user)
                    .by(user)
            });
        }
        self.channels = open;
    }

    /// Publishes `consumer.created`. The returned guard publishes `consumer.deleted` when it is dropped. A consumer
    /// of a protocol without channels has channel 0.
    pub(crate) fn add_consumer(&self, channel: u16, consumer: &ConsumerInfo) -> ConsumerEvents {
        let guard = ConsumerEvents {
            events: Arc::clone(&self.events),
            channel: self.pid(channel),
            tag: consumer.tag.clone(),
            queue: consumer.queue.clone(),
            vhost: self.info.vhost.clone(),
            user: self.info.user.clone(),
        };
        self.events.publish_event(|| {
            guard
                .event("consumer.created")
                .flag("exclusive", consumer.exclusive)
                .flag("ack_required", consumer.ack_required)
                .number("prefetch_count", consumer.prefetch)
                .arguments("arguments", &consumer.arguments)
        });
        guard
    }

    fn pid(&self, channel: u16) -> String {
        pid(&self.events.cluster.config().node_name, self.events.cluster.incarnation(), self.info.id, channel)
    }

    fn connection_event(&self, key: &'static str) -> Event {
        let info = &self.info;
        let (tls, peer) = (info.tls.as_ref(), info.tls.as_ref().and_then(|tls| tls.peer.as_ref()));
        let local = addresses(&info.name).map(|(_, local)| local);
        with_addresses(Event::new(key), &info.name)
            .optional(local, |event, local| event.number("port", local.port()))
            .about(&info.vhost, &info.name)
            .text("pid", &self.pid(0))
            .text("node", &self.events.cluster.config().node_name)
            .text("type", if local.is_some() { "network" } else { "direct" })
            .text("protocol", &protocol_term(&info.protocol))
            .text("user", &info.user)
            .text("auth_mechanism", &info.mechanism)
            .number("connected_at", info.connected_at)
            .number("timeout", info.heartbeat_s)
            .number("frame_max", info.frame_max)
            .number("channel_max", info.channel_max)
            .arguments("client_properties", &info.client_properties)
            .optional(info.user_provided_name.as_deref(), |event, name| {
                event.text("user_provided_name", name)
            })
            .flag("ssl", tls.is_some())
            .text("ssl_protocol", tls.map_or("", |tls| &tls.protocol))
            .text("ssl_key_exchange", tls.map_or("", |tls| &tls.key_exchange))
            .text("ssl_cipher", tls.map_or("", |tls| &tls.cipher))
            .text("ssl_hash", tls.map_or("", |tls| &tls.hash))
            .text("peer_cert_subject", peer.map_or("", |peer| &peer.subject))
            .text("peer_cert_issuer", peer.map_or("", |peer| &peer.issuer))
            .text("peer_cert_validity", peer.map_or("", |peer| &peer.validity))
            .text("peer_cert_serial_number", "")
            .by(&info.user)
    }
}

impl Drop for ConnectionEvents {
    fn drop(&mut self) {
        self.set_channels(BTreeSet::new(), |_| 0);
        self.events.publish_event(|| self.connection_event("connection.closed"));
    }
}

/// Publishes `consumer.deleted` when it is dropped.
pub(crate) struct ConsumerEvents {
    events: Arc<Events>,
    channel: String,
    tag: String,
    queue: String,
    vhost: String,
    user: String,
}

impl ConsumerEvents {
    fn event(&self, key: &'static str) -> Event {
        Event::new(key)
            .text("consumer_tag", &self.tag)
            .text("channel", &self.channel)
            .text("queue", &self.queue)
            .text("vhost", &self.vhost)
            .by(&self.user)
    }
}

impl Drop for ConsumerEvents {
    fn drop(&mut self) {
        self.events.publish_event(|| self.event("consumer.deleted"));
    }
}

/// A login attempt over a messaging protocol.
pub(crate) struct LoginEvent<'a> {
    pub(crate) protocol: Protocol,
    pub(crate) connection: &'a str,
    pub(crate) is_encrypted: bool,
    pub(crate) mechanism: &'a str,
    pub(crate) user: &'a str,
    pub(crate) error: Option<&'a dyn std::fmt::Display>,
}

impl LoginEvent<'_> {
    pub(crate) fn publish(&self, events: &Arc<Events>) {
        events.publish_event(|| {
            let key = match self.error {
                None => "user.authentication.success",
                Some(_) => "user.authentication.failure",
            };
            let protocol = match self.protocol {
                Protocol::Amqp => Some("{0,9,1}"),
                Protocol::Amqp10 => Some("{1,0}"),
                Protocol::Mqtt | Protocol::Stomp | Protocol::Stream | Protocol::Http => None,
            };
            let user =
                self.user.get(..self.user.floor_char_boundary(LOGIN_FIELD_MAX_BYTES)).unwrap_or_default();
            with_addresses(Event::new(key), self.connection)
                .text("name", user)
                .text("connection_name", self.connection)
                .text(
                    "connection_type",
                    if addresses(self.connection).is_some() { "network" } else { "direct" },
                )
                .text("auth_mechanism", self.mechanism)
                .flag("ssl", self.is_encrypted)
                .optional(protocol, |event, protocol| event.text("protocol", protocol))
                .optional(self.error, |event, error| {
                    // RabbitMQ sends the text as an array of character codes.
                    let error = error.to_string();
                    let codes = error.chars().take(LOGIN_FIELD_MAX_BYTES).map(u32::from);
                    event.value("error", array(codes.map(|code| AMQPValue::LongLongInt(code.into()))))
                })
        });
    }
}

/// Parses the client's and the listener's addresses from a connection's name. In-process connections have none.
fn addresses(name: &str) -> Option<(SocketAddr, SocketAddr)> {
    let (peer, local) = name.split_once(" -> ")?;
    Some((peer.parse().ok()?, local.parse().ok()?))
}

fn with_addresses(event: Event, connection: &str) -> Event {
    event.optional(addresses(connection), |event, (peer, local)| {
        let event = event.text("host", &address_term(local.ip())).text("peer_host", &address_term(peer.ip()));
        event.number("peer_port", peer.port())
    })
}

/// Formats an address as an Erlang tuple, such as `{127,0,0,1}`.
fn address_term(address: IpAddr) -> String {
    let parts = match address {
        IpAddr::V4(address) => address.octets().map(|part| part.to_string()).join(","),
        IpAddr::V6(address) => address.segments().map(|part| part.to_string()).join(","),
    };
    format!("{{{parts}}}")
}

/// Converts a protocol's name in listings to an Erlang term, such as `MQTT 3-1-1` to `{'MQTT',{3,1,1}}`.
fn protocol_term(listed: &str) -> String {
    match listed.rsplit_once(' ').map(|(name, version)| (name, version.replace(['-', '.'], ","))) {
        Some(("AMQP", version)) => format!("{{{version}}}"),
        Some((name, version)) => format!("{{'{name}',{{{version}}}}}"),
        None if listed.is_empty() => String::from("{0,9,1}"),
        None => listed.to_owned(),
    }
}
