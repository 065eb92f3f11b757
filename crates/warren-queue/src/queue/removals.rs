//! Describes the messages that leave a queue, for its history. A queue without a history keeps nothing here.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::history::{Actor, Cause, RemovalReason};
use warren_types::{Position, PositionRange};

use super::{ConsumerKey, Consumers, Holder, Queue};

/// The number of departed consumers below which they are never pruned.
const DEPARTED_MIN: usize = 64;

/// What is known about a message beyond its position.
#[derive(Clone, Debug, Default)]
struct Note {
    /// The deliveries that have ended.
    deliveries: u32,
    /// The client that holds or has rejected the message, if no current consumer tells that.
    actor: Option<Actor>,
}

/// Consecutive deliveries that a client has just settled.
#[derive(Debug)]
struct Settled {
    range: PositionRange,
    /// `None` if the actor is from a note.
    consumer: Option<ConsumerKey>,
    note: Note,
}

/// The details of removals that are not in the log yet. They are lost with the leader.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// Only messages that were returned, fetched or rejected have a note.
    notes: BTreeMap<Position, Note>,
    settled: Vec<Settled>,
    /// The consumers that held deliveries when they left, and how many still did at the last count.
    departed: BTreeMap<ConsumerKey, Actor>,
    departed_holders: usize,
}

impl Removals {
    fn actor(&self, consumers: &Consumers, key: Option<ConsumerKey>) -> Option<Actor> {
        consumers.actor(key).or_else(|| self.departed.get(&key?).cloned())
    }

    /// Returns the client that holds a message. Only a queue with a history knows it after `basic.get` or a cancel.
    pub(super) fn holder_of(
        &self,
        position: Position,
        holder: &Holder,
        consumers: &Consumers,
    ) -> Option<Actor> {
        self.actor(consumers, holder.consumer()).or_else(|| self.notes.get(&position)?.actor.clone())
    }

    /// Records who holds a message.
    pub(super) fn set_actor(&mut self, position: Position, actor: Actor) {
        self.notes.entry(position).or_default().actor = Some(actor);
    }

    /// Records that a message has been delivered at least this often.
    pub(super) fn raise_deliveries(&mut self, position: Position, deliveries: u32) {
        if deliveries > 0 {
            let note = self.notes.entry(position).or_default();
            note.deliveries = note.deliveries.max(deliveries);
        }
    }

    /// Counts a delivery that a client has returned. `earlier` is a lower bound on those before it.
    pub(super) fn on_returned(
        &mut self,
        position: Position,
        holder: &Holder,
        earlier: u32,
        consumers: &Consumers,
    ) {
        let actor = self.actor(consumers, holder.consumer());
        let note = self.notes.entry(position).or_default();
        note.deliveries = note.deliveries.max(earlier).saturating_add(1);
        // The return may exceed the delivery limit.
        note.actor = actor.or_else(|| note.actor.take());
    }

    /// Drops the actor of a message that stays in the queue after a return.
    pub(super) fn clear_actor(&mut self, position: Position) {
        self.notes.get_mut(&position).into_iter().for_each(|note| note.actor = None);
    }

    /// Counts a delivery that a client has settled. [`Queue::describe`] or [`Self::keep_settled`] must follow.
    pub(super) fn on_settled(
        &mut self,
        position: Position,
        holder: &Holder,
        earlier: u32,
        consumers: &Consumers,
    ) {
        let note = self.notes.remove(&position).unwrap_or_default();
        let deliveries = note.deliveries.max(earlier).saturating_add(1);
        let consumer = holder.consumer().filter(|_| note.actor.is_none());
        match self.settled.last_mut() {
            Some(last)
                if consumer.is_some()
                    && (last.range.last.next(), last.consumer, last.note.deliveries)
                        == (position, consumer, deliveries) =>
            {
                last.range.last = position;
            }
            Some(_) | None => {
                let note = Note { deliveries, actor: note.actor.or_else(|| self.actor(consumers, consumer)) };
                self.settled.push(Settled { range: PositionRange::one(position), consumer, note });
            }
        }
    }

    /// Keeps the details of the deliveries that were just settled, because their removal is recorded later.
    pub(crate) fn keep_settled(&mut self) {
        for Settled { range, note, .. } in self.settled.drain(..) {
            self.notes.extend(range.iter().map(|position| (position, note.clone())));
        }
    }
}

impl Queue {
    /// Returns the causes with which the history records that these messages have left, in order.
    pub(crate) fn describe(
        &mut self,
        cause: &Cause,
        ranges: &[PositionRange],
    ) -> Vec<(Cause, PositionRange)> {
        let names_holder = matches!(
            cause.reason,
            RemovalReason::Acked | RemovalReason::Rejected | RemovalReason::DeliveryLimit
        );
        let with = |Note { deliveries, actor }| {
            let actor = actor.filter(|_| names_holder).unwrap_or_else(|| cause.actor.clone());
            Cause {
                deliveries,
                actor,
                dead_letter_exchange: cause.dead_letter_exchange.clone(),
                dead_letter_queues: cause.dead_letter_queues.clone(),
                reason: cause.reason,
                parked: cause.parked,
            }
        };
        let removals = self.redeliveries.removals_mut();
        if !removals.settled.is_empty() {
            return removals.settled.drain(..).map(|settled| (with(settled.note), settled.range)).collect();
        }
        let mut described = Vec::new();
        for &PositionRange { mut first, last } in ranges.iter().filter(|range| range.count() > 0) {
            for (position, note) in removals.notes.extract_if(first..=last, |_, _| true) {
                described.extend(
                    (first < position)
                        .then(|| (cause.clone(), PositionRange { first, last: super::before(position) })),
                );
                described.push((with(note), PositionRange::one(position)));
                first = position.next();
            }
            described.extend((first <= last).then(|| (cause.clone(), PositionRange { first, last })));
        }
        described
    }

    /// Keeps the name of a consumer that is about to leave, for the deliveries that its client still holds.
    pub(crate) fn remember_consumer(&mut self, key: ConsumerKey) {
        if self.settings.history.is_none() || !self.consumers.holds_deliveries(key) {
            return;
        }
        let Removals { departed, departed_holders, .. } = self.redeliveries.removals_mut();
        departed.extend(self.consumers.actor(Some(key)).map(|actor| (key, actor)));
        if departed.len() > DEPARTED_MIN + 2 * *departed_holders {
            let holders: BTreeSet<_> =
                self.inventory.unacked().values().filter_map(Holder::consumer).collect();
            departed.retain(|key, _| holders.contains(key));
            *departed_holders = departed.len();
        }
    }

    /// Counts the deliveries that clients hold when the queue is deleted.
    pub(crate) fn end_deliveries(&mut self) {
        for (position, holder) in self.inventory.unacked().iter() {
            let earlier = self.redeliveries.deliveries(position);
            self.redeliveries.removals_mut().on_returned(position, holder, earlier, &self.consumers);
        }
    }
}
