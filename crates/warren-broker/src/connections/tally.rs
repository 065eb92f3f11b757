//! Counts by name, for limits that must not scan the connections.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A count for each virtual host or user. A name whose count is 0 takes no memory.
#[derive(Debug, Default)]
pub(super) struct Tally(Mutex<HashMap<Arc<str>, u64>>);

impl Tally {
    pub(super) fn get(&self, name: &str) -> u64 {
        self.0.lock().get(name).copied().unwrap_or_default()
    }

    /// Returns the sum over all names.
    pub(super) fn total(&self) -> u64 {
        self.0.lock().values().sum()
    }

    /// Records that one connection's part of the count went from `before` to `now`.
    pub(super) fn change(&self, name: &Arc<str>, before: u64, now: u64) {
        let mut counts = self.0.lock();
        let count = counts.entry(Arc::clone(name)).or_default();
        *count = count.saturating_add(now).saturating_sub(before);
        if *count == 0 {
            counts.remove(name);
        }
    }
}
