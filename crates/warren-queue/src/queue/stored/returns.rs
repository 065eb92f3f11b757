//! Stores the counts and annotations of returned messages. Each entry names the frame of its last return, so a return
//! that a home node resends to a new leader counts once.

use std::collections::BTreeMap;

use warren_types::{Position, PositionRange, SessionId};

use super::format::ReturnEntry;
use super::{StateEntry, StoredState};
use crate::queue::{Cache, Queue, ReturnMode, stored_size};
use crate::{DeathReason, PositionSet};

/// The maximum size of one queue's entries. One record may have to hold them all.
const TOTAL_MAX_BYTES: usize = 4 << 20;
/// The size of an entry without annotations.
const ENTRY_BYTES: usize = 64;

/// The session and sequence number of a frame that returns messages.
type Frame = (SessionId, u64);

#[derive(Debug, Default)]
pub(super) struct Returns {
    entries: BTreeMap<Position, (ReturnEntry, Position)>,
    bytes: usize,
    /// The returns to store once the lane has been read, each with whether it is a failure.
    pending: Vec<(PositionRange, Frame, bool)>,
    /// The messages whose entry did not fit.
    unstored: PositionSet,
}

impl Returns {
    pub(super) fn insert(&mut self, message: Position, entry: ReturnEntry, at: Position) {
        self.bytes += size(&entry);
        self.entries.insert(message, (entry, at));
    }
}

fn size(entry: &ReturnEntry) -> usize {
    ENTRY_BYTES + entry.annotations.len()
}

impl StoredState {
    /// Whether a new leader would lack the counts or annotations of a message.
    pub(crate) fn has_unstored_returns(&self) -> bool {
        !self.returns.pending.is_empty() || !self.returns.unstored.is_empty()
    }

    fn set_return(&mut self, message: Position, entry: ReturnEntry) {
        self.remove_returns(PositionRange::one(message), |_| true);
        if self.returns.bytes + size(&entry) > TOTAL_MAX_BYTES {
            self.returns.unstored.insert(message);
        } else {
            let at = self.lane.write(StateEntry::Return(message, entry.clone()).encode());
            self.returns.insert(message, entry, at);
        }
    }

    /// Removes the entries of the messages in `range` for which `is_gone` returns true. Returns true if there were any.
    pub(super) fn remove_returns(
        &mut self,
        range: PositionRange,
        is_gone: impl Fn(Position) -> bool,
    ) -> bool {
        let Returns { entries, bytes, unstored, .. } = &mut self.returns;
        if (entries.is_empty() && unstored.is_empty()) || range.count() == 0 {
            return false;
        }
        let before = entries.len();
        unstored.take_range(range);
        for (_, (entry, at)) in entries.extract_if(range.first..=range.last, |message, _| is_gone(*message)) {
            *bytes -= size(&entry);
            self.lane.remove(at);
        }
        entries.len() < before
    }
}

impl Queue {
    /// Whether such a return changes anything that clients see, other than the `redelivered` flag.
    pub(crate) fn stores_return(&self, mode: ReturnMode) -> bool {
        let is_counted = self.settings.is_quorum
            || self.settings.delivery_limit.is_some()
            || (mode.failed && (self.settings.delayed_retry.is_some() || self.has_dead_letter_exchange()));
        mode.seen
            && self.lanes.uses_delivered_marks()
            && (is_counted || !self.redeliveries.annotations().is_empty())
    }

    /// Requeues deliveries, and leaves it to [`Self::store_returns`] to record that.
    pub(crate) fn return_and_store(&mut self, frame: Frame, ranges: &[PositionRange], mode: ReturnMode) {
        let entries = &self.stored.get_or_insert_default().returns.entries;
        let failed = ranges.iter().filter(|range| mode.failed && range.count() > 0);
        for (message, (entry, _)) in failed.flat_map(|range| entries.range(range.first..=range.last)) {
            if entry.frame == frame
                && self.inventory.unacked().get(*message).is_some_and(|holder| holder.session == frame.0)
            {
                // The count includes this failure already, and must not reach the delivery limit early.
                self.redeliveries.set_failures(*message, entry.failures.saturating_sub(1));
            }
        }
        let returned = self.return_deliveries(frame.0, ranges, mode).into_iter();
        self.stored
            .get_or_insert_default()
            .returns
            .pending
            .extend(returned.map(|range| (range, frame, mode.failed)));
    }

