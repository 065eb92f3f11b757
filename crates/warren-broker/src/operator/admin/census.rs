//! Bulk retrieval of queues, bindings and counts, for listings that show many queues.

use std::sync::Arc;

pub use warren_api::problems::DeadLetterTarget;
pub use warren_catalogue::mqtt_sessions::OfflineSession;
pub use warren_proto::session::Counts;
use warren_types::{QueueId, QueueSpec};

/// How long [`Operator::counts`](super::Operator::counts) waits for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountsTimeout {
    /// One second, so that the management UI can still show the other hosts' counts during a failover.
    Short,
    /// Long enough for a new leader to be elected.
    Long,
}

/// A point in the history of this node's catalogue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueCursor {
    /// All changes up to this revision have been seen.
    pub revision: u64,
    /// The revision of the last change that may have affected the settings or host of an existing queue.
    pub settings_revision: u64,
    /// The lowest queue ID that has not been seen.
    pub next_queue: QueueId,
    /// The number of deletions that have been seen.
    pub deletions: u64,
    /// The number of the node's period of service, or `None` between two periods. Queue IDs keep their meaning only
    /// within one period.
    pub period: Option<u64>,
}

/// The difference between two states of the set of queues.
#[derive(Debug, Default)]
pub struct QueueChanges {
    /// The argument for the next call of [`CatalogueReader::queue_changes`](super::CatalogueReader::queue_changes).
    pub cursor: QueueCursor,
    /// Whether `added` lists all queues, and so replaces the previous state.
    pub is_complete: bool,
    /// The queues to remove from the previous state. A queue that may have moved is removed and added again.
    pub removed: Vec<QueueId>,
    /// The queues to add, in no particular order.
    pub added: Vec<Arc<QueueSpec>>,
}
