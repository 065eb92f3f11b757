//! A message as it passes from a publisher to its consumers, unchanged.

use bytes::Bytes;

use crate::{ChannelNumber, ConnectionId, QueueId, ShortStr};

/// The highest configurable body size: 512 MiB. The protocol between nodes and the log must support a message
/// of this size.
pub const BODY_MAX_BYTES: usize = 512 << 20;

/// A message. Each field is a slice of a buffer read from the publisher or the log, so cloning copies no
/// data.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Message {
    /// The exchange that the message was published to; empty for the default exchange.
    pub exchange: ShortStr,
    /// The routing key that the message was published with.
    pub routing_key: ShortStr,
    /// The content header's property flags and property list, as sent (0-9-1 §4.2.6.1), without class, weight
    /// and body size.
    pub properties: Bytes,
    /// The message body, reassembled from its frames.
    pub body: Bytes,
    /// The encoding of `body`.
    pub format: MessageFormat,
}

/// Identifies the encoding of a message's body.
///
/// A protocol whose messages do not fit 0-9-1 properties stores its own encoding as the body and tags it. It also
/// fills in [`Message::properties`] with the fields that the broker acts on, so routing, expiry and dead-lettering
/// work the same for every format. Logs and peers preserve tags that this release does not know.
///
/// AMQP 0-9-1, STOMP and most MQTT messages use [`Self::AMQP_091`]. A protocol that adds a tag must convert the body for
/// consumers of other protocols, and must not publish until every node can do so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageFormat(pub u8);

impl MessageFormat {
    /// The body is the application's payload, as in AMQP 0-9-1. This is also the format of untagged messages.
    pub const AMQP_091: Self = Self(0);
    /// The body holds the sections of an AMQP 1.0 message, from the message annotations on.
    pub const AMQP_10: Self = Self(1);
    /// The body is a [chunk](crate::chunk) of a stream's messages. Consumers of other protocols never see this format,
    /// because the chunk is split when it is read.
    pub const CHUNK: Self = Self(2);
    /// The body is a consumer's [stored offset](crate::chunk::StoredOffset), which takes no position in its stream.
    pub const STORED_OFFSET: Self = Self(3);
    /// Like [`Self::AMQP_091`], for an MQTT request or response. Its correlation ID is binary even if it looks like
    /// text. A node that does not know this tag still delivers the message.
    pub const MQTT_RPC: Self = Self(4);
    /// Like [`Self::AMQP_091`], and the header `timestamp_in_ms` is the time at which the broker received the message.
    pub const STAMPED: Self = Self(5);
    /// Like [`Self::STAMPED`], for an MQTT message. Its expiry interval starts at that time.
    pub const STAMPED_MQTT: Self = Self(6);
    /// Both [`Self::STAMPED_MQTT`] and [`Self::MQTT_RPC`].
    pub const STAMPED_MQTT_RPC: Self = Self(7);
}

impl MessageFormat {
    /// Whether only a stream can store a message of this format.
    #[must_use]
    pub fn is_for_streams(self) -> bool {
        self == Self::CHUNK || self == Self::STORED_OFFSET
    }

    /// Whether the body is the application's payload.
    #[must_use]
    pub fn has_plain_body(self) -> bool {
        matches!(self, Self::AMQP_091 | Self::MQTT_RPC) || self.is_stamped()
    }

    /// Whether the message is an MQTT request or response.
    #[must_use]
    pub fn is_mqtt_rpc(self) -> bool {
        matches!(self, Self::MQTT_RPC | Self::STAMPED_MQTT_RPC)
    }

    /// Whether the header `timestamp_in_ms` is the broker's, and not the publisher's.
    #[must_use]
    pub fn is_stamped(self) -> bool {
        matches!(self, Self::STAMPED | Self::STAMPED_MQTT | Self::STAMPED_MQTT_RPC)
    }
}

