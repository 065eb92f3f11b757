//! Plans which parts of a queue an export reads, and in which order. Pure. Nodes keep no state between pages, so the
//! client carries this plan, and any leader can continue it.

use serde::{Deserialize, Serialize};
use warren_queue::{QueueLane, serving_order};
use warren_types::{Position, QueueHost, QueueSpec, UnixMillis};

use crate::messages::scan::lane_ends;

/// What an export has yet to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The queue's ID, and the node of a transient queue. Positions restart when either changes.
    source: (u64, Option<u64>),
    /// When the export began.
    until: u64,
    /// The [ends](lane_ends) of the lanes at that time, if the export includes all scheduled messages.
    ends: Option<Vec<u64>>,
    pub(super) ranges: Vec<Range>,
}

/// Message numbers that remain to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Range {
    pub(super) stage: Stage,
    pub(super) first: u64,
    pub(super) last: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The messages that one lane had at the start.
    Queued,
    /// All lanes of scheduled messages. There can be thousands, so the start's time bounds them instead of their ends.
    Scheduled,
    /// The messages that have entered one lane since the start. Those that were scheduled may have left their own lanes
    /// before these were read.
    BecameDue,
}

impl Cursor {
    /// Plans an export in the order of delivery. With `from`, it has the order of browsing instead, so that one export
    /// can continue another. `lanes` are in that order.
    pub(super) fn begin(spec: &QueueSpec, lanes: &[QueueLane], from: Option<u64>, now: UnixMillis) -> Self {
        let scheduled = lanes.iter().find(|lane| lane.is_scheduled());
        let mut parts = Vec::from_iter(lanes.iter().filter(|lane| has_queued(lane)).chain(scheduled));
        match from {
            Some(_) => parts.sort_by_key(|lane| lane.start()),
            None => {
                parts.sort_by_key(|lane| (lane.is_scheduled(), serving_order(lane.position(Position(1)))))
            }
        }
        let from = from.unwrap_or_default();
        let range = |lane: &QueueLane| {
            let first = lane.number(Position(1)).max(from);
            match lane.is_scheduled() {
                true => Range { stage: Stage::Scheduled, first, last: u64::MAX },
                false => Range { stage: Stage::Queued, first, last: lane.number(lane.last) },
            }
        };
        let ends = scheduled.filter(|lane| from <= lane.number(Position(1))).map(|_| lane_ends(lanes));
        Self { source: source(spec), until: now.0, ends, ranges: parts.into_iter().map(range).collect() }
    }

    /// Plans the search for the scheduled messages that have become due, once their own lanes have been read.
    pub(super) fn end_scheduled(&mut self, lanes: &[QueueLane]) {
        let Some(ends) = self.ends.take() else { return };
        let arrivals = lanes.iter().filter(|lane| has_queued(lane)).map(|lane| {
            let end = ends.iter().find(|end| has_number(lane, **end));
            let first = end.map_or_else(|| lane.number(Position(1)), |end| end.saturating_add(1));
            Range { stage: Stage::BecameDue, first, last: lane.number(lane.last) }
        });
        self.ranges.splice(..0, arrivals.filter(|range| range.first <= range.last));
    }

    /// Returns the time after which a message of this stage has arrived too late. Other stages end at a position.
    pub(super) fn time_limit(&self, stage: Stage) -> Option<UnixMillis> {
        // A transient queue's positions restart with its node.
        let is_limited = stage == Stage::Scheduled || (stage == Stage::Queued && self.source.1.is_some());
        is_limited.then_some(UnixMillis(self.until))
    }

    /// Whether the cursor's positions refer to this queue.
    pub(crate) fn is_for(&self, spec: &QueueSpec) -> bool {
        self.source == source(spec)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns the text for the next request, or `None` if the export has ended.
    pub(super) fn next(&self) -> Option<String> {
        (!self.ranges.is_empty()).then(|| serde_json::to_string(self).unwrap_or_default())
    }
}

impl Range {
    /// Returns the lane and the position to read from, or `None` if the range has no more messages.
    pub(super) fn start(&self, lanes: &[QueueLane]) -> Option<(QueueLane, Position)> {
        let is_covered = |lane: &&QueueLane| match self.stage {
            Stage::Scheduled => lane.is_scheduled(),
            Stage::Queued | Stage::BecameDue => !lane.is_scheduled() && has_number(lane, self.last),
        };
        let start = |lane: &QueueLane| {
            let position = lane.first_position_from(self.first)?;
            (position <= lane.last && self.first <= self.last).then_some((*lane, position))
        };
        lanes.iter().filter(is_covered).find_map(start)
    }
}

fn source(spec: &QueueSpec) -> (u64, Option<u64>) {
    match spec.host {
        QueueHost::Shard(_) => (spec.id.0, None),
        QueueHost::Node(node, _) => (spec.id.0, Some(node.0)),
    }
}

fn has_queued(lane: &QueueLane) -> bool {
    !lane.is_scheduled() && lane.last.0 > 0
}

fn has_number(lane: &QueueLane, number: u64) -> bool {
    lane.first_position_from(number).is_some_and(|position| lane.number(position) == number)
}
