//! Tracks messages that expire before a message ahead of them, so that each is removed on time.
//! RabbitMQ checks only the head of the queue. If all messages have the same TTL, they expire in
//! order and nothing is tracked here.
//!
//! Expiry times are known for messages that this leader has committed or read. Other messages, and
//! those beyond the limit on tracked times, are checked when they are read.

use std::collections::BTreeMap;

use warren_types::{Position, PositionRange, UnixMillis};

use super::policy::NO_EXPIRY;
use super::{Cache, Lane, Queue, Ready, before};
use crate::DeathReason;
use crate::lane::LaneId;
use crate::positions::PositionSet;

/// Maximum number of expiry times per queue in memory, about 80 bytes each.
const MAX_TRACKED_EXPIRIES: usize = 1 << 16;
/// Average number of in-memory messages that may be scanned per millisecond.
const SCANNED_PER_MS: u64 = 1024;
/// Maximum number of messages removed from a window one by one. Each removal shifts all messages on one side.
const SINGLE_REMOVALS_MAX: u64 = 4;

/// The expiry times of messages that expire out of order.
#[derive(Debug, Default)]
pub(crate) struct ExpiryIndex {
    /// Body sizes by expiry time and position.
    times: BTreeMap<(UnixMillis, Position), u32>,
    /// The expiry time of each position, so that it can be replaced after a policy change.
    by_position: BTreeMap<Position, UnixMillis>,
    /// Positions removed from the middle of the queue that the store still has, or that a read in flight may
    /// still return. They must not be loaded again.
    removed: PositionSet,
    /// The earliest time for the next scan. An expensive scan postpones the next one.
    next_scan: UnixMillis,
}

impl ExpiryIndex {
    fn add(&mut self, expires: UnixMillis, position: Position, body: u64) {
        self.remove(position);
        if self.times.len() < MAX_TRACKED_EXPIRIES {
            self.times.insert((expires, position), u32::try_from(body).unwrap_or(u32::MAX));
            self.by_position.insert(position, expires);
        }
    }

    /// Stops tracking a message that was delivered or removed.
    pub(super) fn remove(&mut self, position: Position) {
        if let Some(expires) = self.by_position.remove(&position) {
            self.times.remove(&(expires, position));
        }
    }

    /// The time at which the next message expires.
    pub(super) fn next(&self) -> Option<UnixMillis> {
        self.times.first_key_value().map(|((expires, _), _)| (*expires).max(self.next_scan))
    }

    pub(super) fn is_removed(&self, position: Position) -> bool {
        self.removed.contains(position)
    }

    /// Records that a message was removed from the middle of the queue.
    pub(super) fn mark_removed(&mut self, position: Position) {
        self.remove(position);
        self.removed.insert(position);
    }

    /// Records that a removed message was restored.
    pub(super) fn mark_restored(&mut self, position: Position) {
        self.removed.remove(position);
    }
}

impl Queue {
    /// Tracks the expiry time of a message that may expire before the messages ahead of it.
    pub(super) fn track_expiry(&mut self, expires: UnixMillis, position: Position, body: u64) {
        if expires != NO_EXPIRY {
            self.expiring.get_or_insert_default().add(expires, position, body);
        }
    }

    /// Stops tracking the expiry time of a message that was delivered or removed.
    pub(super) fn untrack_expiry(&mut self, ready: &Ready) {
        if let Some(expiring) = &mut self.expiring {
            expiring.remove(ready.position);
        }
    }

    /// Removes expired messages from the middle of the queue, as far as the limit on dead letters
    /// allows.
    pub(super) fn expire_out_of_order(&mut self, now: UnixMillis, cache: &mut Cache) {
        let Some(mut expiring) = self.expiring.take() else { return };
        if expiring.next().is_some_and(|next| next <= now) && self.may_remove() {
            let max =
                if self.has_dead_letter_exchange() { self.removal_capacity() } else { MAX_TRACKED_EXPIRIES };
            let times = expiring.times.range(..=(now, Position(u64::MAX)));
            // New messages are offered to waiting consumers first, even when they have expired.
            let examined = times.filter(|((_, position), _)| self.is_examined(*position));
            let due: Vec<(Position, u32)> =
                examined.take(max).map(|((_, position), body)| (*position, *body)).collect();
            let scanned = self.expire_now(&due, &mut expiring, cache);
            expiring.next_scan = UnixMillis(now.0 + scanned / SCANNED_PER_MS);
        }
        self.expiring = Some(expiring);
    }

