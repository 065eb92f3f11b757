//! Converts between the stream protocol's [chunks](warren_types::chunk) and ordinary messages, so that a stream's
//! consumers receive every message, whichever protocol it was published with.

#[cfg(test)]
mod tests;
mod unpack;

use bytes::{Bytes, BytesMut};
use warren_types::chunk::{Chunk, ChunkBuilder, Entry, UNKNOWN_FILTER_VALUE, chunk_message};
use warren_types::{AMQPValue, Message, MessageFormat, ShortStr};

use crate::amqp10::{PriorDeliveries, Published, Value, annotate, encode_delivery};
use crate::{Properties, with_header};

/// The header that holds a message's filter value.
pub const FILTER_VALUE_HEADER: &str = "x-stream-filter-value";
/// The maximum total size to which the batches of one chunk are decompressed. Without it, a frame of 1 MiB could hold
/// hundreds of batches of the maximum size.
const CHUNK_UNPACKED_MAX_BYTES: usize = 4 * unpack::UNPACKED_MAX_BYTES;

/// Returns up to `max` of the chunk's records, from the index `skip` on, each with its index in the chunk. Fewer than
/// `max` are returned only at the end of the chunk. Skipped entries are neither decompressed nor decoded.
///
/// A record that is not an AMQP 1.0 message becomes the body of a message without properties. A batch that cannot be
/// decompressed has no records, but still takes the indexes that it declares.
#[must_use]
pub fn split_chunk(chunk: &Message, skip: u32, max: usize) -> Vec<(u32, Message)> {
    split_with(chunk, skip, max, |record, filter_value| to_message(record, &chunk.routing_key, filter_value))
}

/// Like [`split_chunk`], but returns each record unchanged, in a chunk of its own that has no producer.
#[must_use]
pub fn split_records(chunk: &Message) -> Vec<(u32, Message)> {
    split_with(chunk, 0, usize::MAX, |record, filter_value| {
        let mut builder = ChunkBuilder::new(&[]);
        builder.push(0, filter_value, Entry::Single(&record));
        chunk_message(chunk.routing_key.clone(), builder.finish().unwrap_or_default())
    })
}

fn split_with(
    chunk: &Message,
    skip: u32,
    max: usize,
    to_message: impl Fn(Bytes, Option<&[u8]>) -> Message,
) -> Vec<(u32, Message)> {
    let Some(view) = Chunk::of(chunk) else { return Vec::new() };
    let (mut messages, mut end, mut unpacked_bytes) = (Vec::new(), 0_u32, 0_usize);
    for (entry, filter_value) in view.iter().zip(view.entry_filter_values()) {
        if messages.len() >= max || end >= view.records {
            break;
        }
        let first = end;
        end = end.saturating_add(entry.records()).min(view.records);
        // Skipped batches count too, so that a record's fate does not depend on where a consumer starts.
        let is_over_limit = match entry {
            Entry::Batch(batch) if batch.compression != unpack::UNCOMPRESSED => {
                unpacked_bytes = unpacked_bytes.saturating_add(batch.unpacked_bytes as usize);
                unpacked_bytes > CHUNK_UNPACKED_MAX_BYTES
            }
            Entry::Batch(_) | Entry::Single(_) => false,
        };
        if end <= skip || is_over_limit {
            continue;
        }
        let convert = |record| to_message(record, filter_value);
        match entry {
            Entry::Single(record) => messages.push((first, convert(chunk.body.slice_ref(record)))),
            Entry::Batch(batch) => {
                let Some(unpacked) = unpack::unpack(&batch, &chunk.body) else { continue };
                let wanted = (first..end).zip(unpack::records(&unpacked)).filter(|(index, _)| *index >= skip);
                for (index, record) in wanted.take(max - messages.len()) {
                    messages.push((index, convert(unpacked.slice_ref(record))));
                }
            }
        }
    }
    messages
}

/// Appends the AMQP 1.0 encoding in which a stream client receives an ordinary message, without a length prefix.
pub fn encode_entry(message: &Message, out: &mut Vec<u8>) {
    // Enough for the header and the annotations of a typical message.
    let mut head = BytesMut::with_capacity(256);
    let rest = encode_delivery(message, PriorDeliveries::in_stream(message), &mut head);
    out.reserve(head.len() + rest.len());
    out.extend_from_slice(&head);
    out.extend_from_slice(&rest);
}

/// Returns the filter value of an ordinary message. An empty one counts as none, as it does in a chunk.
#[must_use]
pub fn filter_value(message: &Message) -> Option<Vec<u8>> {
    match Properties::new(&message.properties).header(FILTER_VALUE_HEADER)? {
        AMQPValue::LongString(value) if !value.as_bytes().is_empty() => Some(value.as_bytes().to_vec()),
        _ => None,
    }
}

fn to_message(record: Bytes, routing_key: &ShortStr, filter: Option<&[u8]>) -> Message {
    let mut message = Published::from_entry(&record, routing_key).unwrap_or_else(|| Message {
        exchange: ShortStr::default(),
        routing_key: routing_key.clone(),
        properties: Bytes::from_static(&[0, 0]),
        body: record,
        format: MessageFormat::AMQP_091,
    });
    if filter == Some(UNKNOWN_FILTER_VALUE) {
        // AMQP 1.0 consumers do not see this header, and AMQP 0-9-1 consumers see no value.
        message.properties = with_header(&message.properties, FILTER_VALUE_HEADER, Some(&AMQPValue::Void));
    } else if let Some(filter) = filter.filter(|filter| filter_value(&message).as_deref() != Some(filter)) {
        let value = str::from_utf8(filter).map_or_else(|_| Value::Binary(filter.to_vec()), Value::string);
        annotate(&mut message, &Value::Map(vec![(Value::symbol(FILTER_VALUE_HEADER), value)]).to_bytes());
    }
    message
}
