//! Chooses the oldest entries of a history that must go.

use warren_proto::history::{HistoryStore, HistoryUsage};
use warren_types::history::{HistoryLimits, Pressure};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::parked::{ByLane, ParkedBounds, ParkedState, beyond_bounds};

/// A history may use this fraction of its `history-max-bytes` as memory, and at least [`MEMORY_FLOOR_BYTES`]. Only tiny
/// messages that arrive one at a time reach that.
const MEMORY_DIVISOR: u64 = 8;
const MEMORY_FLOOR_BYTES: u64 = 16 << 20;

/// What may stay in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimRequest {
    /// The queue.
    pub queue: QueueId,
    /// Entries that were removed at or before this time have expired.
    pub expired_to: UnixMillis,
    /// The queue's `history-max-bytes`.
    pub max_bytes: u64,
    /// A lower limit on the number and the size of the entries, and the reason for it.
    pub cap: Option<(HistoryUsage, Pressure)>,
    /// The bounds on the parked messages, which none of the above applies to.
    pub parked: ParkedBounds,
    /// Maximum number of steps in the plan, each of which covers a span or a run.
    pub steps_max: usize,
}

/// The entries to erase, and the state of the history before that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trim {
    /// The positions to erase in each lane. If there are any, more may have to follow.
    pub erase: Vec<(QueueId, Vec<PositionRange>)>,
    /// How many of those entries are within the queue's limits, and why they must go.
    pub early: Option<(u64, Pressure)>,
    /// The parked messages to erase in each lane.
    pub erase_parked: Vec<(QueueId, Vec<PositionRange>)>,
    /// Whether the plan has ended because it has used all its steps.
    pub is_partial: bool,
    /// When the oldest entry that stays was removed from the queue.
    pub oldest: Option<UnixMillis>,
    /// The latest time of a removal that the index knows.
    pub newest: Option<UnixMillis>,
    /// The limits that the index has recorded.
    pub limits: Option<HistoryLimits>,
    /// The history's size. Like the times above, it leaves out the parked messages.
    pub usage: HistoryUsage,
    /// The parked messages.
    pub parked: ParkedState,
    /// The lanes that have entries.
    pub lanes: Vec<QueueId>,
}

/// How much must still be erased.
struct Excess {
    /// Beyond `history-max-bytes`.
    bytes: u64,
    /// Beyond the cap.
    capped_bytes: u64,
    capped_messages: u64,
}

impl Excess {
    /// Of `available` messages of one size, returns how many exceed the queue's limits, and how many go in all.
    fn take(&mut self, available: u64, size: u64, has_expired: bool) -> (u64, u64) {
        let covering = |bytes: u64| match (bytes, size) {
            (0, _) => 0,
            (_, 0) => available,
            _ => bytes.div_ceil(size).min(available),
        };
        let due = if has_expired { available } else { covering(self.bytes) };
        let all = due.max(covering(self.capped_bytes)).max(self.capped_messages.min(available));
        self.bytes = self.bytes.saturating_sub(all * size);
        self.capped_bytes = self.capped_bytes.saturating_sub(all * size);
        self.capped_messages = self.capped_messages.saturating_sub(all);
        (due, all)
    }
}

/// Plans the next step towards a history's limits.
#[must_use]
pub fn plan_trim(store: &dyn HistoryStore, request: TrimRequest) -> Trim {
    let Some(index) = store.index(request.queue) else { return Trim::default() };
    let usage = store.usage(request.queue);
    let cap = request.cap.or_else(|| memory_cap(usage, request.max_bytes));
    let mut excess = Excess {
        bytes: usage.bytes.saturating_sub(request.max_bytes),
        capped_bytes: cap.map_or(0, |(cap, _)| usage.bytes.saturating_sub(cap.bytes)),
        capped_messages: cap.map_or(0, |(cap, _)| usage.messages.saturating_sub(cap.messages)),
    };
    let (mut erase, mut early, mut oldest, mut steps) = (ByLane::new(), 0, None, 0);
    'spans: for span in index.section(None).flat_map(|page| page.spans()) {
        for PositionRange { mut first, last } in store.archived(span.lane, span.range) {
            while first <= last {
                let (size, end) = store.body_size(span.lane, first);
                let available = PositionRange { first, last: end.clamp(first, last) }.count();
                let (due, taken) = excess.take(available, size, span.time <= request.expired_to);
                if taken > 0 {
                    let range = PositionRange { first, last: Position(first.0 + taken - 1) };
                    erase.entry(span.lane).or_default().insert_range(range);
                }
                (first, early, steps) = (Position(first.0 + taken), early + (taken - due), steps + 1);
                if taken < available || steps >= request.steps_max {
                    oldest = Some(span.time);
                    break 'spans;
                }
            }
        }
    }
    Trim {
        erase: to_ranges(erase),
        early: cap.filter(|_| early > 0).map(|(_, pressure)| (early, pressure)),
        is_partial: steps >= request.steps_max,
        oldest,
        erase_parked: to_ranges(beyond_bounds(store, request.queue, request.parked, request.steps_max)),
        parked: ParkedState::of(store, request.queue),
        newest: index.newest(None),
        limits: index.limits(),
        usage,
        lanes: index.lanes().filter(|lane| store.lane_usage(*lane).messages > 0).collect(),
    }
}

fn to_ranges(positions: ByLane) -> Vec<(QueueId, Vec<PositionRange>)> {
    positions.into_iter().map(|(lane, positions)| (lane, positions.ranges().collect())).collect()
}

fn memory_cap(usage: HistoryUsage, max_bytes: u64) -> Option<(HistoryUsage, Pressure)> {
    let limit = (max_bytes / MEMORY_DIVISOR).max(MEMORY_FLOOR_BYTES);
    let messages = || usage.scaled(limit, usage.memory).messages;
    (usage.memory > limit).then(|| (HistoryUsage { messages: messages(), ..usage }, Pressure::IndexSize))
}
