//! Links on which the client publishes: their credit, their transfers (§2.6.12) and the outcomes of their messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use warren_message::amqp10::{MessageError, Published};
use warren_types::connection::Command;
use warren_types::link::LinkCommand;
use warren_types::request::Publish;
use warren_types::{AmqpError, ReplyCode, ShortStr};

use super::context::Context;
use super::session::{LinkKind, Session, scaled};
use crate::address::Address;
use crate::error::{
    DECODE_ERROR, INVALID_FIELD, MESSAGE_SIZE_EXCEEDED, PRECONDITION_FAILED, RESOURCE_LIMIT_EXCEEDED,
    TRANSFER_LIMIT_EXCEEDED,
};
use crate::performative::{
    DeliveryState, Disposition, Flow, MIXED, RECEIVER, Rejected, SETTLED, Transfer, UNSETTLED,
};
use crate::{Error, Value};

/// The credit of a new publisher, as in RabbitMQ.
const CREDIT: u32 = 170;
/// The credit of a link to the management node.
const MANAGEMENT_CREDIT: u32 = 8;

/// Where a link's messages go.
#[derive(Debug)]
pub(super) enum Destination {
    /// To an exchange. Without a key, each message's `subject` is the routing key.
    Exchange { name: ShortStr, key: Option<ShortStr> },
    /// To the address in each message's `to`.
    Anonymous,
    /// To the management node. The responses go to the client's receiving link with this name.
    Management(String),
}

/// What the broker did with a publish.
#[derive(Debug)]
pub(super) enum Outcome {
    Stored,
    Unroutable,
    Rejected,
    Failed(AmqpError),
}

#[derive(Debug)]
pub(super) struct Publisher {
    /// Identifies the link in the broker's events.
    pub(super) id: u32,
    destination: Destination,
    settle_mode: u8,
    delivery_count: u32,
    credit: u32,
    /// The number of messages received, which stops at its maximum.
    received: u32,
    has_published: bool,
    /// The number of messages whose outcome or management response has not been sent yet.
    owed: u32,
    /// The delivery whose last frame has not arrived, and its payload so far.
    incomplete: Option<(Delivery, BytesMut)>,
    /// The queues that are about to reject publishes, by publish number.
    full_queues: BTreeMap<u64, Arc<str>>,
}

#[derive(Clone, Debug)]
struct Delivery {
    id: u32,
    tag: Vec<u8>,
    is_settled: bool,
}

impl Destination {
    /// Returns the destination of an address, whose names have been checked to fit.
    pub(super) fn of(address: &Address) -> Self {
        let short = |name: &str| ShortStr::try_from(name).unwrap_or_default();
        match address {
            Address::Queue(queue) | Address::DeclaredQueue(queue) => {
                Self::Exchange { name: ShortStr::default(), key: Some(short(queue)) }
            }
            Address::Exchange { name, key } => {
                Self::Exchange { name: short(name), key: key.as_deref().map(short) }
            }
        }
    }

    /// Returns the exchange and routing key of a message.
    fn resolve(&self, message: &Published) -> Result<(ShortStr, ShortStr), String> {
        match self {
            Self::Exchange { name, key: Some(key) } => Ok((name.clone(), key.clone())),
            Self::Exchange { name, key: None } => {
                let key = ShortStr::try_from(message.subject.as_deref().unwrap_or_default());
                Ok((name.clone(), key.map_err(|_| "the subject is too long for a routing key")?))
            }
            Self::Anonymous | Self::Management(_) => {
                let to = message.to.as_deref().ok_or("anonymous terminus requires 'to' address to be set")?;
                Self::of(&Address::parse(to).ok_or_else(|| format!("bad 'to' address string: {to}"))?)
                    .resolve(message)
            }
        }
    }
}

impl Publisher {
    pub(super) fn new(
        id: u32,
        destination: Destination,
        settle_mode: Option<u8>,
        delivery_count: u32,
    ) -> Self {
        Self {
            id,
            destination,
            settle_mode: settle_mode.unwrap_or(MIXED),
            delivery_count,
            credit: 0,
            received: 0,
            has_published: false,
            owed: 0,
            incomplete: None,
            full_queues: BTreeMap::new(),
        }
    }

