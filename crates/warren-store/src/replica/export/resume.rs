//! Starts an export for a shard that already has a part of an earlier one.
//!
//! A stored message never changes, and every replica knows the log entry in which it arrived. Any replica can therefore
//! leave out the messages up to a bookmark, and send only their removals and delivery counts.

use warren_proto::shard::{Import, ImportedPlace, ImportedResume, Op, SettleReason, is_staging_queue};
use warren_proto::standby::Bookmark;
use warren_types::{LogIndex, Position, PositionRange, QueueId};

use super::output::Output;
use crate::replica::snapshot::StopReason;
use crate::shard::{Queue, ShardState};

/// Maximum number of ranges or counts in one operation.
pub(super) const OP_ITEMS: usize = 4096;

/// What the receiver of an export already has.
#[derive(Clone, Debug)]
pub struct ExportBase {
    /// The last entry that the earlier export reflected, or that the receiver has applied since.
    pub applied: LogIndex,
    /// The messages that it has received.
    pub bookmark: Bookmark,
}

/// Removes everything from the receiver that `state` no longer has.
pub(super) fn reconcile(
    state: &ShardState,
    base: &ExportBase,
    output: &mut Output<'_>,
) -> Result<(), StopReason> {
    // Any other queue or stream may have been dropped and created again, which reuses its positions.
    let is_old = |queue: &Queue| queue.runs.iter().next().is_some_and(|run| run.entry <= base.bookmark.entry);
    let streams = state.streams.iter().filter(|(_, stream)| stream.meta.opened_at <= base.applied.0);
    let mut resume =
        ImportedResume { kept: streams.map(|(id, _)| *id).collect(), ..ImportedResume::default() };
    let mut kept = Vec::new();
    for (id, queue) in state.all_queues().filter(|(id, _)| !is_staging_queue(*id)) {
        if is_old(&queue) || resume.kept.contains(&id) {
            resume.kept.insert(id);
            kept.push((id, queue));
        } else {
            resume.emptied.insert(id);
        }
    }
    output.import(Import::Resume(Box::new(resume)))?;
    output.import(Import::ResetUsage)?;
    kept.iter().try_for_each(|(id, queue)| reconcile_queue(*id, queue, output))
}

fn reconcile_queue(id: QueueId, queue: &Queue, output: &mut Output<'_>) -> Result<(), StopReason> {
    let (mut settled, mut first, end) = (Vec::new(), Position(1), Position(queue.meta.next));
    for live in queue.live_up_to(end.0).into_iter().chain([PositionRange { first: end, last: end }]) {
        if first < live.first {
            settled.push(PositionRange { first, last: Position(live.first.0 - 1) });
        }
        first = live.last.next();
    }
    for ranges in settled.chunks(OP_ITEMS) {
        output.push(&Op::Settle { queue: id, reason: SettleReason::Acked, ranges: ranges.to_vec() })?;
    }
    let place = |(position, count): (&u64, &u32)| ImportedPlace {
        queue: id,
        position: Position(*position),
        delivery_count: *count,
    };
    let counts: Vec<ImportedPlace> = queue.counts.iter().map(place).collect();
    counts.chunks(OP_ITEMS).try_for_each(|places| output.import(Import::Counts(places.to_vec())))
}
