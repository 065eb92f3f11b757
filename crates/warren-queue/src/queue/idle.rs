//! The compact form of a queue that is empty and unused, and the conversions to and from the full state.

use warren_proto::shard::QueueState;
use warren_types::{Position, UnixMillis};

use super::priority::OrderMark;
use super::settings::TtlMark;
use super::{Lane, Queue, Usage};
use crate::lane::LaneId;
use crate::rate_limiter::RateLimiter;

/// What a leader must remember of an empty queue in order to serve it again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleQueue {
    next: Position,
    mark: Position,
    /// The next position of the empty state lane; 0 if the queue has none.
    state_next: Position,
    ttl_mark: TtlMark,
    order_mark: OrderMark,
    used: bool,
    rate: RateLimiter,
    /// When the queue last had a consumer or a `basic.get`.
    pub(crate) last_used: UnixMillis,
    last_polled: UnixMillis,
    /// The `x-expires` that the timer runs for; 0 if there is none.
    lease_ms: u64,
}

impl IdleQueue {
    /// Creates the state of a queue that has never had a message.
    pub(crate) fn new(now: UnixMillis) -> Self {
        Self {
            next: Position(1),
            mark: Position(0),
            state_next: Position(0),
            ttl_mark: TtlMark::default(),
            order_mark: OrderMark::default(),
            used: false,
            rate: RateLimiter::default(),
            last_used: now,
            last_polled: UnixMillis(0),
            lease_ms: 0,
        }
    }

    /// Restarts the expiry timer if `x-expires` is new or has changed. Time before that does not count.
    pub(crate) fn set_lease(&mut self, now: UnixMillis, lease_ms: Option<u64>) {
        let before = std::mem::replace(&mut self.lease_ms, lease_ms.unwrap_or_default());
        if lease_ms.is_some_and(|lease_ms| lease_ms != before) {
            self.last_used = now;
        }
    }

    /// Whether a lane's stored state fits the compact form. A queue that is marked as used does not, because the new
    /// leader may have to auto-delete it, or rank its consumers.
    pub(crate) fn fits(state: &QueueState) -> bool {
        matches!(
            LaneId::split(state.queue).1,
            LaneId::DEFAULT | LaneId::STATE | LaneId::SETTINGS | LaneId::ORDER
        ) && state.live == 0
            && !state.used
    }

    pub(crate) fn has_state_lane(&self) -> bool {
        self.state_next > Position(0)
    }

    pub(crate) fn has_settings_lane(&self) -> bool {
        self.ttl_mark.is_used()
    }

    pub(crate) fn has_order_lane(&self) -> bool {
        self.order_mark.is_used()
    }

    /// Takes over one lane of a queue whose lanes all [fit](Self::fits).
    pub(crate) fn open(&mut self, state: &QueueState, now: UnixMillis) {
        match LaneId::split(state.queue).1 {
            LaneId::STATE => return self.state_next = state.next_position.max(Position(1)),
            LaneId::SETTINGS => return self.ttl_mark = TtlMark::new(state.mark),
            LaneId::ORDER => return self.order_mark = OrderMark::new(state.mark),
            _ => {}
        }
        let has_delivered = state.mark > Position(0);
        *self = Self {
            next: LaneId::DEFAULT.position(state.next_position.max(Position(1))),
            mark: LaneId::DEFAULT.position(state.mark),
            // The previous leader may have delivered a moment ago, and rate limits must hold across the change.
            rate: if has_delivered {
                RateLimiter::after_delivery_at(now).assumed()
            } else {
                RateLimiter::default()
            },
            ..*self
        };
    }
}

impl Queue {
    /// Returns the compact form, or `None` if the queue has state that it would lose. Counters are not included.
    pub(crate) fn to_idle(&self) -> Option<IdleQueue> {
        let lane = self.lanes.default_lane();
        let state_next = self.stored.as_ref().map_or(Some(Position(0)), |stored| stored.next_if_empty())?;
        let is_unused = self.consumers.is_empty()
            && !self.consumers.has_gets()
            && self.inventory.ungranted().is_empty()
            && !self.hosting.has_deferred()
            && !self.usage.deletion().is_decided();
        let is_settled = !self.hosting.is_touched()
            && self.hosting.timer().is_none()
            && self.hosting.counted_in_flight_bytes() == 0
            && lane.loading.is_none()
            && lane.predicted == lane.next
            && lane.is_mark_committed()
            && self.uncommitted.is_none()
            && self.resent.is_empty()
            // A handover does not lower the marks of idle queues.
            && !self.has_unused_mark();
        let is_plain = self.settings.is_known()
            && !self.settings.is_linked
            && self.message_keys.is_none()
            && self.lanes.iter().count() == 1
            && !self.deadlines.is_tracking()
            && self.inventory.scheduled().is_none()
            && self.window.is_none()
            && !self.schedule.is_stream();
        (self.inventory.is_empty() && is_unused && is_settled && is_plain).then_some(IdleQueue {
            next: lane.next,
            mark: lane.mark,
            state_next,
            ttl_mark: self.settings.ttl_mark(),
            order_mark: self.lanes.order().mark(),
            used: self.usage.had_consumer(),
            rate: self.deadlines.rate(),
            last_used: self.usage.last_used(),
            last_polled: self.usage.last_polled(),
            lease_ms: self.settings.expires_ms.unwrap_or_default(),
        })
    }

    /// Continues a newly created queue from its compact form.
    pub(crate) fn resume(&mut self, idle: IdleQueue) {
        let tail = super::before(idle.next);
        let mark = if self.lanes.uses_delivered_marks() { idle.mark } else { Position(u64::MAX) };
        let lane = self.lanes.get_mut(LaneId::DEFAULT);
        *lane = Lane::new(LaneId::DEFAULT, idle.next, mark, mark.min(tail));
        // The store may still hold messages whose removal is in flight, and they must not be read back.
        lane.loaded_to = tail;
        self.usage = Usage::new(idle.used, idle.last_used);
        self.usage.record_poll(idle.last_polled);
        *self.deadlines.rate_mut() = idle.rate;
        self.settings.set_ttl_mark(idle.ttl_mark);
        self.lanes.order_mut().restore(idle.order_mark);
        if idle.has_state_lane() {
            self.stored.get_or_insert_default().lane_mut().resume(idle.state_next);
        }
    }

    /// Whether the state lane has entries about messages that have all left. Serving the queue removes them.
    pub(crate) fn has_obsolete_state(&self) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.has_earlier_ttls() || stored.expiries().is_some())
            && self.inventory.is_empty()
    }

    /// Whether the periodic sweep has work to do for this queue, even if nothing else happens to it.
    pub(crate) fn needs_sweep(&self) -> bool {
        !self.settings.is_known()
            || self.usage.deletion().is_decided()
            || self.hosting.has_deferred()
            || self.has_unused_mark()
            || self.deadlines.is_tracking()
            || self.window.is_some()
            || self.stored.as_ref().is_some_and(|stored| stored.has_purges())
            || self.inventory.scheduled().is_some_and(|delayed| delayed.lanes().next().is_some())
            || self.settings.stream.as_ref().is_some_and(|stream| stream.max_age_ms.is_some())
    }
}
