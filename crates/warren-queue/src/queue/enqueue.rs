//! Adds committed messages to a queue. The `shard` module receives them from the log, and `deliver` sends
//! them to consumers.

use warren_proto::shard::Op;
use warren_types::spare::release_spare;
use warren_types::{Message, Position, UnixMillis};

use super::policy::NO_EXPIRY;
use super::{Cache, Queue, Ready, before, body_size, size_of, stored_size};
use crate::buffers::{Arrivals, SourceRecord};
use crate::lane::{self, LaneId};
use crate::read::detached;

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
        if self.schedule.is_stream() {
            self.stream_committed(position, message);
            return;
        }
        let lane = self.lanes.at(position);
        lane.predicted = lane.predicted.max(position.next());
        let size = stored_size(&message);
        match self.classify(&message) {
            None => self.append(position, message, since, true, cache),
            Some((key, is_cached)) => {
                let message = if is_cached { detached(message) } else { message };
                self.append(position, message, since, is_cached, cache);
                self.group_committed(position, &key, size);
            }
        }
        if self.message_keys.as_deref_mut().is_some_and(|keys| keys.take_superseded(position)) {
            self.remove_waiting(position, size, cache);
        }
    }

    /// Notes the log record that the message at `position` is a slice of, for [`Self::detach_arrivals`].
    pub(crate) fn record_arrival(&mut self, position: Position, record: SourceRecord) {
        // A transient queue shares its messages with the `MemoryStore`, which has already copied them if necessary.
        if self.lanes.uses_delivered_marks() {
            self.lanes
                .at(position)
                .arrivals
                .get_or_insert_with(|| Arrivals::new(position, record))
                .add(record);
        }
    }

    /// Copies the new messages that stay in memory, if they would pin much larger log records. Except for a stream, it
    /// is called after the deliveries, so messages that go straight to a consumer are not copied.
    pub(crate) fn detach_arrivals(&mut self) {
        for lane in self.lanes.iter_mut() {
            let Some(arrivals) = lane.arrivals.take() else { continue };
            match self.schedule.stream_mut() {
                Some(stream) => stream.detach_recent(arrivals),
                None => arrivals.detach(&mut lane.window, |ready| (ready.position, &mut ready.message)),
            }
        }
    }

    /// Frees the places of the messages that have left the cache.
    pub(crate) fn release_spare_memory(&mut self) {
        self.lanes.iter_mut().for_each(|lane| release_spare(&mut lane.window));
    }

    /// Counts a message that was accepted into `lane` until its record is applied. Returns true if the queue must be
    /// served before that record is proposed.
    pub(crate) fn admit(&mut self, lane: LaneId, message: &Message, now: UnixMillis) -> bool {
        if lane.is_bucket() {
            self.inventory.scheduled_or_default().admit(lane, body_size(message), true);
            return false;
        }
        let may_overtake = self.anticipate_expiry(lane, message, now);
        self.inventory.record_sizes(body_size(message), message.size() as u64);
        self.inventory.admit(body_size(message));
        self.group_admitted(message);
        may_overtake
    }

    /// Undoes [`Self::admit`], because the message was applied or never will be.
    pub(crate) fn finish_admission(&mut self, lane: LaneId, message: &Message) {
        if lane.is_bucket() {
            self.inventory.scheduled_or_default().admit(lane, body_size(message), false);
        } else if lane.is_ready() && !message.format.is_for_streams() {
            self.inventory.finish_admission(body_size(message));
            self.finish_group_admission(message);
        }
    }

    pub(super) fn append(
        &mut self,
        position: Position,
        message: Message,
        since: UnixMillis,
        may_cache: bool,
        cache: &mut Cache,
    ) {
        self.meter.total_mut().publish += 1;
        let size = size_of(&message);
        let (is_alone, body) =
            (self.inventory.live() == 0 && self.inventory.withdrawn().is_empty(), body_size(&message));
        self.inventory.enqueue(1, body);
        let failures = self.migrated_delivery_count(position, &message);
        let expires = self.expires(position, since, &message);
        self.deadlines.expect_expiry(expires != NO_EXPIRY);
        let lane = self.lanes.at(position);
        debug_assert!(position >= lane.next, "positions must ascend");
        let follows = lane.loaded_to >= lane.tail();
        lane.next = position.next();
        if is_alone {
            (lane.latest_expiry, lane.latest_loaded_expiry) = (UnixMillis(0), UnixMillis(0));
        }
        let overtakes = expires < lane.latest_expiry;
        lane.latest_expiry = lane.latest_expiry.max(expires);
        if overtakes {
            self.deadlines.record_out_of_order(position, lane.latest_expiry);
            self.deadlines.track_expiry(expires, position, body);
        }
        if !follows {
            return;
        }
        let lane = self.lanes.at(position);
        let is_first = lane.window.is_empty();
        // A waiting consumer takes the first message immediately, so it needs no cache space.
        let stays = (may_cache && (cache.has_capacity(size) || (is_first && !self.schedule.is_grouped() && self.has_demand())))
// A message with a TTL of 0 leaves at once too, and would expire while it is read back.
|| (expires <= since && cache.has_spare_capacity());
        let lane = self.lanes.at(position);
        if stays {
            cache.add(size);
            lane.loaded_to = position;
            lane.latest_loaded_expiry = lane.latest_loaded_expiry.max(expires);
            lane.window.push_back(Ready {
                position,
                redelivered: failures > 0,
                delivery_count: failures,
                since,
                expires,
                message,
            });
        } else {
            lane.loaded_to = lane.loaded_to.max(before(position));
        }
    }

    /// Adds the operations that raise the delivered marks far enough for the upcoming deliveries. If `piggyback` is set,
    /// a record is being proposed anyway, so the marks are also raised for consumers that currently have no capacity.
    pub(crate) fn reserve(&mut self, now: UnixMillis, ahead: u64, piggyback: bool, ops: &mut Vec<Op>) {
        if self.schedule.is_stream() {
            return;
        }
        let id = self.id;
        if self.schedule.groups().is_some_and(|groups| groups.has_started()) {
            // Any message may be next, so the mark stays at the tail. That also tells a new leader which messages are live.
            for lane in self.lanes.iter_mut().filter(|lane| before(lane.predicted) > lane.mark_proposed) {
                lane.mark_proposed = before(lane.predicted);
                ops.push(Op::Reserve { queue: lane.id.of(id), up_to: lane::stored(lane.mark_proposed) });
            }
            let lane = self.lanes.get_mut(LaneId::DEFAULT);
            lane.tail_at_reservation = before(lane.predicted);
            // The queue may have delivered early until it got its groups.
            let tail = before(lane.predicted.max(lane.next));
            if lane.mark_proposed > tail {
                lane.lower_mark(tail);
                ops.push(Op::Unreserve { queue: id, after: lane::stored(tail) });
            }
            return;
        }
        let mut capacity = self.consumers.capacity(1 << 16).saturating_add(self.consumers.get_count());
        // A client that polls may not return, so it gets no minimum: a single `basic.get` reserves only its own message.
        let ahead =
            if self.consumers.is_empty() { self.usage.is_polled(now).then_some(0) } else { Some(ahead) };
        ops.extend(self.reserve_ahead(now, capacity, ahead));
        if capacity == 0 && (!piggyback || ahead.is_none()) {
            return;
        }
        self.lanes.visit_in_order(|lane| {
            if let Some(up_to) = lane.next_reservation(now, capacity, ahead, piggyback) {
                lane.mark_proposed = up_to;
                ops.push(Op::Reserve { queue: lane.id.of(id), up_to: lane::stored(up_to) });
            }
            // Lower priorities get only the capacity that is left.
            let waiting = before(lane.predicted).0.saturating_sub(lane.served().0);
            capacity = capacity.saturating_sub(waiting).max(capacity.min(1));
        });
    }
}
