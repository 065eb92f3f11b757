//! Moves the messages of streams from the log to their segments.

use warren_proto::shard::EnqueuedMessage;
use warren_types::{Position, QueueId};

use crate::StoreError;
use crate::segments::format::Key;
use crate::segments::{Appender, Frame, Segment};
use crate::shard::{LoggedRun, Stream};

/// The size of the log entries that are read before the buffered frames are written.
const BUFFERED_MAX_BYTES: usize = 4 << 20;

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
    /// The runs to move, each with its index in `streams`.
    runs: Vec<(LoggedRun, usize)>,
}

impl Flush {
    /// Adds the messages that a stream has in the log. Those that retention has removed are skipped.
    pub(crate) fn add(&mut self, queue: QueueId, stream: &Stream, appender: Appender) {
        let live = stream.logged.iter().filter(|run| run.end > stream.first());
        self.runs.extend(live.map(|run| (*run, self.streams.len())));
        let (opened_at, end) = (stream.meta.opened_at, stream.meta.tail.position);
        self.streams.push((Flushed { queue, opened_at, end, written: Vec::new() }, appender));
    }

    /// Writes and syncs the segments. Each log entry is read once, however many streams it has messages for.
    pub(crate) fn run(
        mut self,
        read_entry: impl Fn(u64) -> Result<Vec<EnqueuedMessage>, StoreError>,
    ) -> Result<Vec<Flushed>, StoreError> {
        self.runs.sort_by_key(|(run, _)| run.entry);
        let mut buffered = 0;
        for runs in self.runs.chunk_by(|(a, _), (b, _)| a.entry == b.entry) {
            let Some((first, _)) = runs.first() else { continue };
            let messages = read_entry(first.entry)?;
            for (run, stream) in runs {
                let Some((_, appender)) = self.streams.get_mut(*stream) else { continue };
                frames_of(*run, &messages).try_for_each(|frame| appender.push(frame))?;
            }
            buffered += messages.iter().map(|one| one.message.size() * one.queues.len()).sum::<usize>();
            if buffered >= BUFFERED_MAX_BYTES {
                self.streams.iter_mut().try_for_each(|(_, appender)| appender.write())?;
                buffered = 0;
            }
        }
        // If everything is written first, the file system can commit the metadata of all files at once.
        self.streams.iter_mut().try_for_each(|(_, appender)| appender.write())?;
        let streams = self.streams.into_iter();
        streams
            .map(|(flushed, mut appender)| Ok(Flushed { written: appender.finish()?, ..flushed }))
            .collect()
    }
}
