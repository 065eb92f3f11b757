//! A queue's state that must survive a leader change, other than its messages: whether it is paused, the state of its
//! groups, the due times of its retries, and the counts of its migration. Most queues have none.
//!
//! Each item is an entry in the state lane, and a change replaces the entry in one record. A new leader reads the lane
//! before it delivers, and changes nothing until then.

mod clocks;
mod deaths;
mod format;
mod purges;
mod replaced;
mod reservations;
mod returns;
mod side_lane;
mod ttl;

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_proto::shard::StoredMessage;
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use self::format::StateEntry;
pub use self::format::reencode_side_entry;
pub(crate) use self::format::{
    ExpiriesEntry, KeyEntry, MigrationEntry, QueueEntry, RetryEntry, decode_index, decode_tombstone,
    encode_index, encode_tombstone,
};
pub(crate) use self::side_lane::{SideChanges, SideLane};
use crate::lane::LaneId;
use crate::scheduler::GroupControl;

/// The longest wait for the catalogue. A cluster that was restored from a backup may never reach the stored revision.
const CATALOGUE_WAIT_MS: u64 = 30_000;

/// The stored state of one queue. Each item is kept with the position of its entry.
#[derive(Debug, Default)]
pub(crate) struct StoredState {
    lane: SideLane,
    /// The lane of the group index, which `groups` reads and writes.
    index: SideLane,
    queue: (QueueEntry, Option<Position>),
    groups: BTreeMap<Bytes, (GroupControl, Position)>,
    retries: BTreeMap<Position, (RetryEntry, Position)>,
    migration: Option<(MigrationEntry, Position)>,
    expiries: Option<(ExpiriesEntry, Position)>,
    clocks: clocks::Clocks,
    returns: returns::Returns,
    reservations: reservations::Reservations,
    /// The last entry that this leader has committed.
    committed_to: Position,
    ttls: ttl::EarlierTtls,
    replaced: replaced::Replaced,
    purges: Vec<(format::PurgeEntry, Position)>,
    /// The number of dropped messages that `migration` does not include yet.
    unrecorded_drops: u64,
    /// The entry that must be committed before the next delivery.
    barrier: Option<Position>,
    /// Counts how often the queue has been regrouped, so that reads for an earlier grouping can be ignored.
    generation: u64,
    /// Since when the queue has been waiting for this node's catalogue to catch up with the stored grouping.
    awaits_catalogue_since: Option<UnixMillis>,
}

impl StoredState {
    /// Whether the entries of earlier leaders have yet to be read.
    pub(crate) fn is_loading(&self) -> bool {
        self.lane.is_loading()
    }

    /// Returns the state lane's next position, if there is nothing else to remember.
    pub(super) fn next_if_empty(&self) -> Option<Position> {
        self.lane.next_if_empty().filter(|_| self.generation == 0 && !self.index.is_used())
    }

    pub(super) fn lane_mut(&mut self) -> &mut SideLane {
        &mut self.lane
    }

