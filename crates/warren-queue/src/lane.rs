//! Lanes: parts of a queue that the log and the store treat as separate queues.
//!
//! The log and the store know a queue only by its id, and assign positions in arrival order. Some
//! messages need a different order (priorities) or live outside the queue (delayed messages,
//! deduplication keys). They are recorded under the queue's id with a lane number in the top bits.
//! Replicas therefore need no knowledge of priorities or delays, and a new leader finds each lane's
//! messages without reading a body.
//!
//! In the leader and in session frames, a position carries its lane in the same bits, which makes
//! it unique in its queue. A queue without priorities has only lane 0, which leaves ids and
//! positions unchanged.

use warren_types::{Position, PositionRange, QueueId};

/// Number of bits in a queue id, and in a position within a lane.
const ID_BITS: u32 = 48;
const ID_MASK: u64 = (1 << ID_BITS) - 1;

/// A number of positions that no lane reaches. A home node uses the bits above it after a recovery (`session::void`).
pub(crate) const POSITIONS_MAX: u64 = 1 << 44;

/// The distance between the positions at which two generations start a new lane (`shard::lost_positions`).
pub(crate) const GENERATION_POSITIONS: u64 = 1 << 32;

/// The first lane number that is served after the default lane. Lower non-zero numbers are served before it.
const LOW_PRIORITY_BASE: u16 = 0x100;

/// The first lane number for messages migrated from another broker's queue. These lanes end at [`LOW_PRIORITY_BASE`].
const BACKLOG_BASE: u16 = 0x80;

/// The first lane number for dead letters that return to the front of their groups. These lanes end at [`BACKLOG_BASE`].
/// Only `x-max-priority`, which excludes groups, uses the same numbers.
const REDRIVE_BASE: u8 = 0x20;

/// The bit that marks a lane as a time bucket of delayed messages.
const BUCKET_FLAG: u16 = 0x8000;

/// Identifies a lane, which is a part of a queue that is stored as a separate queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LaneId(u16);

impl LaneId {
    /// The default lane, and the only one in most queues.
    pub(crate) const DEFAULT: Self = Self(0);
    /// The lane of the queue's deduplication keys (`queue::deduplication`).
    pub(crate) const KEYS: Self = Self(2 * LOW_PRIORITY_BASE);
    /// The side lanes (`queue::stored`): the queue's state, its message keys and its group index.
    pub(crate) const STATE: Self = Self(2 * LOW_PRIORITY_BASE + 1);
    pub(crate) const MESSAGE_KEYS: Self = Self(2 * LOW_PRIORITY_BASE + 2);
    pub(crate) const GROUP_INDEX: Self = Self(2 * LOW_PRIORITY_BASE + 3);
    /// A lane without messages, whose mark describes the settings in use (`shard::used_settings`).
    pub(crate) const SETTINGS: Self = Self(2 * LOW_PRIORITY_BASE + 4);
    /// The lane of the receipts for replayed messages (`shard::replay`).
    pub(crate) const RECEIPTS: Self = Self(2 * LOW_PRIORITY_BASE + 5);
    /// Lanes without messages, whose `used` flag stores the decision to delete the queue (`queue::deletion`).
    pub(crate) const DELETING: Self = Self(2 * LOW_PRIORITY_BASE + 6);
    pub(crate) const DELETING_EMPTY: Self = Self(2 * LOW_PRIORITY_BASE + 7);
    /// A lane without messages, whose mark records whether the default lane mixes priorities (`queue::priority`).
    pub(crate) const ORDER: Self = Self(2 * LOW_PRIORITY_BASE + 16);
    /// A lane without messages, which exists while a replay has pinned the queue's history (`shard::pins`).
    pub(crate) const PIN: Self = Self(2 * LOW_PRIORITY_BASE + 17);
    /// The lane of the messages that were parked on arrival. None of them is ever queued (`shard::parking`).
    pub(crate) const PARKED: Self = Self(2 * LOW_PRIORITY_BASE + 18);
    /// The lane in which a shard identifies resent publishes (`shard::resends`).
    pub(crate) const RESENDS: Self = Self(2 * LOW_PRIORITY_BASE + 19);
    /// The bit mask that extracts a time bucket's number from a lane number.
    pub(crate) const BUCKETS_MASK: u64 = 0x7fff;
    /// The first lane that is served after the default lane.
    pub(crate) const FIRST_LOW_PRIORITY: Self = Self(LOW_PRIORITY_BASE);

