//! Tracks the log entries that still contain bodies of live messages.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::QueueId;

use super::filed::FiledWeights;
use super::runs::{MESSAGE_WEIGHT, Run};

/// An index of the log entries that have live messages. Once an entry's bodies have been moved to the message
/// store, it stays in the index only if some of them are shared between queues. Shared bodies are freed
/// together when the entry's last message is settled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    /// The highest log index whose bodies have been moved out of the log. It differs between replicas
    /// and is not part of the replicated state.
    moved: u64,
    entries: BTreeMap<u64, Entry>,
    /// Moved entries whose last message was settled since the last checkpoint.
    freed: BTreeSet<u64>,
    /// Approximate size of the bodies in the message store that became garbage since the last
    /// checkpoint.
    freed_bytes: u64,
    /// The moved entries that are in body files rather than in the message store.
    pub(super) filed: FiledWeights,
}

#[derive(Clone, Debug, Default)]
struct Entry {
    live: u32,
    shared: bool,
    /// Queue and first position of the entry's runs; empty once the bodies are moved.
    runs: Vec<(QueueId, u64)>,
}

/// A log entry whose bodies must be moved before it is purged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnmovedEntry {
    pub(crate) entry: u64,
    /// Queue and first position of each of the entry's runs.
    pub(crate) runs: Vec<(QueueId, u64)>,
}

impl Journal {
    pub(crate) fn new(moved: u64) -> Self {
        Self { moved, ..Self::default() }
    }

    pub(crate) fn moved(&self) -> u64 {
        self.moved
    }

    pub(crate) fn is_moved(&self, entry: u64) -> bool {
        entry <= self.moved
    }

    /// Registers a new run.
    pub(crate) fn add(&mut self, queue: QueueId, run: &Run) {
        let moved = self.is_moved(run.entry);
        let entry = self.entries.entry(run.entry).or_default();
        entry.live = entry.live.saturating_add(run.live);
        entry.shared |= run.is_shared();
        if !moved {
            entry.runs.push((queue, run.first));
        }
    }

    /// Records that `settled` messages of the entry at `index` were settled. `bytes` is their total body
    /// size. Returns whether they are in the message store.
    pub(crate) fn release(&mut self, index: u64, settled: u32, bytes: u64) -> bool {
        let mut is_stored = self.is_moved(index);
        if is_stored && let Some(weight) = self.filed.of_entry(index) {
            let released = bytes + u64::from(settled) * MESSAGE_WEIGHT;
            debug_assert!(released <= *weight, "an extent's weight is the sum of its runs' weights");
            *weight = weight.saturating_sub(released);
            is_stored = false;
        }
        if is_stored {
            self.freed_bytes = self.freed_bytes.saturating_add(bytes);
        }
        let Some(entry) = self.entries.get_mut(&index) else {
            return is_stored;
        };
        entry.live = entry.live.saturating_sub(settled);
        if entry.live == 0 {
            self.entries.remove(&index);
            if is_stored {
                self.freed.insert(index);
            }
        }
        is_stored
    }

    /// Returns the entries at or below `up_to` that still hold needed bodies.
    pub(crate) fn unmoved(&self, up_to: u64) -> Vec<UnmovedEntry> {
        self.all_unmoved().take_while(|unmoved| unmoved.entry <= up_to).collect()
    }

    /// Iterates over all entries that still hold needed bodies.
    pub(crate) fn all_unmoved(&self) -> impl Iterator<Item = UnmovedEntry> {
        let entries = self.entries.range(self.moved.saturating_add(1)..);
        entries.map(|(index, entry)| UnmovedEntry { entry: *index, runs: entry.runs.clone() })
    }

    /// Returns the first entry with needed bodies that have not left the log.
    pub(crate) fn first_unmoved(&self) -> Option<u64> {
        self.entries.range(self.moved.saturating_add(1)..).next().map(|(index, _)| *index)
    }

    /// Records that the bodies of entries at or below `up_to` have left the log.
    pub(crate) fn set_moved(&mut self, up_to: u64) {
        if up_to <= self.moved {
            return;
        }
        let done: Vec<u64> = self
            .entries
            .range(self.moved.saturating_add(1)..=up_to)
            .filter(|(_, entry)| !entry.shared)
            .map(|(index, _)| *index)
            .collect();
        for index in done {
            self.entries.remove(&index);
        }
        for (_, entry) in self.entries.range_mut(self.moved.saturating_add(1)..=up_to) {
            entry.runs = Vec::new();
        }
        self.moved = up_to;
    }

    /// Removes moved entries that have no shared bodies. Called after a restart.
    pub(crate) fn prune_moved(&mut self) {
        let moved = self.moved;
        self.entries.retain(|index, entry| *index > moved || entry.shared);
    }

    /// Returns whether the entry is tracked and has messages that are shared between queues.
    pub(crate) fn has_shared_bodies(&self, entry: u64) -> bool {
        self.entries.get(&entry).is_some_and(|entry| entry.shared)
    }

    pub(crate) fn take_freed_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.freed_bytes)
    }

    pub(crate) fn take_freed(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.freed)
    }
}
