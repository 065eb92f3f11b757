//! Delivers the messages that the scheduler chooses, and reads them from the store ahead of their turn.

use warren_message::scheduling::set_group_sequence;
use warren_proto::shard::StoredMessage;
use warren_types::{Position, PositionRange, UnixMillis};

use super::Groups;
use crate::lane::LaneId;
use crate::queue::{Cache, DeliveryBatch, Queue, size_of};
use crate::read::{Purpose, Read};
use crate::scheduler::Next;
use crate::{DeathReason, PositionSet};

/// The number of values of `x-group-sequence` that a leader reserves at a time.
const SEQUENCE_BLOCK: u64 = 1 << 24;
/// The initial number of messages per group that count as possibly delivered, if the concurrency is unlimited.
const UNLIMITED_DEPTH: u32 = 64;
/// How long a `basic.get` or a drain waits for a commit that may release a group, and for the groups to be loaded.
const COMMIT_WAIT_MS: u64 = 1000;
const LOAD_WAIT_MS: u64 = 5000;
/// The maximum number of deliveries that are announced in one commit, and a generous estimate of its latency.
const ANNOUNCEMENTS_MAX: u64 = 256;
const COMMIT_NS: u64 = 50_000_000;
/// The number of undelivered messages that a new leader may flag as redelivered.
const FLAGGED_MAX: u64 = 4096;
/// The maximum number of delivered messages with which a queue starts to use reservations. One record lists them all.
const INITIAL_RESERVATIONS_MAX: u64 = 1 << 18;
/// The limits of one read. The minimum size applies even when the cache is full.
const FETCH_GROUPS: usize = 1024;
const FETCH_MESSAGES: usize = 2048;
const FETCH_BYTES: (u64, u64) = (64 << 10, 2 << 20);
/// The assumed size of a message's properties and names, for sizing a read.
const OVERHEAD_BYTES: u64 = 128;

/// The state of deliveries from a grouped queue.
#[derive(Debug, Default)]
pub(super) struct Serving {
    next_sequence: u64,
    /// Whether the message to deliver next is not in memory.
    pub(super) needs_fetch: bool,
    is_fetching: bool,
    /// The message that was next in line when the last read began.
    fetched_for: Option<Position>,
    /// The number of reads that have completed since the length limits were last enforced.
    pub(super) fetches: u8,
    /// Whether the last round found nothing to deliver, and nothing to wait for.
    is_exhausted: bool,
    /// When to give up on the `basic.get` requests and drains that are waiting.
    deadline: Option<UnixMillis>,
}

impl Serving {
    /// Continues the sequence above `limit`, and returns the new limit to store. Starting from the time keeps the
    /// sequence rising even if the queue is deleted and declared again.
    pub(super) fn start_sequence(&mut self, limit: u64, now: UnixMillis) -> u64 {
        self.next_sequence = limit.max(now.0.saturating_mul(1000));
        self.next_sequence.saturating_add(SEQUENCE_BLOCK)
    }
}

impl Groups {
    pub(in crate::queue) fn needs_fetch(&self) -> bool {
        self.serving.needs_fetch
    }

    /// Whether the queue was just found to have nothing to deliver.
    pub(in crate::queue) fn is_exhausted(&self) -> bool {
        self.serving.is_exhausted
    }

    /// Returns when the queue must next be served, even without new input.
    pub(in crate::queue) fn next_wake(&self) -> Option<UnixMillis> {
        self.scheduler.next_wake().into_iter().chain(self.serving.deadline).min()
    }

    pub(super) fn initial_depth(&self) -> u32 {
        match self.grouping.limits.concurrency {
            0 => UNLIMITED_DEPTH,
            limit => limit.min(UNLIMITED_DEPTH),
        }
    }
}

impl Queue {
    /// Delivers as many messages as the consumers and the groups' limits allow.
    pub(in crate::queue) fn deliver_groups(
        &mut self,
        now: UnixMillis,
        cache: &mut Cache,
        batch: &mut DeliveryBatch<'_>,
    ) {
        let Some(groups) = self.schedule.groups_mut() else { return };
        let deadline = groups.serving.deadline.take();
        (groups.serving.needs_fetch, groups.serving.is_exhausted) = (false, false);
        while self.consumers.has_demand() {
            let is_throttled = self.is_throttled(now);
            let Some(groups) = self.schedule.groups_mut() else { return };
            let Some(next) = groups.scheduler.peek().filter(|_| !is_throttled && groups.may_deliver()) else {
                return self.wait_or_give_up(now, deadline, is_throttled, batch);
            };
            if !self.reserve_delivery(next, now) {
                self.lanes.set_waits_for_mark(true);
                return;
            }
            let lane = self.lanes.at(next.position);
            let examined_to = lane.examined_to;
            let Some(mut ready) = lane.take_requeued(next.position) else {
                self.schedule.groups_mut().into_iter().for_each(|groups| groups.serving.needs_fetch = true);
                return;
            };
            if ready.expires <= now && ready.position <= examined_to {
                self.discard(ready, DeathReason::Expired, cache);
                continue;
            }
            cache.remove(size_of(&ready.message));
            self.deadlines.untrack_expiry(ready.position);
            if let Some(groups) = self.schedule.groups_mut() {
                if let (Some(key), Some(stored)) =
                    (groups.scheduler.upcoming_slow(1).next(), &mut self.stored)
                {
                    stored.record_delivery(Some(key), now);
                }
                groups.scheduler.deliver();
                set_group_sequence(&mut ready.message, groups.serving.next_sequence);
                groups.serving.next_sequence += 1;
            }
            self.advance_clock(now);
            self.deliver_one(ready, None, now, batch);
        }
    }

