//! Lists and closes the cluster's client connections, and publishes and gets messages for operators.

use bytes::Bytes;
pub use warren_api::calls::{
    ChannelInfo, ConnectionCounts, ConnectionInfo, ConsumerInfo, Flow, HeldDeliveries, ListConnections,
    SocketStats, Traffic,
};
use warren_types::FieldTable;

use crate::access::Principal;

/// What to do with a message after an operator has fetched it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterGet {
    /// The message is acknowledged.
    Ack,
    /// The message is requeued, flagged as redelivered.
    Requeue,
    /// The message is requeued and counts as a failed delivery.
    RequeueFailed,
    /// The message is rejected, and dead-lettered if its queue has a dead-letter exchange.
    Reject,
}

/// A message that an operator has fetched from a queue.
#[derive(Clone, Debug)]
pub struct FetchedMessageInfo {
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The message's routing key.
    pub routing_key: String,
    /// The number of ready messages left in the queue.
    pub remaining: u64,
    /// The message's properties, under their AMQP names with underscores. `headers` is a table.
    pub properties: FieldTable,
    /// The message's body.
    pub payload: Bytes,
}

/// A message that an operator publishes.
#[derive(Clone, Debug)]
pub struct PublishInfo {
    /// The user whose permissions apply.
    pub user: Principal,
    /// The vhost.
    pub vhost: String,
    /// The exchange; empty for the default exchange.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// The message's properties, as in [`FetchedMessageInfo`].
    pub properties: FieldTable,
    /// The body.
    pub payload: Bytes,
}
