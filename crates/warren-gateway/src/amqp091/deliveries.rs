//! Events from the rest of the node for this client: deliveries, confirms, cancellations.

use warren_amqp::Delivered;
use warren_broker::client::{ClientEvent, Confirmation};
use warren_proto::session::Delivery;
use warren_types::request::{ReturnReason, Settlement};
use warren_types::{AckMode, DeliveryRef, PublishToken, QueueHost, QueueId, SubscriptionId};

use super::consumer_timeout::UNSEEN_MAX_MS;
use super::{Connection, Wire};

impl Connection {
    pub(super) fn take_events(&mut self, events: &mut Vec<ClientEvent>) {
        self.put_in_order(events);
        for event in events.drain(..) {
            match event {
                ClientEvent::Confirmed(tokens) => self.on_confirms(&tokens, Confirmation::Taken),
                ClientEvent::Rejected(tokens) => self.on_confirms(&tokens, Confirmation::Refused),
                ClientEvent::QueueGone(token, message) => {
                    let Self { client, machine, out, .. } = self;
                    client.on_queue_gone(token, message, &mut Wire { machine, out });
                }
                ClientEvent::Deliver { subscription, host, queue, deliveries } => {
                    if self.drain.is_some() || self.requests.begins(subscription) {
                        self.deferred.deliveries.push((subscription, host, queue, deliveries));
                    } else {
                        self.deliver(subscription, host, queue, deliveries);
                    }
                }
                ClientEvent::Cancelled(subscription) => self.cancel_in_turn(subscription),
                ClientEvent::Describe(tell) => {
                    // The caller may have given up.
                    let _gone = tell.send(self.describe());
                }
                ClientEvent::AlarmsOver => self.unblock(),
                ClientEvent::CheckMemoryPermit => self.check_memory_permit(),
                // AMQP's connections claim no names.
                ClientEvent::Replaced { .. } => {}
                // A second close would end the wait for the deletion of exclusive queues.
                ClientEvent::Close(_) if self.ending.is_some() => {}
                ClientEvent::Close(error) => self.on_close_request(error),
            }
        }
    }

    /// Takes urgent events, even while the client does not read what is written: otherwise such a connection
    /// could not be closed.
    pub(super) fn take_urgent(&mut self) {
        let (mut urgent, mut before) = (Vec::new(), Vec::new());
        let mailbox = self.client.events();
        mailbox.take(&mut urgent, |event| {
            matches!(event, ClientEvent::Close(_) | ClientEvent::CheckMemoryPermit)
        });
        if urgent.iter().any(|event| matches!(event, ClientEvent::Close(_))) {
            // Confirms are written before the close. Deliveries are requeued.
            mailbox.take(&mut before, |event| !matches!(event, ClientEvent::Deliver { .. }));
        }
        self.take_events(&mut before);
        self.take_events(&mut urgent);
    }

    /// Sorts deliveries from one queue to several consumers of a channel: they are written in the queue's
    /// order, not consumer by consumer.
    fn put_in_order(&self, events: &mut Vec<ClientEvent>) {
        let of = |event: &ClientEvent| match event {
            ClientEvent::Deliver { subscription, queue, .. } => Some((*subscription, *queue)),
            _ => None,
        };
        let share = |pair: &[ClientEvent]| match pair {
            [one, next] => {
                matches!((of(one), of(next)), (Some((a, from)), Some((b, same))) if a != b && from == same)
            }
            _ => false,
        };
        if !events.windows(2).any(share) {
            return;
        }
        let place = |event: &ClientEvent| match event {
            ClientEvent::Deliver { subscription, queue, deliveries, .. }
                if deliveries
                    .is_sorted_by_key(|delivery| warren_broker::serving_order(delivery.position)) =>
            {
                self.client.consumer(*subscription).map(|consumer| (consumer.channel, *queue))
            }
            _ => None,
        };
        let mut ordered = Vec::with_capacity(events.len());
        let mut rest = std::mem::take(events).into_iter().peekable();
        while let Some(event) = rest.next() {
            let Some(of) = place(&event) else {
                ordered.push(event);
                continue;
            };
            let mut together = vec![event];
            while let Some(next) = rest.next_if(|next| place(next) == Some(of)) {
                together.push(next);
            }
            if together.len() > 1 {
                interleave(together, &mut ordered)
            } else {
                ordered.append(&mut together)
            }
        }
        *events = ordered;
    }

    /// Takes deliveries that had to wait until an answer was written.
    pub(super) fn take_deferred(&mut self) {
        for deferred in std::mem::take(&mut self.deferred.deliveries) {
            if self.drain.is_some() || self.requests.begins(deferred.0) {
                self.deferred.deliveries.push(deferred);
            } else {
                let (subscription, host, queue, deliveries) = deferred;
                self.deliver(subscription, host, queue, deliveries);
            }
        }
        for subscription in std::mem::take(&mut self.deferred.cancelled) {
            self.cancel_in_turn(subscription);
        }
    }

