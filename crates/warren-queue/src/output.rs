//! The outputs of a leader's machine.

use std::sync::Arc;

use warren_proto::session::LeaderFrame;
use warren_proto::shard::{Record, SettleReason};
use warren_types::{Message, Position, QueueId, QueueSettings};

use crate::SessionKey;

/// One output of a [`HostLeader`](crate::HostLeader).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Propose the record. It comes back as [`Input::Applied`](crate::Input::Applied), in order, or the
    /// leadership ends and this machine with it.
    Record(Record),
    /// Send the frame on the stream. After [`LeaderFrame::NotLeader`] the stream is to be closed.
    Send(SessionKey, LeaderFrame),
    /// Read messages from the store. [`Input::Loaded`](crate::Input::Loaded) is the response. Each queue has
    /// at most one read outstanding.
    Load {
        /// The queue.
        queue: QueueId,
        /// Only live messages after this position.
        after: Position,
        /// Most messages to read.
        max_messages: u32,
        /// Approximate maximum number of bytes to read; one message is always allowed.
        max_bytes: u64,
    },
    /// Publish the message to the queue's dead-letter exchange; answered by
    /// [`Input::DeadLettered`](crate::Input::DeadLettered) once all destinations have confirmed. The number
    /// of unanswered ones is bounded.
    DeadLetter(Box<DeadLetter>),
    /// The queue was purged with its dead letters: those that were given out before this need not be
    /// published any more, and need no answer. Given only when there are such dead letters, in queues that
    /// keep them until their copies are stored.
    Purged {
        /// The queue.
        queue: QueueId,
    },
    /// Delete the queue: the last consumer of an auto-delete queue has gone, or the queue was unused for too
    /// long. Repeated until the queue is deleted.
    DeleteQueue {
        /// The queue.
        queue: QueueId,
    },
    /// Messages were dropped at the delivery limit, because the queue has no dead-letter exchange.
    GivenUp {
        /// The queue.
        queue: QueueId,
        /// Number of messages dropped.
        messages: u64,
    },
    /// The operator's removal with this ticket has been recorded.
    Removed(u64),
    /// Pause each connection that publishes to the queue after every read. The queue is in memory only and
    /// grows although its consumers take all that they can. A pause of 0 ends this.
    Pace {
        /// The queue.
        queue: QueueId,
        /// Milliseconds.
        pause_ms: u32,
    },
}

/// Why a message is removed and dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeathReason {
    /// Rejected without requeue.
    Rejected,
    /// The message's time to live ended.
    Expired,
    /// Over a length limit.
    MaxLength,
    /// The message's deliveries failed too often.
    DeliveryLimit,
}

impl DeathReason {
    /// The reason in `x-death`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
        }
    }

    /// The reason that is recorded where no dead-letter exchange takes the message.
    #[must_use]
    pub fn settle_reason(self) -> SettleReason {
        match self {
            Self::Rejected => SettleReason::Rejected,
            Self::Expired => SettleReason::Expired,
            Self::MaxLength => SettleReason::Dropped,
            Self::DeliveryLimit => SettleReason::DeliveryLimit,
        }
    }
}

/// A message being published to its queue's dead-letter exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The queue that the message left.
    pub queue: QueueId,
    /// The message's position there; `Position(0)` for a message that the queue refused.
    pub position: Position,
    /// The reason.
    pub reason: DeathReason,
    /// The message as it was published.
    pub message: Message,
    /// The settings that name the exchange.
    pub settings: Arc<QueueSettings>,
}
