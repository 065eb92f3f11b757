//! Limits the total bytes in flight to all consumers of the host. Per-consumer windows are not enough when
//! thousands of consumers stop reading. Above the limit, each consumer's window shrinks, and far above it,
//! deliveries stop. The home node handles consumers that stall for a long time.

use warren_types::QueueId;

use super::{HostLeader, touch};
use crate::queue::Transit;

/// How close the host is to its limit on bytes in flight to consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransitPressure {
    #[default]
    Free,
    Throttled,
    Closed,
}

/// The multiple of the limit at which deliveries stop.
const CLOSED_AT: u64 = 4;
/// The factors by which each consumer's delivery window shrinks above the limit.
const SMALL_MESSAGES: u32 = 16;
const SMALL_BYTES: u64 = 64;

/// The host's deliveries in flight.
#[derive(Debug, Default)]
pub(super) struct InTransit {
    bytes: u64,
    pub(super) pressure: TransitPressure,
    /// Queues whose consumers may have been limited by a reduced window.
    held_back: std::collections::BTreeSet<QueueId>,
}

impl InTransit {
    /// Updates the pressure level. The level drops only below half of its threshold, so that it does not flap
    /// with each message.
    fn update_pressure(&mut self, limit: u64) {
        let closed = limit.saturating_mul(CLOSED_AT);
        let tight = self.pressure;
        self.pressure = if self.bytes >= closed
            || (tight == TransitPressure::Closed && self.bytes >= closed / 2)
        {
            TransitPressure::Closed
        } else if self.bytes >= limit || (tight >= TransitPressure::Throttled && self.bytes >= limit / 2) {
            TransitPressure::Throttled
        } else {
            TransitPressure::Free
        };
    }
}

impl HostLeader {
    /// Returns the current limit on deliveries in flight to each consumer.
    fn window(&self) -> Transit {
        let (messages, bytes) = (self.config.transit_messages.max(1), self.config.transit_bytes);
        match self.in_transit.pressure {
            TransitPressure::Free => Transit { messages, bytes },
            TransitPressure::Throttled => {
                Transit { messages: (messages / SMALL_MESSAGES).max(1), bytes: bytes / SMALL_BYTES }
            }
            TransitPressure::Closed => Transit { messages: 0, bytes: 0 },
        }
    }

    /// Sets the current window for a queue's consumers before the queue is served.
    pub(super) fn set_window(&mut self, id: QueueId) {
        self.count_in_transit(id);
        let window = self.window();
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.consumers.set_transit(window);
        if self.in_transit.pressure > TransitPressure::Free && !queue.consumers.is_empty() {
            self.in_transit.held_back.insert(id);
        } else {
            self.in_transit.held_back.remove(&id);
        }
    }

    /// Updates the host's total after a queue's deliveries in flight may have changed.
    pub(super) fn count_in_transit(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let now = queue.consumers.in_transit();
        let before = std::mem::replace(&mut queue.counted_in_transit, now);
        self.in_transit.bytes = self.in_transit.bytes.saturating_sub(before).saturating_add(now);
        self.in_transit.update_pressure(self.config.transit_bytes_all);
    }

    /// Stops counting the deliveries of a deleted queue.
    pub(super) fn forget_in_transit(&mut self, id: QueueId, counted: u64) {
        self.in_transit.held_back.remove(&id);
        self.in_transit.bytes = self.in_transit.bytes.saturating_sub(counted);
        self.in_transit.update_pressure(self.config.transit_bytes_all);
    }

    /// Schedules the throttled queues to be served again if the pressure has dropped. Returns true if any
    /// were scheduled.
    pub(super) fn release_held_back(&mut self, before: TransitPressure) -> bool {
        if self.in_transit.pressure >= before {
            return false;
        }
        let held_back = std::mem::take(&mut self.in_transit.held_back);
        for id in &held_back {
            if let Some(queue) = self.queues.get_mut(id) {
                touch(queue, &mut self.touched);
            }
        }
        !held_back.is_empty()
    }
}
