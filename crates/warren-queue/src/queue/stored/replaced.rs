//! The messages that a publisher replaced while a consumer held them. They are stale if they return to the queue.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Position, PositionRange};

use super::StoredState;
use super::format::StateEntry;

#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// The position of each message's entry.
    entries: BTreeMap<Position, Position>,
    /// The messages that may have returned since they were last checked.
    unchecked: BTreeSet<Position>,
}

impl Replaced {
    /// Adds a stored entry, and returns the entry that it makes obsolete.
    pub(super) fn load(&mut self, message: Position, at: Position) -> Option<Position> {
        self.unchecked.insert(message);
        self.entries.insert(message, at)
    }
}

impl StoredState {
    pub(crate) fn mark_replaced(&mut self, message: Position) {
        self.replaced
            .entries
            .entry(message)
            .or_insert_with(|| self.lane.write(StateEntry::Replaced(message).encode()));
        self.replaced.unchecked.insert(message);
    }

    pub(crate) fn is_replaced(&self, message: Position) -> bool {
        self.replaced.entries.contains_key(&message)
    }

    pub(crate) fn recheck_if_replaced(&mut self, message: Position) {
        if self.is_replaced(message) {
            self.replaced.unchecked.insert(message);
        }
    }

    pub(crate) fn has_unchecked_replaced(&self) -> bool {
        !self.replaced.unchecked.is_empty()
    }

    pub(crate) fn take_unchecked_replaced(&mut self) -> BTreeSet<Position> {
        std::mem::take(&mut self.replaced.unchecked)
    }

    /// Removes the entries of the messages in `range` for which `is_gone` returns true. Returns true if there were any.
    pub(crate) fn forget_replaced(
        &mut self,
        range: PositionRange,
        is_gone: impl Fn(Position) -> bool,
    ) -> bool {
        let entries = &mut self.replaced.entries;
        let before = entries.len();
        if before > 0 && range.count() > 0 {
            entries
                .extract_if(range.first..=range.last, |message, _| is_gone(*message))
                .for_each(|(_, at)| self.lane.remove(at));
        }
        entries.len() < before
    }
}
