//! Links on which the client publishes: their credit, their transfers (§2.6.12) and the outcomes of their messages.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use warren_message::amqp10::{MessageError, Published};
use warren_types::ReplyCode;
use warren_types::connection::{Command, Severity};
use warren_types::link::LinkCommand;
use warren_types::request::Publish;

use super::context::Context;
use super::link::LinkKind;
use super::publisher::{Delivery, Destination, Outcome, Publisher, delivery_id, rejected};
use super::session::Session;
use crate::error::{
    DECODE_ERROR, INVALID_FIELD, MESSAGE_SIZE_EXCEEDED, PRECONDITION_FAILED, RESOURCE_LIMIT_EXCEEDED,
};
use crate::performative::{DeliveryState, Disposition, Flow, RECEIVER, Transfer};
use crate::{Error, Value};

impl Session {
    pub(super) fn on_transfer(
        &mut self,
        transfer: Transfer,
        payload: Bytes,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let handle = transfer.handle;
        let publisher = match self.link(handle)? {
            LinkKind::Publisher(publisher) => publisher,
            LinkKind::Detached => return Ok(()),
            LinkKind::Consumer(_) => {
                return Err(Error::new(INVALID_FIELD, "a receiving link cannot send transfers"));
            }
        };
        let before = publisher.incomplete_bytes();
        check_size(before + payload.len(), context.incomplete_bytes + payload.len(), context)?;
        let assembled = publisher.assemble(transfer, payload);
        context.incomplete_bytes = context.incomplete_bytes - before + publisher.incomplete_bytes();
        match assembled {
            Ok(Some((delivery, payload))) => self.on_message(handle, &delivery, &payload, context, out)?,
            // A message that never completes must not evade an alarm.
            Ok(None) if before == 0 => context.command(Command::CheckAlarms),
            Ok(None) => {}
            Err(error) => self.detach(handle, error, context, out),
        }
        self.renew_credit(handle, context, out);
        Ok(())
    }

    fn on_message(
        &mut self,
        handle: u32,
        delivery: &Delivery,
        payload: &Bytes,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let channel = self.broker_channel();
        let Some(publisher) = self.publisher(handle) else { return Ok(()) };
        if let Destination::Management(name) = &publisher.destination {
            let (name, id) = (name.clone(), publisher.id);
            publisher.owed += 1;
            if !delivery.is_settled {
                self.send_outcome(delivery.id, delivery.id, DeliveryState::Accepted, out);
            }
            return self.on_management_request(id, &name, payload, context, out);
        }
        if context.is_draining && !delivery.is_settled {
            return Ok(());
        }
        let parsed = Published::parse(payload).map_err(|error| match error {
            MessageError::RoutingKeys => Error::new(INVALID_FIELD, error.to_string()),
            _ => Error::new(DECODE_ERROR, format!("failed to parse message: {error}")),
        });
        let resolved = parsed.map(|message| (publisher.destination.resolve(&message), message));
        match resolved {
            Ok((Ok((exchange, key)), message)) => {
                let is_to_queue = matches!(&publisher.destination, Destination::Exchange { name, key: Some(_) } if name.is_empty());
                if is_to_queue && !std::mem::replace(&mut publisher.has_published, true) {
                    context
                        .command(Command::Link(LinkCommand::WatchQueue(publisher.id, Some(key.to_string()))));
                }
                let (number, message) = (publisher.number_of(delivery), message.into_message(exchange, key));
                publisher.owed += u32::from(number != 0);
                context.publish(Publish {
                    channel,
                    opening: publisher.id,
                    number,
                    mandatory: number != 0,
                    is_transactional: false,
                    message,
                });
            }
            Ok((Err(text), _)) if delivery.is_settled => {
                let error = Error::new(PRECONDITION_FAILED, text);
                self.detach(
                    handle,
                    error.with_info("delivery-tag", Value::Binary(delivery.tag.clone())),
                    context,
                    out,
                );
            }
            Ok((Err(text), _)) => {
                context.log(Severity::ClientError, &format!("rejected a message on link {handle}: {text}"));
                self.send_outcome(
                    delivery.id,
                    delivery.id,
                    rejected(Error::new(PRECONDITION_FAILED, text)),
                    out,
                );
            }
            Err(error) => self.detach(handle, error, context, out),
        }
        Ok(())
    }

    pub(super) fn on_overflow(&mut self, link_id: u32, number: u64, queue: Arc<str>) {
        if let Some(publisher) = self.publisher_handle(link_id).and_then(|handle| self.publisher(handle)) {
            publisher.full_queues.insert(number, queue);
        }
    }

