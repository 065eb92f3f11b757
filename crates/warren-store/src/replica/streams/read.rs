//! Reads a replica's streams. A message is in one of three places, in this order: in the queue, if it is older than
//! the stream's own storage; in a segment; or in the log.

use std::sync::Arc;

use warren_proto::shard::{EnqueuedMessage, References, StoredMessage, StreamPoint};
use warren_types::{GroupId, LogIndex, Position, QueueId, UnixMillis};

use crate::replica::body;
use crate::replica::segment_store::frames_of;
use crate::segments::format::Key;
use crate::segments::{Frame, LocatedChunk, Seek, Segment};
use crate::shard::LoggedRun;
use crate::{Replica, StoreError};

/// The maximum number of runs that one read takes from the log, which bounds how long the plan holds the lock.
const RUNS_PER_READ: usize = 1024;

/// The extent of a stream on a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamBounds {
    /// The position of the oldest message; equal to `next` if there is none.
    pub first: Position,
    /// The first position of the newest chunk or message; equal to `next` if there is none.
    pub last: Position,
    /// The position after the newest message.
    pub next: Position,
    /// The total size of the bodies.
    pub bytes: u64,
    /// The number of segments.
    pub segments: usize,
}

/// The place from which a read takes its frames.
enum Source {
    Segment(Segment),
    Log(Vec<LoggedRun>),
}

impl Replica {
    /// Returns the extent of a stream. One that the replica has never seen is empty.
    #[must_use]
    pub fn stream_bounds(&self, queue: QueueId) -> StreamBounds {
        let locked = self.locked();
        let (first, next, bytes) = locked.state.queue_bounds(queue);
        let Some(stream) = locked.state.streams.get(&queue).filter(|stream| stream.meta.tail.messages > 0)
        else {
            let last = first.map_or(next, |_| Position(next.0 - 1));
            return StreamBounds { first: first.unwrap_or(next), last, next, bytes, segments: 0 };
        };
        StreamBounds {
            first: first.unwrap_or(stream.first()),
            last: stream.meta.last.position,
            next: stream.meta.tail.position,
            bytes: bytes + stream.meta.tail.bytes.saturating_sub(stream.meta.head.bytes),
            segments: locked.segments.of(queue).len(),
        }
    }

    /// Passes a stream's producers and stored offsets to `read`, which runs under the replica's lock.
    pub fn with_references<T>(&self, queue: QueueId, read: impl FnOnce(&References, &References) -> T) -> T {
        match self.locked().state.streams.get(&queue) {
            Some(stream) => read(&stream.producers, &stream.stored_offsets),
            None => read(&References::default(), &References::default()),
        }
    }

    /// Returns the first position of a stream that is not older than `since`, if there is one. Blocks.
    ///
    /// # Errors
    /// Fails in the same cases as [`Replica::load`].
    pub fn seek_stream(&self, queue: QueueId, since: UnixMillis) -> Result<Option<Position>, StoreError> {
        let in_log = self.locked().state.first_run_since(queue, since);
        if let Some(position) = in_log {
            return Ok(Some(position));
        }
        Ok(self.find(queue, Seek::Time(since))?.map(|key| key.start.position))
    }

    /// Returns whether [`Replica::find_stream_head`] could find a new head. Does not block.
    #[must_use]
    pub fn may_exceed_retention(
        &self,
        queue: QueueId,
        max_bytes: Option<u64>,
        oldest: Option<(UnixMillis, Position)>,
    ) -> bool {
        let locked = self.locked();
        let Some(stream) = locked.state.streams.get(&queue) else { return false };
        let (head, tail) = (stream.meta.head, stream.meta.tail);
        let stored = locked.segments.of(queue).first().map(|first| first.first.time);
        let stored = stored.or(stream.logged.front().map(|run| run.time));
        let found =
            stream.found_head.filter(|(position, _)| *position <= head.position).map(|(_, time)| time);
        head != stream.meta.last
            && (max_bytes.is_some_and(|max| tail.bytes.saturating_sub(head.bytes) > max)
                || oldest
                    .is_some_and(|(time, first)| stored.max(found) < Some(time) || head.position < first))
    }