/// When the broker sets a header of an incoming message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HeaderInterceptor {
    /// Never.
    #[default]
    Off,
    /// Unless the publisher has set it.
    IfAbsent,
    /// Always.
    Overwrite,
}

impl Message {
    /// The total size of the names, properties and body, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.exchange.len() + self.routing_key.len() + self.properties.len() + self.body.len()
    }

    /// Returns a deep copy. The original's slices would keep a whole read buffer alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self {
            exchange: self.exchange.detached(),
            routing_key: self.routing_key.detached(),
            properties: Bytes::copy_from_slice(&self.properties),
            body: Bytes::copy_from_slice(&self.body),
            format: self.format,
        }
    }
}

/// The number of times that a message was returned to its queue. A count of 0 is omitted from the message's
/// headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// The number of returns for any reason, sent as the `x-acquired-count` header.
    pub acquired: u32,
    /// The number of returns after a failed delivery, sent as the `x-delivery-count` header.
    pub failed: u32,
}

/// Identifies a publish on its home node, so that the confirm can be routed to the publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PublishToken {
    /// The publisher's connection.
    pub connection: ConnectionId,
    /// The publisher's channel.
    pub channel: ChannelNumber,
    /// Distinguishes channels that reuse the same number on a connection.
    pub opening: u32,
    /// The publish sequence number on the channel, starting at 1, or 0 if the channel is not in confirm mode.
    pub number: u64,
}

/// One message being published to the queues of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionPublish {
    /// The destination queues on this host; at least one, without duplicates.
    pub queues: Vec<QueueId>,
    /// The message.
    pub message: Message,
    /// The delay before the message is enqueued, in milliseconds. The message's `x-delay` header
    /// holds this number, negated.
    pub delay_ms: u32,
    /// How often the message has been dead-lettered from these same queues since a client published it.
    /// Deduplication treats each round as a new message.
    pub round: u32,
    /// Whether the message is being migrated from another broker. If so, it is delivered before messages that
    /// were published here.
    pub is_backlog: bool,
    /// Whether the message comes straight from an MQTT client, which cannot forge a publish id. Queues ignore the
    /// id of any other message, so a consumer may republish a message with its headers.
    pub has_trusted_id: bool,
    /// Whether an operator is returning a dead letter to the queue that it came from.
    pub is_redrive: bool,
    /// Whether an operator is moving, copying or replaying the message. A full queue refuses it under any `x-overflow`,
    /// and neither drops nor dead-letters anything for it.
    pub is_move: bool,
    /// Whether the host must refuse the publish if it has refused the previous one of the session, so that an import
    /// leaves no gap. Release 0.4.0 ignores it.
    pub needs_previous: bool,
    /// Whether no consumer may receive the message before it is committed, as in a transaction.
    pub awaits_commit: bool,
    /// Whether the publisher set `mandatory`. Only the home node reads it, to reroute the message.
    pub is_mandatory: bool,
}

/// The header that marks a migrated message in a priority queue as redelivered. Other queues store migrated
/// messages separately, and so can trust their `x-delivery-count` header instead.
pub const MIGRATION_REDELIVERED_HEADER: &str = "x-migration-redelivered";

/// The global parameter that describes the migration in progress. Listings and exports hide it.
pub const MIGRATION_PARAMETER: &str = "internal_migration";

/// The client property with which a migration asks for AMQP 1.0 messages unconverted over AMQP 0-9-1. Its value is the name
/// of the header that marks them. The name is random, so that publishers cannot set it.
pub const NATIVE_MARKER_PROPERTY: &str = "warren_native_marker";

/// The client property with which a migration's link asks its own node not to apply the interceptors to its messages.
pub const MIGRATION_PROPERTY: &str = "warren_migration";

/// The client property with which `warren publish` asks the broker to nack every publish after one that is nacked or
/// unroutable. A broker that can do so has a server property of the same name.
pub const STOP_AT_REFUSAL_PROPERTY: &str = "warren_stop_at_refusal";