    /// Returns whether the log allows this delivery. If it does not, the required change is being committed.
    fn reserve_delivery(&mut self, next: Next, now: UnixMillis) -> bool {
        self.announce_delivery();
        let is_marked = next.position <= self.lanes.at(next.position).mark;
        let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), self.stored.as_deref_mut()) else {
            return false;
        };
        let limit = stored.queue().sequence_limit;
        if groups.serving.next_sequence >= limit {
            let limit = groups.serving.start_sequence(limit, now);
            stored.commit_queue(|queue| queue.sequence_limit = limit);
        } else if next.ahead >= stored.queue().depth && self.lanes.uses_delivered_marks() {
            stored.commit_queue(|queue| queue.depth = next.ahead.saturating_add(1).saturating_mul(4));
        }
        stored.reserve(next.position, &groups.scheduler);
        if self.lanes.uses_delivered_marks()
            && groups.scheduler.upcoming_slow(1).any(|key| stored.announce(Some(key)))
        {
            // The deliveries that can follow at once share the commit.
            let allowed =
                self.settings.delivery_rate.map_or(u64::MAX, |rate| COMMIT_NS / rate.interval_ns().max(1));
            let count =
                usize::try_from(self.consumers.capacity(allowed.min(ANNOUNCEMENTS_MAX))).unwrap_or_default();
            for key in groups.scheduler.upcoming_slow(count) {
                stored.announce(Some(key));
            }
        }
        is_marked && !stored.blocks_deliveries()
    }

    /// Uses reservations while the depth alone would let a new leader flag too many messages.
    pub(super) fn update_reserving(&mut self) {
        let (Some(groups), Some(stored)) = (self.schedule.groups(), self.stored.as_deref_mut()) else {
            return;
        };
        let inventory = &self.inventory;
        let flagged = groups
            .scheduler
            .used_group_count()
            .saturating_mul(stored.queue().depth.into())
            .min(inventory.live());
        if stored.queue().has_reservations {
            if flagged < FLAGGED_MAX / 4 {
                stored.stop_reserving();
            }
            return;
        }
        if flagged <= FLAGGED_MAX || !self.lanes.uses_delivered_marks() {
            return;
        }
        let lane = self.lanes.default_lane();
        if inventory.live().saturating_sub(lane.unseen.count()) > INITIAL_RESERVATIONS_MAX {
            return;
        }
        let mut returned = lane.returned.clone();
        lane.unseen.ranges().for_each(|range| drop(returned.take_range(range)));
        let delivered: Vec<Position> = returned
            .ranges()
            .chain(inventory.withheld().ranges())
            .flat_map(|range| range.iter())
            .chain(lane.requeued.values().filter(|ready| ready.redelivered).map(|ready| ready.position))
            .chain(inventory.unacked().iter().map(|(position, _)| position))
            .chain(inventory.retries().positions())
            .chain(inventory.dead_letters().positions())
            .chain(inventory.withdrawn().positions())
            .chain(inventory.dropped().iter().map(|(_, position)| *position))
            .collect();
        stored.start_reserving(&delivered);
    }

    /// Ends a round in which no group is eligible. A client that acks a message and then polls expects the group's
    /// next message, so `basic.get` requests and drains wait briefly for pending commits.
    fn wait_or_give_up(
        &mut self,
        now: UnixMillis,
        deadline: Option<UnixMillis>,
        is_throttled: bool,
        batch: &mut DeliveryBatch<'_>,
    ) {
        let may_change = !is_throttled && self.ready() > 0;
        let is_awaited = self.consumers.has_gets() || self.consumers.is_draining();
        let Some(groups) = self.schedule.groups_mut().filter(|_| is_awaited) else { return };
        let wait_ms = if groups.is_loading() { LOAD_WAIT_MS } else { COMMIT_WAIT_MS };
        let deadline = deadline.unwrap_or(UnixMillis(now.0.saturating_add(wait_ms)));
        if may_change && now < deadline && (groups.is_loading() || groups.scheduler.awaits_commits()) {
            groups.serving.deadline = Some(deadline);
        } else {
            groups.serving.is_exhausted = true;
            self.answer_gets_empty(batch);
        }
    }

    /// Whether the queue is about to read messages for which the cache has little space.
    pub(crate) fn needs_cache_space(&self, cache: &Cache) -> bool {
        self.schedule.groups().is_some_and(|groups| groups.serving.needs_fetch && !groups.serving.is_fetching)
            && cache.is_crowded()
    }

    /// Starts reading the messages that are next in line, if the very next one is not in memory.
    pub(in crate::queue) fn start_fetch(&mut self, cache: &mut Cache) -> Option<Read> {
        let serving = &mut self.schedule.groups_mut()?.serving;
        if !std::mem::take(&mut serving.needs_fetch) || serving.is_fetching {
            return None;
        }
        if cache.is_crowded() {
            // The cache may be full of messages whose turn is far away.
            self.unload(cache);
        }
        let mut wanted = self.plan_fetch(cache.free());
        let next = *wanted.first()?;
        if self.schedule.groups_mut()?.serving.fetched_for.replace(next) == Some(next) {
            // Large headers can end a read before it reaches this message, and the same read would do so again.
            wanted.retain(|position| *position >= next);
        }
        wanted.sort_unstable();
        let count = u32::try_from(wanted.len()).ok().filter(|count| *count > 0)?;
        self.schedule.groups_mut()?.serving.is_fetching = true;
        Some(Read::new(Purpose::Fetch, PositionRange::collect(wanted), count))
    }

    /// Returns the unloaded first messages of the next groups. If `free_bytes` allows the same for all groups, the
    /// messages behind them are included.
    fn plan_fetch(&self, free_bytes: u64) -> Vec<Position> {
        let Some(scheduler) = self.schedule.groups().map(|groups| &groups.scheduler) else {
            return Vec::new();
        };
        let Some(first) = scheduler.peek().and_then(|next| scheduler.entry(next.position)) else {
            return Vec::new();
        };
        let Some(lane) = self.lanes.get(LaneId::at(first.position)) else { return Vec::new() };
        let round_bytes = (u64::from(first.size) + OVERHEAD_BYTES) * scheduler.group_count().max(1);
        let per_group =
            usize::try_from((free_bytes / 2).max(FETCH_BYTES.0) / round_bytes).unwrap_or(usize::MAX).max(1);
        let (mut wanted, mut budget) = (Vec::new(), free_bytes.clamp(FETCH_BYTES.0, FETCH_BYTES.1));
        for line in scheduler.upcoming().take(FETCH_GROUPS) {
            for (position, size) in line.take(per_group).take_while(|(at, _)| lane.returned.contains(*at)) {
                let bytes = u64::from(size) + OVERHEAD_BYTES;
                if !wanted.is_empty() && (bytes > budget || wanted.len() >= FETCH_MESSAGES) {
                    return wanted;
                }
                budget = budget.saturating_sub(bytes);
                wanted.push(position);
            }
        }
        wanted
    }

    /// Accepts the messages of a read. `covered` is the range that the read has searched.
    pub(in crate::queue) fn on_fetched(
        &mut self,
        messages: Vec<StoredMessage>,
        covered: &[PositionRange],
        now: UnixMillis,
        cache: &mut Cache,
    ) {
        let Some(groups) = self.schedule.groups_mut() else { return };
        groups.serving.is_fetching = false;
        groups.serving.fetches = groups.serving.fetches.saturating_add(1);
        let mut missing: PositionSet = covered.iter().copied().collect();
        for stored in messages {
            missing.remove(stored.position);
            if self.lanes.at(stored.position).returned.remove(stored.position) {
                self.load_into_requeued(stored, now, cache);
            }
        }
        for range in missing.ranges() {
            self.drop_lost(LaneId::at(range.first), crate::queue::before(range.first), range.last);
        }
    }

    /// Lowers the number of messages that count as possibly delivered, once the queue is empty. Returns true if it did.
    pub(crate) fn reset_depth(&mut self) -> bool {
        let (Some(groups), Some(stored)) = (self.schedule.groups(), self.stored.as_deref_mut()) else {
            return false;
        };
        let depth = groups.initial_depth();
        let is_due =
            !groups.is_loading() && groups.scheduler.len() == 0 && stored.queue().depth > 4 * UNLIMITED_DEPTH;
        if is_due {
            stored.update_queue(|queue| queue.depth = depth);
        }
        is_due
    }
}
