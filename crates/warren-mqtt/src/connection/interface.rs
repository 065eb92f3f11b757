//! The types that the state machine exchanges with its driver.

use std::sync::Weak;
use std::time::Duration;

use warren_types::request::{Binding, Consume, QueueDeclare, Settlement};
use warren_types::{AmqpError, DeliveryRef, Message, ReplyCode, ShortStr, SubscriptionId, UnixMillis};

use crate::packet::Connect;
use crate::reason::Reason;
use crate::stored::session_log::LogWrite;
use crate::topic::Sparkplug;

/// The settings shared by all MQTT connections.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The topic exchange.
    pub exchange: ShortStr,
    /// How Sparkplug topics are mapped to routing keys.
    pub sparkplug: Sparkplug,
    /// The maximum session expiry interval; `None` is unlimited.
    pub session_expiry_max_s: Option<u32>,
    /// The maximum number of unacknowledged deliveries.
    pub prefetch: u16,
    /// Whether persistent sessions use quorum queues.
    pub quorum_queues: bool,
    /// The maximum size of CONNECT.
    pub connect_max_bytes: usize,
    /// The maximum size of any other packet.
    pub packet_max_bytes: usize,
    /// The maximum number of topic aliases in each direction.
    pub topic_alias_max: u16,
    /// The maximum number of subscriptions of a session.
    pub subscriptions_max: usize,
    /// Whether an unauthorized publish or subscription closes the connection.
    pub disconnects_unauthorized: bool,
    /// How long a client may take to send CONNECT.
    pub login_timeout: Duration,
}

/// The current time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Monotonic time since the connection was accepted. Deadlines use this clock.
    pub elapsed: Duration,
    /// Wall-clock time, for message expiry.
    pub wall: UnixMillis,
}

/// Why an operation failed, or why the server closes a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The reason code.
    pub reason: Reason,
    /// The explanation for the client and the log.
    pub text: String,
}

impl Failure {
    /// A failure with this reason code and explanation.
    pub fn new(reason: Reason, text: impl Into<String>) -> Self {
        Self { reason, text: text.into() }
    }
}

impl From<AmqpError> for Failure {
    fn from(error: AmqpError) -> Self {
        let reason = match error.code {
            ReplyCode::AccessRefused => Reason::NotAuthorized,
            ReplyCode::PreconditionFailed if error.is_limit_reached() => Reason::QuotaExceeded,
            ReplyCode::InternalError => Reason::ServerUnavailable,
            _ => Reason::ImplementationSpecific,
        };
        Self { reason, text: error.text }
    }
}

