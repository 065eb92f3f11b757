//! What a node has written in each of its runs, and what it has seen its peers write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use warren_types::{GroupId, NodeId};

use crate::replication::wire::{self, Malformed, Reader};

/// Maximum number of runs in a history. Older runs are no longer checked.
const RUNS_MAX: usize = 32;
const VERSION: u8 = 1;

/// A point in a node's life. The node reports it only once it is durable, so no crash can undo it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) incarnation: u64,
    /// The number of batches that the node's log had synced.
    pub(crate) batches: u64,
}

impl Mark {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        wire::put_u64(self.incarnation, out);
        wire::put_u64(self.batches, out);
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self { incarnation: reader.u64()?, batches: reader.u64()? })
    }
}

/// The marks that a node's disk has passed through.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Incarnations {
    /// The last mark of each run, oldest first.
    runs: Vec<Mark>,
    /// Marks up to this one are not checked, because their runs are too old or the node has recovered from their loss.
    unchecked: Mark,
}

impl Incarnations {
    /// Ends the previous run with the batches that survived it, and begins a new one.
    pub(crate) fn begin_run(&mut self, start: Mark) {
        self.advance(start.batches);
        self.runs.push(start);
        if self.runs.len() > RUNS_MAX {
            let oldest = self.runs.remove(0);
            self.forgive(oldest);
        }
    }

    /// Extends the current run.
    pub(crate) fn advance(&mut self, batches: u64) {
        if let Some(run) = self.runs.last_mut() {
            run.batches = batches;
        }
    }

    pub(crate) fn latest(&self) -> Mark {
        self.runs.last().copied().unwrap_or_default()
    }

    /// Stops checking the marks up to `mark`.
    pub(crate) fn forgive(&mut self, mark: Mark) {
        self.unchecked = self.unchecked.max(mark);
    }

    /// Whether the disk still has everything that it had at `mark`.
    pub(crate) fn covers(&self, mark: Mark) -> bool {
        mark <= self.unchecked
            || self.runs.iter().any(|run| run.incarnation == mark.incarnation && run.batches >= mark.batches)
    }

    /// Whether the disk has lost `mark`, and no peer has reported a loss in that run. After such a report the node
    /// recovers from its peers, whose last mark may be slightly older than this one.
    pub(crate) fn has_lost_unnoticed(&self, mark: Mark) -> bool {
        mark.incarnation > self.unchecked.incarnation && !self.covers(mark)
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.unchecked.put(out);
        wire::put_count(self.runs.len(), out);
        self.runs.iter().for_each(|run| run.put(out));
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, Malformed> {
        let unchecked = Mark::read(reader)?;
        let runs = (0..reader.u32()?).map(|_| Mark::read(reader)).collect::<Result<_, _>>()?;
        Ok(Self { runs, unchecked })
    }
}

/// The part of a node's soundness that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) history: Incarnations,
    /// Whether the disk was reverted and the replicas have not caught up yet.
    pub(crate) is_reverted: bool,
    /// The groups whose leader contradicts the local replica's committed entries.
    pub(crate) diverged: BTreeSet<GroupId>,
    /// The latest mark of each peer.
    pub(crate) witnessed: BTreeMap<NodeId, Mark>,
}

impl Stored {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, u8::from(self.is_reverted)];
        self.history.put(&mut out);
        wire::put_count(self.diverged.len(), &mut out);
        self.diverged.iter().for_each(|group| out.extend_from_slice(&group.0.to_le_bytes()));
        wire::put_count(self.witnessed.len(), &mut out);
        for (node, mark) in &self.witnessed {
            wire::put_u64(node.0, &mut out);
            mark.put(&mut out);
        }
        out
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes, "history of runs");
        if reader.u8()? != VERSION {
            return Err(Malformed("version of the history of runs"));
        }
        let (is_reverted, history) = (reader.flag()?, Incarnations::read(&mut reader)?);
        let diverged = (0..reader.u32()?).map(|_| reader.u32().map(GroupId)).collect::<Result<_, _>>()?;
        let mut witnessed = BTreeMap::new();
        for _ in 0..reader.u32()? {
            witnessed.insert(NodeId(reader.u64()?), Mark::read(&mut reader)?);
        }
        reader.end()?;
        Ok(Self { history, is_reverted, diverged, witnessed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(incarnation: u64, batches: u64) -> Mark {
        Mark { incarnation, batches }
    }

    fn history(starts: &[(u64, u64)]) -> Incarnations {
        let mut history = Incarnations::default();
        starts.iter().for_each(|(incarnation, batches)| history.begin_run(mark(*incarnation, *batches)));
        history
    }

    #[test]
    fn a_loss_is_unnoticed_until_a_peer_reports_one_in_the_same_run() {
        let (mut history, lost) = (Incarnations::default(), Mark { incarnation: 1, batches: 9 });
        history.begin_run(Mark { incarnation: 1, batches: 0 });
        history.begin_run(Mark { incarnation: 2, batches: 5 });
        assert!(history.has_lost_unnoticed(lost) && !history.has_lost_unnoticed(Mark { batches: 5, ..lost }));
        history.forgive(Mark { batches: 7, ..lost });
        assert!(!history.has_lost_unnoticed(lost));
    }

    #[test]
    fn a_restarted_node_covers_everything_that_it_has_synced() {
        let history = history(&[(10, 1), (20, 50), (30, 50)]);
        assert!(
            [mark(10, 1), mark(10, 50), mark(20, 50), mark(30, 50)].iter().all(|one| history.covers(*one))
        );
    }

    #[test]
    fn a_lost_run_or_tail_is_not_covered_however_much_is_written_later() {
        let mut history = history(&[(10, 1), (30, 50), (40, 900)]);
        assert!(!history.covers(mark(10, 51)), "a snapshot of a running node");
        assert!(!history.covers(mark(20, 50)), "a snapshot of a stopped node");
        history.forgive(history.latest());
        assert!(history.covers(mark(10, 51)) && history.covers(mark(20, 50)));
        assert!(!history.covers(mark(40, 901)), "a second revert");
    }

    #[test]
    fn a_peer_that_has_missed_many_restarts_raises_no_alarm() {
        let starts: Vec<(u64, u64)> = (1..100).map(|run| (run, run * 10)).collect();
        let history = history(&starts);
        assert_eq!(history.runs.len(), RUNS_MAX);
        assert!((1..99).all(|run| history.covers(mark(run, run * 10 + 10))));
    }

    #[test]
    fn the_stored_state_round_trips_and_truncation_is_rejected() {
        let stored = Stored {
            history: history(&[(1, 2), (3, 4)]),
            is_reverted: true,
            diverged: BTreeSet::from([GroupId(7)]),
            witnessed: BTreeMap::from([(NodeId(9), mark(5, 6))]),
        };
        let bytes = Bytes::from(stored.encode());
        assert_eq!(Stored::decode(bytes.clone()), Ok(stored));
        assert!((0..bytes.len()).all(|end| Stored::decode(bytes.slice(..end)).is_err()));
    }
}
