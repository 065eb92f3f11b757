//! The interface between a protocol's state machine and the broker: [`Command`]s go in, [`Event`]s come out.
//!
//! Both deal in channels, queues, consumers and deliveries, never in a protocol's frames. A protocol without
//! channels uses [`SINGLE_CHANNEL`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::holdings::Holding;
use crate::link::{LinkCommand, LinkEvent};
use crate::request::{Grant, Publish, Reply, Request, ReturnReason, Settlement};
use crate::{
    AckMode, AmqpError, ChannelNumber, DeliveryCounts, DeliveryRef, FieldTable, Message, Position,
    PublishToken, QueueHost, QueueId, SubscriptionId,
};

/// The channel number used by protocols that have no channels.
pub const SINGLE_CHANNEL: ChannelNumber = ChannelNumber(1);
/// Maximum size of a connection's unwritten output. At this limit, the connection receives no more deliveries
/// or confirms.
pub const UNWRITTEN_MAX_BYTES: usize = 256 * 1024;

/// An action that a protocol state machine requests from the connection driver.
#[derive(Debug)]
pub enum Step<C = Command> {
    /// Pass a command to the broker.
    Command(C),
    /// A delivery was encoded. The driver reports it to the broker once the socket has accepted it.
    Sent {
        /// The delivery.
        delivery: DeliveryRef,
        /// The size of the delivered message in bytes.
        bytes: usize,
        /// The offset in the output buffer at which the encoded delivery ends.
        end: usize,
    },
    /// Pass this command to the broker, then flush and close the socket. The state machine keeps running.
    CloseSocket(C),
    /// Close the broker session and the socket.
    Finish,
}

