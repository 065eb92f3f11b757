//! Chooses the active consumer, where only one at a time gets messages (`x-single-active-consumer`).
//!
//! The first consumer is active until it goes; then the one that has waited longest follows. In a quorum
//! queue (RabbitMQ 4.0) consumers of the highest priority come first, and one with a higher priority than the
//! active one's replaces it as soon as the active one has no unacknowledged deliveries: until then that one
//! gets nothing new.
//!
//! Home nodes tell a new leader which consumer was active. An active consumer may have been replaced while
//! its home node was unreachable and did not learn of it: so each consumer that becomes active gets a greater
//! number than those before, and of several that claim to be active the one with the greatest number is.
//! Until all home nodes have attached, no consumer is active.

use std::cmp::Reverse;
use std::collections::VecDeque;

use warren_types::Term;

use super::{ConsumerKey, Consumers};

/// The state of the queue when a consumer is added.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// Whether home nodes have yet to report which consumer was active. None is active until
    /// [`Consumers::choose_active`].
    pub(crate) opening: bool,
    /// The leader's.
    pub(crate) term: Term,
    /// Whether the active consumer must have the highest priority.
    pub(crate) by_priority: bool,
    /// Whether other consumers are about to get the ready messages: RabbitMQ gives a consumer all that it can
    /// take before the next one begins.
    pub(crate) late: bool,
}

#[derive(Debug, Default)]
pub(super) struct Single {
    active: Option<ConsumerKey>,
    /// Whether the active consumer gets nothing new, because one of a higher priority waits.
    quiescing: bool,
    /// All consumers, in the order in which they came.
    order: VecDeque<ConsumerKey>,
    by_priority: bool,
    /// The number of the consumer that became active last.
    since: u64,
    /// The latest that was active under an earlier leader, of those that have come back.
    claim: Option<(u64, ConsumerKey)>,
}

impl Single {
    pub(super) fn may_get(&self, key: ConsumerKey) -> bool {
        self.active == Some(key) && !self.quiescing
    }
}

impl Consumers {
    /// The single active consumer, where only one at a time gets messages.
    pub(crate) fn active(&self) -> Option<ConsumerKey> {
        self.single.as_ref().and_then(|single| single.active)
    }

    /// The number that the consumer got when it became active; 0 if it is not.
    pub(crate) fn active_since(&self, key: ConsumerKey) -> u64 {
        self.single.as_ref().filter(|single| single.active == Some(key)).map_or(0, |single| single.since)
    }

    /// Adds a consumer, new or returned, to the line. `active` is its number if it was active under an
    /// earlier leader.
    pub(super) fn line_up(&mut self, key: ConsumerKey, active: Option<u64>, arrival: Arrival) {
        let single = self.single.get_or_insert_default();
        if !single.order.contains(&key) {
            single.order.push_back(key);
        }
        single.by_priority = arrival.by_priority;
        // Greater than the numbers of earlier terms. A leader may be reopened within one term.
        single.since = single.since.max(arrival.term.0 << 32);
        if let Some(since) = active {
            single.since = single.since.max(since);
            let is_latest = single.claim.is_none_or(|(latest, of)| of == key || latest < since);
            if arrival.opening && is_latest {
                single.claim = Some((since, key));
            }
        }
        if !arrival.opening {
            self.choose_active();
            self.prefer();
        }
    }

    /// A consumer is gone.
    pub(super) fn leave_line(&mut self, key: ConsumerKey) {
        let Some(single) = &mut self.single else { return };
        single.order.retain(|other| *other != key);
        single.claim = single.claim.filter(|(_, of)| *of != key);
        if single.active == Some(key) {
            single.active = None;
            self.choose_active();
        }
        self.prefer();
    }

    /// Makes the next consumer active if there is no active one.
    pub(crate) fn choose_active(&mut self) {
        let Some(single) = &mut self.single else { return };
        if single.active.is_some() {
            return;
        }
        let all = &self.all;
        let present = |key: &&ConsumerKey| all.get(key).is_some_and(|consumer| !consumer.suspended);
        let priority = |key: &ConsumerKey| all.get(key).map_or(0, |consumer| consumer.priority);
        let waiting = single.order.iter().filter(present);
        let next = match single.claim.take() {
            Some((_, key)) => Some(key),
            // The first of several that are equal.
            None if single.by_priority => waiting.min_by_key(|key| Reverse(priority(key))).copied(),
            None => waiting.take(1).next().copied(),
        };
        single.active = next;
        single.quiescing = false;
        if let Some(next) = next {
            single.since += 1;
            self.refresh(next);
        }
        self.prefer();
    }

    /// If priority applies, makes the active consumer yield to one of higher priority.
    fn prefer(&mut self) {
        let Some(single) = self.single.as_mut().filter(|single| single.by_priority) else { return };
        let Some(active) = single.active else { return };
        let priority = |key: &ConsumerKey| self.all.get(key).map_or(0, |consumer| consumer.priority);
        let present = |key: &ConsumerKey| self.all.get(key).is_some_and(|consumer| !consumer.suspended);
        let of_active = priority(&active);
        single.quiescing = single.order.iter().any(|key| present(key) && priority(key) > of_active);
        if single.quiescing {
            self.unlist(active);
            self.hand_over();
        } else {
            self.refresh(active);
        }
    }

    /// Replaces a yielding consumer once it has no unacknowledged deliveries.
    pub(super) fn hand_over(&mut self) {
        let Some(single) = self.single.as_mut().filter(|single| single.quiescing) else { return };
        let holds = |key: ConsumerKey| self.all.get(&key).is_some_and(|consumer| consumer.unacked > 0);
        if single.active.is_some_and(holds) {
            return;
        }
        single.active = None;
        self.choose_active();
    }
}
