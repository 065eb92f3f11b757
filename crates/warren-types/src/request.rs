//! The requests from a channel to the broker, one struct each, and the broker's replies. Names are as the
//! client sent them. An omitted queue name is replaced by the channel's last declared queue.

use crate::{AckMode, ChannelNumber, DeliveryCounts, DeliveryRef, FieldTable, Message, SubscriptionId};

/// The pseudo-queue of direct reply-to: consumers name it, and requests name it as their `reply-to`. It
/// stands for a queue that the broker makes.
pub const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";

/// Whether a queue of that name is, or would be, one that the broker made for direct reply-to.
#[must_use]
pub fn is_reply_queue(name: &str) -> bool {
    name.strip_prefix(REPLY_QUEUE).is_some_and(|rest| rest.starts_with('.'))
}

/// A request to the broker. Each variant names its [`Reply`]; any request may fail with an error.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// [`Reply::Done`].
    ExchangeDeclare(ExchangeDeclare),
    /// [`Reply::Done`], also when the exchange does not exist.
    ExchangeDelete(ExchangeDelete),
    /// [`Reply::Done`].
    ExchangeBind(ExchangeBinding),
    /// [`Reply::Done`].
    ExchangeUnbind(ExchangeBinding),
    /// [`Reply::QueueDeclared`].
    QueueDeclare(QueueDeclare),
    /// [`Reply::Done`].
    QueueBind(Binding),
    /// [`Reply::Done`].
    QueueUnbind(Binding),
    /// [`Reply::Purged`].
    QueuePurge(QueuePurge),
    /// [`Reply::Deleted`].
    QueueDelete(QueueDelete),
    /// [`Reply::Consumed`].
    Consume(Consume),
    /// [`Reply::Done`].
    Cancel(Cancel),
    /// [`Reply::Got`].
    Get(Get),
    /// [`Reply::Done`].
    Recover(Recover),
    /// [`Reply::Done`] when every publish is confirmed and every settlement is passed on. On an error nothing
    /// may have been settled: the channel closes and its deliveries are requeued.
    TxCommit(TxCommit),
    /// [`Reply::Done`]. Asked on channel 0.
    UpdateSecret(UpdateSecret),
}

/// `exchange.declare`.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeDeclare {
    /// The exchange's name.
    pub name: String,
    /// The exchange's type, `direct` and so on.
    pub kind: String,
    /// Only ask whether the exchange exists.
    pub passive: bool,
    /// The exchange survives a restart.
    pub durable: bool,
    /// The exchange is deleted with its last binding.
    pub auto_delete: bool,
    /// Clients may not publish to the exchange.
    pub internal: bool,
    /// The exchange's arguments.
    pub arguments: FieldTable,
}

/// `exchange.delete`.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeDelete {
    /// The exchange's name.
    pub name: String,
    /// Refuse when it has bindings.
    pub if_unused: bool,
}

/// `exchange.bind` and `exchange.unbind`.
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

/// `queue.declare`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueDeclare {
    /// The queue's name; when it is empty, the broker makes one.
    pub name: String,
    /// Only ask whether the queue exists.
    pub passive: bool,
    /// The queue survives a restart.
    pub durable: bool,
    /// The queue belongs to this connection alone.
    pub exclusive: bool,
    /// The queue is deleted when its last consumer goes.
    pub auto_delete: bool,
    /// The client does not read the message and consumer counts, so they need not be fetched.
    pub no_wait: bool,
    /// The queue's arguments.
    pub arguments: FieldTable,
}

/// `queue.bind` and `queue.unbind`.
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

/// `queue.purge`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueuePurge {
    /// The queue.
    pub queue: String,
}

/// `queue.delete`.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueDelete {
    /// The queue.
    pub queue: String,
    /// Refuse when it has consumers.
    pub if_unused: bool,
    /// Refuse when it has messages.
    pub if_empty: bool,
}

/// `basic.consume`.
#[derive(Clone, Debug, PartialEq)]
pub struct Consume {
    /// The queue.
    pub queue: String,
    /// The consumer tag; empty: the broker makes one and returns it.
    pub tag: String,
    /// Whether the client acknowledges deliveries.
    pub ack_mode: AckMode,
    /// Refuse other consumers.
    pub exclusive: bool,
    /// The consumer's arguments.
    pub arguments: FieldTable,
    /// Maximum number of unacknowledged deliveries for this consumer; 0 means no limit.
    pub prefetch: u16,
}

/// `basic.cancel` of a consumer that exists.
#[derive(Clone, Debug, PartialEq)]
pub struct Cancel {
    /// The consumer. Deliveries that arrive before the answer are passed to the client, later ones are not.
    pub subscription: SubscriptionId,
}

/// `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct Get {
    /// The queue.
    pub queue: String,
    /// Whether the client acknowledges the delivery.
    pub ack_mode: AckMode,
}

/// `basic.recover`: every unacknowledged delivery of the channel is requeued to its original place.
#[derive(Clone, Debug, PartialEq)]
pub struct Recover {
    /// The deliveries, in the order of their tags.
    pub deliveries: Vec<DeliveryRef>,
}

/// `tx.commit`.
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
    /// Return the message to the publisher when no queue takes it.
    pub mandatory: bool,
    /// The message.
    pub message: Message,
}

/// `connection.update-secret`.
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
    /// The queue exists, newly declared or from before.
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
        /// The consumer's number.
        subscription: SubscriptionId,
    },
    /// A message, or `None` if the queue is empty.
    Got(Option<GotMessage>),
}

/// The message that `basic.get` took.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GotMessage {
    /// Identifies the delivery when it is settled.
    pub source: DeliveryRef,
    /// Whether the message was delivered before.
    pub redelivered: bool,
    /// Failed deliveries before this one.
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
    /// Counts the openings of that channel number on its connection.
    pub opening: u32,
    /// The publish's confirm number, from 1; 0 when the channel did not ask for confirms.
    pub number: u64,
    /// Return the message to the publisher when no queue takes it.
    pub mandatory: bool,
    /// The message; its properties have been checked to be well-formed.
    pub message: Message,
}

/// A client's decision about a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// `basic.ack`.
    Ack,
    /// `basic.reject` or `basic.nack` without requeue: the message is dropped or dead-lettered.
    Reject,
    /// The message returns to its original place in the queue.
    Requeue {
        /// Whether the return counts as a failed delivery: true for `basic.reject`, false for `basic.nack`.
        failed: bool,
    },
}

/// Why deliveries return to their queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReturnReason {
    /// The client never received the deliveries.
    NeverDelivered,
    /// The client received the deliveries and requeued them for others, which is no failure.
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

    /// Whether the client received the deliveries: they are marked as redelivered the next time.
    #[must_use]
    pub fn was_delivered(self) -> bool {
        self != Self::NeverDelivered
    }
}
