//! Checks whether a queue's clients would notice a change of leader, and finds the marks that a handover lowers.

use warren_types::{Position, QueueId, UnixMillis};

use super::{Lane, Queue, before};
use crate::lane::{self, LaneId};

/// Messages that expire within this time could expire because a handover pauses their consumers.
const EXPIRY_MARGIN_MS: u64 = 10_000;

impl Queue {
    /// Describes the state that a new leader would lose or handle differently, if there is any.
    pub(crate) fn handover_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
        if self.stored.as_ref().is_some_and(|stored| stored.has_unstored_returns()) {
            Some("a queue has too many requeued messages")
        } else if self.hold.is_some()
            || !self.inventory.withdrawn().is_empty()
            || self.usage.deletion().is_decided()
        {
            Some("a queue is being migrated, edited or deleted")
        } else if self.is_loading_groups() || (self.schedule.is_grouped() && self.reserved_undelivered() > 0)
        {
            Some("a queue with message groups has a backlog")
        } else if self.consumers.is_empty() {
            None
        } else {
            self.consumer_obstacle(now)
        }
    }

    /// A handover pauses deliveries, and limits would remove or refuse the messages that arrive meanwhile.
    pub(crate) fn consumer_obstacle(&self, now: UnixMillis) -> Option<&'static str> {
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

    fn expires_soon(&self, now: UnixMillis) -> bool {
        let soon = UnixMillis(now.0.saturating_add(EXPIRY_MARGIN_MS));
        self.settings.message_ttl_ms.is_some_and(|ttl_ms| ttl_ms < EXPIRY_MARGIN_MS)
            || self.deadlines.may_expire()
                && self.lanes.iter().flat_map(|lane| &lane.window).any(|ready| ready.expires < soon)
    }

    /// The number of ready messages that no client has received, but that a new leader would flag as redelivered.
    fn reserved_undelivered(&self) -> u64 {
        if self.schedule.is_stream() { 0 } else { self.lanes.iter().map(Lane::reserved_undelivered).sum() }
    }

    /// Returns the stored id and the new mark of each lane that has reserved more than it has delivered.
    pub(crate) fn lowered_marks(&self) -> impl Iterator<Item = (QueueId, Position)> {
        // A grouped queue's mark must stay at its tail.
        let may_lower =
            self.lanes.uses_delivered_marks() && !self.schedule.is_stream() && !self.schedule.is_grouped();
        self.lanes.iter().filter(move |_| may_lower).filter_map(|lane| {
            // A stored death below the mark has no size, which the next leader would need above it.
            let deaths = self.inventory.dead_letters().positions().filter(|at| LaneId::at(*at) == lane.id);
            // The positions of early deliveries must not be assigned again, even if no client has received them.
            let uncommitted = Some(lane.tail()).filter(|tail| *tail > self.stored_tail(lane.id));
            let kept = deaths
                .filter(|at| *at <= lane.mark_proposed)
                .chain(uncommitted)
                .chain(self.resent.last_in(lane.id));
            let mark = kept.fold(lane.last_received(), Ord::max);
            (mark < lane.mark_proposed).then(|| (lane.id.of(self.id), lane::stored(mark)))
        })
    }

    /// Returns the delivered mark with which another node can open a lane of this transient queue.
    pub(crate) fn delivered_mark(&self, lane: LaneId) -> Option<Position> {
        let lane = self.lanes.get(lane)?;
        Some(lane::stored(if self.schedule.is_grouped() { lane.tail() } else { lane.last_received() }))
    }
}

impl Lane {
    /// The position above which no client has received a message. A closing connection returns its last deliveries unsent.
    fn last_received(&self) -> Position {
        let mut last = self.served();
        while self.unseen.contains(last) || self.requeued.get(&last).is_some_and(|ready| !ready.redelivered) {
            last = before(last);
        }
        last
    }

    fn reserved_undelivered(&self) -> u64 {
        let returned = self.requeued.values().filter(|ready| !ready.redelivered).count() as u64;
        self.mark_proposed.0.saturating_sub(self.served().0) + self.unseen.count() + returned
    }
}