    /// Returns the lane that is served `level` priority levels before the default lane.
    pub(crate) fn high_priority(level: u8) -> Self {
        Self(level.into())
    }

    /// Returns a lane that is served after the default lane. Higher levels are served first.
    pub(crate) fn low_priority(level: u8) -> Self {
        Self(LOW_PRIORITY_BASE | u16::from(level))
    }

    /// Returns a lane for messages migrated from another broker's queue, which are served before all others.
    /// `level` must be below 128.
    pub(crate) fn backlog(level: u8) -> Self {
        Self(BACKLOG_BASE | u16::from(level))
    }

    /// Returns a lane for dead letters that return to the front of their groups. Higher levels are served first.
    pub(crate) fn redrive(level: u8) -> Self {
        Self(u16::from(REDRIVE_BASE.saturating_add(level)).min(BACKLOG_BASE - 1))
    }

    /// In a grouped queue, returns the level that was passed to [`Self::redrive`].
    pub(crate) fn redrive_level(self) -> Option<u8> {
        u8::try_from(self.0).ok().filter(|_| self.0 < BACKLOG_BASE)?.checked_sub(REDRIVE_BASE)
    }

    /// Whether the lane holds messages migrated from another broker's queue. Queues with their own priorities
    /// have no such lanes.
    pub(crate) fn is_backlog(self) -> bool {
        (BACKLOG_BASE..LOW_PRIORITY_BASE).contains(&self.0)
    }

    /// Returns the lane for delayed messages that are due in time bucket `number`, taken modulo
    /// [`Self::BUCKETS_MASK`] + 1.
    pub(crate) fn bucket(number: u64) -> Self {
        Self(BUCKET_FLAG | u16::try_from(number & Self::BUCKETS_MASK).unwrap_or_default())
    }

    /// The number that was passed to [`Self::bucket`], modulo the bucket count.
    pub(crate) fn bucket_number(self) -> u64 {
        u64::from(self.0) & Self::BUCKETS_MASK
    }

    /// Returns the lane number. Meaningful only for lanes that hold ready messages.
    pub(crate) fn level(self) -> u16 {
        self.0
    }

    /// Whether the lane holds delayed messages.
    pub(crate) fn is_bucket(self) -> bool {
        self.0 & BUCKET_FLAG != 0
    }

    /// Whether the lane holds messages that are ready or delivered.
    pub(crate) fn is_ready(self) -> bool {
        self < Self::KEYS
    }

    /// Returns every lane that can hold messages that are ready or delivered.
    pub(crate) fn all_ready() -> impl Iterator<Item = Self> {
        (0..Self::KEYS.0).map(Self)
    }

    /// Whether the lane holds clients' messages, as opposed to the leader's own entries.
    pub(crate) fn holds_messages(self) -> bool {
        self.is_ready() || self.is_bucket()
    }

    /// Splits a queue id from the log into the queue and the lane.
    pub(crate) fn split(stored: QueueId) -> (QueueId, Self) {
        // The shift leaves 16 bits.
        (QueueId(stored.0 & ID_MASK), Self(u16::try_from(stored.0 >> ID_BITS).unwrap_or_default()))
    }

    /// Returns the queue id under which the log stores this lane of `queue`.
    pub(crate) fn of(self, queue: QueueId) -> QueueId {
        QueueId(queue.0 & ID_MASK | self.base())
    }

    /// Returns the lane that contains `position`.
    pub(crate) fn at(position: Position) -> Self {
        Self(u16::try_from(position.0 >> ID_BITS).unwrap_or_default())
    }

    /// Converts a position in the log to a position in the queue.
    pub(crate) fn position(self, stored: Position) -> Position {
        Position(stored.0.min(ID_MASK) | self.base())
    }

