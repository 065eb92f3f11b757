//! Message groups (`x-group-by`). This module connects a [`Queue`] to its [`Scheduler`].
//!
//! The lanes keep track of messages as in any other queue, except that all ready messages are in `requeued` or
//! `returned`, because any of them may be delivered next. Expiry, purges, claims and browsing therefore need no
//! knowledge of groups. They only report each change of a message's status.
//!
//! `load` assigns a backlog to its groups, `index` stores that assignment for the next leader, `deliver` serves the
//! groups, and `limits` enforces their lengths.

mod deliver;
mod index;
mod limits;
mod load;

use std::collections::HashMap;

use bytes::Bytes;
use warren_message::scheduling::group_key;
use warren_types::groups::{GroupState, Grouping};
use warren_types::{Message, Position, PositionRange};

use self::deliver::Serving;
use self::index::IndexWriter;
use self::load::Loading;
use super::stored::StoredState;
use super::{MessageStatus, Queue, body_size};
use crate::DeathReason;
use crate::rate_limiter::RateLimiter;
use crate::scheduler::{GroupControl, Scheduler, Status};

/// The number of unloaded messages above which new ones are not cached. They would wait behind the others.
const UNLOADED_MAX_FOR_CACHING: u64 = 1024;
/// The number of cached messages above which new ones are not cached. The cache counts only their content, and a small
/// message takes ten times that in memory.
const CACHED_MAX: usize = 16_384;

/// The groups of one queue.
#[derive(Debug)]
pub(crate) struct Groups {
    grouping: Grouping,
    pub(crate) scheduler: Scheduler,
    /// The progress of assigning the backlog to groups; `None` once the scheduler has every message.
    loading: Option<Box<Loading>>,
    index: IndexWriter,
    serving: Serving,
    /// For groups that refuse publishes when they are full, the number of accepted messages that are not applied yet.
    admitted: HashMap<Bytes, u64>,
}

impl Groups {
    /// Whether some of the queue's messages have not been assigned to a group yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Whether a failed message must stay in the store, because its group is unknown and so cannot be held yet.
    pub(crate) fn has_unresolved_failures(&self) -> bool {
        self.loading.as_ref().is_some_and(|loading| !loading.failed.is_empty())
    }

    fn set_status(&mut self, position: Position, status: Status) {
        if self.loading.as_deref_mut().is_some_and(|loading| loading.defers(position, status)) {
            return;
        }
        if !self.scheduler.set_status(position, status)
            && let Some(loading) = &mut self.loading
        {
            loading.unplaced.insert(position);
        }
    }

    /// Holds the group of a message that has failed, unless it is stopped already.
    fn hold(&mut self, position: Position, stored: &mut StoredState) {
        let Some(key) = self.scheduler.entry(position).map(|entry| entry.key.to_vec()) else {
            if let Some(loading) = &mut self.loading {
                loading.failed.insert(position);
            }
            return;
        };
        // Messages without a key are unrelated, so the failure of one says nothing about the others.
        let control = stored.group(&key);
        if !key.is_empty() && control.state == GroupState::Running {
            let control = GroupControl { state: GroupState::Held, ..control };
            stored.set_group(&key, control);
            self.scheduler.set_control(&key, control);
        }
    }
}

impl Queue {
    /// Starts, changes or ends grouping, according to the settings.
    pub(super) fn configure_groups(&mut self) {
        match (self.groups.as_deref_mut(), self.settings.grouping.as_deref()) {
            (Some(groups), Some(grouping)) if groups.grouping.by == grouping.by => {
                groups.scheduler.set_limits(grouping.limits);
                groups.grouping = grouping.clone();
            }
            (_, Some(_)) => self.regroup(),
            (_, None) => self.groups = None,
        }
    }

    /// Forgets which group each message belongs to, and starts to assign them again.
    pub(super) fn regroup(&mut self) {
        let Some(grouping) = self.settings.grouping.as_deref().cloned() else { return };
        let stored = self.stored.get_or_insert_default();
        stored.generation += 1;
        // If an earlier leader had the same groups, it may have served any of them a moment ago.
        let existed = stored.lane.is_loading()
            || (stored.generation == 1 && stored.queue().group_by == grouping.by.to_string());
        let initial_rate = if existed { self.rate } else { RateLimiter::default() };
        let mut loading = Loading::default();
        let held = self.unacked.iter().map(|(position, _)| position);
        let leaving = self.dead_letters.positions().chain(self.withdrawn.positions());
        for position in held.chain(leaving).chain(self.removed.iter().map(|(_, position)| *position)) {
            loading.unplaced.insert(position);
        }
        self.groups = Some(Box::new(Groups {
            scheduler: Scheduler::new(grouping.limits, initial_rate, self.last_used),
            grouping,
            loading: Some(Box::new(loading)),
            index: IndexWriter::default(),
            serving: Serving::default(),
            admitted: HashMap::new(),
        }));
    }

