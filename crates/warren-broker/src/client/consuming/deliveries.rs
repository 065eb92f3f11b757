//! Passes deliveries and cancellations from the mailbox to the protocol, in the order that clients expect.

use std::collections::BTreeMap;

use warren_message::amqp10::to_amqp_091;
use warren_message::with_header;
use warren_queue::{serving_order, stream_offset};
use warren_types::connection::{Deliveries, Delivery, DeliveryOrigin, Event};
use warren_types::link::LinkEvent;
use warren_types::{AMQPValue, AckMode, Message, MessageFormat, QueueHost, QueueId, SubscriptionId};

use crate::audit::Protocol;
use crate::client::{Client, Mode};
use crate::connections::registry::ClientEvent;
use crate::session::handle::SessionInput;

type Batch = (SubscriptionId, QueueHost, QueueId, Vec<Delivery>);

/// Mailbox entries that have not been passed to the protocol layer yet.
#[derive(Default)]
pub(in crate::client) struct Inbox {
    /// The entries that are being handled. The buffer is reused.
    pub(in crate::client) received: Vec<ClientEvent>,
    /// Deliveries that arrived before the response to their consumer's `basic.consume`, or while the
    /// connection is draining.
    deferred: Vec<Batch>,
    /// Consumers whose queue was deleted while their channel was waiting for a response.
    cancelled: Vec<SubscriptionId>,
    /// Events that arrived before the response that started their consumer.
    pub(super) link_events: Vec<LinkEvent>,
    /// Whether the connection has been asked to close. A draining connection receives no more deliveries.
    pub(in crate::client) is_draining: bool,
    /// Whether the node is stopping, and leaves the messages of queues that outlive the connection to other consumers.
    pub(in crate::client) is_finishing: bool,
    /// The value of the client's [`NATIVE_MARKER_PROPERTY`](warren_types::NATIVE_MARKER_PROPERTY).
    pub(in crate::client) native_marker: Option<String>,
}

impl Inbox {
    /// Prepares a message for a protocol other than AMQP 1.0.
    pub(super) fn convert(&self, message: &mut Message) {
        match &self.native_marker {
            Some(marker) if message.format == MessageFormat::AMQP_10 => {
                message.properties =
                    with_header(&message.properties, marker, Some(&AMQPValue::Boolean(true)));
                message.format = MessageFormat::AMQP_091;
            }
            Some(_) | None => {
                let is_stamped = warren_message::has_received_time(message);
                to_amqp_091(message);
                if is_stamped {
                    message.format = MessageFormat::STAMPED;
                }
            }
        }
    }
}

impl Client {
    pub(in crate::client) fn deliver(&mut self, batch: Batch, events: &mut Vec<Event>) {
        if self.inbox.is_draining || self.requests.is_starting_consumer(batch.0) {
            return self.inbox.deferred.push(batch);
        }
        if self.inbox.is_finishing {
            // The consumer may be new, or may have changed its prefetch count.
            self.pause_if_queue_outlives_connection(batch.0);
        }
        let (subscription, host, queue, mut messages) = batch;
        let Some(consumer) = self.update_consumer_host(subscription, host) else {
            self.return_unsent(host, queue, &messages);
            // The queue may have just moved to a host that does not know that the consumer has ended.
            return self.send(host, SessionInput::Unsubscribe(subscription));
        };
        let redelivered = messages.iter().filter(|delivery| delivery.redelivered).count();
        // Only a quorum queue's leader sets this count, so it follows a conversion of the queue.
        let reports_counts = redelivered > 0 && messages.iter().any(|delivery| delivery.acquired_count > 0);
        let origin = consumer.origin(subscription, queue, reports_counts);
        if let Some(last) = messages.last().filter(|_| origin.is_stream) {
            self.record_offset(subscription, stream_offset(last.position));
        }
        self.count_consumed(consumer.channel, queue, |counts| {
            match consumer.ack_mode {
                AckMode::Automatic => counts.deliver_no_ack += messages.len() as u64,
                AckMode::Manual => counts.deliver += messages.len() as u64,
            }
            counts.redeliver += redelivered as u64;
        });
        if self.is_traced() {
            let traced = messages.iter().map(|one| (origin.channel, one.redelivered, one.message.clone()));
            self.trace_delivered(queue, &traced.collect::<Vec<_>>());
        }
        if self.protocol != Protocol::Amqp10 {
            self.convert_deliveries(origin, &mut messages);
        }
        if self.mode == Mode::Sequential {
            self.unacked.insert(
                messages.iter().map(|delivery| origin.source(delivery)),
                consumer.ack_mode,
                false,
            );
            self.timeouts.arm();
        }
        events.push(Event::Deliveries(Deliveries { origin, messages }));
    }

