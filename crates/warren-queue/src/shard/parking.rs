//! Counts and evicts the parked messages of a host's queues, and parks messages on arrival. `lifecycle` parks those that
//! leave a queue, and `history` measures them and enforces a user's limits.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::history::{Evictable, HistoryStore, HistoryUsage};
use warren_proto::operate::history::ParkMessages;
use warren_proto::session::Counts;
use warren_proto::shard::OpeningState;
use warren_types::history::{Cause, Erasure, Pressure};
use warren_types::parking::{ParkCause, ParkedAmount};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::{ControlError, HostLeader};
use crate::history::{ByLane, ParkedState, to_evict};
use crate::lane::{LaneId, stored_range};
use crate::queue::Queue;
use crate::{DeadLetterFailure, Output, PositionSet, QueueDirectory};

/// Maximum number of runs and spans that one eviction covers. This bounds how long it holds the host and the replica.
const EVICTION_STEPS: usize = 1 << 16;

/// The parked messages of one queue at the last check of its history.
#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    state: ParkedState,
    sample: ParkedSample,
}

/// The result of reading some of a queue's parked messages. The store knows only the sizes of their bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParkedSample {
    /// The number of messages that the sample stands for.
    pub messages: u64,
    /// When the last of them was parked.
    pub newest: UnixMillis,
    /// The mean size of a message without its body.
    pub mean_other_bytes: u64,
}

impl Measured {
    /// Messages beyond the sample count as empty, because an overestimate would evict messages.
    fn mean_other_bytes(&self) -> u64 {
        let messages = self.state.parked.total().messages;
        let total = self.sample.mean_other_bytes.saturating_mul(self.sample.messages.min(messages));
        total.checked_div(messages).unwrap_or_default()
    }

    /// Whether the number of messages has changed by more than an eighth, or evictions have replaced them.
    fn needs_sample(&self) -> bool {
        let ParkedState { parked, evictable, .. } = self.state;
        parked.total().messages.abs_diff(self.sample.messages) > self.sample.messages / 8
            || (evictable.bytes > 0 && evictable.oldest > self.sample.newest)
    }

    fn overhead(&self) -> u64 {
        self.mean_other_bytes().max(HistoryUsage::OVERHEAD_BYTES)
    }

    fn amount(&self, causes: impl Iterator<Item = ParkCause>) -> ParkedAmount {
        causes
            .map(|cause| self.state.parked.of(cause))
            .fold(ParkedAmount::default(), ParkedAmount::saturating_add)
    }
}

/// What a leader knows of its queues' parked messages.
#[derive(Debug, Default)]
pub(super) struct Parking {
    /// The queues that have any.
    measured: BTreeMap<QueueId, Measured>,
    /// How many this leader has evicted from each queue that still exists.
    evicted: BTreeMap<QueueId, u64>,
    /// The evictions that are not applied yet. The store still shows these messages.
    evicting: ByLane,
    /// The queues that have a lane for messages that were parked on arrival.
    arrival_lanes: BTreeSet<QueueId>,
    /// The dead letters that the deletion of their queue has parked. Their publishes may still succeed.
    abandoned: BTreeMap<QueueId, PositionSet>,
}

impl Parking {
    /// Takes the lanes of the messages that were parked on arrival out of a replica's state.
    pub(super) fn open(state: &mut OpeningState) -> Self {
        let lanes = state.queues.extract_if(.., |lane| LaneId::split(lane.queue).1 == LaneId::PARKED);
        Self { arrival_lanes: lanes.map(|lane| LaneId::split(lane.queue).0).collect(), ..Self::default() }
    }

    pub(super) fn arrival_lanes(&self) -> impl Iterator<Item = QueueId> {
        self.arrival_lanes.iter().copied()
    }

    pub(super) fn measure(&mut self, id: QueueId, state: ParkedState) {
        if state.parked.is_empty() {
            self.remove(id);
        } else {
            self.measured.entry(id).or_default().state = state;
        }
    }

    /// Records that a queue has no parked messages any more.
    pub(super) fn remove(&mut self, id: QueueId) {
        self.measured.remove(&id);
        self.abandoned.remove(&id);
    }

    /// Returns the lane of the messages that were parked on arrival, if the deleted queue has one.
    pub(super) fn on_queue_deleted(&mut self, id: QueueId) -> Option<LaneId> {
        self.evicted.remove(&id);
        self.arrival_lanes.remove(&id).then_some(LaneId::PARKED)
    }

