//! The stored form of the messages that stream clients publish. A *chunk* holds many of them, and passes through
//! sessions, the log and the store as a single [`Message`], so nothing on that path touches each one.
//!
//! The message's routing key is the stream's name. Its body starts with the entries, exactly as the stream protocol
//! delivers them, and ends with a trailer. Numbers are big-endian.
//!
//! | Trailer field | Type |
//! | --- | --- |
//! | entries, records, CRC-32 of the entries | u16, u32, u32 |
//! | [`Origin`]: offset, timestamp | u64, u64 |
//! | producer's reference | u8 length, bytes |
//! | publishing ids, only with a reference | u16 count of (first u64, length u16) |
//! | distinct filter values | u32 length, then each as u16 length, bytes |
//! | each entry's filter value, only with filter values | u16 index from 1, or 0 for none |
//! | length of the fields above | u32 |

mod builder;
mod entry;
mod owner;
#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes};

pub use self::builder::{ChunkBuilder, Origin, REFERENCE_MAX_BYTES};
use self::entry::take;
pub use self::entry::{Batch, Entry};
pub use self::owner::OwnerKind;
use crate::{Message, MessageFormat, ShortStr, UnixMillis};

/// The filter value of a migrated entry whose real value the old broker did not reveal. It matches every filter, like a
/// false positive of RabbitMQ's Bloom filter. It is not valid UTF-8, so it differs from the values of clients.
pub const UNKNOWN_FILTER_VALUE: &[u8] = b"\xffunknown";

/// A view of a chunk.
#[derive(Clone, Copy, Debug)]
pub struct Chunk<'a> {
    /// The encoded entries.
    pub data: &'a [u8],
    /// The number of entries.
    pub entries: u16,
    /// The number of messages, each of which takes an offset.
    pub records: u32,
    /// The CRC-32 of `data`.
    pub crc: u32,
    /// The chunk's place in the stream that it was copied from.
    pub origin: Origin,
    /// The name under which the chunk is deduplicated; empty if it is not.
    pub producer: &'a [u8],
    id_runs: &'a [[u8; 10]],
    filter_values: &'a [u8],
    filter_indexes: &'a [[u8; 2]],
}

impl<'a> Chunk<'a> {
    /// Returns the chunk that `message` holds, or `None` if it has another format.
    #[inline]
    #[must_use]
    pub fn of(message: &'a Message) -> Option<Self> {
        (message.format == MessageFormat::CHUNK).then(|| Self::parse(&message.body))?
    }

    /// Parses a chunk's trailer. The entries are not examined.
    #[must_use]
    pub fn parse(body: &'a [u8]) -> Option<Self> {
        let (body, length) = body.split_last_chunk()?;
        let (data, mut rest) = body.split_at(body.len().checked_sub(u32::from_be_bytes(*length) as usize)?);
        let entries = u16::from_be_bytes(take(&mut rest)?);
        let (records, crc) = (u32::from_be_bytes(take(&mut rest)?), u32::from_be_bytes(take(&mut rest)?));
        let offset = u64::from_be_bytes(take(&mut rest)?);
        let origin = Origin { offset, time: UnixMillis(u64::from_be_bytes(take(&mut rest)?)) };
        let length = u8::from_be_bytes(take(&mut rest)?);
        let producer = rest.split_off(..usize::from(length))?;
        let runs = u16::from_be_bytes(take(&mut rest)?);
        let id_runs = rest.split_off(..usize::from(runs) * 10)?.as_chunks().0;
        let length = u32::from_be_bytes(take(&mut rest)?);
        let filter_values = rest.split_off(..length as usize)?;
        let filter_indexes = rest.as_chunks().0;
        (entries > 0 && records >= u32::from(entries)).then_some(Self {
            data,
            entries,
            records,
            crc,
            origin,
            producer,
            id_runs,
            filter_values,
            filter_indexes,
        })
    }

