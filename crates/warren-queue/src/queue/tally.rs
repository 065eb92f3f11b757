//! Counts the messages that a migration has moved into a queue, and those that the queue has dropped since.
//!
//! Arrivals are derived from the positions that the log has assigned, so they depend neither on the link nor on a
//! leader's memory. The link's own count and the drops are kept in the queue's stored state.

use warren_types::Position;
use warren_types::tally::{Taken, Tally};

use super::Queue;
use super::stored::MigrationEntry;
use crate::DeathReason;
use crate::lane::{self, GENERATION_POSITIONS, LaneId};

impl Queue {
    /// Returns the counts of a migration, or `None` while they are being loaded.
    pub(crate) fn tally(&self, migration: u64) -> Option<Tally> {
        if !self.settings.is_known() || self.stored.as_ref().is_some_and(|stored| stored.is_loading()) {
            return None;
        }
        let Some(entry) = self.migration_entry(migration) else { return Some(Tally::default()) };
        let (mut stored, dropped) = match self.schedule.stream() {
            Some(stream) => stream.log.as_ref().map(|log| log.appended_and_removed()).unwrap_or_default(),
            None => (self.assigned_positions().saturating_sub(entry.baseline), entry.dropped),
        };
        if !self.has_backlog_lanes() {
            // The surplus was published by clients.
            stored = stored.min(entry.taken.messages);
        }
        Some(Tally { taken: entry.taken, stored, dropped: dropped.min(stored) })
    }

    /// Stores the link's count. The first call for a migration starts the queue's counts at zero.
    pub(crate) fn record_taken(&mut self, migration: u64, taken: Taken) {
        let entry = match self.migration_entry(migration) {
            // A request that has timed out may arrive after a later one.
            Some(entry) => MigrationEntry { taken: taken.max(entry.taken), ..entry },
            None => MigrationEntry { migration, baseline: self.assigned_positions(), dropped: 0, taken },
        };
        self.stored.get_or_insert_default().set_migration(entry);
    }

    /// Counts a removed message if it was migrated, and no consumer caused its removal.
    pub(super) fn count_migrated_drop(&mut self, position: Position, reason: DeathReason) {
        if self.settings.is_linked
            && matches!(reason, DeathReason::Expired | DeathReason::MaxLength)
            && self.receives_backlog(LaneId::at(position))
            && let Some(stored) = &mut self.stored
        {
            stored.count_migrated_drop();
        }
    }

    /// Whether migrated messages are stored apart from those that clients publish.
    pub(super) fn has_backlog_lanes(&self) -> bool {
        self.settings.max_priority.is_none() && !self.schedule.is_stream()
    }

    fn receives_backlog(&self, lane: LaneId) -> bool {
        lane.is_backlog() || !self.has_backlog_lanes()
    }

    fn migration_entry(&self, migration: u64) -> Option<MigrationEntry> {
        self.stored.as_ref()?.migration().filter(|entry| entry.migration == migration)
    }

    fn assigned_positions(&self) -> u64 {
        self.lanes
            .iter()
            .filter(|lane| self.receives_backlog(lane.id))
            .map(|lane| match (lane.id, lane::stored(lane.tail())) {
                (LaneId::DEFAULT, Position(last)) => last,
                // After a shard's recovery, a new lane does not start at 1.
                (_, Position(last)) => last % GENERATION_POSITIONS,
            })
            .sum()
    }
}
