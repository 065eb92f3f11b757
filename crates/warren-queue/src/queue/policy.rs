//! Removes messages that have expired or exceed a length limit. The effect is immediate, and
//! `shard` records it. This module removes messages from the head; `deadlines` removes those that
//! expire behind it.

use std::sync::Arc;

use warren_message::Properties;
use warren_types::{Message, Overflow, Position, QueueSettings, UnixMillis};

use super::delayed::Amount;
use super::deliver::Head;
use super::removals::Removals;
use super::{Cache, Lane, MessageState, Queue, Ready, before, body_size, size_of, stored_size};
use crate::DeathReason;
use crate::lane::LaneId;

/// The expiry time of a message without a TTL.
pub(crate) const NO_EXPIRY: UnixMillis = UnixMillis(u64::MAX);

impl Queue {
    /// Applies the queue's current settings.
    pub(crate) fn configure(&mut self, settings: Arc<QueueSettings>) {
        if settings.stream.is_some() {
            self.schedule.make_stream();
            self.stream_log().into_iter().for_each(|log| log.recheck());
        }
        self.deadlines.expect_expiry(settings.message_ttl_ms.is_some());
        if self.settings.had_other_ttl(settings.message_ttl_ms) {
            self.keep_ttl_of_backlog();
        }
        if settings.history.is_none() {
            *self.redeliveries.removals_mut() = Removals::default();
        }
        self.lanes.order_mut().set_conversions(settings.conversions);
        self.consumers.set_active_by_priority(settings.active_by_priority);
        self.settings.replace(settings);
        self.configure_hold();
        self.configure_groups();
    }

    /// As in RabbitMQ, a message keeps the TTL that its queue had when it arrived.
    fn keep_ttl_of_backlog(&mut self) {
        if self.inventory.is_empty() || self.schedule.is_stream() {
            return;
        }
        for lane in self.lanes.iter() {
            self.stored.get_or_insert_default().keep_ttl(before(lane.predicted), self.settings.used_ttl_ms());
        }
    }

    /// The expiry time of a message that was enqueued at `since`.
    pub(crate) fn expires(&self, position: Position, since: UnixMillis, message: &Message) -> UnixMillis {
        let own = Properties::new(&message.properties).expiration_ms().ok().flatten();
        let current = self.settings.message_ttl_ms;
        match (self.stored.as_ref().map_or(current, |stored| stored.ttl_at(position, current)), own) {
            (None, None) => NO_EXPIRY,
            (Some(ttl), None) | (None, Some(ttl)) => UnixMillis(since.0.saturating_add(ttl)),
            (Some(ttl), Some(own)) => UnixMillis(since.0.saturating_add(ttl.min(own))),
        }
    }

    /// Returns whether the queue rejects the message because it would exceed a length limit. Accepted
    /// messages that are not applied yet count towards the limit, unless consumers are about to receive them.
    /// So do scheduled messages, which cannot be refused when they are due. They are in no group until then.
    pub(crate) fn refuses(&self, message: &Message, is_scheduled: bool) -> bool {
        self.settings.overflow != Overflow::DropHead
            && self.lacks_capacity(message, is_scheduled, self.inventory.delayed())
    }

    /// Whether the queue would refuse the message, or drop another one for it. `drop-head` does not count scheduled
    /// messages. A group must have space without the help of consumers, because other groups compete for them.
    pub(crate) fn is_full_for(&self, message: &Message, is_scheduled: bool) -> bool {
        self.refuses(message, is_scheduled)
            || (!is_scheduled && (self.refuses_due(message) || self.is_group_full(message)))
    }

    /// Whether a message that an operator moves here does not fit. A stream's limits are its retention.
    pub(crate) fn refuses_move(&self, message: &Message, is_scheduled: bool) -> bool {
        !self.schedule.is_stream() && self.is_full_for(message, is_scheduled)
    }

