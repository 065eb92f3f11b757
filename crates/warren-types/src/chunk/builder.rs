//! Collects entries into a chunk.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};

use super::entry::Entry;
use crate::UnixMillis;

/// The maximum length of the name of a producer or of a stored offset, in bytes.
pub const REFERENCE_MAX_BYTES: usize = 255;
/// The size of a trailer with one run of ids, and without a reference or filter values.
const TRAILER_BYTES: usize = 47;

/// Where a chunk that is copied from another broker was in its original stream. Both fields are lower bounds, because
/// offsets and timestamps never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The offset of the first record, or 0 to take the next offset.
    pub offset: u64,
    /// The timestamp, or 0 to take the leader's time.
    pub time: UnixMillis,
}

/// Builds the body of a chunk.
#[derive(Debug, Default)]
pub struct ChunkBuilder {
    data: Vec<u8>,
    entries: u16,
    records: u32,
    origin: Origin,
    producer: Vec<u8>,
    /// Consecutive publishing ids, as the first id and the length.
    id_runs: Vec<(u64, u16)>,
    /// The distinct filter values, each with its index.
    filter_values: BTreeMap<Vec<u8>, u16>,
    /// The index of each entry's filter value, up to the last entry that has one.
    filter_indexes: Vec<u16>,
}

impl ChunkBuilder {
    /// Starts a chunk. `producer` is the name under which it is deduplicated, or empty for none. It must not exceed
    /// [`REFERENCE_MAX_BYTES`].
    #[must_use]
    pub fn new(producer: &[u8]) -> Self {
        debug_assert!(producer.len() <= REFERENCE_MAX_BYTES);
        Self { producer: producer.to_vec(), ..Self::default() }
    }

    /// Makes room for entries of this total size.
    pub fn reserve(&mut self, bytes: usize) {
        self.data.reserve(bytes + TRAILER_BYTES + self.producer.len());
    }

    /// Keeps the offset and the timestamp that the chunk had in another broker.
    pub fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// Returns the number of entries so far.
    #[must_use]
    pub fn entries(&self) -> u16 {
        self.entries
    }

    /// Returns the size of the entries so far, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Returns whether an entry with this publishing id may follow. If not, the caller must start a new chunk: this
    /// one is full, or it has a producer and the ids would not ascend.
    #[inline]
    #[must_use]
    pub fn accepts(&self, id: u64) -> bool {
        self.entries < u16::MAX
            && self.id_runs.last().is_none_or(|(first, length)| id > first + u64::from(length - 1))
    }

    /// Adds an entry that the builder [accepts](Self::accepts). A batch must have at least one record. An empty filter
    /// value counts as none, and a longer one than 65,535 bytes is cut.
    #[inline]
    pub fn push(&mut self, id: u64, filter_value: Option<&[u8]>, entry: Entry<'_>) {
        debug_assert!(self.accepts(id) && entry.records() > 0);
        if !self.producer.is_empty() {
            match self.id_runs.last_mut() {
                Some((first, length)) if first.checked_add((*length).into()) == Some(id) => *length += 1,
                Some(_) | None => self.id_runs.push((id, 1)),
            }
        }
        if let Some(value) = filter_value.filter(|value| !value.is_empty()) {
            self.push_filter_value(value.get(..usize::from(u16::MAX)).unwrap_or(value));
        }
        entry.encode(&mut self.data);
        self.entries = self.entries.saturating_add(1);
        self.records = self.records.saturating_add(entry.records());
    }

    fn push_filter_value(&mut self, value: &[u8]) {
        let index = self.filter_values.get(value).copied().unwrap_or_else(|| {
            let index = short(self.filter_values.len() + 1);
            self.filter_values.insert(value.to_vec(), index);
            index
        });
        self.filter_indexes.resize(self.entries.into(), 0);
        self.filter_indexes.push(index);
    }

    /// Returns the chunk's body, or `None` if it has no entries.
    #[must_use]
    pub fn finish(mut self) -> Option<Bytes> {
        if self.entries == 0 {
            return None;
        }
        let (crc, start, mut out) = (crc32fast::hash(&self.data), self.data.len(), self.data);
        out.put_u16(self.entries);
        out.put_u32(self.records);
        out.put_u32(crc);
        out.put_u64(self.origin.offset);
        out.put_u64(self.origin.time.0);
        out.put_u8(u8::try_from(self.producer.len()).ok()?);
        out.put_slice(&self.producer);
        out.put_u16(short(self.id_runs.len()));
        for (first, length) in self.id_runs {
            out.put_u64(first);
            out.put_u16(length);
        }
        let mut values: Vec<_> = self.filter_values.into_iter().collect();
        values.sort_unstable_by_key(|(_, index)| *index);
        out.put_u32(u32::try_from(values.iter().map(|(value, _)| 2 + value.len()).sum::<usize>()).ok()?);
        for (value, _) in &values {
            out.put_u16(short(value.len()));
            out.put_slice(value);
        }
        if !values.is_empty() {
            self.filter_indexes.resize(self.entries.into(), 0);
            self.filter_indexes.into_iter().for_each(|index| out.put_u16(index));
        }
        out.put_u32(u32::try_from(out.len() - start).ok()?);
        Some(out.into())
    }
}

fn short(number: usize) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}
