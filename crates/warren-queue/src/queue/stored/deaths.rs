//! Stores which messages wait to be dead-lettered, so that a new leader neither delivers them nor holds their groups
//! again. The entry of a message's returns has its death too, and is removed in the same record as the message.

use warren_types::{Position, PositionRange};

use super::format::ReturnEntry;
use crate::DeathReason;
use crate::queue::dead_letters::Death;
use crate::queue::{Cache, Queue};

impl Queue {
    /// Notes a death for [`Self::store_deaths`]. A new leader detects an expiry or an excess again by itself, which is
    /// enough unless the dead letter may stay pending for long.
    pub(in crate::queue) fn record_death(
        &mut self,
        position: Position,
        size: u32,
        reason: DeathReason,
        failures: u32,
    ) {
        if (is_by_consumer(reason) || self.settings.keeps_dead_letters)
            && self.has_dead_letter_exchange()
            && self.lanes.uses_delivered_marks()
        {
            let death = Death { position, reason, size, failures, has_failed: false };
            self.inventory.dead_letters_mut().push_unstored(death);
        }
    }

    /// Stores the new deaths, no earlier than the holds that they cause.
    pub(crate) fn store_deaths(&mut self) {
        if !self.inventory.dead_letters().has_unstored()
            || self.is_loading_stored_state()
            || self.schedule.groups().is_some_and(|groups| groups.has_unresolved_failures())
        {
            return;
        }
        for death in self.inventory.dead_letters_mut().take_unstored() {
            let stored = self.stored.get_or_insert_default();
            let before = stored.return_entry(death.position);
            if before.death.is_none() {
                let entry = ReturnEntry {
                    failures: death.failures.max(before.failures).saturating_add(death.has_failed.into()),
                    returns: before.returns.saturating_add(is_by_consumer(death.reason).into()),
                    death: Some((death.reason, death.size)),
                    annotations: self.redeliveries.annotations().to_stored(death.position),
                    ..before
                };
                stored.set_return(death.position, entry);
            }
        }
    }

    /// Continues to dead-letter a message. A home node that has claimed it is about to resend the cause of its death.
    pub(super) fn restore_death(
        &mut self,
        message: Position,
        (reason, size): (DeathReason, u32),
        failures: u32,
        cache: &mut Cache,
    ) {
        let claimed = self.inventory.take_unacked(PositionRange::one(message), |_, _| true).pop();
        claimed.iter().for_each(|(_, holder)| self.consumers.release((holder.consumer(), 1)));
        if claimed.is_some() || self.take_unclaimed(message, size, cache) {
            self.inventory.remove(1);
            self.redeliveries.forget(message);
            self.report_earlier_failure(message, reason);
            self.inventory.dead_letters_mut().add_unread(message, reason, failures);
        }
    }
}

fn is_by_consumer(reason: DeathReason) -> bool {
    matches!(reason, DeathReason::Rejected | DeathReason::DeliveryLimit)
}