    /// Returns the dead letters that a deleted queue parks.
    pub(super) fn abandon_dead_letters(
        &mut self,
        queue: &Queue,
        outputs: &mut Vec<Output>,
    ) -> Vec<(Cause, PositionRange)> {
        let letters = queue.inventory.dead_letters().abandon(&queue.settings);
        for same in letters.chunk_by(|(a, _), (b, _)| a.parked == b.parked) {
            let Some(cause) = same.first().and_then(|(cause, _)| cause.parked) else { continue };
            outputs.push(Output::Parked { queue: queue.id, cause, messages: same.len() as u64 });
            let abandoned = self.abandoned.entry(queue.id).or_default();
            same.iter().for_each(|(_, range)| _ = abandoned.insert_range(*range));
        }
        letters
    }

    pub(super) fn on_erased(&mut self, lane: QueueId, ranges: &[PositionRange]) {
        let Some(evicting) = self.evicting.get_mut(&lane) else { return };
        ranges.iter().for_each(|range| drop(evicting.take_range(*range)));
        if evicting.is_empty() {
            self.evicting.remove(&lane);
        }
    }

    /// Returns the size of a queue's messages that are never evicted.
    pub(super) fn protected_bytes(&self, id: QueueId) -> u64 {
        self.measured.get(&id).map_or(0, |measured| {
            let ParkedAmount { messages, bytes } = measured.amount(ParkCause::protected());
            bytes.saturating_add(messages.saturating_mul(measured.mean_other_bytes()))
        })
    }

    /// Returns the others, with the size that counts towards `max-bytes`.
    pub(super) fn evictable(&self, id: QueueId) -> Evictable {
        self.measured.get(&id).map_or_else(Evictable::default, |measured| {
            let ParkedAmount { messages, bytes } = measured.amount(ParkCause::evictable());
            let bytes = bytes.saturating_add(messages.saturating_mul(measured.overhead()));
            Evictable { bytes, ..measured.state.evictable }
        })
    }

    /// Completes a queue's statistics.
    pub(super) fn add_to(&self, mut counts: Counts) -> Counts {
        if let Some(measured) = self.measured.get(&counts.queue) {
            counts.detail.parked = measured.state.parked;
        }
        counts.detail.evicted = self.evicted.get(&counts.queue).copied().unwrap_or_default();
        counts
    }

    /// Completes a listing, and adds the idle and deleted queues that it lacks.
    pub(super) fn add_to_list(&self, mut list: Vec<Counts>) -> Vec<Counts> {
        let mut unlisted = BTreeSet::from_iter(self.measured.keys().chain(self.evicted.keys()).copied());
        for counts in &mut list {
            if unlisted.remove(&counts.queue) {
                *counts = self.add_to(*counts);
            }
        }
        list.extend(unlisted.into_iter().map(|queue| self.add_to(Counts { queue, ..Counts::default() })));
        list
    }
}

impl HostLeader {
    /// Parks messages that were never in the queue, and emits [`Output::Removed`] with `ticket` once they are committed.
    ///
    /// # Errors
    /// Returns a [`ControlError`] if the queue does not exist or does not park. No output is emitted then.
    pub fn park(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        ParkMessages { queue: id, cause, messages }: ParkMessages,
        ticket: u64,
        outputs: &mut Vec<Output>,
    ) -> Result<(), ControlError> {
        let queue = self.queue(now, id, directory).ok_or(ControlError::NoQueue)?;
        if !queue.settings.is_known() {
            return Err(ControlError::Loading);
        }
        // This node's catalogue may have the deletion before the leader is notified.
        directory.queue(id).ok_or(ControlError::NoQueue)?;
        if !queue.settings.parks {
            return Err(ControlError::Unsupported);
        }
        if !messages.is_empty() {
            outputs.push(Output::Parked { queue: id, cause, messages: messages.len() as u64 });
            self.histories.parking_mut().arrival_lanes.insert(id);
            self.batcher.park(id, cause, messages);
        }
        self.batcher.defer_removal(ticket);
        Ok(())
    }

