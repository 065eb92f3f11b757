//! The frames between a home node and the leader that hosts a queue. Within a process they are passed as
//! values; between nodes they are encoded.

mod home;
mod leader;
#[cfg(test)]
mod tests;
mod wire;

use warren_types::{
    AckMode, Message, NodeId, Position, PositionRange, QueueId, RequestId, SessionId, SessionPublish,
    SubscriptionId, UnixMillis,
};

use crate::counters::counters;
use crate::generated::session::Tally as WireTally;

/// A frame from a home node to a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HomeFrame {
    /// Always the first frame of a stream.
    Attach(Attach),
    /// Messages with consecutive sequences from `first_seq`.
    Publish {
        /// The first message's sequence.
        first_seq: u64,
        /// The messages.
        messages: Vec<SessionPublish>,
    },
    /// A consumer starts. Answered by [`LeaderFrame::Subscribed`].
    Subscribe(Subscribe),
    /// A consumer ends: nothing more is delivered to it. Its unsettled deliveries stay with the session until
    /// they are settled or returned.
    Unsubscribe {
        /// The consumer.
        subscription: SubscriptionId,
    },
    /// Deliveries that the client acknowledged, or rejected without requeue. Resent to a new leader until
    /// they are recorded.
    Settle {
        /// Counts the session's settles and returns.
        seq: u64,
        /// The queue.
        queue: QueueId,
        /// The settled messages.
        ranges: Vec<PositionRange>,
        /// True for reject or nack without requeue.
        rejected: bool,
        /// Whether no client is waiting for this to be recorded. Older releases never set it.
        patient: bool,
    },
    /// Deliveries return to their original place in the queue.
    Return {
        /// Counts the session's settles and returns.
        seq: u64,
        /// The queue.
        queue: QueueId,
        /// The returned messages.
        ranges: Vec<PositionRange>,
        /// Whether the return counts as a failed delivery: the client rejected the messages, or its channel
        /// closed without settling them.
        failed: bool,
        /// Whether the client received the messages: they are marked `redelivered` the next time.
        delivered: bool,
    },
    /// The home node wrote deliveries to the consumer's socket, which frees credit for more.
    Credit {
        /// The consumer.
        subscription: SubscriptionId,
        /// How many deliveries were written.
        messages: u32,
        /// Bytes of the deliveries written.
        bytes: u64,
    },
    /// A consumer's prefetch changes.
    SetPrefetch {
        /// The consumer.
        subscription: SubscriptionId,
        /// The new limit; 0 is no limit, [`STOPPED`] stops the consumer's deliveries.
        prefetch: u32,
    },
    /// The home node has processed a [`LeaderFrame::Confirmed`] with refused publishes, so the leader may
    /// forget these refusals.
    Learned {
        /// The last sequence whose refusal the home node knows.
        up_to_seq: u64,
    },
    /// A request. [`LeaderFrame::Reply`] answers it after everything published before it has been applied.
    Request {
        /// The question's number.
        request: RequestId,
        /// The question.
        ask: Ask,
    },
}

/// Starts a home node's session with a host, or resumes it with another leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attach {
    /// The home node's session.
    pub session: SessionId,
    /// Counts this home node's attachments to the host; the leader drops an older one that still exists.
    pub epoch: u64,
    /// The home node.
    pub node: NodeId,
    /// The home node's incarnation: its start time in Unix milliseconds.
    pub incarnation: u64,
    /// The home node's consumers at this host.
    pub subscriptions: Vec<Subscribe>,
    /// The deliveries that the home node's clients hold: they must not be delivered again.
    pub held: Vec<Held>,
}

/// Deliveries of one queue that are held at a home node.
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
pub const STOPPED: u32 = u32::MAX;

