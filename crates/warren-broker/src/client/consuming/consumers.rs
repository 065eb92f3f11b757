//! Tracks a connection's consumers and the hosts of their queues, and settles their deliveries.

use std::collections::HashMap;
use std::sync::Arc;

use warren_api::calls::ConsumerInfo;
use warren_proto::session::{Delivery, PREFETCH_PAUSED};
use warren_types::connection::DeliveryOrigin;
use warren_types::request::{Reply, ReturnReason, Settlement};
use warren_types::{
    AckMode, ChannelNumber, DeliveryRef, Position, QueueHost, QueueId, ShortStr, SubscriptionId,
};

use super::consumer_timeout::{consumer_timeout_ms, timeout_argument_ms};
use super::credit::CreditRequests;
use crate::audit::Protocol;
use crate::client::requests::performed::{Effect, RequestResult};
use crate::client::{Client, Mode};
use crate::session::handle::SessionInput;

/// The connection's state for one active consumer.
#[derive(Clone, Copy, Debug)]
pub(in crate::client) struct Consumer {
    /// The consumer's channel.
    pub(in crate::client) channel: ChannelNumber,
    pub(in crate::client) ack_mode: AckMode,
    host: QueueHost,
    pub(in crate::client) queue: QueueId,
    /// Whether the queue may be auto-deleted when its last consumer is cancelled.
    auto_delete: bool,
    reads_stream: bool,
    /// The consumer's own `x-consumer-timeout`, in milliseconds.
    timeout_ms: Option<u64>,
    pub(super) credit: CreditRequests,
}

impl Consumer {
    pub(in crate::client) fn origin(
        &self,
        subscription: SubscriptionId,
        queue: QueueId,
        reports_counts: bool,
    ) -> DeliveryOrigin {
        let Self { channel, host, reads_stream, .. } = *self;
        DeliveryOrigin { channel, subscription, host, queue, reports_counts, is_stream: reads_stream }
    }
}

/// A connection's consumers, by subscription ID.
#[derive(Default)]
pub(in crate::client) struct Consumers {
    registered: HashMap<SubscriptionId, Consumer>,
    /// Consumer details for listings. Direct reply-to consumers are not included.
    listing_info: HashMap<SubscriptionId, ConsumerInfo>,
    /// The ack mode and the queue of each channel's in-flight `basic.get`.
    gets: HashMap<ChannelNumber, (AckMode, Option<QueueId>)>,
}

impl Client {
    /// Looks up the consumer of a delivery, and records its host. A transient queue moves to another host if
    /// its node is lost.
    pub(in crate::client) fn update_consumer_host(
        &mut self,
        subscription: SubscriptionId,
        host: QueueHost,
    ) -> Option<Consumer> {
        let consumer = self.consumers.registered.get_mut(&subscription)?;
        consumer.host = host;
        Some(*consumer)
    }

    /// Records how far a consumer has read a stream, for listings.
    pub(in crate::client) fn record_offset(&mut self, subscription: SubscriptionId, offset: u64) {
        if let Some(info) = self.consumers.listing_info.get_mut(&subscription) {
            info.offset = Some(offset);
        }
    }

    /// Looks up a consumer.
    #[must_use]
    pub(in crate::client) fn consumer(&self, subscription: SubscriptionId) -> Option<Consumer> {
        self.consumers.registered.get(&subscription).copied()
    }

    /// Returns the consumers that set their own timeout, each with that timeout in milliseconds.
    pub(in crate::client) fn timeout_overrides(&self) -> impl Iterator<Item = (SubscriptionId, u64)> {
        self.consumers
            .registered
            .iter()
            .filter_map(|(subscription, consumer)| Some((*subscription, consumer.timeout_ms?)))
    }

    pub(in crate::client) fn subscriptions(&self) -> Vec<SubscriptionId> {
        self.consumers.registered.keys().copied().collect()
    }

    pub(in crate::client) fn unsubscribe_all(&mut self) {
        for subscription in self.subscriptions() {
            self.unsubscribe(subscription);
        }
    }