    /// Pauses the consumers at their leaders, which then serve other consumers. The deliveries in flight still reach
    /// the client, because they would be flagged if they returned behind later ones.
    pub(in crate::client) fn stop_deliveries(&mut self) {
        self.inbox.is_finishing = self.mode == Mode::Multiplexed;
        if self.inbox.is_finishing {
            self.subscriptions()
                .into_iter()
                .for_each(|subscription| self.pause_if_queue_outlives_connection(subscription));
        }
    }

    /// Withholds all further deliveries from a connection that is about to close.
    pub(in crate::client) fn start_draining(&mut self) {
        self.inbox.is_draining = self.mode == Mode::Multiplexed;
        if self.inbox.is_draining {
            self.subscriptions().into_iter().for_each(|subscription| self.pause_consumer(subscription));
        }
    }

    /// Pauses a consumer whose queue is sure to keep the messages that this connection does not take.
    fn pause_if_queue_outlives_connection(&mut self, subscription: SubscriptionId) {
        let outlives = self.consumer(subscription).is_some_and(|consumer| {
            let catalogue = self.caller.broker.catalogue().read();
            catalogue
                .queue_by_id(consumer.queue)
                .is_some_and(|spec| spec.exclusive.is_none() && !spec.auto_delete)
        });
        if outlives {
            self.pause_consumer(subscription);
        }
    }

    /// Converts AMQP 1.0 messages for another protocol. The protocol returns credit for the converted size, so the
    /// difference is returned here.
    fn convert_deliveries(
        &mut self,
        DeliveryOrigin { host, subscription, .. }: DeliveryOrigin,
        messages: &mut [Delivery],
    ) {
        let mut bytes = 0;
        for Delivery { message, .. } in
            messages.iter_mut().filter(|one| one.message.format == MessageFormat::AMQP_10)
        {
            let stored_bytes = message.size();
            self.inbox.convert(message);
            bytes += stored_bytes.saturating_sub(message.size()) as u64;
        }
        if bytes > 0 {
            self.send(host, SessionInput::Credit { subscription, messages: 0, bytes });
        }
    }

    /// Cancels a consumer whose queue was deleted. If its channel is waiting for a response, the cancellation
    /// is deferred until after that response.
    pub(in crate::client) fn on_cancelled(&mut self, subscription: SubscriptionId, events: &mut Vec<Event>) {
        let is_busy =
            self.consumer(subscription).is_some_and(|consumer| self.requests.has_channel(consumer.channel));
        if is_busy || self.requests.is_starting_consumer(subscription) {
            self.inbox.cancelled.push(subscription);
        } else if let Some(consumer) = self.remove_consumer(subscription) {
            events.push(Event::ConsumerCancelled(consumer.channel, subscription));
        }
    }

    /// Emits the deliveries and cancellations that were deferred until after a response.
    pub(in crate::client) fn release_deferred(&mut self, events: &mut Vec<Event>) {
        for event in std::mem::take(&mut self.inbox.link_events) {
            self.on_link_event(event, events);
        }
        for batch in std::mem::take(&mut self.inbox.deferred) {
            self.deliver(batch, events);
        }
        for subscription in std::mem::take(&mut self.inbox.cancelled) {
            self.on_cancelled(subscription, events);
        }
    }

