//! Checks that each reader of a stream gets every message, and that all readers see it at the same offset.

use std::collections::{BTreeMap, BTreeSet};

use super::{Inner, MessageId, Observations};

/// The contents of a stream, as observed by all of its readers.
#[derive(Default)]
pub(super) struct Stream {
    /// The message at each offset.
    by_offset: BTreeMap<u64, MessageId>,
    offsets: BTreeMap<MessageId, u64>,
    /// The messages that the final readers have read.
    final_read: BTreeSet<MessageId>,
    /// The readers, by session.
    readers: BTreeMap<u64, Reader>,
}

/// The position at which a reader begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartOffset {
    First,
    Offset(u64),
    Next,
}

struct Reader {
    from: StartOffset,
    /// The highest offset that any reader had seen when this one began.
    seen: Option<u64>,
    last: Option<u64>,
    /// Whether this is a final reader, which reads the whole stream again at the end of the run.
    final_read: bool,
}

impl Stream {
    pub(super) fn was_in_final_read(&self, id: MessageId) -> bool {
        self.final_read.contains(&id)
    }

    /// Records a message at its offset, and describes the violation if there is one.
    fn record_offset(&mut self, session: u64, offset: u64, id: MessageId) -> Option<String> {
        let reader = self.readers.get_mut(&session)?;
        let last = reader.last.replace(offset);
        if reader.final_read {
            self.final_read.insert(id);
        }
        let expected = match (last, reader.from) {
            (Some(last), _) => offset == last + 1,
            (None, StartOffset::First) => offset == 0,
            (None, StartOffset::Offset(from)) => offset == from,
            (None, StartOffset::Next) => reader.seen.is_none_or(|seen| offset > seen),
        };
        if !expected {
            let from = reader.from;
            return Some(format!("{id} comes at {offset} after {last:?}, to a reader from {from:?}"));
        }
        let there = *self.by_offset.entry(offset).or_insert(id);
        if there != id {
            return Some(format!("{id} is at {offset}, where {there} was"));
        }
        let known = *self.offsets.entry(id).or_insert(offset);
        (known != offset).then(|| format!("{id} is at {offset} and at {known}"))
    }
}

impl Observations {
    /// Records that a reader has started.
    pub(crate) fn begin_stream_read(&self, session: u64, queue: usize, from: StartOffset, final_read: bool) {
        let mut inner = self.0.lock();
        let stream = inner.streams.entry(queue).or_default();
        let seen = stream.by_offset.last_key_value().map(|(offset, _)| *offset);
        stream.readers.insert(session, Reader { from, seen, last: None, final_read });
    }
}

impl Inner {
    /// Checks a stream delivery's offset.
    pub(super) fn check_offset(
        &mut self,
        session: u64,
        queue: usize,
        offset: Option<u64>,
        id: MessageId,
        redelivered: bool,
    ) {
        let wrong = match (self.streams.get_mut(&queue), offset) {
            _ if redelivered => Some(format!("{id} is flagged as redelivered")),
            (Some(stream), Some(offset)) => stream.record_offset(session, offset, id),
            (_, None) => Some(format!("{id} comes without its offset")),
            (None, Some(_)) => None,
        };
        if let Some(wrong) = wrong {
            self.violation(format_args!("stream: q{queue}: {wrong}"));
        }
    }
}