    /// Iterates over the entries.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut rest = self.data;
        std::iter::from_fn(move || Entry::take(&mut rest))
    }

    /// Returns the first and the last publishing id, if the chunk has a producer.
    #[must_use]
    pub fn id_range(&self) -> Option<(u64, u64)> {
        Some((id_run(self.id_runs.first()?).next()?, id_run(self.id_runs.last()?).next_back()?))
    }

    /// Returns each entry's filter value.
    pub fn entry_filter_values(&self) -> impl Iterator<Item = Option<&'a [u8]>> + use<'a> {
        let (values, indexes) = (self.distinct_filter_values().collect::<Vec<_>>(), self.filter_indexes);
        (0..usize::from(self.entries)).map(move |entry| {
            let index = u16::from_be_bytes(*indexes.get(entry)?).checked_sub(1)?;
            values.get(usize::from(index)).copied()
        })
    }

    /// Returns whether any entry has a filter value that `accepts`. An entry without one is passed as `None`.
    pub fn has_filter_value(&self, accepts: impl Fn(Option<&[u8]>) -> bool) -> bool {
        self.distinct_filter_values().any(|value| value == UNKNOWN_FILTER_VALUE || accepts(Some(value)))
            || (accepts(None) && (self.filter_indexes.is_empty() || self.filter_indexes.contains(&[0, 0])))
    }

    /// Returns the body of a chunk with only the entries whose publishing id is above `id`, if there are any.
    #[must_use]
    pub fn after_id(&self, id: u64) -> Option<Bytes> {
        let mut builder = ChunkBuilder::new(self.producer);
        let ids = self.id_runs.iter().flat_map(id_run);
        let mut origin = self.origin;
        for ((entry, filter_value), own_id) in self.iter().zip(self.entry_filter_values()).zip(ids) {
            if own_id > id {
                builder.push(own_id, filter_value, entry);
            } else if origin != Origin::default() {
                origin.offset = origin.offset.saturating_add(entry.records().into());
            }
        }
        builder.set_origin(origin);
        builder.finish()
    }

    /// Returns the body of a chunk for each entry, with its publishing id and filter value, under the name `producer`.
    pub fn split(&self, producer: &'a [u8]) -> impl Iterator<Item = Bytes> + use<'a> {
        let ids = self.id_runs.iter().flat_map(id_run).chain(std::iter::repeat(0));
        let entries = self.iter().zip(self.entry_filter_values()).zip(ids);
        entries.filter(|((entry, _), _)| entry.records() > 0).filter_map(
            move |((entry, filter_value), id)| {
                let mut builder = ChunkBuilder::new(producer);
                builder.push(id, filter_value, entry);
                builder.finish()
            },
        )
    }

    fn distinct_filter_values(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.filter_values;
        std::iter::from_fn(move || {
            let length = u16::from_be_bytes(take(&mut rest)?);
            rest.split_off(..usize::from(length))
        })
    }
}

/// Wraps the output of [`ChunkBuilder::finish`] in a message for the named stream.
#[must_use]
pub fn chunk_message(stream: ShortStr, body: Bytes) -> Message {
    stream_message(stream, body, MessageFormat::CHUNK)
}

/// An offset that a consumer stores in a stream under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredOffset<'a> {
    /// The name.
    pub reference: &'a [u8],
    /// The offset.
    pub offset: u64,
    /// Whether the name is a producer's instead, whose last publishing id is raised to `offset`. A migration uses this.
    pub is_producer: bool,
}

impl<'a> StoredOffset<'a> {
    /// Returns the offset that `message` holds, or `None` if it has another format.
    #[must_use]
    pub fn of(message: &'a Message) -> Option<Self> {
        let mut rest = (message.format == MessageFormat::STORED_OFFSET).then_some(&message.body[..])?;
        let offset = u64::from_be_bytes(take(&mut rest)?);
        let is_producer = take(&mut rest)? == [1];
        (rest.len() <= REFERENCE_MAX_BYTES).then_some(Self { reference: rest, offset, is_producer })
    }

    /// Returns the message that stores the offset in the named stream.
    #[must_use]
    pub fn into_message(self, stream: ShortStr) -> Message {
        let mut body = Vec::with_capacity(9 + self.reference.len());
        body.put_u64(self.offset);
        body.put_u8(self.is_producer.into());
        body.put_slice(self.reference);
        stream_message(stream, body.into(), MessageFormat::STORED_OFFSET)
    }
}

impl Message {
    /// Returns the number of positions that the message takes in a queue.
    #[inline]
    #[must_use]
    pub fn records(&self) -> u32 {
        match self.format {
            MessageFormat::CHUNK => Chunk::parse(&self.body).map_or(0, |chunk| chunk.records),
            MessageFormat::STORED_OFFSET => 0,
            _ => 1,
        }
    }
}

fn stream_message(stream: ShortStr, body: Bytes, format: MessageFormat) -> Message {
    let properties = Bytes::from_static(owner::NO_PROPERTIES);
    Message { exchange: ShortStr::default(), routing_key: stream, properties, body, format }
}

fn id_run(run: &[u8; 10]) -> impl DoubleEndedIterator<Item = u64> + use<> {
    let [first @ .., high, low] = *run;
    let first = u64::from_be_bytes(first);
    (0..u16::from_be_bytes([high, low])).map(move |step| first.saturating_add(step.into()))
}
