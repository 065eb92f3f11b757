//! Lets an async task write the log directly instead of the writer thread. On a lightly loaded node, the
//! wake-ups between the task and that thread cost more than the write itself.

use std::fmt;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use crate::log::writer;
use crate::store::{Inner, Store};

/// The highest mean write latency at which a task may block on a write.
const INLINE_LATENCY_MAX: Duration = Duration::from_millis(1);

/// A handle that lets a task write the log in place of the writer thread. It takes over at the first
/// [`InlineWriter::poll_pending`], until [`InlineWriter::release`] is called or the handle is dropped.
pub struct InlineWriter(Weak<Inner>);

impl Store {
    /// Returns a handle for writing the log in place of the writer thread. Only one may exist at a time.
    #[must_use]
    pub fn inline_writer(&self) -> InlineWriter {
        InlineWriter(Arc::downgrade(&self.0))
    }
}

impl InlineWriter {
    /// The idle time after the last write at which [`InlineWriter::seal`] should be called.
    pub const SEAL_IDLE_TIMEOUT: Duration = writer::SEAL_IDLE_TIMEOUT;

    /// Waits until there is something to write. Resolves to false once the store is closed.
    pub fn poll_pending(&self, context: &Context<'_>) -> Poll<bool> {
        self.0.upgrade().map_or(Poll::Ready(false), |store| store.core.queue.poll_urgent(context))
    }

    /// Returns whether recent writes were fast enough for a task to block on. Returns true for a closed
    /// store, which never blocks.
    #[must_use]
    pub fn is_fast(&self) -> bool {
        self.0.upgrade().is_none_or(|store| store.written.mean_latency() <= INLINE_LATENCY_MAX)
    }

    /// Writes and syncs the pending changes, and returns how long that took. Blocks.
    pub fn write(&self) -> Duration {
        let began = Instant::now();
        // Keep `store` alive until the lock is released. Otherwise a `done` callback could drop the last
        // clone and join the writer thread, which may be waiting for this lock.
        if let Some(store) = self.0.upgrade() {
            store.writer.write_waiting(&mut store.writer.batch_lock.lock());
        }
        began.elapsed()
    }

    /// Seals the last write, so that recovery can distinguish corruption in it from a torn write. Blocks.
    pub fn seal(&self) {
        if let Some(store) = self.0.upgrade()
            && let Some(_guard) = store.writer.batch_lock.try_lock()
        {
            store.writer.seal();
        }
    }

    /// Hands writing back to the writer thread.
    pub fn release(&self) {
        if let Some(store) = self.0.upgrade() {
            store.core.queue.resume_thread();
        }
    }
}

impl Drop for InlineWriter {
    fn drop(&mut self) {
        self.release();
    }
}

