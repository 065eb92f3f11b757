//! Converts removed positions and their causes into the terms of the log.

use warren_proto::shard::{Op, SettleReason};
use warren_types::history::{Cause, RemovalReason};
use warren_types::{Position, PositionRange, QueueId};

use crate::lane::{LaneId, stored_range};
use crate::positions::PositionSet;

/// Groups ranges by lane, and pairs each group with the lane's id in the log. A range never spans
/// lanes.
pub(crate) fn group_by_lane(
    queue: QueueId,
    ranges: Vec<PositionRange>,
) -> impl Iterator<Item = (QueueId, Vec<PositionRange>)> {
    let plain = ranges.iter().all(|range| LaneId::at(range.last) == LaneId::DEFAULT);
    let mut lanes = Vec::new();
    if plain {
        lanes.push((queue, ranges));
    } else {
        for range in ranges {
            let lane = LaneId::at(range.first).of(queue);
            match lanes.last_mut() {
                Some((last, ranges)) if *last == lane => ranges.push(stored_range(range)),
                Some(_) | None => lanes.push((lane, vec![stored_range(range)])),
            }
        }
    }
    lanes.into_iter()
}

/// Returns the positions in the queue that a purge covers.
pub(crate) fn purged_ranges(purge: &Op) -> Vec<PositionRange> {
    let Op::Purge { queue, up_to, keep } = purge else { return Vec::new() };
    let mut purged = PositionSet::from_iter([PositionRange { first: Position(1), last: *up_to }]);
    keep.iter().for_each(|kept| drop(purged.take_range(*kept)));
    purged.ranges().map(|range| LaneId::split(*queue).1.range(range)).collect()
}

pub(super) fn settle_reason(cause: &Cause) -> SettleReason {
    match cause.reason {
        _ if cause.dead_letter_exchange.is_some() => SettleReason::DeadLettered,
        RemovalReason::Acked => SettleReason::Acked,
        RemovalReason::Rejected => SettleReason::Rejected,
        RemovalReason::Expired => SettleReason::Expired,
        RemovalReason::DeliveryLimit => SettleReason::DeliveryLimit,
        RemovalReason::MaxLength
        | RemovalReason::Purged
        | RemovalReason::Deleted
        | RemovalReason::Moved
        | RemovalReason::Replaced
        | RemovalReason::Returned
        | RemovalReason::QueueDeleted => SettleReason::Dropped,
    }
}

pub(super) fn merge_ranges(ranges: Vec<PositionRange>) -> Vec<PositionRange> {
    if ranges.len() < 2 {
        return ranges;
    }
    ranges.into_iter().collect::<PositionSet>().ranges().collect()
}

pub(super) fn rank(reason: SettleReason) -> u8 {
    match reason {
        SettleReason::Acked => 0,
        SettleReason::Rejected => 1,
        SettleReason::Expired => 2,
        SettleReason::Dropped => 3,
        SettleReason::DeliveryLimit => 4,
        SettleReason::DeadLettered => 5,
    }
}
