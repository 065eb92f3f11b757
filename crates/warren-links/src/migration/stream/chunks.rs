//! Converts the old broker's chunks to local ones. This module performs no I/O.
//!
//! The publishing id of an entry is the old offset of its last record. The local stream therefore drops anything that
//! is copied twice, and the producer's sequence tells a restarted link where to resume.

use std::collections::BTreeMap;

use bytes::Bytes;
use warren_message::amqp10::{Sections, Value, decode};
use warren_message::chunk::FILTER_VALUE_HEADER;
use warren_message::{amqp10, scalar_text};
use warren_types::chunk::{ChunkBuilder, Entry, Origin, UNKNOWN_FILTER_VALUE};

use super::COPY_REFERENCE;
use crate::stream_client::Chunk;

/// The size at which a chunk is split. RabbitMQ's chunks can exceed this cluster's maximum message size.
const CHUNK_MAX_BYTES: usize = 1 << 20;
/// The size and the number of chunks at which a window is full.
const WINDOW_MAX_BYTES: usize = 8 << 20;
const WINDOW_MAX_CHUNKS: usize = 2048;

/// The chunks that are published together.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The old offset that follows the last record, or that the first record must have at least.
    pub(super) next: u64,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// The offset of the first chunk whose filter values could not be recovered.
    pub(super) lacks_filter_values: Option<u64>,
    /// Filter values for the next chunk that were read separately, by offset.
    pub(super) filter_values: BTreeMap<u64, Vec<u8>>,
    /// The offsets of the records, as ranges.
    offsets: Vec<std::ops::Range<u64>>,
    finished: Vec<Bytes>,
    /// The chunk that is being built, and its origin.
    open: Option<(ChunkBuilder, Origin)>,
}

impl Window {
    /// Starts a window that ignores the records before the offset `next`.
    pub(super) fn new(next: u64) -> Self {
        Self { next, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= WINDOW_MAX_BYTES || self.finished.len() >= WINDOW_MAX_CHUNKS
    }

    /// Adds a chunk. Chunks without a timestamp, which are single messages from AMQP, are merged if they are adjacent.
    pub(super) fn push(&mut self, chunk: &Chunk, filter_property: &str) -> Result<(), String> {
        if chunk.time.0 != 0 {
            self.finish_chunk();
        }
        let (mut rest, mut end) = (&chunk.data[..], chunk.offset);
        while let Some(entry) = Entry::take(&mut rest) {
            let offset = end;
            end = end.saturating_add(entry.records().into());
            if end <= self.next || end == offset {
                continue;
            }
            let mut filter_value =
                self.filter_values.remove(&offset).or_else(|| filter_value(entry, filter_property));
            if chunk.has_filter && filter_value.is_none() && may_have_hidden_filter_value(entry) {
                self.lacks_filter_values.get_or_insert(offset);
                filter_value = Some(UNKNOWN_FILTER_VALUE.to_vec());
            }
            match self.offsets.last_mut() {
                Some(last) if last.end == offset => last.end = end,
                Some(_) | None => self.offsets.push(offset..end),
            }
            let (Entry::Single(data) | Entry::Batch(warren_types::chunk::Batch { data, .. })) = entry;
            let fits = |(builder, _): &(ChunkBuilder, _)| {
                builder.accepts(end - 1) && builder.bytes() + data.len() <= CHUNK_MAX_BYTES
            };
            if offset != self.next || !self.open.as_ref().is_some_and(fits) {
                self.finish_chunk();
            }
            let start =
                || (ChunkBuilder::new(COPY_REFERENCE.as_bytes()), Origin { offset, time: chunk.time });
            self.open.get_or_insert_with(start).0.push(end - 1, filter_value.as_deref(), entry);
            self.next = end;
            self.records += u64::from(entry.records());
            // The length prefix makes empty messages count too.
            self.bytes += 4 + data.len();
        }
        if !rest.is_empty() || end - chunk.offset != u64::from(chunk.records) {
            return Err(format!("the entries of the chunk at offset {} are malformed", chunk.offset));
        }
        Ok(())
    }

    /// Returns the number of records from `offset` on.
    pub(super) fn records_from(&self, offset: u64) -> u64 {
        self.offsets.iter().map(|range| range.end.saturating_sub(range.start.max(offset))).sum()
    }

    /// Removes and returns the bodies of the chunks.
    pub(super) fn take_chunks(&mut self) -> Vec<Bytes> {
        self.finish_chunk();
        std::mem::take(&mut self.finished)
    }

    fn finish_chunk(&mut self) {
        if let Some((mut builder, origin)) = self.open.take() {
            builder.set_origin(origin);
            self.finished.extend(builder.finish());
        }
    }
}

/// Whether a stream client may have published the entry. RabbitMQ annotates other messages with their exchange.
fn may_have_hidden_filter_value(entry: Entry<'_>) -> bool {
    let Entry::Single(message) = entry else { return false };
    let annotations =
        Sections::parse(message).ok().and_then(|sections| decode(&mut sections.annotations?).ok());
    annotations.is_none_or(|annotations| annotations.get("x-exchange").is_none())
}

/// Returns the filter value of a message, if the message contains it: in the annotation that AMQP publishers set, or in
/// the application property `property`. A batch never has a filter value.
fn filter_value(entry: Entry<'_>, property: &str) -> Option<Vec<u8>> {
    let Entry::Single(message) = entry else { return None };
    let sections = Sections::parse(message).ok()?;
    let find =
        |map: Option<&[u8]>, key: &str| match decode(&mut map.filter(|_| !key.is_empty())?).ok()?.get(key)? {
            Value::Binary(bytes) => Some(bytes.clone()),
            value => scalar_text(&amqp10::to_field(value)?).map(String::into_bytes),
        };
    find(sections.annotations, FILTER_VALUE_HEADER)
        .or_else(|| find(sections.application_properties, property))
}

#[cfg(test)]
mod tests {
    use warren_message::amqp10::descriptor::{APPLICATION_PROPERTIES, MESSAGE_ANNOTATIONS};
    use warren_types::UnixMillis;
    use warren_types::chunk::{self, Batch};

