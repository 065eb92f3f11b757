//! Handles SEND and the outcomes of the published messages.

use bytes::BytesMut;
use warren_message::with_reply_to;
use warren_types::{Message, MessageFormat, ShortStr};

use super::receipts::Outgoing;
use super::steps::Step;
use super::{Action, Connection, Outcome};
use crate::destination::Destination;
use crate::error::ErrorFrame;
use crate::frame::Frame;
use crate::{properties, queue};

/// Converts a name to a short string.
pub(super) fn to_short_str(name: &str) -> Result<ShortStr, ErrorFrame> {
    let error = |_| ErrorFrame::new("Invalid destination", "a name is longer than 255 bytes\n");
    ShortStr::try_from(name).map_err(error)
}

/// Parses the mandatory `destination` header.
pub(super) fn destination(frame: &Frame) -> Result<(String, Destination), ErrorFrame> {
    let Some(text) = frame.text("destination") else {
        let text = format!("\"{}\" must include a 'destination' header\n", frame.command.name());
        return Err(ErrorFrame::new("Missing destination", text));
    };
    let destination = Destination::parse(&text)?;
    if let Destination::TempQueue(_) = destination {
        let text = format!("'{text}' is not a valid destination for '{}'\n", frame.command.name());
        return Err(ErrorFrame::new("Invalid destination", text));
    }
    Ok((text.into_owned(), destination))
}

impl Connection {
    pub(super) fn send(&mut self, frame: &Frame) -> Result<(), ErrorFrame> {
        if frame.header("message-id").is_some() {
            return Err(ErrorFrame::new("Invalid header", "'message-id' is not allowed on 'SEND'.\n"));
        }
        let transaction = self.transaction_of(frame)?;
        let (_, destination) = destination(frame)?;
        let Some((exchange, key)) = destination.routing(&self.settings.topic_exchange) else { return Ok(()) };
        let message = Message {
            exchange: to_short_str(exchange)?,
            routing_key: to_short_str(key)?,
            properties: properties::from_send_frame(frame)?,
            body: frame.body.clone(),
            format: MessageFormat::AMQP_091,
        };
        if let Destination::Queue(name) = &destination
            && !self.declared.contains_key(name)
        {
            self.steps.push_back(Step::Declare(queue::for_named_queue(name, frame, false)?));
        }
        let temp_queue_id = match frame.text("reply-to").map(|text| Destination::parse(&text)) {
            Some(Ok(Destination::TempQueue(id))) => Some(id),
            // Any other value is passed on for the responder to interpret.
            Some(Ok(_) | Err(_)) | None => None,
        };
        if let Some(id) = &temp_queue_id {
            self.prepare_reply_queue(id)?;
        }
        let declares_queue = matches!(destination, Destination::Queue(_));
        let outgoing =
            Outgoing { message, declares_queue, temp_queue_id, receipt: self.receipt.clone(), transaction };
        self.steps.push_back(Step::Publish(Box::new(outgoing)));
        Ok(())
    }

    /// Publishes a message, or buffers it if it belongs to a transaction.
    pub(super) fn publish(&mut self, mut outgoing: Outgoing) -> Result<(), ErrorFrame> {
        let temp_queue_id = outgoing.temp_queue_id.take();
        if let Some(queue) = temp_queue_id.and_then(|id| self.reply_queues.get(&id)) {
            outgoing.message.properties = with_reply_to(&outgoing.message.properties, &to_short_str(queue)?);
        }
        match outgoing.transaction.clone() {
            Some(transaction) => self.buffer_publish(&transaction, outgoing),
            None => {
                self.publish_now(outgoing);
                Ok(())
            }
        }
    }

    pub(super) fn publish_now(&mut self, outgoing: Outgoing) {
        let number = self.receipts.begin(outgoing.receipt);
        if outgoing.declares_queue
            && let Some(declare) = self.declared.get(&*outgoing.message.routing_key.to_string_lossy())
        {
            self.unconfirmed_queue_sends.insert(number, (outgoing.message.clone(), declare.clone()));
        }
        let is_transactional = outgoing.transaction.is_some();
        self.actions.push_back(Action::Publish { number, message: outgoing.message, is_transactional });
    }

    /// Handles the outcome of a publish, and sends the receipts that were waiting for it. For a rejected
    /// message, RabbitMQ sends nothing or closes the connection; Warren sends an ERROR frame instead of the
    /// receipt.
    pub fn on_publish_outcome(&mut self, number: u64, outcome: Outcome, out: &mut BytesMut) {
        if let Some((message, declare)) = self.unconfirmed_queue_sends.remove(&number)
            && outcome == Outcome::Unroutable
        {
            // The queue was deleted, or has expired, since this connection declared it.
            self.declared.remove(&declare.name);
            self.unroutable.insert(number, (message, declare));
            return;
        }
        let receipts = self.receipts.end(number, matches!(outcome, Outcome::Done | Outcome::Unroutable));
        match outcome {
            Outcome::Done | Outcome::Unroutable => {
                receipts.iter().for_each(|receipt| Self::write_receipt(receipt, out))
            }
            Outcome::Refused => {
                let error = ErrorFrame::new("Message refused", "A queue rejected the message.\n");
                receipts.iter().for_each(|receipt| error.write(Some(receipt), None, out));
            }
            Outcome::Failed(error) => {
                self.receipt = receipts.into_iter().next();
                self.fail_client(&error.into(), out);
            }
        }
    }
}
