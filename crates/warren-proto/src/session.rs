//! The frames between a home node and the leader that hosts a queue. Within a process they are passed as
//! values; between nodes they are encoded.

mod early;
mod envelope;
mod home;
mod leader;
#[cfg(test)]
mod tests;
mod wire;

use bytes::Bytes;
pub use warren_types::connection::Delivery;
use warren_types::history::Actor;
use warren_types::link::Modification;
use warren_types::request::Grant;
pub use warren_types::stream::StreamOffset;
use warren_types::{
    AckMode, Generation, NodeId, Position, PositionRange, QueueId, RequestId, SessionId, SessionPublish,
    SubscriptionId,
};

pub use self::early::{EarlyClaim, Location, Resend, Uncommitted};
pub use self::envelope::{BodyId, Envelope};
use crate::counters::counters;
use crate::generated::session as pb;

/// A frame from a home node to a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HomeFrame {
    /// Starts or resumes a session. Always the first frame of a stream.
    Attach(Attach),
    /// Publishes messages with consecutive sequence numbers, starting at `first_seq`.
    Publish {
        /// The sequence number of the first message.
        first_seq: u64,
        /// The messages.
        messages: Vec<SessionPublish>,
    },
    /// Starts a consumer. The leader responds with [`LeaderFrame::Subscribed`].
    Subscribe(Subscribe),
    /// Cancels a consumer. Its unsettled deliveries stay with the session until they are settled or
    /// returned.
    Unsubscribe {
        /// The consumer.
        subscription: SubscriptionId,
    },
    /// Settles deliveries that the client acknowledged or rejected without requeue. The frame is resent to a
    /// new leader until the settlement is recorded.
    Settle {
        /// The sequence number, shared by the session's settlements and returns.
        seq: u64,
        /// The queue.
        queue: QueueId,
        /// The settled messages.
        ranges: Vec<PositionRange>,
        /// True for reject or nack without requeue.
        rejected: bool,
        /// Whether the rejection counts as a failed delivery.
        failed: bool,
        /// Whether the leader may defer recording the settlement because no client is waiting for it. Older
        /// releases never set this flag.
        deferrable: bool,
    },
    /// Requeues deliveries at their original positions.
    Return {
        /// The sequence number, shared by the session's settlements and returns.
        seq: u64,
        /// The queue.
        queue: QueueId,
        /// The returned messages.
        ranges: Vec<PositionRange>,
        /// Whether the return counts as a failed delivery: the client rejected the messages, or its channel
        /// closed without settling them.
        failed: bool,
        /// Whether the client received the messages. If so, their next delivery is marked `redelivered`.
        delivered: bool,
    },
    /// Requeues or rejects deliveries, with changes to the messages.
    Modify {
        /// The sequence number, shared by the session's settlements and returns.
        seq: u64,
        /// The queue.
        queue: QueueId,
        /// The messages.
        ranges: Vec<PositionRange>,
        /// The outcome and the changes.
        modification: Modification,
    },
    /// Reports that the home node wrote deliveries to the consumer's socket, which frees credit for more.
    Credit {
        /// The consumer.
        subscription: SubscriptionId,
        /// How many deliveries were written.
        messages: u32,
        /// Total size of these deliveries, in bytes.
        bytes: u64,
    },
    /// Changes a consumer's prefetch limit.
    SetPrefetch {
        /// The consumer.
        subscription: SubscriptionId,
        /// The new limit. 0 means no limit, and [`PREFETCH_PAUSED`] pauses deliveries.
        prefetch: u32,
    },
    /// Grants credit to a consumer that uses credit-based flow control.
    Grant {
        /// The consumer.
        subscription: SubscriptionId,
        /// The new grant.
        grant: Grant,
    },
    /// Reports that the home node has processed a [`LeaderFrame::Confirmed`] with rejected publishes, so the
    /// leader no longer needs to track them.
    Learned {
        /// The highest sequence number whose rejection the home node has processed.
        up_to_seq: u64,
    },
    /// A request. The leader responds with [`LeaderFrame::Reply`] once all earlier publishes that
    /// it depends on are applied.
    Request {
        /// The request id.
        request: RequestId,
        /// The request.
        kind: SessionRequest,
    },
    /// Responds to a [`LeaderFrame::Located`] that has moved deliveries, after their settlements and returns.
    Relocated {
        /// The queue.
        queue: QueueId,
    },
}

