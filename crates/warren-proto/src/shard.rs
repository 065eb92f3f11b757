//! The records in a shard's log. A record expresses the leader's decisions as a small set of operations whose
//! semantics never change. `warren-queue` creates records, and `warren-store` applies them on every replica.

mod canonical;
mod decode;
mod encode;
mod import;
mod resends;
mod stream;
#[cfg(test)]
mod tests;

use warren_types::{LogIndex, Message, Position, PositionRange, QueueId, SessionId, Term, UnixMillis};

pub use self::encode::RecordBuilder;
pub use self::import::{
    Import, ImportedFrame, ImportedMessage, ImportedPlace, ImportedReference, ImportedResume, ImportedStream,
    STANDBY_CURSOR, STANDBY_SEAL, is_staging_queue, is_standby_session, staging_queue,
};
pub use self::resends::{Gap, PublishKey, Resends, ResentMessage};
pub use self::stream::{REFERENCES_MAX, References, StreamPoint, StreamState};
use crate::history::HistoryOp;

/// Returns whether `queue` is one of the lanes that hold a queue's groups, message keys, pauses and retry delays.
/// Releases before log format 7 would misread them, so they must be kept from reading any data with such a lane.
#[must_use]
pub fn is_side_lane(queue: QueueId) -> bool {
    (0x201..=0x203).contains(&(queue.0 >> 48))
}

/// Returns whether `queue` is a lane with clients' messages, as opposed to deduplication keys, a side lane or a staging
/// queue.
#[must_use]
pub fn holds_messages(queue: QueueId) -> bool {
    // Lane 0x212 has the messages that were parked on arrival.
    !(0x200..0x8000).contains(&(queue.0 >> 48)) || queue.0 >> 48 == 0x212
}

/// Returns whether `queue` is a lane whose messages consumers receive. Scheduled and parked messages have other lanes,
/// and bit 47 marks the publish ids of a stream.
#[must_use]
pub fn is_ready_lane(queue: QueueId) -> bool {
    queue.0 >> 48 < 0x200 && queue.0 & (1 << 47) == 0
}

/// One Raft entry of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Record {
    /// The leader's wall-clock time.
    pub time: UnixMillis,
    /// The operations, in order.
    pub ops: Vec<Op>,
}

/// One operation on a replica's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Store messages.
    Enqueue(Enqueue),
    /// Remove messages permanently. Positions that are already gone are ignored.
    Settle {
        /// The queue.
        queue: QueueId,
        /// The reason, for statistics.
        reason: SettleReason,
        /// The messages to remove.
        ranges: Vec<PositionRange>,
    },
    /// Increment the delivery count of returned messages.
    Return {
        /// The queue.
        queue: QueueId,
        /// The returned messages.
        ranges: Vec<PositionRange>,
    },
    /// Raise the delivered mark: messages at or below `up_to` may have been delivered.
    Reserve {
        /// The queue.
        queue: QueueId,
        /// The new delivered mark.
        up_to: Position,
    },
    /// Lower the delivered mark: no live message above `after` has been delivered.
    Unreserve {
        /// The queue.
        queue: QueueId,
        /// The new delivered mark.
        after: Position,
    },
    /// Leave the positions up to `up_to` unassigned, because an earlier leader may have delivered messages under them.
    Skip {
        /// The queue.
        queue: QueueId,
        /// The last position that no later message gets.
        up_to: Position,
    },
    /// Remove all messages at or below `up_to`, except those in `keep`.
    Purge {
        /// The queue.
        queue: QueueId,
        /// The highest position removed.
        up_to: Position,
        /// Delivered but unsettled positions, which are kept.
        keep: Vec<PositionRange>,
    },
    /// Delete the queue and all of its stored data.
    DropQueue {
        /// The queue.
        queue: QueueId,
    },
    /// Drop a publisher session.
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// Record the publishes in this record that a queue's overflow policy refused.
    Refuse {
        /// The session.
        session: SessionId,
        /// The highest sequence number whose rejection the home node has acknowledged. Stored rejections up
        /// to it are dropped.
        learned: u64,
        /// The sequence numbers of the refused publishes, ascending.
        sequences: Vec<u64>,
    },
    /// Record that the queue has had a consumer.
    MarkUsed {
        /// The queue.
        queue: QueueId,
    },
    /// Store the queue's further messages as a stream. Those at earlier positions stay until they are settled.
    OpenStream {
        /// The queue.
        queue: QueueId,
    },
    /// Remove the messages at the head of a stream.
    TrimStream {
        /// The stream.
        queue: QueueId,
        /// The start of the first chunk or message that stays.
        head: StreamPoint,
    },
    /// Rebuild a part of another cluster's shard. It assigns no positions in an [`AppliedRecord`].
    Import(Import),
    /// Change a queue's history.
    History(HistoryOp),
}

