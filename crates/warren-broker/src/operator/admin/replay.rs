//! The operator interface for saved messages: those of a queue's export, and those that a former primary did not ship.

use warren_proto::operate::{BrowsedMessage, UnshippedMessage};
use warren_types::{Message, UnixMillis};

use crate::messages::saved::both_forms;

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

/// The result of one request of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// The number of messages that the queue has confirmed, from the first one and without a gap.
    pub count: usize,
    /// Why the next message was not imported, unless it was not attempted.
    pub stopped: Option<String>,
    /// The number of messages after those of which some may be stored nevertheless.
    pub uncertain: usize,
}

/// Converts a message of an export to the form in which it is saved. This may copy its body.
pub fn describe_exported(vhost: &str, queue: &str, stored: BrowsedMessage) -> Option<UnshippedMessage> {
    let (message, original) = both_forms(stored).into_iter().next()?;
    Some(UnshippedMessage {
        vhost: vhost.to_owned(),
        queue: queue.to_owned(),
        message,
        original,
        cut_offset: 0,
    })
}