    pub(super) fn incomplete_bytes(&self) -> usize {
        self.incomplete.as_ref().map_or(0, |(_, payload)| payload.len())
    }

    /// Adds a frame to the current delivery. Returns the delivery and its payload after the last frame.
    fn assemble(&mut self, transfer: Transfer, payload: Bytes) -> Result<Option<(Delivery, Bytes)>, Error> {
        let (has_more, is_aborted) = (transfer.more == Some(true), transfer.aborted == Some(true));
        let (delivery, mut earlier) = match self.incomplete.take() {
            Some((delivery, _)) if transfer.delivery_id.is_some_and(|id| id != delivery.id) => {
                return Err(Error::new(INVALID_FIELD, "the delivery-id changed within a delivery"));
            }
            Some((delivery, _)) if delivery.is_settled && transfer.settled == Some(false) => {
                return Err(Error::new(INVALID_FIELD, "a settled delivery cannot become unsettled"));
            }
            Some((delivery, earlier)) => (
                Delivery { is_settled: delivery.is_settled || transfer.settled == Some(true), ..delivery },
                earlier,
            ),
            None => (self.start_delivery(transfer)?, BytesMut::new()),
        };
        if is_aborted {
            return Ok(None);
        }
        if has_more {
            earlier.extend_from_slice(&payload);
            self.incomplete = Some((delivery, earlier));
            return Ok(None);
        }
        if self.settle_mode == if delivery.is_settled { UNSETTLED } else { SETTLED } {
            return Err(Error::new(
                INVALID_FIELD,
                "the transfer's settled flag contradicts the link's snd-settle-mode",
            ));
        }
        if earlier.is_empty() {
            return Ok(Some((delivery, payload)));
        }
        earlier.extend_from_slice(&payload);
        Ok(Some((delivery, earlier.freeze())))
    }

    fn start_delivery(&mut self, transfer: Transfer) -> Result<Delivery, Error> {
        let no_credit = || Error::new(TRANSFER_LIMIT_EXCEEDED, "the link has no credit");
        self.credit = self.credit.checked_sub(1).ok_or_else(no_credit)?;
        (self.delivery_count, self.received) =
            (self.delivery_count.wrapping_add(1), self.received.saturating_add(1));
        if let Some(format @ 1..) = transfer.message_format {
            return Err(Error::new(INVALID_FIELD, format!("unsupported message-format {format}")));
        }
        let id = transfer
            .delivery_id
            .ok_or_else(|| Error::new(INVALID_FIELD, "the transfer has no delivery-id"))?;
        let is_settled = transfer.settled.unwrap_or(self.settle_mode == SETTLED);
        Ok(Delivery { id, tag: transfer.delivery_tag.unwrap_or_default(), is_settled })
    }

    /// Returns the number under which the broker confirms a delivery. Its low half is the delivery id, and its high
    /// half keeps it unique even if the client reuses an id.
    fn number_of(&self, delivery: &Delivery) -> u64 {
        let unique = u64::from(self.delivery_count & 0x3fff_ffff) + 1;
        if delivery.is_settled { 0 } else { unique << 32 | u64::from(delivery.id) }
    }

    /// Takes the delivery count from the client's flow. A sender may advance it to give up credit (§2.6.7).
    pub(super) fn advance_to(&mut self, delivery_count: u32) {
        if let Some(left) = self.credit.checked_sub(delivery_count.wrapping_sub(self.delivery_count)) {
            (self.credit, self.delivery_count) = (left, delivery_count);
        }
    }

    /// Renews the credit if half of it is used and the broker keeps up. Returns whether it did.
    pub(super) fn renew_credit(&mut self) -> bool {
        let full = match self.destination {
            Destination::Management(_) => MANAGEMENT_CREDIT,
            Destination::Exchange { .. } | Destination::Anonymous => scaled(CREDIT, self.received),
        };
        let is_due = self.credit <= full / 2 && self.owed < full;
        if is_due {
            self.credit = full;
        }
        is_due
    }
}

fn delivery_id(number: u64) -> u32 {
    u32::try_from(number & u64::from(u32::MAX)).unwrap_or_default()
}

fn rejected(error: Error) -> DeliveryState {
    DeliveryState::Rejected(Rejected { error: Some(error) })
}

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
