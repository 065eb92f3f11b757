//! Implements openraft's log storage with `warren-store`. Only `save_vote` makes Raft's task wait for the
//! disk, as it must. Entries are readable as soon as they are appended. Backpressure applies before entries
//! reach Raft (see [`LogStore::wait_for_capacity`]).

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_store::{GroupLog, LogEntry, StoreError};
use warren_types::{LogIndex, NodeId, Term};

use crate::blocking;
use crate::replication::wire;
use crate::soundness::committed::Committed;
use crate::types::{Entry, LogId, Payload, Types, Vote, log_id, raft_index, store_index};

/// Maximum payload bytes in one append to a follower, or in one batch of applied entries.
const READ_BYTES: usize = 1 << 20;

/// A group's log, adapted to openraft's storage traits. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: GroupLog,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Payload bytes appended since startup. `marks` maps these totals to log indexes.
    appended: AtomicU64,
    marks: Mutex<Marks>,
    /// Whether an append has failed, in which case the node is about to stop.
    broken: AtomicBool,
    truncations: Truncations,
    committed: Mutex<Committed>,
}

/// Counts the truncations of a log, which happen only on followers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Truncations(Arc<AtomicU64>);

impl Truncations {
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }
}

/// Records the log index after every [`Marks::STEP`] appended bytes, so that a number of bytes to retain can
/// be converted to an index.
#[derive(Default)]
struct Marks {
    list: std::collections::VecDeque<(u64, LogIndex)>,
}

impl Marks {
    const STEP: u64 = 256 << 10;
    /// Maximum number of marks. This also limits how much log can be retained for a follower.
    const MAX: usize = 4096;

    fn record(&mut self, total: u64, index: LogIndex) {
        if self.list.back().is_none_or(|(last, _)| total >= last + Self::STEP) {
            if self.list.len() == Self::MAX {
                self.list.pop_front();
            }
            self.list.push_back((total, index));
        }
    }
}

fn to_io_error(error: StoreError) -> io::Error {
    io::Error::other(error)
}

