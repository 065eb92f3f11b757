//! Tracks how much of each extent of a body file is live. Like the rest of the journal, this is not replicated.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The log indexes of each extent and the weight of their live messages, by the extent's first index.
#[derive(Clone, Debug, Default)]
pub(crate) struct FiledWeights(BTreeMap<u64, (Arc<[u64]>, u64)>);

impl FiledWeights {
    pub(crate) fn insert(&mut self, entries: &Arc<[u64]>, weight: u64) {
        self.0.extend(entries.first().map(|first| (*first, (Arc::clone(entries), weight))));
    }

    pub(crate) fn remove(&mut self, first: u64) {
        self.0.remove(&first);
    }

    pub(crate) fn weight(&self, first: u64) -> u64 {
        self.0.get(&first).map_or(0, |(_, weight)| *weight)
    }

    /// Returns the weight of the extent that lists an entry.
    pub(super) fn of_entry(&mut self, entry: u64) -> Option<&mut u64> {
        let (_, (entries, weight)) = self.0.range_mut(..=entry).next_back()?;
        entries.binary_search(&entry).ok().map(|_| weight)
    }

    /// Removes the extents without live messages, and returns their first indexes.
    pub(crate) fn take_empty(&mut self) -> impl Iterator<Item = u64> {
        self.0.extract_if(.., |_, (_, weight)| *weight == 0).map(|(first, _)| first)
    }
}
