//! Assigns a queue's backlog to its groups, after a leader change or a change of `x-group-by`.
//!
//! Messages are added in order, from the group index as far as it reaches, and then from the messages themselves. A
//! group's first message is therefore known as soon as the group is, and a new leader delivers while it loads. Messages
//! in flight are read first, wherever they are, because they count towards their groups' concurrency.

use std::collections::VecDeque;

use bytes::Bytes;
use warren_message::scheduling::group_key;
use warren_proto::shard::StoredMessage;
use warren_types::{Position, PositionRange, UnixMillis};

use super::{Groups, stored_size};
use crate::PositionSet;
use crate::lane::{LaneId, group_order};
use crate::queue::Queue;
use crate::queue::stored::decode_index;
use crate::read::{Purpose, Read};
use crate::scheduler::Status;

/// The number of messages and of index blocks per read. Adding them takes a few milliseconds.
const SCAN_MESSAGES: u32 = 4096;
const INDEX_BLOCKS: u32 = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// The queue's stored state has yet to be read and updated.
    #[default]
    Starting,
    /// The update is being committed, together with all earlier settlements. Reads would still return those messages.
    Committing,
    Reading,
}

/// The progress of assigning a backlog to groups.
#[derive(Debug, Default)]
pub(super) struct Loading {
    stage: Stage,
    /// The `floor` and `depth` that the previous leader stored, if it grouped the queue in the same way.
    resumed: Option<(Position, u32)>,
    /// The positions that the lanes had when reading began.
    planned: Vec<PositionRange>,
    /// The positions that have yet to be added, one range per lane.
    remaining: VecDeque<PositionRange>,
    /// The messages that have arrived since, with their keys and sizes.
    arrived: Vec<(Position, Box<[u8]>, u32)>,
    /// Messages that are in flight or leaving, and whose group is unknown. Nothing is delivered while there are any.
    pub(super) unplaced: PositionSet,
    /// The messages in `unplaced` whose group must be held.
    pub(super) failed: PositionSet,
    /// The messages in `unplaced` that have expired. Their groups do not wait for the settlement.
    pub(super) expired: PositionSet,
    /// The messages that were added ahead of their turn, because they were in `unplaced`.
    early: PositionSet,
    /// The messages whose settlement is committed. The index, or a read in flight, may still have them.
    gone: PositionSet,
    is_reading: bool,
    /// Whether a message in `arrived` belongs at the front of its group.
    has_redrive: bool,
}

impl Loading {
    /// Returns true if the new status is of no concern until it is the message's turn to be added. A returned message
    /// must not become its group's first while earlier ones may still be missing.
    pub(super) fn defers(&mut self, position: Position, status: Status) -> bool {
        matches!(status, Status::Ready | Status::Delayed)
            && (self.unplaced.remove(position) || self.early.contains(position) || self.is_to_come(position))
    }

    pub(super) fn settled(&mut self, range: PositionRange) {
        self.unplaced.take_range(range);
        self.failed.take_range(range);
        self.expired.take_range(range);
        if self.stage == Stage::Reading && (self.is_to_come(range.first) || self.is_to_come(range.last)) {
            self.gone.insert_range(range);
        }
    }

    fn is_to_come(&self, position: Position) -> bool {
        let contains = |range: &PositionRange| (range.first..=range.last).contains(&position);
        self.remaining.iter().any(contains) || !self.planned.iter().any(contains)
    }
}

impl Groups {
    /// Whether the stored state has been applied to the groups.
    pub(crate) fn has_started(&self) -> bool {
        self.loading.as_ref().is_none_or(|loading| loading.stage != Stage::Starting)
    }

    /// Whether deliveries can be chosen. They pause while a backlog is regrouped, so that no group gets a head start.
    pub(super) fn may_deliver(&self) -> bool {
        self.loading.as_ref().is_none_or(|loading| {
            loading.stage == Stage::Reading
                && loading.resumed.is_some()
                && !loading.has_redrive
                && loading.unplaced.is_empty()
        })
    }
}

