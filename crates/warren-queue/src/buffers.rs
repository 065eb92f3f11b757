//! Keeps waiting messages from pinning buffers that are much larger than they are.
//!
//! A message is a set of slices of a log record or a read buffer, and keeps all of it in memory. The cache and the
//! queue limits count only the message. A message is therefore copied if it stays, unless it fills much of its buffer
//! together with its neighbours in the queue.

use std::collections::VecDeque;

use warren_proto::shard::{AppliedRecord, EnqueuedMessage, Op};
use warren_types::{LogIndex, Message, Position};

use crate::read::detached;

/// The size from which adjacent messages are left in their read buffer. It is half of the usual buffer.
const RUN_BYTES_MIN: usize = 32 << 10;
/// A message that is this many times smaller than another in its run is copied too, because it may outlive that one.
const SIZE_RATIO_MAX: usize = 8;
/// An estimate of the bytes that the protocol's frames add to a message in a read buffer.
const FRAMING_BYTES: usize = 128;

/// The log record that a committed message is a slice of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceRecord {
    index: LogIndex,
    /// The total size of its messages.
    bytes: usize,
}

impl SourceRecord {
    pub(crate) fn of(applied: &AppliedRecord) -> Self {
        let bytes = |op: &Op| if let Op::Enqueue(enqueue) = op { total_size(&enqueue.messages) } else { 0 };
        Self { index: applied.index, bytes: applied.record.ops.iter().map(bytes).sum() }
    }
}

/// The messages that a lane has received from the log since its queue was last served.
#[derive(Debug)]
pub(crate) struct Arrivals {
    first: Position,
    last_record: LogIndex,
    /// The total size of the records that carried them.
    record_bytes: usize,
}

impl Arrivals {
    pub(crate) fn new(first: Position, record: SourceRecord) -> Self {
        Self { first, last_record: record.index, record_bytes: record.bytes }
    }

    pub(crate) fn add(&mut self, record: SourceRecord) {
        if std::mem::replace(&mut self.last_record, record.index) != record.index {
            self.record_bytes += record.bytes;
        }
    }

    /// Copies the arrivals that are still in `waiting`, if they are less than half of their records. `waiting` is
    /// ordered by position, and `parts` returns an item's position and message.
    pub(crate) fn detach<T>(
        self,
        waiting: &mut VecDeque<T>,
        parts: impl Fn(&mut T) -> (Position, &mut Message),
    ) {
        let newest = waiting.iter_mut().rev().map(&parts).take_while(|(position, _)| *position >= self.first);
        let (count, bytes) =
            newest.fold((0, 0), |(count, bytes), (_, message)| (count + 1, bytes + message.size()));
        if bytes * 2 < self.record_bytes {
            for (_, message) in waiting.iter_mut().rev().take(count).map(&parts) {
                *message = message.detached();
            }
        }
    }
}

/// Copies the messages of one session's batch out of their read buffers, except long runs for the same queues.
pub(crate) fn detach_scattered(batch: &mut [EnqueuedMessage]) {
    let batch_bytes = total_size(batch);
    for same_queues in batch.chunk_by_mut(|one, next| one.queues == next.queues) {
        // A batch from another node is in one buffer, which may be much larger than a socket's.
        let is_most_of_batch = total_size(same_queues) * 2 >= batch_bytes;
        for run in same_queues.chunk_by_mut(|one, next| is_adjacent(&one.message, &next.message)) {
            let is_long = is_most_of_batch && total_size(run) + run.len() * FRAMING_BYTES >= RUN_BYTES_MIN;
            let largest = run.iter().map(|enqueued| enqueued.message.size()).max().unwrap_or_default();
            for enqueued in run {
                if !is_long || enqueued.message.size() * SIZE_RATIO_MAX < largest {
                    enqueued.message = detached(std::mem::take(&mut enqueued.message));
                }
            }
        }
    }
}

/// Whether only the headers of `next` lie between the two bodies in memory.
fn is_adjacent(one: &Message, next: &Message) -> bool {
    let gap = next.body.as_ptr().addr().checked_sub(one.body.as_ptr_range().end.addr());
    gap.is_some_and(|gap| gap <= next.size() - next.body.len() + FRAMING_BYTES)
}

fn total_size(messages: &[EnqueuedMessage]) -> usize {
    messages.iter().map(|enqueued| enqueued.message.size()).sum()
}
