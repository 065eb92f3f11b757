//! The nodes that were asked to resign (see `step_down`), and what follows for them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use warren_types::NodeId;

/// For how long the leaders of such a node are ignored: longer than their leases.
pub(crate) const IGNORED: Duration = Duration::from_secs(2);
/// For how long it is given no leadership back. A delay that lasts is found by then.
const REST: Duration = Duration::from_secs(15);

/// The nodes, and when they were asked last.
#[derive(Debug, Default)]
pub(crate) struct Asked(Mutex<BTreeMap<NodeId, Instant>>);

impl Asked {
    pub(crate) fn note(&self, node: NodeId) {
        self.0.lock().insert(node, Instant::now());
    }

    fn within(&self, node: NodeId, time: Duration) -> bool {
        self.0.lock().get(&node).is_some_and(|since| since.elapsed() < time)
    }

    /// Whether a node is to get no leadership.
    pub(crate) fn rests(&self, node: NodeId) -> bool {
        self.within(node, REST)
    }

    /// Whether entries and heartbeats of leaders on a node are left unanswered.
    pub(crate) fn ignores(&self, node: NodeId) -> bool {
        self.within(node, IGNORED)
    }
}