    pub(super) fn index_mut(&mut self) -> &mut SideLane {
        &mut self.index
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn start_generation(&mut self) {
        self.generation += 1;
    }

    pub(super) fn count_migrated_drop(&mut self) {
        self.unrecorded_drops += 1;
    }

    pub(super) fn awaits_catalogue(&self) -> bool {
        self.awaits_catalogue_since.is_some()
    }

    /// Starts, continues or ends the wait for a catalogue that is behind the stored revision.
    pub(super) fn update_catalogue_wait(&mut self, is_behind: bool, now: UnixMillis) {
        let since = self.awaits_catalogue_since.unwrap_or(now);
        let waits = is_behind && now.0.saturating_sub(since.0) < CATALOGUE_WAIT_MS;
        self.awaits_catalogue_since = waits.then_some(since);
        if is_behind && !waits {
            self.queue.0.revision = 0;
        }
    }

    /// Whether deliveries must wait, because the state has yet to be read or committed.
    pub(crate) fn blocks_deliveries(&self) -> bool {
        self.lane.is_loading() || self.barrier.is_some()
    }

    /// Accepts entries that an earlier leader stored.
    pub(crate) fn load(&mut self, entries: &[StoredMessage], end: bool) {
        self.lane.finish_read(entries, end);
        for stored in entries {
            let at = stored.position;
            let replaced = match StateEntry::decode(&stored.message.body) {
                Some(StateEntry::Queue(queue)) => std::mem::replace(&mut self.queue, (queue, Some(at))).1,
                Some(StateEntry::Group(key, control)) => {
                    self.groups.insert(key, (control, at)).map(|old| old.1)
                }
                Some(StateEntry::Retry(message, retry)) => {
                    self.retries.insert(message, (retry, at)).map(|old| old.1)
                }
                Some(StateEntry::Migration(entry)) => self.migration.replace((entry, at)).map(|old| old.1),
                Some(StateEntry::Expiries(entry)) => self.expiries.replace((entry, at)).map(|old| old.1),
                Some(StateEntry::Clock(key, time)) => self.clocks.insert(key, time, at),
                Some(StateEntry::Return(message, entry)) => {
                    self.returns.insert(message, entry, at);
                    None
                }
                Some(StateEntry::Reserved(messages)) => {
                    self.reservations.insert(&messages, at);
                    None
                }
                Some(StateEntry::Ttl(last, ttl_ms)) => self.ttls.load(last, ttl_ms, at),
                Some(StateEntry::Replaced(message, is_kept)) => self.replaced.load(message, is_kept, at),
                Some(StateEntry::Purge(entry)) => {
                    self.purges.push((entry, at));
                    None
                }
                // A later release wrote this entry.
                None => None,
            };
            replaced.into_iter().for_each(|old| self.lane.remove(old));
        }
        if !self.is_loading() {
            self.replaced.finish_loading();
        }
    }

    /// Records that the entry at `position` is committed.
    pub(crate) fn committed(&mut self, position: Position) {
        self.committed_to = position;
        self.barrier = self.barrier.filter(|barrier| *barrier > position);
    }

    pub(super) fn committed_to(&self) -> Position {
        self.committed_to
    }

    pub(crate) fn queue(&self) -> &QueueEntry {
        &self.queue.0
    }

    pub(crate) fn update_queue(&mut self, change: impl FnOnce(&mut QueueEntry)) {
        debug_assert!(!self.lane.is_loading(), "the stored state was changed before it was read");
        change(&mut self.queue.0);
        let at = self.lane.write(StateEntry::Queue(self.queue.0.clone()).encode());
        self.queue.1.replace(at).into_iter().for_each(|old| self.lane.remove(old));
    }

    /// Like [`Self::update_queue`], but also stops deliveries until the change is committed. Every settlement and
    /// purge that was decided before is then committed too.
    pub(crate) fn commit_queue(&mut self, change: impl FnOnce(&mut QueueEntry)) {
        self.update_queue(change);
        self.barrier = self.queue.1;
    }

    pub(crate) fn group(&self, key: &[u8]) -> GroupControl {
        self.groups.get(key).map(|(control, _)| *control).unwrap_or_default()
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (&Bytes, GroupControl)> {
        self.groups.iter().map(|(key, (control, _))| (key, *control))
    }

    pub(crate) fn set_group(&mut self, key: &[u8], control: GroupControl) {
        if let Some((_, old)) = self.groups.remove(key) {
            self.lane.remove(old);
        }
        if control != GroupControl::default() {
            let key = Bytes::copy_from_slice(key);
            let at = self.lane.write(StateEntry::Group(key.clone(), control).encode());
            self.groups.insert(key, (control, at));
        }
    }

    pub(crate) fn clear_groups(&mut self) {
        std::mem::take(&mut self.groups).into_values().for_each(|(_, at)| self.lane.remove(at));
    }

    pub(crate) fn retry(&self, message: Position) -> RetryEntry {
        self.retries.get(&message).map(|(retry, _)| *retry).unwrap_or_default()
    }

    pub(crate) fn retries(&self) -> impl Iterator<Item = (Position, RetryEntry)> {
        self.retries.iter().map(|(message, (retry, _))| (*message, *retry))
    }

    /// Returns the position of the new entry.
    pub(crate) fn set_retry(&mut self, message: Position, retry: RetryEntry) -> Position {
        let at = self.lane.write(StateEntry::Retry(message, retry).encode());
        if let Some((_, old)) = self.retries.insert(message, (retry, at)) {
            self.lane.remove(old);
        }
        at
    }

    /// Removes the retries and returns of the messages in `range` that `is_gone` selects. Returns true if there were any.
    pub(crate) fn remove_retries(
        &mut self,
        range: PositionRange,
        is_gone: impl Fn(Position) -> bool,
    ) -> bool {
        let before = self.retries.len();
        if before > 0 && range.count() > 0 {
            for (_, (_, at)) in
                self.retries.extract_if(range.first..=range.last, |message, _| is_gone(*message))
            {
                self.lane.remove(at);
            }
        }
        let was_replaced = self.forget_replaced(range, &is_gone);
        self.remove_returns(range, is_gone) || was_replaced || self.retries.len() < before
    }

    pub(super) fn expiries(&self) -> Option<ExpiriesEntry> {
        self.expiries.map(|(entry, _)| entry)
    }

    pub(super) fn set_expiries(&mut self, entry: Option<ExpiriesEntry>) {
        if entry != self.expiries() && !self.is_loading() {
            self.expiries.into_iter().for_each(|(_, old)| self.lane.remove(old));
            self.expiries = entry.map(|entry| (entry, self.lane.write(StateEntry::Expiries(entry).encode())));
        }
    }

    pub(crate) fn migration(&self) -> Option<MigrationEntry> {
        self.migration.map(|(entry, _)| entry)
    }

    pub(crate) fn set_migration(&mut self, entry: MigrationEntry) {
        let at = self.lane.write(StateEntry::Migration(entry).encode());
        if let Some((_, old)) = self.migration.replace((entry, at)) {
            self.lane.remove(old);
        }
    }

    /// Moves the unrecorded changes to `changes`.
    pub(crate) fn flush(&mut self, queue: QueueId, changes: &mut SideChanges) {
        if self.unrecorded_drops > 0 && !self.lane.is_loading() {
            let drops = std::mem::take(&mut self.unrecorded_drops);
            if let Some(entry) = self.migration() {
                self.set_migration(MigrationEntry { dropped: entry.dropped.saturating_add(drops), ..entry });
            }
        }
        self.lane.flush(queue, LaneId::STATE, changes);
        self.index.flush(queue, LaneId::GROUP_INDEX, changes);
    }
}