    /// Stores the pending returns. Returns the messages for which the replicas must count a failed delivery.
    pub(crate) fn store_returns(&mut self, cache: &mut Cache) -> Vec<PositionRange> {
        let Some(stored) = self.stored.as_deref_mut().filter(|stored| !stored.is_loading()) else {
            return Vec::new();
        };
        let mut failures = PositionSet::new();
        for (range, frame, failed) in std::mem::take(&mut stored.returns.pending) {
            for message in
                range.iter().filter(|message| self.store_return(*message, frame, failed, cache) && failed)
            {
                failures.insert(message);
            }
        }
        failures.ranges().collect()
    }

    /// Stores a rejection if its dead letter may stay pending for long, so that a new leader does not redeliver it.
    pub(crate) fn store_rejection(&mut self, frame: Frame, message: Position, failed: bool) {
        // Repeating the rejection could hold a group that an operator has resumed since.
        if self.settings.keeps_dead_letters
            && self.has_dead_letter_exchange()
            && !self.schedule.is_grouped()
            && !self.is_loading_stored_state()
        {
            let failures = self.redeliveries.failures(message).saturating_add(failed.into());
            let annotations = self.redeliveries.annotations().get(message);
            let entry = ReturnEntry { frame, failures, returns: 0, is_rejected: true, annotations };
            self.stored.get_or_insert_default().set_return(message, entry);
        }
    }

    /// Dead-letters or drops a message because of its stored returns. Returns false if a home node has claimed it.
    fn discard_returned(
        &mut self,
        message: Position,
        failures: u32,
        reason: DeathReason,
        cache: &mut Cache,
    ) -> bool {
        let size =
            self.lanes.at(message).requeued.get(&message).map_or(0, |ready| stored_size(&ready.message));
        let is_taken = !self.inventory.take_withheld(PositionRange::one(message)).is_empty()
            || !self.inventory.retries_mut().take_range(PositionRange::one(message)).is_empty()
            || self.take_ready(message, size, cache);
        if is_taken {
            self.inventory.remove(1);
            self.redeliveries.set_failures(message, failures);
            self.discard_unread(message, reason);
        }
        is_taken
    }

    /// Returns false if the return was stored before.
    fn store_return(&mut self, message: Position, frame: Frame, failed: bool, cache: &mut Cache) -> bool {
        let is_live = self.status_of(message).is_some();
        let stored = self.stored.get_or_insert_default();
        let before = stored.returns.entries.get(&message).map(|(entry, _)| entry.clone()).unwrap_or_default();
        if !is_live {
            return before.frame != frame;
        }
        if before.frame == frame {
            self.redeliveries.set_counts(message, before.failures, before.returns);
            return false;
        }
        let entry = ReturnEntry {
            frame,
            failures: self.redeliveries.failures(message).max(before.failures.saturating_add(failed.into())),
            returns: self.redeliveries.returns(message).max(before.returns.saturating_add(1)),
            is_rejected: false,
            annotations: self.redeliveries.annotations().get(message),
        };
        // The message may have been returned before its earlier failures were read.
        if failed
            && self.exceeds_delivery_limit(entry.failures)
            && self.discard_returned(message, entry.failures, DeathReason::DeliveryLimit, cache)
        {
            return true;
        }
        self.redeliveries.set_counts(message, entry.failures, entry.returns);
        self.stored.get_or_insert_default().set_return(message, entry);
        true
    }

    /// Continues from the counts and annotations that earlier leaders stored.
    pub(in crate::queue) fn restore_returns(&mut self, cache: &mut Cache) {
        let Some(returns) = self.stored.as_ref().map(|stored| &stored.returns) else { return };
        let (mut entries, has_pending) =
            (Vec::from_iter(returns.entries.clone()), !returns.pending.is_empty());
        // Dead letters keep the order of their rejection.
        entries.sort_unstable_by_key(|(_, (_, at))| *at);
        let dead: PositionSet = self.inventory.dead_letters().positions().map(PositionRange::one).collect();
        for (message, (entry, _)) in entries {
            let is_live = self.status_of(message).is_some();
            if is_live && entry.is_rejected && self.has_dead_letter_exchange() {
                // A home node that has claimed the message is about to resend the rejection.
                self.discard_returned(message, entry.failures, DeathReason::Rejected, cache);
            } else if is_live {
                let failures = self.redeliveries.failures(message).max(entry.failures);
                self.redeliveries.set_counts(message, failures, entry.returns);
            } else if !dead.contains(message) {
                self.forget_retries(PositionRange::one(message));
                continue;
            }
            self.redeliveries.annotations_mut().restore(message, &entry.annotations);
        }
        if has_pending {
            // A returned message that is loaded already has an incomplete count.
            self.unload(cache);
        }
    }
}
