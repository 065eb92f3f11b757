//! The counts with which a migration accounts for one queue's messages.

use serde::{Deserialize, Serialize};

/// A migration link's count of the messages that it has taken from the old broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Taken {
    /// The number of messages since the migration started.
    pub messages: u64,
    /// For a stream, the offset that follows the last counted message.
    pub next_offset: u64,
}

/// A link's count, and the queue's own counts for the same period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// The count that the link last recorded.
    pub taken: Taken,
    /// The number of migrated messages that the log has added to the queue.
    pub stored: u64,
    /// How many of them a TTL, a length limit or retention has removed.
    pub dropped: u64,
}
