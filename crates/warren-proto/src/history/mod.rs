//! The stored form of queue history.
//!
//! A message that leaves a queue with a history is *archived*: it keeps its position and its body in the store, but
//! the queue no longer sees it. The queue's [`HistoryIndex`] records when and why. This module decides nothing; the
//! leader chooses what to archive and what to erase.

mod index;
mod op;
mod page;
mod parked;
#[cfg(test)]
mod tests;

use warren_types::parking::{ParkCause, Parked, ParkedAmount};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

pub use self::index::HistoryIndex;
pub(crate) use self::op::actor_from_wire;
pub use self::op::{Archive, CopyRun, HistoryOp, KeyedCopy, ReplayReceipt};
pub use self::page::{Page, Span};
pub use self::parked::Evictable;

/// The number of bits in the id of a queue. Those above it select one of the queue's lanes.
const ID_BITS: u32 = 48;

/// Returns the queue that a lane belongs to.
#[must_use]
pub fn queue_of(lane: QueueId) -> QueueId {
    QueueId(lane.0 & ((1 << ID_BITS) - 1))
}

/// The size of a history, or of its part in one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryUsage {
    /// The number of archived messages.
    pub messages: u64,
    /// Their total body size.
    pub bytes: u64,
    /// The approximate memory that a replica needs for them, in bytes.
    pub memory: u64,
}

impl HistoryUsage {
    /// The assumed size of a message's properties, names and framing.
    pub const OVERHEAD_BYTES: u64 = 128;

    /// Returns the sum of two sizes.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            bytes: self.bytes.saturating_add(other.bytes),
            memory: self.memory.saturating_add(other.memory),
        }
    }

    /// Returns what remains of this size without a part of it.
    #[must_use]
    pub fn saturating_sub(self, part: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(part.messages),
            bytes: self.bytes.saturating_sub(part.bytes),
            memory: self.memory.saturating_sub(part.memory),
        }
    }

    /// Returns the fraction `part / whole` of this size, rounded down.
    #[must_use]
    pub fn scaled(self, part: u64, whole: u64) -> Self {
        let scale = |value: u64| {
            u64::try_from(u128::from(value) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(value)
        };
        Self { messages: scale(self.messages), bytes: scale(self.bytes), memory: scale(self.memory) }
    }

    /// Estimates the disk space that the messages take on one replica.
    #[must_use]
    pub fn disk_bytes(self) -> u64 {
        self.bytes.saturating_add(self.messages.saturating_mul(Self::OVERHEAD_BYTES))
    }
}

/// What a store knows about its histories without reading from disk.
pub trait HistoryStore {
    /// Returns a queue's index, unless the queue has no history.
    fn index(&self, queue: QueueId) -> Option<&HistoryIndex>;

    /// Returns the size of a lane's archived messages, including the parked ones.
    fn lane_usage(&self, lane: QueueId) -> HistoryUsage;

    /// Returns the size of a lane's messages that are parked for one cause.
    fn parked_in_lane(&self, lane: QueueId, cause: ParkCause) -> HistoryUsage;

    /// Returns the archived positions in a range, in ascending order.
    fn archived(&self, lane: QueueId, range: PositionRange) -> Vec<PositionRange>;

    /// Like [`Self::archived`], for the messages that are parked for one cause.
    fn parked_in(&self, lane: QueueId, cause: ParkCause, range: PositionRange) -> Vec<PositionRange>;

    /// Estimates the body size of a stored message. Also returns the last position that has the same estimate.
    fn body_size(&self, lane: QueueId, position: Position) -> (u64, Position);

    /// Returns whether a message is stored and not archived.
    fn is_queued(&self, lane: QueueId, position: Position) -> bool;

    /// Returns how many of a lane's messages are neither queued nor archived any more, or `None` if the lane does not
    /// exist.
    fn departed(&self, lane: QueueId) -> Option<u64>;

    /// Returns the size of a queue's history, without its parked messages.
    fn usage(&self, queue: QueueId) -> HistoryUsage {
        let Some(index) = self.index(queue) else { return HistoryUsage::default() };
        let unparked = |lane| {
            let parked = index.park_causes().map(|cause| self.parked_in_lane(lane, cause));
            parked.fold(self.lane_usage(lane), HistoryUsage::saturating_sub)
        };
        let pages = HistoryUsage { memory: index.memory_of(None), ..HistoryUsage::default() };
        index.lanes().map(unparked).fold(pages, HistoryUsage::saturating_add)
    }

    /// Returns the size of a queue's messages that are parked for one cause.
    fn parked_usage(&self, queue: QueueId, cause: ParkCause) -> HistoryUsage {
        let index = self.index(queue).filter(|index| index.memory_of(Some(cause)) > 0);
        let Some(index) = index else { return HistoryUsage::default() };
        let pages = HistoryUsage { memory: index.memory_of(Some(cause)), ..HistoryUsage::default() };
        index.lanes().map(|lane| self.parked_in_lane(lane, cause)).fold(pages, HistoryUsage::saturating_add)
    }

    /// Counts a queue's parked messages.
    fn parked(&self, queue: QueueId) -> Parked {
        let amount = |cause| {
            let HistoryUsage { messages, bytes, .. } = self.parked_usage(queue, cause);
            (cause, ParkedAmount { messages, bytes })
        };
        ParkCause::ALL.into_iter().map(amount).collect()
    }

    /// Returns when the first of a queue's messages with this cause was parked.
    fn oldest_parked(&self, queue: QueueId, cause: ParkCause) -> Option<UnixMillis> {
        let mut spans = self.index(queue)?.section(Some(cause)).flat_map(|page| page.spans());
        spans.find(|span| !self.parked_in(span.lane, cause, span.range).is_empty()).map(|span| span.time)
    }

    /// Returns the size of a queue's parked messages that may be evicted.
    fn evictable_usage(&self, queue: QueueId) -> HistoryUsage {
        let usages = ParkCause::evictable().map(|cause| self.parked_usage(queue, cause));
        usages.fold(HistoryUsage::default(), HistoryUsage::saturating_add)
    }

    /// Returns the disk space and the age of those messages.
    fn evictable(&self, queue: QueueId) -> Evictable {
        let of_cause = |cause| {
            Some(Evictable {
                oldest: self.oldest_parked(queue, cause)?,
                newest: self.index(queue)?.newest(Some(cause))?,
                bytes: self.parked_usage(queue, cause).disk_bytes(),
            })
        };
        ParkCause::evictable().filter_map(of_cause).fold(Evictable::default(), Evictable::union)
    }
}

/// What a replica could free without an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reclaimable {
    /// The entries that are not parked.
    pub history: HistoryUsage,
    /// The parked messages that may be evicted.
    pub parked: HistoryUsage,
    /// The disk space and the age of those.
    pub evictable: Evictable,
}
