//! The `History` operations, which archive and erase messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::history::{
    Archive, HistoryIndex, HistoryOp, HistoryStore, HistoryUsage, Page, Reclaimable, Span, queue_of,
};
use warren_types::history::Cause;
use warren_types::parking::ParkCause;
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::apply::ShardState;
use super::archived::Archived;
use super::queue::Queue;
use super::ranges::RangeSet;

/// The memory that a replica needs for a run and for the location of its log entry, in bytes.
const RUN_MEMORY: u64 = 64;

impl ShardState {
    pub(super) fn change_history(&mut self, change: &HistoryOp, time: UnixMillis) {
        match change {
            HistoryOp::Archive(archive) => self.archive(archive, time, |queue, range, cause| {
                queue.archive(range.first.0, range.last.0, cause.parked)
            }),
            HistoryOp::Unpark(archive) => {
                self.archive(archive, time, |queue, range, _| {
                    queue
                        .unpark(range.first.0, range.last.0)
                        .into_iter()
                        .map(|(first, last)| (first, last, 0))
                        .collect()
                });
                self.prune_history(queue_of(archive.lane));
            }
            HistoryOp::Erase { lane, ranges } => {
                let archived = Vec::from_iter(ranges.iter().flat_map(|range| self.archived(*lane, *range)));
                self.remove(*lane, &archived);
                self.prune_history(queue_of(*lane));
            }
            HistoryOp::ImportPage { queue, page } => {
                self.histories.change(*queue, |index| [index.insert(Arc::clone(page))]);
            }
            HistoryOp::ImportArchived { lane, ranges } => self.import_archived(*lane, ranges),
        }
    }

    /// Adds the entries of the messages that `take` returns, each range with its stored delivery count.
    fn archive(
        &mut self,
        archive: &Archive,
        time: UnixMillis,
        take: impl Fn(&mut Queue, PositionRange, &Cause) -> Vec<(u64, u64, u32)>,
    ) {
        self.add_spans(archive, time, take);
        if let Some(limits) = archive.limits {
            self.histories.change(queue_of(archive.lane), |index| index.set_limits(limits));
        }
    }

    fn add_spans(
        &mut self,
        Archive { lane, causes, spans, .. }: &Archive,
        time: UnixMillis,
        take: impl Fn(&mut Queue, PositionRange, &Cause) -> Vec<(u64, u64, u32)>,
    ) {
        if !self.queues.contains_key(lane) {
            return;
        }
        self.queue_mut(*lane);
        let Some(queue) = self.queues.get_mut(lane) else { return };
        self.histories.change(queue_of(*lane), |index| {
            let mut changed = Vec::new();
            for (cause, range) in spans {
                let Some(cause) = causes.get(*cause as usize) else { continue };
                for (first, last, failures) in take(queue, *range, cause) {
                    let raised = (failures > cause.deliveries)
                        .then(|| Cause { deliveries: failures, ..cause.clone() });
                    let key =
                        index.push(time, *lane, raised.as_ref().unwrap_or(cause), to_range((first, last)));
                    changed.extend((changed.last() != Some(&key)).then_some(key));
                }
            }
            changed
        });
    }

    /// Archives imported messages. The pages, which were imported before, show which of them are parked.
    fn import_archived(&mut self, lane: QueueId, ranges: &[PositionRange]) {
        if !self.queues.contains_key(&lane) {
            return;
        }
        self.queue_mut(lane);
        let Some(queue) = self.queues.get_mut(&lane) else { return };
        let mut imported = RangeSet::default();
        ranges.iter().for_each(|range| imported.insert(range.first.0, range.last.0));
        let index = self.histories.get(queue_of(lane)).filter(|index| index.park_causes().next().is_some());
        // An ordinary span outranks the parked span of the same message.
        let sections = [None].into_iter().chain(ParkCause::ALL.map(Some));
        let pages =
            sections.flat_map(|parked| index.into_iter().flat_map(move |index| index.section(parked)));
        for span in pages.flat_map(|page| page.spans()).filter(|span| span.lane == lane) {
            for (first, last) in imported.in_range(span.range.first.0, span.range.last.0) {
                queue.archive(first, last, span.cause.parked);
            }
        }
        imported.iter().for_each(|(first, last)| drop(queue.archive(first, last, None)));
    }

    /// Removes the spans of a lane that was dropped, because its positions start again.
    pub(super) fn drop_history_lane(&mut self, lane: QueueId) {
        let queue = queue_of(lane);
        if self.histories.get(queue).is_some_and(|index| index.lanes().any(|other| other == lane)) {
            self.histories.change(queue, |index| index.drop_lane(lane));
            self.prune_history(queue);
        }
    }

