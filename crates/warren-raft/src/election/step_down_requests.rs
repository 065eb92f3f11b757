//! Tracks the nodes that were asked to step down (see `step_down`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use warren_types::NodeId;

/// How long a node's leaders are ignored after the node was asked to step down. This must be longer than
/// their lease.
pub(crate) const IGNORE_DURATION: Duration = Duration::from_secs(2);
/// How long a node is excluded from leadership transfers after it was asked to step down. This is long enough
/// for `node_health` to detect a sustained delay.
const COOLDOWN: Duration = Duration::from_secs(15);

/// When each node was last asked to step down.
#[derive(Debug, Default)]
pub(crate) struct StepDownRequests(Mutex<BTreeMap<NodeId, Instant>>);

impl StepDownRequests {
    pub(crate) fn record(&self, node: NodeId) {
        self.0.lock().insert(node, Instant::now());
    }

    fn within(&self, node: NodeId, time: Duration) -> bool {
        self.0.lock().get(&node).is_some_and(|since| since.elapsed() < time)
    }

    /// Whether a node was recently asked to step down, and so must not become a leader yet.
    pub(crate) fn is_cooling_down(&self, node: NodeId) -> bool {
        self.within(node, COOLDOWN)
    }

    /// Whether entries and heartbeats from a node's leaders are being ignored.
    pub(crate) fn ignores(&self, node: NodeId) -> bool {
        self.within(node, IGNORE_DURATION)
    }
}
