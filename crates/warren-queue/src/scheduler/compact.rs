//! Returns the memory of groups that are gone, by renumbering the others.

use super::Scheduler;
use super::group::{GroupIndex, Slot};

/// The number of unused indexes that a scheduler may always keep.
const SPARE_GROUPS: usize = 32;

impl Scheduler {
    /// Compacts the groups if most indexes are unused. The caller must hold no [`GroupIndex`].
    pub(super) fn release_spare(&mut self) {
        // Compaction visits every message, so a long backlog must wait for more groups to go.
        if self.free.len() as u64 > (SPARE_GROUPS + 3 * self.by_key.len()) as u64 + self.slots.len() / 8 {
            self.compact();
        }
    }

    /// Closes the gaps between the groups, and keeps their order.
    pub(super) fn compact(&mut self) {
        let (mut next, mut places) = (0, Vec::with_capacity(self.groups.len()));
        for group in &self.groups {
            places.push(GroupIndex::new(next));
            next += usize::from(group.is_some());
        }
        let moved = |index: GroupIndex| places.get(index.get()).copied().unwrap_or(index);
        self.groups.retain(Option::is_some);
        self.groups.shrink_to_fit();
        self.free = Vec::new();
        self.by_key.shrink_to_fit();
        self.by_key.values_mut().for_each(|index| *index = moved(*index));
        for slot in self.slots.values_mut() {
            *slot = Slot::new(moved(slot.group()), slot.size, slot.status(), slot.is_in_line());
        }
        self.eligible =
            self.eligible.iter().map(|&(in_flight, turn, index)| (in_flight, turn, moved(index))).collect();
        self.throttled = self.throttled.iter().map(|&(until, index)| (until, moved(index))).collect();
        self.too_long = self.too_long.iter().copied().map(moved).collect();
    }
}