/// A batch of messages from one session, in sequence order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enqueue {
    /// The publisher session.
    pub session: SessionId,
    /// The session's last sequence number once this operation is applied.
    pub last_seq: u64,
    /// The messages, in ascending order of sequence number.
    pub messages: Vec<EnqueuedMessage>,
}

/// A message and its destination queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnqueuedMessage {
    /// The message's sequence number in the session.
    pub seq: u64,
    /// The message's destination queues in this shard.
    pub queues: Vec<QueueId>,
    /// The message.
    pub message: Message,
}

/// The reason why a message permanently left its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SettleReason {
    /// Acknowledged (or delivered with automatic acknowledgement).
    Acked,
    /// Rejected without requeue.
    Rejected,
    /// The message's TTL expired.
    Expired,
    /// The queue exceeded a length limit.
    Dropped,
    /// The message exceeded the delivery limit.
    DeliveryLimit,
    /// The message's dead-letter copy is stored in its destinations.
    DeadLettered,
}

/// A record that the leader's replica has applied, in the form that is passed to the leader's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedRecord {
    /// The record's log index.
    pub index: LogIndex,
    /// The term that the record was proposed in.
    pub term: Term,
    /// The record itself.
    pub record: Record,
    /// The assigned positions, ordered by `Enqueue`, then by message, then by queue. A message that
    /// was skipped as a duplicate has `Position(0)`.
    pub positions: Vec<Position>,
}

/// The state that a new leader starts from. The leader reads it from its own replica after applying all
/// entries from earlier terms.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct OpeningState {
    /// The index of the last applied entry. Subsequent [`AppliedRecord`]s have higher indexes.
    pub applied: LogIndex,
    /// The queues that have ever held messages and were not dropped.
    pub queues: Vec<QueueState>,
    /// The publisher sessions, each with its last applied sequence number.
    pub sessions: Vec<(SessionId, u64)>,
    /// The refused publishes of each session, ascending, except those that the home node has acknowledged.
    pub refused: Vec<(SessionId, Vec<u64>)>,
    /// The queues that are stored as streams.
    pub streams: Vec<StreamState>,
    /// The lanes that have archived messages, which `queues` does not count.
    pub archived: Vec<QueueId>,
}

/// The state of one queue in an [`OpeningState`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueState {
    /// The queue.
    pub queue: QueueId,
    /// The position the next message will get.
    pub next_position: Position,
    /// Number of unsettled messages in the queue, whether ready or delivered.
    pub live: u64,
    /// Total body size of the unsettled messages, in bytes.
    pub live_bytes: u64,
    /// The delivered mark. Any message at or below this position may have been delivered. Initially
    /// `Position(0)`.
    pub mark: Position,
    /// The positions of the unsettled messages at or below the delivered mark.
    pub maybe_delivered: Vec<PositionRange>,
    /// Total body size of the messages in `maybe_delivered`, in bytes.
    pub maybe_delivered_bytes: u64,
    /// Whether the queue has ever had a consumer.
    pub used: bool,
}

/// A message read back from a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMessage {
    /// The message's position in the queue.
    pub position: Position,
    /// Number of times the message was requeued after a failed delivery.
    pub delivery_count: u32,
    /// The leader's time when the message was recorded; 0 if the time was not stored.
    pub time: UnixMillis,
    /// The message.
    pub message: Message,
}