    /// Removes all indexes, and returns the archived messages to their queues. An import then archives them again.
    pub(super) fn clear_histories(&mut self) {
        self.histories.clear();
        self.queues.values_mut().for_each(|queue| queue.archived = Default::default());
    }

    /// Archives the messages that the restored pages name.
    pub(super) fn restore_archived(&mut self) {
        let mut lanes = BTreeMap::<(QueueId, Option<ParkCause>), RangeSet>::new();
        for span in self.histories.pages().flat_map(|(_, page)| page.spans()) {
            lanes
                .entry((span.lane, span.cause.parked))
                .or_default()
                .insert(span.range.first.0, span.range.last.0);
        }
        // A lane's ordinary spans come first, and so outrank the parked spans of the same messages.
        for ((lane, parked), positions) in lanes {
            if let Some(queue) = self.queues.get_mut(&lane) {
                positions.iter().for_each(|(first, last)| drop(queue.archive(first, last, parked)));
            }
        }
    }

    /// Returns the pages of all histories, ordered by queue.
    pub(crate) fn history_pages(&self) -> impl Iterator<Item = (QueueId, &Arc<Page>)> {
        self.histories.pages()
    }

    /// Returns what the shard's histories could free. The cost is linear in their number.
    pub(crate) fn reclaimable(&self) -> Reclaimable {
        self.histories.queues().fold(Reclaimable::default(), |sum, queue| Reclaimable {
            history: sum.history.saturating_add(self.usage(queue)),
            parked: sum.parked.saturating_add(self.evictable_usage(queue)),
            evictable: sum.evictable.union(self.evictable(queue)),
        })
    }

    pub(super) fn prune_history(&mut self, queue: QueueId) {
        if self.histories.get(queue).is_none() {
            return;
        }
        let has_archived = |span: &Span<'_>| {
            let all = self.queues.get(&span.lane).map(|lane| &lane.archived);
            let archived = span.cause.parked.map_or(all, |cause| all?.parked(cause));
            archived.is_some_and(|archived| {
                archived.positions().in_range(span.range.first.0, span.range.last.0).next().is_some()
            })
        };
        self.histories.change(queue, |index| index.prune(has_archived));
    }
}

impl HistoryStore for ShardState {
    fn index(&self, queue: QueueId) -> Option<&HistoryIndex> {
        self.histories.get(queue)
    }

    fn lane_usage(&self, lane: QueueId) -> HistoryUsage {
        self.queues.get(&lane).map(|queue| usage_of(&queue.archived)).unwrap_or_default()
    }

    fn parked_in_lane(&self, lane: QueueId, cause: ParkCause) -> HistoryUsage {
        self.queues
            .get(&lane)
            .and_then(|queue| queue.archived.parked(cause))
            .map(usage_of)
            .unwrap_or_default()
    }

    fn archived(&self, lane: QueueId, range: PositionRange) -> Vec<PositionRange> {
        let queue = self.queues.get(&lane).into_iter();
        queue
            .flat_map(|queue| queue.archived.positions().in_range(range.first.0, range.last.0))
            .map(to_range)
            .collect()
    }

    fn parked_in(&self, lane: QueueId, cause: ParkCause, range: PositionRange) -> Vec<PositionRange> {
        let parked = self.queues.get(&lane).and_then(|queue| queue.archived.parked(cause)).into_iter();
        parked
            .flat_map(|parked| parked.positions().in_range(range.first.0, range.last.0))
            .map(to_range)
            .collect()
    }

    fn is_queued(&self, lane: QueueId, position: Position) -> bool {
        self.queues.get(&lane).is_some_and(|queue| queue.queued_in(position.0, position.0).next().is_some())
    }

    fn departed(&self, lane: QueueId) -> Option<u64> {
        let full = self.queues.get(&lane).map(|queue| (queue.meta.next, queue.live));
        let (next, live) = full.or_else(|| Some((self.empty_queues.get(&lane)?.next, 0)))?;
        Some(next.saturating_sub(1).saturating_sub(live))
    }

    fn body_size(&self, lane: QueueId, position: Position) -> (u64, Position) {
        let run = self.queues.get(&lane).and_then(|queue| queue.runs.next_from(position.0));
        run.map_or((0, position), |run| {
            (u64::from(run.bytes.div_ceil(run.count.max(1))), Position(run.last()))
        })
    }
}

fn usage_of(archived: &Archived) -> HistoryUsage {
    HistoryUsage {
        messages: archived.messages(),
        bytes: archived.bytes(),
        memory: archived.runs() * RUN_MEMORY,
    }
}

pub(super) fn to_range((first, last): (u64, u64)) -> PositionRange {
    PositionRange { first: Position(first), last: Position(last) }
}
