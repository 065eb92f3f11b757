//! Checks `x-on-duplicate`. A publish takes effect at some time between its send and its confirm, so a check applies
//! only if the outcome is the same for that whole period.

use super::outcome::Tally;
use super::{Counter, Delivery, Ledger, Message, NEVER, OnDuplicate};
use crate::groups::Settings;

impl Ledger {
    /// Checks that the message is not delivered if it must have been removed, or must not have been enqueued.
    pub(super) fn check_key(&self, message: &Message, tally: &mut Tally) {
        let first = self.deliveries_of(message).next();
        if let (Some(OnDuplicate::Cancel), Some(delivery)) = (message.published.on_duplicate, first) {
            self.history.violation(format_args!("cancel: {delivery} was published only to cancel others"));
        }
        let confirmed = self.removers(message).filter(|remover| remover.confirmed_ms != NEVER);
        for remover in confirmed.filter(|remover| message.precedes(remover)) {
            let is_sent_later = |delivery: &&Delivery| {
                !delivery.is_flagged
                    && self.earliest_send_ms(delivery) > remover.confirmed_ms
                    && self.is_undisturbed(delivery, 0)
            };
            let was_waiting = self.is_undelivered_at(message, remover.confirmed_ms);
            let wrong = if was_waiting { first } else { self.deliveries_of(message).find(is_sent_later) };
            let is_cancel = remover.published.on_duplicate == Some(OnDuplicate::Cancel);
            let (check, counter) =
                if is_cancel { ("cancel", Counter::Cancelled) } else { ("replace", Counter::Replaced) };
            if let Some(delivery) = wrong {
                self.history.violation(format_args!("{check}: {delivery} was removed by {}", remover.id));
            }
            if was_waiting {
                tally.add(counter, self.is_stored(message));
                break;
            }
            let is_later = |delivery: &Delivery| delivery.received_ms > remover.confirmed_ms;
            tally.add(
                Counter::SparedWhileHeld,
                self.is_held_during(message, remover) && self.deliveries_of(message).any(is_later),
            );
        }
        if let Some(original) = self.find_waiting_duplicate(message) {
            tally.add(Counter::Dropped, true);
            if let Some(delivery) = first {
                self.history.violation(format_args!("drop: {delivery} is a duplicate of {}", original.id));
            }
        }
    }

    /// Whether the message has certainly been in its queue.
    pub(super) fn is_stored(&self, message: &Message) -> bool {
        let is_enqueued = match message.published.on_duplicate {
            None | Some(OnDuplicate::Replace) => true,
            Some(OnDuplicate::Cancel) => false,
            Some(OnDuplicate::Drop) => self.duplicates(message).all(|other| {
                message.precedes(other) || other.published.on_duplicate == Some(OnDuplicate::Cancel)
            }),
        };
        // An early delivery has no stored message if the publisher's node fails before the confirm.
        let may_be_unstored =
            self.queues.get(message.published.queue).is_some_and(Settings::may_deliver_early)
                && self.deliveries_of(message).all(|delivery| delivery.sequence.is_none())
                && self.history.had_fault_since(message.host, message.sent_ms);
        (!message.deliveries.is_empty() && !may_be_unstored) || (is_enqueued && message.confirmed_ms != NEVER)
    }

    /// Returns the earliest time at which the message may have left its queue. A cancel does not count if
    /// a consumer held the message, so the checks for lost and skipped messages notice if it was removed anyway.
    /// A message that was replaced meanwhile may be removed when it returns.
    pub(super) fn gone_from_ms(&self, message: &Message) -> u64 {
        let removers = self.removers(message).filter(|remover| {
            remover.published.on_duplicate == Some(OnDuplicate::Replace)
                || !self.is_held_during(message, remover)
        });
        removers.map(|remover| remover.sent_ms).fold(message.settled_ms, u64::min)
    }

    /// Whether a replace or cancel for the delivery's message was confirmed while the consumer held it.
    pub(in crate::groups) fn was_targeted(&self, delivery: usize) -> bool {
        let Some(delivery) = self.deliveries.get(delivery) else { return false };
        let mut removers = self.messages.get(&delivery.id).into_iter().flat_map(|one| self.removers(one));
        removers.any(|remover| remover.sent_ms > delivery.received_ms && remover.confirmed_ms != NEVER)
    }

    /// Returns the other publishes with the same message key.
    fn duplicates<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = &'a Message> {
        let ids = message.published.key.and_then(|key| self.keys.get(&key)).into_iter().flatten();
        ids.filter(|id| **id != message.id).filter_map(|id| self.messages.get(id))
    }

    /// Returns the replaces and cancels that may have followed the message.
    fn removers<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = &'a Message> {
        self.duplicates(message).filter(|other| {
            matches!(other.published.on_duplicate, Some(OnDuplicate::Replace | OnDuplicate::Cancel))
                && !other.precedes(message)
        })
    }

    /// Whether a consumer certainly held the message when the other publish took effect.
    fn is_held_during(&self, message: &Message, publish: &Message) -> bool {
        self.deliveries_of(message).any(|delivery| {
            delivery.received_ms < publish.sent_ms
                && publish.confirmed_ms < delivery.released_ms
                && self.is_undisturbed(delivery, publish.confirmed_ms)
        })
    }

    /// For a message that was published with `drop`, returns a duplicate that was certainly waiting.
    fn find_waiting_duplicate<'a>(&'a self, message: &'a Message) -> Option<&'a Message> {
        if message.published.on_duplicate != Some(OnDuplicate::Drop) || message.confirmed_ms == NEVER {
            return None;
        }
        self.duplicates(message).find(|original| {
            original.precedes(message)
                && self.is_stored(original)
                && self.removers(original).all(|remover| message.precedes(remover))
                && self.is_undelivered_at(original, message.confirmed_ms)
        })
    }

    /// Whether the leader cannot have delivered the message by this time, because it was not due, the queue had no
    /// consumers yet, or earlier messages used all of its group's slots.
    fn is_undelivered_at(&self, message: &Message, at_ms: u64) -> bool {
        if at_ms < message.due_ms() || at_ms < self.first_session_ms {
            return true;
        }
        let queue = message.published.queue;
        let is_unchanged = self.regrouping_ms.get(&queue).is_none_or(|(from_ms, _)| at_ms < *from_ms);
        let grouping = self.queues.get(queue).and_then(|settings| settings.grouping).filter(|_| is_unchanged);
        let Some(grouping) = grouping.filter(|of| of.concurrency > 0 && message.group(*of).is_some()) else {
            return false;
        };
        let mut ahead = self.messages.values().filter(|other| {
            other.published.queue == queue
                && other.group(grouping) == message.group(grouping)
                && other.is_ahead_of(message)
                && self.is_stored(other)
                && self.gone_from_ms(other) > at_ms
        });
        ahead.nth(grouping.concurrency - 1).is_some()
    }
}
