//! The entries of one history that a replay selects, and what the destination has received of them.

use std::collections::BTreeSet;

use warren_proto::operate::history::{EntryCounts, HistoryFilter, HistorySurvey, ReplayHistory};
use warren_queue::{PositionSet, is_scheduled, replay_order};
use warren_types::parking::ParkCauses;
use warren_types::{Position, PositionRange, UnixMillis};

use super::source::History;

pub(super) struct Selection {
    /// The positions of the entries that match the filter, apart from its search.
    pub(super) selected: PositionSet,
    /// Those of them that are parked.
    parked: PositionSet,
    /// The positions in this history that the destination has received, from any replay.
    received: PositionSet,
    /// Whether the scheduled messages return in the order of their due times, which their positions do not show.
    pub(super) sorts_scheduled: bool,
}

impl Selection {
    pub(super) fn new(history: &History, request: &ReplayHistory, received: Vec<PositionRange>) -> Self {
        let parked = HistoryFilter {
            parked: request.filter.parked.or(Some(ParkCauses::ALL)),
            ..request.filter.clone()
        };
        Self {
            parked: history.select(&parked, 0).map(|entries| entries.range).collect(),
            selected: history.select(&request.filter, 0).map(|entries| entries.range).collect(),
            received: received.into_iter().collect(),
            sorts_scheduled: request.pin.is_some(),
        }
    }

    /// Returns the entries from a position on that the destination lacks.
    pub(super) fn outstanding(&self, from: Option<Position>) -> PositionSet {
        without(self.rest(&self.selected, from), &self.received)
    }

    /// Returns the entries that the destination has received, apart from parked messages.
    pub(super) fn restored(&self) -> PositionSet {
        without(without(self.selected.clone(), &self.outstanding(None)), &self.parked)
    }

    /// Returns the parked messages that the destination has received.
    pub(super) fn returned(&self) -> PositionSet {
        without(self.parked.clone(), &self.outstanding(None))
    }

    /// Counts the entries from a position on.
    pub(super) fn counts(&self, from: Option<Position>) -> EntryCounts {
        EntryCounts {
            present: self.rest(&self.selected, from).count(),
            accounted: self.outstanding(from).count() + self.rest(&self.received, from).count(),
        }
    }

    pub(super) fn survey(&self, history: &History, request: &ReplayHistory) -> HistorySurvey {
        let (outstanding, mut operations) = (self.outstanding(request.from), BTreeSet::new());
        for entries in history.select(&request.filter, 0) {
            let operation = entries.cause.operation_id(history.queue, entries.time);
            operations.extend(operation.filter(|_| outstanding.within(entries.range).next().is_some()));
        }
        HistorySurvey {
            counts: self.counts(request.from),
            missing: self.missing(history, &request.filter),
            recorded: history.view.recorded(&request.filter, 0).map(|entries| entries.range.count()).sum(),
            operations: operations.len() as u64,
            not_before: history.unexpired_from,
            complete_since: if request.filter.parked.is_some() {
                UnixMillis(0)
            } else {
                history.complete_since()
            },
        }
    }

    /// Returns a lower bound on the entries that match the filter, but are gone and have not reached the destination.
    pub(super) fn missing(&self, history: &History, filter: &HistoryFilter) -> u64 {
        if !filter.search.is_empty() {
            return 0;
        }
        // An expired entry is missing only if the filter names it.
        let is_named = filter.operation.or(filter.entry).is_some();
        let wanted = if is_named { filter.clone() } else { history.unexpired(filter) };
        let (mut recorded, mut purged) = (PositionSet::new(), 0);
        // A parked message that is gone has usually been returned or retried.
        for entries in
            history.view.recorded(&wanted, 0).filter(|entries| is_named || entries.cause.parked.is_none())
        {
            recorded.insert_range(entries.range);
            purged = entries.cause.actor.operation.map_or(purged, |operation| operation.messages.max(purged));
        }
        // The index may have dropped the first pages of a purge.
        let is_whole_purge = filter.operation.is_some() && filter.since.is_none() && filter.entry.is_none();
        let dropped = if is_whole_purge { purged.saturating_sub(recorded.count()) } else { 0 };
        dropped + without(without(recorded, &self.selected), &self.received).count()
    }

    /// Returns the positions that a replay from `from` has yet to pass. If it sorts scheduled messages, all of those stay.
    fn rest(&self, positions: &PositionSet, from: Option<Position>) -> PositionSet {
        let Some(from) = from else { return positions.clone() };
        let rest = |range: PositionRange| {
            if replay_order(range.first) >= replay_order(from)
                || (self.sorts_scheduled && is_scheduled(range.first))
            {
                return Some(range);
            }
            (range.first < from && from <= range.last).then_some(PositionRange { first: from, ..range })
        };
        positions.ranges().filter_map(rest).collect()
    }
}

fn without(mut positions: PositionSet, others: &PositionSet) -> PositionSet {
    others.ranges().for_each(|range| drop(positions.take_range(range)));
    positions
}
