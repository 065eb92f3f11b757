//! The in-memory state of a group's log: its bounds, hard state and recent entries (the *tail*). This module
//! does no I/O or locking. The `log` module holds the lock.

use std::collections::VecDeque;

use bytes::Bytes;
use warren_types::LogIndex;

use crate::LogEntry;

/// The memory that a cached entry occupies in addition to its payload, in bytes: its slot and a spare one in the
/// tail, the payload's reference count, and on a follower the headers of the request whose buffer the payload shares.
const ENTRY_OVERHEAD: usize = 256;

/// The size to which a tail shrinks when its entries have been applied, unless readers need more. It covers the
/// entries that a deferred follower has not received.
const RETAINED_MIN_BYTES: usize = 256 << 10;
/// How much more a tail retains after each read that had to go to disk, and the limit of that growth.
const RETAINED_STEP_BYTES: usize = 512 << 10;
const RETAINED_EXTRA_MAX_BYTES: usize = 16 << 20;
/// The number of appended bytes after which a tail retains one byte less.
const RETAINED_DECAY: usize = 256;

/// The entries that an eviction may remove from a tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evictable {
    /// Those that are on disk and applied.
    Applied,
    /// All that are on disk. The others among them will be read back to be applied.
    Durable,
}

/// The state of one group's log. The log contains the entries `first..next`, and `tail` caches the most
/// recent ones.
#[derive(Debug, Default)]
pub(crate) struct LogState {
    /// The index of the first entry, if there is one.
    pub(crate) first: u64,
    /// The index after the last entry; equal to `first` when the log is empty.
    pub(crate) next: u64,
    /// The most recent entries, ending at index `next - 1`.
    tail: VecDeque<LogEntry>,
    tail_bytes: usize,
    /// The bytes that the tail retains in addition to [`RETAINED_MIN_BYTES`], because readers lag.
    retained_extra_bytes: usize,
    /// The index after the last applied entry, or 0 if none has been applied since the start.
    applied_next: u64,
    /// The index of the first entry that is not on disk yet.
    pub(crate) durable_next: u64,
    /// The number of truncations so far. Used to avoid marking new entries as durable when an fsync completes
    /// for the truncated entries that they replaced.
    pub(crate) truncations: u64,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
    /// The marker that the caller passed to the last purge.
    pub(crate) purged: Option<Bytes>,
    /// The highest index that a checkpoint covers, or `None` if there has been no checkpoint yet.
    pub(crate) floor: Option<u64>,
}

impl LogState {
    pub(crate) fn is_empty(&self) -> bool {
        self.first >= self.next
    }

    /// Returns the first index in the tail, or `next` if the tail is empty.
    pub(crate) fn tail_first(&self) -> u64 {
        self.next.saturating_sub(self.tail.len() as u64)
    }

    /// Returns the index that the next entry must have. Returns `None` if any index is allowed, because
    /// nothing was ever appended or purged.
    pub(crate) fn expected(&self) -> Option<u64> {
        (!self.is_empty() || self.purged.is_some() || self.first != 0).then_some(self.next)
    }

