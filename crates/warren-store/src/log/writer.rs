//! The log writer: a thread that writes the pending changes of all groups as one batch with one fsync.
//! Changes that arrive in the meantime form the next batch, so a slow disk makes batches larger instead of
//! queues longer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use warren_types::GroupId;

use crate::lock::RankedMutex;
use crate::log::bursts::Bursts;
use crate::log::tail::Evictable;
use crate::log::watchdog::{Watchdog, WriteProgress};
use crate::log::{Log, LogCore, WriteCallback};
use crate::wal::Record;
use crate::{LogEntry, StoreError};

/// Maximum size of a batch. This bounds how long a vote can wait to be written.
const BATCH_BYTES: usize = 4 << 20;

/// Number of pending changes that wakes the writer even though none of them needs an fsync.
const LAZY_TASKS_MAX: usize = 256;

/// Idle time after which the last write is sealed.
pub(crate) const SEAL_IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// A change to a group's log.
#[derive(Debug)]
pub(crate) enum WriteOp {
    Append {
        entries: Vec<LogEntry>,
        truncations: u64,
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
    /// Writes nothing. Its `done` callback signals that all earlier changes are written.
    Barrier,
    /// Take one step towards removing the oldest log segments, without changing any group's log.
    Shrink,
}

impl WriteOp {
    /// Returns whether writing this change can be deferred until the next urgent change.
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

/// A change that is waiting to be written.
pub(crate) struct Task {
    pub(crate) log: Arc<Log>,
    pub(crate) work: WriteOp,
    pub(crate) bytes: usize,
    pub(crate) done: WriteCallback,
}

/// A callback that is called once, when the queue has capacity or the store has closed. It must not block.
pub(crate) type Callback = Box<dyn FnOnce() + Send>;

/// The inline writer's waker, or `None` while the inline writer is handling the previous wake-up.
struct InlineWaker(Option<Waker>);

#[derive(Default)]
struct QueueState {
    tasks: VecDeque<Task>,
    /// Total size of the queued tasks, in bytes.
    bytes: usize,
    urgent: bool,
    closed: bool,
    capacity_waiters: Vec<Callback>,
    /// The task that is woken for urgent changes instead of the writer thread.
    inline_writer: Option<InlineWaker>,
    /// The mean write latency, from when the writer thread becomes idle until the next urgent change.
    idle_latency: Option<Duration>,
    bursts: Bursts,
    /// The time at which the writer thread takes the changes that have woken it.
    start: Option<Instant>,
}

impl QueueState {
    /// Returns whether the writer thread has work to do.
    fn is_for_thread(&self) -> bool {
        self.closed || (self.urgent && self.inline_writer.is_none())
    }
}

/// The writer's queue of pending changes. Appending never blocks, because a slow disk would otherwise stall a
/// Raft group. Instead, callers wait before they append while the queue is over its limit.
pub(crate) struct Queue {
    waiting: Mutex<QueueState>,
    work: Condvar,
    limit: usize,
}

impl Queue {
    pub(crate) fn new(limit: usize) -> Self {
        Self { waiting: Mutex::default(), work: Condvar::new(), limit }
    }

    /// Checks that the queue is still open.
    ///
    /// # Errors
    /// Returns [`StoreError::ShutDown`] if the queue is closed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.waiting.lock().closed { Err(StoreError::ShutDown) } else { Ok(()) }
    }

    /// Returns whether more entries may be appended. Also returns true once the queue is closed, so that the
    /// caller proceeds and receives the error.
    pub(crate) fn has_capacity(&self) -> bool {
        let waiting = self.waiting.lock();
        waiting.closed || waiting.bytes < self.limit
    }

    /// Calls `callback` when there is capacity, either immediately or from the writer.
    pub(crate) fn on_capacity(&self, callback: Callback) {
        {
            let mut waiting = self.waiting.lock();
            if !waiting.closed && waiting.bytes >= self.limit {
                waiting.capacity_waiters.push(callback);
                return;
            }
        }
        callback();
    }

    /// Invokes the waiting callbacks if the queue has capacity or is closed.
    fn notify_capacity(&self, mut waiting: MutexGuard<'_, QueueState>) {
        if waiting.closed || waiting.bytes < self.limit {
            let all = std::mem::take(&mut waiting.capacity_waiters);
            drop(waiting);
            all.into_iter().for_each(|callback| callback());
        }
    }