    /// Whether the message would not fit even into the empty queue.
    pub(crate) fn is_oversized(&self, message: &Message) -> bool {
        self.settings.max_length_bytes.is_some_and(|max| body_size(message) > max)
    }

    /// Whether a publish must wait, because claims or reads that are about to arrive decide whether and where it fits.
    /// `is_reattaching` is whether healthy nodes may still report consumers. A publish does not wait for a late node,
    /// because it blocks the later frames of its session.
    #[inline]
    pub(crate) fn awaits_counts(&self, message: &Message, is_reattaching: bool, is_move: bool) -> bool {
        self.awaits_lane(message)
            || ((self.settings.overflow != Overflow::DropHead || (is_move && !self.schedule.is_stream()))
                && (is_reattaching || self.is_counting())
                && self.may_be_full(message))
    }

    /// Whether a few reads will change the counts that the length limits use.
    pub(crate) fn is_counting(&self) -> bool {
        self.is_loading_stored_state()
            || self.is_briefly_loading()
            || self.awaits_group_limits()
            || (self.settings.max_length_bytes.is_some()
                && self.inventory.has_unknown_sizes()
                && !self.is_loading_groups())
    }

    /// Whether the message would exceed a limit if no consumer held or took any other.
    pub(super) fn may_be_full(&self, message: &Message) -> bool {
        let messages = self.inventory.total(|state| state != MessageState::Unacked);
        let sizes = [self.inventory.admitted_bytes(), self.inventory.delayed().bytes, body_size(message)];
        let bytes = sizes.into_iter().fold(self.inventory.max_ready_bytes(), u64::saturating_add);
        self.settings.max_length.is_some_and(|max| messages >= max)
            || self.settings.max_length_bytes.is_some_and(|max| bytes > max)
            || self.group_may_be_full(message, messages)
    }

    /// Whether a due message does not fit. Messages that are due later must not displace it.
    pub(crate) fn refuses_due(&self, message: &Message) -> bool {
        let retries = self.inventory.retries();
        self.lacks_capacity(message, false, Amount { messages: retries.len(), bytes: retries.bytes() })
    }

    fn lacks_capacity(&self, message: &Message, is_scheduled: bool, delayed: Amount) -> bool {
        let kept =
            if self.settings.keeps_dead_letters { self.inventory.dead_letters().len() as u64 } else { 0 };
        // Unclaimed messages become ready unless a late node claims them.
        let withheld = self.inventory.withheld().count();
        let passing = self.ready().saturating_add(self.inventory.admitted()).saturating_add(withheld);
        let capacity = if self.restricts_deliveries() { 0 } else { self.consumers.capacity(passing) };
        let stays = passing.saturating_sub(capacity);
        let messages = stays.saturating_add(delayed.messages).saturating_add(kept).saturating_add(1);
        let bytes = if stays == 0 {
            0
        } else {
            self.inventory.estimated_ready_bytes().saturating_add(self.inventory.admitted_bytes())
        };
        let sizes = [self.inventory.estimate_bytes(withheld), delayed.bytes, body_size(message)];
        let bytes = sizes.into_iter().fold(bytes, u64::saturating_add);
        self.settings.max_length.is_some_and(|max| messages > max)
            || self.settings.max_length_bytes.is_some_and(|max| bytes > max)
            || (!is_scheduled && self.group_refuses(message))
    }

    /// Removes expired messages. Stops while too many dead letters are in flight.
    pub(crate) fn expire(&mut self, now: UnixMillis, cache: &mut Cache) {
        while self.may_remove()
            && let Some(ready) = self.pop_expired(now)
        {
            self.discard(ready, DeathReason::Expired, cache);
        }
        self.expire_out_of_order(now, cache);
    }

    /// Takes an expired message from the head of any lane, so that low priorities expire without
    /// waiting for higher ones.
    fn pop_expired(&mut self, now: UnixMillis) -> Option<Ready> {
        let id = self.lanes.iter().find(|lane| lane.head_has_expired(now))?.id;
        self.lanes.get_mut(id).pop()
    }

