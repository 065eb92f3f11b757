//! What can stop a queue's deliveries although consumers are waiting: an operator's pause, the queue's rate limit, an
//! MQTT session's earlier connection, and stored state that has yet to be read or committed.

use warren_types::UnixMillis;

use super::Queue;

const CATALOGUE_POLL_MS: u64 = 50;

impl Queue {
    /// Whether an operator has paused the queue.
    pub(crate) fn is_paused(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.queue().is_paused)
    }

    /// Whether the queue is paused or has used up its rate.
    pub(super) fn is_throttled(&self, now: UnixMillis) -> bool {
        self.is_paused() || self.deadlines.rate().blocked_until(self.settings.delivery_rate, now).is_some()
    }

    /// Whether a consumer's credit alone does not get it the next message.
    pub(super) fn restricts_deliveries(&self) -> bool {
        self.schedule.is_grouped()
            || self.settings.delivery_rate.is_some()
            || self.is_paused()
            || self.awaits_catalogue()
            || self.awaits_earlier_consumer()
    }

    /// Whether an MQTT session's earlier connection still holds deliveries. It is about to return them, and newer
    /// messages must not overtake them. The consumers of a shared subscription are not exclusive.
    pub(super) fn awaits_earlier_consumer(&self) -> bool {
        if !self.settings.is_mqtt_subscription {
            return false;
        }
        let Some((key, consumer)) = self.consumers.iter().next().filter(|(_, one)| one.exclusive) else {
            return false;
        };
        let unacked = self.inventory.unacked();
        // The consumer's count includes its ungranted claims.
        let holds_all = unacked.len() == consumer.unacked as usize && self.inventory.ungranted().is_empty();
        !holds_all && unacked.values().filter_map(|holder| holder.consumer()).any(|other| other != *key)
    }

    /// Whether deliveries must wait for the stored state. A queue that had groups also waits until this node's
    /// catalogue has its settings.
    pub(super) fn awaits_stored_state(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| {
            stored.blocks_deliveries()
                || stored.has_unchecked_replaced()
                || (!self.settings.is_known() && !stored.queue().group_by.is_empty())
        }) || self.awaits_catalogue()
    }

    /// Returns true if the queue must wait, because an earlier leader grouped it differently and had a newer catalogue.
    /// Acting on the older settings would break the groups' order and discard their holds.
    pub(super) fn update_catalogue_wait(&mut self, now: UnixMillis, revision: u64) -> bool {
        let Some(stored) = self.stored.as_deref_mut() else { return false };
        let group_by =
            || self.settings.grouping.as_ref().map(|grouping| grouping.by.to_string()).unwrap_or_default();
        let is_behind = stored.queue().revision > revision && stored.queue().group_by != group_by();
        stored.update_catalogue_wait(is_behind, now);
        stored.awaits_catalogue()
    }

    pub(crate) fn awaits_catalogue(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.awaits_catalogue())
    }

    /// Returns when a rate limit next allows a delivery, or the groups need attention.
    pub(super) fn next_delivery_wake(&self, now: UnixMillis) -> Option<UnixMillis> {
        let rate = self
            .deadlines
            .rate()
            .blocked_until(self.settings.delivery_rate, now)
            .filter(|_| self.ready() > 0);
        let groups = self.schedule.groups().and_then(|groups| groups.next_wake());
        let catalogue = self.awaits_catalogue().then(|| UnixMillis(now.0.saturating_add(CATALOGUE_POLL_MS)));
        rate.into_iter().chain(groups.filter(|at| *at > now)).chain(catalogue).min()
    }
}