impl fmt::Debug for InlineWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InlineWriter").finish_non_exhaustive()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::path::Path;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use std::sync::mpsc::{Receiver, sync_channel};
    use std::task::{Wake, Waker};
    use std::thread;

    use bytes::Bytes;
    use warren_types::{GroupId, LogIndex, NodeId, Term};

    use super::*;
    use crate::{GroupLog, LogEntry, StoreOptions};

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[derive(Default)]
    struct Calls(AtomicUsize);

    impl Wake for Calls {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn open(dir: &Path) -> Store {
        Store::open(dir, StoreOptions { log_segment_bytes: 256 << 10, ..StoreOptions::default() }).unwrap()
    }

    /// Appends an entry. The receiver yields the name of the thread that wrote it.
    fn append(log: &GroupLog, index: u64) -> Receiver<Option<String>> {
        let payload = Bytes::from_static(b"entry");
        let entry = LogEntry { index: LogIndex(index), term: Term(1), node: NodeId(1), kind: 1, payload };
        let (sender, receiver) = sync_channel(1);
        let done = move |outcome: Result<(), _>| {
            outcome.unwrap();
            sender.send(thread::current().name().map(str::to_owned)).unwrap_or_default();
        };
        log.append(vec![entry], Box::new(done));
        receiver
    }

    #[test]
    fn only_the_inline_writer_writes_while_it_is_active() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let log = store.log(GroupId(1)).unwrap();
        let inline_writer = store.inline_writer();
        let calls = Arc::new(Calls::default());
        let waker = Waker::from(Arc::clone(&calls));
        let context = Context::from_waker(&waker);
        assert_eq!(inline_writer.poll_pending(&context), Poll::Pending);
        let (first, second) = (append(&log, 1), append(&log, 2));
        assert_eq!(calls.0.load(Ordering::Relaxed), 1, "one wake-up for all pending changes");
        assert!(first.recv_timeout(Duration::from_millis(300)).is_err(), "the writer thread must not write");
        inline_writer.write();
        let own = thread::current().name().map(str::to_owned);
        assert_eq!((first.try_recv().unwrap(), second.try_recv().unwrap()), (own.clone(), own));
        assert_eq!(inline_writer.poll_pending(&context), Poll::Pending);
        let third = append(&log, 3);
        assert_eq!(inline_writer.poll_pending(&context), Poll::Ready(true));
        inline_writer.release();
        assert_eq!(third.recv_timeout(TIMEOUT).unwrap().as_deref(), Some("log-writer"));
        assert_eq!(append(&log, 4).recv_timeout(TIMEOUT).unwrap().as_deref(), Some("log-writer"));
    }

    #[test]
    fn shutdown_does_not_wait_for_the_inline_writer() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let inline_writer = store.inline_writer();
        let calls = Arc::new(Calls::default());
        let waker = Waker::from(Arc::clone(&calls));
        let context = Context::from_waker(&waker);
        assert_eq!(inline_writer.poll_pending(&context), Poll::Pending);
        let log = store.log(GroupId(1)).unwrap();
        let written = append(&log, 1);
        drop(log);
        store.shutdown();
        assert_eq!(written.try_recv().unwrap().as_deref(), Some("log-writer"));
        assert_eq!(inline_writer.poll_pending(&context), Poll::Ready(false));
        // The directory is unlocked again.
        assert_eq!(open(dir.path()).log(GroupId(1)).unwrap().first_last(), Some((LogIndex(1), LogIndex(1))));
    }

    #[test]
    fn the_last_clone_may_be_dropped_during_an_inline_write() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let inline_writer = store.inline_writer();
        assert_eq!(inline_writer.poll_pending(&Context::from_waker(Waker::noop())), Poll::Pending);
        let last = store.clone();
        let (sender, receiver) = sync_channel(1);
        let drop_store = move |_| {
            drop(last);
            sender.send(()).unwrap();
        };
        store.log(GroupId(1)).unwrap().save_vote(Bytes::new(), Box::new(drop_store));
        drop(store);
        thread::spawn(move || inline_writer.write());
        receiver.recv_timeout(TIMEOUT).unwrap();
        let (sender, receiver) = sync_channel(1);
        let dir_path = dir.path().to_owned();
        thread::spawn(move || {
            while Store::open(&dir_path, StoreOptions::default()).is_err() {
                thread::sleep(Duration::from_millis(10));
            }
            sender.send(()).unwrap();
        });
        receiver.recv_timeout(TIMEOUT).expect("the store closes");
    }

    #[test]
    fn switching_writers_loses_and_reorders_nothing() {
        const ENTRIES: u64 = 3000;
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let log = store.log(GroupId(1)).unwrap();
        let has_ended = Arc::new(AtomicBool::new(false));
        let inline_thread = thread::spawn({
            let (inline_writer, has_ended) = (store.inline_writer(), Arc::clone(&has_ended));
            // Take over before the first append, and leave only after a write, so that at least one write
            // is inline however the threads are scheduled.
            assert_eq!(inline_writer.poll_pending(&Context::from_waker(Waker::noop())), Poll::Pending);
            move || {
                let mut written = 0;
                for round in 0_u64.. {
                    if has_ended.load(Ordering::Relaxed) {
                        return written;
                    }
                    if inline_writer.poll_pending(&Context::from_waker(Waker::noop())) == Poll::Ready(true) {
                        inline_writer.write();
                        written += 1;
                    }
                    if written > 0 && round.is_multiple_of(7) {
                        inline_writer.release();
                    }
                }
                written
            }
        });
        let order = Arc::new(Mutex::new(Vec::new()));
        for index in 1..=ENTRIES {
            let payload = Bytes::from_static(b"entry");
            let entry = LogEntry { index: LogIndex(index), term: Term(1), node: NodeId(1), kind: 1, payload };
            let order = Arc::clone(&order);
            log.append(vec![entry], Box::new(move |_| order.lock().unwrap().push(index)));
            if index.is_multiple_of(3) {
                thread::yield_now();
            }
        }
        store.sync().unwrap();
        has_ended.store(true, Ordering::Relaxed);
        assert!(inline_thread.join().unwrap() > 0, "the inline writer never wrote");
        assert!(order.lock().unwrap().iter().copied().eq(1..=ENTRIES));
        drop(log);
        store.shutdown();
        let last = open(dir.path()).log(GroupId(1)).unwrap().first_last();
        assert_eq!(last, Some((LogIndex(1), LogIndex(ENTRIES))));
    }

    #[test]
    fn a_disk_counts_as_fast_again_after_many_fast_writes() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let inline_writer = store.inline_writer();
        let record_result =
            |milliseconds| store.0.written.record_duration(Duration::from_millis(milliseconds));
        store.0.written.mean_us.store(0, Ordering::Relaxed);
        record_result(20);
        assert!(inline_writer.is_fast(), "a single slow write does not count");
        record_result(300);
        assert!(!inline_writer.is_fast());
        let until_fast = (1..1000).find(|_| {
            record_result(0);
            inline_writer.is_fast()
        });
        assert!(until_fast.is_some_and(|writes| writes > 30), "{until_fast:?}");
    }
}
