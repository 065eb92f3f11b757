//! Stores the counts and annotations of returned messages. Each entry names the last return of each session, so a
//! return that a home node resends to a new leader counts once.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_types::{Position, PositionRange, SessionId};

use super::format::ReturnEntry;
use super::{StateEntry, StoredState};
use crate::queue::annotations::DROPPED_MARK;
use crate::queue::{Cache, MessageStatus, Queue, ReturnMode, stored_size};
use crate::{DeathReason, PositionSet};

/// The maximum size of one queue's entries. One record may have to hold them all. Beyond it, only annotated
/// messages get an entry, which holds a mark instead of their annotations.
const TOTAL_MAX_BYTES: usize = 4 << 20;
/// The maximum number of entries, including marks, which then take about 35 MB.
const ENTRIES_MAX: usize = 500_000;
/// The size of an entry without annotations.
const ENTRY_BYTES: usize = 64;
/// The maximum number of other sessions in an entry.
const EARLIER_FRAMES_MAX: usize = 7;

/// The session and sequence number of a frame that returns messages.
type Frame = (SessionId, u64);

#[derive(Clone, Copy, Debug)]
struct Return {
    frame: Frame,
    failed: bool,
    /// Whether an earlier leader has processed the return and redelivered the message, so that it is only counted.
    is_superseded: bool,
}

#[derive(Debug, Default)]
pub(super) struct Returns {
    entries: BTreeMap<Position, (ReturnEntry, Position)>,
    bytes: usize,
    /// The returns to store once the lane has been read.
    pending: Vec<(PositionRange, Return)>,
    /// The annotations to add once the lane has been read, unless it shows that their frame was processed before.
    pending_annotations: Vec<(Frame, Position, Bytes)>,
    /// The messages whose entry did not fit.
    unstored: PositionSet,
}

impl Returns {
    pub(super) fn insert(&mut self, message: Position, entry: ReturnEntry, at: Position) {
        self.bytes += size(&entry);
        self.entries.insert(message, (entry, at));
    }
}

/// Marks do not count, so that they cannot displace other entries.
fn size(entry: &ReturnEntry) -> usize {
    if entry.annotations == DROPPED_MARK {
        return 0;
    }
    ENTRY_BYTES + entry.earlier_frames.len() * size_of::<Frame>() + entry.annotations.len()
}

impl ReturnEntry {
    /// Returns the last return of each session, newest first.
    fn frames(&self) -> impl Iterator<Item = Frame> {
        // An entry that only records a death has no frame.
        Some(self.frame).filter(|frame| frame.1 > 0).into_iter().chain(self.earlier_frames.iter().copied())
    }

    /// Whether the counts and annotations are known to include this return.
    fn includes(&self, frame: Frame) -> bool {
        self.frames().any(|(session, seq)| session == frame.0 && seq >= frame.1)
    }

    /// Whether other sessions may have displaced this one from the entry.
    fn may_have_dropped(&self, session: SessionId) -> bool {
        self.earlier_frames.len() >= EARLIER_FRAMES_MAX && self.frames().all(|frame| frame.0 != session)
    }
}

impl StoredState {
    /// Whether a new leader would lack the counts or annotations of a message.
    pub(crate) fn has_unstored_returns(&self) -> bool {
        !self.returns.pending.is_empty() || !self.returns.unstored.is_empty()
    }

    fn includes_return(&self, message: Position, frame: Frame) -> bool {
        self.returns.entries.get(&message).is_some_and(|(entry, _)| entry.includes(frame))
    }

    pub(super) fn return_entry(&self, message: Position) -> ReturnEntry {
        self.returns.entries.get(&message).map(|(entry, _)| entry.clone()).unwrap_or_default()
    }

