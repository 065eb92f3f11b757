//! Delivers ready messages to consumers that have capacity. The `enqueue` and `settle` modules make messages
//! ready, and the deliveries are sent in session frames.

use warren_proto::session::Delivery;
use warren_types::UnixMillis;

use super::{Cache, ConsumerKey, Get, Holder, Queue, Ready, body_size, size_of};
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
        if self.consumers.admit_deferred(self.waits_for_mark) {
            self.deliver_round(now, cache, batch);
        }
    }

    fn deliver_round(&mut self, now: UnixMillis, cache: &mut Cache, batch: &mut DeliveryBatch<'_>) {
        self.waits_for_mark = false;
        if !self.withheld.is_empty() {
            return;
        }
        if self.awaits_stored_state() {
            self.waits_for_mark =
                self.ready() > 0 && (!self.gets.is_empty() || self.consumers.has_capacity());
            return;
        }
        if self.groups.is_some() {
            return self.deliver_groups(now, cache, batch);
        }
        while !self.gets.is_empty() || self.consumers.has_capacity() {
            if self.is_held_back() || self.is_throttled(now) {
                return self.answer_gets_empty(batch);
            }
            // If expired messages cannot be removed because too many dead letters are pending, the messages
            // behind them are delivered.
            let expired = self.head_has_expired(now);
            let (id, head) = self.head();
            let ready = match head {
                Head::AwaitsMark if !expired => {
                    self.waits_for_mark = true;
                    if !self.consumers.is_empty() {
                        self.lane_mut(id).record_stall();
                    }
                    return;
                }
                Head::InWindow | Head::InRequeued | Head::AwaitsMark => self.lane_mut(id).pop(),
                Head::NotLoaded => return,
                Head::Empty => {
                    return self.answer_gets_empty(batch);
                }
            };
            let Some(ready) = ready else { return };
            if expired {
                self.discard(ready, DeathReason::Expired, cache);
                continue;
            }
            cache.remove(size_of(&ready.message));
            self.untrack_expiry(&ready);
            if self.settings.delivery_rate.is_some() {
                self.rate.record(self.settings.delivery_rate, now);
            }
            self.deliver_one(ready, now, batch);
        }
    }

    pub(super) fn answer_gets_empty(&mut self, batch: &mut DeliveryBatch<'_>) {
        self.meter.total.get_empty += self.gets.len() as u64;
        batch.gets.extend(self.gets.drain(..).map(|get| (get, None, 0)));
    }

    pub(super) fn deliver_one(&mut self, mut ready: Ready, now: UnixMillis, batch: &mut DeliveryBatch<'_>) {
        let position = ready.position;
        let body = body_size(&ready.message);
        if ready.redelivered {
            self.annotations.apply(position, &mut ready.message);
        } else {
            batch.wait_times.record(now.0.saturating_sub(ready.since.0));
        }
        let size = size_of(&ready.message);
        let (redelivered, expires) = (ready.redelivered, ready.expires);
        let holder = |session, subscription, auto_ack| Holder {
            session,
            subscription,
            size: u32::try_from(body).unwrap_or(u32::MAX),
            expires,
            redelivered,
            auto_ack,
        };
        self.meter.total.redeliver += u64::from(redelivered);
        self.ready_bytes = self.ready_bytes.saturating_sub(body);
        let lane = self.lane_at(position);
        lane.delivered_to = lane.delivered_to.max(position);
        if ready.delivery_count > 0 {
            self.counts.insert(position, ready.delivery_count);
        }
        // Returns under earlier leaders can only be inferred from the delivery count and the
        // redelivered flag.
        let acquired_count = match (self.settings.is_quorum, ready.redelivered) {
            (true, true) => {
                let here = self.acquired.get(&position).copied().unwrap_or_default();
                here.max(ready.delivery_count).max(1)
            }
            (true, false) | (false, _) => 0,
        };
        if let Some(get) = self.gets.pop_front() {
            self.unacked.insert(position, holder(get.session, None, get.auto_ack));
            self.last_fetched = now;
            let total = &mut self.meter.total;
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
            consumer.outbox.push(delivery(ready, acquired_count));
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
        let total = &mut self.meter.total;
        *(if auto_ack { &mut total.deliver_no_ack } else { &mut total.deliver }) += 1;
        self.unacked.insert(position, holder(session, Some(subscription), auto_ack));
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