/// A command from a connection to the broker.
///
/// Commands marked *ordered* run one after another, in the order of submission. The others take effect
/// immediately.
#[derive(Debug)]
pub enum Command {
    /// Log in, with the virtual host if the client names it together with its password. The response is
    /// [`Event::Authenticated`]. Ordered.
    Authenticate(Credentials, Option<String>),
    /// Open a virtual host. The response is [`Event::VhostOpened`]. Ordered.
    OpenVhost(String),
    /// Publish a message. Publishes are routed in batches. Ordered.
    Publish(Publish),
    /// Authorize and route a transactional publish. The message is not sent until the commit. Ordered.
    CheckPublish(Publish),
    /// Discard the routing results of a channel's open transaction. Ordered.
    Rollback(ChannelNumber),
    /// Execute a request on a channel. The response is [`Event::Response`]. Ordered.
    Request {
        /// The channel, which has at most one request in flight.
        channel: ChannelNumber,
        /// The channel's generation, which distinguishes channels that reuse the same number.
        opening: u32,
        /// An identifier that is echoed in the response.
        tag: u64,
        /// The request.
        request: Request,
    },
    /// Wait until all earlier publishes are routed. The response is [`Event::Response`] with this tag.
    /// Ordered.
    Barrier(u64),
    /// Wait until all earlier publishes are stored or rejected, including those without confirms. The
    /// response is [`Event::Drained`]. Ordered.
    AwaitStored,
    /// Report the confirms that have arrived, even if the output buffer is full. The response is
    /// [`Event::Drained`].
    TakeConfirms,
    /// Route the current batch of publishes now.
    Flush,
    /// Block the connection if a resource alarm applies. Sent when the client has sent part of a message.
    CheckAlarms,
    /// Settle deliveries. If an earlier publish of the channel fails, they are requeued instead.
    Settle {
        /// The channel of the deliveries.
        channel: ChannelNumber,
        /// Whether the messages are acknowledged, rejected or requeued.
        outcome: Settlement,
        /// The deliveries.
        deliveries: Vec<DeliveryRef>,
    },
    /// Settle deliveries of [`SINGLE_CHANNEL`] without waiting for earlier publishes that an alarm blocks.
    SettleDespiteAlarm(Settlement, Vec<DeliveryRef>),
    /// Return deliveries to their queues.
    Return(Vec<DeliveryRef>, ReturnReason),
    /// Return the credit for these deliveries, and settle those that use automatic acknowledgement.
    Credit(Vec<SentDelivery>),
    /// Limit the unacknowledged deliveries of each consumer; 0 is unlimited. This resumes a paused consumer.
    SetPrefetch(Vec<(SubscriptionId, u16)>),
    /// Set the credit of a consumer that uses credit. The response to a drain is [`Event::CreditDrained`].
    Grant(SubscriptionId, Grant),
    /// A command of a protocol with links.
    Link(LinkCommand),
    /// Stop delivering to a consumer.
    Pause(SubscriptionId),
    /// Cancel a consumer. Its deliveries can still be settled.
    Unsubscribe(SubscriptionId),
    /// Cancel all consumers.
    UnsubscribeAll,
    /// Clean up the consumers and deliveries of a closed channel.
    CloseChannel(Box<ClosedChannel>),
    /// Delete the connection's exclusive queues. The response is [`Event::QueuesReleased`].
    ReleaseQueues,
    /// Abandon the requests of a closing connection, and undo those that succeed anyway.
    Abort,
    /// Report the number of open channels. The broker responds with [`Event::ChannelQuota`] if the quota has
    /// changed.
    CountChannels(usize),
    /// Report that the state machine has started or stopped applying backpressure.
    Backpressure(Backpressure),
    /// Update the connection's entry in listings.
    SetDetails(Box<ConnectionDetails>),
    /// The response to [`Event::DescribeChannels`].
    Channels(Vec<ChannelInfo>),
    /// Write a log line about this connection.
    Log(Severity, Cow<'static, str>),
}

/// An event that the broker sends to a connection.
#[derive(Debug)]
pub enum Event {
    /// The result of a login.
    Authenticated {
        /// The user name, if known.
        user: String,
        /// Whether the login was accepted.
        result: Result<(), LoginRefusal>,
    },
    /// The result of opening a virtual host.
    VhostOpened(Result<(), AmqpError>),
    /// The result of a request.
    Response {
        /// The channel of the request.
        channel: ChannelNumber,
        /// The tag of the request.
        tag: u64,
        /// The result.
        reply: Result<Reply, AmqpError>,
    },
    /// Every queue that these publishes were routed to has stored them.
    Confirmed(Vec<PublishToken>),
    /// A queue has rejected these publishes, or their outcome is unknown. The client may retry them.
    Rejected(Vec<PublishToken>),
    /// The message was routed to no queue. No other event follows for this publish.
    Unroutable(Publish),
    /// A mandatory message was routed to no queue. If the publish has a number, it is confirmed later.
    Returned(Publish),
    /// A publish is invalid or not authorized. Later publishes of the same channel are discarded, unless they
    /// are [independent](Publish::independent).
    PublishFailed(PublishToken, AmqpError),
    /// Messages for a consumer. The response that started the consumer always comes first.
    Deliveries(Deliveries),
    /// A drain is complete: the consumer has no credit left. The deliveries that used the credit came first.
    CreditDrained {
        /// The consumer.
        subscription: SubscriptionId,
        /// The limit of the grant that was drained.
        limit: u64,
    },
    /// An event that only a protocol with links receives.
    Link(LinkEvent),
    /// A consumer that the client is cancelling has received its last delivery. The response to the cancel
    /// request follows.
    ConsumerEnded(ChannelNumber, SubscriptionId),
    /// The broker has cancelled a consumer, because its queue was deleted or its user has lost access.
    ConsumerCancelled(ChannelNumber, SubscriptionId),
    /// A consumer was cancelled for exceeding its acknowledgement timeout, and its overdue deliveries were
    /// requeued. Sent only for protocols whose deliveries the broker tracks.
    ConsumerTimedOut(SubscriptionId),
    /// Check the unacknowledged deliveries against these timeouts. Sent only for protocols that track their
    /// own deliveries.
    CheckTimeouts(ConsumerTimeouts),
    /// Check that the user may still use the subscriptions. Sent only for MQTT and the stream protocol, whose
    /// subscriptions are more than consumers.
    CheckAccess,
    /// A resource alarm blocks the connection's publishes. Contains the reason.
    Blocked(Arc<str>),
    /// The connection may publish again.
    Unblocked,
    /// The user's channel quota; `None` is unlimited.
    ChannelQuota(Option<ChannelQuota>),
    /// An operator is listing the channels. The connection responds with [`Command::Channels`].
    DescribeChannels,
    /// The connection's exclusive queues are deleted, or the deletion continues in the background.
    QueuesReleased,
    /// All available confirms have been reported.
    Drained,
    /// A newer connection has claimed this connection's identifier.
    Replaced {
        /// Whether the newer connection resumes the session.
        resumes: bool,
    },
    /// The connection must close.
    Close {
        /// The reason, for the client.
        error: AmqpError,
        /// How long the connection may take to send its outstanding confirms; `None` closes it at once.
        grace: Option<Duration>,
        /// Whether the node is shutting down.
        is_shutdown: bool,
    },
    /// Drop the connection without sending a reason, because the client has stopped reading.
    Disconnect,
}

/// The credentials that a client logs in with.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A user name and a password.
    Password {
        /// The name of the SASL mechanism, for listings and the audit log.
        mechanism: &'static str,
        /// The user name.
        user: String,
        /// The password.
        password: Vec<u8>,
    },
    /// The client's TLS certificate, which names the user.
    Certificate,
    /// No credentials. The client logs in as the configured anonymous user.
    Anonymous,
}