/// An action that the state machine asks its driver to perform.
#[derive(Debug)]
pub enum Action {
    /// Authenticate the client and open its virtual host. The response is [`Event::LoggedIn`].
    Login(Box<Connect>),
    /// Execute a request and reply with an [`Event::Response`] that has the same tag. A new request
    /// supersedes a pending one.
    Request(u64, Request),
    /// Publish a message and report the outcome with [`Event::Published`]. If the number is 0, only a failure
    /// is reported.
    Publish(u64, Message),
    /// Check that the client may publish this message. The response is [`Event::Authorized`].
    Authorize(Message),
    /// Authorize messages and store them as retained, in order. The response is [`Event::Retained`].
    Retain(Vec<Message>),
    /// Write to the session log. Its queue is created if necessary. The response is [`Event::Logged`].
    WriteLog {
        /// The records to write.
        write: LogWrite,
        /// The `x-expires` to use if the log's queue has to be created.
        expires_ms: Option<u64>,
    },
    /// Restart the expiry timer of the session log's queue.
    RenewLog,
    /// Append messages directly to one of the session's queues. The response is [`Event::Enqueued`].
    Enqueue(String, Vec<Message>),
    /// Settle a delivery.
    Settle(Settlement, DeliveryRef),
    /// Acknowledge a delivery. The response is [`Event::Settled`], once the acknowledgement is durable. The number is the
    /// identifier of the PUBREL that waits for it, or 0 if none does.
    SettleDurably(u16, DeliveryRef),
    /// A delivery of `bytes` was encoded, and ends at offset `end` of the output buffer.
    #[allow(missing_docs, reason = "described above")]
    Sent { delivery: DeliveryRef, bytes: usize, end: usize },
    /// Return the credit for a delivery of the given size that will not be sent.
    Skipped(DeliveryRef, usize),
    /// Requeue a delivery that was never sent to the client.
    Requeue(DeliveryRef),
    /// The client has begun to subscribe to these filters, or to unsubscribe from them. Until
    /// [`Action::EndChange`], matching publishes of other clients should wait.
    BeginChange(Vec<String>),
    /// The subscription change is complete, or has failed.
    EndChange,
    /// The connection is closing during an alarm, so [`Action::Retain`] and [`Action::Authorize`] must no longer wait.
    StopWaiting,
    /// Keep a delivery of the given size unsettled without sending it, until the connection closes. Its consumer needs
    /// the given prefetch count from now on.
    SetAside(DeliveryRef, usize, u16),
    /// Requeue deliveries that were set aside, and give their consumer this prefetch count again.
    ReturnSetAside(Vec<DeliveryRef>, u16),
    /// Count the messages in one of the session's queues. The response is [`Event::Backlog`].
    CountBacklog(String),
    /// Check that the user may still read what the session consumes. A refusal leads to [`Event::Revoked`] for a
    /// filter, and to [`Event::Close`] for a queue.
    CheckAccess {
        /// The session's own queues that have a consumer.
        queues: Vec<String>,
        /// The filters, each with the binding that routes its messages.
        filters: Vec<(String, Binding)>,
        /// The revoked filters. A grant leads to [`Event::Restored`].
        revoked: Vec<(String, Binding)>,
    },
    /// Cancel a consumer.
    Cancel(SubscriptionId),
    /// Flush the output and close the socket. Contains the reason if the server initiated the close. Session
    /// cleanup continues afterwards.
    CloseSocket(Option<Failure>),
    /// The machine has finished.
    Finish,
}

/// A binding, and optionally the key of a second binding that is created and removed together with it.
pub type AliasedBinding = (Binding, Option<String>);

/// An asynchronous operation for the broker. Unless stated otherwise, the response is [`Response::Done`].
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Check that the user may resume or delete the client identifier's stored session.
    AuthorizeSession {
        /// Whether the client asked for a new session.
        clean_start: bool,
    },
    /// Claim the client identifier, wait until its previous connection has ended, publish or cancel that
    /// connection's will, and read the stored session. The response is [`Response::Session`].
    OpenSession {
        /// Whether the client asked for a new session.
        clean_start: bool,
    },
    /// Wait until all earlier publishes have been routed.
    Flush,
    /// Check that the user may create these bindings and consume from their queues. The response is
    /// [`Response::Authorized`].
    Authorize(Vec<Binding>),
    /// Declare a queue.
    Declare(QueueDeclare),
    /// Start a consumer. The response is [`Response::Consumer`].
    Consume(Consume),
    /// Delete a queue, if it exists.
    Delete(String),
    /// Delete the queue of a shared subscription, unless it has a consumer or a persistent member.
    DeleteUnusedGroup(String),
    /// Read the session log. The response is [`Response::Log`].
    ReadLog,
    /// Delete the session log.
    DeleteLog,
    /// Create the bindings in the first list, then remove those in the second.
    Rebind(Vec<AliasedBinding>, Vec<AliasedBinding>),
    /// Find the retained messages that match each filter. The response is [`Response::Retained`].
    MatchRetained(Vec<String>),
    /// Store the will and its delay in seconds, so that it can be published if this node fails.
    StoreWill(Message, u32),
    /// Publish the stored will after this many seconds; `None` discards it.
    EndWill(Option<u32>),
    /// Expire the session after `after_s` seconds, even though its queues were declared with different expiry
    /// intervals.
    ScheduleExpiry {
        /// The session expiry interval; `None` is unlimited.
        after_s: Option<u32>,
        /// The shortest `x-expires` of the session's queues.
        shortest_ms: Option<u64>,
        /// Whether the client is still connected. The interval then starts only if this node is lost.
        is_connected: bool,
    },
    /// Cancel the expiry that was scheduled for the session.
    CancelExpiry,
}

