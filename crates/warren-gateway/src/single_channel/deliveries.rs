//! The deliveries of one connection: held until the client or its protocol has settled them.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;
use warren_proto::session::Delivery;
use warren_types::request::{ReturnReason, Settlement};
use warren_types::{AckMode, DeliveryRef, QueueHost, QueueId, SubscriptionId};

use super::{CHANNEL, Event, SingleChannel, Work};

/// The shortest time between two looks at what is held.
const CHECK_EVERY_MIN: Duration = Duration::from_millis(500);

/// A delivery that the client or its protocol holds.
pub(super) struct Held {
    pub(super) since: Instant,
    pub(super) is_written: bool,
    pub(super) ack_mode: AckMode,
}

impl SingleChannel {
    /// Settles deliveries as the client asks.
    pub(crate) fn settle(&mut self, outcome: Settlement, deliveries: &[DeliveryRef]) {
        for delivery in deliveries {
            self.held.remove(delivery);
        }
        self.client.settle_in_turn(CHANNEL, outcome, deliveries.to_vec());
    }

    /// Acknowledges a delivery, and waits until that is recorded; false when the node stops before.
    pub(crate) fn settle_for_good(
        &mut self,
        delivery: DeliveryRef,
    ) -> impl Future<Output = bool> + Send + use<> {
        self.held.remove(&delivery);
        self.client.settle(Settlement::Ack, &[delivery]);
        self.client.recorded(delivery.host)
    }

    /// Returns deliveries that the client never got, to be delivered again without a mark.
    pub(crate) fn give_back(&mut self, deliveries: &[DeliveryRef]) {
        for delivery in deliveries {
            self.held.remove(delivery);
        }
        self.client.return_deliveries(deliveries, ReturnReason::NeverDelivered);
    }

    /// Notes that deliveries were written to the client, each with its bytes: there is room for others. Those
    /// that need no acknowledgement are settled.
    pub(crate) fn written(&mut self, deliveries: &[(DeliveryRef, usize)]) {
        let mut settled = Vec::new();
        for (source, _) in deliveries {
            match self.held.get_mut(source) {
                Some(held) if held.ack_mode == AckMode::Automatic => settled.push(*source),
                Some(held) => held.is_written = true,
                None => {}
            }
        }
        for source in &settled {
            self.held.remove(source);
        }
        self.client.settle(Settlement::Ack, &settled);
        self.client.credit(deliveries.iter().copied());
    }

    /// Ends a consumer. What it holds can still be settled.
    pub(crate) fn cancel(&mut self, subscription: SubscriptionId) {
        if let Some(consumer) = self.client.unsubscribe(subscription) {
            self.waiting.push_back(Work::AwaitAutoDelete(consumer));
        }
        self.automatic.remove(&subscription);
    }

    pub(super) fn deliver(
        &mut self,
        subscription: SubscriptionId,
        host: QueueHost,
        queue: QueueId,
        deliveries: Vec<Delivery>,
    ) {
        let Some(consumer) = self.client.consumer_at(subscription, host) else {
            self.client.return_unseen(host, queue, &deliveries);
            // The queue may have moved to a host that does not know that the consumer has ended.
            self.client.unsubscribe_stray(subscription, host);
            return;
        };
        let automatic = self.automatic.contains(&subscription);
        let ack_mode = if automatic { AckMode::Automatic } else { AckMode::Manual };
        let redelivered = deliveries.iter().filter(|delivery| delivery.redelivered).count();
        self.client.count_delivered(CHANNEL, subscription, deliveries.len() as u64, redelivered as u64);
        if self.client.is_traced() {
            let traced = deliveries.iter();
            let traced = traced.map(|delivery| (CHANNEL, delivery.redelivered, delivery.message.clone()));
            self.client.trace_delivered(queue, &traced.collect::<Vec<_>>());
        }
        let since = Instant::now();
        for delivery in deliveries {
            let source =
                DeliveryRef { host, queue, position: delivery.position, subscription: Some(subscription) };
            self.held.insert(source, Held { since, is_written: false, ack_mode });
            let counts = consumer.counts_of(&delivery);
            let Delivery { redelivered, message, .. } = delivery;
            self.results.events.push(Event::Delivered { subscription, source, redelivered, counts, message });
        }
    }

    /// Makes the checks frequent enough for this timeout in milliseconds; 0 is no timeout.
    pub(super) fn check_within(&mut self, timeout_ms: u64) {
        if timeout_ms > 0 {
            let every = Duration::from_millis(timeout_ms / 2).max(CHECK_EVERY_MIN);
            if every < self.check_every {
                self.check_every = every;
                self.check = None;
            }
        }
    }

    pub(super) fn set_check(&mut self) {
        if self.held.is_empty() {
            self.check = None;
        } else if self.check.is_none() {
            self.check = Some(Box::pin(tokio::time::sleep(self.check_every)));
        }
    }

    /// Ends consumers that hold a delivery for too long.
    pub(super) fn check_overdue(&mut self) {
        let held = &self.held;
        let (overdue, shortest) = self.client.with_timeouts(|timeout_of| {
            let mut overdue: Vec<DeliveryRef> = Vec::new();
            for (source, held) in held.iter().filter(|(_, held)| held.ack_mode == AckMode::Manual) {
                let timeout_ms = timeout_of(source);
                if timeout_ms > 0 && held.since.elapsed() > Duration::from_millis(timeout_ms) {
                    overdue.push(*source);
                }
            }
            overdue
        });
        self.check_within(shortest);
        let consumers: HashSet<SubscriptionId> =
            overdue.iter().filter_map(|source| source.subscription).collect();
        for subscription in consumers {
            // The consumer ends first: what is requeued must not be delivered to it again.
            self.client.unsubscribe(subscription);
            self.results.events.push(Event::Overdue(subscription));
        }
        for source in &overdue {
            self.held.remove(source);
        }
        self.client.return_deliveries(&overdue, ReturnReason::Requeued);
    }
}
