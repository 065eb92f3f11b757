//! The commands, events and requests of protocols whose clients attach links and grant credit, such as AMQP 1.0.

use std::sync::Arc;

use bytes::Bytes;

use crate::request::{Consume, Settlement};
use crate::{ChannelNumber, DeliveryRef, FieldTable, PublishToken, QueueSpec, SubscriptionId, UnixMillis};

/// A command that takes effect immediately.
#[derive(Debug)]
pub enum LinkCommand {
    /// The connection speaks AMQP 1.0. From now on, a failed publish affects no other publish or settlement, and
    /// [`LinkEvent`]s are reported.
    UseAmqp10,
    /// Ask how many messages a consumer's queue has. The response is [`LinkEvent::Available`].
    QueryAvailable(SubscriptionId),
    /// Requeue or dead-letter deliveries from a quorum queue, with changes.
    Modify(Vec<DeliveryRef>, Modification),
    /// Report the deletion of the named queue to this link with [`LinkEvent::QueueDeleted`]. `None` ends that.
    WatchQueue(u32, Option<String>),
}

/// The changes that a consumer makes to messages that it returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Modification {
    /// What happens to the messages: they are rejected or requeued.
    pub outcome: Settlement,
    /// The annotations to add, as an encoded AMQP 1.0 map.
    pub annotations: Bytes,
    /// The earliest time of the next delivery; 0 means at once.
    pub not_before: UnixMillis,
}

/// An event about a link.
#[derive(Debug)]
pub enum LinkEvent {
    /// The number of ready messages in a consumer's queue. The consumer's earlier deliveries come first.
    Available(SubscriptionId, u64),
    /// Whether a consumer is its queue's single active consumer. The same state may be reported repeatedly.
    Active(SubscriptionId, bool),
    /// The named queue is at its length limit. A rejection of the publish follows.
    Overflowed(PublishToken, Arc<str>),
    /// The user may no longer read from the queue of a consumer on this channel.
    AccessLost(ChannelNumber),
    /// The queue that this link watches was deleted.
    QueueDeleted(u32),
}

/// A request. Each variant documents its reply.
#[derive(Clone, Debug, PartialEq)]
pub enum LinkRequest {
    /// Checks that the client may publish to an exchange. The reply is `Reply::Done`.
    CheckTarget {
        /// The exchange.
        exchange: String,
        /// A queue that must exist.
        queue: Option<String>,
    },
    /// Starts a consumer. The reply is [`LinkReply::Consuming`].
    Consume {
        /// The consumer.
        consume: Consume,
        /// The property and SQL filters, as an encoded AMQP 1.0 list; empty if there are none. Only streams
        /// support them.
        filters: Bytes,
    },
    /// Declares an exclusive queue whose generated name contains this label. The reply is `Reply::QueueDeclared`.
    DeclareTemporary(String),
    /// Describes a queue. The reply is [`LinkReply::Queue`].
    DescribeQueue(String),
    /// Like [`Self::DescribeQueue`], but for a declaration, which succeeds without counts if the queue is unavailable.
    DescribeDeclared(String),
    /// Checks that consuming from this queue removes no messages.
    CheckBrowsable(String),
    /// Lists the bindings that differ only in their arguments. The reply is [`LinkReply::Bindings`].
    ListBindings(BindingPath),
}

/// The source, destination and key of a binding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingPath {
    /// The source exchange.
    pub source: String,
    /// The name of the destination.
    pub destination: String,
    /// Whether the destination is a queue rather than an exchange.
    pub is_to_queue: bool,
    /// The binding key.
    pub key: String,
}

/// The reply to a [`LinkRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum LinkReply {
    /// A consumer started on this queue.
    Consuming(SubscriptionId, Arc<QueueSpec>, QueueType),
    /// A queue's details.
    Queue(Box<QueueDetails>),
    /// The arguments of each binding.
    Bindings(Vec<FieldTable>),
}

/// The type of a queue, as clients declare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the values of `x-queue-type`")]
pub enum QueueType {
    Classic,
    Quorum,
    Stream,
}

/// A queue's declaration and current state.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueDetails {
    /// The declaration.
    pub spec: Arc<QueueSpec>,
    /// The type.
    pub queue_type: QueueType,
    /// The number of ready messages.
    pub messages: u64,
    /// The number of consumers.
    pub consumers: u32,
    /// The name of the leader's node, if there is a leader.
    pub leader: Option<String>,
    /// The names of the nodes that have a replica.
    pub replicas: Vec<String>,
}
