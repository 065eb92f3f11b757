//! The requests from a channel to the broker, one struct each, and the broker's replies. Names are as the
//! client sent them. An omitted queue name is replaced by the channel's last declared queue.

use crate::link::{LinkReply, LinkRequest};
use crate::{AckMode, ChannelNumber, DeliveryCounts, DeliveryRef, FieldTable, Message, SubscriptionId};

/// The pseudo-queue of direct reply-to. Clients consume from it and set it as `reply-to`. The
/// broker backs it with a hidden queue.
pub const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";

/// Whether the name is reserved for the hidden queues of direct reply-to.
#[must_use]
pub fn is_reply_queue(name: &str) -> bool {
    name.strip_prefix(REPLY_QUEUE).is_some_and(|rest| rest.starts_with('.'))
}

/// A request to the broker. Each variant documents its [`Reply`], and any request may fail with an error.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Declares an exchange. The reply is [`Reply::Done`].
    ExchangeDeclare(ExchangeDeclare),
    /// Deletes an exchange. The reply is [`Reply::Done`], even if the exchange does not exist.
    ExchangeDelete(ExchangeDelete),
    /// Binds an exchange to another exchange. The reply is [`Reply::Done`].
    ExchangeBind(ExchangeBinding),
    /// Removes a binding between two exchanges. The reply is [`Reply::Done`].
    ExchangeUnbind(ExchangeBinding),
    /// Declares a queue. The reply is [`Reply::QueueDeclared`].
    QueueDeclare(QueueDeclare),
    /// Binds a queue to an exchange. The reply is [`Reply::Done`].
    QueueBind(Binding),
    /// Unbinds a queue from an exchange. The reply is [`Reply::Done`].
    QueueUnbind(Binding),
    /// Purges a queue. The reply is [`Reply::Purged`].
    QueuePurge(QueuePurge),
    /// Deletes a queue. The reply is [`Reply::Deleted`].
    QueueDelete(QueueDelete),
    /// Starts a consumer. The reply is [`Reply::Consumed`].
    Consume(Consume),
    /// Cancels a consumer. The reply is [`Reply::Done`].
    Cancel(Cancel),
    /// Fetches one message. The reply is [`Reply::Got`].
    Get(Get),
    /// Requeues the channel's unacknowledged deliveries. The reply is [`Reply::Done`].
    Recover(Recover),
    /// Commits a transaction. The reply is [`Reply::Done`], sent once all publishes are confirmed and all
    /// settlements are forwarded. After an error, the settlements may not have taken effect. The channel then
    /// closes and its deliveries are requeued.
    TxCommit(TxCommit),
    /// Updates the connection's secret. The request is sent on channel 0, and the reply is [`Reply::Done`].
    UpdateSecret(UpdateSecret),
    /// A request of a protocol with links.
    Link(Box<LinkRequest>),
}

/// The arguments of `exchange.declare`.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeDeclare {
    /// The exchange's name.
    pub name: String,
    /// The exchange type, such as `direct`.
    pub kind: String,
    /// Only check whether the exchange exists.
    pub passive: bool,
    /// Whether the exchange survives a restart.
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether the exchange is internal, so that clients cannot publish to it.
    pub internal: bool,
    /// The exchange's arguments.
    pub arguments: FieldTable,
}

/// The arguments of `exchange.delete`.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeDelete {
    /// The exchange's name.
    pub name: String,
    /// Fail if the exchange has bindings.
    pub if_unused: bool,
}

/// The arguments of `exchange.bind` and `exchange.unbind`.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeBinding {
    /// The exchange that messages go to.
    pub destination: String,
    /// The exchange that messages come from.
    pub source: String,
    /// The binding key.
    pub routing_key: String,
    /// The binding's arguments.
    pub arguments: FieldTable,
}

/// The arguments of `queue.declare`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueDeclare {
    /// The queue's name. If it is empty, the broker generates one.
    pub name: String,
    /// Only check whether the queue exists.
    pub passive: bool,
    /// Whether the queue survives a restart.
    pub durable: bool,
    /// Whether the queue is exclusive to this connection.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer unsubscribes.
    pub auto_delete: bool,
    /// Whether the client ignores the message and consumer counts, so that they need not be fetched.
    pub no_wait: bool,
    /// The queue's arguments.
    pub arguments: FieldTable,
}

/// The arguments of `queue.bind` and `queue.unbind`.
#[derive(Clone, Debug, PartialEq)]
pub struct Binding {
    /// The queue.
    pub queue: String,
    /// The exchange.
    pub exchange: String,
    /// The binding key.
    pub routing_key: String,
    /// The binding's arguments.
    pub arguments: FieldTable,
}

/// The arguments of `queue.purge`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueuePurge {
    /// The queue.
    pub queue: String,
}

/// The arguments of `queue.delete`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueDelete {
    /// The queue.
    pub queue: String,
    /// Fail if the queue has consumers.
    pub if_unused: bool,
    /// Fail if the queue has messages.
    pub if_empty: bool,
}

