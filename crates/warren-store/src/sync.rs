//! The log writer: a thread that takes the waiting changes of all groups, writes them as one batch, and
//! waits for one fsync. Changes that arrive meanwhile are the next batch, so that a slow disk makes batches
//! larger, not queues longer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use warren_types::GroupId;

use crate::log::{Done, Log, LogCore};
use crate::wal::Record;
use crate::watchdog::{Pulse, Watchdog};
use crate::{LogEntry, StoreError};

/// Most bytes in one batch: a vote waits at most for a write of this size.
const BATCH_BYTES: usize = 4 << 20;

/// Number of changes without need of an fsync that wake the writer all the same.
const LAZY_TASKS: usize = 256;

/// After so long without a write the last one is sealed.
pub(crate) const IDLE: Duration = Duration::from_millis(100);

/// One change of one group's log.
#[derive(Debug)]
pub(crate) enum Work {
    Append {
        entries: Vec<LogEntry>,
        lineage: u64,
    },
    Vote(Bytes),
    Committed(Bytes),
    Truncate {
        from: u64,
    },
    Purge {
        first: u64,
        marker: Bytes,
    },
    /// Remove everything but the vote.
    Forget,
    /// No change: its `done` tells that everything before it is written.
    Barrier,
    /// No change: the log takes one step towards removing its oldest segments.
    Shrink,
}

impl Work {
    /// Whether the change can wait for the next urgent one.
    fn is_lazy(&self) -> bool {
        match self {
            Self::Committed(_) => true,
            Self::Vote(_)
            | Self::Append { .. }
            | Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::Forget
            | Self::Barrier
            | Self::Shrink => false,
        }
    }
}

/// A change on its way to the disk.
pub(crate) struct Task {
    pub(crate) log: Arc<Log>,
    pub(crate) work: Work,
    pub(crate) bytes: usize,
    pub(crate) done: Done,
}

/// Called once when there is room, or never will be. It must not block.
pub(crate) type Go = Box<dyn FnOnce() + Send>;

/// Who is to be called when there is something to write; nobody while the last call is being followed.
struct Call(Option<Waker>);

#[derive(Default)]
struct Waiting {
    tasks: VecDeque<Task>,
    /// Bytes that the writer has not taken yet.
    bytes: usize,
    urgent: bool,
    closed: bool,
    for_room: Vec<Go>,
    /// Who is called for urgent changes in place of the writer's thread.
    stand_in: Option<Call>,
}

impl Waiting {
    /// Whether the writer's thread has something to do.
    fn is_for_thread(&self) -> bool {
        self.closed || (self.urgent && self.stand_in.is_none())
    }
}

/// The changes that wait for the writer. Appending never waits, since a Raft group would otherwise stand
/// still with its disk. Callers that bring entries wait before that, while more bytes than the limit are
/// waiting.
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    work: Condvar,
    limit: usize,
}

impl Queue {
    pub(crate) fn new(limit: usize) -> Self {
        Self { waiting: Mutex::default(), work: Condvar::new(), limit }
    }

