//! The messages of one queue that have moved to its history.
//!
//! An archived message is still *live*: its run and its body are kept, moved and copied like any other. Only the
//! queue's own reads and operations pass over it.

use std::collections::BTreeMap;

use warren_types::parking::ParkCause;

use super::queue::Queue;
use super::ranges::RangeSet;
use super::runs::Run;

/// The archived positions of a queue, all of which are live.
#[derive(Clone, Debug, Default)]
pub(crate) struct Archived {
    positions: RangeSet,
    messages: u64,
    bytes: u64,
    /// The number of runs that have an archived message.
    runs: u64,
    /// The subsets that are parked. None is empty.
    parked: BTreeMap<ParkCause, Self>,
}

impl Archived {
    pub(crate) fn positions(&self) -> &RangeSet {
        &self.positions
    }

    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Returns the total body size, estimated as in [`Run::live_bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn runs(&self) -> u64 {
        self.runs
    }

    /// Returns the messages that are parked for a cause, if there are any.
    pub(crate) fn parked(&self, cause: ParkCause) -> Option<&Self> {
        self.parked.get(&cause)
    }

    /// Adds live positions of `run` that are not archived yet.
    fn insert(&mut self, run: &Run, first: u64, last: u64, parked: Option<ParkCause>) {
        if let Some(cause) = parked {
            self.parked.entry(cause).or_default().insert(run, first, last, None);
        }
        let before = self.positions.count_in(run.first, run.last());
        self.positions.insert(first, last);
        self.recount(run, before, before + (last - first + 1));
    }

    /// Removes positions of `run`, whether or not they are archived.
    #[inline]
    pub(super) fn remove(&mut self, run: &Run, first: u64, last: u64) {
        if self.messages == 0 {
            return;
        }
        let (before, removed) =
            (self.positions.count_in(run.first, run.last()), self.positions.count_in(first, last));
        self.positions.remove(first, last);
        self.recount(run, before, before - removed);
        self.unpark(run, first, last);
    }

    fn unpark(&mut self, run: &Run, first: u64, last: u64) {
        self.parked.retain(|_, parked| {
            parked.remove(run, first, last);
            parked.messages > 0
        });
    }

    fn recount(&mut self, run: &Run, before: u64, after: u64) {
        self.messages = self.messages - before + after;
        self.bytes = self.bytes - run.bytes_of(before) + run.bytes_of(after);
        self.runs = self.runs - u64::from(before > 0) + u64::from(after > 0);
    }
}

impl Queue {
    /// Returns the positions in `first..=last` that are live and not archived, run by run. A stretch of archived
    /// messages costs one lookup, however many runs it has.
    pub(crate) fn queued_in(&self, first: u64, last: u64) -> impl Iterator<Item = (Run, Vec<(u64, u64)>)> {
        let mut next = Some(first);
        std::iter::from_fn(move || {
            loop {
                let from = self.archived.positions.first_gap_from(next?).filter(|from| *from <= last)?;
                let run = self.runs.next_from(from).filter(|run| run.first <= last)?;
                next = run.last().checked_add(1);
                let mut queued = self.live_in(&run, from, last);
                if self.archived.messages > 0 {
                    queued = queued
                        .into_iter()
                        .flat_map(|(from, to)| self.archived.positions.gaps_in(from, to))
                        .collect();
                }
                if !queued.is_empty() {
                    return Some((run, queued));
                }
            }
        })
    }

    /// Makes the parked messages in `first..=last` ordinary entries, and returns their ranges.
    pub(super) fn unpark(&mut self, first: u64, last: u64) -> Vec<(u64, u64)> {
        let parked = self.archived.parked.values().flat_map(|parked| parked.positions.in_range(first, last));
        let ranges = Vec::from_iter(parked);
        for &(mut from, to) in &ranges {
            while let Some(run) = self.runs.next_from(from).filter(|run| from <= to && run.first <= to) {
                self.archived.unpark(&run, from.max(run.first), to.min(run.last()));
                from = run.last().saturating_add(1);
            }
        }
        ranges
    }

    /// Archives the queued messages in `first..=last`. Returns their ranges in order, each with its stored delivery
    /// count, which is dropped.
    pub(super) fn archive(
        &mut self,
        first: u64,
        last: u64,
        parked: Option<ParkCause>,
    ) -> Vec<(u64, u64, u32)> {
        let mut archived: Vec<(u64, u64, u32)> = Vec::new();
        let mut push = |from: u64, to: u64, count: u32| match archived.last_mut() {
            Some((_, end, same)) if *end + 1 == from && *same == count => *end = to,
            Some(_) | None => archived.extend((from <= to).then_some((from, to, count))),
        };
        let mut next = first;
        while let Some((run, queued)) = { self.queued_in(next, last).next() } {
            for (mut from, to) in queued {
                self.archived.insert(&run, from, to, parked);
                while let Some((&position, &count)) =
                    self.counts.range(from..).next().filter(|(at, _)| **at <= to)
                {
                    self.counts.remove(&position);
                    self.touch(&run);
                    push(from, position - 1, 0);
                    push(position, position, count);
                    from = position + 1;
                }
                push(from, to, 0);
            }
            next = run.last().saturating_add(1);
        }
        archived
    }
}
