//! Applies one log entry's operations, in order. Deterministic: the same records give the same state on every
//! replica.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use warren_proto::shard::{Op, Record};
use warren_types::{LogIndex, Position, QueueId, SessionId, Term};

use super::enqueue::OpenRuns;
use super::histories::Histories;
use super::journal::Journal;
use super::queue::{Queue, QueueMeta};
use super::stream::Stream;
use crate::paging::Page;

/// The reason why a record was not applied. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The entry has already been applied.
    #[error("log entry {found} is out of order: entry {applied} is already applied")]
    OutOfOrder {
        /// The rejected entry.
        found: LogIndex,
        /// The last applied entry.
        applied: LogIndex,
    },
}

/// The state of a shard's replica, excluding message bodies.
#[derive(Clone, Debug, Default)]
pub struct ShardState {
    pub(super) applied: LogIndex,
    pub(super) term: Term,
    /// The queues that have messages or have changed since the last checkpoint.
    pub(super) queues: BTreeMap<QueueId, Queue>,
    /// All other queues, which need only their metadata.
    pub(super) empty_queues: BTreeMap<QueueId, QueueMeta>,
    /// The queues that are stored as streams. One that had messages before is also in `queues`.
    pub(crate) streams: BTreeMap<QueueId, Stream>,
    /// The streams that have changed or were dropped since the last checkpoint.
    pub(crate) changed_streams: BTreeSet<QueueId>,
    pub(super) sessions: BTreeMap<SessionId, u64>,
    /// The sequence numbers of rejected publishes that the home node has not acknowledged yet, by session.
    /// Sessions without any are omitted.
    pub(super) refused: BTreeMap<SessionId, BTreeSet<u64>>,
    pub(super) journal: Journal,
    pub(super) histories: Histories,
    pub(super) changed_queues: BTreeSet<QueueId>,
    /// Number of runs that were added since the last checkpoint.
    pub(crate) new_runs: u64,
    pub(super) dropped_queues: BTreeSet<QueueId>,
    /// Whether an import has reset the shard since the last checkpoint.
    pub(super) is_reset: bool,
    pub(super) changed_sessions: BTreeSet<SessionId>,
    /// The pages of runs that no swap knows yet.
    pub(super) new_pages: Vec<Page>,
}

impl ShardState {
    /// Creates the state of an empty shard.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies one record. Returns the assigned positions, ordered by enqueue, then message, then queue. A
    /// duplicate publish gets `Position(0)`.
    ///
    /// # Errors
    /// Returns [`ApplyError::OutOfOrder`] if `index` is not greater than the last applied index.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: Term,
        record: &Record,
    ) -> Result<Vec<Position>, ApplyError> {
        self.set_applied(index, term)?;
        let mut positions = Vec::new();
        let mut open_runs = OpenRuns::of(index, record);
        for op in &record.ops {
            if let Op::Enqueue(enqueue) = op {
                self.enqueue(enqueue, &mut open_runs, &mut positions);
                continue;
            }
            if let Op::Import(import) = op {
                self.import(import, &mut open_runs);
                continue;
            }
            // Close the open runs, so that this operation sees the messages enqueued earlier in the same
            // entry.
            self.close_runs(&mut open_runs);
            match op {
                Op::Enqueue(_) | Op::Import(_) => {}
                Op::Settle { queue, reason: _, ranges } => self.settle(*queue, ranges),
                Op::Return { queue, ranges } => self.give_back(*queue, ranges),
                Op::Reserve { queue, up_to } => self.reserve(*queue, *up_to),
                Op::Unreserve { queue, after } => self.unreserve(*queue, *after),
                Op::Skip { queue, up_to } => self.skip(*queue, *up_to),
                Op::Purge { queue, up_to, keep } => self.purge(*queue, *up_to, keep),
                Op::DropQueue { queue } => self.drop_queue(*queue),
                Op::CloseSession { session } => self.close_session(*session),
                Op::Refuse { session, learned, sequences } => {
                    self.refuse(*session, *learned, sequences);
                }
                Op::History(change) => self.change_history(change, record.time),
                Op::MarkUsed { queue } => self.mark_used(*queue),
                Op::OpenStream { queue } => {
                    self.open_stream(*queue);
                }
                Op::TrimStream { queue, head } => {
                    if let Some(stream) = self.streams.get_mut(queue) {
                        stream.trim(*head);
                        self.changed_streams.insert(*queue);
                    }
                }
            }
        }
        self.close_runs(&mut open_runs);
        Ok(positions)
    }

    /// Records that an entry without a record (a blank or membership entry) was applied.
    ///
    /// # Errors
    /// Returns [`ApplyError::OutOfOrder`] if `index` is not greater than the last applied index. The very
    /// first entry may have index 0.
    pub fn set_applied(&mut self, index: LogIndex, term: Term) -> Result<(), ApplyError> {
        if index <= self.applied && (index, self.applied) != (LogIndex(0), LogIndex(0)) {
            return Err(ApplyError::OutOfOrder { found: index, applied: self.applied });
        }
        self.applied = index;
        self.term = term;
        Ok(())
    }

    /// Returns the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns the term of the last applied entry.
    #[must_use]
    pub fn applied_term(&self) -> Term {
        self.term
    }

    /// Returns the stream, opening it if necessary, and marks it as changed.
    pub(super) fn open_stream(&mut self, id: QueueId) -> &mut Stream {
        let next = self.next_position(id);
        self.changed_streams.insert(id);
        self.streams.entry(id).or_insert_with(|| Stream::new(self.applied.0, next))
    }

    /// Returns the position that a queue's next message gets.
    pub(super) fn next_position(&self, id: QueueId) -> Position {
        let meta = self.queues.get(&id).map(|queue| &queue.meta).or_else(|| self.empty_queues.get(&id));
        Position(meta.map_or(1, |meta| meta.next))
    }

    /// Returns all queues, including the empty ones, ordered by id.
    pub(crate) fn all_queues(&self) -> impl Iterator<Item = (QueueId, Cow<'_, Queue>)> {
        let (mut full, mut empty) = (self.queues.iter().peekable(), self.empty_queues.iter().peekable());
        std::iter::from_fn(move || {
            match empty.next_if(|(id, _)| full.peek().is_none_or(|(other, _)| id < other)) {
                Some((id, meta)) => Some((*id, Cow::Owned(Queue::saved(*meta)))),
                None => full.next().map(|(id, queue)| (*id, Cow::Borrowed(queue))),
            }
        })
    }

    /// Returns the queues that may have messages, ordered by id.
    pub(crate) fn full_queues(&self) -> impl Iterator<Item = (QueueId, &Queue)> {
        self.queues.iter().map(|(id, queue)| (*id, queue))
    }

    /// Returns the queue, creating it if necessary, and marks it as changed.
    pub(super) fn queue_mut(&mut self, id: QueueId) -> &mut Queue {
        let create = || self.empty_queues.remove(&id).map_or_else(Queue::new, Queue::saved);
        let queue = self.queues.entry(id).or_insert_with(create);
        if !queue.changed.is_tracked {
            queue.changed.is_tracked = true;
            self.changed_queues.insert(id);
        }
        queue
    }
}