    pub(super) fn set_return(&mut self, message: Position, mut entry: ReturnEntry) {
        self.remove_returns(PositionRange::one(message), |_| true);
        let is_full = self.returns.entries.len() >= ENTRIES_MAX;
        if is_full || self.returns.bytes + size(&entry) > TOTAL_MAX_BYTES {
            self.returns.unstored.insert(message);
            if is_full || entry.annotations.is_empty() {
                return;
            }
            entry.annotations = Bytes::from_static(DROPPED_MARK);
        }
        let at = self.lane.write(StateEntry::Return(message, entry.clone()).encode());
        self.returns.insert(message, entry, at);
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
    /// Whether such a return needs an entry. A plain queue does not act on failures, and leaves their count to the replicas.
    pub(crate) fn stores_return(&self, mode: ReturnMode) -> bool {
        let is_counted = self.settings.is_quorum
            || self.settings.delivery_limit.is_some()
            || (mode.failed && (self.settings.delayed_retry.is_some() || self.has_dead_letter_exchange()));
        mode.seen
            && self.lanes.uses_delivered_marks()
            && (is_counted
                || !self.redeliveries.annotations().is_empty()
                || self.stored.as_ref().is_some_and(|stored| !stored.returns.pending_annotations.is_empty()))
    }

    /// Adds annotations to the unacknowledged messages in these ranges. Another client may hold them by now. A frame
    /// that an earlier leader has stored is skipped, because it would overwrite newer annotations.
    pub(crate) fn annotate(&mut self, frame: Frame, ranges: &[PositionRange], added: &Bytes) {
        for message in ranges.iter().flat_map(|range| range.iter()) {
            if !matches!(self.status_of(message), Some(MessageStatus::Unacked { .. })) {
                continue;
            }
            match self.stored.as_deref_mut() {
                Some(stored) if stored.is_loading() => {
                    stored.returns.pending_annotations.push((frame, message, added.clone()));
                }
                Some(stored) if stored.includes_return(message, frame) => {}
                _ => self.redeliveries.annotations_mut().add(message, added),
            }
        }
    }

    /// Requeues deliveries, and leaves it to [`Self::store_returns`] to record that.
    pub(crate) fn return_and_store(&mut self, frame: Frame, ranges: &[PositionRange], mode: ReturnMode) {
        let entries = &self.stored.get_or_insert_default().returns.entries;
        let valid = ranges.iter().filter(|range| range.count() > 0);
        for (message, (entry, _)) in valid.flat_map(|range| entries.range(range.first..=range.last)) {
            if entry.includes(frame)
                && self.inventory.unacked().get(*message).is_some_and(|holder| holder.session == frame.0)
            {
                // The counts include this return already. It must not reach the delivery limit early, or count twice
                // in the history.
                let failures = if mode.failed {
                    entry.failures.saturating_sub(1)
                } else {
                    self.redeliveries.failures(*message)
                };
                self.redeliveries.set_counts(*message, failures, entry.returns.saturating_sub(1));
            }
        }
        let returned = self.return_deliveries(frame.0, ranges, mode).into_iter();
        let pending = Return { frame, failed: mode.failed, is_superseded: false };
        self.stored.get_or_insert_default().returns.pending.extend(returned.map(|range| (range, pending)));
    }

    /// Counts a return of messages that have been redelivered since. The leader that redelivered them may have failed
    /// before it had stored the return.
    pub(crate) fn count_superseded(&mut self, frame: Frame, ranges: &[PositionRange], failed: bool) {
        let pending = Return { frame, failed, is_superseded: true };
        self.stored
            .get_or_insert_default()
            .returns
            .pending
            .extend(ranges.iter().map(|range| (*range, pending)));
    }

    /// Returns the messages in these ranges that another session holds.
    pub(crate) fn held_by_others(&self, session: SessionId, ranges: &[PositionRange]) -> Vec<PositionRange> {
        let is_other =
            |at: &Position| self.inventory.unacked().get(*at).is_some_and(|holder| holder.session != session);
        PositionRange::collect(ranges.iter().flat_map(|range| range.iter()).filter(is_other))
    }

    /// Stores the pending returns. Returns the messages for which the replicas must count a failed delivery.
    pub(crate) fn store_returns(&mut self, cache: &mut Cache) -> Vec<PositionRange> {
        let Some(stored) = self.stored.as_deref_mut().filter(|stored| !stored.is_loading()) else {
            return Vec::new();
        };
        let mut failures = PositionSet::new();
        for (range, pending) in std::mem::take(&mut stored.returns.pending) {
            for message in
                range.iter().filter(|message| self.store_return(*message, pending, cache) && pending.failed)
            {
                failures.insert(message);
            }
        }
        failures.ranges().collect()
    }

    /// Takes a message that no client holds out of its state. It still counts as live. `size` may be 0 for a message
    /// below the delivered mark. Returns false if there is no such message.
    pub(super) fn take_unclaimed(&mut self, message: Position, size: u32, cache: &mut Cache) -> bool {
        let size =
            self.lanes.at(message).requeued.get(&message).map_or(size, |ready| stored_size(&ready.message));
        !self.inventory.take_withheld(PositionRange::one(message)).is_empty()
            || !self.inventory.retries_mut().take_range(PositionRange::one(message)).is_empty()
            || self.take_ready(message, size, cache)
    }

    /// Returns false if the return was stored before.
    fn store_return(&mut self, message: Position, pending: Return, cache: &mut Cache) -> bool {
        let Return { frame, failed, is_superseded } = pending;
        let is_live = self.status_of(message).is_some();
        let stored = self.stored.get_or_insert_default();
        let before = stored.return_entry(message);
        let is_stored = before.includes(frame);
        // Counting a return twice could drop its message early, so an uncertain one is not counted.
        let is_uncertain = before.may_have_dropped(frame.0) || stored.returns.unstored.contains(message);
        if is_superseded && (is_stored || is_uncertain) {
            return false;
        }
        if !is_live {
            let is_new = !is_stored && before.death.is_none();
            let failures = before.failures.saturating_add((is_new && failed).into());
            self.inventory.dead_letters_mut().raise_failures(message, failures);
            return is_new;
        }
        if is_stored {
            self.redeliveries.set_counts(message, before.failures, before.returns);
            return false;
        }
        let counted = (self.redeliveries.failures(message), self.redeliveries.returns(message));
        // The counts in memory may include a later return than a superseded one.
        let (failures, returns) = if is_superseded { (0, 0) } else { counted };
        let entry = ReturnEntry {
            frame,
            earlier_frames: before
                .frames()
                .filter(|other| other.0 != frame.0)
                .take(EARLIER_FRAMES_MAX)
                .collect(),
            failures: failures.max(before.failures.saturating_add(failed.into())),
            returns: returns.max(before.returns.saturating_add(1)),
            death: None,
            annotations: self.redeliveries.annotations().to_stored(message),
        };
        self.redeliveries.set_counts(message, entry.failures.max(counted.0), entry.returns.max(counted.1));
        // The message may have been returned before its earlier failures were read.
        if failed
            && !is_superseded
            && self.exceeds_delivery_limit(entry.failures)
            && self.take_unclaimed(message, 0, cache)
        {
            self.inventory.remove(1);
            self.discard_unread(message, 0, DeathReason::DeliveryLimit);
        } else {
            self.stored.get_or_insert_default().set_return(message, entry);
        }
        true
    }

    /// Continues from the counts and annotations that earlier leaders stored.
    pub(in crate::queue) fn restore_returns(&mut self, cache: &mut Cache) {
        let Some(returns) = self.stored.as_ref().map(|stored| &stored.returns) else { return };
        let (mut entries, has_pending) =
            (Vec::from_iter(returns.entries.clone()), !returns.pending.is_empty());
        // Dead letters keep the order of their deaths. Those that died while the state was being read go last.
        entries.sort_unstable_by_key(|(_, (_, at))| *at);
        let deaths = entries.iter().filter(|(_, (entry, _))| entry.death.is_some());
        let deaths = Vec::from_iter(deaths.map(|(message, _)| *message));
        let dead: PositionSet = self.inventory.dead_letters().positions().map(PositionRange::one).collect();
        for (message, (entry, _)) in entries {
            let is_live = self.status_of(message).is_some();
            if let Some(death) = entry.death.filter(|_| is_live && self.has_dead_letter_exchange()) {
                self.restore_death(message, death, entry.failures, cache);
            } else if is_live {
                if entry.death.is_some() {
                    // The message stays, because the queue no longer has a dead-letter exchange.
                    let entry = ReturnEntry { death: None, ..entry.clone() };
                    self.stored.get_or_insert_default().set_return(message, entry);
                }
                let failures = self.redeliveries.failures(message).max(entry.failures);
                self.redeliveries.set_counts(message, failures, entry.returns);
            } else if !dead.contains(message) {
                self.forget_retries(PositionRange::one(message));
                continue;
            }
            self.redeliveries.annotations_mut().restore(message, &entry.annotations);
        }
        self.inventory.dead_letters_mut().move_to_front(deaths);
        let stored = self.stored.get_or_insert_default();
        let mut added = std::mem::take(&mut stored.returns.pending_annotations);
        added.retain(|(frame, message, _)| !stored.includes_return(*message, *frame));
        for (_, message, added) in added {
            if self.status_of(message).is_some() || dead.contains(message) {
                self.redeliveries.annotations_mut().add(message, &added);
            }
        }
        if has_pending {
            // A returned message that is loaded already has an incomplete count.
            self.unload(cache);
        }
    }
}
