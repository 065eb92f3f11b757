//! Serves the queues that an input has touched: expires and drops messages, delivers them, and
//! reads from the store.

use warren_proto::session::{LeaderFrame, SubscribeOutcome, Uncommitted};
use warren_types::history::{Cause, RemovalReason};
use warren_types::{QueueId, UnixMillis};

use super::{HostLeader, request};
use crate::Output;
use crate::lane::{self, LaneId};
use crate::queue::{DeliveryBatch, body_size};

impl HostLeader {
    pub(super) fn deliver(&mut self, now: UnixMillis, outputs: &mut Vec<Output>) {
        loop {
            for id in self.worklist.take_touched() {
                self.set_window(id);
                self.withhold_resent(id, outputs);
                self.serve(now, id, outputs);
                self.update_in_flight_bytes(id);
            }
            if !self.resume_throttled_queues() {
                break;
            }
        }
    }

    fn serve(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        self.worklist.on_served(queue, now);
        let expires = queue.settings.expires_ms.is_some();
        if queue.schedule.is_stream() {
            queue.detach_arrivals();
            if queue.has_side_lanes() {
                self.drive_side_lanes(id, outputs);
            }
            self.load_delayed(now, id, outputs);
            self.serve_stream(now, id, outputs);
            self.schedule_expiry(now, id);
            return;
        }
        queue.prepare(now, self.catalogue.configured_at());
        if queue.has_side_lanes() {
            self.batcher.return_deliveries(id, queue.store_returns(&mut self.cache));
            let stale = queue.remove_stale(&mut self.cache);
            self.batcher.remove(queue, &Cause::new(RemovalReason::Replaced), stale);
        }
        queue.end_retry_delays(now);
        let early = self.early.allowance(now, self.batcher.may_pin_publishes(self.config.record_limits()));
        let (wait_times, queue_waits) = self.metrics.wait_recorders();
        let mut batch =
            DeliveryBatch { early, consumers: Vec::new(), gets: Vec::new(), wait_times, queue_waits };
        if queue.take_read_timeout(now) || (self.phase.is_taking_over() && queue.consumers.has_gets()) {
            // Only consumers may get the expired messages that are kept below, and only for a short time.
            queue.mark_examined();
        }
        queue.expire(now, &mut self.cache);
        // An expired message must not displace a live one. This is checked before deliveries take the loaded messages.
        let may_drop = queue.has_length_limit() && !queue.has_unread_expiries(now);
        if may_drop
            && queue.consumers.has_gets()
            && !queue.schedule.is_grouped()
            && !queue.consumers.has_capacity()
        {
            // Enforce limits first, so that a `basic.get` never returns a message that should be
            // dropped.
            queue.lanes.set_waits_for_mark(false);
            queue.enforce_limits(&mut self.cache);
        }
        // Waiting consumers get new messages, even those that a limit or TTL would drop.
        if !self.is_evacuating || queue.consumer_obstacle(now).is_some() {
            queue.deliver(now, &mut self.cache, &mut batch);
        }
        let (admitted, applied) = (self.batcher.total_published(), self.proposals.applied());
        if batch.early != early {
            self.early.add(now, admitted, early, batch.early);
            if queue.has_unproposed_deliveries() && early.includes_pending {
                self.batcher.pin_publishes();
            }
        }
        // A consumer that has not been reported yet, or is blocked until the claims arrive, may be waiting too.
        let may_have_consumer = (queue.is_relocating()
            || (self.phase.is_reattaching()
                && (!queue.consumers.has_capacity() || !queue.inventory.withheld().is_empty())))
            && queue.may_expire();
        if !queue.keeps_new_messages_for_read(now) && !queue.lanes.waits_for_mark() && !may_have_consumer {
            queue.mark_examined();
            queue.expire(now, &mut self.cache);
        }
        queue.inventory.reset_estimate();
        if !self.phase.is_taking_over()
            && (may_drop || (queue.has_length_limit() && !queue.has_unread_expiries(now)))
        {
            queue.enforce_limits(&mut self.cache);
        }
        queue.detach_arrivals();
        queue.release_spare_memory();
        queue.sample(now);
        queue.update_capacity(now);
        if queue.lanes.waits_for_mark() || queue.needs_mark_ahead() {
            self.proposals.request_mark(id);
        }
        if let Some(key @ (session, subscription)) = queue.consumers.newly_active() {
            let (order, active_since) = (queue.consumers.order(key), queue.consumers.active_since(key));
            let outcome = SubscribeOutcome::Subscribed;
            let frame =
                LeaderFrame::Subscribed { subscription, outcome, next_offset: None, order, active_since };
            self.sessions.send(session, frame, outputs);
        }
        for ((session, subscription), is_active) in queue.consumers.take_activity_changes() {
            self.sessions.send(session, LeaderFrame::Activity { subscription, is_active }, outputs);
        }
        let in_memory = !queue.lanes.uses_delivered_marks();
        let (mut messages, mut bytes) = (0, 0);
        let mut consumers = batch.consumers.as_slice();
        while let Some((key, others)) = consumers.split_first() {
            consumers = others;
            let key = *key;
            let (deliveries, keys) = queue.consumers.take_outbox(key);
            let uncommitted = (!keys.is_empty()).then_some(Uncommitted { keys, admitted, applied });
            if in_memory {
                messages += deliveries.len() as u64;
                bytes += deliveries.iter().map(|delivery| body_size(&delivery.message)).sum::<u64>();
            }
            let (session, subscription) = key;
            let active_since = queue.consumers.active_since(key);
            let more = others.iter().any(|(other, _)| *other == session);
            let frame =
                LeaderFrame::Deliver { subscription, queue: id, deliveries, active_since, more, uncommitted };
            self.sessions.send(session, frame, outputs);
        }
        for ((session, subscription), limit) in queue.finish_drains(now) {
            self.sessions.send(session, LeaderFrame::Drained { subscription, limit }, outputs);
        }
        for (get, delivery, remaining) in batch.gets {
            if let Some(of) = self.sessions.get_mut(&get.session) {
                of.holds_resources = true;
            }
            self.sessions.send(get.session, request::get_reply(get.request, delivery, remaining), outputs);
        }
        self.metrics.recent_waits_mut().assign(id, now);
        queue.store_deaths();
        if queue.has_side_lanes() {
            self.drive_side_lanes(id, outputs);
        }
        self.load(now, id, outputs);
        self.load_delayed(now, id, outputs);
        self.load_keys(id, outputs);
        self.record_removals(now, id, outputs);
        if expires {
            self.schedule_expiry(now, id);
        }
        if in_memory {
            self.set_pace(now, id, messages, bytes, outputs);
        }
    }

