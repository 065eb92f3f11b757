//! Tracks which nodes are waiting to be notified of a group's commits. In a shard, these are the followers
//! that serve a stream's readers.
//!
//! A node applies a catalogue change when the leader sends it the commit index. When queues are declared in
//! sequence, the index can be piggybacked on the next declaration, which halves the cost. Some nodes need the
//! index immediately, however: the node whose client made the change, a node that requested a linearizable
//! read, and all nodes if the change must take effect everywhere before the response is sent (every change
//! except a declaration).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a commit notification may be deferred if no node is waiting for it.
pub(crate) const COMMIT_DELAY: Duration = Duration::from_millis(2);
/// How long a node is still treated as a waiter after it last waited for a commit.
const WAITER_TTL: Duration = Duration::from_millis(100);

/// The nodes that wait for commit notifications.
#[derive(Debug, Default)]
pub(crate) struct CommitWaiters(Mutex<WaiterState>);

/// The times until which the nodes wait.
#[derive(Debug, Default)]
struct WaiterState {
    all: Option<Instant>,
    nodes: BTreeMap<u64, Instant>,
}

impl CommitWaiters {
    /// Records that a node waits for a commit, or soon will.
    pub(crate) fn register(&self, node: u64) {
        self.register_for(node, WAITER_TTL);
    }

    /// Records that a node waits for all commits in the given period.
    pub(crate) fn register_for(&self, node: u64, period: Duration) {
        self.0.lock().nodes.insert(node, Instant::now() + period);
    }

    /// Records that every node waits for a commit.
    pub(crate) fn register_all(&self) {
        self.0.lock().all = Some(Instant::now() + WAITER_TTL);
    }

    /// How long a commit notification to this node may be deferred.
    pub(crate) fn commit_delay(&self, node: u64) -> Duration {
        if self.is_waiting(node) { Duration::ZERO } else { COMMIT_DELAY }
    }

    /// Whether a node waits for a commit, or soon will.
    pub(crate) fn is_waiting(&self, node: u64) -> bool {
        let waiting = self.0.lock();
        [waiting.all, waiting.nodes.get(&node).copied()]
            .into_iter()
            .flatten()
            .any(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_node_is_notified_without_delay() {
        let commit_waiters = CommitWaiters::default();
        assert_eq!(commit_waiters.commit_delay(1), COMMIT_DELAY);
        commit_waiters.register(1);
        assert_eq!(
            (commit_waiters.commit_delay(1), commit_waiters.commit_delay(2)),
            (Duration::ZERO, COMMIT_DELAY)
        );
        commit_waiters.register_all();
        assert_eq!(commit_waiters.commit_delay(2), Duration::ZERO);
    }
}
