//! Drives a queue's side lanes and groups: starts their reads, dispatches the results, and collects their writes.

use warren_proto::shard::StoredMessage;
use warren_types::UnixMillis;

use super::stored::SideChanges;
use super::{Cache, Queue};
use crate::lane::LaneId;
use crate::read::{Purpose, Read};
use crate::{Output, ReadTicket};

/// The number of side lane entries per read.
const ENTRIES_PER_READ: u32 = 4096;

impl Queue {
    /// Whether the queue has any side lane or groups. Other queues skip this module.
    pub(crate) fn has_side_lanes(&self) -> bool {
        self.stored.is_some() || self.message_keys.is_some()
    }

    /// Applies what the passage of time and completed commits have changed. Call it before the queue is served.
    /// `revision` is that of the catalogue when the host last refreshed its queues.
    pub(crate) fn prepare(&mut self, now: UnixMillis, revision: u64) {
        if self.settings.delivery_rate.is_some() {
            self.deadlines.rate_mut().clamp(now);
        }
        self.store_expiries();
        if let Some(stored) = &mut self.stored {
            stored.store_ttls(|| self.inventory.is_empty());
            self.prepare_groups(now, revision.max(self.settings.revision()));
        }
    }

    /// Starts the reads that the queue needs, and moves the changes to its stored state to `changes`.
    pub(crate) fn drive_side_lanes(
        &mut self,
        cache: &mut Cache,
        changes: &mut SideChanges,
        outputs: &mut Vec<Output>,
    ) {
        let read =
            |purpose, lane: LaneId, range| Read::new(purpose, vec![lane.range(range)], ENTRIES_PER_READ);
        let state = self.stored.as_deref_mut().and_then(|stored| stored.lane_mut().start_read());
        let keys = self.message_keys.as_deref_mut().and_then(|keys| keys.lane_mut().start_read());
        let reads = [
            state.map(|range| read(Purpose::State, LaneId::STATE, range)),
            self.start_fetch(cache),
            self.start_loading_read(),
            self.start_expiries_read(),
            keys.map(|range| read(Purpose::MessageKeys, LaneId::MESSAGE_KEYS, range)),
        ];
        let generation = self.stored.as_ref().map_or(0, |stored| stored.generation());
        outputs.extend(reads.into_iter().flatten().map(|read| read.into_output(self.id, generation)));
        self.write_group_index();
        if let Some(stored) = &mut self.stored {
            stored.flush(self.id, changes);
        }
        if let Some(keys) = &mut self.message_keys {
            keys.lane_mut().flush(self.id, LaneId::MESSAGE_KEYS, changes);
        }
    }

    /// Accepts the result of a read.
    pub(crate) fn on_read(
        &mut self,
        (lane, ticket): (LaneId, &ReadTicket),
        (mut messages, end): (Vec<StoredMessage>, bool),
        now: UnixMillis,
        cache: &mut Cache,
    ) {
        if lane.is_ready() {
            messages.iter_mut().for_each(|stored| stored.position = lane.position(stored.position));
        }
        let last = messages.last().map(|last| last.position).filter(|_| !end);
        let is_current = self.stored.as_ref().is_some_and(|stored| stored.generation() == ticket.generation);
        match ticket.purpose {
            Purpose::State => {
                self.stored.iter_mut().for_each(|stored| stored.load(&messages, end));
                if !self.is_loading_stored_state() {
                    self.configure_groups();
                    self.restore_clocks(now);
                    self.restore_returns(cache);
                    self.restore_expiries();
                }
                self.restore_retries(now, cache);
            }
            Purpose::Sizes => self.on_sizes_read(&messages, &ticket.ranges_up_to(last), now),
            Purpose::Due => {
                if let Some(delayed) = self.inventory.scheduled_mut() {
                    delayed.on_read(messages, end, now);
                }
            }
            Purpose::Expiries => self.on_expiries_read(&messages, last, now),
            Purpose::MessageKeys => self.message_keys.iter_mut().for_each(|keys| keys.load(&messages, end)),
            Purpose::Index | Purpose::Scan | Purpose::Unplaced | Purpose::Fetch
                if !is_current || !self.schedule.is_grouped() => {}
            Purpose::Index => self.on_index_read(&messages, end),
            Purpose::Scan => self.on_scan_read(&messages, end),
            Purpose::Unplaced => self.on_unplaced_read(&messages, &ticket.ranges_up_to(last)),
            Purpose::Fetch => self.on_fetched(messages, &ticket.ranges_up_to(last), now, cache),
        }
    }
}
