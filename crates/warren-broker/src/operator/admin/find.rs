//! Searches the queues and histories of a virtual host.

use std::sync::Arc;

pub use warren_proto::operate::find::{
    Find, FindCursor, FindStage, Found, MessageHolder, Place, QueuedMatch,
};
use warren_types::QueueSpec;

/// The next queues of a search.
#[derive(Clone, Debug, Default)]
pub struct FindScope {
    /// A limited number of queues, in the order of their IDs.
    pub queues: Vec<SearchedQueue>,
    /// The number of queues after those.
    pub others: u64,
}

/// A queue in a [`FindScope`].
#[derive(Clone, Debug)]
pub struct SearchedQueue {
    /// The queue as declared.
    pub spec: Arc<QueueSpec>,
    /// Whether the queue has been deleted, so that only its history is left.
    pub is_deleted: bool,
}
