//! Links on which the client consumes: their credit (§2.6.7) and their transfers.
//!
//! The queue's leader enforces the credit. Both it and the link count deliveries from 0 and count drained credit as
//! delivered, so the client's credit translates to a limit on that count, which stays valid across a failover.

use bytes::{Buf, Bytes, BytesMut};
use warren_message::amqp10::{PriorDeliveries, encode_delivery};
use warren_types::AckMode;
use warren_types::connection::{Command, Delivery, DeliveryOrigin, SentDelivery};
use warren_types::request::{Grant, ReturnReason};

use super::consumer::{Consumer, Content, Origin, Outgoing, Transfer, Unsettled};
use super::context::Context;
use super::session::Session;
use crate::error::MESSAGE_SIZE_EXCEEDED;
use crate::frame::{self, TRANSFER_OVERHEAD_BYTES, TransferHeader};
use crate::performative::Flow;
use crate::{Error, Value};

impl Session {
    pub(super) fn on_credit(&mut self, handle: u32, flow: &Flow, context: &mut Context) {
        let Some(consumer) = self.consumer(handle) else { return };
        let (drain, wants_echo) = (flow.drain == Some(true), flow.echo == Some(true));
        // The client's count lags behind by the deliveries in flight. A count that is ahead is taken as current.
        let lag = truncate(consumer.delivery_count).wrapping_sub(flow.delivery_count.unwrap_or(0));
        let count = consumer.delivery_count.saturating_sub(lag.cast_signed().try_into().unwrap_or(0));
        let limit = flow.link_credit.map(|credit| count.saturating_add(credit.into()));
        if let Some(limit) = limit.or_else(|| drain.then(|| consumer.grant.unwrap_or_default().limit)) {
            let grant = Grant { limit, drain };
            consumer.grant = Some(grant);
            if let Some(subscription) = consumer.subscription() {
                context.command(Command::Grant(subscription, grant));
            }
        }
        if consumer.subscription().is_none() {
            return self.release_responses(handle, drain, wants_echo);
        }
        // A drain is always answered, which serves as the echo too.
        if wants_echo && !drain {
            consumer.query_available(context);
        } else if consumer.has_activity_to_report() && !drain {
            self.queue_activity(handle);
        }
    }

    pub(super) fn on_drained(&mut self, handle: u32, limit: u64, context: &mut Context, out: &mut BytesMut) {
        let Some(consumer) = self.consumer(handle) else { return };
        if consumer.queued >= limit {
            // Deliveries have used up the credit, so the queue may have more.
            return consumer.query_available(context);
        }
        consumer.queued = limit;
        self.queue_flow(handle, Some(limit), Some(0));
        self.send_outgoing(context, out);
    }

    pub(super) fn on_available(
        &mut self,
        handle: u32,
        messages: u64,
        context: &mut Context,
        out: &mut BytesMut,
    ) {
        let Some(consumer) = self.consumer(handle).filter(|consumer| consumer.echoes > 0) else { return };
        if std::mem::take(&mut consumer.echoes) > 1 {
            consumer.query_available(context);
        }
        self.queue_flow(handle, None, Some(messages.try_into().unwrap_or(u32::MAX)));
        self.send_outgoing(context, out);
    }

    pub(super) fn on_activity(
        &mut self,
        handle: u32,
        is_active: bool,
        context: &mut Context,
        out: &mut BytesMut,
    ) {
        let Some(consumer) = self.consumer(handle).filter(|consumer| consumer.is_quorum()) else { return };
        consumer.is_active = Some(is_active);
        if consumer.has_activity_to_report() {
            self.queue_activity(handle);
            self.send_outgoing(context, out);
        }
    }

    fn queue_activity(&mut self, handle: u32) {
        self.queue_flow(handle, None, Some(0));
    }

    /// Queues a link's state. It replaces the link's previous state unless a transfer lies between them, so that a
    /// client with a closed window cannot make the queue grow.
    fn queue_flow(&mut self, handle: u32, mut drained_to: Option<u64>, available: Option<u32>) {
        let mut flows = self.outgoing.iter().enumerate().rev().map_while(|(index, entry)| match entry {
            Outgoing::Flow { handle, drained_to, .. } => Some((index, *handle, *drained_to)),
            Outgoing::Transfer(_) => None,
        });
        if let Some((index, _, earlier)) = flows.find(|(_, known, _)| *known == handle) {
            drained_to = drained_to.max(earlier);
            self.outgoing.remove(index);
        }
        self.outgoing.push_back(Outgoing::Flow { handle, drained_to, available });
    }

