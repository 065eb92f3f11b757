//! Keeps the histories of a host's queues within their limits. A history outlasts its queue's full state, and the
//! queue's deletion, so it is tracked here and not in the queue.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::history::{HistoryOp, HistoryUsage};
use warren_proto::shard::OpeningState;
use warren_types::history::{Cause, Erasure, HistoryLimits, Pressure, RemovalReason};
use warren_types::parking::{ParkCause, ParkedLimits};
use warren_types::{QueueId, UnixMillis};

use super::HostLeader;
use super::parking::Parking;
use super::pins::Pins;
use crate::history::{ParkedBounds, Trim, TrimRequest, stored_ranges};
use crate::lane::LaneId;
use crate::queue::Queue;
use crate::{Output, PositionSet, QueueDirectory};

/// Maximum number of histories that one tick checks.
const CHECKS_PER_TICK: usize = 1024;
/// The steps that the plans of one tick share. The histories that are behind share as many again. This bounds how long
/// a tick holds the host and the replica.
const STEPS_PER_TICK: usize = 1 << 16;

/// The state of one history.
#[derive(Debug, Default)]
struct Tracked {
    /// When to check the limits next. `None` while a check or its erasure is in flight.
    due: Option<UnixMillis>,
    /// The size at the last check.
    usage: HistoryUsage,
    /// The estimated size of the entries' properties and names, which the store does not know.
    other_bytes: u64,
    /// The mean of that for new entries. It outlasts the queue.
    mean_other_bytes: u64,
    /// Whether the last plan ran out of steps.
    is_behind: bool,
    /// The lanes that had entries at the last check, or have got some since.
    lanes: BTreeSet<LaneId>,
    /// What the last check was based on.
    basis: Basis,
    /// The limits that the index had recorded at the last check; `None` before the first.
    recorded: Option<Option<HistoryLimits>>,
    cap: Option<(HistoryUsage, Pressure)>,
    /// The limits on parked messages at the last check; `None` if the catalogue has dropped the queue.
    parked_limits: Option<ParkedLimits>,
    /// The lanes of a deleted queue, which are dropped once the history is empty.
    remains: Option<Vec<LaneId>>,
    /// Whether the record that archives a deleted queue's messages is not applied yet.
    is_closing: bool,
}

/// The limits that a check enforces on the entries that are not parked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Basis {
    /// The queue's own.
    Settings(HistoryLimits),
    /// The last ones of a queue that has lost its policy.
    Recorded(HistoryLimits),
    /// None, because the history is pinned or its recorded limits are not known yet.
    #[default]
    Unlimited,
    /// Nothing may stay.
    Abandoned,
}

impl Basis {
    fn limits(self) -> Option<HistoryLimits> {
        match self {
            Self::Settings(limits) | Self::Recorded(limits) => Some(limits),
            Self::Unlimited | Self::Abandoned => None,
        }
    }
}

impl Tracked {
    fn choose_basis(&self, id: QueueId, is_pinned: bool, directory: &dyn QueueDirectory) -> Basis {
        let current = directory.history(id);
        if current.is_none() && directory.queue(id).is_none() {
            return Basis::Abandoned;
        }
        match (current, self.recorded) {
            _ if is_pinned => Basis::Unlimited,
            (Some(limits), _) => Basis::Settings(limits),
            (None, Some(Some(limits))) => Basis::Recorded(limits),
            (None, Some(None)) => Basis::Abandoned,
            (None, None) => Basis::Unlimited,
        }
    }

    /// Records the result of a check.
    fn measure(&mut self, usage: HistoryUsage) {
        let (before, added) = (self.usage.messages, usage.messages.saturating_sub(self.usage.messages));
        let removed = before.saturating_sub(usage.messages);
        let kept = match usage.messages {
            0 => 0,
            _ => self.other_bytes - self.other_bytes.checked_div(before).unwrap_or_default() * removed,
        };
        self.other_bytes = kept.saturating_add(added.saturating_mul(self.mean_other_bytes));
        self.usage = usage;
    }