    /// Removes these messages, and returns the number of messages scanned.
    fn expire_now(&mut self, due: &[(Position, u32)], expiring: &mut ExpiryIndex, cache: &mut Cache) -> u64 {
        let mut inside: BTreeMap<LaneId, PositionSet> = BTreeMap::new();
        for (position, body) in due {
            expiring.remove(*position);
            if !self.expire_unread(*position, *body, &mut expiring.removed) {
                inside.entry(LaneId::at(*position)).or_default().insert(*position);
            }
        }
        let mut scanned = 0;
        for (id, positions) in inside {
            let lane = self.lane_mut(id);
            scanned += (lane.window.len() + lane.requeued.len()) as u64;
            for ready in lane.remove_loaded(&positions) {
                expiring.removed.insert(ready.position);
                self.discard(ready, DeathReason::Expired, cache);
            }
        }
        scanned
    }

    /// Expires a ready message that is not in memory, without reading it. Returns false if there is no such
    /// message at `position`.
    fn expire_unread(&mut self, position: Position, body: u32, removed: &mut PositionSet) -> bool {
        let lane = self.lane_at(position);
        if position > lane.loaded_to {
            if !removed.insert(position) {
                return true;
            }
        } else if lane.returned.remove(position) {
            lane.unseen.remove(position);
        } else {
            return false;
        }
        self.live = self.live.saturating_sub(1);
        if !self.unknown_size.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_sub(u64::from(body));
        }
        self.discard_unread(position, DeathReason::Expired);
        true
    }

    fn is_examined(&self, position: Position) -> bool {
        self.lane(LaneId::at(position)).is_some_and(|lane| position <= lane.examined_to)
    }

    /// Records that the store has removed these positions. A read in flight may still return them.
    pub(crate) fn removed_from_store(&mut self, id: LaneId, ranges: &[PositionRange]) {
        let is_read = self.lane(id).is_some_and(|lane| lane.loading.is_some());
        let Some(expiring) = self.expiring.as_deref_mut().filter(|_| !is_read) else { return };
        for range in ranges {
            expiring.removed.take_range(id.range(*range));
        }
    }

    /// Stops tracking removed positions below each lane's loaded messages, because reads never start there.
    /// Called every few seconds.
    pub(super) fn prune_expiring(&mut self) {
        let Some(mut expiring) = self.expiring.take() else { return };
        for lane in self.lanes_mut() {
            let last = lane.window.front().map_or(lane.loaded_to, |first| before(first.position));
            expiring.removed.take_range(PositionRange { first: lane.id.start(), last });
        }
        if !expiring.times.is_empty() || !expiring.removed.is_empty() {
            self.expiring = Some(expiring);
        }
    }
}

impl Lane {
    /// Removes and returns the messages at these positions that are ready and in memory.
    pub(super) fn remove_loaded(&mut self, positions: &PositionSet) -> Vec<Ready> {
        let one_by_one = || positions.ranges().flat_map(|range| range.iter());
        let mut taken: Vec<Ready> =
            one_by_one().filter_map(|position| self.requeued.remove(&position)).collect();
        if positions.count() <= SINGLE_REMOVALS_MAX {
            for position in one_by_one() {
                let index = self.window.binary_search_by_key(&position, |ready| ready.position);
                taken.extend(index.ok().and_then(|index| self.window.remove(index)));
            }
        } else {
            let all = std::mem::take(&mut self.window).into_iter();
            let (gone, kept): (Vec<Ready>, Vec<Ready>) =
                all.partition(|ready| positions.contains(ready.position));
            self.window = kept.into();
            taken.extend(gone);
        }
        taken
    }
}
