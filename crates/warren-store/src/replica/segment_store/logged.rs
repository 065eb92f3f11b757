//! Moves the messages of streams from the log to their segments.

use warren_proto::shard::EnqueuedMessage;
use warren_types::{Position, QueueId};

use crate::StoreError;
use crate::segments::format::Key;
use crate::segments::{Appender, Frame, Segment, SegmentDirectory, SegmentSync};
use crate::shard::{LoggedRun, Stream};

/// The memory that buffered frames may hold before they are written.
const BUFFERED_MAX_BYTES: u64 = 8 << 20;
/// The most that one checkpoint writes to a shard's segments. If there is more, another checkpoint follows at once.
const FLUSH_MAX_BYTES: u64 = 256 << 20;
/// The disk space that a flush leaves free for the rest of its checkpoint.
const FREE_MIN_BYTES: u64 = 8 << 20;
/// The typical size of a frame without its body.
const FRAME_OVERHEAD_BYTES: u64 = 128;

/// Returns the frames of a run, given the messages of its log entry.
pub(crate) fn frames_of(run: LoggedRun, messages: &[EnqueuedMessage]) -> impl Iterator<Item = Frame> {
    let own = messages.iter().skip(run.ordinal as usize).take(run.count as usize);
    own.scan(run.start, move |next, enqueued| {
        let start = std::mem::replace(next, next.after(&enqueued.message));
        Some(Frame { key: Key { start, time: run.time }, message: enqueued.message.clone() })
    })
}

/// The durable result of a [`Flush`] for one stream.
pub(crate) struct Flushed {
    pub(super) queue: QueueId,
    pub(super) opened_at: u64,
    /// The position up to which the log is no longer needed.
    pub(super) end: Position,
    pub(super) written: Vec<Segment>,
}

impl Flushed {
    /// Deletes the segments, because a snapshot has replaced their stream.
    pub(crate) fn discard(&self) {
        self.written.iter().for_each(Segment::discard);
    }
}

/// A plan for moving messages. It is made under the replica's lock, and runs without it.
#[derive(Default)]
pub(crate) struct Flush {
    streams: Vec<(Flushed, Appender)>,
    runs: Vec<PlannedRun>,
}

struct PlannedRun {
    run: LoggedRun,
    /// The index in `Flush::streams`.
    stream: usize,
    /// The approximate size in the segment.
    bytes: u64,
}

impl Flush {
    /// Adds the messages that a stream has in the log. Those that retention has removed are skipped.
    pub(crate) fn add(&mut self, queue: QueueId, stream: &Stream, appender: Appender) {
        let ends = stream.logged.iter().skip(1).map(|next| next.start.bytes).chain([stream.meta.tail.bytes]);
        for (run, end) in stream.logged.iter().zip(ends).filter(|(run, _)| run.end > stream.first()) {
            let bytes = end.saturating_sub(run.start.bytes) + u64::from(run.count) * FRAME_OVERHEAD_BYTES;
            self.runs.push(PlannedRun { run: *run, stream: self.streams.len(), bytes });
        }
        let flushed =
            Flushed { queue, opened_at: stream.meta.opened_at, end: stream.first(), written: Vec::new() };
        self.streams.push((flushed, appender));
    }

    /// Returns whether there are messages to move.
    pub(crate) fn has_runs(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Leaves in the log what does not fit into one checkpoint or into the free disk space. A message that was routed
    /// to many streams takes far more space here than in the log. Returns the first entry that is left, if any.
    pub(crate) fn limit(&mut self, free_bytes: u64) -> Option<u64> {
        self.runs.sort_by_key(|planned| planned.run.entry);
        let (room, mut bytes, mut count) = (free_bytes.saturating_sub(FREE_MIN_BYTES), 0, 0);
        for runs in self.runs.chunk_by(|a, b| a.run.entry == b.run.entry) {
            bytes += runs.iter().map(|planned| planned.bytes).sum::<u64>();
            if bytes > room || (bytes > FLUSH_MAX_BYTES && count > 0) {
                break;
            }
            count += runs.len();
        }
        self.runs.drain(count..).next().map(|planned| planned.run.entry)
    }

    /// Writes and syncs the segments, after [`Self::limit`]. Each log entry is read once, however many streams it has
    /// messages for.
    pub(crate) fn run(
        mut self,
        directory: &SegmentDirectory,
        read_entry: impl Fn(u64) -> Result<Vec<EnqueuedMessage>, StoreError>,
    ) -> Result<Vec<Flushed>, StoreError> {
        if self.streams.is_empty() {
            return Ok(Vec::new());
        }
        let sync = SegmentSync::begin(directory);
        let mut buffered = 0;
        for runs in self.runs.chunk_by(|a, b| a.run.entry == b.run.entry) {
            let Some(first) = runs.first() else { continue };
            let messages = read_entry(first.run.entry)?;
            // A buffered body keeps its whole entry in memory.
            buffered += messages.iter().map(|one| one.message.size() as u64).sum::<u64>();
            for planned in runs {
                let Some((flushed, appender)) = self.streams.get_mut(planned.stream) else { continue };
                frames_of(planned.run, &messages).try_for_each(|frame| appender.push(frame))?;
                (flushed.end, buffered) = (planned.run.end, buffered + planned.bytes);
                if buffered >= BUFFERED_MAX_BYTES {
                    self.streams.iter_mut().try_for_each(|(_, appender)| appender.write())?;
                    buffered = 0;
                }
            }
        }
        // If everything is written first, the file system can commit the metadata of all files at once.
        self.streams.iter_mut().try_for_each(|(_, appender)| appender.write())?;
        let written: Vec<_> = self.streams.iter().flat_map(|(_, appender)| appender.segments()).collect();
        sync.finish(&written)?;
        if self.streams.iter().any(|(_, appender)| appender.has_new_files()) {
            directory.sync()?;
        }
        Ok(self
            .streams
            .into_iter()
            .map(|(flushed, appender)| Flushed { written: appender.finish(), ..flushed })
            .collect())
    }
}
