//! Checks whether a queue's clients would notice a change of leader.

use warren_types::UnixMillis;

use super::{Lane, Queue};

/// Messages that expire within this time could expire because a handover pauses their consumers.
const EXPIRY_MARGIN_MS: u64 = 10_000;
/// How long the response to a `basic.get` may be in flight. Home nodes do not report that they have received it.
const GET_RESPONSE_MS: u64 = 1_000;
/// Maximum number of bytes of a queue that are delivered while a handover pauses other queues. It is one delivery window.
const DRAIN_BYTES: u64 = 4 << 20;

impl Queue {
    /// Describes the state that a new leader would lose or handle differently, if there is any.
    pub(crate) fn handover_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
        let is_consumed = !self.consumers.is_empty();
        if !self.inventory.dead_letters().is_empty() {
            Some("dead letters are in flight")
        } else if self.stored.as_ref().is_some_and(|stored| stored.has_unstored_returns()) {
            Some("a queue has too many requeued messages")
        } else if self.hold.is_some()
            || !self.inventory.withdrawn().is_empty()
            || self.usage.deleting().is_some()
            || self.usage.is_closed(now)
        {
            Some("a queue is being migrated, edited or deleted")
        } else if self.is_loading_groups() || (self.restricts_deliveries() && self.reserved_undelivered() > 0)
        {
            // The consumers would take too long to use up the delivered mark.
            Some("a pause, a rate limit or a message group holds back messages below the delivered mark")
        } else if self.may_have_get_in_flight(now) {
            Some("a queue is being read with basic.get")
        } else if is_consumed {
            self.consumer_obstacle(now)
        } else if self.reserved_undelivered() > 0 {
            Some("a queue without consumers has messages below its delivered mark")
        } else {
            None
        }
    }

    /// Whether the queue has state that a leader of release 0.2.0 would not restore.
    pub(crate) fn needs_takeover_support(&self) -> bool {
        !self.redeliveries.is_empty()
            || self.inventory.retries().len() > 0
            || self.deadlines.is_tracking()
            || self.settings.delivery_rate.is_some()
            || (self.schedule.is_grouped() && (!self.consumers.is_empty() || self.inventory.live() > 0))
            || self.consumers.active().is_some()
            || self.consumers.iter().any(|(_, consumer)| consumer.exclusive || consumer.priority != 0)
    }

    /// A handover pauses deliveries, and limits would remove or refuse the messages that arrive meanwhile.
    fn consumer_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
        if self.schedule.is_stream() {
            None
        } else if self.settings.max_length.is_some()
            || self.settings.max_length_bytes.is_some()
            || self.has_group_length_limit()
        {
            Some("a queue with consumers has a length limit")
        } else if self.expires_soon(now) {
            Some("a queue with consumers has a short message TTL")
        } else {
            None
        }
    }

    /// If the response were lost, the home node would repeat the request, and the message would be flagged as redelivered.
    fn may_have_get_in_flight(&self, now: UnixMillis) -> bool {
        now.0.saturating_sub(self.usage.last_fetched().0) < GET_RESPONSE_MS
            && self.inventory.unacked().values().any(|holder| holder.subscription.is_none())
    }

    fn expires_soon(&self, now: UnixMillis) -> bool {
        let soon = UnixMillis(now.0.saturating_add(EXPIRY_MARGIN_MS));
        self.settings.message_ttl_ms.is_some_and(|ttl_ms| ttl_ms < EXPIRY_MARGIN_MS)
            || self.deadlines.may_expire()
                && self.lanes.iter().flat_map(|lane| &lane.window).any(|ready| ready.expires < soon)
    }

    /// The number of messages that the consumers can take at once. Their prefetch counts overstate it for large messages.
    pub(crate) fn immediate_capacity(&self) -> u64 {
        let bytes = self.inventory.ready_bytes().saturating_add(self.inventory.admitted_bytes());
        let mean_size = bytes / self.ready().saturating_add(self.inventory.admitted()).max(1);
        self.consumers.capacity((DRAIN_BYTES / mean_size.max(1)).clamp(1, 1 << 16))
    }

    /// The number of ready messages that no client has received, but that a new leader would flag as redelivered.
    pub(crate) fn reserved_undelivered(&self) -> u64 {
        if self.schedule.is_stream() { 0 } else { self.lanes.iter().map(Lane::reserved_undelivered).sum() }
    }

    /// Whether the reserved messages cannot be delivered unless a mark is raised, because a message with a higher
    /// priority is ahead of them.
    pub(crate) fn needs_mark_to_drain(&self) -> bool {
        self.lanes.waits_for_mark()
            && self.lanes.iter().all(|lane| lane.mark >= lane.mark_proposed)
            && self.reserved_undelivered() > 0
    }

    /// Whether a home node may not have received a delivery yet, and so could not claim it from a new leader. A
    /// stream's consumers continue after the last offset that they received.
    pub(crate) fn has_unclaimable_deliveries(&self) -> bool {
        !self.schedule.is_stream()
            && self.consumers.iter().any(|(_, consumer)| consumer.in_flight_messages > 0)
    }
}

impl Lane {
    fn reserved_undelivered(&self) -> u64 {
        let returned = self.requeued.values().filter(|ready| !ready.redelivered).count() as u64;
        self.mark_proposed.0.saturating_sub(self.served().0) + self.unseen.count() + returned
    }
}