    /// Appends consecutive entries and returns the number of bytes added to the tail. The caller must check
    /// the first index against [`LogState::expected`].
    pub(crate) fn append(&mut self, entries: &[LogEntry]) -> usize {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return 0;
        };
        if self.is_empty() && self.expected().is_none() {
            self.first = first.index.0;
            self.durable_next = first.index.0;
        }
        self.next = last.index.0.saturating_add(1);
        self.tail.extend(entries.iter().cloned());
        let grown: usize = entries.iter().map(entry_bytes).sum();
        self.tail_bytes += grown;
        self.retained_extra_bytes = self.retained_extra_bytes.saturating_sub(grown / RETAINED_DECAY);
        grown
    }

    /// Removes all entries starting at `from`. Returns the number of bytes freed from the tail.
    pub(crate) fn truncate(&mut self, from: u64) -> usize {
        let before = self.tail_bytes;
        while self.next > from.max(self.first) {
            if let Some(entry) = self.tail.pop_back() {
                self.tail_bytes -= entry_bytes(&entry);
            }
            if self.tail.is_empty() {
                self.next = from.max(self.first);
                break;
            }
            self.next -= 1;
        }
        self.durable_next = self.durable_next.min(self.next);
        self.truncations += 1;
        before - self.tail_bytes
    }

    /// Removes all entries at or below `up_to`, which may be beyond the last one. Returns the
    /// number of bytes freed from the tail.
    pub(crate) fn purge(&mut self, up_to: u64) -> usize {
        let before = self.tail_bytes;
        let first = up_to.saturating_add(1);
        if first <= self.first {
            return 0;
        }
        while self.tail_first() < first.min(self.next) {
            match self.tail.pop_front() {
                Some(entry) => self.tail_bytes -= entry_bytes(&entry),
                None => break,
            }
        }
        self.first = first;
        self.next = self.next.max(first);
        self.durable_next = self.durable_next.max(first);
        before - self.tail_bytes
    }

    /// Removes everything but the vote. Returns the number of bytes freed from the tail.
    pub(crate) fn forget(&mut self) -> usize {
        let (vote, truncations) = (self.vote.take(), self.truncations + 1);
        let before = std::mem::replace(self, Self { vote, truncations, ..Self::default() });
        before.tail_bytes
    }

    /// Returns the size of the tail's entries that are not applied yet, in bytes.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.tail_from(self.applied_next).map(entry_bytes).sum()
    }

    /// Returns the size of the tail's entries in `scope`, in bytes.
    pub(crate) fn evictable_bytes(&self, scope: Evictable) -> usize {
        self.tail_bytes - self.tail_from(self.end_of(scope)).map(entry_bytes).sum::<usize>()
    }

    fn end_of(&self, scope: Evictable) -> u64 {
        let durable_end = self.durable_next.min(self.next);
        match scope {
            Evictable::Applied => durable_end.min(self.applied_next),
            Evictable::Durable => durable_end,
        }
    }

    /// Evicts about `bytes` of the oldest entries in `scope` from memory. Returns the number of bytes freed.
    pub(crate) fn evict(&mut self, scope: Evictable, bytes: usize) -> usize {
        let mut freed = 0;
        while freed < bytes && self.tail_first() < self.end_of(scope) {
            match self.tail.pop_front() {
                Some(entry) => freed += entry_bytes(&entry),
                None => break,
            }
        }
        self.tail_bytes -= freed;
        freed
    }

    /// Evicts durable entries up to `applied` that are unlikely to be read again. Returns the number of bytes freed.
    pub(crate) fn evict_applied(&mut self, applied: u64) -> usize {
        self.applied_next = applied.saturating_add(1);
        let (before, retained) = (self.tail_bytes, RETAINED_MIN_BYTES + self.retained_extra_bytes);
        while let Some(entry) = self.tail.pop_front_if(|entry| {
            entry.index.0 <= applied
                && entry.index.0 < self.durable_next
                && self.tail_bytes - entry_bytes(entry) >= retained
        }) {
            self.tail_bytes -= entry_bytes(&entry);
        }
        before - self.tail_bytes
    }

    /// Records that a reader needs an entry that is no longer in the tail.
    pub(crate) fn on_miss(&mut self) {
        self.retained_extra_bytes =
            RETAINED_EXTRA_MAX_BYTES.min(self.retained_extra_bytes + RETAINED_STEP_BYTES);
    }

    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    /// Returns the tail's entries starting at index `from`.
    pub(crate) fn tail_from(&self, from: u64) -> impl Iterator<Item = &LogEntry> {
        let skipped = from.saturating_sub(self.tail_first());
        self.tail.iter().skip(usize::try_from(skipped).unwrap_or(usize::MAX))
    }

    /// Returns the indexes of the first and last entry, or `None` if the log is empty.
    pub(crate) fn first_last(&self) -> Option<(LogIndex, LogIndex)> {
        (!self.is_empty()).then(|| (LogIndex(self.first), LogIndex(self.next - 1)))
    }
}

pub(crate) fn entry_bytes(entry: &LogEntry) -> usize {
    entry.payload.len() + ENTRY_OVERHEAD
}

#[cfg(test)]
mod tests {
    use warren_types::{NodeId, Term};

    use super::*;

    const ENTRY_BYTES: usize = RETAINED_MIN_BYTES / 4;

    /// Appends entries that are not durable yet.
    fn append(state: &mut LogState, count: usize) {
        let payload = Bytes::from(vec![0; ENTRY_BYTES - ENTRY_OVERHEAD]);
        for _ in 0..count {
            let (index, payload) = (LogIndex(state.next), payload.clone());
            state.append(&[LogEntry { index, term: Term(1), node: NodeId(1), kind: 0, payload }]);
        }
    }

    #[test]
    fn only_applied_and_durable_entries_are_evicted_early() {
        let mut state = LogState::default();
        append(&mut state, 20);
        state.durable_next = 10;
        assert_eq!((state.evict_applied(2), state.tail_first()), (3 * ENTRY_BYTES, 3));
        assert_eq!((state.evict_applied(19), state.tail_first()), (7 * ENTRY_BYTES, 10));
        state.durable_next = 20;
        state.evict_applied(19);
        assert_eq!(state.tail_bytes(), RETAINED_MIN_BYTES);
    }

    #[test]
    fn a_tail_retains_few_entries_however_small_they_are() {
        let mut state = LogState::default();
        for index in (0..5000).map(LogIndex) {
            state.append(&[LogEntry {
                index,
                term: Term(1),
                node: NodeId(1),
                kind: 0,
                payload: Bytes::new(),
            }]);
        }
        state.durable_next = state.next;
        state.evict_applied(state.next);
        assert_eq!(state.tail.len(), 1024);
    }

    #[test]
    fn a_tail_retains_more_while_readers_miss_it() {
        let mut state = LogState::default();
        let retained_after = |state: &mut LogState, entries| {
            append(state, entries);
            state.durable_next = state.next;
            state.evict_applied(state.next);
            state.tail_bytes()
        };
        state.on_miss();
        assert_eq!(retained_after(&mut state, 20), RETAINED_MIN_BYTES + RETAINED_STEP_BYTES);
        let entries = RETAINED_STEP_BYTES * RETAINED_DECAY / ENTRY_BYTES;
        assert_eq!(retained_after(&mut state, entries), RETAINED_MIN_BYTES);
    }
}
