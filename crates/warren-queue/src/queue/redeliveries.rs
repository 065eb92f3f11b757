//! What earlier deliveries of a message contribute to its next one: counts, annotations and the `redelivered` flag.

use std::collections::BTreeMap;

use warren_message::earlier_rejections;
use warren_types::{Message, Position, UnixMillis};

use super::EVERYTHING;
use super::annotations::Annotations;
use super::redelivery_loops::RedeliveryLoops;
use super::removals::Removals;
use crate::PositionSet;

#[derive(Debug, Default)]
pub(crate) struct Redeliveries {
    /// The delivery counts of delivered and returned messages.
    failures: BTreeMap<Position, u32>,
    /// How many times each message was returned, whether or not the delivery failed. Tracked
    /// only if deliveries carry `x-acquired-count`.
    returns: BTreeMap<Position, u32>,
    annotations: Annotations,
    seen_to: Position,
    removals: Removals,
    loops: RedeliveryLoops,
}

impl Redeliveries {
    pub(super) fn failures(&self, position: Position) -> u32 {
        self.failures.get(&position).copied().unwrap_or_default()
    }

    pub(super) fn set_failures(&mut self, position: Position, failures: u32) {
        self.failures.insert(position, failures);
    }

    pub(super) fn returns(&self, position: Position) -> u32 {
        self.returns.get(&position).copied().unwrap_or_default()
    }

    /// Returns a lower bound on the deliveries that have ended.
    pub(super) fn deliveries(&self, position: Position) -> u32 {
        self.failures(position).max(self.returns(position))
    }

    pub(super) fn set_counts(&mut self, position: Position, failures: u32, returns: u32) {
        self.failures.insert(position, failures);
        self.returns.insert(position, returns);
    }

    pub(super) fn count_return(&mut self, position: Position) {
        self.returns.insert(position, self.returns(position).saturating_add(1));
    }

    pub(super) fn count_redelivery(&mut self, position: Position, now: UnixMillis) {
        self.loops.on_redelivered(position, now);
    }

    /// Counts a rejected message that is being dead-lettered.
    pub(crate) fn count_rejection(&mut self, message: &Message, now: UnixMillis) {
        self.loops.on_rejected(earlier_rejections(&message.properties).saturating_add(1), now);
    }

    pub(super) fn loops(&self) -> &RedeliveryLoops {
        &self.loops
    }

    /// Drops the counts of a message that has left the queue, and returns its number of failed deliveries.
    #[inline]
    pub(super) fn forget(&mut self, position: Position) -> u32 {
        self.loops.retain(|other| other != position);
        if self.failures.is_empty() && self.returns.is_empty() {
            return 0;
        }
        self.returns.remove(&position);
        self.failures.remove(&position).unwrap_or_default()
    }

    /// Drops the state of all messages except those in `kept`.
    pub(super) fn retain(&mut self, kept: &PositionSet) {
        self.failures.retain(|position, _| kept.contains(*position));
        self.returns.retain(|position, _| kept.contains(*position));
        self.loops.retain(|position| kept.contains(position));
        self.annotations.remove(EVERYTHING, |position| !kept.contains(position));
    }

    pub(crate) fn annotations(&self) -> &Annotations {
        &self.annotations
    }

    pub(crate) fn annotations_mut(&mut self) -> &mut Annotations {
        &mut self.annotations
    }

    pub(super) fn removals(&self) -> &Removals {
        &self.removals
    }

    pub(crate) fn removals_mut(&mut self) -> &mut Removals {
        &mut self.removals
    }

    /// The highest position that a client is known to have received from this leader.
    pub(super) fn seen_to(&self) -> Position {
        self.seen_to
    }

    pub(super) fn record_seen(&mut self, position: Position) {
        self.seen_to = self.seen_to.max(position);
    }
}
