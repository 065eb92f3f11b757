//! A point-in-time view of one history, for operators' requests. Taking it is cheap, so the store is not locked while a
//! request examines millions of entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::history::{HistoryStore, HistoryUsage, Page, Span, queue_of};
use warren_proto::operate::history::{HistoryFilter, HistorySummary, RemovalCount, SummarizeHistory};
use warren_types::history::{Cause, HistoryLimits, Reasons, RemovalReason};
use warren_types::parking::{ParkCause, ParkedAmount};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::merge::merge_by_key;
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
    sections: BTreeMap<Option<ParkCause>, Vec<Arc<Page>>>,
    archived: PositionSet,
    usage: HistoryUsage,
    parked: ParkedAmount,
    /// The part of `archived` that is parked.
    parked_positions: PositionSet,
    /// Earlier entries have expired, unless they are parked.
    unexpired_from: UnixMillis,
    limits: Option<HistoryLimits>,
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
        let parked = index.lanes().flat_map(|stored| {
            let lane = LaneId::split(stored).1;
            let of_cause = move |cause| store.parked_in(stored, cause, lane::stored_range(lane.all()));
            index.park_causes().flat_map(of_cause).map(move |range| lane.range(range))
        });
        let sections = index.park_causes().map(Some).chain([None]);
        Self {
            sections: sections.map(|parked| (parked, index.section(parked).cloned().collect())).collect(),
            parked: store.parked(queue).total(),
            parked_positions: parked.collect(),
            unexpired_from: UnixMillis(0),
            archived: archived.collect(),
            usage: store.usage(queue),
            limits: index.limits(),
        }
    }

    /// Hides the entries before a time, which the leader may not have erased yet. Parked messages do not expire.
    pub fn expire_before(&mut self, time: UnixMillis) {
        self.unexpired_from = time;
    }

    /// Hides all entries but the parked messages.
    pub fn retain_parked(&mut self) {
        self.sections.remove(&None);
        (self.usage, self.limits) = Default::default();
    }

    /// Whether any message is parked.
    #[must_use]
    pub fn has_parked(&self) -> bool {
        self.parked.messages > 0
    }

    /// Returns the limits that the index has recorded.
    #[must_use]
    pub fn limits(&self) -> Option<HistoryLimits> {
        self.limits
    }

    /// Returns the size of the history, including expired entries, but without the parked messages.
    #[must_use]
    pub fn usage(&self) -> HistoryUsage {
        self.usage
    }

    /// Returns the latest time of a removal.
    #[must_use]
    pub fn newest(&self) -> Option<UnixMillis> {
        self.sections.values().flatten().map(|page| *page.times().end()).max()
    }

    /// Returns the entries from number `from` that match a filter, in the order of their removal. It ignores the search.
    pub fn select(&self, filter: &HistoryFilter, from: u64) -> impl Iterator<Item = Selected<'_>> + use<'_> {
        self.recorded_since(filter, from, self.unexpired_from).flat_map(move |whole| {
            let present = if whole.cause.parked.is_some() { &self.parked_positions } else { &self.archived };
            present.within(whole.range).map(move |range| Selected {
                number: whole.number.saturating_add(range.first.0 - whole.range.first.0),
                range,
                ..whole
            })
        })
    }

    /// Like [`Self::select`], but includes expired and erased entries, unless the index has dropped their page.
    pub fn recorded(
        &self,
        filter: &HistoryFilter,
        from: u64,
    ) -> impl Iterator<Item = Selected<'_>> + use<'_> {
        self.recorded_since(filter, from, UnixMillis(0))
    }

    fn recorded_since(
        &self,
        filter: &HistoryFilter,
        from: u64,
        unexpired_from: UnixMillis,
    ) -> impl Iterator<Item = Selected<'_>> + use<'_> {
        let (from, to) = filter.entry.map_or((from, u64::MAX), |entry| (from.max(entry), entry));
        let spans_of = |(parked, pages)| {
            let since =
                if Option::is_some(parked) { filter.since } else { filter.since.max(Some(unexpired_from)) };
            spans(Vec::as_slice(pages), HistoryFilter { since, ..filter.clone() }, from)
        };
        let sections = self.sections.iter().filter(|(parked, _)| parked.is_some() || filter.parked.is_none());
        merge_by_key(Vec::from_iter(sections.map(spans_of)), |span| span.number).filter_map(move |span| {
            let whole = LaneId::split(span.lane).1.range(span.range);
            let (first, last) =
                (from.max(span.number), to.min(span.number.saturating_add(whole.count() - 1)));
            let position = |number: u64| Position(whole.first.0 + (number - span.number));
            (first <= last).then(|| Selected {
                number: first,
                time: span.time,
                range: PositionRange { first: position(first), last: position(last) },
                cause: span.cause,
            })
        })
    }

    /// Returns the size of the history, and counts its entries by time and reason. It reads only
    /// the pages of the requested intervals, and those with purges or expired entries.
    #[must_use]
    pub fn summarize(&self, request: &SummarizeHistory) -> HistorySummary {
        let all = HistoryFilter::default();
        let is_counted = |entries: &Selected<'_>| !request.omits_parked || entries.cause.parked.is_none();
        let (mut counts, interval) =
            (BTreeMap::<(UnixMillis, RemovalReason), u64>::new(), request.interval_ms.max(1));
        let charted = HistoryFilter { since: Some(request.since), ..all.clone() };
        for Selected { time, range, cause, .. } in self.select(&charted, 0).filter(is_counted) {
            let index = time.0.saturating_sub(request.since.0) / interval;
            if index < request.intervals.into() {
                *counts.entry((UnixMillis(request.since.0 + index * interval), cause.reason)).or_default() +=
                    range.count();
            }
        }
        let expired = self.unexpired_from.0.checked_sub(1).map_or(0, |until| {
            let expired = HistoryFilter { until: Some(UnixMillis(until)), ..HistoryFilter::default() };
            let pages = self.sections.get(&None).map(Vec::as_slice).unwrap_or_default();
            let ranges = spans(pages, expired, 0).map(|span| LaneId::split(span.lane).1.range(span.range));
            ranges.flat_map(|range| self.archived.within(range)).map(PositionRange::count).sum()
        });
        let purged = HistoryFilter { reasons: Reasons::only(RemovalReason::Purged), ..all.clone() };
        let parked = if request.omits_parked { ParkedAmount::default() } else { self.parked };
        let count = |((time, reason), messages)| RemovalCount { time, reason, messages };
        HistorySummary {
            messages: self.usage.messages.saturating_sub(expired).saturating_add(parked.messages),
            bytes: self.usage.bytes.saturating_add(parked.bytes),
            oldest: self.select(&all, 0).find(is_counted).map(|entries| entries.time),
            newest: self.newest(),
            last_purge: self.select(&purged, 0).last().map(|entries| entries.time),
            removals: counts.into_iter().map(count).collect(),
            limits: self.limits,
        }
    }
}

