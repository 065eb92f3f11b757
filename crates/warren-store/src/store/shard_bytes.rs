//! Estimates the disk space of a replica.

use warren_types::{GroupId, ShardId};

use super::Store;
use crate::replica::state::LockedState;

/// The approximate size of a run in a checkpoint, with the location of its log entry.
const RUN_BYTES: u64 = 64;

impl Store {
    /// Estimates the disk space that a copy of this node's replica of a shard takes, in bytes. This covers the
    /// messages of queues, histories and streams, wherever they are stored, and leaves out the garbage that a copy
    /// would not receive. Returns 0 if no replica is open.
    ///
    /// Does no I/O. The cost is linear in the shard's non-empty queues, files and log entries with live messages.
    #[must_use]
    pub fn shard_bytes(&self, shard: ShardId) -> u64 {
        let Some(replica) = self.0.replicas.lock().get(&shard).cloned() else { return 0 };
        let log_bytes = self.0.core.wal.group_bytes(GroupId::from(shard));
        let locked = replica.locked.lock();
        let logged_streams: u64 = locked.state.streams.values().map(|stream| stream.logged_bytes()).sum();
        queue_bytes(&locked, log_bytes) + locked.segments.needed_bytes() + logged_streams
    }
}

/// Estimates the size of the queues' messages. A shared body has a weight in each of its queues but is stored once, so
/// the weights in the log and in body files are limited to the size of these.
fn queue_bytes(locked: &LockedState, log_bytes: u64) -> u64 {
    let state = &locked.state;
    let total_weight: u64 = state.full_queues().map(|(_, queue)| queue.weight()).sum();
    let logged_weight: u64 = state.unmoved(0).map(|(_, entry)| entry.weight).sum();
    let (mut filed_weight, mut filed_bytes) = (0, 0);
    for extent in locked.bodies.extents() {
        let weight = state.filed().weight(extent.first());
        filed_weight += weight;
        filed_bytes += extent.live_bytes(weight);
    }
    // The rest is in the message store, or in the files of a checkpoint that is not complete yet.
    let other_weight = total_weight.saturating_sub(logged_weight + filed_weight);
    logged_weight.min(log_bytes) + filed_bytes + other_weight + state.runs() as u64 * RUN_BYTES
}