    /// Queues a task without blocking. Returns the task if the store is shut down.
    pub(crate) fn push(&self, task: Task) -> Option<(Task, StoreError)> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Some((task, StoreError::ShutDown));
        }
        let was_urgent = waiting.urgent;
        if !task.work.is_lazy() {
            match waiting.idle_latency.take() {
                Some(latency) => waiting.start = waiting.bursts.begin(Instant::now(), latency),
                None => waiting.bursts.follow(Instant::now),
            }
        }
        waiting.urgent |= !task.work.is_lazy() || waiting.tasks.len() >= LAZY_TASKS_MAX;
        waiting.bytes = waiting.bytes.saturating_add(task.bytes);
        waiting.tasks.push_back(task);
        if waiting.urgent {
            match &mut waiting.inline_writer {
                Some(InlineWaker(waker)) => {
                    let called = waker.take();
                    drop(waiting);
                    called.into_iter().for_each(Waker::wake);
                }
                // The thread is already awake, or waits for the rest of a burst.
                None if was_urgent => {}
                None => _ = self.work.notify_one(),
            }
        }
        None
    }

    /// Registers the calling task to be woken for urgent changes in place of the writer thread, until
    /// [`Queue::resume_thread`] is called. Resolves to true when urgent changes are pending, and to false
    /// once the queue is closed.
    pub(crate) fn poll_urgent(&self, context: &Context<'_>) -> Poll<bool> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Poll::Ready(false);
        }
        let is_urgent = waiting.urgent;
        let waker = (!is_urgent).then(|| context.waker().clone());
        waiting.inline_writer = Some(InlineWaker(waker));
        if is_urgent { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Hands urgent changes back to the writer thread, and wakes it.
    pub(crate) fn resume_thread(&self) {
        self.waiting.lock().inline_writer = None;
        self.work.notify_all();
    }

    /// Closes the queue to further changes. The writer exits after writing the pending ones.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        self.work.notify_all();
        let called = waiting.inline_writer.take().and_then(|InlineWaker(waker)| waker);
        self.notify_capacity(waiting);
        called.into_iter().for_each(Waker::wake);
    }

    /// Closes the queue and drops the pending changes, which would otherwise form a reference cycle
    /// through their logs.
    pub(crate) fn abandon(&self) {
        self.close();
        let tasks = std::mem::take(&mut self.waiting.lock().tasks);
        drop(tasks);
    }

    /// Blocks until there are urgent changes for the writer thread, and calls `idle` if none arrive for a
    /// while. `latency` is the mean duration of a write. Returns false when the queue is closed and empty.
    fn wait(&self, latency: Duration, idle: impl Fn()) -> bool {
        let mut waiting = self.waiting.lock();
        if !waiting.urgent && waiting.inline_writer.is_none() {
            waiting.idle_latency = Some(latency);
        }
        while !waiting.is_for_thread() {
            if self.work.wait_for(&mut waiting, SEAL_IDLE_TIMEOUT).timed_out() {
                drop(waiting);
                idle();
                waiting = self.waiting.lock();
                if !waiting.is_for_thread() {
                    self.work.wait(&mut waiting);
                }
            }
        }
        waiting.idle_latency = None;
        if let Some(start) = waiting.start.take() {
            self.work.wait_while_until(&mut waiting, |waiting| !waiting.closed, start);
        }
        !waiting.closed || !waiting.tasks.is_empty()
    }

    /// Moves waiting changes into `batch` if any of them is urgent, and returns whether it did.
    pub(crate) fn try_take(&self, batch: &mut Vec<Task>) -> bool {
        let waiting = self.waiting.lock();
        (waiting.urgent || waiting.closed) && self.move_to(waiting, BATCH_BYTES, batch)
    }

    fn move_to(
        &self,
        mut waiting: MutexGuard<'_, QueueState>,
        max_bytes: usize,
        batch: &mut Vec<Task>,
    ) -> bool {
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
        self.notify_capacity(waiting);
        !batch.is_empty()
    }
}

/// The writer's counters.
#[derive(Debug, Default)]
pub(crate) struct WriteStats {
    pub(crate) batches: AtomicU64,
    pub(crate) total_us: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) bytes: AtomicU64,
    /// The moving average of recent write latencies, in microseconds.
    pub(crate) mean_us: AtomicU64,
    pub(crate) write_progress: Arc<WriteProgress>,
}

impl WriteStats {
    /// The inverse weight of the latest write in the moving average of write times.
    const MEAN_WINDOW: u64 = 32;

    pub(crate) fn mean_latency(&self) -> Duration {
        Duration::from_micros(self.mean_us.load(Ordering::Relaxed))
    }

    /// Records the duration of a write.
    pub(crate) fn record_duration(&self, took: Duration) {
        let took = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let mean = self.mean_us.load(Ordering::Relaxed);
        self.mean_us.store(mean - mean / Self::MEAN_WINDOW + took / Self::MEAN_WINDOW, Ordering::Relaxed);
    }
}