    /// Reports what the broker did with a link's publishes. The number 0 stands for a settled publish.
    pub(super) fn on_outcomes(
        &mut self,
        link_id: u32,
        numbers: &[u64],
        outcome: &Outcome,
        context: &mut Context,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        let Some(handle) = self.publisher_handle(link_id) else { return Ok(()) };
        let Some(publisher) = self.publisher(handle) else { return Ok(()) };
        let owed = numbers.iter().filter(|number| **number != 0).count();
        publisher.owed = publisher.owed.saturating_sub(owed.try_into().unwrap_or(u32::MAX));
        match outcome {
            Outcome::Stored => self.send_outcomes(numbers, &DeliveryState::Accepted, out),
            Outcome::Unroutable => self.send_outcomes(numbers, &DeliveryState::Released, out),
            Outcome::Rejected => {
                let queues: Vec<_> =
                    numbers.iter().map(|number| publisher.full_queues.remove(number)).collect();
                for (number, queue) in numbers.iter().zip(queues) {
                    self.send_outcomes(&[*number], &rejected(rejection(queue.as_deref())), out);
                }
            }
            Outcome::Failed(error) if error.is_missing_permission() => return Err(error.clone().into()),
            Outcome::Failed(error) => {
                // The error is about one message if the link has no fixed target or the cluster was unavailable.
                let is_anonymous = matches!(publisher.destination, Destination::Anonymous);
                let spares_link =
                    is_anonymous && !error.is_wrong_user_id() || error.code == ReplyCode::InternalError;
                if spares_link && owed > 0 {
                    context
                        .log(Severity::ClientError, &format!("rejected a message on link {handle}: {error}"));
                    self.send_outcomes(numbers, &rejected(error.clone().into()), out);
                } else {
                    if error.code == ReplyCode::NotFound {
                        self.send_outcomes(numbers, &DeliveryState::Released, out);
                    }
                    self.detach(handle, error.clone().into(), context, out);
                }
            }
        }
        self.renew_credit(handle, context, out);
        Ok(())
    }

    /// Records that the response to a management request was sent.
    pub(super) fn on_responded(&mut self, link_id: u32, context: &Context, out: &mut BytesMut) {
        let Some(handle) = self.publisher_handle(link_id) else { return };
        if let Some(publisher) = self.publisher(handle) {
            publisher.owed = publisher.owed.saturating_sub(1);
        }
        self.renew_credit(handle, context, out);
    }

    /// Frees the credit of management requests whose responses were dropped with an earlier receiving link.
    pub(super) fn forget_responses(&mut self, link_name: &str, context: &Context, out: &mut BytesMut) {
        for handle in self.publishers.values().copied().collect::<Vec<_>>() {
            if let Some(Publisher { destination: Destination::Management(name), owed, .. }) =
                self.publisher(handle)
                && name == link_name
            {
                *owed = 0;
                self.renew_credit(handle, context, out);
            }
        }
    }

    fn send_outcomes(&self, numbers: &[u64], state: &DeliveryState, out: &mut BytesMut) {
        for run in numbers.chunk_by(|a, b| delivery_id(*a).checked_add(1) == Some(delivery_id(*b))) {
            if let (Some(first @ 1..), Some(last)) = (run.first(), run.last()) {
                self.send_outcome(delivery_id(*first), delivery_id(*last), state.clone(), out);
            }
        }
    }

    fn send_outcome(&self, first: u32, last: u32, state: DeliveryState, out: &mut BytesMut) {
        let last = Some(last).filter(|last| *last != first);
        self.send(Disposition { role: RECEIVER, first, last, settled: Some(true), state: Some(state) }, out);
    }

    pub(super) fn renew_credit(&mut self, handle: u32, context: &Context, out: &mut BytesMut) {
        if self.publisher(handle).is_some_and(Publisher::renew_credit) {
            self.announce_credit(handle, context, out);
        }
    }

    pub(super) fn announce_credit(&mut self, handle: u32, context: &Context, out: &mut BytesMut) {
        let flow = self.flow(context);
        let Some(publisher) = self.publisher(handle) else { return };
        let (delivery_count, link_credit) = (Some(publisher.delivery_count), Some(publisher.credit));
        self.send(Flow { handle: Some(handle), delivery_count, link_credit, ..flow }, out);
    }

    /// Returns the number of a link's publishes that are waiting for the broker's outcome.
    pub(super) fn owed_outcomes(&self, handle: u32) -> u32 {
        match self.links.get(&handle).map(|link| &link.kind) {
            Some(LinkKind::Publisher(link)) if !matches!(link.destination, Destination::Management(_)) => {
                link.owed
            }
            Some(_) | None => 0,
        }
    }

    pub(super) fn owes_outcomes(&self) -> bool {
        self.publishers.values().any(|handle| self.owed_outcomes(*handle) > 0)
    }
}

fn check_size(message_bytes: usize, incomplete_bytes: usize, context: &Context) -> Result<(), Error> {
    let (message_max, incomplete_max) =
        (context.settings.message_max_bytes, context.settings.incomplete_max_bytes);
    if message_bytes as u64 > message_max {
        let text =
            format!("message size ({message_bytes} bytes) > maximum message size ({message_max} bytes)");
        return Err(Error::new(MESSAGE_SIZE_EXCEEDED, text));
    }
    if incomplete_bytes as u64 > incomplete_max {
        let text = format!("the connection's incomplete messages exceed {incomplete_max} bytes");
        return Err(Error::new(RESOURCE_LIMIT_EXCEEDED, text));
    }
    Ok(())
}

fn rejection(full_queue: Option<&str>) -> Error {
    let Some(queue) = full_queue else {
        return Error::new(PRECONDITION_FAILED, "a queue is unavailable")
            .with_info("reason", Value::symbol("unavailable"));
    };
    Error::new(RESOURCE_LIMIT_EXCEEDED, format!("queue '{queue}' exceeded maximum length"))
        .with_info("queue", Value::string(queue))
        .with_info("reason", Value::symbol("maxlen"))
}
