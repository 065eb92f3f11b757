//! The cache of queued messages in memory. It has one limit for the whole host; messages that do
//! not fit are read back from the store.

use std::collections::BTreeMap;

use warren_proto::shard::StoredMessage;
use warren_types::{Position, QueueId, UnixMillis};

use super::{Lane, Queue, Ready, before, body_size, size_of};
use crate::DeathReason;
use crate::lane::LaneId;

/// Low watermarks for read-ahead. A queue reads from the store while it has fewer messages and bytes in
/// memory.
const LOW_WATERMARK_MESSAGES: usize = 1024;
const LOW_WATERMARK_BYTES: u64 = 1 << 20;
/// Size limits of a read. A queue with a waiting consumer gets the minimum even when the cache is
/// full.
const LOAD_MESSAGES: u32 = 2048;
/// Number of messages to read when a queue without consumers needs to check its head.
const LOAD_MESSAGES_IDLE: u32 = 32;
const LOAD_BYTES: u64 = 4 << 20;
const LOAD_BYTES_MIN: u64 = 64 << 10;
/// The memory for reading delayed messages ahead grows by this much for each of them, up to a multiple of the cache's
/// limit. That keeps the number of passes over a bucket independent of its length.
const READ_AHEAD_BYTES_PER_MESSAGE: u64 = 32;
const READ_AHEAD_MAX_LIMITS: u64 = 8;

/// The total size of the loaded messages of a host's queues, and its limit.
#[derive(Debug)]
pub(crate) struct Cache {
    used: u64,
    limit: u64,
    /// The size of each queue's delayed messages in memory, and their sum. They do not count towards `limit`, because a
    /// backlog of ready messages would leave them no space.
    read_ahead: BTreeMap<QueueId, u64>,
    read_ahead_bytes: u64,
}

impl Cache {
    pub(crate) fn new(limit: u64) -> Self {
        Self { used: 0, limit, read_ahead: BTreeMap::new(), read_ahead_bytes: 0 }
    }

    pub(crate) fn read_ahead_bytes(&self) -> u64 {
        self.read_ahead_bytes
    }

    /// Returns the memory in which a queue may keep some of its `messages` delayed messages.
    pub(crate) fn read_ahead_budget(&self, queue: QueueId, messages: u64) -> u64 {
        let most = self.limit.saturating_mul(READ_AHEAD_MAX_LIMITS);
        let total = messages.saturating_mul(READ_AHEAD_BYTES_PER_MESSAGE).clamp(self.limit, most);
        let own = self.read_ahead.get(&queue).copied();
        let queues = self.read_ahead.len() as u64 + u64::from(own.is_none());
        (total / queues).min(total.saturating_sub(self.read_ahead_bytes - own.unwrap_or_default()))
    }

    pub(crate) fn set_read_ahead(&mut self, queue: QueueId, bytes: u64) {
        let before =
            if bytes == 0 { self.read_ahead.remove(&queue) } else { self.read_ahead.insert(queue, bytes) };
        self.read_ahead_bytes = self.read_ahead_bytes - before.unwrap_or_default() + bytes;
    }

    pub(crate) fn used(&self) -> u64 {
        self.used
    }

    pub(crate) fn set_limit(&mut self, limit: u64) {
        self.limit = limit;
    }

    pub(super) fn free(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    pub(super) fn is_crowded(&self) -> bool {
        !self.has_capacity(self.limit / 8)
    }

    pub(crate) fn has_capacity(&self, bytes: u64) -> bool {
        self.used.saturating_add(bytes) <= self.limit
    }

    /// Whether the cache exceeds its limit by less than one read.
    pub(super) fn has_spare_capacity(&self) -> bool {
        self.used.saturating_sub(self.limit) < LOAD_BYTES
    }

    pub(crate) fn add(&mut self, bytes: u64) {
        self.used = self.used.saturating_add(bytes);
    }

    pub(crate) fn remove(&mut self, bytes: u64) {
        debug_assert!(self.used >= bytes, "cache accounting underflow");
        self.used = self.used.saturating_sub(bytes);
    }
}

/// A read that is in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadRequest {
    pub(crate) after: Position,
    pub(crate) max_messages: u32,
    pub(crate) max_bytes: u64,
    /// The lane's last stored position when the read was requested. A read that reaches the end covers all positions
    /// up to it.
    tail: Position,
}