/// Writes the log, either on its own thread or on a runtime worker ([`crate::InlineWriter`]).
pub(crate) struct Writer {
    pub(crate) core: Arc<LogCore>,
    pub(crate) logs: Arc<RankedMutex<BTreeMap<GroupId, Arc<Log>>>>,
    pub(crate) written: Arc<WriteStats>,
    pub(crate) tail_limit: usize,
    pub(crate) unapplied_limit: usize,
    pub(crate) write_progress: Arc<WriteProgress>,
    /// The batch being written. The lock is held from dequeuing the changes until they are written, which
    /// keeps writes in order. The batch is empty between writes.
    pub(crate) batch_lock: Mutex<Vec<Task>>,
}

impl Writer {
    /// Runs until the queue is closed.
    pub(crate) fn run(&self) {
        let _watched = Watchdog::start(Arc::clone(&self.write_progress), self.core.failure.clone());
        let idle = || {
            // If the lock is taken, a write is in progress and there is nothing to seal.
            if let Some(_guard) = self.batch_lock.try_lock() {
                self.seal();
            }
        };
        while self.core.queue.wait(self.written.mean_latency(), idle) {
            self.write_waiting(&mut self.batch_lock.lock());
        }
        let _guard = self.batch_lock.lock();
        self.seal();
    }

    /// Writes the pending changes. `tasks` is the value that [`Writer::batch_lock`] guards.
    pub(crate) fn write_waiting(&self, tasks: &mut Vec<Task>) {
        if self.core.queue.try_take(tasks) {
            self.finish(tasks);
        }
    }

    /// Writes a batch and calls each task's `done` callback.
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

    /// Seals the last batch (see [`crate::wal::Wal::seal`]). If sealing fails, the next write fails too.
    pub(crate) fn seal(&self) {
        if self.core.failure.check().is_ok()
            && self.core.wal.is_unsealed()
            && let Err(error) =
                self.core.failure.record_result(self.write_progress.track_write(0, || self.core.wal.seal()))
        {
            tracing::error!(%error, "failed to seal the log");
        }
        // The last entries were not applied yet when they were written.
        self.shrink_tails();
    }

    /// Writes one batch with a single fsync. Writes nothing once the store has failed.
    fn write(&self, tasks: &[Task]) -> Result<(), StoreError> {
        self.core.failure.check()?;
        let mut records: Vec<Record> = Vec::new();
        let mut entries = 0;
        for task in tasks {
            task.log.records(&task.work, &mut records);
            if let WriteOp::Append { entries: appended, .. } = &task.work {
                entries += appended.len() as u64;
            }
        }
        if records.is_empty() {
            if tasks.iter().any(|task| matches!(task.work, WriteOp::Shrink)) {
                let size = self.core.wal.max_copied_bytes();
                self.core
                    .failure
                    .record_result(self.write_progress.track_write(size, || self.core.wal.shrink()))?;
            }
            return Ok(());
        }
        let own: u64 = records.iter().map(|(_, payload)| payload.len() as u64).sum();
        let size = own + self.core.wal.max_copied_bytes();
        let began = Instant::now();
        let bytes = self
            .core
            .failure
            .record_result(self.write_progress.track_write(size, || self.core.wal.write(&records)))?;
        let took = began.elapsed();
        self.written.record_duration(took);
        self.written
            .total_us
            .fetch_add(u64::try_from(took.as_micros()).unwrap_or_default(), Ordering::Relaxed);
        self.written.batches.fetch_add(1, Ordering::Relaxed);
        self.written.entries.fetch_add(entries, Ordering::Relaxed);
        self.written.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Evicts cached entries until the total size of all tails is below the limit. It starts with the applied entries
    /// of the largest tail. Entries that are about to be applied have an allowance of their own.
    fn shrink_tails(&self) {
        let over = self.core.tail_bytes.load(Ordering::Relaxed).saturating_sub(self.tail_limit);
        if over == 0 {
            return;
        }
        let logs: Vec<Arc<Log>> = self.logs.lock().values().cloned().collect();
        let unapplied: usize = logs.iter().map(|log| log.state.lock().unapplied_bytes()).sum();
        let mut over = over.saturating_sub(unapplied.min(self.unapplied_limit));
        // The first pass frees extra memory, so that this does not run after every batch.
        for (scope, extra) in [(Evictable::Applied, self.tail_limit / 8), (Evictable::Durable, 0)] {
            if over == 0 {
                return;
            }
            let mut sizes =
                Vec::from_iter(logs.iter().map(|log| (log.state.lock().evictable_bytes(scope), log)));
            sizes.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
            let mut freed = 0;
            for (_, log) in sizes {
                freed += log.state.lock().evict(scope, (over + extra).saturating_sub(freed));
            }
            self.core.tail_bytes.fetch_sub(freed, Ordering::Relaxed);
            over = over.saturating_sub(freed);
        }
    }
}
