//! Removes messages that have expired or exceed a length limit. The effect is immediate, and
//! `shard` records it. This module removes messages from the head; `expiring` removes those that
//! expire behind it.

use std::sync::Arc;

use warren_message::Properties;
use warren_types::{Message, Overflow, Position, QueueSettings, UnixMillis};

use super::deliver::Head;
use super::{Cache, Lane, Queue, Ready, body_size, size_of};
use crate::DeathReason;
use crate::lane::LaneId;

/// The expiry time of a message without a TTL.
pub(crate) const NO_EXPIRY: UnixMillis = UnixMillis(u64::MAX);

impl Queue {
    /// Applies the queue's current settings.
    pub(crate) fn configure(&mut self, settings: Arc<QueueSettings>) {
        self.known = true;
        if settings.stream.is_some() {
            self.stream.get_or_insert_default().log.iter_mut().for_each(|log| log.recheck());
        }
        self.may_expire |= settings.message_ttl_ms.is_some();
        self.settings = settings;
        self.configure_hold();
        self.configure_groups();
    }

    /// The expiry time of a message that was enqueued at `since`.
    pub(crate) fn expires(&self, since: UnixMillis, message: &Message) -> UnixMillis {
        let own = Properties::new(&message.properties).expiration_ms().ok().flatten();
        match (self.settings.message_ttl_ms, own) {
            (None, None) => NO_EXPIRY,
            (Some(ttl), None) | (None, Some(ttl)) => UnixMillis(since.0.saturating_add(ttl)),
            (Some(ttl), Some(own)) => UnixMillis(since.0.saturating_add(ttl.min(own))),
        }
    }

    /// Returns whether the queue rejects the message because it would exceed a length limit. Accepted
    /// messages that are not applied yet count towards the limit, unless consumers are about to receive them.
    pub(crate) fn refuses(&self, message: &Message) -> bool {
        match self.settings.overflow {
            Overflow::DropHead => return false,
            Overflow::RejectPublish | Overflow::RejectPublishDeadLetter => {}
        }
        let kept = if self.settings.keeps_dead_letters { self.dead_letters.len() as u64 } else { 0 };
        // The new leader of a grouped queue withholds the whole backlog, not just the messages near the head.
        let withheld = if self.groups.is_some() { self.withheld.count() } else { 0 };
        let passing = self.ready().saturating_add(self.admitted).saturating_add(withheld);
        let capacity = if self.restricts_deliveries() { 0 } else { self.consumers.capacity(passing) };
        let stays = passing.saturating_sub(capacity);
        let messages = stays.saturating_add(self.retries.len()).saturating_add(kept).saturating_add(1);
        let bytes =
            if stays == 0 { 0 } else { self.estimated_ready_bytes().saturating_add(self.admitted_bytes) };
        let bytes = bytes
            .saturating_add(withheld.saturating_mul(self.unknown_size_mean))
            .saturating_add(body_size(message));
        self.settings.max_length.is_some_and(|max| messages > max)
            || self.settings.max_length_bytes.is_some_and(|max| bytes > max)
            || self.group_refuses(message)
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
        let id = self.lanes().find(|lane| lane.head_has_expired(now))?.id;
        self.lane_mut(id).pop()
    }

    /// Whether the next message to deliver is known to have expired.
    pub(crate) fn head_has_expired(&self, now: UnixMillis) -> bool {
        self.head_lane().head_has_expired(now)
    }

    /// Drops loaded messages from the head while the queue exceeds a length limit. Messages that consumers
    /// will receive as soon as the delivered mark is committed do not count.
    pub(crate) fn enforce_limits(&mut self, cache: &mut Cache) {
        if self.waits_for_mark {
            return;
        }
        if self.groups.is_some() {
            return self.enforce_group_limits(cache);
        }
        while self.exceeds_limit()
            && self.may_remove()
            && let Some(ready) = self.pop_head()
        {
            self.discard(ready, DeathReason::MaxLength, cache);
        }
    }

    /// Whether the queue exceeds a limit that drops messages from the head.
    pub(crate) fn exceeds_limit(&self) -> bool {
        if self.settings.overflow != Overflow::DropHead {
            return false;
        }
        let ready = self.ready();
        ready > 0
            && (self.settings.max_length.is_some_and(|max| ready + self.retries.len() > max)
                || self.settings.max_length_bytes.is_some_and(|max| self.known_ready_bytes() > max))
    }