    /// Reports a message's new status to its group.
    #[inline]
    pub(super) fn report_status(&mut self, position: Position, status: Status) {
        if let Some(groups) = &mut self.groups {
            groups.set_status(position, status);
        }
    }

    /// Reports that withheld messages have become ready.
    pub(super) fn report_released(&mut self, range: PositionRange) {
        let Some(groups) = self.groups.as_deref_mut() else { return };
        let known = groups.scheduler.entries_from(range.first).map(|entry| entry.position);
        for position in known.take_while(|position| *position <= range.last).collect::<Vec<_>>() {
            groups.set_status(position, Status::Ready);
        }
        if let Some(loading) = &mut groups.loading {
            loading.unplaced.take_range(range);
        }
    }

    /// Reports that a message is being dead-lettered or dropped.
    pub(super) fn report_failure(&mut self, position: Position, reason: DeathReason) {
        let (Some(groups), Some(stored)) = (self.groups.as_deref_mut(), self.stored.as_deref_mut()) else {
            return;
        };
        if groups.grouping.holds_on_failure {
            groups.hold(position, stored);
        }
        let status = match reason {
            DeathReason::Rejected | DeathReason::DeliveryLimit => Status::Settling,
            DeathReason::MaxLength => Status::Dropped,
            DeathReason::Expired => Status::Expired,
        };
        groups.set_status(position, status);
    }

    /// Releases the groups of messages whose settlement is committed.
    pub(crate) fn report_settled(&mut self, range: PositionRange) {
        let (Some(groups), Some(stored)) = (self.groups.as_deref_mut(), self.stored.as_deref_mut()) else {
            return;
        };
        if let Some(loading) = &mut groups.loading {
            loading.settled(range);
        }
        for position in range.iter() {
            if groups.scheduler.remove(position) {
                groups.index.removed(position, &mut stored.index);
            }
        }
    }

    /// Whether a group waits for the settlement of one of these messages.
    pub(crate) fn holds_back_group(&self, ranges: &[PositionRange]) -> bool {
        let mut positions = ranges.iter().flat_map(|range| range.iter());
        self.groups.as_ref().is_some_and(|groups| {
            groups.is_loading() || positions.any(|position| groups.scheduler.holds_back_others(position))
        })
    }

    /// Returns the key of a new message if the queue has groups, and whether to keep it in memory.
    pub(super) fn classify(&self, message: &Message) -> Option<(Bytes, bool)> {
        let groups = self.groups.as_ref()?;
        let is_cached = self.default_lane.returned.count() <= UNLOADED_MAX_FOR_CACHING
            && self.default_lane.requeued.len() < CACHED_MAX
            && !self.is_paused();
        Some((group_key(message, &groups.grouping.by), is_cached))
    }

    /// Returns the status of a message according to the lanes, or `None` if it has left the queue.
    pub(crate) fn group_status(&self, position: Position) -> Option<Status> {
        Some(match self.status_of(position)? {
            MessageStatus::Ready { .. } => Status::Ready,
            MessageStatus::Delayed => Status::Delayed,
            MessageStatus::Unacked { .. } if self.withdrawn.contains(position) => Status::Leaving,
            MessageStatus::Unacked { .. } => Status::InFlight,
        })
    }

    /// Returns the number of groups, and the number of messages that have yet to be assigned to one.
    pub(crate) fn group_counts(&self) -> (u64, u64) {
        let Some(groups) = &self.groups else { return (0, 0) };
        let ungrouped =
            if groups.is_loading() { self.live.saturating_sub(groups.scheduler.len()) } else { 0 };
        (groups.scheduler.used_group_count(), ungrouped)
    }

    /// Changes a group's state or overrides. Returns false if the stored state has not been applied to the groups yet.
    pub(crate) fn control_group(&mut self, key: &[u8], change: impl FnOnce(&mut GroupControl)) -> bool {
        let (Some(groups), Some(stored)) = (self.groups.as_deref_mut(), self.stored.as_deref_mut()) else {
            return false;
        };
        if !groups.has_started() {
            return false;
        }
        let mut control = stored.group(key);
        change(&mut control);
        stored.set_group(key, control);
        groups.scheduler.set_control(key, control);
        true
    }
}

/// Returns a message's body size as the scheduler and the side lanes store it.
pub(crate) fn stored_size(message: &Message) -> u32 {
    u32::try_from(body_size(message)).unwrap_or(u32::MAX)
}