/// A consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe {
    /// The consumer's number at its home node.
    pub subscription: SubscriptionId,
    /// The queue.
    pub queue: QueueId,
    /// Maximum number of unacknowledged deliveries. 0 means no limit, and [`STOPPED`] pauses deliveries.
    pub prefetch: u32,
    /// Refuse other consumers.
    pub exclusive: bool,
    /// `x-priority`.
    pub priority: i32,
    /// For listings only: with automatic acknowledgement the home node settles as it delivers.
    pub ack_mode: AckMode,
    /// Whether the queue has `x-single-active-consumer`: only one consumer at a time gets messages.
    pub single_active: bool,
    /// For a new leader: set when this consumer is the single active one as far as its home node knows, and
    /// to its [`LeaderFrame::Deliver::active_since`]. When several consumers claim to be active, the latest
    /// is: the others were replaced while their home nodes were unreachable.
    pub active: Option<u64>,
    /// Where the consumer begins to read, if the queue is a stream.
    pub offset: Option<StreamOffset>,
    /// Which messages of a stream the consumer gets; `None` is all.
    pub filter: Option<StreamFilter>,
}

/// Which messages of a stream a consumer gets: those with one of these values in the header
/// `x-stream-filter-value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamFilter {
    /// The values.
    pub values: Vec<Vec<u8>>,
    /// Whether messages without that header are delivered, too.
    pub unfiltered: bool,
}

/// Where a consumer of a stream begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamOffset {
    /// At the first message of the stream.
    First,
    /// At the last message.
    Last,
    /// At the next message that is published.
    Next,
    /// At the message with this offset, counted from 0; at the next one if it does not exist yet.
    Offset(u64),
    /// At the first message that is not older than this time.
    Since(UnixMillis),
}

/// A question to a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// `basic.get`.
    Get {
        /// The queue.
        queue: QueueId,
        /// Whether the client acknowledges; with automatic acknowledgement the home node settles the message
        /// at once.
        ack_mode: AckMode,
    },
    /// The counts of a queue.
    Info {
        /// The queue.
        queue: QueueId,
        /// Whether the queue is being declared. That counts as a use, and restarts the `x-expires` timer.
        uses: bool,
        /// Answer only once the queue's dead letters have reached their destinations.
        after_deaths: bool,
    },
    /// `queue.purge`.
    Purge {
        /// The queue.
        queue: QueueId,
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
    /// The counts of all queues of this host that have messages or consumers, or are known to the leader.
    List,
    /// Reads messages from an exchange's history without removing them.
    Browse {
        /// The queue that keeps the history.
        queue: QueueId,
        /// Return only messages after this position.
        after: Position,
        /// Most messages to return.
        max_messages: u32,
    },
}

/// A frame from a leader to a home node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderFrame {
    /// The attachment stands.
    Attached {
        /// The attachment's epoch.
        epoch: u64,
        /// Every publish at or below this sequence has been applied: it is confirmed and must not be sent
        /// again. 0 for a new session.
        last_seq: u64,
    },
    /// Every publish at or below `up_to_seq` is replicated, except those in `rejected`.
    Confirmed {
        /// The mark.
        up_to_seq: u64,
        /// Publishes that a queue's policy refused, to be nacked; ascending.
        rejected: Vec<u64>,
    },
    /// These publishes went to queues that have been deleted, and to no other: once confirmed, they are
    /// stored nowhere.
    Gone {
        /// The publishes' sequences, ascending.
        seqs: Vec<u64>,
    },
    /// Settlements and returns at or below `up_to_seq` are recorded and need not be repeated.
    Settled {
        /// The mark.
        up_to_seq: u64,
    },
    /// Home nodes pause after each read from a connection that publishes to the queue, to slow its publishers
    /// down.
    Pace {
        /// The queue.
        queue: QueueId,
        /// Milliseconds; 0 ends the wait.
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
    },
    /// A consumer's fate.
    Subscribed {
        /// The consumer.
        subscription: SubscriptionId,
        /// Whether the consumer was accepted.
        outcome: SubscribeOutcome,
        /// The next offset that the consumer of a stream gets, where it is known.
        next_offset: Option<u64>,
    },
    /// The queue was deleted, and the consumer with it (`basic.cancel`).
    Cancelled {
        /// The consumer.
        subscription: SubscriptionId,
    },
    /// An answer.
    Reply {
        /// The question.
        request: RequestId,
        /// The answer.
        answer: Answer,
    },
    /// This node does not lead the host: the home node must find the leader and attach there.
    NotLeader,
}

