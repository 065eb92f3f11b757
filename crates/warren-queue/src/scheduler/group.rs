//! One group, and the scheduler's record of one message. Both are kept small, because a queue may have a million
//! groups and ten million messages.

use std::collections::VecDeque;
use std::sync::Arc;

use warren_types::groups::{GroupLimits, GroupState};
use warren_types::{Position, UnixMillis};

use super::{GroupControl, Status};
use crate::lane::{LaneId, group_order};
use crate::position_map::PositionMap;
use crate::rate_limiter::RateLimiter;

/// The number of bits for a group's index. So many groups would need about 80 GB of memory.
const INDEX_BITS: u32 = 28;
const INDEX_MASK: u32 = (1 << INDEX_BITS) - 1;
const IN_LINE_FLAG: u32 = 1 << 31;
/// The statuses in the order of their discriminants.
const STATUSES: [Status; 7] = [
    Status::Ready,
    Status::InFlight,
    Status::Settling,
    Status::Delayed,
    Status::Leaving,
    Status::Dropped,
    Status::Expired,
];

/// The index of a group in the scheduler. It is reused once the group is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupIndex(u32);

impl GroupIndex {
    pub(super) fn new(index: usize) -> Self {
        Self(u32::try_from(index).unwrap_or(INDEX_MASK).min(INDEX_MASK))
    }

    pub(super) fn get(self) -> usize {
        self.0 as usize
    }
}

/// A message's group, status and body size, and whether it is in its group's line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    packed: u32,
    pub(super) size: u32,
}

impl Slot {
    pub(super) fn new(group: GroupIndex, size: u32, status: Status, is_in_line: bool) -> Self {
        let flag = if is_in_line { IN_LINE_FLAG } else { 0 };
        Self { packed: flag | (status as u32) << INDEX_BITS | group.0, size }
    }

    pub(super) fn group(self) -> GroupIndex {
        GroupIndex(self.packed & INDEX_MASK)
    }

    pub(super) fn status(self) -> Status {
        let status = (self.packed & !IN_LINE_FLAG) >> INDEX_BITS;
        STATUSES.get(status as usize).copied().unwrap_or(Status::Expired)
    }

    pub(super) fn is_in_line(self) -> bool {
        self.packed & IN_LINE_FLAG != 0
    }
}

/// The scheduler's set that a group is in, and its key there.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Place {
    #[default]
    Nowhere,
    Eligible {
        in_flight: u32,
    },
    Throttled(UnixMillis),
    /// Like `Throttled`, for a group that is freed afterwards.
    Resting(UnixMillis),
}

#[derive(Debug)]
pub(super) struct Group {
    /// Empty for the group of messages without a key.
    pub(super) key: Arc<[u8]>,
    /// The messages that wait for their turn, in order. Removing one from the middle would take linear time, so it
    /// stays until it reaches the front.
    pub(super) line: VecDeque<Position>,
    /// The number of messages in all, and by status.
    pub(super) total: u32,
    pub(super) ready: u32,
    pub(super) in_flight: u32,
    pub(super) settling: u32,
    pub(super) delayed: u32,
    /// When the group was created or last served, on the scheduler's counter.
    pub(super) turn: u64,
    pub(super) rate: RateLimiter,
    /// Whether the time of the last delivery may be stored.
    pub(super) has_clock: bool,
    pub(super) place: Place,
    pub(super) control: Option<Box<GroupControl>>,
}

impl Group {
    pub(super) fn new(key: Arc<[u8]>, turn: u64, rate: RateLimiter) -> Self {
        Self {
            key,
            line: VecDeque::new(),
            total: 0,
            ready: 0,
            in_flight: 0,
            settling: 0,
            delayed: 0,
            turn,
            rate,
            place: Place::Nowhere,
            has_clock: false,
            control: None,
        }
    }

    pub(super) fn state(&self) -> GroupState {
        self.control.as_ref().map_or(GroupState::Running, |control| control.state)
    }

    /// Returns what the group contributes to the number of held groups, and of their ready messages.
    pub(super) fn held(&self) -> (u64, u64) {
        if self.state() == GroupState::Held { (1, self.ready.into()) } else { (0, 0) }
    }

    /// Returns the number of returned dead letters in the line. They may have overtaken messages that were delivered.
    pub(super) fn redriven(&self) -> usize {
        let is_redriven = |position: &Position| LaneId::at(*position).redrive_level().is_some();
        if self.line.front().is_some_and(is_redriven) { self.line.partition_point(is_redriven) } else { 0 }
    }

    /// Returns the limits in effect, given those of the queue.
    pub(super) fn limits(&self, queue: GroupLimits) -> GroupLimits {
        let own = self.control.as_ref().map(|control| control.overrides).unwrap_or_default();
        let concurrency = if self.key.is_empty() { 0 } else { queue.concurrency };
        GroupLimits {
            concurrency: own.concurrency.unwrap_or(concurrency),
            rate: own.rate.or(queue.rate),
            max_length: own.max_length.or(queue.max_length),
        }
    }

    /// Returns how many more messages the concurrency limit allows in flight.
    pub(super) fn free_slots(&self, limits: GroupLimits) -> u32 {
        match limits.concurrency {
            0 => u32::MAX,
            limit => limit.saturating_sub(self.in_flight + self.settling),
        }
    }

    pub(super) fn count(&mut self, status: Status, is_added: bool) {
        let by_status = match status {
            Status::Ready => Some(&mut self.ready),
            Status::InFlight => Some(&mut self.in_flight),
            Status::Settling => Some(&mut self.settling),
            Status::Delayed => Some(&mut self.delayed),
            Status::Leaving | Status::Dropped | Status::Expired => None,
        };
        for count in by_status.into_iter().chain([&mut self.total]) {
            *count = if is_added { *count + 1 } else { *count - 1 };
        }
    }

    /// Puts a message into its place in the line, and returns that place.
    pub(super) fn join_line(&mut self, position: Position) -> usize {
        let order = group_order(position);
        if self.line.back().is_none_or(|last| group_order(*last) < order) {
            self.line.push_back(position);
            return self.line.len() - 1;
        }
        let index = self.line.partition_point(|other| group_order(*other) < order);
        self.line.insert(index, position);
        index
    }

    /// Takes the messages off the front of the line that do not hold back the others. Returns true if the first
    /// remaining message is ready.
    pub(super) fn trim_line(&mut self, slots: &mut PositionMap<Slot>, is_ordered: bool) -> bool {
        if self.line.len() > 2 * self.total as usize + 32 {
            self.line.retain(|position| slots.get(*position).is_some());
        }
        if self.line.capacity() > 4 * self.line.len() + 32 {
            self.line.shrink_to(2 * self.line.len());
        }
        while let Some(position) = self.line.front() {
            if let Some(slot) = slots.get_mut(*position) {
                let status = slot.status();
                if status == Status::Ready || (is_ordered && status.waits_in_line()) {
                    return status == Status::Ready;
                }
                *slot = Slot::new(slot.group(), slot.size, status, false);
            }
            self.line.pop_front();
        }
        false
    }
}