    pub(super) fn deliver(
        &mut self,
        handle: u32,
        origin: &DeliveryOrigin,
        messages: Vec<Delivery>,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let Some(consumer) = self.consumer(handle) else { return Ok(()) };
        consumer.queued += messages.len() as u64;
        let (is_settled, max_bytes) = (consumer.is_settled, consumer.message_max_bytes);
        // A stream ignores outcomes, so its deliveries need not be remembered.
        let ack_mode = if is_settled || origin.is_stream { AckMode::Automatic } else { AckMode::Manual };
        for (index, delivery) in messages.iter().enumerate() {
            let history = PriorDeliveries {
                redelivered: delivery.redelivered,
                failures: delivery.delivery_count,
                counts: origin.counts(delivery),
            };
            let rest = encode_delivery(&delivery.message, history, &mut context.scratch);
            let head = context.scratch.split().freeze();
            let size = head.len() + rest.len();
            if size as u64 > max_bytes {
                let unsent = messages.iter().skip(index).map(|delivery| origin.source(delivery)).collect();
                self.release_links(context);
                context.command(Command::Return(unsent, ReturnReason::NeverDelivered));
                let text = format!("message size ({size} bytes) > maximum message size ({max_bytes} bytes)");
                return Err(Error::new(MESSAGE_SIZE_EXCEEDED, text));
            }
            let sent =
                SentDelivery { source: origin.source(delivery), ack_mode, bytes: delivery.message.size() };
            let mut transfer = Transfer {
                handle,
                parts: [head, rest],
                delivery_id: None,
                is_settled,
                content: Content::Delivery(sent),
            };
            if !self.outgoing.is_empty() || !self.send_transfer(&mut transfer, context, out) {
                self.outgoing.push_back(Outgoing::Transfer(Box::new(transfer)));
            }
        }
        Ok(())
    }

    /// Sends the response to a management request as soon as the link has credit.
    pub(super) fn respond(
        &mut self,
        handle: u32,
        request_link: u32,
        message: Bytes,
        context: &mut Context,
        out: &mut BytesMut,
    ) {
        let Some(Consumer { origin: Origin::Management { responses, .. }, .. }) = self.consumer(handle)
        else {
            return self.on_responded(request_link, context, out);
        };
        let (parts, content) = ([message, Bytes::new()], Content::Response(request_link));
        responses.push(Transfer { handle, parts, delivery_id: None, is_settled: true, content });
        self.release_responses(handle, false, false);
        self.send_outgoing(context, out);
    }

    fn release_responses(&mut self, handle: u32, drain: bool, wants_echo: bool) {
        let Some(Consumer { origin: Origin::Management { responses, .. }, queued, grant, .. }) =
            self.consumer(handle)
        else {
            return;
        };
        let limit = grant.map_or(0, |grant| grant.limit);
        let count = responses.len().min(limit.saturating_sub(*queued).try_into().unwrap_or(usize::MAX));
        let released: Vec<Outgoing> =
            responses.drain(..count).map(Box::new).map(Outgoing::Transfer).collect();
        *queued = (*queued + count as u64).max(if drain { limit } else { 0 });
        self.outgoing.extend(released);
        if drain || wants_echo {
            self.queue_flow(handle, drain.then_some(limit), None);
        }
    }

    /// Sends queued frames until the client's window is exhausted.
    pub(super) fn send_outgoing(&mut self, context: &mut Context, out: &mut BytesMut) {
        while let Some(mut next) = self.outgoing.pop_front() {
            match &mut next {
                Outgoing::Flow { handle, drained_to, available } => {
                    self.send_link_flow(*handle, *drained_to, *available, context, out);
                }
                Outgoing::Transfer(transfer) => {
                    if !self.send_transfer(transfer, context, out) {
                        return self.outgoing.push_front(next);
                    }
                }
            }
        }
    }