/// One message being delivered to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The message's place in the queue.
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

/// The answer to a [`Subscribe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeOutcome {
    /// The consumer is accepted.
    Subscribed,
    /// 403: another consumer is exclusive, or this one would be.
    ExclusiveUse,
    /// 404: the queue is gone.
    NoQueue,
}

/// An answer to an [`Ask`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To `Get`: the message, if there was one, and how many are left.
    Got {
        /// The message.
        delivery: Option<Delivery>,
        /// Ready messages left.
        remaining: u64,
    },
    /// To `Info`.
    Info(Box<Counts>),
    /// To `Purge`: the number of messages removed.
    Purged(u64),
    /// To `CheckDelete`.
    CheckDelete(DeleteOutcome),
    /// To `List`.
    List(Vec<Counts>),
    /// To `Browse`: as many messages as fit; empty at the end.
    Browsed {
        /// The messages, in order.
        deliveries: Vec<Delivery>,
        /// The newest message in the queue at the time of the request.
        last: Position,
    },
    /// The queue is gone.
    NoQueue,
}

/// Whether a queue may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    /// The queue may be deleted.
    May {
        /// Ready messages.
        messages: u64,
    },
    /// The queue has consumers.
    InUse,
    /// The queue has messages.
    NotEmpty,
}

/// A queue's counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Counts {
    /// The queue.
    pub queue: QueueId,
    /// Messages ready for delivery.
    pub ready: u64,
    /// Delivered and not settled.
    pub unacked: u64,
    /// Consumers.
    pub consumers: u32,
    /// Body bytes of the ready messages, as far as the leader knows them.
    pub ready_bytes: u64,
    /// Body bytes of the messages delivered and not settled, as far as the leader knows them.
    pub unacked_bytes: u64,
    /// Delayed messages, which are neither ready nor unacknowledged.
    pub delayed: u64,
    /// The single active consumer, if there is one: the session of its home node, and its number there.
    pub active: Option<(SessionId, SubscriptionId)>,
    /// Counters since this leader was elected.
    pub total: Tally,
    /// The increase of these counters in the last `recent_ms`.
    pub recent: Tally,
    /// Milliseconds that `recent` covers.
    pub recent_ms: u64,
    /// Statistics that appear only in listings.
    pub detail: Detail,
}

/// Statistics of a queue that appear only in listings; 0 from a leader of an older release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Detail {
    /// Ready messages in the leader's memory.
    pub loaded: u64,
    /// Body bytes of these messages, roughly.
    pub loaded_bytes: u64,
    /// Consumer capacity: the fraction of the last few seconds in which consumers could have accepted another
    /// message, in thousandths.
    pub capacity: u32,
    /// The `timestamp` of the next message, if it has one and is in memory.
    pub head_timestamp: Option<u64>,
    /// When a message last entered or left the queue, in Unix milliseconds; 0 if never under this leader.
    pub active_at: u64,
}

counters! {
    /// Counters of a queue's messages and deliveries.
    Tally as WireTally {
        /// Messages that came.
        publish,
        /// Deliveries to consumers that acknowledge.
        deliver,
        /// Deliveries to consumers that do not acknowledge.
        deliver_no_ack,
        /// Messages taken by `basic.get`, to be acknowledged.
        get,
        /// Messages taken by `basic.get`, not to be acknowledged.
        get_no_ack,
        /// A `basic.get` that found nothing.
        get_empty,
        /// Of the deliveries and gets, those flagged `redelivered`.
        redeliver,
        /// Acknowledgements by clients.
        ack,
    }
}