    /// Ends the parking of messages that a queue has stored, and emits [`Output::Removed`] with `ticket` once that is
    /// committed. They stay as ordinary entries if their queue has a history, and are erased otherwise.
    pub fn unpark(
        &mut self,
        directory: &dyn QueueDirectory,
        id: QueueId,
        entries: Vec<(Cause, PositionRange)>,
        ticket: u64,
    ) {
        let Some(limits) = directory.history(id) else {
            let positions = entries.into_iter().map(|(_, range)| range).collect();
            return self.erase_entries(Erasure::Forwarded, id, &positions, ticket);
        };
        let unparked = entries.into_iter().map(|(cause, range)| (Cause { parked: None, ..cause }, range));
        self.batcher.unpark(id, limits, unparked.collect());
        self.batcher.defer_removal(ticket);
    }

    /// Counts the parked messages that a new leader inherits. Until then they would not count towards `max-bytes`.
    pub fn measure_parked(&mut self, store: &dyn HistoryStore) {
        for id in Vec::from_iter(self.histories.queues().filter(|id| !store.parked(*id).is_empty())) {
            self.histories.parking_mut().measure(id, ParkedState::of(store, id));
            self.worklist.mark_changed(id);
        }
    }

    /// Returns the queues, including deleted ones, that need a new [`ParkedSample`].
    #[must_use]
    pub fn queues_to_sample(&self) -> Vec<QueueId> {
        let measured = self.histories.parking().measured.iter();
        measured.filter(|(_, measured)| measured.needs_sample()).map(|(id, _)| *id).collect()
    }

    /// Updates the estimated size of a queue's parked messages.
    pub fn record_sample(&mut self, id: QueueId, sample: ParkedSample) {
        if let Some(measured) = self.histories.parking_mut().measured.get_mut(&id) {
            measured.sample = sample;
            self.worklist.mark_changed(id);
        }
    }

    /// Returns the queues, including deleted ones, that had messages parked for this cause at their last check.
    #[must_use]
    pub fn queues_with_parked(&self, cause: ParkCause) -> Vec<QueueId> {
        let measured = self.histories.parking().measured.iter();
        measured
            .filter(|(_, measured)| measured.state.parked.of(cause).messages > 0)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Evicts the oldest evictable messages of these queues, or of all, until they take at most `keep_bytes` of disk space
    /// together. A pinned history yields only to [`Pressure::Disk`].
    pub fn evict_parked(
        &mut self,
        store: &dyn HistoryStore,
        queues: Option<Vec<QueueId>>,
        keep_bytes: u64,
        pressure: Pressure,
    ) {
        let measured = &self.histories.parking().measured;
        let with_overhead = |id: QueueId| match pressure {
            Pressure::VhostLimit => Some((id, measured.get(&id)?.overhead())),
            // A replica asks in terms of what its store knows.
            Pressure::Disk | Pressure::IndexSize => Some((id, HistoryUsage::OVERHEAD_BYTES)),
        };
        let queues = queues.unwrap_or_else(|| self.histories.queues().collect()).into_iter();
        let queues = queues.filter(|id| pressure == Pressure::Disk || !self.histories.is_pinned(*id));
        let queues = Vec::from_iter(queues.filter_map(with_overhead));
        for (lane, mut positions) in to_evict(store, &queues, keep_bytes, EVICTION_STEPS) {
            let (parking, id) = (self.histories.parking_mut(), LaneId::split(lane).0);
            let evicting = parking.evicting.entry(lane).or_default();
            evicting.ranges().for_each(|range| drop(positions.take_range(range)));
            if positions.is_empty() {
                continue;
            }
            positions.ranges().for_each(|range| _ = evicting.insert_range(range));
            if self.queues.contains_key(&id) || self.idle.contains(id) {
                *parking.evicted.entry(id).or_default() += positions.count();
            }
            self.batcher.erase(Erasure::Evicted(pressure), lane, positions.ranges().collect());
        }
    }

    /// Erases a dead letter that the deletion of its queue has parked, if its destinations have stored it after all.
    pub(super) fn on_abandoned_dead_letter(
        &mut self,
        id: QueueId,
        position: Position,
        failure: Option<DeadLetterFailure>,
    ) {
        let abandoned = self.histories.parking_mut().abandoned.get_mut(&id);
        if abandoned.is_some_and(|abandoned| abandoned.remove(position)) && failure.is_none() {
            self.batcher.erase(
                Erasure::Forwarded,
                LaneId::at(position).of(id),
                vec![stored_range(PositionRange::one(position))],
            );
        }
    }
}