impl Queue {
    /// Total size of the queue's messages in memory, in bytes.
    pub(crate) fn loaded_bytes(&self) -> u64 {
        self.lanes.iter().map(Lane::loaded_bytes).sum()
    }

    /// Starts the next read, if the first ready message is not in memory or the window is running
    /// low.
    pub(crate) fn start_next_load(&mut self, now: UnixMillis, cache: &Cache) -> Option<LoadRequest> {
        if self.is_loading_stored_state() {
            // The TTLs of the stored messages are not known yet.
            return None;
        }
        if let Some(dead) = self.inventory.dead_letters().start_next_read() {
            let tail = self.stored_tail(LaneId::at(dead.first));
            let lane = self.lanes.at(dead.first);
            if lane.loading.is_some() || dead.first > tail {
                return None;
            }
            let request = LoadRequest {
                after: before(dead.first),
                max_messages: u32::try_from(dead.count()).unwrap_or(LOAD_MESSAGES).min(LOAD_MESSAGES),
                max_bytes: LOAD_BYTES,
                tail,
            };
            lane.loading = Some(request);
            return Some(request);
        }
        // A grouped queue reads its own deliveries.
        let demand = !self.schedule.is_grouped() && self.has_demand();
        let capacity = cache.free().clamp(LOAD_BYTES_MIN, LOAD_BYTES);
        let max_messages = if demand { LOAD_MESSAGES } else { LOAD_MESSAGES_IDLE };
        let id = match demand.then(|| self.next_to_read()) {
            Some(Some(id)) => id,
            // A length limit waits for the first message of every lane, even if deliveries do not need it yet.
            Some(None) if !self.exceeds_limit() => return None,
            Some(None) | None => self.lane_with_unloaded_head(now)?,
        };
        let tail = self.stored_tail(id);
        let lane = self.lanes.get_mut(id);
        let ReadNeed::After(after) = lane.next_read() else { return None };
        if after >= tail {
            // The message was returned before its commit, which serves the queue again.
            return None;
        }
        let request = LoadRequest { after, max_messages, max_bytes: capacity, tail };
        lane.loading = Some(request);
        Some(request)
    }

    /// Returns the first lane, in delivery order, that has too few messages in memory.
    fn next_to_read(&self) -> Option<LaneId> {
        for lane in self.lanes.iter() {
            match lane.next_read() {
                ReadNeed::After(_) => return Some(lane.id),
                ReadNeed::Sufficient => return None,
                ReadNeed::FullyLoaded => {}
            }
        }
        None
    }

    /// Accepts the result of a read, skipping messages that were settled, purged or delivered in the
    /// meantime.
    pub(crate) fn loaded(
        &mut self,
        lane: LaneId,
        messages: Vec<StoredMessage>,
        end: bool,
        now: UnixMillis,
        cache: &mut Cache,
    ) {
        let Some(request) = self.lanes.get_mut(lane).loading.take() else { return };
        let mut seen = request.after;
        for stored in messages {
            let stored = StoredMessage { position: lane.position(stored.position), ..stored };
            let position = stored.position;
            if position <= seen {
                debug_assert!(false, "the store returned positions out of order");
                continue;
            }
            self.drop_lost(lane, seen, before(position));
            seen = position;
            if self.inventory.dead_letters_mut().read(&stored) {
                continue;
            }
            if self.deadlines.is_removed(position) {
                continue;
            }
            let lane = self.lanes.get_mut(lane);
            if position > lane.loaded_to {
                // The store may return a position above the tail before this leader has processed
                // its record. Skip it: the record is still to come.
                if position <= lane.tail() && request.after <= lane.loaded_to {
                    self.load_into_window(stored, now, cache);
                }
            } else if lane.returned.remove(position) {
                self.load_into_requeued(stored, now, cache);
            }
        }
        let covered = if end { seen.max(request.tail) } else { seen };
        self.drop_lost(lane, seen, covered);
        let lane = self.lanes.get_mut(lane);
        if request.after <= lane.loaded_to {
            lane.loaded_to = lane.loaded_to.max(covered.min(lane.tail()));
        }
    }

    /// Removes all loaded messages from memory; they still count as ready.
    pub(crate) fn unload(&mut self, cache: &mut Cache) {
        self.lanes.iter_mut().for_each(|lane| lane.unload(cache));
    }

