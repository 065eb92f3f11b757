//! Handles ACK and NACK, and tracks unacknowledged deliveries.

use std::collections::BTreeMap;

use warren_types::request::Settlement;
use warren_types::{DeliveryRef, SubscriptionId};

use super::{Action, Connection};
use crate::error::ErrorFrame;
use crate::frame::Frame;

/// The separator between the parts of a message ID.
pub(super) const SEPARATOR: &str = "@@";

/// The deliveries that an ACK covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckScope {
    /// Only the given delivery (ack mode `client-individual`).
    One,
    /// The given delivery and all earlier ones on this connection, across all subscriptions (ack mode
    /// `client`).
    UpTo,
}

#[derive(Debug)]
struct Unsettled {
    source: DeliveryRef,
    scope: AckScope,
}

/// Tracks a connection's unacknowledged deliveries. Deliveries are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    last: u64,
    unsettled: BTreeMap<u64, Unsettled>,
}

impl Ledger {
    /// Records a delivery and returns its number.
    pub(super) fn record_delivery(&mut self, source: DeliveryRef, ack: Option<AckScope>) -> u64 {
        self.last += 1;
        if let Some(scope) = ack {
            self.unsettled.insert(self.last, Unsettled { source, scope });
        }
        self.last
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unsettled.is_empty()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.unsettled.contains_key(&number)
    }

    /// Removes and returns the deliveries covered by an ACK of `number`, oldest first. Returns an empty list
    /// if that delivery is already settled.
    fn take(&mut self, number: u64) -> Vec<DeliveryRef> {
        match self.unsettled.get(&number).map(|unsettled| unsettled.scope) {
            None => Vec::new(),
            Some(AckScope::One) => {
                self.unsettled.remove(&number).map(|unsettled| unsettled.source).into_iter().collect()
            }
            Some(AckScope::UpTo) => {
                let later = self.unsettled.split_off(&(number + 1));
                let covered = std::mem::replace(&mut self.unsettled, later);
                covered.into_values().map(|unsettled| unsettled.source).collect()
            }
        }
    }

    /// Removes all deliveries of a consumer.
    pub(super) fn forget(&mut self, subscription: SubscriptionId) {
        self.unsettled.retain(|_, unsettled| unsettled.source.subscription != Some(subscription));
    }
}

impl Connection {
    pub(super) fn acknowledge(&mut self, frame: &Frame, outcome: Settlement) -> Result<(), ErrorFrame> {
        let (command, key) = (frame.command.name(), if self.version == "1.2" { "id" } else { "message-id" });
        let value = frame.text(key).ok_or_else(|| ErrorFrame::missing_header(&command, key))?;
        let mut parts = value.rsplitn(3, SEPARATOR);
        let number = parts.next().and_then(|number| number.parse::<u64>().ok());
        let (Some(number), Some(session), Some(_)) = (number, parts.next(), parts.next()) else {
            let text = format!("\"{command}\" must include a valid \"{key}\" header\n");
            return Err(ErrorFrame::new("Invalid header", text));
        };
        if session != self.session {
            let text = format!("Message with id \"{value}\" has no subscription");
            return Err(ErrorFrame::new("Subscription not found", text));
        }
        let transaction = self.transaction_of(frame)?;
        if !self.ledger.contains(number) {
            return Err(ErrorFrame::new("Message not found", format!("unknown delivery tag {number}\n")));
        }
        match transaction {
            Some(transaction) => self.buffer_settlement(&transaction, number, outcome),
            None => {
                self.settle(number, outcome);
                Ok(())
            }
        }
    }

    pub(super) fn settle(&mut self, number: u64, outcome: Settlement) {
        let deliveries = self.ledger.take(number);
        if !deliveries.is_empty() {
            self.actions.push_back(Action::Settle { outcome, deliveries });
        }
    }
}
