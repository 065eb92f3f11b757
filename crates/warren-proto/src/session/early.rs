//! The parts of frames that keep a delivery before the commit from being repeated by the next leader.

use warren_types::{Position, QueueId};

use crate::convert::Required;
use crate::generated::session as wire;
use crate::shard::PublishKey;

/// The publishes of a frame's last deliveries, which are not committed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uncommitted {
    /// One for each of those deliveries, in order.
    pub keys: Vec<PublishKey>,
    /// The number of publishes that the leader has admitted. The deliveries are committed once `applied` reaches it.
    pub admitted: u64,
    /// The number of publishes that the leader has applied.
    pub applied: u64,
}

/// Names the leader that first received some of a session's unconfirmed publishes. Only that one may have delivered
/// them early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resend {
    /// The sequence number of the last such publish.
    pub up_to_seq: u64,
    /// The leader's [`opened_at`](super::LeaderFrame::Attached::opened_at).
    pub opened_at: u64,
}

/// A delivery that was made before its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlyClaim {
    /// The queue.
    pub queue: QueueId,
    /// The position that the delivery had.
    pub position: Position,
    /// The publish.
    pub key: PublishKey,
}

/// The leader's response to an [`EarlyClaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The position that the delivery had.
    pub position: Position,
    /// The position of the resent publish, which the session now holds instead. `None` if the message has kept its
    /// position, will never be stored, or was requeued because the claim came late.
    pub moved_to: Option<Position>,
}

wire_structs! {
    Uncommitted <=> wire::Uncommitted { keys, admitted, applied }
    Resend <=> wire::Resend { up_to_seq, opened_at }
    EarlyClaim <=> wire::EarlyClaim { queue, position, key via Required }
    Location <=> wire::Location { position, moved_to }
}
