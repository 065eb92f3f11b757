//! Chooses the parked messages that must go, because of a user's limits or before they would block a publisher.

use std::collections::BTreeMap;

use warren_proto::history::{Evictable, HistoryStore};
use warren_types::parking::{ParkCause, Parked};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::merge::merge_by_key;
use crate::PositionSet;

/// Positions by their lane in the store.
pub(crate) type ByLane = BTreeMap<QueueId, PositionSet>;

/// Which of a queue's parked messages may stay. By default all may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParkedBounds {
    /// Those that were parked at or before this time have expired.
    pub expired_to: Option<UnixMillis>,
    /// Their maximum total body size.
    pub max_bytes: Option<u64>,
}

/// The parked messages of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ParkedState {
    /// Their counts.
    pub parked: Parked,
    /// Those that may be evicted.
    pub evictable: Evictable,
    /// When the oldest one was parked.
    pub oldest: Option<UnixMillis>,
}

impl ParkedState {
    pub(crate) fn of(store: &dyn HistoryStore, queue: QueueId) -> Self {
        let parked = store.parked(queue);
        let oldest = parked.iter().filter_map(|(cause, _)| store.oldest_parked(queue, cause)).min();
        Self { parked, evictable: store.evictable(queue), oldest }
    }
}

/// Consecutive parked messages with one time and one size.
#[derive(Clone, Copy)]
struct Stretch {
    time: UnixMillis,
    number: u64,
    lane: QueueId,
    range: PositionRange,
    /// The size of each message.
    size: u64,
}

/// Returns the messages that exceed the bounds. Beyond `max_bytes`, the evictable ones go first.
pub(super) fn beyond_bounds(
    store: &dyn HistoryStore,
    queue: QueueId,
    bounds: ParkedBounds,
    steps_max: usize,
) -> ByLane {
    let mut chosen = ByLane::new();
    if let Some(expired_to) = bounds.expired_to {
        let all = oldest_first(store, [(queue, 0)], ParkCause::ALL.into_iter());
        for stretch in all.take_while(|stretch| stretch.time <= expired_to).take(steps_max) {
            chosen.entry(stretch.lane).or_default().insert_range(stretch.range);
        }
    }
    // The check that follows the erasure of the expired messages sees their effect on the size.
    let Some(max_bytes) = bounds.max_bytes.filter(|_| chosen.is_empty()) else { return chosen };
    let evictable = oldest_first(store, [(queue, 0)], ParkCause::evictable());
    let all = evictable.chain(oldest_first(store, [(queue, 0)], ParkCause::protected()));
    covering(all.take(steps_max), store.parked(queue).total().bytes.saturating_sub(max_bytes))
}

/// Returns the oldest evictable messages of several queues, without which the others take at most `keep_bytes`. Each
/// queue comes with the space that its messages need beside their bodies.
pub(crate) fn to_evict(
    store: &dyn HistoryStore,
    queues: &[(QueueId, u64)],
    keep_bytes: u64,
    steps_max: usize,
) -> ByLane {
    let size = |(queue, overhead): &(QueueId, u64)| {
        let usage = store.evictable_usage(*queue);
        usage.bytes.saturating_add(usage.messages.saturating_mul(*overhead))
    };
    let excess = queues.iter().map(size).fold(0, u64::saturating_add).saturating_sub(keep_bytes);
    covering(oldest_first(store, queues.iter().copied(), ParkCause::evictable()).take(steps_max), excess)
}