    /// Requeues the deferred deliveries, which were never passed to the protocol layer.
    pub(in crate::client) fn requeue_deferred(&mut self) {
        (self.inbox.is_draining, self.inbox.is_finishing) = (false, false);
        // The leader flags a message that returns while a later one is still held, so each queue gets one return.
        let mut by_queue = BTreeMap::<_, Vec<Delivery>>::new();
        for (_, host, queue, messages) in std::mem::take(&mut self.inbox.deferred) {
            by_queue.entry((host, queue)).or_default().extend(messages);
        }
        for ((host, queue), mut messages) in by_queue {
            messages.sort_unstable_by_key(|delivery| delivery.position);
            self.return_unsent(host, queue, &messages);
        }
    }

    /// Sorts the deliveries from one queue to several consumers of a channel, so that they are written in the
    /// queue's order rather than consumer by consumer.
    pub(in crate::client) fn restore_queue_order(&self, events: &mut Vec<ClientEvent>) {
        let target = |event: &ClientEvent| match event {
            ClientEvent::Deliver { subscription, queue, .. } => Some((*subscription, *queue)),
            _ => None,
        };
        let share_a_queue = |pair: &[ClientEvent]| match pair {
            [one, next] => {
                matches!((target(one), target(next)), (Some(a), Some(b)) if a.0 != b.0 && a.1 == b.1)
            }
            _ => false,
        };
        if !events.windows(2).any(share_a_queue) {
            return;
        }
        let group_of = |event: &ClientEvent| match event {
            ClientEvent::Deliver { subscription, queue, deliveries, .. }
                if deliveries.is_sorted_by_key(|delivery| serving_order(delivery.position)) =>
            {
                self.consumer(*subscription).map(|consumer| (consumer.channel, *queue))
            }
            _ => None,
        };
        let mut rest = std::mem::replace(events, Vec::with_capacity(events.len())).into_iter().peekable();
        while let Some(event) = rest.next() {
            let Some(key) = group_of(&event) else {
                events.push(event);
                continue;
            };
            let mut group = vec![event];
            while let Some(next) = rest.next_if(|next| group_of(next) == Some(key)) {
                group.push(next);
            }
            if group.len() > 1 && is_each_consumer_sorted(&group) {
                interleave(group, events)
            } else {
                events.append(&mut group)
            }
        }
    }
}

/// Whether [`interleave`] would keep the order of each consumer's batches. A queue that has just started or stopped
/// ignoring priorities serves its lanes in another order.
fn is_each_consumer_sorted(group: &[ClientEvent]) -> bool {
    let mut latest = BTreeMap::new();
    group.iter().all(|event| {
        let ClientEvent::Deliver { subscription, deliveries, .. } = event else { return true };
        let [first, last] = [deliveries.first(), deliveries.last()]
            .map(|one| one.map(|delivery| serving_order(delivery.position)));
        latest.insert(*subscription, last).is_none_or(|earlier| earlier <= first)
    })
}

/// Merges deliveries in the order in which their queue serves them.
fn interleave(group: Vec<ClientEvent>, into: &mut Vec<ClientEvent>) {
    let mut all = Vec::new();
    for event in group {
        if let ClientEvent::Deliver { subscription, host, queue, deliveries } = event {
            all.extend(deliveries.into_iter().map(|delivery| (subscription, host, queue, delivery)));
        }
    }
    all.sort_by_key(|(.., delivery)| serving_order(delivery.position));
    for (subscription, host, queue, delivery) in all {
        match into.last_mut() {
            Some(ClientEvent::Deliver { subscription: same, queue: from, deliveries, .. })
                if *same == subscription && *from == queue =>
            {
                deliveries.push(delivery);
            }
            Some(_) | None => {
                into.push(ClientEvent::Deliver { subscription, host, queue, deliveries: vec![delivery] })
            }
        }
    }
}