impl Credentials {
    /// The name of the SASL mechanism.
    #[must_use]
    pub fn mechanism(&self) -> &'static str {
        match self {
            Self::Password { mechanism, .. } => mechanism,
            Self::Certificate => "EXTERNAL",
            Self::Anonymous => "ANONYMOUS",
        }
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct(self.mechanism()).finish_non_exhaustive()
    }
}

/// The reason for a refused login that may be disclosed to the client. The audit log has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRefusal {
    /// The credentials are invalid.
    BadCredentials,
    /// The user may only connect from a loopback address.
    LoopbackOnly,
}

/// One message being delivered to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The message's position in the queue.
    pub position: Position,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// How often the message was returned after a failed delivery.
    pub delivery_count: u32,
    /// How often the message was returned for any reason, as far as the leader knows; 0 for queues that do
    /// not report it.
    pub acquired_count: u32,
    /// The message.
    pub message: Message,
}

/// Messages from one queue for one consumer.
#[derive(Debug)]
pub struct Deliveries {
    /// The consumer and its queue.
    pub origin: DeliveryOrigin,
    /// The messages, in queue order.
    pub messages: Vec<Delivery>,
}

/// The consumer and the queue of a batch of deliveries.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryOrigin {
    /// The consumer's channel.
    pub channel: ChannelNumber,
    /// The consumer.
    pub subscription: SubscriptionId,
    /// The host of the queue.
    pub host: QueueHost,
    /// The queue.
    pub queue: QueueId,
    /// Whether clients see `x-acquired-count` and `x-delivery-count`.
    pub reports_counts: bool,
    /// Whether the queue is a stream, whose consumers do not compete for messages.
    pub is_stream: bool,
}

impl DeliveryOrigin {
    /// Returns the reference needed to settle a delivery.
    #[must_use]
    pub fn source(&self, delivery: &Delivery) -> DeliveryRef {
        let Self { host, queue, subscription, .. } = *self;
        DeliveryRef { host, queue, position: delivery.position, subscription: Some(subscription) }
    }

    /// The delivery counts that the client sees.
    #[must_use]
    pub fn counts(&self, delivery: &Delivery) -> DeliveryCounts {
        match self.reports_counts {
            true => DeliveryCounts { acquired: delivery.acquired_count, failed: delivery.delivery_count },
            false => DeliveryCounts::default(),
        }
    }
}

/// A delivery that no longer counts against its consumer's credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentDelivery {
    /// The delivery.
    pub source: DeliveryRef,
    /// The consumer's acknowledgement mode. With [`AckMode::Automatic`], the delivery is settled when its
    /// credit is returned.
    pub ack_mode: AckMode,
    /// The size of the message.
    pub bytes: usize,
}

/// The deliveries and consumers of a closed channel, which the broker must clean up.
#[derive(Debug)]
pub struct ClosedChannel {
    /// The channel.
    pub channel: ChannelNumber,
    /// The channel's generation, which distinguishes channels that reuse the same number.
    pub opening: u32,
    /// Deliveries that the client received and did not settle.
    pub unsettled: Vec<DeliveryRef>,
    /// Deliveries that never reached the client.
    pub unsent: Vec<DeliveryRef>,
    /// The channel's consumers.
    pub subscriptions: Vec<SubscriptionId>,
}