    fn load_into_window(&mut self, stored: StoredMessage, now: UnixMillis, cache: &mut Cache) {
        let since = enqueued_at(&stored, now);
        let expires = self.expires(stored.position, since, &stored.message);
        cache.add(size_of(&stored.message));
        let (position, body) = (stored.position, body_size(&stored.message));
        let failures = self.migrated_delivery_count(position, &stored.message);
        let lane = self.lanes.at(position);
        lane.loaded_to = position;
        if lane.window.is_empty() {
            lane.latest_loaded_expiry = UnixMillis(0);
        }
        let overtakes = expires < lane.latest_loaded_expiry;
        lane.latest_loaded_expiry = lane.latest_loaded_expiry.max(expires);
        lane.window.push_back(Ready {
            position,
            redelivered: failures > 0,
            delivery_count: stored.delivery_count.saturating_add(failures),
            since,
            expires,
            message: stored.message,
        });
        if overtakes {
            self.deadlines.track_expiry(expires, position, body);
        }
    }

    pub(super) fn load_into_requeued(&mut self, stored: StoredMessage, now: UnixMillis, cache: &mut Cache) {
        let since = enqueued_at(&stored, now);
        let expires = self.expires(stored.position, since, &stored.message);
        cache.add(size_of(&stored.message));
        let position = stored.position;
        self.inventory.learn_size(position, body_size(&stored.message));
        let unseen = self.lanes.at(position).unseen.remove(position);
        // The leader's count may be ahead of the store's, because a return may be in flight to the log.
        let counted = self.redeliveries.failures(position);
        let delivery_count = counted.max(stored.delivery_count);
        if delivery_count > 0 {
            self.redeliveries.set_failures(position, delivery_count);
        }
        let ready =
            Ready { position, redelivered: !unseen, delivery_count, since, expires, message: stored.message };
        // The failures in `counted` were within the limit at the time, even if a policy has lowered it since.
        if delivery_count > counted && self.exceeds_delivery_limit(delivery_count) {
            // An earlier leader counted these failures, but lost leadership before it removed the
            // message.
            self.discard(ready, DeathReason::DeliveryLimit, cache);
            return;
        }
        self.deadlines.track_expiry(expires, position, body_size(&ready.message));
        self.lanes.at(position).requeued.insert(position, ready);
    }

    /// Drops returned positions in this range that the store no longer has. This happens only if the leader
    /// and its store disagree, but waiting for such a message would stall the queue.
    pub(super) fn drop_lost(&mut self, lane: LaneId, after: Position, up_to: Position) {
        if up_to <= after {
            return;
        }
        let range = warren_types::PositionRange { first: after.next(), last: up_to };
        self.inventory.dead_letters_mut().drop_missing(range);
        let lane = self.lanes.get_mut(lane);
        if lane.returned.is_empty() {
            return;
        }
        for lost in lane.take_returned(range) {
            debug_assert!(false, "returned but not in the store: {lost:?}");
            lost.iter().for_each(|position| self.inventory.remove_ready(position, 0));
            self.report_settled(lost);
        }
    }
}

/// The read that a lane needs next.
enum ReadNeed {
    /// The lane needs the messages after this position.
    After(Position),
    /// No read is needed now, because enough messages are in memory or being read.
    Sufficient,
    /// No read is needed, because all messages are in memory.
    FullyLoaded,
}

impl Lane {
    fn next_read(&self) -> ReadNeed {
        if self.loading.is_some() {
            return ReadNeed::Sufficient;
        }
        let first_loaded = self.first_loaded();
        match self.returned.first() {
            // Returned messages are read when they reach the head. The same read may also extend
            // the window.
            Some(returned) if first_loaded.is_none_or(|first| returned < first) => {
                ReadNeed::After(before(returned))
            }
            Some(_) | None if self.loaded_to >= self.tail() => ReadNeed::FullyLoaded,
            Some(_) | None if self.window.len() < LOW_WATERMARK_MESSAGES && self.window_is_low_in_bytes() => {
                ReadNeed::After(self.loaded_to)
            }
            Some(_) | None => ReadNeed::Sufficient,
        }
    }

    fn window_is_low_in_bytes(&self) -> bool {
        let mut bytes = 0;
        self.window.iter().all(|ready| {
            bytes += size_of(&ready.message);
            bytes < LOW_WATERMARK_BYTES
        })
    }
}

/// Returns the time at which the message was enqueued, or `now` if no time was stored.
pub(super) fn enqueued_at(stored: &StoredMessage, now: UnixMillis) -> UnixMillis {
    if stored.time == UnixMillis(0) { now } else { stored.time }
}
