//! Stores which messages of a queue with many groups may have been delivered, so that a new leader flags only those.
//! Each entry lists some messages, and is removed with the last of them.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::Position;

use super::{StateEntry, StoredState};
use crate::scheduler::Scheduler;

/// The number of upcoming deliveries that are reserved at a time.
const BATCH: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// The entry of each reserved message.
    entries: BTreeMap<Position, Position>,
    /// The number of messages that are left in each entry.
    live: BTreeMap<Position, usize>,
    /// The messages that this leader has reserved and not delivered.
    unused: BTreeSet<Position>,
}

impl Reservations {
    pub(super) fn insert(&mut self, messages: &[Position], at: Position) {
        self.entries.extend(messages.iter().map(|message| (*message, at)));
        self.live.insert(at, messages.len());
    }
}

impl StoredState {
    /// Starts to use reservations. `delivered` must include every message that a client may have received.
    pub(crate) fn start_reserving(&mut self, delivered: &[Position]) {
        delivered.chunks(BATCH).for_each(|messages| self.write_reservation(messages.to_vec()));
        self.update_queue(|queue| queue.has_reservations = true);
    }

    pub(crate) fn stop_reserving(&mut self) {
        std::mem::take(&mut self.reservations).live.into_keys().for_each(|at| self.lane.remove(at));
        if self.queue().has_reservations {
            self.commit_queue(|queue| queue.has_reservations = false);
        }
    }

    /// Whether the reservations show that no leader has delivered the message.
    pub(crate) fn is_unreserved(&self, message: Position) -> bool {
        self.queue().has_reservations && !self.reservations.entries.contains_key(&message)
    }

    /// Reserves the scheduler's next message, and stops deliveries unless its reservation is committed.
    pub(crate) fn reserve(&mut self, next: Position, scheduler: &Scheduler) {
        if !self.queue().has_reservations {
            return;
        }
        // Reserving again when half of a batch is left overlaps the commit with deliveries.
        let unused = &mut self.reservations.unused;
        if (unused.remove(&next) && unused.len() == BATCH / 2) || self.is_unreserved(next) {
            // Groups that stop being eligible keep their reservations, so the batches shrink as those accumulate.
            let budget = (3 * BATCH).saturating_sub(self.reservations.unused.len()).clamp(16, BATCH);
            let per_group = budget / scheduler.upcoming().take(budget).count().max(1);
            let upcoming = scheduler.upcoming().take(budget).flat_map(|line| line.take(per_group));
            let messages: Vec<_> =
                upcoming.map(|(at, _)| at).chain([next]).filter(|at| self.is_unreserved(*at)).collect();
            self.reservations.unused.extend(&messages);
            self.write_reservation(messages);
        }
        let entry = self.reservations.entries.get(&next).copied();
        self.barrier = self.barrier.max(entry.filter(|entry| *entry > self.committed_to));
    }

    /// Removes the reservation of a message whose settlement is committed.
    pub(crate) fn release_reservation(&mut self, message: Position) {
        let Some(entry) = self.reservations.entries.remove(&message) else { return };
        self.reservations.unused.remove(&message);
        match self.reservations.live.get_mut(&entry) {
            Some(live) if *live > 1 => *live -= 1,
            Some(_) | None => {
                self.reservations.live.remove(&entry);
                self.lane.remove(entry);
            }
        }
    }

    /// Removes the reservations of the messages that earlier leaders settled. The scheduler must have all others.
    pub(crate) fn prune_reservations(&mut self, scheduler: &Scheduler) {
        let settled = self.reservations.entries.keys().copied().filter(|at| scheduler.entry(*at).is_none());
        settled.collect::<Vec<_>>().into_iter().for_each(|message| self.release_reservation(message));
    }

    fn write_reservation(&mut self, mut messages: Vec<Position>) {
        messages.sort_unstable();
        messages.dedup();
        if !messages.is_empty() {
            let at = self.lane.write(StateEntry::Reserved(messages.clone()).encode());
            self.reservations.insert(&messages, at);
        }
    }
}