    /// Cancels a consumer whose queue was deleted. If its channel waits for an answer, the client is told
    /// after that.
    pub(super) fn cancel_in_turn(&mut self, subscription: SubscriptionId) {
        let consumer = self.client.consumer(subscription);
        let asks = consumer.is_some_and(|consumer| self.requests.is_asked_by(consumer.channel));
        if self.requests.begins(subscription) || asks {
            self.deferred.cancelled.push(subscription);
        } else {
            self.on_cancelled(subscription);
        }
    }

    fn on_cancelled(&mut self, subscription: SubscriptionId) {
        if let Some(consumer) = self.client.forget_consumer(subscription) {
            self.machine.cancel_consumer(consumer.channel, subscription, &mut self.out);
        }
    }

    pub(super) fn deliver(
        &mut self,
        subscription: SubscriptionId,
        host: QueueHost,
        queue: QueueId,
        deliveries: Vec<Delivery>,
    ) {
        let consumer = self.client.consumer_at(subscription, host);
        let (mut not_taken, mut waits) = (Vec::new(), false);
        let is_traced = self.client.is_traced();
        let mut traced = Vec::new();
        let (mut taken, mut redelivered) = (0, 0);
        for delivery in deliveries {
            let source =
                DeliveryRef { host, queue, position: delivery.position, subscription: Some(subscription) };
            let delivered = consumer.map(|consumer| {
                self.machine.deliver(
                    consumer.channel,
                    subscription,
                    source,
                    delivery.redelivered,
                    consumer.counts_of(&delivery),
                    &delivery.message,
                    &mut self.out,
                )
            });
            match delivered {
                Some(delivered @ (Delivered::Written | Delivered::Waiting)) => {
                    waits |= delivered == Delivered::Waiting;
                    taken += 1;
                    redelivered += u64::from(delivery.redelivered);
                    if let (true, Some(consumer)) = (is_traced, consumer) {
                        traced.push((consumer.channel, delivery.redelivered, delivery.message));
                    }
                }
                Some(Delivered::NoConsumer) | None => not_taken.push(source),
            }
        }
        if let (Some(consumer), 1..) = (consumer, taken) {
            self.client.count_delivered(consumer.channel, subscription, taken, redelivered);
        }
        self.client.return_deliveries(&not_taken, ReturnReason::NeverDelivered);
        if consumer.is_none() {
            // The consumer has ended, but this host may not know, since the queue may just have moved there.
            self.client.unsubscribe_stray(subscription, host);
        }
        if waits {
            self.check_timeouts_within(UNSEEN_MAX_MS);
        }
        self.client.trace_delivered(queue, &traced);
    }

    /// Reports deliveries that were written: leaders may send more, and those with automatic acknowledgement
    /// are settled.
    pub(super) fn report_handed_over(&mut self) {
        let resumed = self.machine.take_resumed();
        self.client.set_prefetch(&resumed);
        let handed_over = self.machine.take_handed_over();
        if handed_over.is_empty() {
            return;
        }
        let automatic = handed_over.iter().filter(|one| one.ack_mode == AckMode::Automatic);
        let settled: Vec<DeliveryRef> = automatic.map(|one| one.source).collect();
        self.client.settle(Settlement::Ack, &settled);
        self.client.credit(handed_over.iter().map(|one| (one.source, one.bytes)));
    }

    fn on_confirms(&mut self, tokens: &[PublishToken], confirmation: Confirmation) {
        let Self { client, machine, out, .. } = self;
        client.on_confirms(tokens, confirmation, &mut Wire { machine, out });
    }
}

/// Merges the deliveries in the order in which their queue serves them.
fn interleave(together: Vec<ClientEvent>, into: &mut Vec<ClientEvent>) {
    let mut all = Vec::new();
    for event in together {
        if let ClientEvent::Deliver { subscription, host, queue, deliveries } = event {
            all.extend(deliveries.into_iter().map(|delivery| (subscription, host, queue, delivery)));
        }
    }
    all.sort_by_key(|(.., delivery)| warren_broker::serving_order(delivery.position));
    for (subscription, host, queue, delivery) in all {
        match into.last_mut() {
            Some(ClientEvent::Deliver { subscription: same, queue: from, deliveries, .. })
                if *same == subscription && *from == queue =>
            {
                deliveries.push(delivery);
            }
            Some(_) | None => {
                let deliveries = vec![delivery];
                into.push(ClientEvent::Deliver { subscription, host, queue, deliveries });
            }
        }
    }
}
