//! Compact storage for a queue's runs, at 40 bytes per run.

use std::collections::BTreeMap;

use warren_types::UnixMillis;

/// Maximum number of runs per block, so that a removal moves at most 5 KiB.
const BLOCK_RUNS: usize = 128;

/// The top bit of `ordinal`. It is set if any message in the entry was routed to several queues.
const SHARED: u32 = 1 << 31;

/// The weight of a message in addition to its body: about the smallest encoding of the rest, in bytes.
pub(super) const MESSAGE_WEIGHT: u64 = 16;

/// A range of consecutive positions in one queue whose messages arrived in the same log entry. It covers the
/// entry's messages from index `ordinal` onwards that are routed to the queue. A message takes one position
/// for each time it lists the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The first position.
    pub first: u64,
    /// The index of the log entry that contains the messages.
    pub entry: u64,
    /// Number of positions.
    pub count: u32,
    /// Number of positions that are not settled.
    pub live: u32,
    /// Total size of the bodies at all positions, in bytes.
    pub bytes: u32,
    ordinal: u32,
    /// The leader's timestamp in the log entry, or 0 if the run was stored by a version that did not record
    /// it.
    pub time: UnixMillis,
}

impl Run {
    pub(crate) fn new(first: u64, entry: u64, ordinal: u32, shared: bool, time: UnixMillis) -> Self {
        let ordinal = ordinal & !SHARED | if shared { SHARED } else { 0 };
        Self { first, entry, count: 0, live: 0, bytes: 0, ordinal, time }
    }

    /// Returns the index of the run's first message in the entry, counted across all of the entry's enqueues.
    pub(crate) fn ordinal(&self) -> u32 {
        self.ordinal & !SHARED
    }

    /// Returns whether any message in the entry was routed to several queues.
    pub(crate) fn is_shared(&self) -> bool {
        self.ordinal & SHARED != 0
    }

    /// Returns the last position.
    pub(crate) fn last(&self) -> u64 {
        self.first.saturating_add(u64::from(self.count).saturating_sub(1))
    }

    /// Estimates the total body size of the unsettled positions by assuming equal body sizes. The result is
    /// exact when none or all are settled.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.bytes_of(self.live.into())
    }

    /// Estimates the total body size of this many of the run's messages.
    pub(crate) fn bytes_of(&self, messages: u64) -> u64 {
        (u64::from(self.bytes) * messages).checked_div(self.count.into()).unwrap_or_default()
    }

    /// Returns a measure of the disk space that the run needs. It is zero only if all positions are settled.
    pub(crate) fn weight(&self) -> u64 {
        self.live_bytes() + u64::from(self.live) * MESSAGE_WEIGHT
    }

    /// Extends the run by one position.
    pub(crate) fn grow(&mut self, bytes: usize) {
        self.count += 1;
        self.live += 1;
        self.bytes = self.bytes.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
    }
}

/// A queue's runs, stored in order in blocks. A block's key is at most the position of its first run, and
/// greater than all positions in earlier blocks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Runs {
    blocks: BTreeMap<u64, Vec<Run>>,
    len: usize,
}

impl Runs {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the last run.
    pub(crate) fn last(&self) -> Option<&Run> {
        self.blocks.values().next_back().and_then(|block| block.last())
    }

    /// Appends a run.
    pub(crate) fn push(&mut self, run: Run) {
        self.len += 1;
        match self.blocks.values_mut().next_back() {
            Some(block) if block.len() < BLOCK_RUNS => block.push(run),
            Some(_) | None => {
                self.blocks.insert(run.first, vec![run]);
            }
        }
    }

    /// Returns the first run that ends at or after `position`.
    pub(crate) fn next_from(&self, position: u64) -> Option<Run> {
        self.iter_from(position).next().copied()
    }

    /// Returns all runs that end at or after `position`.
    pub(crate) fn iter_from(&self, position: u64) -> impl Iterator<Item = &Run> {
        let start = self.blocks.range(..=position).next_back().map_or(position, |(key, _)| *key);
        self.blocks.range(start..).flat_map(move |(_, block)| {
            let skip = block.partition_point(|run| run.last() < position);
            block.iter().skip(skip)
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Run> {
        self.blocks.values().flatten()
    }

    /// Returns the runs that arrived in a log entry.
    pub(crate) fn of_entry(&self, entry: u64) -> impl Iterator<Item = &Run> {
        // Entries ascend with positions, so this bisects the positions.
        let (mut low, mut high) = (0, self.last().map_or(0, |run| run.first));
        while low < high {
            let middle = low.midpoint(high);
            match self.next_from(middle) {
                Some(run) if run.entry < entry => low = run.last().saturating_add(1),
                Some(run) => high = middle.min(run.first),
                None => high = middle,
            }
        }
        self.iter_from(low).take_while(move |run| run.entry == entry)
    }

    /// Returns the run that begins at `first`.
    pub(crate) fn at(&self, first: u64) -> Option<&Run> {
        let (_, block) = self.blocks.range(..=first).next_back()?;
        let at = block.binary_search_by_key(&first, |run| run.first).ok()?;
        block.get(at)
    }

    /// Replaces the stored run that has the same first position as `run`.
    pub(crate) fn set(&mut self, run: Run) {
        if let Some((_, block)) = self.blocks.range_mut(..=run.first).next_back()
            && let Ok(at) = block.binary_search_by_key(&run.first, |run| run.first)
            && let Some(old) = block.get_mut(at)
        {
            *old = run;
        }
    }

    /// Removes the run that begins at `first`.
    pub(crate) fn remove(&mut self, first: u64) {
        let Some((&key, block)) = self.blocks.range_mut(..=first).next_back() else {
            return;
        };
        if let Ok(at) = block.binary_search_by_key(&first, |run| run.first) {
            block.remove(at);
            self.len -= 1;
            if block.is_empty() {
                self.blocks.remove(&key);
            } else if block.len() * 4 <= block.capacity() {
                block.shrink_to_fit();
            }
        }
    }

    /// Returns the approximate memory used by the runs, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.blocks.values().map(|block| block.capacity() * std::mem::size_of::<Run>() + 64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(first: u64, count: u32) -> Run {
        Run { count, live: count, ..Run::new(first, first, 0, false, UnixMillis(0)) }
    }

    #[test]
    fn a_run_takes_40_bytes() {
        assert_eq!(std::mem::size_of::<Run>(), 40);
    }

    #[test]
    fn long_backlog_has_low_memory_overhead() {
        let mut runs = Runs::default();
        for first in 0..100_000 {
            runs.push(run(first * 2, 2));
        }
        assert!(runs.memory() < 100_000 * 42, "{}", runs.memory());
    }

    #[test]
    fn a_position_is_found_after_any_removal() {
        let mut runs = Runs::default();
        for first in 0..1000 {
            runs.push(run(first * 3, 3));
        }
        for first in (0..1000).filter(|first| first % 7 != 0) {
            runs.remove(first * 3);
        }
        assert_eq!(runs.len(), 143);
        for position in 0..3000_u64 {
            let expected = (position / 3..1000).find(|first| first % 7 == 0).map(|first| first * 3);
            assert_eq!(runs.next_from(position).map(|run| run.first), expected, "position {position}");
        }
        assert_eq!(runs.at(21).map(|run| run.first), Some(21));
        assert_eq!(runs.at(22), None);
    }
}