/// Starts a home node's session with a host, or resumes it with another leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attach {
    /// The home node's session.
    pub session: SessionId,
    /// A counter that increases each time this home node attaches to the host. The leader drops any
    /// attachment with an older epoch.
    pub epoch: u64,
    /// The home node.
    pub node: NodeId,
    /// The home node's incarnation: its start time in Unix milliseconds.
    pub incarnation: u64,
    /// The home node's consumers at this host.
    pub subscriptions: Vec<Subscribe>,
    /// The unsettled deliveries that the home node's clients hold, which must not be delivered again.
    pub held: Vec<Held>,
    /// The publishes that the home node has sent before, in ascending order.
    pub resends: Vec<Resend>,
    /// The deliveries whose messages may not be stored, whether or not clients still hold them.
    pub early: Vec<EarlyClaim>,
    /// The generation of the shard that the claims and settlements refer to. A leader of another one refuses them.
    pub generation: Generation,
    /// The last publish that an earlier generation has confirmed. The shard may have lost it.
    pub recovered_seq: u64,
}

/// Unsettled deliveries of one queue that a home node's clients hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The queue.
    pub queue: QueueId,
    /// The consumer that the messages were delivered to; `None` for `basic.get`.
    pub subscription: Option<SubscriptionId>,
    /// The messages held.
    pub ranges: Vec<PositionRange>,
}

/// The prefetch value that pauses deliveries to a consumer.
pub const PREFETCH_PAUSED: u32 = u32::MAX;

/// A consumer's parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The consumer's id on its home node.
    pub subscription: SubscriptionId,
    /// The queue.
    pub queue: QueueId,
    /// Maximum number of unacknowledged deliveries. 0 means no limit, and [`PREFETCH_PAUSED`] pauses deliveries.
    pub prefetch: u32,
    /// Whether the consumer is exclusive.
    pub exclusive: bool,
    /// The consumer's priority (`x-priority`).
    pub priority: i32,
    /// The consumer's acknowledgement mode, used only in listings. With automatic acknowledgement, the home
    /// node settles each message when it delivers it.
    pub ack_mode: AckMode,
    /// Whether the queue has `x-single-active-consumer`: only one consumer at a time gets messages.
    pub single_active: bool,
    /// Set to the consumer's [`LeaderFrame::Deliver::active_since`] if the home node believes that it is the
    /// single active consumer. If several consumers claim to be active, a new leader picks the latest,
    /// because the others were replaced while their home nodes were unreachable.
    pub active: Option<u64>,
    /// The consumer's [`LeaderFrame::Subscribed::order`], or `None` if no leader has accepted it yet.
    pub order: Option<u64>,
    /// The offset at which the consumer starts, if the queue is a stream.
    pub offset: Option<StreamOffset>,
    /// The stream filter; `None` delivers all messages.
    pub filter: Option<StreamFilter>,
    /// The consumer's credit, if its client grants credit itself.
    pub credit: Option<ConsumerCredit>,
    /// The consumer's user and tag, for the queue's history.
    pub actor: Actor,
}

/// A consumer's credit. Both ends of a session track it, and a new leader starts from the home node's copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerCredit {
    /// The number of deliveries since the consumer started, plus the credit that was drained.
    pub used: u64,
    /// The latest grant. Its `drain` flag is cleared when the drain is complete.
    pub grant: Grant,
}

impl ConsumerCredit {
    /// Returns the number of deliveries that the consumer may still receive.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.grant.limit.saturating_sub(self.used)
    }

    /// Discards the credit up to `limit`. A newer grant with another limit stays in force.
    pub fn drain(&mut self, limit: u64) {
        self.used = self.used.max(limit);
        self.grant.drain &= self.grant.limit != limit;
    }
}

