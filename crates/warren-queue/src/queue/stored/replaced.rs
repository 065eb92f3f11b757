//! The messages that a publisher replaced while a consumer held them. They are stale if they return to the queue.

use std::collections::BTreeMap;

use warren_types::{Position, PositionRange};

use super::StoredState;
use super::format::StateEntry;

#[derive(Debug, Default)]
pub(super) struct Replaced {
    /// The position of each message's entry, and whether the message has returned and keeps its place.
    entries: BTreeMap<Position, (Position, bool)>,
    /// The messages to check, each with whether it has changed hands under this leader.
    unchecked: BTreeMap<Position, bool>,
}

impl Replaced {
    /// Adds a stored entry, and returns the entry that it makes obsolete.
    pub(super) fn load(&mut self, message: Position, is_kept: bool, at: Position) -> Option<Position> {
        self.unchecked.entry(message).or_insert(false);
        self.entries.insert(message, (at, is_kept)).map(|(old, _)| old)
    }

    pub(super) fn finish_loading(&mut self) {
        self.unchecked.retain(|message, _| self.entries.contains_key(message));
    }
}

impl StoredState {
    pub(crate) fn mark_replaced(&mut self, message: Position) {
        self.replaced
            .entries
            .entry(message)
            .or_insert_with(|| (self.lane.write(StateEntry::Replaced(message, false).encode()), false));
        self.replaced.unchecked.insert(message, true);
    }

    /// Stores whether a replaced message is ready and stays so, whatever becomes of the newer value.
    pub(crate) fn keep_replaced(&mut self, message: Position, is_kept: bool) {
        if let Some(entry) = self.replaced.entries.get_mut(&message).filter(|entry| entry.1 != is_kept) {
            self.lane.remove(entry.0);
            *entry = (self.lane.write(StateEntry::Replaced(message, is_kept).encode()), is_kept);
        }
    }

    pub(crate) fn is_replaced(&self, message: Position) -> bool {
        self.replaced.entries.contains_key(&message)
    }

    pub(crate) fn recheck_if_replaced(&mut self, message: Position) {
        if self.is_replaced(message) || self.is_loading() {
            self.replaced.unchecked.insert(message, true);
        }
    }

    pub(crate) fn has_unchecked_replaced(&self) -> bool {
        !self.replaced.unchecked.is_empty()
    }

    /// Takes the replaced messages to check, each with whether an earlier leader's decision to keep it still holds.
    pub(crate) fn take_unchecked_replaced(&mut self) -> Vec<(Position, bool)> {
        let unchecked = std::mem::take(&mut self.replaced.unchecked).into_iter();
        let entries = &self.replaced.entries;
        unchecked
            .filter_map(|(message, has_moved)| Some((message, entries.get(&message)?.1 && !has_moved)))
            .collect()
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
                .for_each(|(_, (at, _))| self.lane.remove(at));
        }
        entries.len() < before
    }
}