    use super::*;

    const MESSAGE: Entry<'_> = Entry::Single(b"m");

    fn old(offset: u64, time: u64, entries: &[Entry<'_>]) -> Chunk {
        let mut data = Vec::new();
        entries.iter().for_each(|entry| entry.encode(&mut data));
        let records = entries.iter().map(Entry::records).sum();
        Chunk { offset, records, time: UnixMillis(time), has_filter: false, data: data.into() }
    }

    /// Returns the offset, the timestamp and the last publishing id of each local chunk.
    fn convert(next: u64, chunks: &[Chunk]) -> Vec<(u64, u64, u64)> {
        let mut window = Window::new(next);
        chunks.iter().for_each(|chunk| window.push(chunk, "").unwrap());
        let describe = |body: &Bytes| {
            let local = chunk::Chunk::parse(body).unwrap();
            (local.origin.offset, local.origin.time.0, local.id_range().unwrap().1)
        };
        window.take_chunks().iter().map(describe).collect()
    }

    #[test]
    fn chunks_keep_their_place_and_copied_entries_are_skipped() {
        let batch = Entry::Batch(Batch { compression: 1, records: 10, unpacked_bytes: 99, data: b"packed" });
        let chunks =
            [old(5, 100, &[MESSAGE, batch, MESSAGE]), old(17, 100, &[MESSAGE]), old(20, 101, &[batch])];
        assert_eq!(convert(0, &chunks), [(5, 100, 16), (17, 100, 17), (20, 101, 29)]);
        assert_eq!(convert(16, &chunks), [(16, 100, 16), (17, 100, 17), (20, 101, 29)]);
        assert_eq!(convert(30, &chunks), []);
    }

    #[test]
    fn amqp_messages_are_merged_up_to_a_gap() {
        assert_eq!(
            convert(0, &[0, 1, 2, 4, 5].map(|offset| old(offset, 0, &[MESSAGE]))),
            [(0, 0, 2), (4, 0, 5)]
        );
    }

    #[test]
    fn a_large_chunk_is_split() {
        let half = vec![0; CHUNK_MAX_BYTES / 2 - 4];
        assert_eq!(convert(0, &[old(0, 7, &[Entry::Single(&half); 3])]), [(0, 7, 1), (2, 7, 2)]);
    }

    #[test]
    fn a_chunk_with_a_wrong_record_count_is_refused() {
        assert!(Window::new(0).push(&Chunk { records: 2, ..old(0, 1, &[MESSAGE]) }, "").is_err());
    }

    #[test]
    fn a_filter_value_is_recovered_from_the_message_or_reported_as_missing() {
        let section = |code, key, value| Value::described(code, Value::Map(vec![(key, value)])).to_bytes();
        let annotated = section(MESSAGE_ANNOTATIONS, Value::symbol(FILTER_VALUE_HEADER), Value::string("a"));
        let numbered = section(APPLICATION_PROPERTIES, Value::string("region"), Value::Int(7));
        for (message, property, expected) in
            [(&annotated, "", Some(&b"a"[..])), (&numbered, "region", Some(b"7")), (&numbered, "", None)]
        {
            let mut window = Window::new(0);
            window
                .push(&Chunk { has_filter: true, ..old(3, 1, &[Entry::Single(message)]) }, property)
                .unwrap();
            let body = window.take_chunks().remove(0);
            assert_eq!(
                chunk::Chunk::parse(&body).unwrap().entry_filter_values().next(),
                Some(expected.or(Some(UNKNOWN_FILTER_VALUE)))
            );
            assert_eq!(window.lacks_filter_values, expected.is_none().then_some(3));
        }
    }
}
