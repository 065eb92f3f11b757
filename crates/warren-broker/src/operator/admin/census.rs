//! Bulk retrieval of queue counts, for listings that show many queues.

use std::sync::Arc;

use async_trait::async_trait;
pub use warren_proto::session::Counts;
use warren_types::{QueueHost, QueueSpec};

use super::QueueInfo;

/// Counts all queues without building a [`QueueInfo`] for each.
#[async_trait]
pub trait Census: Send + Sync {
    /// Returns the catalogue's revision. Queue names and settings do not change unless the revision changes.
    fn revision(&self) -> u64;
    /// Passes the counts of the queues on `hosts` to `take` as they arrive. Queues that their host has not
    /// used yet are empty and are omitted. Returns the hosts that responded within one second.
    async fn counts(&self, hosts: &[QueueHost], take: &mut (dyn FnMut(Counts) + Send)) -> Vec<QueueHost>;
    /// Looks up a queue's definition by name.
    fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>>;
    /// Whether each queue has a dead-letter exchange, from its arguments or a policy.
    fn have_dead_letter_exchange(&self, specs: &[Arc<QueueSpec>]) -> Vec<bool>;
    /// Describes a queue's placement and policies, without its counts.
    fn queue_info_without_counts(&self, spec: &Arc<QueueSpec>) -> QueueInfo;
}