    fn disk_bytes(&self) -> u64 {
        self.usage.disk_bytes().max(self.usage.bytes.saturating_add(self.other_bytes))
    }
}

/// The histories that have entries, or are about to.
#[derive(Debug, Default)]
pub(super) struct Histories {
    tracked: BTreeMap<QueueId, Tracked>,
    checks: BTreeSet<(UnixMillis, QueueId)>,
    /// The catalogue's settings revision that the scheduled checks are based on.
    settings: Option<u64>,
    /// The time of the last tick. New checks are due then, so they wait behind those that it has left.
    last_tick: UnixMillis,
    pins: Pins,
    parking: Parking,
}

impl Histories {
    /// Starts from the lanes that have archived messages.
    pub(super) fn open(state: &mut OpeningState, now: UnixMillis) -> Self {
        let mut histories =
            Self { pins: Pins::open(state, now), parking: Parking::open(state), ..Self::default() };
        state.archived.iter().for_each(|lane| histories.on_archived(*lane));
        histories
    }

    pub(super) fn pins(&mut self) -> &mut Pins {
        &mut self.pins
    }

    pub(super) fn is_pinned(&self, queue: QueueId) -> bool {
        self.pins.has(queue)
    }

    pub(super) fn parking(&self) -> &Parking {
        &self.parking
    }

    pub(super) fn parking_mut(&mut self) -> &mut Parking {
        &mut self.parking
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.tracked.keys().copied()
    }

    /// Returns the disk space that a history took at its last check.
    pub(super) fn disk_bytes(&self, queue: QueueId) -> u64 {
        self.tracked.get(&queue).map_or(0, Tracked::disk_bytes)
    }

    /// Whether a lane has entries, which would be lost if it were dropped.
    pub(super) fn uses_lane(&self, queue: QueueId, lane: LaneId) -> bool {
        self.tracked.get(&queue).is_some_and(|tracked| tracked.lanes.contains(&lane))
    }

    pub(super) fn on_applied(&mut self, change: &HistoryOp) {
        match change {
            HistoryOp::Archive(archive) | HistoryOp::Unpark(archive) => {
                self.on_archived(archive.lane);
                if let Some(tracked) = self.tracked.get_mut(&LaneId::split(archive.lane).0) {
                    tracked.recorded = archive.limits.map(Some).or(tracked.recorded);
                }
                let closes = archive.causes.iter().any(|cause| cause.reason == RemovalReason::QueueDeleted);
                if let Some(tracked) = self.tracked.get_mut(&LaneId::split(archive.lane).0).filter(|_| closes)
                {
                    tracked.is_closing = false;
                }
            }
            HistoryOp::Erase { lane, ranges } => {
                self.parking.on_erased(*lane, ranges);
                self.schedule_soon(LaneId::split(*lane).0);
            }
            // Only a standby imports, and it hosts no queues.
            HistoryOp::ImportPage { .. } | HistoryOp::ImportArchived { .. } => {}
        }
    }

    fn on_archived(&mut self, lane: QueueId) {
        let (id, lane) = LaneId::split(lane);
        let mut is_new = false;
        let tracked = self.tracked.entry(id).or_insert_with(|| {
            is_new = true;
            Tracked::default()
        });
        tracked.lanes.insert(lane);
        if is_new || tracked.due.is_some() {
            self.schedule_soon(id);
        }
    }

    /// Schedules a check for the next tick, unless an earlier one is waiting.
    fn schedule_soon(&mut self, id: QueueId) {
        let due = self.tracked.get(&id).and_then(|tracked| tracked.due);
        self.schedule(id, Some(due.map_or(self.last_tick, |due| due.min(self.last_tick))));
    }

    fn schedule(&mut self, id: QueueId, due: Option<UnixMillis>) {
        let Some(tracked) = self.tracked.get_mut(&id).filter(|tracked| tracked.due != due) else { return };
        if let Some(before) = std::mem::replace(&mut tracked.due, due) {
            self.checks.remove(&(before, id));
        }
        self.checks.extend(due.map(|due| (due, id)));
    }

