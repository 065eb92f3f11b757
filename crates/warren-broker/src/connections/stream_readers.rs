//! Allocates slots for this node's stream consumers. A stream delivery identifies its consumer by a slot, the
//! low 16 bits of the subscription ID (see [`warren_queue`]'s streams). Two consumers must not share a slot,
//! or each would get the other's credit.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use warren_types::SubscriptionId;

/// The number of used slots at which the search for a free slot is skipped.
const SLOTS_MAX: usize = 60_000;

/// The slots in use.
#[derive(Debug, Default)]
pub(crate) struct StreamReaders {
    slots: Mutex<HashSet<u16>>,
    /// The number of slots in use. Every request checks this first, so nodes without stream consumers avoid
    /// the lock.
    count: AtomicUsize,
}

fn slot(subscription: SubscriptionId) -> u16 {
    let [low, high, ..] = subscription.0.to_le_bytes();
    u16::from_le_bytes([low, high])
}

impl StreamReaders {
    /// Returns the first subscription ID produced by `next` whose slot is free.
    pub(crate) fn choose(&self, next: &mut dyn FnMut() -> SubscriptionId) -> SubscriptionId {
        let mut chosen = next();
        if !(1..SLOTS_MAX).contains(&self.count.load(Ordering::Relaxed)) {
            return chosen;
        }
        let slots = self.slots.lock();
        while slots.contains(&slot(chosen)) {
            chosen = next();
        }
        chosen
    }

    /// Reserves a consumer's slot.
    pub(crate) fn begin(&self, subscription: SubscriptionId) {
        let mut slots = self.slots.lock();
        slots.insert(slot(subscription));
        self.count.store(slots.len(), Ordering::Relaxed);
    }

    /// Frees all slots.
    pub(crate) fn clear(&self) {
        let mut slots = self.slots.lock();
        slots.clear();
        self.count.store(0, Ordering::Relaxed);
    }

    /// Frees a consumer's slot.
    pub(crate) fn end(&self, subscription: SubscriptionId) {
        let mut slots = self.slots.lock();
        slots.remove(&slot(subscription));
        self.count.store(slots.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_not_reused_while_its_consumer_runs() {
        let readers = StreamReaders::default();
        let mut last = 65_536;
        let mut next = || {
            last += 1;
            SubscriptionId(last)
        };
        readers.begin(SubscriptionId(1));
        readers.begin(SubscriptionId(2));
        assert_eq!(readers.choose(&mut next), SubscriptionId(65_536 + 3));
        readers.end(SubscriptionId(1));
        let mut again = || SubscriptionId(2 * 65_536 + 1);
        assert_eq!(readers.choose(&mut again), again());
    }
}