    /// # Errors
    /// [`StoreError::ShutDown`] when no changes are accepted any more.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.waiting.lock().closed { Err(StoreError::ShutDown) } else { Ok(()) }
    }

    /// Whether more entries should be brought. True as well when none are accepted any more: the caller then
    /// gets the error.
    pub(crate) fn has_room(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.closed || waiting.bytes < self.limit
    }

    /// Calls `go` when there is room: at once, or from the writer.
    pub(crate) fn when_room(&self, go: Go) {
        {
            let mut waiting = self.waiting.lock();
            if !waiting.closed && waiting.bytes >= self.limit {
                waiting.for_room.push(go);
                return;
            }
        }
        go();
    }

    /// Calls the waiting callers if there is room.
    fn let_go(&self, mut waiting: MutexGuard<'_, Waiting>) {
        if waiting.closed || waiting.bytes < self.limit {
            let all = std::mem::take(&mut waiting.for_room);
            drop(waiting);
            all.into_iter().for_each(|go| go());
        }
    }

    /// Queues a task; returns it if the store is shut down. Never waits.
    pub(crate) fn push(&self, task: Task) -> Option<(Task, StoreError)> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Some((task, StoreError::ShutDown));
        }
        waiting.urgent |= !task.work.is_lazy() || waiting.tasks.len() >= LAZY_TASKS;
        waiting.bytes = waiting.bytes.saturating_add(task.bytes);
        waiting.tasks.push_back(task);
        if waiting.urgent {
            match &mut waiting.stand_in {
                Some(Call(waker)) => {
                    let called = waker.take();
                    drop(waiting);
                    called.into_iter().for_each(Waker::wake);
                }
                None => _ = self.work.notify_one(),
            }
        }
        None
    }

    /// Has this waker called for urgent changes from now on, and not the thread, until [`Queue::dismiss`]. Ready
    /// if there are some: true, or if no others will come: false.
    pub(crate) fn poll_urgent(&self, context: &Context<'_>) -> Poll<bool> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Poll::Ready(false);
        }
        let is_urgent = waiting.urgent;
        let waker = (!is_urgent).then(|| context.waker().clone());
        waiting.stand_in = Some(Call(waker));
        if is_urgent { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Has the thread called again, and looked at what there is.
    pub(crate) fn dismiss(&self) {
        self.waiting.lock().stand_in = None;
        self.work.notify_all();
    }

    /// Accepts no further changes; the writer ends when it has written the waiting ones.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        self.work.notify_all();
        let called = waiting.stand_in.take().and_then(|Call(waker)| waker);
        self.let_go(waiting);
        called.into_iter().for_each(Waker::wake);
    }

    /// Accepts no further changes, and drops the waiting ones: each holds the log that holds this queue.
    pub(crate) fn abandon(&self) {
        self.close();
        let tasks = std::mem::take(&mut self.waiting.lock().tasks);
        drop(tasks);
    }

    /// Waits for urgent changes that nobody else is called for. False when the queue is closed and empty. `idle` is
    /// called if none comes for a while.
    fn wait(&self, idle: impl Fn()) -> bool {
        let mut waiting = self.waiting.lock();
        while !waiting.is_for_thread() {
            if self.work.wait_for(&mut waiting, IDLE).timed_out() {
                drop(waiting);
                idle();
                waiting = self.waiting.lock();
                if !waiting.is_for_thread() {
                    self.work.wait(&mut waiting);
                }
            }
        }
        !waiting.closed || !waiting.tasks.is_empty()
    }

    /// Moves waiting changes into `batch` if any of them is urgent, and returns whether it did.
    pub(crate) fn try_take(&self, batch: &mut Vec<Task>) -> bool {
        let waiting = self.waiting.lock();
        (waiting.urgent || waiting.closed) && self.move_to(waiting, BATCH_BYTES, batch)
    }

    fn move_to(&self, mut waiting: MutexGuard<'_, Waiting>, max_bytes: usize, batch: &mut Vec<Task>) -> bool {
        let mut bytes = 0_usize;
        while let Some(task) = waiting.tasks.front() {
            bytes = bytes.saturating_add(task.bytes);
            if bytes > max_bytes && !batch.is_empty() {
                break;
            }
            waiting.bytes = waiting.bytes.saturating_sub(task.bytes);
            batch.extend(waiting.tasks.pop_front());
        }
        waiting.urgent = !waiting.tasks.is_empty();
        self.let_go(waiting);
        !batch.is_empty()
    }
}

/// Counts what the writer does.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) batches: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The mean time of the last few writes.
    pub(crate) mean_us: AtomicU64,
    pub(crate) pulse: Arc<Pulse>,
}

impl Written {
    /// The last write's share in the mean time of a write, as a divisor.
    const MEAN_OF: u64 = 32;

    /// Notes how long a write took.
    pub(crate) fn note_time(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let mean = self.mean_us.load(Ordering::Relaxed);
        self.mean_us.store(mean - mean / Self::MEAN_OF + took / Self::MEAN_OF, Ordering::Relaxed);
    }
}

