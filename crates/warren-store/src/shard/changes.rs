//! The incremental changes that a checkpoint must write.

use std::collections::BTreeSet;
use std::sync::Arc;

use warren_proto::history::Page;
use warren_proto::shard::is_side_lane;
use warren_types::{LogIndex, QueueId, SessionId};

use super::apply::ShardState;
use super::filed::FiledWeights;
use super::journal::UnmovedEntry;
use super::queue::{Queue, QueueChanges, QueueMeta};
use super::runs::Run;

/// A change that a checkpoint writes to RocksDB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Delete all queues except the staging queues, with their runs and messages. It comes first.
    Reset,
    /// Delete a queue with its runs and messages. Deletions always come before other changes.
    DropQueue {
        /// The queue.
        queue: QueueId,
    },
    /// Write a queue's metadata.
    PutQueue {
        /// The queue.
        queue: QueueId,
        /// The queue's metadata.
        meta: QueueMeta,
    },
    /// Write a run.
    PutRun {
        /// The queue.
        queue: QueueId,
        /// The run.
        run: Run,
        /// The run's settled positions.
        settled: Vec<(u64, u64)>,
        /// The run's delivery counts.
        counts: Vec<(u64, u32)>,
    },
    /// Delete the runs that start in `first..=last`.
    DeleteRuns {
        /// The queue.
        queue: QueueId,
        /// The first run's first position.
        first: u64,
        /// The last run's last position.
        last: u64,
        /// Number of runs.
        runs: u32,
    },
    /// Delete the messages at positions `first..=last` from the message store.
    FreeMessages {
        /// The queue.
        queue: QueueId,
        /// The first position.
        first: u64,
        /// The last position.
        last: u64,
    },
    /// Delete the shared bodies of a log entry.
    FreeEntry {
        /// The entry.
        entry: u64,
    },
    /// Write a page of a history's index.
    PutPage {
        /// The queue.
        queue: QueueId,
        /// The page.
        page: Arc<Page>,
    },
    /// Delete a page of a history's index.
    DeletePage {
        /// The queue.
        queue: QueueId,
        /// The start of the page's numbers.
        key: u64,
    },
    /// Write a session's progress.
    PutSession {
        /// The session.
        session: SessionId,
        /// The session's last sequence number.
        last_seq: u64,
        /// The sequence numbers of rejected publishes that the home node has not acknowledged yet, in
        /// ascending order.
        refused: Vec<u64>,
    },
    /// Delete a session.
    DeleteSession {
        /// The session.
        session: SessionId,
    },
}