impl Queue {
    /// Brings the groups and the stored state up to date. Call it before the queue is served.
    pub(in crate::queue) fn prepare_groups(&mut self, now: UnixMillis, revision: u64) {
        if self.update_catalogue_wait(now, revision) {
            return;
        }
        let Some(stored) = self.stored.as_deref_mut().filter(|stored| !stored.is_loading()) else {
            return;
        };
        let Some(groups) = self.schedule.groups_mut() else {
            if self.settings.is_known() && !stored.queue().group_by.is_empty() {
                stored.commit_queue(|queue| (queue.group_by, queue.revision) = (Bytes::new(), revision));
                stored.clear_groups();
                stored.index_mut().clear();
                stored.clear_group_clocks();
                stored.stop_reserving();
            }
            return;
        };
        groups.scheduler.advance(now);
        groups.scheduler.take_expired_clocks().iter().for_each(|key| stored.remove_group_clock(key));
        match groups.loading.as_ref().map(|loading| loading.stage) {
            Some(Stage::Starting) => self.start_loading(now, revision),
            Some(Stage::Committing) if !stored.blocks_deliveries() => self.start_reading(),
            Some(Stage::Committing | Stage::Reading) => {}
            None => self.update_reserving(),
        }
    }

    /// Whether a backlog is being grouped that takes only one read. Its length limits apply once that is done.
    pub(crate) fn is_briefly_loading(&self) -> bool {
        (1..=u64::from(SCAN_MESSAGES)).contains(&self.inventory.live())
            && self.schedule.groups().is_some_and(|groups| groups.is_loading())
    }