/// Returns the spans of a section that match a filter, from the page that has number `from`.
fn spans(pages: &[Arc<Page>], filter: HistoryFilter, from: u64) -> impl Iterator<Item = Span<'_>> {
    let (since, until) =
        (filter.since.unwrap_or(UnixMillis(0)), filter.until.unwrap_or(UnixMillis(u64::MAX)));
    let HistoryFilter { reasons, entry, .. } = filter;
    let pages = pages.iter().filter(move |page| {
        let is_in_time = *page.times().start() <= until && *page.times().end() >= since;
        let has_entry = entry.is_none_or(|entry| page.numbers().contains(&entry));
        is_in_time && has_entry && page.numbers().end > from && page.reasons().intersects(reasons)
    });
    let matches = move |span: &Span<'_>| filter.matches(queue_of(span.lane), span.time, span.cause);
    pages.flat_map(|page| page.spans()).filter(matches)
}

/// Returns whether messages have left a queue without an entry that the history still has.
#[must_use]
pub fn has_unrecorded(store: &dyn HistoryStore, queue: QueueId) -> bool {
    LaneId::all_ready().any(|lane| store.departed(lane.of(queue)).is_some_and(|departed| departed > 0))
}

/// Returns whether the message at a position was scheduled when it left its queue.
#[must_use]
pub fn is_scheduled(position: Position) -> bool {
    LaneId::at(position).is_bucket()
}

/// Returns a sort key for the order in which a queue would have delivered its messages. Scheduled ones come last.
#[must_use]
pub fn replay_order(position: Position) -> (u16, Position) {
    if is_scheduled(position) { (u16::MAX, position) } else { serving_order(position) }
}

/// Converts a queue's positions to those of its lanes in the store.
#[must_use]
pub fn stored_ranges(queue: QueueId, positions: &PositionSet) -> Vec<(QueueId, Vec<PositionRange>)> {
    crate::batcher::group_by_lane(queue, positions.ranges().collect()).collect()
}