    /// Brings a scheduled check forward.
    pub(super) fn expedite(&mut self, id: QueueId, now: UnixMillis) {
        if let Some(due) = self.tracked.get(&id).and_then(|tracked| tracked.due) {
            self.schedule(id, Some(due.min(now)));
        }
    }
}

impl HostLeader {
    /// Permanently removes entries of a queue's history, and emits [`Output::Removed`] with `ticket` once that is
    /// committed. With no positions, it only waits for the removals that clients have requested so far.
    pub fn erase_history(&mut self, id: QueueId, positions: &PositionSet, ticket: u64) {
        self.erase_entries(Erasure::Requested, id, positions, ticket);
    }

    pub(super) fn erase_entries(
        &mut self,
        cause: Erasure,
        id: QueueId,
        positions: &PositionSet,
        ticket: u64,
    ) {
        for (lane, ranges) in
            stored_ranges(id, positions).into_iter().filter(|(_, ranges)| !ranges.is_empty())
        {
            self.batcher.erase(cause, lane, ranges);
        }
        self.batcher.urge();
        self.batcher.defer_removal(ticket);
    }

    /// Returns the disk space that the histories of these queues took at their last check, unless they are pinned.
    #[must_use]
    pub fn history_bytes(&self, queues: &[QueueId]) -> u64 {
        let unpinned = queues.iter().filter(|id| !self.histories.pins.has(**id));
        unpinned.map(|id| self.histories.disk_bytes(*id)).fold(0, u64::saturating_add)
    }

    /// Drops the oldest entries of these queues, or of all, until their histories take at most `keep_bytes` together,
    /// in memory for [`Pressure::IndexSize`] and otherwise on disk. Each loses the same fraction. A pinned history
    /// yields only to [`Pressure::Disk`].
    pub fn shrink_histories(
        &mut self,
        now: UnixMillis,
        queues: Option<Vec<QueueId>>,
        keep_bytes: u64,
        pressure: Pressure,
    ) {
        let mut queues = queues.unwrap_or_else(|| self.histories.tracked.keys().copied().collect());
        queues.retain(|id| pressure == Pressure::Disk || !self.histories.pins.has(*id));
        // A replica asks in terms of what its store knows.
        let size = |tracked: &Tracked| match pressure {
            Pressure::VhostLimit => tracked.disk_bytes(),
            Pressure::Disk => tracked.usage.disk_bytes(),
            Pressure::IndexSize => tracked.usage.memory,
        };
        let total = queues
            .iter()
            .filter_map(|id| self.histories.tracked.get(id))
            .map(size)
            .fold(0, u64::saturating_add);
        if total <= keep_bytes {
            return;
        }
        for id in queues {
            if let Some(tracked) = self.histories.tracked.get_mut(&id) {
                tracked.cap = Some((tracked.usage.scaled(keep_bytes, total), pressure));
                self.histories.expedite(id, now);
            }
        }
    }