    /// Returns the point to which a stream must be trimmed so that it holds at most `max_bytes`, and nothing before
    /// the time or the position in `oldest`. The newest chunk or message always stays. Blocks.
    ///
    /// # Errors
    /// Fails in the same cases as [`Replica::load`].
    pub fn find_stream_head(
        &self,
        queue: QueueId,
        max_bytes: Option<u64>,
        oldest: Option<(UnixMillis, Position)>,
    ) -> Result<Option<StreamPoint>, StoreError> {
        let Some(meta) = self.locked().state.streams.get(&queue).map(|stream| stream.meta) else {
            return Ok(None);
        };
        let excess =
            max_bytes.map(|max| meta.tail.bytes.saturating_sub(max)).filter(|bytes| *bytes > meta.head.bytes);
        let mut head = meta.head;
        let (time, first) = oldest.unzip();
        let first = first.filter(|first| *first > head.position);
        for seek in
            [excess.map(Seek::Bytes), time.map(Seek::Time), first.map(Seek::Position)].into_iter().flatten()
        {
            if head != meta.last {
                let found = self.find(queue, seek)?.unwrap_or(Key { start: meta.last, time: meta.time });
                head = std::cmp::max_by_key(head, found.start, |point| point.position);
                if let Some(stream) = self.locked().state.streams.get_mut(&queue) {
                    stream.found_head = stream.found_head.max(Some((found.start.position, found.time)));
                }
            }
        }
        Ok(Some(head))
    }

    /// Like [`Replica::load`] for a stream, but never blocks. Returns `None` unless the messages are in memory.
    #[must_use]
    pub fn load_recent(
        &self,
        queue: QueueId,
        after: Position,
        max_bytes: usize,
    ) -> Option<Vec<StoredMessage>> {
        if self.locked().state.queue_bounds(queue).1 > after.next() {
            return None;
        }
        let (Source::Log(runs), seek, _) = self.plan(queue, Seek::Position(after.next()), max_bytes)? else {
            return None;
        };
        let group = GroupId::from(self.0.shard);
        let read = |entry| {
            let index = LogIndex(entry);
            let recent = || self.0.log.recent(index).ok_or(StoreError::NoEntry { group, index });
            self.0.decoded_with(entry, || body::messages(group, recent()?))
        };
        Some(read_runs(&runs, seek, usize::MAX, read).ok()?.into_iter().map(Frame::into_stored).collect())
    }

    /// Locates about `max_bytes` of a stream's chunks after `after`, without reading their entries. Returns none unless
    /// they are large, and have recently been written to a segment or read from it. Blocks.
    #[must_use]
    pub fn locate_chunks(&self, queue: QueueId, after: Position, max_bytes: usize) -> Vec<LocatedChunk> {
        let has_older = self.locked().state.queue_bounds(queue).0.is_some();
        match self.plan(queue, Seek::Position(after.next()), 0) {
            Some((Source::Segment(segment), Seek::Position(position), _)) if !has_older => {
                segment.locate(position, max_bytes as u64)
            }
            Some(_) | None => Vec::new(),
        }
    }

    /// Loads the chunks and messages of a stream's own storage, from the one that holds the position after `after`.
    pub(in crate::replica) fn load_stream(
        &self,
        queue: QueueId,
        after: Position,
        max_messages: usize,
        max_bytes: usize,
    ) -> Result<(Vec<StoredMessage>, bool), StoreError> {
        let frames = self.read_frames(queue, Seek::Position(after.next()), max_messages, max_bytes)?;
        let is_end = frames.last().is_none_or(|last| last.end() >= self.stream_bounds(queue).next);
        Ok((frames.into_iter().map(Frame::into_stored).collect(), is_end))
    }