/// A stream filter. It selects the messages whose `x-stream-filter-value` header has one of these
/// values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamFilter {
    /// The values.
    pub values: Vec<Vec<u8>>,
    /// Whether messages without that header are delivered, too.
    pub unfiltered: bool,
    /// AMQP 1.0 property and SQL filters that a message must match too, as an encoded list; empty if there are none.
    /// If there are some and `values` is empty, they alone decide.
    pub expressions: Bytes,
}

/// A request from a home node to a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionRequest {
    /// Fetches one message (`basic.get`).
    Get {
        /// The queue.
        queue: QueueId,
        /// The acknowledgement mode. With automatic acknowledgement, the home node settles the message
        /// once it has passed it to the client.
        ack_mode: AckMode,
        /// The client, for the queue's history.
        user: Actor,
    },
    /// Gets a queue's message and consumer counts.
    Info {
        /// The queue.
        queue: QueueId,
        /// Whether the queue is being declared. That counts as a use, and restarts the `x-expires` timer.
        uses: bool,
        /// Respond only after the queue's dead letters have reached their destinations.
        after_deaths: bool,
    },
    /// Like `Info`, for `queue.declare`. The counts include the publishes that the leader has accepted, so the response
    /// need not wait for their commit.
    Declare {
        /// The queue.
        queue: QueueId,
        /// As in `Info`.
        uses: bool,
        /// Respond only after consumers have received the messages that they can take.
        after_deliveries: bool,
        /// The name of the connection, if it is declaring an auto-delete queue. The leader keeps the queue for its consumer.
        declarer: Option<std::sync::Arc<str>>,
    },
    /// Removes all ready messages from a queue (`queue.purge`).
    Purge {
        /// The queue.
        queue: QueueId,
        /// The client, for the queue's history.
        user: Actor,
    },
    /// Checks whether the queue may be deleted. After a positive response with `if_unused`, the queue refuses
    /// consumers for a few seconds.
    CheckDelete {
        /// The queue.
        queue: QueueId,
        /// Delete the queue only when it has no consumers.
        if_unused: bool,
        /// Delete the queue only when it has no messages.
        if_empty: bool,
    },
    /// Gets the counts of all queues on this host that have messages or consumers, or that the
    /// leader has used.
    List,
    /// Reads messages from an exchange's history without removing them.
    Browse {
        /// The queue that stores the exchange's history.
        queue: QueueId,
        /// Return only messages after this position.
        after: Position,
        /// Maximum number of messages to return.
        max_messages: u32,
    },
}

/// A frame from a leader to a home node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderFrame {
    /// The leader has accepted the attachment.
    Attached {
        /// The attachment's epoch.
        epoch: u64,
        /// The highest publish sequence number that has been applied, or 0 for a new session. Publishes up to
        /// it are confirmed and must not be resent.
        last_seq: u64,
        /// The log index at which the leader started. Unlike the term, it also changes when a node reopens a shard.
        opened_at: u64,
    },
    /// Confirms that every publish up to and including `up_to_seq` is replicated, except those in `rejected`.
    Confirmed {
        /// The highest confirmed sequence number.
        up_to_seq: u64,
        /// The sequence numbers of publishes that a queue's policy rejected and that must be nacked, in
        /// ascending order.
        rejected: Vec<u64>,
    },
    /// Reports publishes that were not stored because all of their destination queues have been deleted.
    Gone {
        /// The sequence numbers of the publishes, in ascending order.
        seqs: Vec<u64>,
    },
    /// Confirms that settlements and returns up to and including `up_to_seq` are recorded and need not be
    /// resent.
    Settled {
        /// The highest recorded sequence number.
        up_to_seq: u64,
    },
    /// Throttles a queue's publishers. The home node pauses after each read from a connection that publishes
    /// to the queue.
    Pace {
        /// The queue.
        queue: QueueId,
        /// The pause in milliseconds; 0 ends the throttling.
        pause_ms: u32,
    },
    /// Messages for a consumer.
    Deliver {
        /// The consumer.
        subscription: SubscriptionId,
        /// The queue.
        queue: QueueId,
        /// The messages, in order.
        deliveries: Vec<Delivery>,
        /// For a single active consumer, a number that increases with each newly activated consumer;
        /// otherwise 0.
        active_since: u64,
        /// Whether the next `Deliver` frame has messages of the same queue for another consumer on this node.
        /// A connection with both consumers then writes the messages in queue order. Older releases never set
        /// it.
        more: bool,
        /// Identifies the last deliveries, if they are not committed yet.
        uncommitted: Option<Uncommitted>,
    },
    /// Resolves some of the session's [`Attach::early`] claims.
    Located {
        /// The queue.
        queue: QueueId,
        /// The claims.
        deliveries: Vec<Location>,
    },
    /// A consumer's drain is complete, and its credit is used up.
    Drained {
        /// The consumer.
        subscription: SubscriptionId,
        /// The limit of the grant that was drained.
        limit: u64,
    },
    /// A consumer that uses credit is, or is not, its queue's single active consumer.
    Activity {
        /// The consumer.
        subscription: SubscriptionId,
        /// Whether it is active.
        is_active: bool,
    },
    /// The response to a subscription.
    Subscribed {
        /// The consumer.
        subscription: SubscriptionId,
        /// Whether the consumer was accepted.
        outcome: SubscribeOutcome,
        /// The next offset that a stream consumer receives, if it is known.
        next_offset: Option<u64>,
        /// The consumer's place in its queue's order of subscription.
        order: u64,
        /// As in [`Self::Deliver`]. The frame is repeated when the consumer becomes the single active one.
        active_since: u64,
    },
    /// The consumer was cancelled because its queue was deleted (`basic.cancel`).
    Cancelled {
        /// The consumer.
        subscription: SubscriptionId,
    },
    /// The response to a request.
    Reply {
        /// The request id.
        request: RequestId,
        /// The response.
        response: SessionResponse,
    },
    /// This node is not the leader. The home node must find the current leader and attach to it.
    NotLeader,
}