    /// Whether the next message to deliver is known to have expired.
    pub(crate) fn head_has_expired(&self, now: UnixMillis) -> bool {
        self.lanes.head_lane().head_has_expired(now)
    }

    /// Drops loaded messages from the head while the queue exceeds a length limit. Messages that consumers
    /// will receive as soon as the delivered mark is committed do not count.
    pub(crate) fn enforce_limits(&mut self, cache: &mut Cache) {
        // The stored state may show groups, whose own limits apply first.
        if self.lanes.waits_for_mark() || self.is_loading_stored_state() {
            return;
        }
        if self.schedule.is_grouped() {
            return self.enforce_group_limits(cache);
        }
        while self.exceeds_limit()
            && self.may_remove()
            && let Some(ready) = self.pop_head()
        {
            self.discard(ready, DeathReason::MaxLength, cache);
        }
    }

    /// Whether the queue or one of its groups may have a maximum length.
    pub(crate) fn has_length_limit(&self) -> bool {
        self.settings.max_length.is_some()
            || self.settings.max_length_bytes.is_some()
            || self.schedule.is_grouped()
    }

    pub(crate) fn may_expire(&self) -> bool {
        self.deadlines.may_expire()
    }

    /// Whether a read from the store may reveal that ready messages have expired.
    pub(crate) fn has_unread_expiries(&self, now: UnixMillis) -> bool {
        self.may_expire()
            && (self.is_loading_stored_state()
                || self.deadlines.is_restoring()
                || self.lanes.iter().any(|lane| lane.unloaded_head_may_have_expired(now)))
    }

    /// Whether later expiries wait for the read of a first message, so that dead letters keep their order. A new leader
    /// tracks every message as if it expired before those that it has inherited.
    pub(super) fn awaits_first_dead_letter(&self, now: UnixMillis) -> bool {
        self.deadlines.is_tracking()
            && self.has_dead_letter_exchange()
            && !self.schedule.is_grouped()
            && self.lane_with_unloaded_head(now).is_some()
    }

    /// Whether the queue exceeds a limit that drops messages from the head.
    pub(crate) fn exceeds_limit(&self) -> bool {
        if self.settings.overflow != Overflow::DropHead {
            return false;
        }
        let ready = self.ready();
        ready > 0
            && (self.settings.max_length.is_some_and(|max| ready + self.inventory.retries().len() > max)
                || self.settings.max_length_bytes.is_some_and(|max| self.inventory.ready_bytes() > max))
    }

    /// Returns a lane whose first message must be loaded, because the queue exceeds a length limit or the
    /// message may have expired. Messages in each lane expire independently of higher-priority lanes.
    pub(crate) fn lane_with_unloaded_head(&self, now: UnixMillis) -> Option<LaneId> {
        if !self.may_remove() {
            return None;
        }
        let first = self.lanes.head_lane();
        if matches!(first.head(), Head::NotLoaded) && self.exceeds_limit() {
            return Some(first.id);
        }
        // An expired message stays until it has been offered to consumers. Reading it again would only evict another.
        let wakes = |lane: &&Lane| {
            lane.unloaded_head_may_have_expired(now)
                && (lane.head_expires_at.is_none() || lane.first_ready() <= lane.examined_to)
        };
        self.lanes.iter().filter(|_| self.deadlines.may_expire()).find(wakes).map(|lane| lane.id)
    }

    /// Returns the time at which the queue must next be served, even without new input.
    pub(crate) fn next_timer(&self, now: UnixMillis) -> Option<UnixMillis> {
        let delayed = self.inventory.scheduled().and_then(|delayed| delayed.next_wake(now));
        let delivery = self.restricts_deliveries().then(|| self.next_delivery_wake(now)).flatten();
        self.next_expiry(now)
            .into_iter()
            .chain(delayed)
            .chain(self.inventory.retries().next_wake())
            .chain(delivery)
            .min()
    }