/// What writes the log: on a thread of its own, or in its place ([`crate::StandIn`]).
pub(crate) struct Writer {
    pub(crate) core: Arc<LogCore>,
    pub(crate) logs: Arc<Mutex<BTreeMap<GroupId, Arc<Log>>>>,
    pub(crate) written: Arc<Written>,
    pub(crate) tail_limit: usize,
    pub(crate) pulse: Arc<Pulse>,
    /// Held from the moment that changes are taken until they are written, so that they are written in order.
    /// Empty in between.
    pub(crate) turn: Mutex<Vec<Task>>,
}

impl Writer {
    /// Runs until the queue is closed.
    pub(crate) fn run(&self) {
        let _watched = Watchdog::start(Arc::clone(&self.pulse), self.core.failure.clone());
        let idle = || {
            // Somebody writes otherwise.
            if let Some(_turn) = self.turn.try_lock() {
                self.seal();
            }
        };
        while self.core.queue.wait(idle) {
            self.write_waiting(&mut self.turn.lock());
        }
        let _turn = self.turn.lock();
        self.seal();
    }

    /// Takes what waits and writes it. `tasks` is what [`Writer::turn`] guards.
    pub(crate) fn write_waiting(&self, tasks: &mut Vec<Task>) {
        if self.core.queue.try_take(tasks) {
            self.finish(tasks);
        }
    }

    /// Writes a batch and calls each `done`.
    pub(crate) fn finish(&self, tasks: &mut Vec<Task>) {
        let outcome = self.write(tasks);
        if outcome.is_ok() {
            for task in &*tasks {
                task.log.written(&task.work);
            }
        }
        for task in tasks.drain(..) {
            (task.done)(outcome.clone());
        }
        self.shrink_tails();
    }

    /// See [`crate::wal::Wal::seal`]. Where it fails, the next write will, too.
    pub(crate) fn seal(&self) {
        if self.core.failure.check().is_ok()
            && self.core.wal.is_unsealed()
            && let Err(error) = self.core.failure.note(self.pulse.during(0, || self.core.wal.seal()))
        {
            tracing::error!(%error, "the log could not be sealed");
        }
    }

    /// Writes one batch with one fsync. After any failure nothing is written any more.
    fn write(&self, tasks: &[Task]) -> Result<(), StoreError> {
        self.core.failure.check()?;
        let mut records: Vec<Record> = Vec::new();
        let mut entries = 0;
        for task in tasks {
            task.log.records(&task.work, &mut records);
            if let Work::Append { entries: appended, .. } = &task.work {
                entries += appended.len() as u64;
            }
        }
        if records.is_empty() {
            if tasks.iter().any(|task| matches!(task.work, Work::Shrink)) {
                let size = self.core.wal.most_copied();
                self.core.failure.note(self.pulse.during(size, || self.core.wal.shrink()))?;
            }
            return Ok(());
        }
        let own: u64 = records.iter().map(|(_, payload)| payload.len() as u64).sum();
        let size = own + self.core.wal.most_copied();
        let began = Instant::now();
        let bytes = self.core.failure.note(self.pulse.during(size, || self.core.wal.write(&records)))?;
        self.written.note_time(began.elapsed());
        self.written.batches.fetch_add(1, Ordering::Relaxed);
        self.written.entries.fetch_add(entries, Ordering::Relaxed);
        self.written.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Keeps the tails of all logs together below their limit, shrinking the largest first.
    fn shrink_tails(&self) {
        let mut over = self.core.tail_bytes.load(Ordering::Relaxed).saturating_sub(self.tail_limit);
        if over == 0 {
            return;
        }
        // Frees some more room at once, so that this does not run after every batch.
        over += self.tail_limit / 8;
        let logs: Vec<Arc<Log>> = self.logs.lock().values().cloned().collect();
        let mut sizes = Vec::with_capacity(logs.len());
        for log in &logs {
            sizes.push((log.state.lock().evictable_bytes(), log));
        }
        sizes.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (_, log) in sizes {
            if over == 0 {
                break;
            }
            let freed = log.state.lock().evict(over);
            self.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
            over = over.saturating_sub(freed);
        }
    }
}