fn malformed(error: wire::Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn to_entry(entry: LogEntry) -> io::Result<Entry> {
    let index = raft_index(entry.index).ok_or_else(|| malformed(wire::Malformed("log index")))?;
    let payload = Payload::from_parts(entry.kind, entry.payload).map_err(malformed)?;
    Ok(Entry { log_id: log_id(entry.term.0, index), payload })
}

impl LogStore {
    pub(crate) fn new(log: GroupLog) -> Self {
        Self { log, shared: Arc::default() }
    }

    pub(crate) fn truncations(&self) -> Truncations {
        self.shared.truncations.clone()
    }

    pub(crate) fn committed(&self) -> Committed {
        *self.shared.committed.lock()
    }

    pub(crate) fn on_committed(&self, last: Option<LogId>) {
        let mut committed = self.shared.committed.lock();
        committed.last = committed.last.max(last);
    }

    fn on_vote(&self, vote: &Vote) {
        let mut committed = self.shared.committed.lock();
        committed.term = committed.term.max(vote.leader_id.term);
        if vote.committed {
            committed.leader = Some(*vote);
        }
    }

    /// Returns the number of payload bytes appended since startup.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.shared.appended.load(Ordering::Relaxed)
    }

    /// The highest index that can be purged while retaining about `bytes` of log, or `None` if the log is shorter.
    pub(crate) fn index_before_last(&self, bytes: u64) -> Option<LogIndex> {
        let total = self.appended_bytes();
        let marks = self.shared.marks.lock();
        marks.list.iter().rev().find(|(at, _)| at + bytes <= total).map(|(_, index)| *index)
    }

    /// Estimates the size of the entries after `first`, up to `last`. It omits those from before the node's start.
    pub(crate) fn bytes_between(&self, first: LogIndex, last: LogIndex) -> u64 {
        let marks = self.shared.marks.lock();
        let mut totals = marks.list.iter().filter(|(_, index)| (first..=last).contains(index));
        totals.next().zip(totals.next_back()).map_or(0, |((start, _), (end, _))| end - start)
    }

    /// Returns the index of the last entry in Warren's 1-based numbering, or 0 if there is none.
    pub(crate) fn last_index(&self) -> LogIndex {
        self.log.first_last().map_or_else(|| self.purged_index(), |(_, last)| last)
    }

    /// Returns the index of the last purged entry, or 0 if there is none.
    pub(crate) fn purged_index(&self) -> LogIndex {
        let purged = self.log.purged().and_then(|marker| wire::decode_log_id(marker).ok()).flatten();
        purged.map_or(LogIndex(0), |log_id| store_index(log_id.index))
    }

    /// Waits until the log's write backlog is small enough. A stalled disk therefore blocks proposals and
    /// incoming replication, but does not delay heartbeats or exhaust memory. Cancel safe.
    pub(crate) async fn wait_for_capacity(&self) {
        while !self.log.has_capacity() {
            let (sender, receiver) = oneshot::channel();
            // The caller may have given up.
            self.log.on_capacity(Box::new(move || sender.send(()).unwrap_or_default()));
            let _room = receiver.await;
        }
    }

    /// Reads the entries in `from..to`, in openraft's numbering.
    pub(crate) async fn read(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, StoreError> {
        let (from, to) = (store_index(from), store_index(to));
        if let Some(read) = self.log.read_recent(from, to, max_bytes) {
            return read;
        }
        let log = self.log.clone();
        let read = blocking(move || log.read(from, to, max_bytes)).await;
        // The task is only cancelled when the runtime is shutting down.
        read.unwrap_or(Err(StoreError::ShutDown))
    }

    /// Clamps `range` to the entries that are currently in the log.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let from = match range.start_bound() {
            Bound::Included(from) => *from,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(to) => *to,
            Bound::Unbounded => u64::MAX,
        };
        match self.log.first_last() {
            Some((first, last)) => (from.max(first.0.saturating_sub(1)), to.min(last.0)),
            None => (from, from),
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut from, to) = self.clamp(&range);
        let mut entries = Vec::new();
        while from < to {
            let read = self.read(from, to, READ_BYTES).await.map_err(to_io_error)?;
            from += read.len() as u64;
            for entry in read {
                entries.push(to_entry(entry)?);
            }
        }
        Ok(entries)
    }

    /// Streams entries in batches, so that a long catch-up never holds all of them in memory at once.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = self.clamp(&range);
        let store = self.clone();
        let steps = stream::unfold(Some((store, from)), move |state| async move {
            let (store, from) = state?;
            if from >= to {
                return None;
            }
            match store.read(from, to, READ_BYTES).await {
                Ok(read) => {
                    let next = from + read.len() as u64;
                    let entries: Vec<io::Result<Entry>> = read.into_iter().map(to_entry).collect();
                    Some((stream::iter(entries), Some((store, next))))
                }
                Err(error) => Some((stream::iter(vec![Err(to_io_error(error))]), None)),
            }
        });
        // After a failed append, committed entries may be missing from the log. The state machine must not
        // continue without them.
        let broken = self.shared.broken.load(Ordering::Acquire).then_some(StoreError::ShutDown);
        let first = stream::iter(broken.map(|error| Err(to_io_error(error))));
        Box::pin(futures_util::StreamExt::chain(first, futures_util::StreamExt::flatten(steps)))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let vote = self.log.vote().map(|vote| wire::decode_vote(vote).map_err(malformed)).transpose()?;
        Ok(vote.inspect(|vote| self.on_vote(vote)))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        match self.read(start, end, READ_BYTES).await {
            Ok(read) => read.into_iter().map(to_entry).collect(),
            // The entry was truncated or purged while a replication task that is about to end was still
            // reading it. openraft's contract forbids an empty result, but an error would stop the group. The pinned
            // version sends a heartbeat instead, which must be checked again with each upgrade.
            Err(StoreError::NoEntry { .. }) => Ok(Vec::new()),
            Err(error) => Err(to_io_error(error)),
        }
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let purged =
            self.log.purged().map(|marker| wire::decode_log_id(marker).map_err(malformed)).transpose()?;
        let last_purged_log_id = purged.flatten();
        let last_log_id = match self.log.first_last() {
            Some((_, last)) => {
                let log = self.log.clone();
                let entry = blocking(move || log.get(last)).await;
                let entry = entry.map_err(io::Error::other)?.map_err(to_io_error)?;
                entry.map(|entry| log_id(entry.term.0, entry.index.0.saturating_sub(1)))
            }
            None => last_purged_log_id,
        };
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.on_vote(vote);
        let (saved, wait) = oneshot::channel();
        self.log.save_vote(wire::encode_vote(vote), Box::new(move |result| drop(saved.send(result))));
        wait_for_flush(wait).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.on_committed(committed);
        self.log.save_committed(wire::encode_log_id(committed.as_ref()));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let committed =
            self.log.committed().map(|bytes| wire::decode_log_id(bytes).map_err(malformed)).transpose()?;
        // The index is saved lazily and after its entries, and never used beyond the last entry.
        let last = self.last_index();
        let committed = committed.flatten().filter(|log_id| store_index(log_id.index) <= last);
        self.on_committed(committed);
        Ok(committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut bytes = 0;
        let entries: Vec<LogEntry> = entries
            .into_iter()
            .map(|entry| {
                bytes += entry.payload.data().len() as u64;
                LogEntry {
                    index: store_index(entry.log_id.index),
                    term: Term(*entry.log_id.leader_id),
                    // openraft's `leader_id_std` does not record the leader's node id in a log id.
                    node: NodeId(0),
                    kind: entry.payload.kind().number(),
                    payload: entry.payload.data().clone(),
                }
            })
            .collect();
        let total = self.shared.appended.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if let Some(last) = entries.last() {
            self.shared.marks.lock().record(total, last.index);
        }
        let shared = Arc::clone(&self.shared);
        let done = Box::new(move |result: Result<(), StoreError>| {
            if result.is_err() {
                shared.broken.store(true, Ordering::Release);
            }
            callback.io_completed(result.map_err(to_io_error));
        });
        self.log.append(entries, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.shared.truncations.add();
        let last_kept = last_log_id.map_or(LogIndex(0), |log_id| store_index(log_id.index));
        let shared = Arc::clone(&self.shared);
        let done = Box::new(move |result: Result<(), StoreError>| {
            if result.is_err() {
                shared.broken.store(true, Ordering::Release);
            }
        });
        // There is no need to wait: a later vote or append reaches the disk only after the truncation.
        self.log.truncate_after(last_kept, done);
        Ok(())
    }

    async fn purge(&mut self, up_to: LogId) -> Result<(), io::Error> {
        let marker = wire::encode_log_id(Some(&up_to));
        let done = Box::new(move |result: Result<(), StoreError>| {
            if let Err(error) = result {
                tracing::error!(%error, "failed to purge the log");
            }
        });
        // There is no need to wait: purged entries are durable elsewhere, and purging is idempotent.
        self.log.purge(store_index(up_to.index), marker, done);
        Ok(())
    }
}

async fn wait_for_flush(wait: oneshot::Receiver<Result<(), StoreError>>) -> Result<(), io::Error> {
    wait.await.unwrap_or(Err(StoreError::ShutDown)).map_err(to_io_error)
}