    /// Returns the time at which the next message expires. Messages that have already expired need no timer,
    /// because they are waiting for an event that serves the queue anyway: a read, the publishing of other
    /// dead letters, the commit of a delivered mark, or the reattachment of nodes to a new leader.
    fn next_expiry(&self, now: UnixMillis) -> Option<UnixMillis> {
        if !self.may_remove() {
            return None;
        }
        let head = |lane: &Lane| match lane.head() {
            Head::NotLoaded => lane.head_expires_at.filter(|until| *until > now),
            Head::Empty => None,
            Head::InWindow | Head::InRequeued | Head::AwaitsMark => lane.peek().map(|ready| ready.expires),
        };
        let behind = self.deadlines.next_tracked_expiry().filter(|_| !self.awaits_first_dead_letter(now));
        let is_waiting = || self.lanes.waits_for_mark() || self.has_unexamined();
        let comes = |next: &UnixMillis| *next != NO_EXPIRY && (*next > now || !is_waiting());
        self.lanes.iter().filter_map(head).chain(behind).filter(comes).min()
    }

    /// Whether another message may be removed now. With at-least-once dead-lettering, pending dead
    /// letters must not block the queue.
    pub(crate) fn may_remove(&self) -> bool {
        self.removal_capacity() > 0
    }

    /// How many more messages may be removed now.
    pub(crate) fn removal_capacity(&self) -> usize {
        if self.stored.as_ref().is_some_and(|stored| stored.has_unchecked_replaced()) {
            // A stale value must not become a dead letter, and the check depends on the newer one.
            return 0;
        }
        self.inventory.dead_letters().capacity(self.settings.keeps_dead_letters)
    }

    /// Whether removed messages go to a dead-letter exchange.
    pub(crate) fn has_dead_letter_exchange(&self) -> bool {
        self.settings.dead_letter_exchange.is_some()
    }

    /// Permanently removes a ready message and subtracts it from the counts.
    pub(crate) fn discard(&mut self, ready: Ready, reason: DeathReason, cache: &mut Cache) {
        cache.remove(size_of(&ready.message));
        self.deadlines.untrack_expiry(ready.position);
        self.inventory.remove_ready(ready.position, body_size(&ready.message));
        if self.settings.history.is_some() {
            let deliveries = self.redeliveries.deliveries(ready.position).max(ready.delivery_count);
            self.redeliveries.removals_mut().raise_deliveries(ready.position, deliveries);
        }
        self.redeliveries.forget(ready.position);
        self.report_failure(ready.position, reason);
        self.count_migrated_drop(ready.position, reason);
        self.record_death(ready.position, stored_size(&ready.message), reason, ready.delivery_count);
        if self.has_dead_letter_exchange()
            && (self.inventory.dead_letters().is_full() || self.inventory.dead_letters().has_unread())
        {
            self.inventory.dead_letters_mut().add_unread(ready.position, reason, ready.delivery_count);
        } else if self.has_dead_letter_exchange() {
            self.inventory.dead_letters_mut().add(
                ready.position,
                reason,
                ready.delivery_count,
                ready.message,
            );
        } else {
            self.inventory.record_drop(ready.position, reason);
        }
    }

    /// Permanently removes a message that is not in memory and was already subtracted from the
    /// counts. `size` may be 0 for a message that has been delivered.
    pub(crate) fn discard_unread(&mut self, position: Position, size: u32, reason: DeathReason) {
        let failures = self.redeliveries.forget(position);
        self.report_failure(position, reason);
        self.count_migrated_drop(position, reason);
        self.record_death(position, size, reason, failures);
        if self.has_dead_letter_exchange() {
            self.inventory.dead_letters_mut().add_unread(position, reason, failures);
        } else {
            self.inventory.record_drop(position, reason);
        }
    }

    fn pop_head(&mut self) -> Option<Ready> {
        let (id, _) = self.lanes.head();
        self.lanes.get_mut(id).pop()
    }
}