    /// Returns a lane whose first message must be loaded, because the queue exceeds a length limit or the
    /// message may have expired. Messages in each lane expire independently of higher-priority lanes.
    pub(crate) fn lane_with_unloaded_head(&self, now: UnixMillis) -> Option<LaneId> {
        if !self.may_remove() {
            return None;
        }
        let is_unread = |lane: &Lane| matches!(lane.head(), Head::NotLoaded);
        let first = self.head_lane();
        if is_unread(first) && self.exceeds_limit() {
            return Some(first.id);
        }
        let wakes = |lane: &&Lane| is_unread(lane) && lane.head_expires_at.is_none_or(|until| until <= now);
        self.lanes().filter(|_| self.may_expire).find(wakes).map(|lane| lane.id)
    }

    /// Returns the time at which the queue must next be served, even without new input.
    pub(crate) fn next_timer(&self, now: UnixMillis) -> Option<UnixMillis> {
        let delayed = self.delayed.as_ref().and_then(|delayed| delayed.next_wake(now));
        let delivery = self.restricts_deliveries().then(|| self.next_delivery_wake(now)).flatten();
        self.next_expiry(now).into_iter().chain(delayed).chain(self.retries.next_wake()).chain(delivery).min()
    }

    /// Returns the time at which the next message expires. Messages that have already expired need no timer,
    /// because they are waiting for an event that serves the queue anyway: a read, the publishing of other
    /// dead letters, or the commit of a delivered mark.
    fn next_expiry(&self, now: UnixMillis) -> Option<UnixMillis> {
        if !self.may_remove() {
            return None;
        }
        let head = |lane: &Lane| match lane.head() {
            Head::NotLoaded => lane.head_expires_at.filter(|until| *until > now),
            Head::Empty => None,
            Head::InWindow | Head::InRequeued | Head::AwaitsMark => lane.peek().map(|ready| ready.expires),
        };
        let behind = self.expiring.as_ref().and_then(|expiring| expiring.next());
        let comes = |next: &UnixMillis| *next != NO_EXPIRY && (*next > now || !self.waits_for_mark);
        self.lanes().filter_map(head).chain(behind).filter(comes).min()
    }

    /// Whether another message may be removed now. With at-least-once dead-lettering, pending dead
    /// letters must not block the queue.
    pub(crate) fn may_remove(&self) -> bool {
        self.removal_capacity() > 0
    }

    /// How many more messages may be removed now.
    pub(crate) fn removal_capacity(&self) -> usize {
        self.dead_letters.capacity(self.settings.keeps_dead_letters)
    }

    /// Whether removed messages go to a dead-letter exchange.
    pub(crate) fn has_dead_letter_exchange(&self) -> bool {
        self.settings.dead_letter_exchange.is_some()
    }

    /// Permanently removes a ready message and subtracts it from the counts.
    pub(crate) fn discard(&mut self, ready: Ready, reason: DeathReason, cache: &mut Cache) {
        cache.remove(size_of(&ready.message));
        self.untrack_expiry(&ready);
        self.live = self.live.saturating_sub(1);
        self.ready_bytes = self.ready_bytes.saturating_sub(body_size(&ready.message));
        self.counts.remove(&ready.position);
        self.acquired.remove(&ready.position);
        self.report_failure(ready.position, reason);
        if self.has_dead_letter_exchange() && (self.dead_letters.is_full() || self.dead_letters.has_unread())
        {
            self.dead_letters.add_unread(ready.position, reason);
        } else if self.has_dead_letter_exchange() {
            self.dead_letters.add(ready.position, reason, ready.message);
        } else {
            self.removed.push((reason, ready.position));
        }
    }

    /// Permanently removes a message that is not in memory and was already subtracted from the
    /// counts.
    pub(crate) fn discard_unread(&mut self, position: Position, reason: DeathReason) {
        self.counts.remove(&position);
        self.acquired.remove(&position);
        self.report_failure(position, reason);
        if self.has_dead_letter_exchange() {
            self.dead_letters.add_unread(position, reason);
        } else {
            self.removed.push((reason, position));
        }
    }

    /// Returns the total body size of the ready messages, using an estimate for those of unknown size.
    pub(crate) fn estimated_ready_bytes(&self) -> u64 {
        let unknown_size = self.unknown_size.count().saturating_mul(self.unknown_size_mean);
        if self.ready() == 0 { 0 } else { self.ready_bytes.saturating_add(unknown_size) }
    }

    /// Returns the total body size of the ready messages whose size is known. Length limits use this value,
    /// so that no message is dropped because of an estimate.
    fn known_ready_bytes(&self) -> u64 {
        if self.ready() == 0 { 0 } else { self.ready_bytes }
    }

    fn pop_head(&mut self) -> Option<Ready> {
        let (id, _) = self.head();
        self.lane_mut(id).pop()
    }
}
