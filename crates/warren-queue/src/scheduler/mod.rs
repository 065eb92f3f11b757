//! Decides which message of a queue with message groups is delivered next.
//!
//! Among the eligible groups, the one with the fewest messages in flight is served, and ties go to the group that was
//! served longest ago. A group is eligible if it is running, is within its limits, and its first undelivered message
//! is ready. Every operation takes logarithmic time, however long a group is.
//!
//! The scheduler knows messages only by position, key and size. `queue::groups` reports every change of a message's
//! [`Status`], and removes the message once its settlement is committed.

mod compact;
mod group;
mod list;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use warren_types::groups::{GroupLimits, GroupOverrides, GroupState};
use warren_types::{Position, UnixMillis};

use self::group::{Group, GroupIndex, Place, Slot};
use crate::position_map::PositionMap;
use crate::rate_limiter::{RateLimiter, is_slow};

/// How far the clock must be set back for the rate limiters of all groups to be corrected, in milliseconds.
const CLOCK_STEP_MS: u64 = 1000;

/// The status of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// The message may be delivered.
    Ready,
    /// A consumer holds the message.
    InFlight,
    /// The message was in flight and is being settled. It counts towards its group's concurrency until that is
    /// committed, because a new leader would otherwise deliver it again after its successor.
    Settling,
    /// The message waits for a retry. An ordered group waits with it.
    Delayed,
    /// The message is being removed without a delivery. An ordered group waits until that is committed.
    Leaving,
    /// Like `Leaving`, but because of a length limit.
    Dropped,
    /// The message has expired. Its group does not wait, because a new leader would not deliver it either.
    Expired,
}

/// What an operator or a failure has changed about a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupControl {
    pub(crate) state: GroupState,
    pub(crate) overrides: GroupOverrides,
    /// The level of the lane in which the failed message can return ahead of the rest of a held group.
    pub(crate) redrive_level: u8,
}

/// The message to deliver next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Next {
    pub(crate) position: Position,
    /// An upper bound on the number of messages ahead of it in its group, including those being settled.
    pub(crate) ahead: u32,
}

/// The groups of one queue.
#[derive(Debug)]
pub(crate) struct Scheduler {
    limits: GroupLimits,
    now: UnixMillis,
    /// The initial state of a new group's rate limiter.
    initial_rate: RateLimiter,
    slots: PositionMap<Slot>,
    groups: Vec<Option<Group>>,
    /// The unused indexes of `groups`.
    free: Vec<GroupIndex>,
    by_key: HashMap<Arc<[u8]>, GroupIndex>,
    /// The eligible groups in serving order: by messages in flight, and then by turn.
    eligible: BTreeSet<(u32, u64, GroupIndex)>,
    /// The groups that wait only for their rate limit.
    throttled: BTreeSet<(UnixMillis, GroupIndex)>,
    /// The groups with more ready messages than their maximum length.
    too_long: BTreeSet<GroupIndex>,
    last_turn: u64,
    /// The keys of freed groups that had a stored clock.
    expired_clocks: Vec<Arc<[u8]>>,
    /// The number of groups in `throttled` that exist only for their rate limit.
    resting: u64,
    /// The number of messages that are `Settling`, `Leaving` or `Dropped`, and the number that are `Dropped`.
    uncommitted: u64,
    dropped: u64,
    /// The number of held groups, and of their ready messages.
    held: (u64, u64),
}

impl Scheduler {
    /// Creates a scheduler without messages. Groups start with `initial_rate`, which accounts for earlier deliveries.
    pub(crate) fn new(limits: GroupLimits, initial_rate: RateLimiter, now: UnixMillis) -> Self {
        Self {
            limits,
            now,
            initial_rate,
            slots: PositionMap::default(),
            groups: Vec::new(),
            free: Vec::new(),
            by_key: HashMap::new(),
            eligible: BTreeSet::new(),
            throttled: BTreeSet::new(),
            too_long: BTreeSet::new(),
            last_turn: 0,
            expired_clocks: Vec::new(),
            resting: 0,
            uncommitted: 0,
            dropped: 0,
            held: (0, 0),
        }
    }