    /// Converts a range in the log to a range in the queue.
    pub(crate) fn range(self, stored: PositionRange) -> PositionRange {
        PositionRange { first: self.position(stored.first), last: self.position(stored.last) }
    }

    /// Returns the range of all positions in the lane.
    pub(crate) fn all(self) -> PositionRange {
        self.range(PositionRange { first: Position(1), last: Position(ID_MASK) })
    }

    /// Returns the position just before the lane's first position.
    pub(crate) fn start(self) -> Position {
        Position(self.base())
    }

    fn base(self) -> u64 {
        u64::from(self.0) << ID_BITS
    }
}

/// Converts a position in the queue to its position in the lane's log.
pub(crate) fn stored(position: Position) -> Position {
    Position(position.0 & ID_MASK)
}

/// Converts a delivery's position to a zero-based stream offset.
#[must_use]
pub fn stream_offset(position: Position) -> u64 {
    (position.0 % POSITIONS_MAX).saturating_sub(1)
}

/// Returns a sort key for delivery order, which is by lane and then by position within the lane.
#[must_use]
pub fn serving_order(position: Position) -> (u16, Position) {
    let LaneId(lane) = LaneId::at(position);
    // On both sides of the default lane, higher lane numbers are served first.
    let rank = if lane < LOW_PRIORITY_BASE { LOW_PRIORITY_BASE - lane } else { u16::MAX - lane };
    (rank, position)
}

/// Returns a sort key for the order within a message group. A grouped queue adds new messages only to its default lane,
/// so the other lanes hold older messages and come first.
pub(crate) fn group_order(position: Position) -> (u16, Position) {
    let lane = LaneId::at(position);
    if lane == LaneId::DEFAULT {
        (u16::MAX, position)
    } else if lane.is_backlog() {
        // A migrated backlog follows the dead letters that have returned.
        (LOW_PRIORITY_BASE + BACKLOG_BASE - lane.0, position)
    } else if lane.redrive_level().is_some() {
        (BACKLOG_BASE - lane.0, position)
    } else if lane < LaneId::FIRST_LOW_PRIORITY {
        (2 * LOW_PRIORITY_BASE - lane.0, position)
    } else {
        serving_order(position)
    }
}

/// Converts a range of positions in one lane to its range in the log.
pub(crate) fn stored_range(range: PositionRange) -> PositionRange {
    PositionRange { first: stored(range.first), last: stored(range.last) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_lane_preserves_ids_and_positions() {
        assert_eq!(LaneId::DEFAULT.of(QueueId(7)), QueueId(7));
        assert_eq!(LaneId::DEFAULT.position(Position(9)), Position(9));
        assert_eq!(LaneId::split(QueueId(7)), (QueueId(7), LaneId::DEFAULT));
    }

    #[test]
    fn ids_and_positions_round_trip() {
        for lane in [
            LaneId::DEFAULT,
            LaneId::high_priority(255),
            LaneId::low_priority(0),
            LaneId::low_priority(255),
            LaneId::bucket(77),
        ] {
            let (queue, position) = (QueueId(123_456), Position(654_321));
            assert_eq!(LaneId::split(lane.of(queue)), (queue, lane));
            assert_eq!(LaneId::at(lane.position(position)), lane);
            assert_eq!(stored(lane.position(position)), position);
            assert!(
                lane.all().first <= lane.position(position) && lane.position(position) <= lane.all().last
            );
        }
    }

    #[test]
    fn sort_key_matches_delivery_order() {
        let lanes = [
            LaneId::high_priority(255),
            LaneId::high_priority(1),
            LaneId::DEFAULT,
            LaneId::low_priority(3),
            LaneId::low_priority(0),
        ];
        let served: Vec<Position> =
            lanes.iter().flat_map(|lane| [1, 2].map(|stored| lane.position(Position(stored)))).collect();
        let mut sorted = served.clone();
        sorted.sort_unstable();
        assert_ne!(sorted, served, "by position alone they do not");
        sorted.sort_by_key(|position| serving_order(*position));
        assert_eq!(sorted, served);
    }
}
