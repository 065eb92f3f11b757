//! A side lane, in which the leader stores state of its own beside a queue's messages. Replicas treat the entries as
//! ordinary messages. The leader is the only writer, so it knows an entry's position before the entry is applied.

use bytes::Bytes;
use warren_proto::shard::{Op, QueueState, SettleReason, StoredMessage};
use warren_types::{Position, PositionRange, QueueId};

use crate::lane::LaneId;

/// The changes to side lanes that belong into one record.
#[derive(Debug, Default)]
pub(crate) struct SideChanges {
    /// New entries, each with the id of its lane in the log.
    pub(crate) entries: Vec<(QueueId, Bytes)>,
    /// The operations that remove entries. They must follow the new entries.
    pub(crate) removals: Vec<Op>,
}

/// The write position of a side lane, its unrecorded changes, and the progress of reading it after a leader change.
/// Positions are those of the log, without the lane number.
#[derive(Debug, Default)]
pub(crate) struct SideLane {
    last: Position,
    /// The number of entries that have not been removed.
    live: u64,
    /// The entries of earlier leaders that have not been read yet.
    unread: Option<PositionRange>,
    is_reading: bool,
    written: Vec<Bytes>,
    obsolete: Vec<Position>,
    cleared_to: Option<Position>,
}

impl SideLane {
    /// Loads the lane's state from the replica.
    pub(crate) fn open(&mut self, state: &QueueState) {
        self.last = Position(state.next_position.0.saturating_sub(1));
        self.live = state.live;
        self.unread = (state.live > 0).then_some(PositionRange { first: Position(1), last: self.last });
    }

    /// Whether entries of earlier leaders have yet to be read.
    pub(crate) fn is_loading(&self) -> bool {
        self.unread.is_some()
    }

    /// Returns the next position, if the lane has no entries and no unrecorded changes.
    pub(super) fn next_if_empty(&self) -> Option<Position> {
        (self.live == 0 && self.obsolete.is_empty() && self.cleared_to.is_none()).then(|| self.last.next())
    }

    /// Continues a lane that has no entries.
    pub(crate) fn resume(&mut self, next: Position) {
        self.last = Position(next.0.saturating_sub(1));
    }

    /// Whether the lane exists in the log, or is about to.
    pub(crate) fn is_used(&self) -> bool {
        self.last > Position(0)
    }

    /// Returns the positions to read next, unless a read is in flight.
    pub(crate) fn start_read(&mut self) -> Option<PositionRange> {
        self.unread.filter(|_| !std::mem::replace(&mut self.is_reading, true))
    }

    /// Records the result of a read. Returns false if the entries are obsolete.
    pub(crate) fn finish_read(&mut self, entries: &[StoredMessage], end: bool) -> bool {
        self.is_reading = false;
        let Some(unread) = self.unread else { return false };
        let rest = entries.last().map(|last| PositionRange { first: last.position.next(), ..unread });
        self.unread = rest.filter(|rest| !end && rest.count() > 0);
        true
    }

    /// Adds an entry, and returns its position.
    pub(crate) fn write(&mut self, entry: Bytes) -> Position {
        self.written.push(entry);
        self.live += 1;
        self.last = self.last.next();
        self.last
    }

    pub(crate) fn remove(&mut self, entry: Position) {
        self.obsolete.push(entry);
        self.live = self.live.saturating_sub(1);
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.cleared_to = self.is_used().then_some(self.last);
        self.unread = None;
        self.live = 0;
    }

    /// Moves the unrecorded changes to `changes`.
    pub(crate) fn flush(&mut self, queue: QueueId, lane: LaneId, changes: &mut SideChanges) {
        let queue = lane.of(queue);
        changes.entries.extend(std::mem::take(&mut self.written).into_iter().map(|entry| (queue, entry)));
        if !self.obsolete.is_empty() {
            let mut obsolete = std::mem::take(&mut self.obsolete);
            obsolete.sort_unstable();
            let ranges = PositionRange::collect(obsolete);
            changes.removals.push(Op::Settle { queue, reason: SettleReason::Acked, ranges });
        }
        changes.removals.extend(self.cleared_to.take().map(|up_to| Op::Purge {
            queue,
            up_to,
            keep: Vec::new(),
        }));
    }
}
