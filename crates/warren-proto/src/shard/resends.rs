//! What a shard stores in order to match resent publishes with the deliveries that a failed leader made before their
//! commit. Replicas treat the entries as ordinary messages.

use bytes::Bytes;
use prost::Message as _;
use warren_types::{Position, QueueId, SessionId};

use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::shard as wire;

const CONTEXT: Context = Context::new("entry of resends", usize::MAX);

/// Identifies a publish under every leader of its shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublishKey {
    /// The session of the publisher's node.
    pub session: SessionId,
    /// The sequence number in that session.
    pub seq: u64,
}

/// The positions that failed leaders had reserved beyond a queue's last stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The queue.
    pub queue: QueueId,
    /// The log index at which the leader that skipped them started.
    pub opened_at: u64,
    /// Their number, which is the maximum number of messages that were delivered and not stored.
    pub positions: u64,
}

/// A resent publish that may have been delivered under a position in a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResentMessage {
    /// The queue.
    pub queue: QueueId,
    /// The publish.
    pub key: PublishKey,
    /// Where it is stored, including the lane.
    pub position: Position,
}

/// One stored entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resends {
    /// The gaps.
    pub gaps: Vec<Gap>,
    /// The messages.
    pub messages: Vec<ResentMessage>,
}

impl Resends {
    /// Encodes the entry (`proto/shard.proto`).
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.to_wire().encode_to_vec().into()
    }

    /// Decodes an entry.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the entry is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::from_wire(wire::Resends::decode(bytes).map_err(|error| CONTEXT.malformed(error))?, CONTEXT)
    }
}

wire_structs! {
    PublishKey <=> wire::PublishKey { session, seq }
    Gap <=> wire::Gap { queue, opened_at, positions }
    ResentMessage <=> wire::ResentMessage { queue, key via Required, position }
    Resends <=> wire::Resends { gaps, messages }
}
