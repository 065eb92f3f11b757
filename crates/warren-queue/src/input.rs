//! The inputs of a leader's machine.

use std::sync::Arc;

use warren_proto::session::HomeFrame;
use warren_proto::shard::{AppliedRecord, StoredMessage};
use warren_types::{NodeId, Position, QueueHost, QueueId, QueueSettings, QueueSpec};

/// An attached stream, as the shell numbers it; never reused by one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionKey(pub u64);

/// The catalogue as this node has applied it.
pub trait QueueDirectory {
    /// The queue, if it exists.
    fn queue(&self, id: QueueId) -> Option<Arc<QueueSpec>>;

    /// The highest queue id that this catalogue has assigned. Ids increase, so a missing queue at or below it
    /// was deleted. A queue above it was declared, but the declaration has not reached this node yet, and the
    /// queue is served.
    fn newest(&self) -> QueueId;

    /// Whether this catalogue places the queue on another host: it has moved away, or has moved here and this
    /// node does not know yet.
    fn is_elsewhere(&self, _id: QueueId) -> bool {
        false
    }

    /// The settings from the queue's arguments and policies; `None` when this catalogue does not have the
    /// queue.
    fn settings(&self, id: QueueId) -> Option<Arc<QueueSettings>>;

    /// Changes whenever the catalogue has changed.
    fn revision(&self) -> u64;

    /// Changes whenever an existing queue may have new settings or a new host. Most catalogue changes only
    /// declare new queues.
    fn settings_revision(&self) -> u64;

    /// The host's queues with `x-expires`, among those declared after `after`. The cost is linear in their
    /// number.
    fn leased(&self, host: QueueHost, after: QueueId) -> Vec<QueueId>;
}

/// One input of a [`HostLeader`](crate::HostLeader).
#[derive(Clone, Debug)]
pub enum Input {
    /// A frame arrived on a stream. A stream's first frame must be an `Attach`.
    Frame(SessionKey, HomeFrame),
    /// A stream ended. Its session's deliveries are kept for a grace period.
    SessionLost(SessionKey),
    /// The node is known to have failed: its sessions' deliveries are requeued at once.
    NodeDead(NodeId),
    /// The node is reachable and serves clients, so its claims are worth waiting for beyond the grace period. Due
    /// before each tick while [`HostLeader::awaits_claims`](crate::HostLeader::awaits_claims).
    NodeReachable(NodeId),
    /// Records that this machine proposed were applied, in the order proposed.
    Applied(Vec<AppliedRecord>),
    /// Answers [`Output::Load`](crate::Output::Load); every load is answered once.
    Loaded {
        /// The queue.
        queue: QueueId,
        /// The first live messages after the requested position, ascending; empty only if there is none.
        messages: Vec<StoredMessage>,
        /// Whether no live message came after them when they were read.
        end: bool,
    },
    /// A dead letter's copies are stored, or it was unroutable. Responds to
    /// [`Output::DeadLetter`](crate::Output::DeadLetter).
    DeadLettered {
        /// The queue that the message left.
        queue: QueueId,
        /// The message's position in that queue.
        position: Position,
    },
    /// The queue was deleted: the catalogue, and the directory of this step, no longer have it.
    QueueDeleted(QueueId),
    /// Time passes: a few times a second.
    Tick,
}