    fn find(&self, queue: QueueId, seek: Seek) -> Result<Option<Key>, StoreError> {
        let frames = self.0.log.failure().record_read_result(self.read_frames(queue, seek, 1, 0))?;
        Ok(frames.first().map(|frame| frame.key))
    }

    /// Reads the frames from `seek` on. Returns none only at the end of the stream.
    fn read_frames(
        &self,
        queue: QueueId,
        mut seek: Seek,
        max_frames: usize,
        max_bytes: usize,
    ) -> Result<Vec<Frame>, StoreError> {
        let mut missing = None;
        while let Some((source, planned, first)) = self.plan(queue, seek, max_bytes) {
            let (read, end) = match &source {
                Source::Segment(segment) => (segment.read(planned, max_frames, max_bytes), segment.end),
                Source::Log(runs) => {
                    let end = runs.last().map_or(first, |run| run.end);
                    (read_runs(runs, planned, max_frames, |entry| self.0.decoded(entry)), end)
                }
            };
            match read {
                // A checkpoint has moved the entry's messages since the plan was made, unless it is missing again.
                Err(StoreError::NoEntry { index, .. }) if missing.replace(index) != Some(index) => {}
                Err(StoreError::NoEntry { .. }) => {
                    return Err(StoreError::MissingMessage { shard: self.0.shard, queue, position: first.0 });
                }
                Err(error) => return Err(error),
                // Retention has removed the target, so the read starts at the head instead.
                Ok(frames) if frames.first().is_some_and(|frame| frame.end() <= first) => {
                    seek = Seek::Position(first)
                }
                Ok(frames) if frames.is_empty() => seek = Seek::Position(end),
                Ok(frames) => return Ok(frames),
            }
        }
        Ok(Vec::new())
    }

    /// Chooses where to look for the target. Also returns the adjusted target and the stream's first position.
    fn plan(&self, queue: QueueId, seek: Seek, max_bytes: usize) -> Option<(Source, Seek, Position)> {
        let locked = self.locked();
        let (stream, segments) = (locked.state.streams.get(&queue)?, locked.segments.of(queue));
        let key = |run: &LoggedRun| Key { start: run.start, time: run.time };
        let (seek, segment, run) = match seek {
            Seek::Position(position) => {
                let position = position.max(stream.first());
                let segment = segments.partition_point(|segment| segment.end <= position);
                (Seek::Position(position), segment, stream.logged.partition_point(|run| run.end <= position))
            }
            Seek::Time(_) | Seek::Bytes(_) => {
                let runs = stream.logged.partition_point(|run| seek.may_start_at(key(run)));
                let passed = segments.partition_point(|segment| seek.may_start_at(segment.first));
                (
                    seek,
                    if runs > 0 { segments.len() } else { passed.saturating_sub(1) },
                    runs.saturating_sub(1),
                )
            }
        };
        if let Some(segment) = segments.get(segment) {
            return Some((Source::Segment(segment.clone()), seek, stream.first()));
        }
        let limit = stream.logged.get(run)?.start.bytes.saturating_add(max_bytes as u64);
        let runs = stream.logged.range(run..).take_while(|run| run.start.bytes <= limit).take(RUNS_PER_READ);
        Some((Source::Log(runs.copied().collect()), seek, stream.first()))
    }
}

fn read_runs(
    runs: &[LoggedRun],
    seek: Seek,
    max_frames: usize,
    read_entry: impl Fn(u64) -> Result<Arc<Vec<EnqueuedMessage>>, StoreError>,
) -> Result<Vec<Frame>, StoreError> {
    let (mut frames, max_frames) = (Vec::new(), max_frames.max(1));
    for runs in runs.chunk_by(|a, b| a.entry == b.entry) {
        let Some(first) = runs.first().filter(|_| frames.len() < max_frames) else { break };
        let messages = read_entry(first.entry)?;
        let all = runs.iter().flat_map(|run| frames_of(*run, &messages));
        let room = max_frames - frames.len();
        frames.extend(all.filter(|frame| seek.is_reached_by(frame.key, frame.end())).take(room));
    }
    Ok(frames)
}
