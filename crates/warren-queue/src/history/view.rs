//! A point-in-time view of one history, for operators' requests. Taking it is cheap, so the store is not locked while a
//! request examines millions of entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::history::{HistoryStore, HistoryUsage, Page, Span};
use warren_proto::operate::history::{HistoryFilter, HistorySummary, RemovalCount, SummarizeHistory};
use warren_types::history::{Cause, Reasons, RemovalReason};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use crate::PositionSet;
use crate::lane::{self, LaneId, serving_order};

/// Consecutive entries of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selected<'a> {
    /// The number of the first entry.
    pub number: u64,
    /// When the messages were removed.
    pub time: UnixMillis,
    /// The positions that they had in the queue.
    pub range: PositionRange,
    /// Why they were removed.
    pub cause: &'a Cause,
}

/// The entries of one queue's history.
#[derive(Debug, Default)]
pub struct HistoryView {
    pages: Vec<Arc<Page>>,
    archived: PositionSet,
    usage: HistoryUsage,
}

impl HistoryView {
    /// Takes a view. The cost is linear in the number of pages, and of gaps between archived messages.
    #[must_use]
    pub fn new(store: &dyn HistoryStore, queue: QueueId) -> Self {
        let Some(index) = store.index(queue) else { return Self::default() };
        let archived = index.lanes().flat_map(|stored| {
            let lane = LaneId::split(stored).1;
            store
                .archived(stored, lane::stored_range(lane.all()))
                .into_iter()
                .map(move |range| lane.range(range))
        });
        Self {
            pages: index.pages().cloned().collect(),
            archived: archived.collect(),
            usage: store.usage(queue),
        }
    }

    /// Returns the entries from number `from` that match a filter's times and reasons, in the order of their removal.
    pub fn select(&self, filter: &HistoryFilter, from: u64) -> impl Iterator<Item = Selected<'_>> + use<'_> {
        self.spans(filter, from).flat_map(move |span| {
            let whole = LaneId::split(span.lane).1.range(span.range);
            let first = Position(whole.first.0.saturating_add(from.saturating_sub(span.number)));
            self.archived.within(PositionRange { first, ..whole }).map(move |range| Selected {
                number: span.number.saturating_add(range.first.0 - whole.first.0),
                time: span.time,
                range,
                cause: span.cause,
            })
        })
    }

    /// Counts the removals that match a filter's times and reasons. This includes erased entries, unless the index has
    /// dropped their page.
    #[must_use]
    pub fn count_recorded(&self, filter: &HistoryFilter) -> u64 {
        self.spans(filter, 0).map(|span| span.range.count()).sum()
    }

    /// Returns the size of the history from `unexpired.since`, and counts its entries by time and reason. It reads only
    /// the pages of the requested intervals, and those with purges or expired entries.
    #[must_use]
    pub fn summarize(&self, unexpired: &HistoryFilter, request: &SummarizeHistory) -> HistorySummary {
        let (mut counts, interval) =
            (BTreeMap::<(UnixMillis, RemovalReason), u64>::new(), request.interval_ms.max(1));
        let charted = HistoryFilter { since: unexpired.since.max(Some(request.since)), ..unexpired.clone() };
        for Selected { time, range, cause, .. } in self.select(&charted, 0) {
            let index = time.0.saturating_sub(request.since.0) / interval;
            if index < request.intervals.into() {
                *counts.entry((UnixMillis(request.since.0 + index * interval), cause.reason)).or_default() +=
                    range.count();
            }
        }
        let expired = unexpired.since.and_then(|since| since.0.checked_sub(1)).map_or(0, |until| {
            let expired = HistoryFilter { until: Some(UnixMillis(until)), ..HistoryFilter::default() };
            self.select(&expired, 0).map(|entries| entries.range.count()).sum()
        });
        let purged = HistoryFilter { reasons: Reasons::only(RemovalReason::Purged), ..unexpired.clone() };
        let count = |((time, reason), messages)| RemovalCount { time, reason, messages };
        HistorySummary {
            messages: self.usage.messages.saturating_sub(expired),
            bytes: self.usage.bytes,
            oldest: self.select(unexpired, 0).next().map(|entries| entries.time),
            newest: self.pages.iter().map(|page| *page.times().end()).max(),
            last_purge: self.select(&purged, 0).last().map(|entries| entries.time),
            removals: counts.into_iter().map(count).collect(),
        }
    }

    /// Returns the spans that match a filter's times and reasons, from the page that has number `from`.
    fn spans(&self, filter: &HistoryFilter, from: u64) -> impl Iterator<Item = Span<'_>> + use<'_> {
        let times = filter.since.unwrap_or(UnixMillis(0))..=filter.until.unwrap_or(UnixMillis(u64::MAX));
        let (since, until, reasons) = (*times.start(), *times.end(), filter.reasons);
        let pages = self.pages.iter().filter(move |page| {
            let is_in_time = *page.times().start() <= until && *page.times().end() >= since;
            is_in_time && page.numbers().end > from && page.reasons().intersects(reasons)
        });
        let matches = move |span: &Span<'_>| {
            times.contains(&span.time) && reasons.intersects(Reasons::only(span.cause.reason))
        };
        pages.flat_map(|page| page.spans()).filter(matches)
    }
}

/// Returns a sort key for the order in which a queue would have delivered its messages. Scheduled ones come last.
#[must_use]
pub fn replay_order(position: Position) -> (u16, Position) {
    if LaneId::at(position).is_bucket() { (u16::MAX, position) } else { serving_order(position) }
}

/// Converts a queue's positions to those of its lanes in the store.
#[must_use]
pub fn stored_ranges(queue: QueueId, positions: &PositionSet) -> Vec<(QueueId, Vec<PositionRange>)> {
    crate::batcher::group_by_lane(queue, positions.ranges().collect()).collect()
}
