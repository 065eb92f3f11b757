//! Adds and removes consumers, and deletes an auto-delete queue when its last consumer leaves.

use warren_proto::session::{LeaderFrame, Subscribe, SubscribeOutcome};
use warren_types::{QueueId, SessionId, SubscriptionId, UnixMillis};

use super::HostLeader;
use super::delivery_counter::DeliveryCounter;
use super::phase::Phase;
use crate::lane::LaneId;
use crate::queue::{Consumer, ConsumerKey, Consumers, SubscribeContext};
use crate::{Output, QueueDirectory};

impl HostLeader {
    pub(super) fn update_consumer(
        &mut self,
        session: SessionId,
        subscription: SubscriptionId,
        change: impl FnOnce(&mut Consumer),
    ) {
        self.update_consumers(session, subscription, |consumers, key| {
            consumers.update(key, change);
        });
    }

    /// Changes the consumers of the queue that `subscription` consumes from, and schedules deliveries.
    pub(super) fn update_consumers(
        &mut self,
        session: SessionId,
        subscription: SubscriptionId,
        change: impl FnOnce(&mut Consumers, ConsumerKey),
    ) {
        let Some(id) = self.sessions.get(&session).and_then(|of| of.subscriptions.get(&subscription)) else {
            return;
        };
        if let Some(queue) = self.queues.get_mut(id) {
            change(&mut queue.consumers, (session, subscription));
            self.worklist.touch(queue);
        }
    }

    pub(super) fn subscribe(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        subscribe: &Subscribe,
        counter: &mut DeliveryCounter,
        outputs: &mut Vec<Output>,
    ) {
        if !self.postpone_subscription(session, subscribe) {
            self.decide_subscription(now, directory, session, subscribe, counter, outputs);
        }
    }

    pub(super) fn decide_subscription(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        subscribe: &Subscribe,
        counter: &mut DeliveryCounter,
        outputs: &mut Vec<Output>,
    ) {
        let outcome = self.try_subscribe(now, directory, session, subscribe, counter);
        let subscription = subscribe.subscription;
        let mut next_offset = None;
        if let Some(offset) = subscribe.offset
            && outcome == SubscribeOutcome::Subscribed
            && let Some(queue) = self.queues.get_mut(&subscribe.queue)
        {
            next_offset = queue.read_from((session, subscription), offset, subscribe.filter.as_ref());
        }
        let order = self
            .queues
            .get(&subscribe.queue)
            .map_or(0, |queue| queue.consumers.order((session, subscription)));
        let frame = LeaderFrame::Subscribed { subscription, outcome, next_offset, order, active_since: 0 };
        self.sessions.send(session, frame, outputs);
    }

    fn try_subscribe(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        subscribe: &Subscribe,
        counter: &mut DeliveryCounter,
    ) -> SubscribeOutcome {
        let key = (session, subscribe.subscription);
        let spec = directory.queue(subscribe.queue);
        if spec.is_none() && subscribe.queue <= directory.newest() {
            return SubscribeOutcome::NoQueue;
        }
        let recovery = self.phase.is_taking_over();
        let term = self.config.term;
        let may_hold =
            self.sessions.get(&session).is_none_or(|of| subscribe.subscription <= of.highest_subscription);
        let Some(queue) = self.queue(now, subscribe.queue, directory) else {
            return SubscribeOutcome::NoQueue;
        };
        let known = queue.consumers.contains(key);
        if !known && queue.usage.deletion().is_decided() {
            return SubscribeOutcome::NoQueue;
        }
        if queue.consumers.refuses(key, subscribe.exclusive) {
            return SubscribeOutcome::ExclusiveUse;
        }
        let by_priority = queue.settings.active_by_priority;
        let deferred = queue.lanes.waits_for_mark() && queue.consumers.has_capacity();
        queue.consumers.add(session, subscribe, SubscribeContext { recovery, term, by_priority, deferred });
        queue.usage.record_use(now);
        let is_ranked =
            subscribe.priority != 0 || (subscribe.exclusive && directory.may_share(subscribe.queue));
        let record_rank = is_ranked && queue.mark_ranked();
        // A queue that is not in this node's catalogue yet might be auto-delete.
        let record_use = !queue.usage.had_consumer() && spec.is_none_or(|spec| spec.auto_delete);
        queue.usage.record_consumer(record_use);
        if !known && may_hold && !queue.schedule.is_stream() {
            // The consumer may hold deliveries from before its session reattached. They are counted now, so that a
            // higher-priority consumer does not replace it too early.
            let unacked = counter.count(queue, key);
            queue.consumers.update(key, |consumer| consumer.unacked = unacked);
        }
        let id = subscribe.queue;
        self.touch(id);
        self.reservations.on_subscribed(id, session, &subscribe.actor);
        if record_rank {
            self.batcher.mark_used(LaneId::STATE.of(id));
        }
        if record_use {
            self.batcher.mark_used(id);
        }
        if let Some(of) = self.sessions.get_mut(&session) {
            of.holds_resources = true;
            of.highest_subscription = of.highest_subscription.max(subscribe.subscription);
            of.subscriptions.insert(subscribe.subscription, id);
        }
        SubscribeOutcome::Subscribed
    }

    pub(super) fn unsubscribe(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        subscription: SubscriptionId,
    ) {
        if let Phase::TakingOver(takeover) = &mut self.phase {
            takeover.cancel_subscription((session, subscription));
        }
        let Some(id) = self.sessions.get_mut(&session).and_then(|of| of.subscriptions.remove(&subscription))
        else {
            return;
        };
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.remember_consumer((session, subscription));
        if let Some(consumer) = queue.consumers.actor(Some((session, subscription))) {
            self.reservations.on_unsubscribed(id, session, &consumer);
        }
        if queue.consumers.remove((session, subscription)) {
            queue.stop_reading((session, subscription));
            queue.usage.record_use(now);
            self.worklist.touch(queue);
            self.auto_delete(now, directory, id);
        }
    }

    /// Requests the deletion of an auto-delete queue that has had consumers and has none left.
    pub(super) fn auto_delete(&mut self, now: UnixMillis, directory: &dyn QueueDirectory, id: QueueId) {
        if let Phase::TakingOver(takeover) = &mut self.phase {
            return takeover.postpone_auto_delete(id);
        }
        // Consumers leave an evacuated queue in order to follow it.
        let has_moved_away = self.is_evacuating || self.has_moved_away(id, directory);
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.usage.deletion().is_decided() || !queue.usage.had_consumer() || !queue.consumers.is_empty() {
            return;
        }
        if directory.queue(id).is_some_and(|spec| spec.auto_delete) && !has_moved_away {
            if queue.settings.is_linked {
                self.admission.migrations_mut().defer_auto_delete(id);
                return;
            }
            if !self.reservations.postpone_auto_delete(now, id) {
                self.delete_unused(now, directory, id);
            }
        }
    }
}
