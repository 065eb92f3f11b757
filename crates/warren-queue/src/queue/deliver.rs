//! Delivers ready messages to consumers that have capacity. The `enqueue` and `settle` modules make messages
//! ready, and the deliveries are sent in session frames.

use warren_message::take_earlier_failures;
use warren_proto::session::Delivery;
use warren_proto::shard::PublishKey;
use warren_types::UnixMillis;

use super::{Allowance, Cache, ConsumerKey, Get, Holder, Queue, Ready, body_size, size_of};
use crate::recent_waits::Histogram;
use crate::{DeathReason, WaitTimes};

/// The deliveries of one flush.
#[derive(Debug)]
pub(crate) struct DeliveryBatch<'a> {
    /// The consumers with a non-empty outbox, without duplicates.
    pub(crate) consumers: Vec<ConsumerKey>,
    /// Completed `basic.get` requests, each with its message (if any) and the number of ready
    /// messages left.
    pub(crate) gets: Vec<(Get, Option<Delivery>, u64)>,
    /// The host's histogram, to which first deliveries are added.
    pub(crate) wait_times: &'a mut WaitTimes,
    /// The same waits, for the queue's own percentiles.
    pub(crate) queue_waits: &'a mut Histogram,
    pub(crate) early: Allowance,
}

/// The state of the first ready message.
pub(super) enum Head {
    /// The message is loaded and may be delivered.
    InWindow,
    InRequeued,
    /// The message cannot be delivered until a delivered mark that covers it is committed.
    AwaitsMark,
    /// The message must be read from the store first.
    NotLoaded,
    /// No message is ready.
    Empty,
}

impl Queue {
    /// Delivers as many messages as possible, in order. Nothing is delivered while messages are withheld
    /// after a leader change, because they come first in the queue.
    pub(crate) fn deliver(&mut self, now: UnixMillis, cache: &mut Cache, batch: &mut DeliveryBatch<'_>) {
        self.deliver_round(now, cache, batch);
        if self.consumers.admit_deferred(self.lanes.waits_for_mark()) {
            self.deliver_round(now, cache, batch);
        }
        if let Some(stored) = &mut self.stored
            && !self.lanes.waits_for_mark()
            && !self.schedule.groups().is_some_and(|groups| groups.needs_fetch())
        {
            stored.withdraw_announcements();
        }
    }

    fn deliver_round(&mut self, now: UnixMillis, cache: &mut Cache, batch: &mut DeliveryBatch<'_>) {
        self.lanes.set_waits_for_mark(false);
        if !self.inventory.withheld().is_empty() || self.resent.blocks_deliveries() {
            return;
        }
        if self.awaits_stored_state() {
            self.lanes.set_waits_for_mark(self.ready() > 0 && self.consumers.has_demand());
            return;
        }
        if self.awaits_earlier_consumer() {
            return self.answer_gets_empty(batch);
        }
        if self.schedule.is_grouped() {
            return self.deliver_groups(now, cache, batch);
        }
        while self.consumers.has_demand() {
            if self.is_held_back() || self.is_throttled(now) {
                return self.answer_gets_empty(batch);
            }
            // If expired messages cannot be removed because too many dead letters are pending, the messages
            // behind them are delivered.
            let expired = self.head_has_expired(now);
            let (id, head) = self.lanes.head();
            let mut uncommitted = None;
            let ready = match head {
                Head::AwaitsMark if !expired => {
                    self.lanes.set_waits_for_mark(true);
                    return;
                }
                Head::InWindow | Head::InRequeued if !expired && self.announce_delivery() => {
                    return self.lanes.set_waits_for_mark(true);
                }
                Head::InWindow | Head::InRequeued | Head::AwaitsMark => self.lanes.get_mut(id).pop(),
                Head::NotLoaded => return,
                Head::Empty => {
                    self.answer_gets_empty(batch);
                    let Some((ready, key)) = self.take_candidate(now, cache, &mut batch.early) else {
                        return;
                    };
                    uncommitted = Some(key);
                    Some(ready)
                }
            };
            let Some(ready) = ready else { return };
            if expired {
                self.discard(ready, DeathReason::Expired, cache);
                continue;
            }
            cache.remove(size_of(&ready.message));
            self.deadlines.untrack_expiry(ready.position);
            if self.settings.delivery_rate.is_some() {
                self.advance_clock(now);
            }
            self.deliver_one(ready, uncommitted, now, batch);
        }
    }

