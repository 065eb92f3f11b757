//! Messages that expire before one ahead of them. Their expiry times are kept in order, so each message is
//! removed on time. RabbitMQ's queues check only the head. If all messages have the same TTL, they expire in
//! order and nothing is kept here.
//!
//! The times are known for messages committed under this leader and for those that it has read. Messages from
//! an earlier leader, and those whose times do not fit, are checked when they are read.

use std::collections::BTreeMap;

use warren_types::{Position, PositionRange, UnixMillis};

use super::policy::NEVER;
use super::{Cache, Lane, Queue, Ready, before};
use crate::DeathReason;
use crate::lane::LaneId;
use crate::positions::PositionSet;

/// Maximum number of expiry times per queue in memory, about 80 bytes each.
const TIMES_MAX: usize = 1 << 16;
/// Messages in memory that may be searched in each millisecond, on average.
const SOUGHT_PER_MS: u64 = 1024;
/// Maximum number of messages removed from a window one by one. Each removal shifts all messages on one side.
const FEW: u64 = 4;

/// Times of messages that expire out of order.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    /// Positions by the time at which they expire, with the sizes of their bodies.
    times: BTreeMap<(UnixMillis, Position), u32>,
    /// The time of each position: a changed policy may replace it.
    of: BTreeMap<Position, UnixMillis>,
    /// Positions removed from the middle of the queue that the store still has, or that a read in flight may
    /// still return. They must not be loaded again.
    left: PositionSet,
    /// When expired messages may be searched for again, since the last search took some time.
    next_search: UnixMillis,
}

impl Expiring {
    fn add(&mut self, expires: UnixMillis, position: Position, body: u64) {
        self.remove(position);
        if self.times.len() < TIMES_MAX {
            self.times.insert((expires, position), u32::try_from(body).unwrap_or(u32::MAX));
            self.of.insert(position, expires);
        }
    }

    /// Removes a message that was delivered or removed.
    pub(super) fn remove(&mut self, position: Position) {
        if let Some(expires) = self.of.remove(&position) {
            self.times.remove(&(expires, position));
        }
    }

    /// The time at which the next message expires.
    pub(super) fn next(&self) -> Option<UnixMillis> {
        self.times.first_key_value().map(|((expires, _), _)| (*expires).max(self.next_search))
    }

    pub(super) fn has_left(&self, position: Position) -> bool {
        self.left.contains(position)
    }

    /// Records that a message was removed from the middle of the queue.
    pub(super) fn leave(&mut self, position: Position) {
        self.remove(position);
        self.left.insert(position);
    }

    /// Notes that such a message is back.
    pub(super) fn come_back(&mut self, position: Position) {
        self.left.remove(position);
    }
}

impl Queue {
    /// Notes when a message expires, if it does, since it may do so before one ahead of it.
    pub(super) fn keep_time(&mut self, expires: UnixMillis, position: Position, body: u64) {
        if expires != NEVER {
            self.expiring.get_or_insert_default().add(expires, position, body);
        }
    }

    /// Removes a message that was delivered or removed.
    pub(super) fn forget_time(&mut self, ready: &Ready) {
        if let Some(expiring) = &mut self.expiring {
            expiring.remove(ready.position);
        }
    }

    /// Removes messages that have expired behind others, as many as may be removed now.
    pub(super) fn expire_behind(&mut self, now: UnixMillis, cache: &mut Cache) {
        let Some(mut expiring) = self.expiring.take() else { return };
        if expiring.next().is_some_and(|next| next <= now) && self.may_remove() {
            let most = if self.has_dead_letter_exchange() { self.removal_room() } else { TIMES_MAX };
            let times = expiring.times.range(..=(now, Position(u64::MAX)));
            // New messages are offered to waiting consumers first, even when they have expired.
            let examined = times.filter(|((_, position), _)| self.is_examined(*position));
            let due: Vec<(Position, u32)> =
                examined.take(most).map(|((_, position), body)| (*position, *body)).collect();
            let sought = self.expire_now(&due, &mut expiring, cache);
            expiring.next_search = UnixMillis(now.0 + sought / SOUGHT_PER_MS);
        }
        self.expiring = Some(expiring);
    }

    /// Removes these messages; returns how many were searched.
    fn expire_now(&mut self, due: &[(Position, u32)], expiring: &mut Expiring, cache: &mut Cache) -> u64 {
        let mut inside: BTreeMap<LaneId, PositionSet> = BTreeMap::new();
        for (position, body) in due {
            expiring.remove(*position);
            if !self.expire_unread(*position, *body, &mut expiring.left) {
                inside.entry(LaneId::at(*position)).or_default().insert(*position);
            }
        }
        let mut sought = 0;
        for (id, positions) in inside {
            let lane = self.lane_mut(id);
            sought += (lane.window.len() + lane.back.len()) as u64;
            for ready in lane.take_out(&positions) {
                expiring.left.insert(ready.position);
                self.depart(ready, DeathReason::Expired, cache);
            }
        }
        sought
    }

    /// Removes a message by its position alone, if it is ready and not in memory.
    fn expire_unread(&mut self, position: Position, body: u32, left: &mut PositionSet) -> bool {
        let lane = self.lane_at(position);
        if position > lane.loaded_to {
            if !left.insert(position) {
                return true;
            }
        } else if lane.returned.remove(position) {
            lane.unseen.remove(position);
        } else {
            return false;
        }
        self.live = self.live.saturating_sub(1);
        if !self.unweighed.remove(position) {
            self.ready_bytes = self.ready_bytes.saturating_sub(u64::from(body));
        }
        self.depart_unread(position, DeathReason::Expired);
        true
    }

    fn is_examined(&self, position: Position) -> bool {
        self.lane(LaneId::at(position)).is_some_and(|lane| position <= lane.examined_to)
    }

    /// Records that the store has removed these positions. A read in flight may still return them.
    pub(crate) fn gone_from_store(&mut self, id: LaneId, ranges: &[PositionRange]) {
        let is_read = self.lane(id).is_some_and(|lane| lane.loading.is_some());
        let Some(expiring) = self.expiring.as_deref_mut().filter(|_| !is_read) else { return };
        for range in ranges {
            expiring.left.take_range(id.range(*range));
        }
    }

    /// Called every few seconds: reads never begin below a window, so that positions removed below it can be
    /// dropped.
    pub(super) fn relax_expiring(&mut self) {
        let Some(mut expiring) = self.expiring.take() else { return };
        for lane in self.lanes_mut() {
            let last = lane.window.front().map_or(lane.loaded_to, |first| before(first.position));
            expiring.left.take_range(PositionRange { first: lane.id.start(), last });
        }
        if !expiring.times.is_empty() || !expiring.left.is_empty() {
            self.expiring = Some(expiring);
        }
    }
}

impl Lane {
    /// Takes those of these messages that are ready and in memory, wherever they are.
    pub(super) fn take_out(&mut self, positions: &PositionSet) -> Vec<Ready> {
        let one_by_one = || positions.ranges().flat_map(|range| range.iter());
        let mut taken: Vec<Ready> = one_by_one().filter_map(|position| self.back.remove(&position)).collect();
        if positions.count() <= FEW {
            for position in one_by_one() {
                let place = self.window.binary_search_by_key(&position, |ready| ready.position);
                taken.extend(place.ok().and_then(|place| self.window.remove(place)));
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
