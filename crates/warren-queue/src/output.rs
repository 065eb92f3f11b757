//! The outputs of the leader's state machine.

use std::sync::Arc;

use warren_proto::session::LeaderFrame;
use warren_proto::shard::Record;
use warren_types::history::{Erasure, Pressure, RemovalReason};
use warren_types::parking::ParkCause;
use warren_types::{Message, Position, PositionRange, QueueId, QueueSettings, UnixMillis};

use crate::{ReadTicket, SessionKey, TrimRequest};

/// An output of a [`HostLeader`](crate::HostLeader).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Propose the record. Records come back in order as [`Input::Applied`](crate::Input::Applied),
    /// unless leadership is lost, which ends this state machine.
    Record(Record),
    /// Send the frame on the stream. Close the stream after [`LeaderFrame::NotLeader`].
    Send(SessionKey, LeaderFrame),
    /// Read messages from the store. [`Input::Loaded`](crate::Input::Loaded) is the response. Each queue has
    /// at most one read outstanding.
    Load {
        /// The queue.
        queue: QueueId,
        /// The position after which to read live messages.
        after: Position,
        /// Maximum number of messages to read.
        max_messages: u32,
        /// Approximate maximum number of bytes to read; one message is always allowed.
        max_bytes: u64,
    },
    /// Read chosen messages from the store with [`read_ranges`](crate::read_ranges).
    /// [`Input::Read`](crate::Input::Read) is the response.
    Read {
        /// The lane's id in the store.
        lane: QueueId,
        /// Identifies the read.
        ticket: ReadTicket,
        /// The positions to read, in ascending order.
        ranges: Vec<PositionRange>,
        /// Maximum number of messages to read.
        max_messages: u32,
        /// Approximate maximum number of bytes to read; one message is always allowed.
        max_bytes: u64,
    },
    /// Find the point to which a stream must be trimmed. [`Input::HeadFound`](crate::Input::HeadFound) is the
    /// response. Each stream has at most one search outstanding.
    FindHead {
        /// The stream.
        queue: QueueId,
        /// The maximum size of what stays.
        max_bytes: Option<u64>,
        /// The oldest timestamp and the first position that may stay.
        oldest: Option<(UnixMillis, Position)>,
    },
    /// Call [`plan_trim`](crate::plan_trim) on the store, and respond with
    /// [`Input::TrimPlanned`](crate::Input::TrimPlanned) before any other input.
    TrimHistory(TrimRequest),
    /// Entries of a history were dropped although they were within the queue's limits.
    HistoryDropped {
        /// The queue.
        queue: QueueId,
        /// Number of entries dropped.
        messages: u64,
        /// Why they were dropped.
        pressure: Pressure,
    },
    /// Messages were parked.
    Parked {
        /// The queue.
        queue: QueueId,
        /// Why they were parked.
        cause: ParkCause,
        /// Number of messages parked.
        messages: u64,
    },
    /// Entries of a history are being erased. Every erasure is reported.
    Erased {
        /// The queue.
        queue: QueueId,
        /// Why they are erased.
        cause: Erasure,
        /// Number of entries erased.
        messages: u64,
    },
    /// Publish the message to the queue's dead-letter exchange, and respond with
    /// [`Input::DeadLettered`](crate::Input::DeadLettered) once all destinations have confirmed, or with
    /// [`Input::DeadLetterFailed`](crate::Input::DeadLetterFailed).
    /// The number of dead letters in flight is bounded.
    DeadLetter(Box<DeadLetter>),
    /// The queue was purged along with its dead letters, so those in flight no longer need to be published or
    /// confirmed. Emitted only for queues with at-least-once dead-lettering, and only if dead letters are in
    /// flight.
    Purged {
        /// The queue.
        queue: QueueId,
    },
    /// Delete the queue, because it is an auto-delete queue whose last consumer has left, or it has
    /// expired. Repeated until the queue is deleted.
    DeleteQueue {
        /// The queue.
        queue: QueueId,
    },
    /// Messages were dropped at the delivery limit, because the queue neither dead-letters nor parks them.
    DeliveryLimitDropped {
        /// The queue.
        queue: QueueId,
        /// Number of messages dropped.
        messages: u64,
    },
    /// The operator's message removal or command with this ticket has been recorded in the log.
    Removed(u64),
    /// Throttle the queue's publishers by pausing each of their connections after every read.
    /// Emitted for an in-memory queue that grows although its consumers run at full speed.
    Pace {
        /// The queue.
        queue: QueueId,
        /// The pause in milliseconds; 0 ends the throttling.
        pause_ms: u32,
    },
}

/// Why a message is removed and dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeathReason {
    /// Rejected without requeue.
    Rejected,
    /// The message's TTL expired.
    Expired,
    /// The queue exceeded a length limit.
    MaxLength,
    /// The message's deliveries failed too often.
    DeliveryLimit,
}

impl DeathReason {
    /// Returns the reason as it appears in the `x-death` header.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
        }
    }

    /// Returns the reason that the queue records.
    #[must_use]
    pub fn removal_reason(self) -> RemovalReason {
        match self {
            Self::Rejected => RemovalReason::Rejected,
            Self::Expired => RemovalReason::Expired,
            Self::MaxLength => RemovalReason::MaxLength,
            Self::DeliveryLimit => RemovalReason::DeliveryLimit,
        }
    }

    /// The inverse of [`Self::removal_reason`].
    #[must_use]
    pub fn of(reason: RemovalReason) -> Option<Self> {
        let all = [Self::Rejected, Self::Expired, Self::MaxLength, Self::DeliveryLimit];
        all.into_iter().find(|death| death.removal_reason() == reason)
    }
}

/// Why a dead letter has not reached a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterFailure {
    /// The exchange does not exist or has no matching queue.
    Unroutable,
    /// A destination queue rejected it.
    Refused,
    /// Every destination has already dead-lettered it since a client last published it.
    Cycle,
}

/// A message being published to its queue's dead-letter exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The queue that the message is dead-lettered from.
    pub queue: QueueId,
    /// The message's position in its source queue, or `Position(0)` for a publish that the queue refused.
    pub position: Position,
    /// Why the message is dead-lettered.
    pub reason: DeathReason,
    /// The number of failed deliveries from this queue.
    pub failures: u32,
    /// The message as it was published.
    pub message: Message,
    /// The queue's settings, which name the dead-letter exchange.
    pub settings: Arc<QueueSettings>,
}