/// The arguments of `basic.consume`.
#[derive(Clone, Debug, PartialEq)]
pub struct Consume {
    /// The queue.
    pub queue: String,
    /// The consumer tag. If it is empty, the broker generates one and returns it.
    pub tag: String,
    /// Whether the client acknowledges deliveries.
    pub ack_mode: AckMode,
    /// Whether the consumer is exclusive.
    pub exclusive: bool,
    /// The consumer's arguments.
    pub arguments: FieldTable,
    /// Maximum number of unacknowledged deliveries for this consumer; 0 means no limit.
    pub prefetch: u16,
    /// Whether the client grants credit itself. The consumer then receives nothing before its first
    /// [`Command::Grant`](crate::connection::Command::Grant).
    pub uses_credit: bool,
}

/// Credit that a client grants to a consumer. It replaces the previous grant.
///
/// The limit is a running total instead of an increment, so a grant can be repeated safely, and it stays correct
/// when it crosses deliveries that are in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The total number of deliveries that the consumer may have received since it started. Credit that was
    /// drained counts as received.
    pub limit: u64,
    /// Whether the queue delivers what it has now, discards the remaining credit, and reports when it is done.
    pub drain: bool,
}

/// The arguments of `basic.cancel` for an existing consumer.
#[derive(Clone, Debug, PartialEq)]
pub struct Cancel {
    /// The consumer. Deliveries that arrive before the reply are passed to the client; later ones
    /// are not.
    pub subscription: SubscriptionId,
}

/// The arguments of `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct Get {
    /// The queue.
    pub queue: String,
    /// Whether the client acknowledges the delivery.
    pub ack_mode: AckMode,
}

/// A `basic.recover` request, which requeues all unacknowledged deliveries of the channel at their original
/// positions.
#[derive(Clone, Debug, PartialEq)]
pub struct Recover {
    /// The deliveries, in the order of their tags.
    pub deliveries: Vec<DeliveryRef>,
}

/// The publishes and settlements that a `tx.commit` applies.
#[derive(Clone, Debug, PartialEq)]
pub struct TxCommit {
    /// The published messages, in order.
    pub publishes: Vec<TxPublish>,
    /// The settlements, in order; applied after the publishes.
    pub settlements: Vec<(Settlement, Vec<DeliveryRef>)>,
}

/// A message published in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxPublish {
    /// Whether to return the message to the publisher if it is unroutable.
    pub mandatory: bool,
    /// The message.
    pub message: Message,
}

/// The arguments of `connection.update-secret`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateSecret {
    /// The new secret.
    pub secret: Vec<u8>,
    /// The client's reason for the change, for the log.
    pub reason: String,
}

/// The broker's response to a [`Request`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The request succeeded and has nothing to return.
    Done,
    /// The queue was created, or already existed.
    QueueDeclared {
        /// The queue's name.
        name: String,
        /// Messages ready for delivery.
        messages: u64,
        /// Number of consumers.
        consumers: u64,
    },
    /// The number of messages purged from a queue.
    Purged(u64),
    /// The number of messages in the deleted queue.
    Deleted(u64),
    /// A consumer started.
    Consumed {
        /// The consumer's tag, at most 255 bytes.
        tag: String,
        /// The id that the broker assigned to the consumer.
        subscription: SubscriptionId,
    },
    /// A message, or `None` if the queue is empty.
    Got(Option<FetchedMessage>),
    /// The reply to a [`Request::Link`].
    Link(LinkReply),
}

/// The message that `basic.get` fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedMessage {
    /// Identifies the delivery when it is settled.
    pub source: DeliveryRef,
    /// Whether the message was delivered before.
    pub redelivered: bool,
    /// The number of times that the message was returned before this delivery.
    pub counts: DeliveryCounts,
    /// The message.
    pub message: Message,
    /// Messages still ready in the queue.
    pub remaining: u64,
}

/// A message that a client published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publish {
    /// The publisher's channel.
    pub channel: ChannelNumber,
    /// Distinguishes channels that reuse the same number on a connection.
    pub opening: u32,
    /// The publish sequence number, starting at 1, or 0 if the channel is not in confirm mode.
    pub number: u64,
    /// Whether to return the message to the publisher if it is unroutable.
    pub mandatory: bool,
    /// Whether the message is part of a transaction, whose messages are delivered only once they are stored.
    pub is_transactional: bool,
    /// The message; its properties have been checked to be well-formed.
    pub message: Message,
}

/// A client's decision about a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The message is acknowledged with `basic.ack`.
    Ack,
    /// `basic.reject` without requeue: the delivery has failed, and the message is dropped or dead-lettered.
    Reject,
    /// `basic.nack` without requeue: like [`Self::Reject`], but the delivery does not count as failed.
    Discard,
    /// The message is requeued at its original position.
    Requeue {
        /// Whether the return counts as a failed delivery: true for `basic.reject`, false for `basic.nack`.
        failed: bool,
    },
}

/// The reason why deliveries are returned to their queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReturnReason {
    /// The client never received the deliveries.
    NeverDelivered,
    /// The client received the deliveries and requeued them. This does not count as a failure.
    Requeued,
    /// The client rejected the deliveries, or its channel closed without settling them. Counts towards the
    /// delivery limit.
    Failed,
}

impl ReturnReason {
    /// Whether the return counts as a failed delivery.
    #[must_use]
    pub fn has_failed(self) -> bool {
        self == Self::Failed
    }

    /// Returns whether the client received the deliveries. If so, they are marked as redelivered the next
    /// time.
    #[must_use]
    pub fn was_delivered(self) -> bool {
        self != Self::NeverDelivered
    }
}
