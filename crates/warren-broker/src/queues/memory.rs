//! The memory that a node's hosts may use for messages. All of it shrinks while the node is close to its memory alarm.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;
use warren_catalogue::SHARD_COUNT_MAX;
use warren_proto::shard::ImportedMessage;
use warren_store::{Spill, Store, simulation};
use warren_types::QueueHost;

/// The share of the memory watermark that the newest transient messages may take, and its bounds in bytes.
const WINDOW_DIVISOR: u64 = 12;
const WINDOW_MIN_BYTES: u64 = 4 << 20;
const WINDOW_MAX_BYTES: u64 = 64 << 20;
/// Simulated clients send little.
const SIMULATED_WINDOW_BYTES: u64 = 4 << 10;
/// Spilled messages up to the window divided by this are not written. They are mostly a few stragglers.
const UNWRITTEN_DIVISOR: u64 = 8;
/// A host of transient queues gets at most the cache divided by this, because its share comes on top of the shards'.
const TRANSIENT_CACHE_DIVISOR: u32 = 16;
/// The factor by which the caches shrink.
const SHORT_DIVISOR: u64 = 8;

/// The limits that all hosts of a node share, and its spilled messages.
#[derive(Debug)]
pub(crate) struct HostMemory {
    cache_bytes: u64,
    window_bytes: u64,
    is_short: AtomicBool,
    /// The memory that the hosts' caches take.
    cached_bytes: AtomicU64,
    /// The number of slots that share the window.
    used_slots: AtomicU64,
    spill: Spill,
    has_spilled: Notify,
}

impl HostMemory {
    /// `watermark` is 0 if the node has no memory alarm.
    pub(crate) fn new(cache_bytes: u64, watermark: u64, store: &Store) -> Self {
        let window_bytes = match watermark {
            _ if simulation::is_on() => SIMULATED_WINDOW_BYTES,
            0 => WINDOW_MAX_BYTES,
            _ => (watermark / WINDOW_DIVISOR).clamp(WINDOW_MIN_BYTES, WINDOW_MAX_BYTES),
        };
        let spill = store.spill(usize::try_from(window_bytes / UNWRITTEN_DIVISOR).unwrap_or(usize::MAX));
        let (is_short, cached_bytes, used_slots, has_spilled) = Default::default();
        Self { cache_bytes, window_bytes, is_short, cached_bytes, used_slots, spill, has_spilled }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    pub(crate) fn set_short(&self, is_short: bool) {
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    /// Returns one host's part of the node's cache, which shrinks when shards are added.
    pub(super) fn cache_share(&self, host: QueueHost, shards: u32) -> u64 {
        share(self.shrunk(self.cache_bytes), host, shards)
    }

    /// Returns the memory for one slot's newest messages.
    pub(super) fn transient_window(&self) -> u64 {
        self.shrunk(self.window_bytes) / self.used_slots.load(Ordering::Relaxed).max(1)
    }

    pub(super) fn add_used_slot(&self) {
        self.used_slots.fetch_add(1, Ordering::Relaxed);
    }

    /// Drops the spilled messages of the previous hosts.
    pub(super) fn reset_transient(&self) {
        self.spill.clear();
        self.used_slots.store(0, Ordering::Relaxed);
    }

    /// Returns the size of the spilled messages that may wait for the disk before their publishers do.
    pub(super) fn unwritten_limit(&self) -> u64 {
        if simulation::is_on() { WINDOW_MIN_BYTES } else { self.window_bytes * 2 }
    }

    /// Returns whether so many spilled messages wait for the disk that publishers are blocked.
    pub(crate) fn is_overflowing(&self) -> bool {
        self.spill.usage().memory >= self.unwritten_limit()
    }

    pub(crate) fn cached_bytes(&self) -> u64 {
        self.cached_bytes.load(Ordering::Relaxed)
    }

    /// Replaces a host's earlier report of its cache's size.
    pub(super) fn report_cached(&self, reported: &mut u64, bytes: u64) {
        self.cached_bytes
            .fetch_add(bytes.wrapping_sub(std::mem::replace(reported, bytes)), Ordering::Relaxed);
    }

    pub(crate) fn spill(&self) -> &Spill {
        &self.spill
    }

    pub(super) fn add_spilled(&self, messages: Vec<ImportedMessage>) {
        if !messages.is_empty() {
            self.spill.add(messages);
            self.has_spilled.notify_one();
        }
    }

    /// Waits until messages have been spilled since the last call. Cancel safe.
    pub(crate) async fn spilled(&self) {
        self.has_spilled.notified().await;
    }

    fn shrunk(&self, bytes: u64) -> u64 {
        if self.is_short() { bytes / SHORT_DIVISOR } else { bytes }
    }
}

/// The hosts of transient queues start before a new node has the catalogue, and so with 0 `shards`. They get the
/// smallest share until then, because a share that shrinks later does not evict the messages that are already cached.
fn share(cache_bytes: u64, host: QueueHost, shards: u32) -> u64 {
    let divisor = match host {
        _ if shards == 0 => SHARD_COUNT_MAX,
        QueueHost::Shard(_) => shards,
        QueueHost::Node(..) => shards.max(TRANSIENT_CACHE_DIVISOR),
    };
    cache_bytes / u64::from(divisor)
}

#[cfg(test)]
mod tests {
    use warren_types::{NodeId, ShardId, Slot};

    use super::*;

    const CACHE_BYTES: u64 = 128 << 20;
    const TRANSIENT: QueueHost = QueueHost::Node(NodeId(1), Slot::FIRST);

    #[test]
    fn a_share_of_the_cache_does_not_shrink_when_the_catalogue_arrives() {
        let share = |shards| share(CACHE_BYTES, TRANSIENT, shards);
        assert_eq!(share(16), 8 << 20);
        assert!((1..=SHARD_COUNT_MAX).all(|shards| share(0) <= share(shards)));
    }

    #[test]
    fn only_a_shard_gets_the_whole_cache_of_a_cluster_with_one_shard() {
        assert_eq!(share(CACHE_BYTES, QueueHost::Shard(ShardId(1)), 1), CACHE_BYTES);
        assert_eq!(share(CACHE_BYTES, TRANSIENT, 1), 8 << 20);
    }
}