/// Divides `keep_bytes` among shards so that the oldest messages go first, and returns what each may keep. It assumes
/// that a shard has parked its messages at an even rate. The next measurement corrects the error.
#[must_use]
pub fn share_evictable(shards: &[Evictable], keep_bytes: u64) -> Vec<u64> {
    // Fractions of a millisecond divide the messages that were parked together.
    const TICKS_PER_MS: u128 = 1 << 20;
    let kept = |shard: &Evictable, cut: u128| {
        let end = (u128::from(shard.newest.max(shard.oldest).0) + 1) * TICKS_PER_MS;
        let period = end - u128::from(shard.oldest.0) * TICKS_PER_MS;
        let bytes = u128::from(shard.bytes).saturating_mul(end.saturating_sub(cut).min(period)) / period;
        u64::try_from(bytes).unwrap_or(shard.bytes)
    };
    let (mut low, mut high) = (0, (u128::from(u64::MAX) + 1) * TICKS_PER_MS);
    while low < high {
        let cut = low.midpoint(high);
        if shards.iter().map(|shard| kept(shard, cut)).fold(0, u64::saturating_add) <= keep_bytes {
            high = cut;
        } else {
            low = cut + 1;
        }
    }
    shards.iter().map(|shard| kept(shard, low)).collect()
}

/// Returns the first messages whose sizes add up to `bytes`.
fn covering(mut stretches: impl Iterator<Item = Stretch>, mut bytes: u64) -> ByLane {
    let mut chosen = ByLane::new();
    while bytes > 0
        && let Some(Stretch { lane, range, size, .. }) = stretches.next()
    {
        let count = if size == 0 { range.count() } else { bytes.div_ceil(size).min(range.count()) };
        let last = Position(range.first.0 + count - 1);
        chosen.entry(lane).or_default().insert_range(PositionRange { last, ..range });
        bytes = bytes.saturating_sub(count.saturating_mul(size));
    }
    chosen
}

/// Returns the messages of these queues and causes. Each queue comes with a number of bytes to add to their sizes.
fn oldest_first(
    store: &dyn HistoryStore,
    queues: impl IntoIterator<Item = (QueueId, u64)>,
    causes: impl Iterator<Item = ParkCause> + Clone,
) -> impl Iterator<Item = Stretch> {
    let sections = queues.into_iter().flat_map(move |(queue, overhead)| {
        causes.clone().map(move |cause| stretches(store, queue, cause, overhead))
    });
    merge_by_key(sections, |stretch| (stretch.time, stretch.number))
}

fn stretches(
    store: &dyn HistoryStore,
    queue: QueueId,
    cause: ParkCause,
    overhead: u64,
) -> impl Iterator<Item = Stretch> {
    let pages = store.index(queue).into_iter().flat_map(move |index| index.section(Some(cause)));
    pages.flat_map(|page| page.spans()).flat_map(move |span| {
        store.parked_in(span.lane, cause, span.range).into_iter().flat_map(move |mut rest| {
            std::iter::from_fn(move || {
                let (size, end) =
                    (rest.first <= rest.last).then(|| store.body_size(span.lane, rest.first))?;
                let range = PositionRange { last: end.clamp(rest.first, rest.last), ..rest };
                rest.first = range.last.next();
                let size = size.saturating_add(overhead);
                Some(Stretch { time: span.time, number: span.number, lane: span.lane, range, size })
            })
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shard_with_the_oldest_messages_yields_first() {
        let shard = |bytes, oldest, newest| Evictable {
            bytes,
            oldest: UnixMillis(oldest),
            newest: UnixMillis(newest),
        };
        let cases = [
            ([shard(100, 0, 9), shard(100, 50, 59)], 200, [100, 100]),
            ([shard(100, 0, 9), shard(100, 50, 59)], 150, [50, 100]),
            ([shard(100, 0, 9), shard(100, 50, 59)], 30, [0, 30]),
            ([shard(300, 0, 9), shard(100, 0, 9)], 200, [150, 50]),
            ([shard(100, 7, 7), shard(0, 0, 0)], 40, [40, 0]),
            ([shard(100, 7, 7), shard(100, 0, 9)], 0, [0, 0]),
        ];
        for (shards, keep_bytes, kept) in cases {
            assert_eq!(share_evictable(&shards, keep_bytes), kept, "{shards:?} within {keep_bytes}");
        }
    }
}
