//! What the metadata leader's planning shares with the broker: its decisions, and what it is waiting for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::broadcast;
use warren_catalogue::planner::{Demand, DiskUsage, Obstacle};
use warren_types::{NodeId, ShardId};

/// The number of decisions that wait for a subscriber. One pass can change the number of copies of every shard.
const DECISIONS_MAX: usize = 2048;

/// A decision about placement, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The kind of decision, without names.
    pub action: &'static str,
    /// The shard or node that it is about.
    pub subject: String,
    /// A sentence that says what happens, and why.
    pub summary: String,
}

/// The result of the metadata leader's last pass.
#[derive(Clone, Debug, Default)]
pub struct PlacementReport {
    /// The reasons why shards do not have their copies.
    pub obstacles: Vec<Obstacle>,
    /// The time until each unreachable node's replicas are rebuilt. It is empty if repairs are off.
    pub time_to_repair: BTreeMap<NodeId, Duration>,
    /// What the shards' queues ask for.
    pub demands: Arc<BTreeMap<ShardId, Demand>>,
}

/// A measurement of this node's disk.
#[derive(Clone)]
pub(crate) struct Measurement {
    pub(crate) usage: DiskUsage,
    pub(crate) at: Instant,
    pub(crate) duration: Duration,
}

pub(crate) struct SharedPlacement {
    /// Empty unless this node is the metadata leader.
    pub(crate) report: Mutex<PlacementReport>,
    pub(crate) decisions: broadcast::Sender<Decision>,
    /// Held while a thread measures the disk.
    pub(crate) measuring: Arc<tokio::sync::Mutex<()>>,
    pub(crate) measurement: Mutex<Option<Measurement>>,
    /// The free space below which this node raises its disk alarm.
    pub(crate) reserved_bytes: AtomicU64,
}

impl Default for SharedPlacement {
    fn default() -> Self {
        Self {
            report: Mutex::default(),
            decisions: broadcast::Sender::new(DECISIONS_MAX),
            measuring: Arc::default(),
            measurement: Mutex::default(),
            reserved_bytes: AtomicU64::default(),
        }
    }
}
