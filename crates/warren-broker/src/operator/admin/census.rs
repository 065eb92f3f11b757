//! Bulk retrieval of queues, bindings and counts, for listings that show many queues.

use std::sync::Arc;

use async_trait::async_trait;
pub use warren_api::problems::DeadLetterTarget;
pub use warren_catalogue::mqtt_sessions::OfflineSession;
pub use warren_proto::session::Counts;
use warren_types::{QueueHost, QueueId, QueueSpec};

use super::{BindingInfo, QueueInfo};

/// Counts all queues without building a [`QueueInfo`] for each.
#[async_trait]
pub trait Census: Send + Sync {
    /// Returns the catalogue's revision. Queue names and settings do not change unless the revision changes.
    fn revision(&self) -> u64;
    /// Returns the counts from each of `hosts` that responds in time. A queue that its host omits is empty.
    async fn counts(&self, hosts: &[QueueHost], timeout: CountsTimeout) -> Vec<(QueueHost, Vec<Counts>)>;
    /// Looks up a queue's definition by name.
    fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>>;
    /// Returns a handle to the catalogue that can be moved to a blocking thread.
    fn reader(&self) -> Arc<dyn CatalogueReader>;
}

/// How long [`Census::counts`] waits for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountsTimeout {
    /// One second, so that the management UI can still show the other hosts' counts during a failover.
    Short,
    /// Long enough for a new leader to be elected.
    Long,
}

/// Reads queues and bindings from this node's catalogue. The broker's hidden queues are never listed.
///
/// No method holds the catalogue lock for long, but those that return lists take time in proportion to the
/// number of queues. Call them on a blocking thread.
pub trait CatalogueReader: Send + Sync {
    /// Looks up a queue's definition by ID.
    fn spec_by_id(&self, queue: QueueId) -> Option<Arc<QueueSpec>>;
    /// Looks up the definition of a deleted queue that still has a history or parked messages.
    fn deleted_spec(&self, queue: QueueId) -> Option<Arc<QueueSpec>>;
    /// Describes a queue's placement and policies, together with `counts`.
    fn queue_info(&self, spec: Arc<QueueSpec>, counts: Option<Counts>) -> QueueInfo;
    /// The earlier declarations of the queue that clients may still use, oldest first.
    fn old_declarations(&self, queue: QueueId) -> Vec<super::OldDeclaration>;
    /// Whether `user` declared the queue.
    fn is_declared_by(&self, vhost: &str, queue: QueueId, user: &str) -> bool;
    /// Whether the queue has a dead-letter exchange, from its arguments or a policy.
    fn has_dead_letter_exchange(&self, queue: QueueId) -> bool;
    /// Where the queue sends its dead letters, unless it drops them or routes them by their own keys alone.
    fn dead_letter_target(&self, queue: QueueId) -> Option<DeadLetterTarget>;
    /// The reason why one of the queue's policies or arguments is not in effect.
    fn policy_conflict(&self, queue: QueueId) -> Option<String>;
    /// Returns the persistent MQTT sessions that have been offline for so long that they seem abandoned, the longest first.
    fn abandoned_sessions(&self) -> Vec<OfflineSession>;
    /// Lists the queue definitions of one virtual host, or of all. Sorted by virtual host and name.
    fn queue_specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>>;
    /// Returns the changes to the set of queues after `since`, or all queues if `since` is `None` or too old.
    fn queue_changes(&self, since: Option<QueueCursor>) -> QueueChanges;
    /// Lists the bindings of one virtual host, or of all, including the implicit bindings of the default
    /// exchange.
    fn bindings(&self, vhost: Option<&str>) -> Vec<BindingInfo>;
    /// Lists the bindings whose source is the exchange.
    fn bindings_from(&self, vhost: &str, exchange: &str) -> Vec<BindingInfo>;
    /// Lists the bindings to a queue or an exchange. The cost depends only on their number.
    fn bindings_to(&self, vhost: &str, destination: &str, to_queue: bool) -> Vec<BindingInfo>;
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
    /// The argument for the next call of [`CatalogueReader::queue_changes`].
    pub cursor: QueueCursor,
    /// Whether `added` lists all queues, and so replaces the previous state.
    pub is_complete: bool,
    /// The queues to remove from the previous state. A queue that may have moved is removed and added again.
    pub removed: Vec<QueueId>,
    /// The queues to add, in no particular order.
    pub added: Vec<Arc<QueueSpec>>,
}