    fn start_loading(&mut self, now: UnixMillis, revision: u64) {
        let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), self.stored.as_deref_mut()) else {
            return;
        };
        let Some(loading) = groups.loading.as_deref_mut() else { return };
        loading.stage = Stage::Committing;
        let (group_by, before) = (Bytes::from(groups.grouping.by.to_string()), stored.queue().clone());
        let is_same = before.group_by == group_by;
        let is_empty = self.inventory.live() == 0 && loading.unplaced.is_empty();
        if is_same && stored.generation() == 1 && !is_empty {
            loading.resumed = Some((before.floor, before.depth));
        } else {
            stored.index_mut().clear();
        }
        if !is_same {
            stored.clear_groups();
        }
        stored.groups().for_each(|(key, control)| groups.scheduler.set_control(key, control));
        if groups.grouping.limits.rate.is_none() {
            groups.scheduler.forget_earlier_deliveries();
        }
        if !is_same {
            stored.clear_group_clocks();
        }
        stored.group_clocks().for_each(|(key, time)| groups.scheduler.restore_clock(key, time));
        if loading.resumed.is_none() || !before.has_reservations {
            stored.stop_reserving();
        }
        let sequence_limit = groups.serving.start_sequence(before.sequence_limit, now);
        let (floor, depth) = (self.lanes.default_lane().mark_proposed, groups.initial_depth());
        stored.commit_queue(|queue| {
            queue.sequence_limit = sequence_limit;
            if !is_same {
                queue.revision = revision;
                (queue.group_by, queue.floor, queue.depth) = (group_by, floor, depth);
            }
        });
        if is_empty {
            // There is nothing to read, and the groups' lengths are then known from the first publish on.
            self.finish_loading();
        }
    }

    fn start_reading(&mut self) {
        let lanes =
            self.lanes.iter().map(|lane| PositionRange { first: lane.id.start().next(), last: lane.tail() });
        let mut remaining: Vec<PositionRange> = lanes.filter(|range| range.count() > 0).collect();
        remaining.sort_unstable_by_key(|range| group_order(range.first));
        if let Some(loading) = self.loading_mut() {
            loading.planned.clone_from(&remaining);
            (loading.stage, loading.remaining) = (Stage::Reading, remaining.into());
        }
        self.finish_loading();
    }

    /// Starts the next read for loading, if one is needed and none is in flight.
    pub(in crate::queue) fn start_loading_read(&mut self) -> Option<Read> {
        let loading = self.schedule.groups_mut()?.loading.as_deref_mut()?;
        if loading.stage != Stage::Reading || loading.is_reading {
            return None;
        }
        let read = if let Some(first) = loading.unplaced.first() {
            let ranges =
                loading.unplaced.ranges().take_while(|range| LaneId::at(range.first) == LaneId::at(first));
            Read::new(Purpose::Unplaced, ranges.take(SCAN_MESSAGES as usize).collect(), SCAN_MESSAGES)
        } else if self.inventory.withheld().is_empty() {
            let range = *loading.remaining.front()?;
            let index = self.stored.as_deref_mut()?.index_mut();
            if LaneId::at(range.first) == LaneId::DEFAULT && index.is_loading() {
                Read::new(Purpose::Index, vec![LaneId::GROUP_INDEX.range(index.start_read()?)], INDEX_BLOCKS)
            } else {
                Read::new(Purpose::Scan, vec![range], SCAN_MESSAGES)
            }
        } else {
            // Most of the backlog is withheld until the claims are in, and would have to be updated again.
            return None;
        };
        loading.is_reading = true;
        Some(read)
    }

    /// Adds the messages that are in flight or leaving. `covered` is the range that the read has searched.
    pub(in crate::queue) fn on_unplaced_read(
        &mut self,
        messages: &[StoredMessage],
        covered: &[PositionRange],
    ) {
        for stored in messages {
            let status =
                self.group_status(stored.position).unwrap_or_else(|| self.leaving_status(stored.position));
            let Some(groups) = self.schedule.groups_mut() else { return };
            let Some(loading) = groups.loading.as_deref_mut() else { return };
            if loading.unplaced.contains(stored.position) {
                loading.early.insert(stored.position);
                let key = group_key(&stored.message, &groups.grouping.by);
                self.add_to_group(stored.position, &key, stored_size(&stored.message), status);
            }
        }
        if let Some(loading) = self.loading_mut() {
            loading.is_reading = false;
            // The store no longer has the others, so their settlement is committed.
            covered.iter().for_each(|range| {
                loading.unplaced.take_range(*range).into_iter().for_each(|gone| loading.settled(gone));
            });
        }
        self.finish_loading();
    }

    /// Adds the messages in blocks of the group index.
    pub(in crate::queue) fn on_index_read(&mut self, blocks: &[StoredMessage], end: bool) {
        if let Some(stored) = &mut self.stored {
            stored.index_mut().finish_read(blocks, end);
        }
        for block in blocks {
            let Some(messages) = decode_index(&block.message.body) else {
                debug_assert!(false, "malformed block in the group index");
                return self.regroup();
            };
            let live =
                messages.iter().filter(|(position, size, key)| self.place(*position, key, *size)).count();
            let last = messages.last().map_or(Position(0), |(position, _, _)| *position);
            if let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), self.stored.as_deref_mut()) {
                groups.index.loaded(block.position, last, live, stored.index_mut());
            }
            if let Some(range) = self.loading_mut().and_then(|loading| loading.remaining.front_mut()) {
                range.first = range.first.max(last.next());
            }
        }
        self.loading_mut().into_iter().for_each(|loading| loading.is_reading = false);
    }

    /// Adds the next messages of a lane.
    pub(in crate::queue) fn on_scan_read(&mut self, messages: &[StoredMessage], end: bool) {
        for stored in messages {
            let Some(groups) = self.schedule.groups_mut() else { return };
            let (key, size) = (group_key(&stored.message, &groups.grouping.by), stored_size(&stored.message));
            groups.index.added(size);
            self.place(stored.position, &key, size);
        }
        let Some(loading) = self.loading_mut() else { return };
        loading.is_reading = false;
        if let Some(range) = loading.remaining.pop_front()
            && let Some(last) = messages.last().filter(|last| !end && last.position < range.last)
        {
            loading.remaining.push_front(PositionRange { first: last.position.next(), ..range });
        }
        self.finish_loading();
    }

    /// Adds a message that was just committed.
    pub(in crate::queue) fn group_committed(&mut self, position: Position, key: &[u8], size: u32) {
        let Some(groups) = self.schedule.groups_mut() else { return };
        match groups.loading.as_deref_mut() {
            Some(loading) if loading.stage == Stage::Reading => {
                loading.has_redrive |= LaneId::at(position).redrive_level().is_some();
                loading.arrived.push((position, key.into(), size));
            }
            // The message is read with the rest of the backlog.
            Some(_) => {}
            None => {
                groups.index.added(size);
                groups.scheduler.add(position, key, size, Status::Ready);
                self.lanes.at(position).open_up_to(position, true);
            }
        }
    }

    /// Extends the group index if it lags too far behind.
    pub(in crate::queue) fn write_group_index(&mut self) {
        let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), self.stored.as_deref_mut()) else {
            return;
        };
        let grouped_to = match groups.loading.as_deref().map(|loading| loading.remaining.front()) {
            None => self.lanes.default_lane().tail(),
            Some(Some(next)) if LaneId::at(next.first) == LaneId::DEFAULT => crate::queue::before(next.first),
            Some(_) => return,
        };
        if self.lanes.uses_delivered_marks() && !stored.index_mut().is_loading() {
            groups.index.write(&groups.scheduler, grouped_to, stored.index_mut());
        }
    }

    fn finish_loading(&mut self) {
        let Some(loading) = self.loading_mut().filter(|loading| loading.remaining.is_empty()) else { return };
        for (position, key, size) in std::mem::take(&mut loading.arrived) {
            self.schedule.groups_mut().into_iter().for_each(|groups| groups.index.added(size));
            self.place(position, &key, size);
        }
        self.lanes.iter_mut().for_each(|lane| lane.open_up_to(lane.tail(), false));
        if let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), &mut self.stored) {
            groups.loading = None;
            stored.prune_reservations(&groups.scheduler);
        }
    }

    /// Adds the next message in order. Returns false if it is no longer in the queue.
    fn place(&mut self, position: Position, key: &[u8], size: u32) -> bool {
        let is_returned = self.lanes.at(position).returned.contains(position);
        let status = if is_returned { Some(Status::Ready) } else { self.group_status(position) };
        let Some(loading) = self.loading_mut().filter(|loading| !loading.gone.contains(position)) else {
            return false;
        };
        let (is_early, resumed) = (loading.early.remove(position), loading.resumed);
        let is_leaving = is_early || loading.unplaced.contains(position);
        let Some(status) = status.or_else(|| is_leaving.then(|| self.leaving_status(position))) else {
            return false;
        };
        self.lanes.at(position).open_up_to(position, status == Status::Ready);
        if status == Status::Ready {
            self.inventory.learn_size(position, size.into());
        }
        if is_early {
            return self
                .schedule
                .groups_mut()
                .is_some_and(|groups| groups.scheduler.set_status(position, status));
        }
        let ahead = self.add_to_group(position, key, size, status);
        // The delivered mark of a grouped queue is at its tail, so the lane takes the whole backlog for redelivered.
        if let Some((floor, depth)) = resumed
            && status == Status::Ready
            && ((ahead >= depth as usize && position > floor)
                || self.stored.as_ref().is_some_and(|stored| stored.is_unreserved(position)))
            && LaneId::at(position) == LaneId::DEFAULT
        {
            self.lanes.at(position).mark_undelivered(position);
        }
        true
    }

    fn add_to_group(&mut self, position: Position, key: &[u8], size: u32, status: Status) -> usize {
        let (Some(groups), Some(stored)) = (self.schedule.groups_mut(), self.stored.as_deref_mut()) else {
            return 0;
        };
        let ahead = groups.scheduler.add(position, key, size, status);
        let unresolved = groups.loading.as_deref_mut();
        if unresolved
            .is_some_and(|loading| loading.unplaced.remove(position) && loading.failed.remove(position))
        {
            groups.hold(position, stored);
        }
        ahead
    }

    fn loading_mut(&mut self) -> Option<&mut Loading> {
        self.schedule.groups_mut()?.loading.as_deref_mut()
    }
}