impl ShardState {
    /// Takes the changes since the last call. If the caller fails to write all of them, it must never call
    /// this method again.
    pub fn take_changes(&mut self) -> Vec<Change> {
        let mut changes = Vec::from_iter(std::mem::take(&mut self.is_reset).then_some(Change::Reset));
        self.new_runs = 0;
        for queue in std::mem::take(&mut self.dropped_queues) {
            changes.push(Change::DropQueue { queue });
        }
        for entry in self.journal.take_freed() {
            changes.push(Change::FreeEntry { entry });
        }
        for id in std::mem::take(&mut self.changed_queues) {
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.take_changes(id, &mut changes);
                if queue.live == 0 {
                    self.empty_queues.insert(id, queue.meta);
                    self.queues.remove(&id);
                }
            }
        }
        changes.extend(self.histories.take_changes().map(|(queue, key, page)| match page {
            Some(page) => Change::PutPage { queue, page },
            None => Change::DeletePage { queue, key },
        }));
        for session in std::mem::take(&mut self.changed_sessions) {
            changes.push(match self.sessions.get(&session) {
                Some(last_seq) => {
                    let refused = self.refused_sequences(session);
                    Change::PutSession { session, last_seq: *last_seq, refused }
                }
                None => Change::DeleteSession { session },
            });
        }
        changes
    }

    /// Returns whether the state has data that only releases with log format 7 can read.
    pub(crate) fn has_side_lanes(&self) -> bool {
        self.queues.keys().chain(self.empty_queues.keys()).copied().any(is_side_lane)
    }

    /// Returns the approximate size of the bodies freed in the message store since the last call.
    pub(crate) fn take_freed_bytes(&mut self) -> u64 {
        self.journal.take_freed_bytes()
    }

    /// Returns the changes that would rebuild the whole state on an empty replica. They are produced lazily,
    /// queue by queue.
    pub fn as_changes(&self) -> impl Iterator<Item = Change> {
        let queues = self.all_queues().flat_map(|(id, queue)| {
            let meta = Change::PutQueue { queue: id, meta: queue.meta };
            let runs = self.queues.get(&id).into_iter();
            let runs = runs.flat_map(move |queue| queue.runs.iter().map(move |run| queue.put_run(id, run)));
            std::iter::once(meta).chain(runs)
        });
        let sessions = self.sessions.iter();
        let pages =
            self.histories.pages().map(|(queue, page)| Change::PutPage { queue, page: Arc::clone(page) });
        queues.chain(pages).chain(sessions.map(|(id, seq)| {
            let refused = self.refused_sequences(*id);
            Change::PutSession { session: *id, last_seq: *seq, refused }
        }))
    }

    /// Returns the log entries at or below `up_to` whose live bodies have not been moved to the message store
    /// yet.
    pub(crate) fn unmoved(&self, up_to: u64) -> Vec<UnmovedEntry> {
        self.journal.unmoved(up_to)
    }

    /// Records that the bodies of entries at or below `up_to` have left the log.
    pub(crate) fn set_moved(&mut self, up_to: u64) {
        self.journal.set_moved(up_to);
    }

    /// Returns the highest index up to which the log holds no needed bodies, because every message is either
    /// settled or moved.
    pub(crate) fn releasable_up_to(&self) -> LogIndex {
        self.journal.first_unmoved().map_or(self.applied, |first| LogIndex(first.saturating_sub(1)))
    }

    /// Iterates over the log entries that hold needed bodies.
    pub(crate) fn all_unmoved(&self) -> impl Iterator<Item = UnmovedEntry> {
        self.journal.all_unmoved()
    }

    /// Like [`Self::all_unmoved`], with the weight of those bodies.
    pub(crate) fn unmoved_weights(&self) -> impl Iterator<Item = (u64, u64)> {
        self.journal.all_unmoved().map(|unmoved| (unmoved.entry, self.weight_of(&unmoved)))
    }

    pub(crate) fn filed(&self) -> &FiledWeights {
        &self.journal.filed
    }

    pub(crate) fn filed_mut(&mut self) -> &mut FiledWeights {
        &mut self.journal.filed
    }

    /// Registers the entries of all extents in a restored state, and computes their weights.
    pub(crate) fn restore_filed<'a>(&mut self, extents: impl Iterator<Item = &'a Arc<[u64]>>) {
        self.journal.filed = self.weigh_extents(extents);
    }

    /// Computes the weights of the extents with these entries. The cost is linear in the number of runs.
    pub(crate) fn weigh_extents<'a>(&self, extents: impl Iterator<Item = &'a Arc<[u64]>>) -> FiledWeights {
        let mut filed = FiledWeights::default();
        extents.for_each(|entries| filed.insert(entries, 0));
        for run in self.queues.values().flat_map(|queue| queue.runs.iter()) {
            if let Some(weight) = filed.of_entry(run.entry) {
                *weight += run.weight();
            }
        }
        filed
    }

    /// Returns the weight of those runs of an entry that still exist.
    pub(crate) fn weight_of(&self, entry: &UnmovedEntry) -> u64 {
        // A run is listed twice if the entry has dropped its queue and reused the position.
        let listed = BTreeSet::from_iter(&entry.runs);
        let runs = listed.into_iter().filter_map(|(queue, first)| self.queues.get(queue)?.runs.at(*first));
        runs.filter(|run| run.entry == entry.entry).map(Run::weight).sum()
    }

    pub(crate) fn moved(&self) -> u64 {
        self.journal.moved()
    }
}

impl Queue {
    fn take_changes(&mut self, id: QueueId, changes: &mut Vec<Change>) {
        let saved_next = self.meta.next;
        let changed =
            std::mem::replace(&mut self.changed, QueueChanges { saved_next, ..QueueChanges::default() });
        changes.push(Change::PutQueue { queue: id, meta: self.meta });
        for (first, last, runs) in changed.removed.iter() {
            changes.push(Change::DeleteRuns { queue: id, first, last, runs });
        }
        for (first, last) in changed.freed.iter() {
            changes.push(Change::FreeMessages { queue: id, first, last });
        }
        for first in &changed.dirty {
            if let Some(run) = self.runs.at(*first) {
                changes.push(self.put_run(id, run));
            }
        }
        for run in self.runs.iter_from(changed.saved_next) {
            if run.first >= changed.saved_next {
                changes.push(self.put_run(id, run));
            }
        }
    }

    fn put_run(&self, id: QueueId, run: &Run) -> Change {
        Change::PutRun {
            queue: id,
            run: *run,
            settled: self.settled.in_range(run.first, run.last()).collect(),
            counts: self
                .counts
                .range(run.first..=run.last())
                .map(|(position, count)| (*position, *count))
                .collect(),
        }
    }
}
