//! The forms in which messages are saved to a file, by a queue's export and by a former primary.

use bytes::Bytes;
use warren_message::chunk::split_chunk;
use warren_proto::operate::{BrowsedMessage, MessageState};
use warren_proto::shard::StoredMessage;
use warren_types::chunk::Chunk;
use warren_types::{Message, MessageFormat};

use super::scan::ScannedMessage;

/// The size at which a page ends.
pub(crate) const PAGE_BYTES: usize = 4 << 20;
/// What a message adds to a page besides its content, which also bounds the number of small messages.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// Splits a chunk into chunks of one entry each. Any other message stays as it is.
pub(crate) fn split_entries(stored: StoredMessage) -> Vec<StoredMessage> {
    let Some(chunk) = Chunk::of(&stored.message) else { return vec![stored] };
    let mut next = stored.position;
    let entries = chunk.split(chunk.producer).map(|body| {
        let (position, message) = (next, Message { body, ..stored.message.clone() });
        next.0 += u64::from(message.records());
        StoredMessage { position, delivery_count: 0, time: stored.time, message }
    });
    entries.collect()
}

/// Returns a message as it is stored, without the lineage, which has a meaning only in its cluster.
pub(crate) fn stored_form(ScannedMessage { number, due_at, mut stored }: ScannedMessage) -> BrowsedMessage {
    warren_message::take_earlier_failures(&mut stored.message.properties);
    BrowsedMessage {
        number,
        state: if due_at.is_some() { MessageState::Delayed } else { MessageState::Ready },
        redelivered: stored.delivery_count > 0,
        body_bytes: stored.message.body.len() as u64,
        message: stored.message,
        due_at,
    }
}

/// Returns each message of an entry in AMQP 0-9-1 form, and in its stored form if that is another.
pub(crate) fn both_forms(stored: BrowsedMessage) -> Vec<(BrowsedMessage, Option<BrowsedMessage>)> {
    let browsed = |index: u32, message: Message| BrowsedMessage {
        number: stored.number + u64::from(index),
        body_bytes: message.body.len() as u64,
        message,
        ..stored
    };
    let described = records(&stored.message).into_iter().map(|(index, mut message)| {
        warren_message::amqp10::to_amqp_091(&mut message);
        let original = (stored.message.format != MessageFormat::AMQP_091).then(|| {
            let body = if index == 0 { stored.message.body.clone() } else { Bytes::new() };
            browsed(index, Message { body, ..stored.message.clone() })
        });
        (browsed(index, message), original)
    });
    described.collect()
}

/// Returns the body that AMQP 0-9-1 consumers receive for a stored message, or for the first one of an entry.
#[must_use]
pub fn readable_body(stored: &Message) -> Bytes {
    let mut message = records(stored).into_iter().next().unwrap_or_default().1;
    warren_message::amqp10::to_amqp_091(&mut message);
    message.body
}

/// Returns the messages of a chunk with their indexes. Any other message, and a batch that cannot be unpacked, is
/// returned as it is.
pub(crate) fn records(stored: &Message) -> Vec<(u32, Message)> {
    let records = split_chunk(stored, 0, usize::MAX);
    if records.is_empty() { vec![(0, stored.clone())] } else { records }
}
