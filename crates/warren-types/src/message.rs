//! A message as it passes from a publisher to its consumers, unchanged.

use bytes::Bytes;

use crate::{ChannelNumber, ConnectionId, QueueId, ShortStr};

/// The highest configurable body size: 512 MiB. The protocol between nodes and the log must support a message
/// of this size.
pub const BODY_MAX_BYTES: usize = 512 << 20;

/// A message. Every part is a slice of what was read from the publisher (or from the log): cloning copies
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Message {
    /// The exchange that the message was published to; empty for the default exchange.
    pub exchange: ShortStr,
    /// The routing key that the message was published with.
    pub routing_key: ShortStr,
    /// The content header's property flags and property list, as sent (0-9-1 §4.2.6.1), without class, weight
    /// and body size.
    pub properties: Bytes,
    /// The body; its frames are joined.
    pub body: Bytes,
    /// The encoding of `body`.
    pub format: MessageFormat,
}

/// Identifies the encoding of a message's body.
///
/// A protocol whose messages do not fit 0-9-1 properties stores its own encoding as the body and tags it. It also
/// fills in [`Message::properties`] with the fields that the broker acts on, so routing, expiry and dead-lettering
/// work the same for every format. Logs and peers preserve tags that this release does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageFormat(pub u8);

impl MessageFormat {
    /// The body is the application's payload, as in AMQP 0-9-1. This is also the format of untagged messages.
    pub const AMQP_091: Self = Self(0);
}

impl Message {
    /// The total size of the names, properties and body, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.exchange.len() + self.routing_key.len() + self.properties.len() + self.body.len()
    }
}

/// How often a message was returned to its queue. A count of 0 is left out of the message's headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// Returns for any reason: the header `x-acquired-count`.
    pub acquired: u32,
    /// Returns after a failed delivery: the header `x-delivery-count`.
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
    /// The publish's confirm number on that channel, from 1; 0 when the channel did not ask for confirms.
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
    /// Whether a migration moves the message here from another broker. It is then delivered before the messages
    /// that were published here.
    pub is_backlog: bool,
    /// Whether the message comes straight from an MQTT client, which cannot forge a publish id. Queues ignore the
    /// id of any other message, so a consumer may republish a message with its headers.
    pub has_trusted_id: bool,
}

/// The header that marks a migrated message in a priority queue as redelivered. In other queues a migrated message
/// has a lane of its own, in which `x-delivery-count` is trusted.
pub const MIGRATION_REDELIVERED: &str = "x-migration-redelivered";
