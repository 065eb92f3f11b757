//! Limits the total bytes in flight to all consumers of the host. Per-consumer windows bound nothing when
//! thousands of consumers stop reading. So when too much is in flight, each window shrinks, and far beyond
//! that, deliveries stop. The home node deals with consumers that stall for long.

use warren_types::QueueId;

use super::{HostLeader, touch};
use crate::queue::Transit;

/// How close the host is to its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TransitPressure {
    #[default]
    Free,
    Tight,
    Closed,
}

/// The multiple of the limit at which deliveries stop.
const CLOSED_AT: u64 = 4;
/// Divisors that make the small window from the usual one.
const SMALL_MESSAGES: u32 = 16;
const SMALL_BYTES: u64 = 64;

/// Deliveries under way from the host.
#[derive(Debug, Default)]
pub(super) struct UnderWay {
    bytes: u64,
    pub(super) tightness: TransitPressure,
    /// Queues whose consumers may have got less than their usual window allows.
    held_back: std::collections::BTreeSet<QueueId>,
}

impl UnderWay {
    /// Chooses the pressure level. A level ends at half of its threshold, so that it does not flap with each
    /// message.
    fn judge(&mut self, limit: u64) {
        let closed = limit.saturating_mul(CLOSED_AT);
        let tight = self.tightness;
        self.tightness =
            if self.bytes >= closed || (tight == TransitPressure::Closed && self.bytes >= closed / 2) {
                TransitPressure::Closed
            } else if self.bytes >= limit || (tight >= TransitPressure::Tight && self.bytes >= limit / 2) {
                TransitPressure::Tight
            } else {
                TransitPressure::Free
            };
    }
}

impl HostLeader {
    /// The present window of each consumer.
    fn window(&self) -> Transit {
        let (messages, bytes) = (self.config.transit_messages.max(1), self.config.transit_bytes);
        match self.under_way.tightness {
            TransitPressure::Free => Transit { messages, bytes },
            TransitPressure::Tight => {
                Transit { messages: (messages / SMALL_MESSAGES).max(1), bytes: bytes / SMALL_BYTES }
            }
            TransitPressure::Closed => Transit { messages: 0, bytes: 0 },
        }
    }

    /// Sets the current window for a queue's consumers before the queue is served.
    pub(super) fn set_window(&mut self, id: QueueId) {
        self.count_under_way(id);
        let window = self.window();
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.consumers.set_transit(window);
        if self.under_way.tightness > TransitPressure::Free && !queue.consumers.is_empty() {
            self.under_way.held_back.insert(id);
        } else {
            self.under_way.held_back.remove(&id);
        }
    }

    /// Recounts a queue's deliveries in flight after it was served or they changed otherwise.
    pub(super) fn count_under_way(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let now = queue.consumers.in_transit();
        let before = std::mem::replace(&mut queue.counted_in_transit, now);
        self.under_way.bytes = self.under_way.bytes.saturating_sub(before).saturating_add(now);
        self.under_way.judge(self.config.transit_bytes_all);
    }

    /// The queue is gone.
    pub(super) fn forget_under_way(&mut self, id: QueueId, counted: u64) {
        self.under_way.held_back.remove(&id);
        self.under_way.bytes = self.under_way.bytes.saturating_sub(counted);
        self.under_way.judge(self.config.transit_bytes_all);
    }

    /// Serves held-back queues again when capacity has grown; true if there are any.
    pub(super) fn release_held_back(&mut self, before: TransitPressure) -> bool {
        if self.under_way.tightness >= before {
            return false;
        }
        let held_back = std::mem::take(&mut self.under_way.held_back);
        for id in &held_back {
            if let Some(queue) = self.queues.get_mut(id) {
                touch(queue, &mut self.touched);
            }
        }
        !held_back.is_empty()
    }
}