/// The result of a [`Request`].
#[derive(Debug)]
#[allow(missing_docs, reason = "each is described at its request")]
pub enum Response {
    Done,
    Session(Box<StoredSession>),
    Authorized(Vec<Result<(), AmqpError>>),
    Consumer(SubscriptionId),
    Log(Vec<Message>),
    Retained(Vec<Vec<Weak<Message>>>),
}

/// The session state that the broker has stored for a client identifier.
#[derive(Clone, Debug, Default)]
pub struct StoredSession {
    /// The session's queues, in order: for QoS 0 subscriptions, for QoS 1 and 2 subscriptions, and for the
    /// session log.
    pub queues: [Option<StoredQueue>; 3],
    /// The records of the session log.
    pub log: Vec<Message>,
    /// Whether a delayed will was pending.
    pub had_delayed_will: bool,
    /// Whether an earlier connection may still be running, for example on a partitioned node.
    pub is_contended: bool,
    /// The filters that the session's user may no longer read.
    pub revoked: Vec<String>,
    /// Whether the cluster supports [`warren_types::Feature::EarlyPubcomp`].
    pub allows_early_pubcomp: bool,
}

/// One durable queue of a session.
#[derive(Clone, Debug, Default)]
pub struct StoredQueue {
    /// The queue's `x-expires`.
    pub expires_ms: Option<u64>,
    /// The queue's bindings to the MQTT exchange.
    pub bindings: Vec<Binding>,
}

/// The outcome of a publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every queue that the message was routed to has stored it.
    Stored,
    /// The message was routed to no queue.
    Unroutable,
    /// A queue rejected the message. It may be published again.
    Rejected,
    /// The publish is invalid or not authorized.
    Failed(Failure),
}

/// A message from a queue.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Identifies the delivery and its consumer.
    pub source: DeliveryRef,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The message.
    pub message: Message,
}

/// An event that the driver reports to the state machine. Unless stated otherwise, each event is the response
/// to the [`Action`] whose documentation refers to it.
#[derive(Debug)]
#[allow(missing_docs, reason = "most are described at their action")]
pub enum Event {
    /// The result of the login. On success it contains the client identifier, which the broker assigns if the
    /// client sent none.
    LoggedIn(Result<String, Failure>),
    Response(u64, Result<Response, AmqpError>),
    Published(u64, Outcome),
    Authorized(Result<(), Failure>),
    Retained(Vec<Result<(), Failure>>),
    Logged(Result<(), Failure>),
    Enqueued(Result<(), Failure>),
    Settled(u16, DeliveryRef),
    /// A consumer received a message.
    Delivered(Delivery),
    /// The user's permissions may have changed. The machine responds with [`Action::CheckAccess`].
    CheckAccess,
    /// The user may no longer read these filters.
    Revoked(Vec<String>),
    /// The user may read these revoked filters again.
    Restored(Vec<String>),
    /// The response to [`Action::CountBacklog`]; `None` if the request has failed.
    Backlog(Option<u64>),
    /// A consumer's queue was deleted.
    QueueDeleted,
    /// A resource alarm has started or stopped blocking this connection's publishes.
    Blocked(bool),
    /// A newer connection has taken over the client identifier. `resumes` is set if it resumes the session.
    Replaced {
        resumes: bool,
    },
    /// The node is shutting down.
    Shutdown(Failure),
    /// The connection must close.
    Close(Failure),
}
