//! Credit that clients grant explicitly, and draining it.
//!
//! A prefetch limit renews a consumer's credit with every ack. A client that grants credit itself decides when it
//! gets more, and may ask for a drain: the queue delivers the messages that it has, and discards the remaining credit.

use warren_proto::session::PREFETCH_PAUSED;
use warren_types::UnixMillis;
use warren_types::request::Grant;

use super::{ConsumerKey, Consumers};
use crate::queue::Queue;
use crate::queue::deliver::Head;

impl Consumers {
    /// Replaces a consumer's grant. Does nothing if the consumer does not use credit.
    pub(crate) fn grant(&mut self, key: ConsumerKey, grant: Grant) {
        let Some(credit) = self.all.get_mut(&key).and_then(|consumer| consumer.credit.as_mut()) else {
            return;
        };
        credit.grant = grant;
        if grant.drain {
            self.draining.insert(key);
        }
        self.refresh(key);
    }

    /// Whether any consumer may be waiting for a drain to complete.
    pub(crate) fn is_draining(&self) -> bool {
        !self.draining.is_empty()
    }

    /// Completes the drains of consumers that have used all their credit or can get no more messages now.
    /// Returns each of them with the limit that was drained.
    fn finish_drains(&mut self, has_messages: impl Fn(ConsumerKey) -> bool) -> Vec<(ConsumerKey, u64)> {
        let is_standby = |key| self.single.as_ref().is_some_and(|single| single.is_standby(key));
        let mut drained = Vec::new();
        self.draining.retain(|key| {
            // A suspended consumer repeats its request when its session reattaches.
            let consumer = self.all.get_mut(key).filter(|consumer| !consumer.suspended);
            let is_paused = consumer.as_ref().is_some_and(|consumer| consumer.prefetch == PREFETCH_PAUSED);
            let credit = consumer.and_then(|consumer| consumer.credit.as_mut());
            let Some(credit) = credit.filter(|credit| credit.grant.drain) else { return false };
            if credit.remaining() > 0 && !is_paused && !is_standby(*key) && has_messages(*key) {
                return true;
            }
            credit.drain(credit.grant.limit);
            drained.push((*key, credit.grant.limit));
            false
        });
        drained
    }
}

impl Queue {
    /// Completes the drains that have nothing left to wait for. Call it after the deliveries have been sent.
    pub(crate) fn finish_drains(&mut self, now: UnixMillis) -> Vec<(ConsumerKey, u64)> {
        if self.consumers.draining.is_empty() {
            return Vec::new();
        }
        if let Some(stream) = self.schedule.stream() {
            let tail = self.lanes.default_lane().tail();
            return self.consumers.finish_drains(|key| stream.has_unread(key, tail));
        }
        // Messages that an earlier leader may have delivered become ready unless a home node claims them.
        let is_empty = self.inventory.withheld().is_empty()
            && !self.awaits_stored_state()
            && match self.schedule.groups() {
                Some(groups) => groups.is_exhausted(),
                None => {
                    matches!(self.lanes.head().1, Head::Empty)
                        || self.is_held_back()
                        || self.is_throttled(now)
                }
            };
        self.consumers.finish_drains(|_| !is_empty)
    }
}