/// The current consumer timeouts of a connection, in milliseconds; 0 is unlimited.
#[derive(Clone, Debug, Default)]
pub struct ConsumerTimeouts {
    /// The timeouts of consumers that have set `x-consumer-timeout`.
    pub by_consumer: BTreeMap<SubscriptionId, u64>,
    /// The timeouts of queues that have one.
    pub by_queue: BTreeMap<QueueId, u64>,
}

impl ConsumerTimeouts {
    /// Returns the applicable timeout if a delivery that has been unacknowledged for `age_ms` exceeds it.
    #[must_use]
    pub fn exceeded(&self, delivery: &DeliveryRef, age_ms: u64) -> Option<u64> {
        let own = delivery.subscription.and_then(|subscription| self.by_consumer.get(&subscription));
        own.or_else(|| self.by_queue.get(&delivery.queue)).copied().filter(|ms| *ms > 0 && age_ms > *ms)
    }
}

/// The backpressure state of a protocol state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backpressure {
    /// Whether the broker must hold back further responses, because the client is not reading them.
    pub holds_responses: bool,
    /// Whether the state machine has stopped reading input until the broker responds. If so, a stall is not
    /// attributed to the client.
    pub awaits_responses: bool,
}

/// A user's channel limit across all connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelQuota {
    /// The maximum number of channels.
    pub limit: u64,
    /// The number of channels on the user's other connections.
    pub elsewhere: u64,
}

/// The negotiated settings of a connection, for listings.
#[derive(Clone, Debug, Default)]
pub struct ConnectionDetails {
    /// The names of the protocol in listings and in metrics; `None` for AMQP 0-9-1.
    pub protocol: Option<(String, &'static str)>,
    /// The heartbeat interval in seconds; 0 disables heartbeats.
    pub heartbeat_s: u16,
    /// The maximum frame size in bytes.
    pub frame_max: u32,
    /// The maximum number of channels.
    pub channel_max: u16,
    /// The properties that the client sent.
    pub client_properties: FieldTable,
}

/// The state of a channel, for listings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChannelInfo {
    /// The channel number.
    pub number: u16,
    /// The number of unacknowledged deliveries.
    pub unacknowledged: usize,
    /// Those deliveries by consumer, without the ones that the consumer timeout has requeued.
    pub holdings: Vec<Holding>,
    /// The number of unconfirmed publishes; `None` unless the channel is in confirm mode.
    pub unconfirmed: Option<u64>,
    /// Whether the channel is transactional.
    pub transactional: bool,
    /// The prefetch of new consumers; 0 is unlimited.
    pub prefetch: u16,
    /// The prefetch that all consumers share; 0 is unlimited.
    pub channel_prefetch: u16,
    /// The number of publishes in the open transaction.
    pub uncommitted_publishes: u64,
    /// The number of deliveries that the open transaction settles.
    pub uncommitted_acks: u64,
    /// The state of an AMQP 1.0 session and its links, under the field names of the HTTP API.
    pub session: Option<FieldTable>,
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the usual log levels")]
pub enum Severity {
    Debug,
    Info,
    /// An error that the client has received. The line identifies the client, and is rate-limited.
    ClientError,
    Warning,
}

impl Publish {
    /// Creates a publish on [`SINGLE_CHANNEL`] whose failure does not affect later publishes. If `number` is
    /// 0, the publish is not confirmed, and only a failure is reported.
    #[must_use]
    pub fn independent(number: u64, message: Message) -> Self {
        Self {
            channel: SINGLE_CHANNEL,
            opening: 0,
            number,
            mandatory: number != 0,
            is_transactional: false,
            message,
        }
    }
}

impl Command {
    /// Creates a request command on [`SINGLE_CHANNEL`].
    #[must_use]
    pub fn request(tag: u64, request: Request) -> Self {
        Self::Request { channel: SINGLE_CHANNEL, opening: 0, tag, request }
    }

    /// Creates a settle command on [`SINGLE_CHANNEL`].
    #[must_use]
    pub fn settle(outcome: Settlement, deliveries: Vec<DeliveryRef>) -> Self {
        Self::Settle { channel: SINGLE_CHANNEL, outcome, deliveries }
    }
}
