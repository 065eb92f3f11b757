//! The operator interface for replaying the messages that a former primary did not ship.

use warren_types::{Message, UnixMillis};

/// A saved message and the queue that held it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayMessage {
    /// The queue's virtual host.
    pub vhost: String,
    /// The name of the queue or stream.
    pub queue: String,
    /// The message as it was stored. It need not be valid.
    pub message: Message,
    /// When a delayed message becomes ready.
    pub due_at: Option<UnixMillis>,
    /// The first offset of the stream at which a producer can have resent the message.
    pub cut_offset: u64,
}