    /// Returns the details of a channel's consumers, for listings.
    #[must_use]
    pub(in crate::client) fn consumers_of(&self, channel: ChannelNumber) -> Vec<ConsumerInfo> {
        let listing_info = self.consumers.listing_info.iter();
        let of_channel = listing_info.filter(|(subscription, _)| {
            self.consumers
                .registered
                .get(subscription)
                .is_some_and(|registered| registered.channel == channel)
        });
        of_channel.map(|(_, info)| info.clone()).collect()
    }

    /// Records the acknowledgement mode of a channel's `basic.get`.
    pub(in crate::client) fn gets(
        &mut self,
        channel: ChannelNumber,
        ack_mode: AckMode,
        queue: Option<QueueId>,
    ) {
        self.consumers.gets.insert(channel, (ack_mode, queue));
    }

    /// Applies the result of a request to the connection's state before the response is sent to the client.
    pub(in crate::client) fn apply_result(&mut self, channel: ChannelNumber, performed: &mut RequestResult) {
        self.audit_access_error("request", performed.reply.as_ref().err());
        if performed.reply.is_err() {
            self.forget_destination();
        }

        match std::mem::replace(&mut performed.effect, Effect::Nothing) {
            Effect::Binding if self.owns_queues => self.watch_access(),
            Effect::Nothing | Effect::Binding | Effect::Rechecked => {}
            Effect::Owner => self.owns_queues = true,
            Effect::Consumer { subscription, host, queue, auto_delete, reads, timeout_ms, info } => {
                if reads {
                    self.caller.broker.stream_readers.begin(subscription);
                }
                self.watch_timeouts(queue, timeout_ms);
                let ack_mode = if info.ack_required { AckMode::Manual } else { AckMode::Automatic };
                let timeout_ms = timeout_argument_ms(&info.arguments);
                self.report_consumer(subscription, channel, &info);
                self.consumers.listing_info.insert(subscription, *info);
                let consumer = Consumer {
                    channel,
                    ack_mode,
                    host,
                    queue,
                    auto_delete,
                    reads_stream: reads,
                    timeout_ms,
                    credit: CreditRequests::default(),
                };
                self.add_consumer(subscription, consumer);
            }
            Effect::ReplyConsumer { subscription, queue } => {
                let consumer = Consumer {
                    channel,
                    ack_mode: AckMode::Automatic,
                    host: queue.host,
                    queue: queue.id,
                    auto_delete: true,
                    reads_stream: false,
                    timeout_ms: None,
                    credit: CreditRequests::default(),
                };
                self.add_consumer(subscription, consumer);
                // An AMQP 1.0 client is told the queue's name, and sets `reply-to` itself.
                if let (Some(publisher), Ok(name)) = (&mut self.publisher, ShortStr::try_from(&*queue.name))
                    && self.protocol != Protocol::Amqp10
                {
                    publisher.enable_direct_reply(channel, subscription, name);
                }
            }
            Effect::NoConsumer { subscription } => {
                self.remove_consumer(subscription);
            }
        }
        let (asked, polled) = self.consumers.gets.remove(&channel).unzip();
        if let Ok(Reply::Got(None)) = &performed.reply {
            self.count_consumed(channel, polled.flatten().unwrap_or_default(), |counts| {
                counts.get_empty += 1
            });
        }
        if let Ok(Reply::Got(Some(got))) = &mut performed.reply {
            self.inbox.convert(&mut got.message);
            let redelivered = u64::from(got.redelivered);
            let automatic = asked == Some(AckMode::Automatic);
            self.count_consumed(channel, got.source.queue, |counts| {
                *(if automatic { &mut counts.get_no_ack } else { &mut counts.get }) += 1;
                counts.redeliver += redelivered;
            });
            let queue = got.source.queue;
            if !automatic {
                self.watch_fetched(got.source);
            }
            if self.is_traced() {
                self.trace_delivered(queue, &[(channel, got.redelivered, got.message.clone())]);
            }
        }
    }

    /// Returns the consumer timeout that currently applies to a consumer, or to `basic.get`.
    pub(in crate::client) fn timeout_ms(&self, queue: QueueId, consumer: Option<SubscriptionId>) -> u64 {
        consumer.and_then(|subscription| self.consumer(subscription)?.timeout_ms).unwrap_or_else(|| {
            let (broker, catalogue) = (&self.caller.broker, self.caller.broker.catalogue().read());
            catalogue.queue_by_id(queue).map_or(0, |spec| consumer_timeout_ms(broker, &catalogue, spec))
        })
    }

