//! The in-memory state of a group's log: its bounds, hard state and recent entries (the *tail*). This module
//! does no I/O or locking. The `log` module holds the lock.

use std::collections::VecDeque;

use bytes::Bytes;
use warren_types::LogIndex;

use crate::LogEntry;

/// The memory that a cached entry occupies in addition to its payload, in bytes.
const ENTRY_OVERHEAD: usize = std::mem::size_of::<LogEntry>();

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

    /// Returns the size of the tail entries that are already on disk, in bytes.
    pub(crate) fn evictable_bytes(&self) -> usize {
        let undurable = self.next.saturating_sub(self.durable_next.max(self.tail_first()));
        if undurable == 0 {
            return self.tail_bytes;
        }
        let kept: usize = self
            .tail
            .iter()
            .rev()
            .take(usize::try_from(undurable).unwrap_or(usize::MAX))
            .map(entry_bytes)
            .sum();
        self.tail_bytes - kept
    }

    /// Evicts about `bytes` of the oldest durable entries from memory. Returns the number of bytes
    /// freed.
    pub(crate) fn evict(&mut self, bytes: usize) -> usize {
        let mut freed = 0;
        while freed < bytes && self.tail_first() < self.durable_next.min(self.next) {
            match self.tail.pop_front() {
                Some(entry) => freed += entry_bytes(&entry),
                None => break,
            }
        }
        self.tail_bytes -= freed;
        freed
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
