//! The TTLs that a queue had before a policy changed it. They still apply to the messages that arrived back then.

use std::collections::BTreeMap;

use warren_types::Position;

use super::StoredState;
use super::format::StateEntry;
use crate::lane::LaneId;

/// Each earlier TTL by the last message that it applies to, with the position of its entry once that is written.
#[derive(Debug, Default)]
pub(super) struct EarlierTtls(BTreeMap<Position, (Option<u64>, Option<Position>)>);

impl EarlierTtls {
    /// Adds a stored entry, and returns the entry that it makes obsolete. The first entry for a message is the valid one.
    pub(super) fn load(&mut self, last: Position, ttl_ms: Option<u64>, at: Position) -> Option<Position> {
        if self.0.get(&last).is_some_and(|(_, known)| known.is_some_and(|known| known < at)) {
            return Some(at);
        }
        self.0.insert(last, (ttl_ms, Some(at)))?.1
    }
}

impl StoredState {
    /// Returns the queue's TTL for a message, given its current one.
    pub(crate) fn ttl_at(&self, message: Position, current: Option<u64>) -> Option<u64> {
        let mut earlier = self.ttls.0.range(message..=LaneId::at(message).all().last);
        earlier.next().map_or(current, |(_, (ttl_ms, _))| *ttl_ms)
    }

    pub(crate) fn has_earlier_ttls(&self) -> bool {
        !self.ttls.0.is_empty()
    }

    /// Fixes the TTL of a lane's messages up to `last`, unless they have an earlier one.
    pub(crate) fn keep_ttl(&mut self, last: Position, ttl_ms: Option<u64>) {
        self.ttls.0.entry(last).or_insert((ttl_ms, None));
    }

    /// Writes the new entries, or removes all of them if the queue is empty. A new entry must share a record with the
    /// queue's new TTL, so it does not wait until the lane has been read.
    pub(crate) fn store_ttls(&mut self, is_queue_empty: impl FnOnce() -> bool) {
        if self.ttls.0.is_empty() {
            return;
        }
        if !self.is_loading() && is_queue_empty() {
            std::mem::take(&mut self.ttls.0)
                .into_values()
                .filter_map(|(_, at)| at)
                .for_each(|at| self.lane.remove(at));
        }
        for (last, (ttl_ms, at)) in &mut self.ttls.0 {
            at.get_or_insert_with(|| self.lane.write(StateEntry::Ttl(*last, *ttl_ms).encode()));
        }
    }
}