    /// Changes the limits of all groups.
    pub(crate) fn set_limits(&mut self, limits: GroupLimits) {
        let before = std::mem::replace(&mut self.limits, limits);
        if before != limits {
            self.refresh_all();
        }
        if before.concurrency == 0 && limits.concurrency > 0 {
            self.restore_lines();
        }
    }

    /// Lets the groups that are created from now on deliver at once, whatever their rate.
    pub(crate) fn forget_earlier_deliveries(&mut self) {
        self.initial_rate = RateLimiter::default();
    }

    /// Sets the time of a group's last delivery to the stored one.
    pub(crate) fn restore_clock(&mut self, key: &[u8], time: UnixMillis) {
        let index = self.find_or_create(key);
        let rate =
            is_slow(self.limits_of(index).rate).then(|| RateLimiter::after_delivery_at(time.min(self.now)));
        if let Some(group) = self.group_mut(index) {
            (group.rate, group.has_clock) = (rate.unwrap_or(group.rate), true);
        }
        self.refresh(index);
    }

    /// Takes the keys of the groups whose stored clock is no longer needed.
    pub(crate) fn take_expired_clocks(&mut self) -> Vec<Arc<[u8]>> {
        std::mem::take(&mut self.expired_clocks)
    }

    /// Returns the keys of the groups with a slow rate, among the next `count` groups to be served.
    pub(crate) fn upcoming_slow(&self, count: usize) -> impl Iterator<Item = Bytes> {
        let groups = self.eligible.iter().take(count).filter_map(|(_, _, index)| self.group(*index));
        groups
            .filter(|group| is_slow(group.limits(self.limits).rate))
            .map(|group| Bytes::copy_from_slice(&group.key))
    }

    /// Continues the rate limits of an earlier scheduler with the same groups.
    pub(crate) fn continue_rates(&mut self, earlier: &Self) {
        (self.now, self.initial_rate) = (earlier.now, earlier.initial_rate);
        for old in earlier.groups.iter().flatten() {
            if old.rate.blocked_until(old.limits(self.limits).rate, self.now).is_some() {
                let index = self.find_or_create(&old.key);
                self.group_mut(index).into_iter().for_each(|group| group.rate = old.rate);
                self.set_control(&old.key, old.control.as_deref().copied().unwrap_or_default());
            }
        }
    }

    /// Replaces a group's state and overrides.
    pub(crate) fn set_control(&mut self, key: &[u8], control: GroupControl) {
        let index = self.find_or_create(key);
        let was_unordered = self.limits_of(index).concurrency == 0;
        let Some(group) = self.group_mut(index) else { return };
        let before = group.held();
        group.control = (control != GroupControl::default()).then(|| Box::new(control));
        let has_blockers = group.total > group.ready + group.in_flight + group.settling;
        let after = group.held();
        self.held = (self.held.0 - before.0 + after.0, self.held.1 - before.1 + after.1);
        if was_unordered && has_blockers && self.limits_of(index).concurrency > 0 {
            self.restore_lines();
        }
        self.refresh(index);
    }

    /// Sets the time, and makes groups eligible whose rate limit allows another delivery.
    pub(crate) fn advance(&mut self, now: UnixMillis) {
        let before = std::mem::replace(&mut self.now, now);
        if now.0.saturating_add(CLOCK_STEP_MS) < before.0 {
            self.initial_rate.clamp(now);
            self.groups.iter_mut().flatten().for_each(|group| group.rate.clamp(now));
            self.refresh_all();
        }
        while let Some(&(_, index)) = self.throttled.first().filter(|(until, _)| *until <= now) {
            self.refresh(index);
        }
        self.release_spare();
    }

