//! A shard's index of the log entries that are in body files. It takes 16 bytes per entry, in memory and in RocksDB.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use warren_types::GroupId;

use super::files::{BodyFile, BodyFiles};
use crate::StoreError;
use crate::db::checksum;
use crate::db::keys::KeySpace;
use crate::db::rocks::{Rocks, scan};
use crate::db::values::Reader;

/// The bytes of a log record in a file, including its header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) offset: u32,
    pub(crate) length: u32,
}

impl Span {
    pub(crate) fn new(bytes: Range<u64>) -> Option<Self> {
        Some(Self {
            offset: bytes.start.try_into().ok()?,
            length: (bytes.end - bytes.start).try_into().ok()?,
        })
    }

    pub(super) fn bytes(self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }
}

/// Entries of one shard in one file. The entry ranges of a shard's extents never overlap.
#[derive(Debug)]
pub(crate) struct Extent {
    pub(crate) file: Arc<BodyFile>,
    /// The log indexes, in ascending order.
    pub(crate) entries: Arc<[u64]>,
    spans: Box<[Span]>,
    /// The number of the file's bytes that live messages needed when the extent was created.
    pub(crate) initial_bytes: u64,
    /// The weight of those messages; see [`crate::shard::Run::weight`].
    pub(crate) initial_weight: u64,
}

impl Extent {
    pub(crate) fn new(file: Arc<BodyFile>, entries: Vec<(u64, Span)>) -> Self {
        let (entries, spans): (Vec<_>, Vec<_>) = entries.into_iter().unzip();
        let initial_bytes = spans.iter().map(|span| u64::from(span.length)).sum();
        Self { file, entries: entries.into(), spans: spans.into(), initial_bytes, initial_weight: 0 }
    }

    /// Returns the first log index, which identifies the extent.
    pub(crate) fn first(&self) -> u64 {
        self.entries.first().copied().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = FiledEntry> {
        (0..self.entries.len()).filter_map(|at| self.at(at))
    }

    fn at(&self, at: usize) -> Option<FiledEntry> {
        Some(FiledEntry {
            index: *self.entries.get(at)?,
            span: *self.spans.get(at)?,
            file: Arc::clone(&self.file),
        })
    }

    /// Estimates the bytes that are still needed, from the current weight of the live messages. A shared body has
    /// a weight in each of its queues, so the estimate falls only once the weight is below the size.
    pub(crate) fn live_bytes(&self, weight: u64) -> u64 {
        let full = self.initial_weight.min(self.initial_bytes).max(1);
        self.initial_bytes.saturating_mul(weight.min(full)) / full
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out =
            [self.file.number, self.initial_bytes, self.initial_weight].map(u64::to_le_bytes).concat();
        for (entry, span) in self.entries.iter().zip(&self.spans) {
            out.extend_from_slice(&entry.to_le_bytes());
            out.extend_from_slice(&span.offset.to_le_bytes());
            out.extend_from_slice(&span.length.to_le_bytes());
        }
        out
    }

    pub(crate) fn decode(value: &[u8], files: &BodyFiles) -> Option<Self> {
        let mut value = Reader(value);
        let (number, initial_bytes, initial_weight) = (value.u64()?, value.u64()?, value.u64()?);
        let mut entries = Vec::new();
        while !value.0.is_empty() {
            entries.push((value.u64()?, Span { offset: value.u32()?, length: value.u32()? }));
        }
        let is_valid = !entries.is_empty() && entries.is_sorted_by(|one, next| one.0 < next.0);
        is_valid.then(|| Self { initial_bytes, initial_weight, ..Self::new(files.get(number), entries) })
    }
}

/// The location of a log entry in a body file. It keeps the file from being deleted.
#[derive(Clone, Debug)]
pub(crate) struct FiledEntry {
    pub(crate) index: u64,
    pub(crate) file: Arc<BodyFile>,
    pub(crate) span: Span,
}

/// The extents that a checkpoint adds or deletes, by their first log index.
pub(crate) type ExtentChanges = BTreeMap<u64, Option<Arc<Extent>>>;

/// A shard's extents, by their first log index.
#[derive(Clone, Debug, Default)]
pub(crate) struct BodyIndex(BTreeMap<u64, Arc<Extent>>);

impl BodyIndex {
    /// Reads a generation's index from RocksDB.
    pub(crate) fn load(rocks: &Rocks, space: KeySpace, files: &BodyFiles) -> Result<Self, StoreError> {
        let options = scan(space.kind(b'X'), space.kind(b'X' + 1));
        let mut stored = rocks.db().raw_iterator_cf_opt(&rocks.state()?, options);
        stored.seek_to_first();
        let (group, mut extents) = (GroupId::from(space.shard), Vec::new());
        while let Some((key, sealed)) = stored.item() {
            let extent = checksum::unseal(key, sealed).and_then(|value| Extent::decode(value, files));
            extents.push(extent.ok_or(StoreError::CorruptState { group, what: "the index of a body file" })?);
            stored.next();
        }
        stored.status().map_err(StoreError::disk("read the state"))?;
        Ok(extents.into_iter().collect())
    }

    /// Checks that no file was missing or too short at startup.
    pub(crate) fn check_sizes(&self, group: GroupId) -> Result<(), StoreError> {
        let fits =
            |extent: &Arc<Extent>| extent.spans.iter().all(|span| span.bytes().end <= extent.file.size());
        let error = StoreError::CorruptState { group, what: "a body file is missing or truncated" };
        if self.extents().all(fits) { Ok(()) } else { Err(error) }
    }

    pub(crate) fn extents(&self) -> impl Iterator<Item = &Arc<Extent>> {
        self.0.values()
    }

    pub(crate) fn find(&self, entry: u64) -> Option<FiledEntry> {
        let (_, extent) = self.0.range(..=entry).next_back()?;
        extent.at(extent.entries.binary_search(&entry).ok()?)
    }

    /// Returns the first entry at or after `entry`.
    pub(crate) fn next_from(&self, entry: u64) -> Option<FiledEntry> {
        let mut extents = self.0.range(..entry).next_back().into_iter().chain(self.0.range(entry..));
        extents.find_map(|(_, extent)| extent.at(extent.entries.partition_point(|own| *own < entry)))
    }

    /// Applies a checkpoint's changes, and returns the size of the values in RocksDB that they have replaced.
    pub(crate) fn apply(&mut self, changes: ExtentChanges) -> u64 {
        let replaced = changes.into_iter().filter_map(|(first, extent)| match extent {
            Some(extent) => self.0.insert(first, extent),
            None => self.0.remove(&first),
        });
        replaced.map(|old| (old.entries.len() * size_of::<(u64, Span)>()) as u64).sum()
    }
}

impl FromIterator<Extent> for BodyIndex {
    fn from_iter<T: IntoIterator<Item = Extent>>(extents: T) -> Self {
        Self(extents.into_iter().map(|extent| (extent.first(), Arc::new(extent))).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_are_rejected_or_round_trip(words in proptest::collection::vec(any::<[u8; 4]>(), 0..20)) {
            let (value, files) = (words.concat(), BodyFiles::new("unused".as_ref(), 0));
            if let Some(extent) = Extent::decode(&value, &files) {
                prop_assert_eq!(extent.encode(), value);
                prop_assert!(extent.live_bytes(u64::MAX) <= extent.initial_bytes);
            }
        }
    }
}