    fn load(&mut self, now: UnixMillis, id: QueueId, outputs: &mut Vec<Output>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        outputs.extend(queue.start_sizes_read().map(|read| read.into_output(id, 0)));
        let Some(request) = queue.start_next_load(now, &self.cache) else { return };
        if !self.cache.has_capacity(request.max_bytes) {
            self.unload_idle(id);
        }
        outputs.push(Output::Load {
            queue: LaneId::at(request.after).of(id),
            after: lane::stored(request.after),
            max_messages: request.max_messages,
            max_bytes: request.max_bytes,
        });
    }

    fn drive_side_lanes(&mut self, id: QueueId, outputs: &mut Vec<Output>) {
        if self.queues.get(&id).is_some_and(|queue| queue.needs_cache_space(&self.cache)) {
            self.unload_idle(id);
        }
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.drive_side_lanes(&mut self.cache, self.batcher.side_changes(), outputs);
        }
    }

    /// Evicts the messages that no consumer is waiting for, if the cache exceeds its limit.
    pub fn shrink_cache(&mut self) {
        if !self.cache.has_capacity(0) {
            self.unload_idle(QueueId(0));
        }
    }

    /// Frees cache space for queues that have waiting consumers. `current` is the queue that is being served.
    fn unload_idle(&mut self, current: QueueId) {
        self.worklist.retain_cached(|id| {
            let Some(queue) = self.queues.get_mut(id) else { return false };
            if !queue.has_demand() {
                queue.unload(&mut self.cache);
                // Any other queue is served again when it next caches a message.
                queue.hosting.set_cached(*id == current);
            }
            queue.hosting.may_be_cached()
        });
    }
}