    /// Starts the consumer timeout for a message fetched with `basic.get`.
    fn watch_fetched(&mut self, source: DeliveryRef) {
        if !self.entry.consumed_queues.lock().contains(&source.queue) {
            self.watch_timeouts(source.queue, self.timeout_ms(source.queue, None));
        }
        if self.mode == Mode::Sequential {
            self.unacked.insert(std::iter::once(source), AckMode::Manual, true);
            self.timeouts.arm();
        }
    }

    fn add_consumer(&mut self, subscription: SubscriptionId, consumer: Consumer) {
        self.consumers.registered.insert(subscription, consumer);
        self.watch_consumer(subscription);
        self.entry.set_consumers(self.consumers.registered.len());
    }

    /// Removes a consumer whose queue was deleted.
    pub(in crate::client) fn remove_consumer(&mut self, subscription: SubscriptionId) -> Option<Consumer> {
        if let Some(publisher) = &mut self.publisher {
            publisher.disable_direct_reply(subscription);
        }
        self.consumers.listing_info.remove(&subscription);
        self.access.on_consumer_removed(subscription);
        self.report_consumer_removed(subscription);
        let consumer = self.consumers.registered.remove(&subscription)?;
        self.entry.set_consumers(self.consumers.registered.len());
        if consumer.reads_stream {
            self.caller.broker.stream_readers.end(subscription);
        }
        Some(consumer)
    }

    /// Cancels a consumer, so that it receives no more deliveries. Its unacknowledged deliveries are not
    /// requeued.
    pub(in crate::client) fn unsubscribe(&mut self, subscription: SubscriptionId) -> Option<Consumer> {
        let consumer = self.remove_consumer(subscription)?;
        self.send_to_consumer_host(&consumer, || SessionInput::Unsubscribe(subscription));
        Some(consumer)
    }

    /// Waits briefly for a consumer's queue to deliver as many of the already published messages as it can.
    pub(in crate::client) fn await_deliveries(
        &self,
        consumer: &Consumer,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (broker, consumer) = (Arc::clone(&self.caller.broker), *consumer);
        async move { broker.wait_for_deliveries(consumer.host, consumer.queue).await }
    }

    /// Waits briefly for an auto-delete queue to be deleted after its last consumer was cancelled. Clients
    /// may rely on the queue being gone.
    pub(in crate::client) fn await_auto_delete(
        &self,
        consumer: &Consumer,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (broker, consumer) = (Arc::clone(&self.caller.broker), *consumer);
        async move {
            if consumer.auto_delete {
                broker.wait_for_auto_delete(consumer.queue).await;
            }
        }
    }

    /// Settles deliveries.
    pub(in crate::client) fn settle(&mut self, outcome: Settlement, deliveries: &[DeliveryRef]) {
        match outcome {
            Settlement::Ack | Settlement::Reject => {
                let rejected = outcome == Settlement::Reject;
                if rejected {
                    deliveries.iter().for_each(|delivery| self.barrier.rejected(delivery));
                }
                for (host, queue, positions) in by_queue(deliveries) {
                    self.send(host, SessionInput::Settle { queue, positions, rejected });
                }
            }
            Settlement::Discard => {
                deliveries.iter().for_each(|delivery| self.barrier.rejected(delivery));
                for (host, queue, positions) in by_queue(deliveries) {
                    self.send(host, SessionInput::Discard { queue, positions });
                }
            }
            Settlement::Requeue { failed } => {
                if failed {
                    // The queue may dead-letter the messages, if their deliveries have failed too often.
                    deliveries.iter().for_each(|delivery| self.barrier.rejected(delivery));
                }
                let reason = if failed { ReturnReason::Failed } else { ReturnReason::Requeued };
                self.return_deliveries(deliveries, reason);
            }
        }
    }

