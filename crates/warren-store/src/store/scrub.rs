//! Verifies the checksums of everything that the store holds. A follower never reads its messages, so their corruption
//! would otherwise show only once the other copies are gone.
//!
//! Each step finds its data through the store's own indexes, as any reader does, so it never sees a partial write or a
//! deleted file. Nothing stays open between steps.

use std::ops::Range;

use warren_types::{GroupId, Position, QueueId, ShardId};

use super::Store;
use super::page_cache::CacheCheck;
use crate::bodies::BodyReader;
use crate::db::scrub::{KeyCursor, check_files};
use crate::segments::format::HEADER_BYTES;
use crate::segments::{Frame, Seek};
use crate::wal::READ_MIN_BYTES;
use crate::{StoreError, simulated};

/// The approximate amount that one step reads.
const STEP_BYTES: usize = 1 << 20;

/// The remaining work of one pass over a store.
#[derive(Debug)]
pub struct Scrub {
    cache: CacheCheck,
    logs: Vec<(GroupId, Range<u64>)>,
    streams: Vec<(ShardId, QueueId, Range<Position>)>,
    /// The log indexes that may be in body files.
    bodies: Vec<(ShardId, Range<u64>)>,
    keys: KeyCursor,
}

impl Store {
    /// Plans a pass over the data that the store has now. Blocks.
    #[must_use]
    pub fn begin_scrub(&self) -> Scrub {
        let replicas = self.0.replicas.lock().clone();
        let (mut streams, mut bodies) = (Vec::new(), Vec::new());
        for (shard, replica) in replicas {
            let locked = replica.locked.lock();
            bodies.extend(locked.bodies.next_from(0).map(|first| (shard, first.index..locked.written + 1)));
            let all = locked.state.streams.iter();
            streams.extend(
                all.map(|(queue, stream)| (shard, *queue, stream.first()..stream.meta.tail.position)),
            );
        }
        // The sizes of RocksDB's files are not deterministic.
        let cache = if simulated::is_on() {
            CacheCheck::default()
        } else {
            CacheCheck::of(self.0.core.rocks.db().path())
        };
        Scrub { cache, logs: self.0.core.wal.extents(), streams, bodies, keys: KeyCursor::default() }
    }

    /// Verifies the next part of a pass. Returns about how many bytes it has read, or `None` at the end. Blocks.
    ///
    /// # Errors
    /// Returns the corruption or the read error, without failing the store. The next call retries the same data.
    pub fn scrub(&self, pass: &mut Scrub) -> Result<Option<usize>, StoreError> {
        let bytes = if let Some(bytes) = pass.cache.step(STEP_BYTES) {
            bytes
        } else if let Some((group, indexes)) = pass.logs.last_mut() {
            self.0.core.wal.scrub(*group, indexes, STEP_BYTES)?
        } else if let Some((shard, queue, positions)) = pass.streams.last_mut() {
            self.scrub_stream(*shard, *queue, positions)?
        } else if let Some((shard, indexes)) = pass.bodies.last_mut() {
            self.scrub_bodies(*shard, indexes)?
        } else if !pass.keys.is_done {
            pass.keys.scrub(&self.0.core.rocks, STEP_BYTES)?
        } else {
            // An open file stays readable after it is deleted, until the next start.
            self.0.core.wal.check_files()?;
            check_files(&self.0.core.rocks)?;
            return Ok(None);
        };
        pass.logs.pop_if(|(_, indexes)| indexes.start >= indexes.end);
        pass.streams.pop_if(|(_, _, positions)| positions.start >= positions.end);
        pass.bodies.pop_if(|(_, indexes)| indexes.start >= indexes.end);
        Ok(Some(bytes))
    }

    fn scrub_bodies(&self, shard: ShardId, indexes: &mut Range<u64>) -> Result<usize, StoreError> {
        let replica = self.0.replicas.lock().get(&shard).cloned();
        let (mut reader, mut bytes) = (BodyReader::new(GroupId::from(shard)), 0);
        while bytes < STEP_BYTES {
            let next =
                replica.as_ref().and_then(|replica| replica.locked.lock().bodies.next_from(indexes.start));
            let Some(entry) = next.filter(|entry| entry.index < indexes.end) else {
                indexes.start = indexes.end;
                break;
            };
            bytes += reader.read(&entry)?.payload.len().max(READ_MIN_BYTES);
            indexes.start = entry.index + 1;
        }
        Ok(bytes)
    }

    fn scrub_stream(
        &self,
        shard: ShardId,
        queue: QueueId,
        positions: &mut Range<Position>,
    ) -> Result<usize, StoreError> {
        let replica = self.0.replicas.lock().get(&shard).cloned();
        let segment = replica.and_then(|replica| {
            let locked = replica.locked.lock();
            let segments = locked.segments.of(queue);
            segments.get(segments.partition_point(|segment| segment.end <= positions.start)).cloned()
        });
        let Some(segment) = segment else {
            positions.start = positions.end;
            return Ok(0);
        };
        let frames = segment.read(Seek::Position(positions.start), usize::MAX, STEP_BYTES)?;
        positions.start = frames.last().map_or(segment.end, Frame::end);
        Ok(frames.iter().map(|frame| HEADER_BYTES + frame.message.size()).sum())
    }
}
