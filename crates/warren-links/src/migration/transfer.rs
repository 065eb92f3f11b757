//! Tracks one connection's messages from their delivery by the old broker until they are acknowledged. This
//! module performs no I/O.

use std::collections::VecDeque;

use warren_broker::Put;
use warren_message::{Properties, with_header};
use warren_types::table::AMQPValue;
use warren_types::{MIGRATION_REDELIVERED_HEADER, Message};

use crate::client::Delivery;
use crate::pump::PREFETCH_BYTES;

/// The header that counts a message's failed deliveries.
const DELIVERY_COUNT: &str = "x-delivery-count";

/// Identifies a delivery, and the connection on which it must be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tag {
    Amqp091(u64),
    Amqp10(u64),
}

/// The in-flight messages, and counts of all messages so far.
#[derive(Default)]
pub(super) struct Transfer {
    /// Deliveries, with their tags, that have not been sent to the local queue.
    pub(super) unsent: Vec<(Tag, Message)>,
    /// The messages that were sent to the local queue and are not yet acknowledged, in delivery order.
    sent: VecDeque<SentMessage>,
    bytes: usize,
    /// The size of the largest message.
    largest_bytes: usize,
    pub(super) received: u64,
    /// The number of received messages that have been stored, counted up to the first message that has not.
    pub(super) stored: u64,
}

/// A message that was sent to the local queue.
struct SentMessage {
    tag: Tag,
    number: u64,
    bytes: usize,
    is_stored: bool,
}

/// The error returned when the local queue fails to store a message.
pub(super) struct NotStored;

impl Transfer {
    pub(super) fn in_flight(&self) -> usize {
        self.unsent.len() + self.sent.len()
    }

    pub(super) fn has_pending_results(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether an ack of all AMQP 0-9-1 deliveries up to `tag` would cover only stored messages.
    pub(super) fn is_stored_up_to(&self, tag: u64) -> bool {
        let mut in_flight =
            self.sent.iter().map(|sent| sent.tag).chain(self.unsent.iter().map(|(tag, _)| *tag));
        !in_flight.any(|other| matches!(other, Tag::Amqp091(other) if other <= tag))
    }

    /// How many more messages the link may poll for. The first poll is for one message, to learn its size.
    pub(super) fn poll_limit(&self, prefetch: u16) -> usize {
        let free_bytes = PREFETCH_BYTES.saturating_sub(self.bytes);
        let by_size = if self.largest_bytes == 0 { 1 } else { free_bytes.div_ceil(self.largest_bytes) };
        by_size.min(usize::from(prefetch).saturating_sub(self.in_flight()))
    }

    /// Adds a delivery from the old broker.
    pub(super) fn receive(&mut self, tag: Tag, delivery: Delivery, has_priorities: bool) {
        let message = with_redelivery_flag(delivery, has_priorities);
        self.received += 1;
        self.bytes += message.size();
        self.largest_bytes = self.largest_bytes.max(message.size());
        self.unsent.push((tag, message));
    }

    /// Records the delivery tags and sizes of messages sent to the local queue. Their sequence numbers start
    /// at `first`.
    pub(super) fn sent(&mut self, first: u64, messages: Vec<(Tag, usize)>) {
        let numbered = (first..).zip(messages);
        self.sent.extend(numbered.map(|(number, (tag, bytes))| SentMessage {
            tag,
            number,
            bytes,
            is_stored: false,
        }));
    }

    /// Applies the local queue's results. Calls `on_stored` with the size of each message that can now be
    /// acknowledged, and returns their tags.
    pub(super) fn settle(
        &mut self,
        results: &[Put],
        mut on_stored: impl FnMut(usize),
    ) -> Result<Vec<Tag>, NotStored> {
        let Some(first) = self.sent.front().map(|sent| sent.number) else { return Ok(Vec::new()) };
        for put in results {
            if !put.is_stored {
                return Err(NotStored);
            }
            let index = put.number.checked_sub(first).and_then(|index| usize::try_from(index).ok());
            if let Some(sent) = index.and_then(|index| self.sent.get_mut(index)) {
                sent.is_stored = true;
            }
        }
        let mut tags = Vec::new();
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.is_stored) {
            tags.push(sent.tag);
            self.bytes = self.bytes.saturating_sub(sent.bytes);
            self.stored += 1;
            on_stored(sent.bytes);
        }
        Ok(tags)
    }
}

/// Returns the delivered message. If the old broker flagged it as redelivered, adds the header that makes the
/// local queue do the same.
///
/// A redelivered message may or may not have been stored before. Publishers can send identical messages, so
/// duplicates cannot be detected by content, and the message is always stored.
fn with_redelivery_flag(delivery: Delivery, has_priorities: bool) -> Message {
    let Delivery { redelivered, mut message, .. } = delivery;
    if redelivered {
        let header = if has_priorities { MIGRATION_REDELIVERED_HEADER } else { DELIVERY_COUNT };
        let count = Properties::new(&message.properties).integer_header(header);
        // Quorum queues set the header, but not every redelivery increments it.
        if count.is_none_or(|count| count < 1) {
            message.properties = with_header(&message.properties, header, Some(&AMQPValue::LongLongInt(1)));
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use warren_types::ShortStr;

    use super::*;

    #[test]
    fn a_redelivered_message_always_has_a_positive_delivery_count() {
        for (redelivered, before, after) in
            [(false, None, None), (true, None, Some(1)), (true, Some(0), Some(1)), (true, Some(3), Some(3))]
        {
            let count = before.map(AMQPValue::LongLongInt);
            let properties = with_header(&Bytes::from_static(&[0, 0]), DELIVERY_COUNT, count.as_ref());
            let message = Message { properties, ..Message::default() };
            let delivery =
                Delivery { channel: 1, consumer_tag: ShortStr::default(), tag: 1, redelivered, message };
            let found =
                Properties::new(&with_redelivery_flag(delivery, false).properties).header(DELIVERY_COUNT);
            assert_eq!(found, after.map(AMQPValue::LongLongInt), "{redelivered} {before:?}");
        }
    }

    #[test]
    fn polling_is_bounded_by_the_prefetch_and_by_the_size_of_the_messages() {
        for (body_bytes, expected) in [(10, 255), (PREFETCH_BYTES / 4, 3), (PREFETCH_BYTES, 0)] {
            let mut transfer = Transfer::default();
            assert_eq!(transfer.poll_limit(256), 1);
            let message = Message { body: vec![0; body_bytes].into(), ..Message::default() };
            let consumer_tag = ShortStr::default();
            transfer.receive(
                Tag::Amqp091(1),
                Delivery { channel: 1, consumer_tag, tag: 1, redelivered: false, message },
                false,
            );
            assert_eq!(transfer.poll_limit(256), expected, "{body_bytes}");
        }
    }
}