/// The result of a [`Subscribe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeOutcome {
    /// The consumer is accepted.
    Subscribed,
    /// The queue has an exclusive consumer, or this consumer is exclusive and the queue has other consumers
    /// (reply code 403).
    ExclusiveUse,
    /// The queue does not exist (reply code 404).
    NoQueue,
}

/// The response to a [`SessionRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionResponse {
    /// Response to `Get`.
    Got {
        /// The message; `None` if the queue is empty.
        delivery: Option<Delivery>,
        /// Number of ready messages that remain.
        remaining: u64,
    },
    /// Response to `Info`.
    Info(Box<Counts>),
    /// Response to `Purge`: the number of messages removed.
    Purged(u64),
    /// Response to `CheckDelete`.
    CheckDelete(DeleteOutcome),
    /// Response to `List`.
    List(Vec<Counts>),
    /// Response to `Browse`: as many messages as fit, or none at the end of the history.
    Browsed {
        /// The messages, in order.
        deliveries: Vec<Delivery>,
        /// The newest message in the queue at the time of the request.
        last: Position,
    },
    /// The queue does not exist.
    NoQueue,
}

/// Whether a queue may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    /// The queue may be deleted.
    Allowed {
        /// Ready messages.
        messages: u64,
    },
    /// The queue has consumers.
    InUse,
    /// The queue has messages.
    NotEmpty,
}

/// A queue's message and consumer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Counts {
    /// The queue.
    pub queue: QueueId,
    /// Messages ready for delivery.
    pub ready: u64,
    /// Messages delivered and not yet settled.
    pub unacked: u64,
    /// Number of consumers.
    pub consumers: u32,
    /// Total body size of the ready messages whose size the leader knows, in bytes.
    pub ready_bytes: u64,
    /// Total body size of the unacknowledged messages whose size the leader knows, in bytes.
    pub unacked_bytes: u64,
    /// Delayed messages, which are neither ready nor unacknowledged.
    pub delayed: u64,
    /// The session and subscription id of the single active consumer, if there is one.
    pub active: Option<(SessionId, SubscriptionId)>,
    /// Counters since this leader was elected, plus `inherited`.
    pub total: QueueCounters,
    /// The part of `total` that earlier leaders counted before the shard moved towards its traffic.
    pub inherited: QueueCounters,
    /// The current rates of the counters, per `recent_ms` milliseconds.
    pub recent: QueueCounters,
    /// The period that `recent` covers, in milliseconds.
    pub recent_ms: u64,
    /// Statistics that appear only in listings.
    pub detail: Detail,
}