    /// Adds a message. Returns a lower bound on the number of messages ahead of it in its group.
    pub(crate) fn add(&mut self, position: Position, key: &[u8], size: u32, status: Status) -> usize {
        let index = self.find_or_create(key);
        let slot = Slot::new(index, size, status, status.waits_in_line());
        let mut ahead = 0;
        if self.slots.insert(position, slot) {
            self.count(index, status, true);
            if let Some(group) = self.group_mut(index).filter(|_| slot.is_in_line()) {
                ahead = group.join_line(position).saturating_sub(group.redriven());
            }
        }
        // A ready message behind others changes neither the group's first message nor its eligibility.
        if status != Status::Ready || ahead == 0 || self.limits_of(index).max_length.is_some() {
            self.refresh(index);
        }
        ahead
    }

    /// Changes a message's status. Returns false if the scheduler does not have the message.
    pub(crate) fn set_status(&mut self, position: Position, status: Status) -> bool {
        let Some(slot) = self.slots.get_mut(position) else { return false };
        let (index, before) = (slot.group(), slot.status());
        let rejoins = status.waits_in_line() && !slot.is_in_line();
        *slot = Slot::new(index, slot.size, status, slot.is_in_line() || rejoins);
        self.count(index, before, false);
        self.count(index, status, true);
        if let Some(group) = self.group_mut(index).filter(|_| rejoins) {
            group.join_line(position);
        }
        self.refresh(index);
        true
    }

    /// Removes a message whose settlement is committed. Returns false if the scheduler does not have it.
    pub(crate) fn remove(&mut self, position: Position) -> bool {
        let Some(slot) = self.slots.remove(position) else { return false };
        self.count(slot.group(), slot.status(), false);
        self.refresh(slot.group());
        self.release_spare();
        true
    }

    /// Returns the message to deliver next, if any group is eligible.
    pub(crate) fn peek(&self) -> Option<Next> {
        let (_, _, index) = self.eligible.first()?;
        let group = self.group(*index)?;
        Some(Next { position: *group.line.front()?, ahead: group.total - group.ready })
    }

    /// Records the delivery of the message that [`Self::peek`] returns.
    pub(crate) fn deliver(&mut self) {
        let Some(&(_, _, index)) = self.eligible.first() else { return };
        self.leave_place(index);
        self.last_turn += 1;
        let (rate, now, turn) = (self.limits_of(index).rate, self.now, self.last_turn);
        let Some(group) = self.group_mut(index) else { return };
        group.turn = turn;
        group.rate.record(rate, now);
        group.has_clock |= is_slow(rate);
        if let Some(position) = group.line.front().copied() {
            self.set_status(position, Status::InFlight);
        }
    }

    /// Returns when a rate limit next allows a delivery.
    pub(crate) fn next_wake(&self) -> Option<UnixMillis> {
        self.throttled.first().map(|(until, _)| *until)
    }

    /// Returns the number of held groups, and of their ready messages.
    pub(crate) fn held(&self) -> (u64, u64) {
        self.held
    }

    /// Whether a pending commit may make a group eligible.
    pub(crate) fn awaits_commits(&self) -> bool {
        self.uncommitted > 0
    }

    /// Whether any message that a length limit has dropped is still in the log.
    pub(crate) fn is_dropping(&self) -> bool {
        self.dropped > 0
    }

    fn find_or_create(&mut self, key: &[u8]) -> GroupIndex {
        if let Some(index) = self.by_key.get(key) {
            return *index;
        }
        let index = self.free.pop().unwrap_or_else(|| {
            self.groups.push(None);
            GroupIndex::new(self.groups.len() - 1)
        });
        let key: Arc<[u8]> = key.into();
        self.last_turn += 1;
        if let Some(entry) = self.groups.get_mut(index.get()) {
            *entry = Some(Group::new(Arc::clone(&key), self.last_turn, self.initial_rate));
        }
        self.by_key.insert(key, index);
        index
    }

