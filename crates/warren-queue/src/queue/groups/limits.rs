//! Length limits and purges in a queue with groups.

use warren_message::scheduling::group_key;
use warren_types::spare::release_spare_entries;
use warren_types::{Message, Overflow, Position, UnixMillis};

use crate::DeathReason;
use crate::lane::LaneId;
use crate::queue::{Cache, Queue};
use crate::scheduler::Status;

/// The maximum number of messages that are dropped or purged in one step, which bounds its time and its record.
const REMOVALS_MAX: usize = 16_384;
/// The maximum number of reads for which a drop waits. Consumers of a long backlog may always be waiting for one.
const AWAITED_FETCHES_MAX: u8 = 16;

impl Queue {
    /// Whether the message's group is full.
    pub(crate) fn group_refuses(&self, message: &Message) -> bool {
        let Some(groups) = self.schedule.groups() else { return false };
        let key = group_key(message, &groups.grouping.by);
        let admitted = groups.admitted.get(&key).copied().unwrap_or_default();
        let is_served = !self.is_paused() && self.settings.delivery_rate.is_none();
        let capacity = if is_served { self.consumers.capacity(admitted + 1) } else { 0 };
        groups.scheduler.room(&key, capacity).is_some_and(|room| room <= admitted)
    }

    /// Whether the message's group is full unless consumers take some of its messages.
    pub(in crate::queue) fn is_group_full(&self, message: &Message) -> bool {
        let Some(groups) = self.schedule.groups() else { return false };
        let key = group_key(message, &groups.grouping.by);
        let admitted = groups.admitted.get(&key).copied().unwrap_or_default();
        groups.scheduler.room(&key, 0).is_some_and(|room| room <= admitted)
    }

    pub(crate) fn has_group_length_limit(&self) -> bool {
        let mut overrides =
            self.stored.iter().flat_map(|stored| stored.groups()).map(|(_, group)| group.overrides);
        self.schedule.groups().is_some_and(|groups| {
            groups.grouping.limits.max_length.is_some() || overrides.any(|own| own.max_length.is_some())
        })
    }

    /// Whether a group may have a maximum length that the scheduler has not been given yet.
    pub(in crate::queue) fn awaits_group_limits(&self) -> bool {
        self.schedule.groups().is_some_and(|groups| !groups.has_started()) && self.has_group_length_limit()
    }

    /// Whether the message's group would be full with this many messages, or its limit has not been read yet.
    pub(in crate::queue) fn group_may_be_full(&self, message: &Message, messages: u64) -> bool {
        if self.is_loading_stored_state() {
            // Even if the settings have no groups, a hold may have outlasted its policy.
            return true;
        }
        let (Some(groups), Some(stored)) = (self.schedule.groups(), &self.stored) else { return false };
        let own = stored.group(&group_key(message, &groups.grouping.by)).overrides.max_length;
        own.or(groups.grouping.limits.max_length).is_some_and(|max| messages >= max)
    }

    /// Whether the message at `position` is known to be in another group than `message`.
    pub(crate) fn is_in_other_group(&self, position: Position, message: &Message) -> bool {
        self.schedule.groups().is_some_and(|groups| {
            let entry = groups.scheduler.entry(position);
            entry.is_some_and(|entry| entry.key != group_key(message, &groups.grouping.by))
        })
    }

    /// Counts an accepted message towards its group's length until it is applied.
    pub(in crate::queue) fn group_admitted(&mut self, message: &Message) {
        if self.settings.overflow != Overflow::DropHead {
            self.count_in_group(message);
        }
    }

    /// Like [`Self::admit`]. The message also counts towards its group under `drop-head`, because the rest of its
    /// replay or move must not displace it.
    pub(crate) fn admit_replayed(&mut self, lane: LaneId, message: &Message, now: UnixMillis) -> bool {
        let must_serve = self.admit(lane, message, now);
        if self.settings.overflow == Overflow::DropHead && !lane.is_bucket() {
            self.count_in_group(message);
        }
        must_serve
    }

    fn count_in_group(&mut self, message: &Message) {
        if let Some(groups) = self.schedule.groups_mut() {
            let key = bytes::Bytes::copy_from_slice(&group_key(message, &groups.grouping.by));
            *groups.admitted.entry(key).or_default() += 1;
        }
    }

    /// Undoes [`Self::group_admitted`].
    pub(in crate::queue) fn finish_group_admission(&mut self, message: &Message) {
        let Some(groups) = self.schedule.groups_mut().filter(|groups| !groups.admitted.is_empty()) else {
            return;
        };
        let key = group_key(message, &groups.grouping.by);
        match groups.admitted.get_mut(&key) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(groups.admitted.remove(&key)),
        }
        release_spare_entries(&mut groups.admitted);
    }

    /// Drops the oldest messages of groups that are too long, and then those of the queue.
    ///
    /// A group waits until a drop is committed. Under a flood it would wait forever, so while consumers are waiting,
    /// messages are dropped in waves with a delivery in between.
    pub(in crate::queue) fn enforce_group_limits(&mut self, cache: &mut Cache) {
        let exceeds_limit = self.exceeds_limit();
        // The groups that are still being loaded may drop enough messages.
        let awaits_groups = self.is_loading_groups() && self.has_group_length_limit();
        let Some(groups) = self.schedule.groups_mut() else { return };
        if self.settings.overflow != Overflow::DropHead || !(groups.scheduler.has_excess() || exceeds_limit) {
            groups.serving.fetches = 0;
            return;
        }
        let is_waiting = groups.scheduler.is_dropping()
            || groups.is_loading()
            || (groups.serving.needs_fetch && groups.serving.fetches < AWAITED_FETCHES_MAX);
        if is_waiting && self.consumers.has_demand() {
            return;
        }
        groups.serving.fetches = 0;
        for (position, size) in groups.scheduler.excess().take(REMOVALS_MAX).collect::<Vec<_>>() {
            if !self.may_remove() {
                return;
            }
            self.discard_at(position, size, DeathReason::MaxLength, cache);
        }
        if awaits_groups {
            return;
        }
        for _ in 0..REMOVALS_MAX {
            let first = self.lanes.head_lane().first_ready();
            let entry = self.schedule.groups().and_then(|groups| groups.scheduler.entry(first));
            let size = entry.filter(|entry| entry.status == Status::Ready).map(|entry| entry.size);
            let Some(size) = size.filter(|_| self.exceeds_limit() && self.may_remove()) else { return };
            self.discard_at(first, size, DeathReason::MaxLength, cache);
        }
    }

    /// Removes the first messages of a group that are ready or wait for a retry. Returns their positions, and whether
    /// the group has more.
    pub(crate) fn purge_group(&mut self, key: &[u8], cache: &mut Cache) -> (Vec<Position>, bool) {
        let Some(scheduler) = self.schedule.groups().map(|groups| &groups.scheduler) else {
            return (Vec::new(), false);
        };
        // A group without order does not keep its delayed messages in its line.
        let delayed = self.inventory.retries().positions().filter_map(|position| scheduler.entry(position));
        let waiting = scheduler.waiting(key).chain(delayed.filter(|entry| entry.key == key));
        let found: Vec<_> = waiting.map(|entry| (entry.position, entry.size)).take(REMOVALS_MAX).collect();
        let has_more = found.len() == REMOVALS_MAX;
        let removed =
            found.into_iter().filter(|(position, size)| self.remove_waiting(*position, *size, cache));
        (removed.map(|(position, _)| position).collect(), has_more)
    }
}
