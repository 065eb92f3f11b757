//! Presents an attached link to the pump. `accepted` is a confirm, and every other outcome is a refusal, so the pump
//! sends the message again.

use std::ops::RangeInclusive;

use warren_amqp10::Value;
use warren_amqp10::client::{self, Outgoing, Oversized};
use warren_amqp10::performative::{DeliveryState, Rejected};
use warren_message::amqp10::MessageError;
use warren_types::Message;

use super::{Connection, message};
use crate::client::{ClientError, Event, REQUEST_TIMEOUT};
use crate::pump::end::LinkEnd;

/// Maximum number of entries in [`Amqp10End::sent_users`].
const SENT_USERS_MAX: usize = 64;

/// A connection with one attached link.
pub(crate) struct Amqp10End {
    pub(crate) connection: Connection,
    /// Whether the address is a queue of RabbitMQ or Warren. These release a message if the queue does not exist.
    is_queue: bool,
    refusal: String,
    /// The error in the last delivery that could not be parsed.
    invalid: Option<MessageError>,
    /// The first and the last stream offset of such deliveries.
    invalid_offsets: Option<(u64, u64)>,
    can_stall: bool,
    /// The values of `user-id` that were sent on this link.
    sent_users: Vec<Value>,
}

impl Amqp10End {
    pub(crate) fn new(connection: Connection, is_queue: bool) -> Self {
        Self {
            connection,
            is_queue,
            refusal: String::new(),
            invalid: None,
            invalid_offsets: None,
            can_stall: true,
            sent_users: Vec::new(),
        }
    }

    /// Reads past every invalid message, for a reader that has no position to keep.
    pub(crate) fn never_stall(&mut self) {
        self.can_stall = false;
    }

    pub(crate) fn invalid_offsets(&self) -> Option<(u64, u64)> {
        self.invalid_offsets
    }

    /// The offset of the invalid message at which the link has stopped. A stream does not deliver an unsettled
    /// message again, so forwarding a later one would move the reader's position past it.
    pub(crate) fn stalled_at(&self) -> Option<u64> {
        self.invalid_offsets.filter(|_| self.can_stall).map(|(first, _)| first)
    }

    fn on_invalid(&mut self, tag: u64, payload: &[u8], error: MessageError) {
        // Rejecting the message could discard it, and releasing it would deliver it again at once.
        self.connection.client.hold(tag);
        self.invalid = Some(error);
        if let Some(offset) = message::stream_offset(payload) {
            self.invalid_offsets = Some((self.invalid_offsets.map_or(offset, |(first, _)| first), offset));
        }
        if self.stalled_at().is_some() {
            self.connection.client.stop_receiving();
        }
    }

    fn on_outcome(&mut self, number: u64, state: Option<DeliveryState>) -> Result<Event, ClientError> {
        self.refusal = match state {
            Some(DeliveryState::Accepted) => {
                return Ok(Event::Confirmed { channel: 0, number, multiple: false });
            }
            // Reconnecting declares the queue again.
            Some(DeliveryState::Released) if self.is_queue => {
                let reason = "the broker released a message; the queue may have been deleted";
                return Err(ClientError::AddressNotFound(reason.to_owned()));
            }
            Some(DeliveryState::Released) => {
                "the broker releases messages; no queue receives them".to_owned()
            }
            Some(DeliveryState::Rejected(Rejected { error: Some(error) })) => {
                format!("the broker rejects messages: {error}")
            }
            Some(DeliveryState::Rejected(_) | DeliveryState::Modified(_) | DeliveryState::Other(_))
            | None => "the broker does not accept messages".to_owned(),
        };
        Ok(Event::Refused { channel: 0, number, multiple: false })
    }
}

impl LinkEnd for Amqp10End {
    fn take(&mut self) -> Result<Option<Event>, ClientError> {
        use client::Event::{Attached, Closed, Delivery, Opened, Outcome, Stopped};
        while let Some(event) = self.connection.take()? {
            match event {
                Delivery { tag, .. } if self.stalled_at().is_some() => self.connection.client.hold(tag),
                Delivery { tag, payload } => match message::parse(tag, &payload) {
                    Ok(delivery) => return Ok(Some(Event::Delivered(delivery))),
                    Err(error) => self.on_invalid(tag, &payload, error),
                },
                Outcome { number, state } => return self.on_outcome(number, state).map(Some),
                Opened | Attached | Stopped | Closed => {}
            }
        }
        if self.connection.client.is_revoked() { Err(ClientError::Cancelled) } else { Ok(None) }
    }

    async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        self.connection.drive_io(reads).await
    }

    fn backlog(&self) -> usize {
        self.connection.client.backlog()
    }

    fn publish(&mut self, message: &Message) -> u64 {
        // A broker detaches the link if it does not allow the user id. The messages in flight would then be sent
        // again after every reconnect.
        let new_user = message::user_id(message).filter(|user| !self.sent_users.contains(user));
        let awaits_outcomes = new_user.is_some();
        if self.sent_users.len() < SENT_USERS_MAX {
            self.sent_users.extend(new_user);
        }
        self.connection.client.send(Outgoing { parts: message::encode(message), awaits_outcomes })
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        self.connection.client.accept(if multiple { 0 } else { tag }..=tag);
    }

    /// Waits for the deliveries in flight, so that closing the connection releases them too.
    async fn requeue(&mut self) -> Result<(), ClientError> {
        self.connection.client.stop_receiving();
        self.connection
            .wait_for(REQUEST_TIMEOUT, |event| (event == client::Event::Stopped).then_some(()))
            .await
    }

    fn set_prefetch(&mut self, count: u16) {
        self.connection.client.set_prefetch(count);
    }

    fn release(&mut self, tags: RangeInclusive<u64>) {
        self.connection.client.release(tags);
    }

    fn end_subscription(&mut self) {
        if !self.connection.client.end_subscription() && !self.is_queue {
            tracing::warn!(
                "a deleted shovel's source has messages; keeping its durable subscription, if it has one"
            );
        }
    }

    async fn close(self) {
        self.connection.close().await;
    }

    fn refusal(&self) -> &str {
        &self.refusal
    }

    fn stuck_message(&self) -> Option<String> {
        if let Some(Oversized { size_bytes, max_bytes }) = self.connection.client.oversized() {
            return Some(format!(
                "a message of {size_bytes} bytes exceeds the broker's limit of {max_bytes} bytes"
            ));
        }
        let place = self.stalled_at().map(|offset| format!(" at offset {offset}")).unwrap_or_default();
        self.invalid.as_ref().map(|error| format!("an invalid message{place} cannot be forwarded: {error}"))
    }
}
