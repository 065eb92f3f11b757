//! Counts messages in this node's replicas, for a cluster that runs no hosts, such as a standby.

use warren_proto::session::Counts;
use warren_raft::blocking;
use warren_types::{QueueHost, QueueSpec};

use super::Operator;

impl Operator {
    /// Returns the counts of a host's queues, or `None` if this node has no replica of the shard.
    pub(super) async fn replica_counts(&self, host: QueueHost) -> Option<Vec<Counts>> {
        // Transient queues lose their messages when their host stops.
        let QueueHost::Shard(shard) = host else { return Some(Vec::new()) };
        let replica = self.broker.raft().replica(shard)?;
        let count = move || {
            let state = replica.opening_state();
            replica.with_histories(|histories| warren_queue::stored_counts(&state, histories))
        };
        blocking(count).await.ok()
    }

    /// Like [`Self::replica_counts`], for one queue.
    pub(super) async fn replica_counts_of(&self, spec: &QueueSpec) -> Option<Counts> {
        let listed = self.replica_counts(spec.host).await?.into_iter().find(|counts| counts.queue == spec.id);
        Some(listed.unwrap_or_else(|| Counts { queue: spec.id, ..Counts::default() }))
    }
}
