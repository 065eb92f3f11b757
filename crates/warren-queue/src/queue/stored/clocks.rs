//! Stores the time of the last delivery under a slow rate limit, for the queue and for each group.
//!
//! The leader commits an announcement before such a delivery, and replaces it with the time afterwards. A new leader
//! treats an announcement as a delivery that has just happened, so a crash never exceeds the rate.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_types::{Position, UnixMillis};

use super::{StateEntry, StoredState};
use crate::queue::Queue;
use crate::rate_limiter::{RateLimiter, is_slow};

/// A group's key, or `None` for the whole queue.
type Key = Option<Bytes>;

/// The time in an announcement.
const ANNOUNCED: UnixMillis = UnixMillis(0);

#[derive(Debug, Default)]
pub(super) struct Clocks {
    times: BTreeMap<Key, (UnixMillis, Position)>,
    announced: BTreeMap<Key, Position>,
}

impl Clocks {
    /// Adds the entry at `at`, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: Key, time: UnixMillis, at: Position) -> Option<Position> {
        if time == ANNOUNCED {
            self.announced.insert(key, at)
        } else {
            self.times.insert(key, (time, at)).map(|old| old.1)
        }
    }
}

impl StoredState {
    /// Announces a delivery, and stops all deliveries until that is committed. Returns false if it was announced before.
    pub(crate) fn announce(&mut self, key: Key) -> bool {
        let is_new = !self.clocks.announced.contains_key(&key);
        if is_new {
            self.barrier = Some(self.write_clock(key, ANNOUNCED));
        }
        is_new
    }

    /// Replaces an announcement with the time of its delivery.
    pub(crate) fn record_delivery(&mut self, key: Key, now: UnixMillis) {
        if let Some(announcement) = self.clocks.announced.remove(&key) {
            self.lane.remove(announcement);
            self.write_clock(key, now);
        }
    }

    /// Removes the announcements of deliveries that did not happen.
    pub(crate) fn withdraw_announcements(&mut self) {
        if !self.is_loading() {
            std::mem::take(&mut self.clocks.announced).into_values().for_each(|at| self.lane.remove(at));
        }
    }

    pub(crate) fn group_clocks(&self) -> impl Iterator<Item = (&Bytes, UnixMillis)> {
        self.clocks.times.iter().filter_map(|(key, (time, _))| Some((key.as_ref()?, *time)))
    }

    pub(crate) fn remove_group_clock(&mut self, key: &[u8]) {
        if let Some((_, at)) = self.clocks.times.remove(&Some(Bytes::copy_from_slice(key))) {
            self.lane.remove(at);
        }
    }

    pub(crate) fn clear_group_clocks(&mut self) {
        self.clocks
            .times
            .split_off(&Some(Bytes::new()))
            .into_values()
            .for_each(|(_, at)| self.lane.remove(at));
    }

    fn write_clock(&mut self, key: Key, time: UnixMillis) -> Position {
        let at = self.lane.write(StateEntry::Clock(key.clone(), time).encode());
        self.clocks.insert(key, time, at).into_iter().for_each(|old| self.lane.remove(old));
        at
    }
}

impl Queue {
    /// Returns true if the next delivery must wait, because the queue's rate needs an announcement.
    pub(in crate::queue) fn announce_delivery(&mut self) -> bool {
        is_slow(self.settings.delivery_rate)
            && self.lanes.uses_delivered_marks()
            && self.stored.get_or_insert_default().announce(None)
    }

    /// Counts a delivery towards the queue's rate.
    pub(in crate::queue) fn advance_clock(&mut self, now: UnixMillis) {
        self.deadlines.rate_mut().record(self.settings.delivery_rate, now);
        self.stored.iter_mut().for_each(|stored| stored.record_delivery(None, now));
    }

    /// Continues the clocks of an earlier leader.
    pub(in crate::queue) fn restore_clocks(&mut self, now: UnixMillis) {
        let Some(stored) = self.stored.as_deref_mut() else { return };
        for key in stored.clocks.announced.clone().into_keys() {
            stored.record_delivery(key, now);
        }
        if let Some((time, _)) = stored
            .clocks
            .times
            .get(&None)
            .filter(|_| is_slow(self.settings.delivery_rate) || self.settings.delivery_rate.is_none())
        {
            *self.deadlines.rate_mut() = RateLimiter::after_delivery_at(*time);
        }
    }
}