    /// Requests a trim of each history that has grown, or whose oldest entry has expired.
    pub(super) fn check_histories(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        self.histories.last_tick = now;
        self.expire_pins(now);
        if self.histories.tracked.is_empty() {
            return;
        }
        let settings = Some(directory.settings_revision());
        if std::mem::replace(&mut self.histories.settings, settings) != settings {
            Vec::from_iter(self.histories.tracked.keys().copied())
                .into_iter()
                .for_each(|id| self.histories.expedite(id, now));
        }
        let due = self.histories.checks.iter().take_while(|(due, _)| *due <= now).take(CHECKS_PER_TICK);
        let due = Vec::from_iter(due.map(|(_, id)| *id));
        let is_behind =
            |id: &&QueueId| self.histories.tracked.get(id).is_some_and(|tracked| tracked.is_behind);
        let (all, behind) = (due.len(), due.iter().filter(is_behind).count());
        for id in due {
            let Some(tracked) = self.histories.tracked.get_mut(&id) else { continue };
            if tracked.is_closing || id > directory.newest() {
                self.histories.schedule(id, Some(now));
                continue;
            }
            let is_pinned = self.histories.pins.has(id);
            tracked.cap.take_if(|(_, pressure)| is_pinned && *pressure != Pressure::Disk);
            tracked.basis = tracked.choose_basis(id, is_pinned, directory);
            let (expired_to, max_bytes) = match tracked.basis {
                Basis::Settings(limits) | Basis::Recorded(limits) => {
                    (UnixMillis(now.0.saturating_sub(limits.ttl_ms)), limits.max_bytes)
                }
                Basis::Unlimited => (UnixMillis(0), u64::MAX),
                Basis::Abandoned => (UnixMillis(u64::MAX), 0),
            };
            tracked.parked_limits = directory.parked_limits(id);
            let parked = match tracked.parked_limits {
                None => ParkedBounds { expired_to: Some(UnixMillis(u64::MAX)), max_bytes: None },
                Some(_) if is_pinned => ParkedBounds::default(),
                Some(ParkedLimits { ttl_ms, max_bytes }) => {
                    let expired_to = ttl_ms.map(|ttl_ms| UnixMillis(now.0.saturating_sub(ttl_ms)));
                    ParkedBounds { expired_to, max_bytes }
                }
            };
            outputs.push(Output::TrimHistory(TrimRequest {
                queue: id,
                expired_to,
                max_bytes,
                cap: tracked.cap,
                parked,
                steps_max: STEPS_PER_TICK / if tracked.is_behind { behind } else { all },
            }));
            self.histories.schedule(id, None);
        }
    }

    pub(super) fn on_trim_planned(&mut self, id: QueueId, trim: Trim, outputs: &mut Vec<Output>) {
        let Some(tracked) = self.histories.tracked.get_mut(&id) else { return };
        let is_pinned = self.histories.pins.has(id);
        if tracked.is_closing || (is_pinned && tracked.basis.limits().is_some()) {
            return self.histories.schedule_soon(id);
        }
        if let Some(queue) = self.queues.get(&id) {
            tracked.mean_other_bytes = queue.inventory.mean_other_bytes();
        }
        tracked.measure(trim.usage);
        self.histories.parking.measure(id, trim.parked);
        self.worklist.mark_changed(id);
        tracked.is_behind = trim.is_partial;
        tracked.cap.take_if(|_| !trim.is_partial);
        tracked.recorded = Some(trim.limits);
        if let Basis::Settings(limits) = tracked.basis
            && trim.oldest.is_some()
            && trim.limits != Some(limits)
        {
            self.batcher.record_limits(id, limits);
        }
        tracked.lanes = trim.lanes.iter().map(|lane| LaneId::split(*lane).1).collect();
        outputs.extend(trim.early.map(|(messages, pressure)| Output::HistoryDropped {
            queue: id,
            messages,
            pressure,
        }));
        if !(trim.erase.is_empty() && trim.erase_parked.is_empty()) {
            let cause =
                trim.early.map_or(Erasure::HistoryLimits, |(_, pressure)| Erasure::HistoryPressure(pressure));
            trim.erase.into_iter().for_each(|(lane, ranges)| self.batcher.erase(cause, lane, ranges));
            let cause = tracked.parked_limits.map_or(Erasure::QueueDeleted, |_| Erasure::ParkedLimits);
            trim.erase_parked.into_iter().for_each(|(lane, ranges)| self.batcher.erase(cause, lane, ranges));
            // The next check follows once this is applied.
            return;
        }
        if tracked.basis == Basis::Unlimited && trim.newest.is_some() {
            // The end of a pin brings the check forward.
            let due = if is_pinned { UnixMillis(u64::MAX) } else { self.histories.last_tick };
            return self.histories.schedule(id, Some(due));
        }
        let ttl_ms = tracked.basis.limits().map(|limits| limits.ttl_ms);
        let expiry = |time: UnixMillis| UnixMillis(time.0.saturating_add(ttl_ms.unwrap_or_default()));
        // The index of a deleted queue outlasts its entries, because it shows how many are lost.
        let index_expiry = trim.newest.filter(|_| tracked.remains.is_some() && ttl_ms.is_some()).map(expiry);
        let index_expiry = index_expiry.filter(|expiry| *expiry > self.histories.last_tick);
        // Without a TTL, only a change of the settings or the end of a pin brings this check forward.
        let parked_ttl_ms = tracked.parked_limits.and_then(|limits| limits.ttl_ms).filter(|_| !is_pinned);
        let parked_expiry = trim
            .parked
            .oldest
            .map(|time| UnixMillis(time.0.saturating_add(parked_ttl_ms.unwrap_or(u64::MAX))));
        if let Some(due) = trim.oldest.map(expiry).or(index_expiry).into_iter().chain(parked_expiry).min() {
            return self.histories.schedule(id, Some(due));
        }
        self.histories.schedule(id, None);
        let remains = self.histories.tracked.remove(&id).and_then(|tracked| tracked.remains);
        remains.into_iter().flatten().for_each(|lane| self.batcher.drop_lane(lane.of(id)));
    }

