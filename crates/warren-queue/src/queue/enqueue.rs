//! Adds committed messages to a queue. The `shard` module receives them from the log, and `deliver` sends
//! them to consumers.

use warren_types::{Message, Position, QueueId, UnixMillis};

use super::policy::NO_EXPIRY;
use super::{Cache, Queue, Ready, before, body_size, size_of};
use crate::lane;

impl Queue {
    /// Adds a committed message at the position that the log assigned to it. Its TTL starts at `since`. The
    /// message stays in memory if it directly follows the loaded ones and the cache has space. Otherwise it
    /// is only counted, and read back later.
    pub(crate) fn committed(
        &mut self,
        position: Position,
        message: Message,
        since: UnixMillis,
        cache: &mut Cache,
    ) {
        if self.stream.is_some() {
            self.stream_committed(position, message);
            return;
        }
        self.meter.total.publish += 1;
        let size = size_of(&message);
        self.live += 1;
        let (is_alone, body) = (self.live == 1, body_size(&message));
        self.ready_bytes = self.ready_bytes.saturating_add(body);
        let failures = self.migrated_delivery_count(position, &message);
        let expires = self.expires(since, &message);
        self.may_expire |= expires != NO_EXPIRY;
        let lane = self.lane_at(position);
        debug_assert!(position >= lane.next, "positions must ascend");
        let follows = lane.loaded_to >= lane.tail();
        lane.next = position.next();
        lane.predicted = lane.predicted.max(lane.next);
        if is_alone {
            (lane.latest_expiry, lane.latest_loaded_expiry) = (UnixMillis(0), UnixMillis(0));
        }
        let overtakes = expires < lane.latest_expiry;
        lane.latest_expiry = lane.latest_expiry.max(expires);
        if overtakes {
            self.track_expiry(expires, position, body);
        }
        if !follows {
            return;
        }
        let lane = self.lane_at(position);
        let is_first = lane.window.is_empty();
        // A waiting consumer takes the first message immediately, so it needs no cache space.
        let stays = cache.has_capacity(size) || (is_first && self.has_demand());
        let lane = self.lane_at(position);
        if stays {
            cache.add(size);
            lane.loaded_to = position;
            lane.latest_loaded_expiry = lane.latest_loaded_expiry.max(expires);
            lane.window.push_back(Ready {
                position,
                redelivered: failures > 0,
                delivery_count: failures,
                expires,
                message,
            });
        } else {
            lane.loaded_to = lane.loaded_to.max(before(position));
        }
    }

    /// Raises the delivered marks far enough for the upcoming deliveries, and calls `reserve` with each new
    /// mark as a log position. If `piggyback` is set, a record is being proposed anyway, so the marks are
    /// also raised for consumers that currently have no capacity.
    pub(crate) fn reserve(
        &mut self,
        ahead: u64,
        piggyback: bool,
        mut reserve: impl FnMut(QueueId, Position),
    ) {
        if self.stream.is_some() {
            return;
        }
        let capacity = self.consumers.capacity(1 << 16).saturating_add(self.gets.len() as u64);
        if capacity == 0 && (!piggyback || self.consumers.is_empty()) {
            return;
        }
        let ahead = (!self.consumers.is_empty()).then_some(ahead);
        let id = self.id;
        for lane in self.lanes_mut() {
            if let Some(up_to) = lane.next_reservation(capacity, ahead, piggyback) {
                lane.mark_proposed = up_to;
                reserve(lane.id.of(id), lane::stored(up_to));
            }
        }
    }
}
