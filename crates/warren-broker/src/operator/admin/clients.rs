//! Lists and closes the cluster's client connections, and publishes and gets messages for operators.

use async_trait::async_trait;
use bytes::Bytes;
pub use warren_api::calls::{
    ChannelInfo, ConnectionInfo, ConsumerInfo, Flow, HeldDeliveries, SocketStats, Traffic,
};
use warren_types::{FieldTable, QueueId};

use super::AdminError;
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

/// The operator interface for clients.
#[async_trait]
pub trait Clients: Send + Sync {
    /// Lists the connections of all nodes that respond, grouped by node and ordered by connection ID. If
    /// `detailed` is true, their channels and consumers are included.
    async fn all_connections(&self, detailed: bool) -> Vec<ConnectionInfo>;
    /// Lists the connections that have consumed from one of `queues`, with their channels and consumers. Nodes of
    /// earlier releases add their other connections.
    async fn consuming_connections(&self, queues: &[QueueId]) -> Vec<ConnectionInfo>;
    /// Lists this node's connections like [`Self::all_connections`].
    async fn local_connections(&self, detailed: bool) -> Vec<ConnectionInfo>;
    /// The traffic counters of this node's clients.
    fn local_traffic(&self) -> Flow;
    /// Returns the client traffic counters, summed over all nodes that respond.
    async fn flow(&self) -> Flow;
    /// Closes the named connection, on any node, with reply code 320 and the given reason. Returns false if
    /// the connection does not exist.
    async fn close_connection(&self, name: &str, reason: &str) -> bool;
    /// Fetches up to `count` messages from a queue, one at a time. The caller must already have checked the
    /// user's permissions.
    async fn get_messages(
        &self,
        user: &str,
        vhost: &str,
        queue: &str,
        count: u32,
        after: AfterGet,
    ) -> Result<Vec<FetchedMessageInfo>, AdminError>;
    /// Publishes a message and waits until it is stored. Returns false if it was not routed to any queue.
    async fn publish(&self, publish: PublishInfo) -> Result<bool, AdminError>;
}
