//! The state of a link on which the client publishes: its destination, its credit and its incomplete message.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use warren_message::amqp10::Published;
use warren_types::{AmqpError, ShortStr};

use super::context::scaled;
use crate::Error;
use crate::address::Address;
use crate::error::{INVALID_FIELD, TRANSFER_LIMIT_EXCEEDED};
use crate::performative::{DeliveryState, MIXED, Rejected, SETTLED, Transfer, UNSETTLED};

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
    pub(super) destination: Destination,
    pub(super) settle_mode: u8,
    pub(super) delivery_count: u32,
    pub(super) credit: u32,
    /// The number of messages received, which stops at its maximum.
    received: u32,
    pub(super) has_published: bool,
    /// The number of messages whose outcome or management response has not been sent yet.
    pub(super) owed: u32,
    /// The delivery whose last frame has not arrived, and its payload so far.
    pub(super) incomplete: Option<(Delivery, BytesMut)>,
    /// The queues that are about to reject publishes, by publish number.
    pub(super) full_queues: BTreeMap<u64, Arc<str>>,
}

#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub(super) id: u32,
    pub(super) tag: Vec<u8>,
    pub(super) is_settled: bool,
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
    pub(super) fn resolve(&self, message: &Published) -> Result<(ShortStr, ShortStr), String> {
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
    pub(super) fn assemble(
        &mut self,
        transfer: Transfer,
        payload: Bytes,
    ) -> Result<Option<(Delivery, Bytes)>, Error> {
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
    pub(super) fn number_of(&self, delivery: &Delivery) -> u64 {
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

pub(super) fn delivery_id(number: u64) -> u32 {
    u32::try_from(number & u64::from(u32::MAX)).unwrap_or_default()
}

pub(super) fn rejected(error: Error) -> DeliveryState {
    DeliveryState::Rejected(Rejected { error: Some(error) })
}