    fn send_link_flow(
        &mut self,
        handle: u32,
        drained_to: Option<u64>,
        available: Option<u32>,
        context: &Context,
        out: &mut BytesMut,
    ) {
        let flow = self.flow(context);
        let Some(consumer) = self.consumer(handle) else { return };
        consumer.delivery_count = consumer.delivery_count.max(drained_to.unwrap_or(0));
        let Grant { limit, drain } = consumer.grant.unwrap_or_default();
        let credit = limit.saturating_sub(consumer.delivery_count);
        let is_active = consumer.is_active.filter(|_| consumer.has_activity_to_report());
        consumer.reported_active = is_active.or(consumer.reported_active);
        let property =
            |is_active| Value::Map(vec![(Value::symbol("rabbitmq:active"), Value::Bool(is_active))]);
        let flow = Flow {
            handle: Some(handle),
            delivery_count: Some(truncate(consumer.delivery_count)),
            link_credit: Some(credit.try_into().unwrap_or(u32::MAX)),
            available,
            // Clients take this flag as the end of a drain, so it is not set while credit remains.
            drain: Some(drain && credit == 0),
            properties: is_active.map_or(Value::Null, property),
            ..flow
        };
        self.send(flow, out);
    }

    /// Sends as many frames of a message as the window allows. Returns whether the message is complete.
    fn send_transfer(&mut self, transfer: &mut Transfer, context: &mut Context, out: &mut BytesMut) -> bool {
        let (payload_max, before) = (context.frame_max_bytes - TRANSFER_OVERHEAD_BYTES, out.len());
        let mut more = true;
        while more && self.outgoing_window > 0 {
            let delivery_id =
                *transfer.delivery_id.get_or_insert_with(|| self.start_delivery(transfer.handle));
            let [head, rest] = &mut transfer.parts;
            let from_head = head.get(..payload_max).unwrap_or(head);
            let from_rest = rest.get(..payload_max - from_head.len()).unwrap_or(rest);
            let sizes = (from_head.len(), from_rest.len());
            more = sizes != (head.len(), rest.len());
            let header =
                TransferHeader { handle: transfer.handle, delivery_id, settled: transfer.is_settled, more };
            frame::encode_transfer(self.channel, header, [from_head, from_rest], out);
            head.advance(sizes.0);
            rest.advance(sizes.1);
            (self.outgoing_window, self.next_outgoing_id) =
                (self.outgoing_window - 1, self.next_outgoing_id.wrapping_add(1));
        }
        context.delivered_bytes = context.delivered_bytes.wrapping_add(out.len() - before);
        match (more, transfer.delivery_id, transfer.content) {
            (false, Some(id), Content::Delivery(sent)) => {
                if sent.ack_mode == AckMode::Manual {
                    self.unsettled.insert(id, Unsettled::new(transfer.handle, sent.source, context.now));
                }
                context.sent.push(sent);
            }
            (false, _, Content::Response(request_link)) => self.on_responded(request_link, context, out),
            _ => {}
        }
        !more
    }

    fn start_delivery(&mut self, handle: u32) -> u32 {
        if let Some(consumer) = self.consumer(handle) {
            consumer.delivery_count += 1;
        }
        let id = self.next_delivery_id;
        self.next_delivery_id = id.wrapping_add(1);
        id
    }

    /// Returns to their queues the deliveries of one link, or of all links, that have not been sent completely.
    pub(super) fn requeue_unsent(&mut self, link: Option<u32>, context: &mut Context) {
        let mut unsent = Vec::new();
        self.outgoing.retain(|entry| {
            let (handle, content) = match entry {
                Outgoing::Transfer(transfer) => (transfer.handle, Some(transfer.content)),
                Outgoing::Flow { handle, .. } => (*handle, None),
            };
            let is_kept = link.is_some_and(|link| link != handle);
            if let (false, Some(Content::Delivery(sent))) = (is_kept, content) {
                unsent.push(sent.source);
            }
            is_kept
        });
        if !unsent.is_empty() {
            context.command(Command::Return(unsent, ReturnReason::NeverDelivered));
        }
    }
}

/// Converts a count to a serial number, which wraps.
fn truncate(count: u64) -> u32 {
    u32::try_from(count & u64::from(u32::MAX)).unwrap_or_default()
}