/// Statistics of a queue that appear only in listings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Detail {
    /// Ready messages in the leader's memory.
    pub loaded: u64,
    /// Approximate body size of the messages in the leader's memory, in bytes.
    pub loaded_bytes: u64,
    /// Consumer capacity: the fraction of the last few seconds in which consumers could have accepted another
    /// message, in thousandths.
    pub capacity: u32,
    /// The `timestamp` of the next message or of the oldest unacknowledged one, whichever is earlier.
    pub head_timestamp: Option<u64>,
    /// When a message last entered or left the queue, in Unix milliseconds; 0 if never under this leader.
    pub active_at: u64,
    /// Whether an operator has paused the queue.
    pub is_paused: bool,
    /// When the oldest ready message entered the queue, in Unix milliseconds; 0 if no message is ready.
    pub oldest_ready_at: u64,
    /// The number of message groups.
    pub groups: u64,
    /// The number of messages that have yet to be assigned to groups.
    pub ungrouped: u64,
    /// The number of dead letters that their destination queues have not stored yet.
    pub dead_letters: u64,
    /// The delayed messages that wait for a retry. The others are scheduled.
    pub retrying: u64,
    /// The number of groups that a failure has stopped.
    pub held_groups: u64,
    /// The ready messages of those groups.
    pub held: u64,
    /// Whether a client has recently sent `basic.get`.
    pub is_polled: bool,
    /// Whether the ready messages have a TTL, after which they go to a dead-letter exchange.
    pub dead_letters_on_expiry: bool,
    /// An upper bound on the age of the oldest unacknowledged delivery, in milliseconds.
    pub oldest_delivery_ms: u64,
    /// The longest time that consumers have recently taken to settle a delivery, in milliseconds.
    pub slowest_ack_ms: u64,
    /// The number of a message that is in a redelivery loop.
    pub looping_number: u64,
    /// How often that message has been redelivered; 0 if there is no such message.
    pub looping_redeliveries: u32,
    /// The number of priorities by which the ready messages are ordered.
    pub priorities: u64,
    /// The parked messages. They outlast their queue, so a listing may have a row for a deleted one.
    pub parked: warren_types::parking::Parked,
    /// The number of parked messages that this leader has evicted.
    pub evicted: u64,
    /// The rate of change of the number of ready messages, per [`Counts::recent_ms`].
    pub ready_growth: i64,
    /// The same for the unacknowledged messages.
    pub unacked_growth: i64,
    /// The same for the messages that wait for a retry.
    pub retrying_growth: i64,
    /// How long the recent deliveries have waited.
    pub waits: DeliveryWaits,
}

/// How long a queue's messages have recently waited for their first delivery. All fields are 0 without such deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct DeliveryWaits {
    /// The number of deliveries that the percentiles describe.
    pub deliveries: u64,
    /// The median, in milliseconds.
    pub p50_ms: u64,
    /// The 90th percentile.
    pub p90_ms: u64,
    /// The 95th percentile.
    pub p95_ms: u64,
    /// The 99th percentile.
    pub p99_ms: u64,
    /// The longest wait.
    pub max_ms: u64,
    /// The number of deliveries since `deliveries` was last 0.
    pub total_deliveries: u64,
    /// The sum of their waits.
    pub total_ms: u64,
}

counters! {
    /// Counters of a queue's messages and deliveries.
    QueueCounters in pb {
        /// Messages published to the queue.
        publish,
        /// Deliveries with manual acknowledgement.
        deliver,
        /// Deliveries with automatic acknowledgement.
        deliver_no_ack,
        /// Messages fetched by `basic.get` with manual acknowledgement.
        get,
        /// Messages fetched by `basic.get` with automatic acknowledgement.
        get_no_ack,
        /// `basic.get` calls on an empty queue.
        get_empty,
        /// Deliveries and gets with the `redelivered` flag.
        redeliver,
        /// Acknowledgements by clients.
        ack,
        /// Messages that deduplication has dropped.
        duplicate,
    }
}