    pub(super) fn answer_gets_empty(&mut self, batch: &mut DeliveryBatch<'_>) {
        self.meter.total_mut().get_empty += self.consumers.get_count();
        batch.gets.extend(self.consumers.take_gets().map(|get| (get, None, 0)));
    }

    pub(super) fn deliver_one(
        &mut self,
        mut ready: Ready,
        uncommitted: Option<PublishKey>,
        now: UnixMillis,
        batch: &mut DeliveryBatch<'_>,
    ) {
        let position = ready.position;
        let body = body_size(&ready.message);
        let earlier_failures = take_earlier_failures(&mut ready.message.properties);
        if ready.redelivered {
            self.redeliveries.annotations().apply(position, &mut ready.message);
            self.redeliveries.count_redelivery(position, now);
        } else if !self.settings.holds_records {
            let wait_ms = now.0.saturating_sub(ready.since.0);
            batch.wait_times.record(wait_ms);
            batch.queue_waits.record(wait_ms);
        }
        // The home node returns this much credit.
        let size = ready.message.size() as u64;
        let (redelivered, expires) = (ready.redelivered, ready.expires);
        let holder = |session, subscription, auto_ack| Holder {
            session,
            subscription,
            size: u32::try_from(body).unwrap_or(u32::MAX),
            expires,
            delivered_at: now,
            redelivered,
            auto_ack,
            is_claimed: false,
        };
        self.meter.total_mut().redeliver += u64::from(redelivered);
        self.inventory.leave_ready(position, body);
        self.stored.iter_mut().for_each(|stored| stored.keep_replaced(position, false));
        let lane = self.lanes.at(position);
        lane.delivered_to = lane.delivered_to.max(position);
        lane.recent.record(now);
        if ready.delivery_count > 0 {
            self.redeliveries.set_failures(position, ready.delivery_count);
        }
        // Returns under earlier leaders can only be inferred from the delivery count and the
        // redelivered flag.
        let acquired_count = match (self.settings.is_quorum, ready.redelivered) {
            (true, true) => {
                let here = self.redeliveries.returns(position);
                here.max(ready.delivery_count).max(1)
            }
            (true, false) => earlier_failures,
            (false, _) => 0,
        };
        // Failures in earlier queues are only reported. If they counted towards the delivery limit, a dead-letter
        // queue would drop a poison message on its first return.
        ready.delivery_count = ready.delivery_count.saturating_add(earlier_failures);
        // As in RabbitMQ, a classic queue does not flag a dead letter that goes straight to a waiting consumer.
        ready.redelivered |= earlier_failures > 0
            && (self.settings.is_quorum || position <= self.lanes.at(position).examined_to);
        if let Some(get) = self.consumers.pop_get() {
            self.inventory.hold(position, holder(get.session, None, get.auto_ack));
            if self.settings.history.is_some() {
                self.redeliveries.removals_mut().set_actor(position, get.user.clone());
            }
            let total = self.meter.total_mut();
            *(if get.auto_ack { &mut total.get_no_ack } else { &mut total.get }) += 1;
            let remaining = self.ready();
            batch.gets.push((get, Some(delivery(ready, acquired_count)), remaining));
            return;
        }
        let mut is_first_in_outbox = false;
        let mut auto_ack = false;
        let served = self.consumers.serve(|_, consumer| {
            is_first_in_outbox = consumer.outbox.is_empty();
            auto_ack = consumer.auto_ack;
            if is_first_in_outbox {
                // The frame waits until the client reads, and with many queues it often has only this delivery.
                consumer.outbox.reserve_exact(1);
            }
            consumer.outbox.push(delivery(ready, acquired_count));
            consumer.uncommitted.extend(uncommitted);
            size
        });
        let Some(key) = served else {
            debug_assert!(false, "no consumer has capacity, although one just had");
            return;
        };
        if is_first_in_outbox {
            batch.consumers.push(key);
        }
        let (session, subscription) = key;
        let total = self.meter.total_mut();
        *(if auto_ack { &mut total.deliver_no_ack } else { &mut total.deliver }) += 1;
        self.inventory.hold(position, holder(session, Some(subscription), auto_ack));
    }
}

fn delivery(ready: Ready, acquired_count: u32) -> Delivery {
    Delivery {
        position: ready.position,
        redelivered: ready.redelivered,
        delivery_count: ready.delivery_count,
        acquired_count,
        message: ready.message,
    }
}
