//! Assigns a tag to a delivery and writes it, or buffers it until the channel-wide prefetch allows it to be
//! sent. This module is independent of queues.

use std::collections::VecDeque;

pub use warren_types::connection::SentDelivery;
use warren_types::{AckMode, DeliveryRef, Message, SubscriptionId};

use super::{Channel, Context};
use crate::frame::{self, Content};
use warren_types::DeliveryCounts;
use warren_types::request::FetchedMessage;

/// The result of delivering a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    /// The delivery was written and will be reported by [`crate::Connection::take_sent`].
    Written,
    /// The delivery is buffered until the channel-wide prefetch allows it to be sent.
    Waiting,
    /// The channel or the consumer no longer exists. The caller must requeue the message.
    NoConsumer,
}

/// Deliveries that were blocked by the channel-wide prefetch for too long. They are returned to their queues
/// so that other consumers can receive them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reclaimed {
    /// Deliveries that never reached the client and must be requeued.
    pub deliveries: Vec<SentDelivery>,
    /// The channel's consumers. Pause them before the deliveries are requeued.
    pub subscriptions: Vec<SubscriptionId>,
}

/// A message to be delivered to a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Delivery<'a> {
    pub(crate) subscription: SubscriptionId,
    pub(crate) source: DeliveryRef,
    pub(crate) redelivered: bool,
    pub(crate) counts: DeliveryCounts,
    pub(crate) message: &'a Message,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) subscription: SubscriptionId,
    pub(super) source: DeliveryRef,
    redelivered: bool,
    counts: DeliveryCounts,
    message: Message,
    since_ms: u64,
}

impl Channel {
    pub(crate) fn deliver(&mut self, delivery: &Delivery<'_>, context: &mut Context<'_>) -> Delivered {
        let Some(consumer) = self.consumers.get(&delivery.subscription) else { return Delivered::NoConsumer };
        let manual = consumer.ack_mode == AckMode::Manual;
        self.has_settled_deliveries |= !manual;
        // Deliveries with automatic acknowledgement do not count against the prefetch, but they must not
        // overtake waiting deliveries.
        if !consumer.replies && (!self.has_capacity() || !self.waiting.is_empty()) {
            self.waiting.push_back(Waiting {
                subscription: delivery.subscription,
                source: delivery.source,
                redelivered: delivery.redelivered,
                counts: delivery.counts,
                message: delivery.message.clone(),
                since_ms: context.now_ms,
            });
            return Delivered::Waiting;
        }
        let tag = self.ledger.next_tag();
        if manual {
            self.ledger.hold(tag, delivery.source, true, context.now_ms);
        }
        let content =
            Content { message: delivery.message, frame_max: context.frame_max, counts: delivery.counts };
        let (channel, redelivered, out) = (self.number, delivery.redelivered, &mut *context.out);
        match &mut context.shared {
            Some(shared) => {
                frame::deliver_shared(channel, &consumer.tag, tag, redelivered, content, shared, out)
            }
            None => frame::deliver(channel, &consumer.tag, tag, redelivered, content, out),
        }
        context.sent.push(SentDelivery {
            source: delivery.source,
            ack_mode: consumer.ack_mode,
            bytes: delivery.message.size(),
        });
        Delivered::Written
    }

    fn has_capacity(&self) -> bool {
        self.channel_prefetch == 0 || self.ledger.counted() < usize::from(self.channel_prefetch)
    }

    /// Reclaims all waiting deliveries that match `can_requeue`, if the oldest of them has been waiting since
    /// `since_ms` or earlier. See [`crate::Connection::reclaim_waiting`].
    pub(crate) fn reclaim_waiting(
        &mut self,
        since_ms: u64,
        can_requeue: impl Fn(&DeliveryRef) -> bool,
    ) -> Option<Reclaimed> {
        let first = self.waiting.iter().find(|waiting| can_requeue(&waiting.source))?;
        if first.since_ms > since_ms {
            return None;
        }
        let (back, stay): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|waiting| can_requeue(&waiting.source));
        *self.waiting = stay;
        self.is_paused = true;
        let ack_mode = |subscription| {
            let consumer = self.consumers.get(subscription);
            consumer.map_or(AckMode::Manual, |consumer| consumer.ack_mode)
        };
        let deliveries = back.iter().map(|waiting| SentDelivery {
            source: waiting.source,
            ack_mode: ack_mode(&waiting.subscription),
            bytes: waiting.message.size(),
        });
        Some(Reclaimed {
            deliveries: deliveries.collect(),
            subscriptions: self
                .consumers
                .iter()
                .filter(|(_, consumer)| !consumer.replies)
                .map(|(subscription, _)| *subscription)
                .collect(),
        })
    }

    /// Writes waiting deliveries while the channel-wide prefetch allows it.
    pub(super) fn deliver_waiting(&mut self, context: &mut Context<'_>) {
        self.write_waiting(context);
        if self.is_paused && self.has_capacity() {
            self.is_paused = false;
            context.resumed.extend(self.consumers.iter().map(|(subscription, consumer)| {
                (*subscription, self.effective_prefetch(consumer.ack_mode, consumer.prefetch))
            }));
        }
    }

    fn write_waiting(&mut self, context: &mut Context<'_>) {
        if self.waiting.is_empty() {
            return;
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        while self.has_capacity()
            && let Some(next) = waiting.pop_front()
        {
            let Waiting { subscription, source, redelivered, counts, ref message, since_ms: _ } = next;
            let delivery = Delivery { subscription, source, redelivered, counts, message };
            // The delivery is always written: there is capacity, and ending a consumer removes its waiting
            // deliveries.
            let delivered = self.deliver(&delivery, context);
            debug_assert_eq!(delivered, Delivered::Written);
        }
        self.waiting = waiting;
    }

    /// Writes `basic.get-ok` or `basic.get-empty`.
    pub(super) fn got(&mut self, got: Option<FetchedMessage>, ack_mode: AckMode, context: &mut Context<'_>) {
        use amq_protocol::protocol::{AMQPClass, basic};
        let Some(got) = got else {
            let empty = AMQPClass::Basic(basic::AMQPMethod::GetEmpty(basic::GetEmpty {}));
            frame::method(self.number, empty, context.out);
            return;
        };
        let tag = self.ledger.next_tag();
        if ack_mode == AckMode::Manual {
            // The prefetch does not apply to `basic.get`.
            self.ledger.hold(tag, got.source, false, context.now_ms);
        }
        let message = &got.message;
        let content = Content { message, frame_max: context.frame_max, counts: got.counts };
        let remaining = u32::try_from(got.remaining).unwrap_or(u32::MAX);
        frame::get_ok(self.number, tag, got.redelivered, remaining, content, context.out);
        context.sent.push(SentDelivery { source: got.source, ack_mode, bytes: message.size() });
    }
}
