//! The load of the shards that this node and its peers lead, as last reported (see `placement`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_types::{NodeId, ShardId};

/// How long a report of a shard's or a peer's load, or an accepted offer, stays valid.
pub(super) const VALID_FOR: Duration = Duration::from_secs(5);

/// A shard's placement state, which a planned transfer passes to the next leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlacementState {
    /// The number of recent moves.
    pub recent_moves: u8,
    /// Whether the shard stays on its leader rather than return to its preferred leader.
    pub is_held: bool,
}

/// The loads of this node's shards and of its peers.
#[derive(Default)]
pub(crate) struct Loads {
    pub(super) shards: BTreeMap<ShardId, Report>,
    pub(super) peers: BTreeMap<NodeId, (u64, Instant)>,
    /// The attachments of accepted offers, and when they arrived.
    attachments: BTreeMap<ShardId, (Bytes, Instant)>,
    pub(super) last_polled: Option<Instant>,
    pub(super) last_balanced: Option<Instant>,
}

/// The latest load and state of a shard that this node leads or is about to lead.
pub(super) struct Report {
    pub(super) load: u64,
    pub(super) state: PlacementState,
    pub(super) at: Instant,
}

impl Loads {
    pub(super) fn state(&self, shard: ShardId) -> PlacementState {
        let report = self.shards.get(&shard).filter(|report| report.at.elapsed() < VALID_FOR);
        report.map(|report| report.state).unwrap_or_default()
    }

    pub(super) fn keep_attachment(&mut self, shard: ShardId, attachment: Bytes) {
        // A transfer may fail after its offer was accepted.
        self.attachments.retain(|_, (_, at)| at.elapsed() < VALID_FOR);
        self.attachments.insert(shard, (attachment, Instant::now()));
    }

    pub(super) fn take_attachment(&mut self, shard: ShardId) -> Bytes {
        let valid = self.attachments.remove(&shard).filter(|(_, at)| at.elapsed() < VALID_FOR);
        valid.map(|(attachment, _)| attachment).unwrap_or_default()
    }

    pub(super) fn total(&self) -> u64 {
        let valid = self.shards.values().filter(|report| report.at.elapsed() < VALID_FOR);
        valid.fold(0, |sum, report| sum.saturating_add(report.load))
    }
}
