//! Keeps track of the segments of a replica's streams, and saves the streams at checkpoints.

mod logged;
pub(crate) mod values;

use std::collections::BTreeMap;

use warren_proto::shard::is_staging_queue;
use warren_types::{GroupId, Position, QueueId};

pub(crate) use self::logged::{Flush, Flushed, frames_of};
use crate::StoreError;
use crate::db::checksum;
use crate::db::keys::{self, KeySpace};
use crate::db::rocks::{Rocks, scan};
use crate::segments::{Segment, SegmentDirectory};
use crate::shard::{ShardState, Stream, StreamMeta};
use crate::simulated::{InjectedBug, is_bug_injected};

/// A key with its new value, or with `None` if it must be deleted.
pub(crate) type Write = (Vec<u8>, Option<Vec<u8>>);

/// The positions of a stream that a replica has in segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldRange {
    /// The log entry that opened the stream.
    pub opened_at: u64,
    /// The first position.
    pub first: Position,
    /// The position after the last message.
    pub end: Position,
}

impl HeldRange {
    /// Returns whether these messages, followed by later ones, make up the stream that `meta` describes.
    pub(crate) fn continues_to(&self, meta: &StreamMeta) -> bool {
        let (head, tail) = (meta.head.position, meta.tail.position);
        self.opened_at == meta.opened_at && self.first <= head && head < self.end && self.end <= tail
    }
}

/// The segments of a shard's streams. Unlike the [`ShardState`], they differ between replicas.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentStore {
    by_stream: BTreeMap<QueueId, Vec<Segment>>,
    /// Segments that are no longer needed, but which the last checkpoint still lists.
    unneeded: Vec<Segment>,
}

impl SegmentStore {
    /// Reads a generation's streams into `state`, and returns their segments.
    pub(crate) fn load(
        rocks: &Rocks,
        space: KeySpace,
        directory: &SegmentDirectory,
        state: &mut ShardState,
    ) -> Result<Self, StoreError> {
        let mut store = Self::default();
        let mut restore = |key: &[u8], sealed: &[u8]| {
            let (queue, value) = (QueueId(keys::first_number(key)?), checksum::unseal(key, sealed)?);
            let kind = if key == space.stream(queue) { b'T' } else { b'U' };
            store.restore((kind, queue), value, space, directory, state)
        };
        let mut stored =
            rocks.db().raw_iterator_cf_opt(&rocks.state()?, scan(space.kind(b'T'), space.kind(b'V')));
        stored.seek_to_first();
        while let Some((key, sealed)) = stored.item() {
            let group = GroupId::from(space.shard);
            restore(key, sealed).ok_or(StoreError::CorruptState { group, what: "a stream" })?;
            stored.next();
        }
        stored.status().map_err(StoreError::disk("read the state"))?;
        Ok(store)
    }

    /// Adds a stored stream (kind `T`) or its references (kind `U`). Returns `None` if the value is invalid.
    pub(crate) fn restore(
        &mut self,
        (kind, queue): (u8, QueueId),
        value: &[u8],
        space: KeySpace,
        directory: &SegmentDirectory,
        state: &mut ShardState,
    ) -> Option<()> {
        if kind != b'T' {
            return values::decode_references(value, state.streams.get_mut(&queue)?);
        }
        let empty = |opened_at, first| directory.segment(space.generation, queue, opened_at, first);
        let (stream, segments) = values::decode_stream(value, empty)?;
        state.streams.insert(queue, stream);
        self.by_stream.insert(queue, segments);
        Some(())
    }

    /// Returns a stream's segments, oldest first.
    pub(crate) fn of(&self, queue: QueueId) -> &[Segment] {
        self.by_stream.get(&queue).map_or(&[], Vec::as_slice)
    }

    /// Returns what a stream has in segments, unless one of them is damaged.
    pub(crate) fn held_range(&self, queue: QueueId, stream: &Stream) -> Option<HeldRange> {
        let segments = self.of(queue);
        let (first, end) = (stream.first().max(segments.first()?.first.start.position), segments.last()?.end);
        (!segments.iter().any(Segment::is_damaged)).then_some(HeldRange {
            opened_at: stream.meta.opened_at,
            first,
            end,
        })
    }

    /// Returns the size of the segments that the streams still need, with their indexes.
    pub(crate) fn needed_bytes(&self) -> u64 {
        self.by_stream.values().flatten().map(|segment| segment.length + segment.index_length).sum()
    }

    /// Iterates over all segments that have files.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Segment> {
        self.by_stream.values().flatten().chain(&self.unneeded)
    }

    /// Returns whether the next checkpoint deletes a segment.
    pub(crate) fn has_unneeded(&self) -> bool {
        !self.unneeded.is_empty()
    }

    /// Gives up a stream's segments that hold only removed messages. `stream` is `None` if it was deleted.
    pub(crate) fn release(&mut self, queue: QueueId, stream: Option<&Stream>) {
        let Some(stream) = stream else {
            return self.unneeded.extend(self.by_stream.remove(&queue).unwrap_or_default());
        };
        if let Some(segments) = self.by_stream.get_mut(&queue) {
            let count = segments.partition_point(|segment| segment.end <= stream.first());
            self.unneeded.extend(segments.drain(..count));
        }
    }

    /// Gives up the segments of the streams that a reset has dropped, even if the same record has opened them again.
    pub(crate) fn reset(&mut self, is_kept: impl Fn(&QueueId) -> bool) {
        let dropped = self.by_stream.extract_if(.., |queue, _| !is_staging_queue(*queue) && !is_kept(queue));
        self.unneeded.extend(dropped.flat_map(|(_, segments)| segments));
    }

    /// Switches a stream's readers from the log to the segments that a checkpoint has written.
    pub(crate) fn add(&mut self, state: &mut ShardState, flushed: Flushed) {
        let Flushed { queue, opened_at, end, written } = flushed;
        let Some(stream) = state.streams.get_mut(&queue).filter(|stream| stream.meta.opened_at == opened_at)
        else {
            return self.unneeded.extend(written);
        };
        stream.logged.drain(..stream.logged.partition_point(|run| run.end <= end));
        stream.logged.shrink_to_fit();
        let segments = self.by_stream.entry(queue).or_default();
        if let Some(first) = written.first() {
            // The continued segment is listed again with its new length, even if it was released in the meantime.
            segments.pop_if(|last| last.is_same(first));
            self.unneeded.retain(|released| !released.is_same(first));
        }
        segments.extend(written);
        state.changed_streams.insert(queue);
    }

    /// Returns what a checkpoint must write for the streams that have changed, and the segments that may be discarded
    /// once it is durable.
    pub(crate) fn take_changes(
        &mut self,
        state: &mut ShardState,
        space: KeySpace,
    ) -> (Vec<Write>, Vec<Segment>) {
        let mut writes = Vec::new();
        for queue in std::mem::take(&mut state.changed_streams) {
            self.release(queue, state.streams.get(&queue));
            let Some(stream) = state.streams.get_mut(&queue) else {
                writes.extend([(space.stream(queue), None), (space.references(queue), None)]);
                continue;
            };
            let value = values::encode_stream(&stream.meta, self.of(queue), stream.logged.iter());
            writes.push((space.stream(queue), Some(value)));
            if std::mem::take(&mut stream.has_changed_references)
                && !is_bug_injected(InjectedBug::ForgetStoredOffsets)
            {
                writes.push((space.references(queue), Some(values::encode_references(stream))));
            }
        }
        (writes, std::mem::take(&mut self.unneeded))
    }
}
