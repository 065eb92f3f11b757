//! The operator interface for replaying the messages that a former primary did not ship.

use async_trait::async_trait;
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

/// Appends saved messages to their queues. The caller must have checked that the user is an administrator.
#[async_trait]
pub trait Replay: Send + Sync {
    /// Appends the messages in order, without routing them. Returns the index of each message that was not confirmed,
    /// with the cause.
    async fn replay(&self, messages: Vec<ReplayMessage>) -> Vec<(usize, String)>;
}