    fn count(&mut self, index: GroupIndex, status: Status, is_added: bool) {
        let change = |count: &mut u64| *count = if is_added { *count + 1 } else { *count - 1 };
        if matches!(status, Status::Settling | Status::Leaving | Status::Dropped) {
            change(&mut self.uncommitted);
        }
        if status == Status::Dropped {
            change(&mut self.dropped);
        }
        if let Some(group) = self.group_mut(index) {
            group.count(status, is_added);
            if status == Status::Ready && group.state() == GroupState::Held {
                change(&mut self.held.1);
            }
        }
    }

    /// Puts a group into the set that matches its state, or frees it if there is nothing to remember about it.
    fn refresh(&mut self, index: GroupIndex) {
        self.leave_place(index);
        let Some(group) = self.groups.get_mut(index.get()).and_then(Option::as_mut) else { return };
        let limits = group.limits(self.limits);
        let is_first_ready = group.trim_line(&mut self.slots, limits.concurrency > 0);
        if limits.max_length.is_some_and(|max| u64::from(group.ready) > max) {
            self.too_long.insert(index);
        } else if !self.too_long.is_empty() {
            self.too_long.remove(&index);
        }
        let is_unused = group.total == 0 && group.control.is_none();
        let may_deliver =
            is_first_ready && group.state() == GroupState::Running && group.free_slots(limits) > 0;
        if !is_unused && !may_deliver {
            return;
        }
        // An empty group stays until its interval has passed, or its next message would escape the rate limit.
        if let Some(until) = group.rate.blocked_until(limits.rate, self.now) {
            group.place = if is_unused { Place::Resting(until) } else { Place::Throttled(until) };
            self.resting += u64::from(is_unused);
            self.throttled.insert((until, index));
        } else if may_deliver {
            group.place = Place::Eligible { in_flight: group.in_flight };
            self.eligible.insert((group.in_flight, group.turn, index));
        } else {
            self.free_group(index);
        }
    }

    /// Puts delayed and leaving messages back into their lines, from which a group without order removes them. This
    /// takes linear time, but is needed only when an operator gives such a group a concurrency limit.
    fn restore_lines(&mut self) {
        let slots = self.slots.iter_from(Position(0));
        let missing = slots.filter(|(_, slot)| slot.status().waits_in_line() && !slot.is_in_line());
        for (position, slot) in missing.collect::<Vec<_>>() {
            self.set_status(position, slot.status());
        }
    }

    fn refresh_all(&mut self) {
        (0..self.groups.len()).for_each(|index| self.refresh(GroupIndex::new(index)));
    }

    fn leave_place(&mut self, index: GroupIndex) {
        let Some(group) = self.group_mut(index) else { return };
        let turn = group.turn;
        match std::mem::take(&mut group.place) {
            Place::Nowhere => {}
            Place::Eligible { in_flight } => drop(self.eligible.remove(&(in_flight, turn, index))),
            Place::Throttled(until) => drop(self.throttled.remove(&(until, index))),
            Place::Resting(until) => {
                self.throttled.remove(&(until, index));
                self.resting -= 1;
            }
        }
    }

    fn free_group(&mut self, index: GroupIndex) {
        let Some(group) = self.groups.get_mut(index.get()).and_then(Option::take) else { return };
        self.by_key.remove(&group.key);
        self.expired_clocks.extend(group.has_clock.then_some(group.key));
        self.free.push(index);
    }

    fn group(&self, index: GroupIndex) -> Option<&Group> {
        self.groups.get(index.get())?.as_ref()
    }

    fn group_mut(&mut self, index: GroupIndex) -> Option<&mut Group> {
        self.groups.get_mut(index.get())?.as_mut()
    }

    fn limits_of(&self, index: GroupIndex) -> GroupLimits {
        self.group(index).map_or(self.limits, |group| group.limits(self.limits))
    }
}

impl Status {
    /// Whether a message with this status can be, or can hold back, its group's next delivery.
    fn waits_in_line(self) -> bool {
        match self {
            Self::Ready | Self::Delayed | Self::Leaving | Self::Dropped => true,
            Self::InFlight | Self::Settling | Self::Expired => false,
        }
    }
}