    /// Returns deliveries to their queues.
    pub(in crate::client) fn return_deliveries(&mut self, deliveries: &[DeliveryRef], reason: ReturnReason) {
        for (host, queue, positions) in by_queue(deliveries) {
            self.send(host, SessionInput::Return { queue, positions, reason });
        }
    }

    /// Returns deliveries that the client has not received.
    pub(in crate::client) fn return_unsent(
        &mut self,
        host: QueueHost,
        queue: QueueId,
        deliveries: &[Delivery],
    ) {
        let positions = deliveries.iter().map(|delivery| delivery.position).collect();
        self.send(host, SessionInput::never_delivered(queue, positions));
    }

    /// Replenishes consumer credit for deliveries that were written to the client. `sent` yields each
    /// delivery with its size.
    pub(in crate::client) fn credit(&mut self, sent: impl Iterator<Item = (DeliveryRef, usize)>) {
        let mut credits: Vec<(SubscriptionId, QueueHost, u32, u64)> = Vec::new();
        for (source, size) in sent {
            let Some(subscription) = source.subscription else { continue };
            match credits.iter_mut().rev().find(|(registered, ..)| *registered == subscription) {
                Some((_, _, messages, bytes)) => {
                    *messages += 1;
                    *bytes += size as u64;
                }
                None => credits.push((subscription, source.host, 1, size as u64)),
            }
        }
        for (subscription, host, messages, bytes) in credits {
            self.send(host, SessionInput::Credit { subscription, messages, bytes });
        }
    }

    /// Sets each consumer's limit on unacknowledged deliveries; 0 is unlimited.
    pub(in crate::client) fn set_prefetch(&mut self, limits: &[(SubscriptionId, u16)]) {
        for (subscription, limit) in limits {
            self.limit(*subscription, u32::from(*limit));
        }
    }

    /// Changes a consumer's pending credit requests, and returns the consumer.
    pub(super) fn update_credit(
        &mut self,
        subscription: SubscriptionId,
        change: impl FnOnce(&mut CreditRequests),
    ) -> Option<Consumer> {
        let consumer = self.consumers.registered.get_mut(&subscription)?;
        change(&mut consumer.credit);
        Some(*consumer)
    }

    /// Stops a consumer's deliveries until its prefetch is set again.
    pub(in crate::client) fn pause_consumer(&mut self, subscription: SubscriptionId) {
        self.limit(subscription, PREFETCH_PAUSED);
    }

    fn limit(&mut self, subscription: SubscriptionId, prefetch: u32) {
        if let Some(consumer) = self.consumer(subscription) {
            self.send_to_consumer_host(&consumer, || SessionInput::SetPrefetch { subscription, prefetch });
        }
    }

    /// Sends an input for a consumer to its queue's host. If the queue has just moved, the input also goes to
    /// the previous host's session, which may still hold the consumer and must hand over its current state. A
    /// session that does not know the consumer ignores the input.
    pub(in crate::client) fn send_to_consumer_host(
        &mut self,
        consumer: &Consumer,
        input: impl Fn() -> SessionInput,
    ) {
        let host = self.host_of(consumer);
        if host != consumer.host {
            self.send(consumer.host, input());
        }
        self.send(host, input());
    }

    /// Returns the current host of the consumer's queue. A transient queue moves when its node is lost.
    fn host_of(&self, consumer: &Consumer) -> QueueHost {
        match consumer.host {
            QueueHost::Shard(_) => consumer.host,
            QueueHost::Node(..) => {
                let catalogue = self.caller.broker.catalogue().read();
                catalogue.queue_by_id(consumer.queue).map_or(consumer.host, |spec| spec.host)
            }
        }
    }
}

/// Groups deliveries by queue, preserving their order within each queue.
pub(super) fn by_queue(deliveries: &[DeliveryRef]) -> Vec<(QueueHost, QueueId, Vec<Position>)> {
    let mut groups: Vec<(QueueHost, QueueId, Vec<Position>)> = Vec::new();
    for delivery in deliveries {
        match groups.iter_mut().rev().find(|(_, queue, _)| *queue == delivery.queue) {
            Some((_, _, positions)) => positions.push(delivery.position),
            None => groups.push((delivery.host, delivery.queue, vec![delivery.position])),
        }
    }
    groups
}