    /// Archives the messages of a deleted queue if the catalogue keeps it, and drops its other lanes. Without a history,
    /// the next check erases all but the parked ones.
    pub(super) fn drop_lanes(
        &mut self,
        directory: &dyn QueueDirectory,
        id: QueueId,
        mut lanes: Vec<LaneId>,
        queue: Option<&mut Queue>,
        outputs: &mut Vec<Output>,
    ) {
        lanes.extend(self.histories.parking.on_queue_deleted(id));
        self.drop_receipts(id);
        self.worklist.mark_changed(id);
        let Some(user) = directory.deleted_by(id) else {
            self.histories.schedule(id, None);
            self.histories.tracked.remove(&id);
            self.histories.parking.remove(id);
            self.batcher.cancel_removals(id);
            return lanes.into_iter().for_each(|lane| self.batcher.drop_lane(lane.of(id)));
        };
        let (remains, others): (Vec<_>, Vec<_>) =
            lanes.into_iter().partition(|lane| lane.holds_messages() || *lane == LaneId::PARKED);
        others.into_iter().for_each(|lane| self.batcher.drop_lane(lane.of(id)));
        let mut cause = Cause::by_user(RemovalReason::QueueDeleted, &user);
        let ranges = Vec::from_iter(remains.iter().map(|lane| lane.all()));
        let mean_other_bytes = queue.as_ref().map(|queue| queue.inventory.mean_other_bytes());
        let described = match queue {
            Some(queue) => {
                if directory.keeps_parked(id) {
                    let letters = self.histories.parking.abandon_dead_letters(queue, outputs);
                    self.batcher.archive(id, directory.history(id), letters);
                    // A new leader cannot tell the retained dead letters from the other messages yet, so it keeps all.
                    if queue.is_loading_stored_state() && directory.history(id).is_none() {
                        cause.parked = Some(ParkCause::AtLeastOnce);
                    }
                }
                queue.end_deliveries();
                queue.describe(&cause, &ranges)
            }
            None => ranges.into_iter().map(|range| (cause.clone(), range)).collect(),
        };
        self.batcher.archive(id, directory.history(id), described);
        self.batcher.urge();
        let tracked = self.histories.tracked.entry(id).or_default();
        tracked.remains.get_or_insert_default().extend(remains);
        tracked.is_closing = true;
        tracked.mean_other_bytes = mean_other_bytes.unwrap_or(tracked.mean_other_bytes);
        self.histories.schedule_soon(id);
    }

    /// Closes the queues with a history that were deleted before this leader started. It must not serve them, because
    /// their settlements would bypass the history.
    pub(super) fn close_deleted_queues(&mut self, directory: &dyn QueueDirectory, outputs: &mut Vec<Output>) {
        let ids = self.queues.keys().chain(self.histories.tracked.keys()).copied();
        for id in BTreeSet::from_iter(ids.filter(|id| directory.deleted_by(*id).is_some())) {
            self.on_queue_deleted(directory, id, outputs);
        }
    }
}
