//! Support for running a whole cluster on one thread, with a disk and a clock that are derived from a seed
//! (`tests/simulation`). All state here is local to the thread that calls [`begin`]. A real node never calls
//! it.

use std::path::Path;
use std::sync::Arc;

use crate::db::rocks::Rocks;
use crate::log::writer::{Task, Writer};
pub use crate::simulated::*;
use crate::store::body_files::NodeBodies;
use crate::store::{Store, open_wal, writer};
pub use crate::wal::{LogDir, LogFile};
use crate::{StoreError, StoreOptions};

/// A log writer without a thread, driven by the simulator.
pub struct LogWriter {
    writer: Arc<Writer>,
    batch: Vec<Task>,
}

impl LogWriter {
    /// Takes the pending changes if any of them is urgent. No more can be taken until
    /// [`LogWriter::finish`] has written them.
    pub fn take(&mut self) -> bool {
        let is_taken = !self.batch.is_empty() || self.writer.core.queue.try_take(&mut self.batch);
        if is_taken {
            self.writer.written.write_progress.begin();
        }
        is_taken
    }

    /// Writes and syncs the changes that were taken, and calls their `done` callbacks.
    pub fn finish(&mut self) {
        self.writer.finish(&mut self.batch);
        // A batch without records writes nothing, so the timer that `take` started must be stopped here.
        self.writer.written.write_progress.track_write(0, || ());
    }

    /// Seals the last batch, as the real writer does when it is idle.
    pub fn seal(&self) {
        self.writer.seal();
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        // Drop the pending changes without calling their callbacks, like a process that exits.
        self.writer.core.queue.abandon();
    }
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter").field("taken", &self.batch.len()).finish_non_exhaustive()
    }
}

/// Opens a store whose log is in `log` and is written only by the [`LogWriter`]. The database is in `dir`.
///
/// # Errors
/// Fails in the same cases as [`Store::open`].
pub fn open(
    dir: &Path,
    options: StoreOptions,
    log: Box<dyn LogDir>,
) -> Result<(Store, LogWriter), StoreError> {
    let rocks = Arc::new(Rocks::open(dir, &options)?);
    let wal = open_wal(log, &rocks, &options)?;
    let bodies = NodeBodies::recover(&rocks, &options)?;
    let writer = Arc::new(writer(rocks, wal, &options));
    let store = Store::assemble(Arc::clone(&writer), None, bodies, &options);
    Ok((store, LogWriter { writer, batch: Vec::new() }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use bytes::Bytes;
    use warren_types::{GroupId, LogIndex, NodeId, Term};

    use super::*;
    use crate::LogEntry;
    use crate::wal::DiskDir;

    fn entry(index: u64, bytes: usize) -> LogEntry {
        let payload = Bytes::from(vec![0; bytes]);
        LogEntry { index: LogIndex(index), term: Term(1), node: NodeId(1), kind: 1, payload }
    }

    #[test]
    fn a_stalled_disk_signals_backpressure_but_never_blocks_appends() {
        let dir = tempfile::tempdir().unwrap();
        let options = StoreOptions { queue_bytes: 4096, ..StoreOptions::default() };
        let files = DiskDir::new(&dir.path().join("log"), options.log_segment_bytes).unwrap();
        let (store, mut writer) = open(dir.path(), options, Box::new(files)).unwrap();
        let log = store.log(GroupId(1)).unwrap();
        assert!(log.has_capacity());
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let appended = {
            let log = log.clone();
            move || {
                (1..=20).for_each(|index| log.append(vec![entry(index, 3000)], Box::new(|_| ())));
                sender.send(())
            }
        };
        std::thread::spawn(appended);
        receiver.recv_timeout(std::time::Duration::from_secs(30)).expect("append must not block on the disk");
        assert!(!log.has_capacity());
        let called = Arc::new(AtomicBool::new(false));
        let callback = Arc::clone(&called);
        log.on_capacity(Box::new(move || callback.store(true, Ordering::Relaxed)));
        assert!(!called.load(Ordering::Relaxed));
        while writer.take() {
            writer.finish();
        }
        assert!(log.has_capacity() && called.load(Ordering::Relaxed));
        assert_eq!(log.first_last(), Some((LogIndex(1), LogIndex(20))));
    }

    #[test]
    fn closing_the_store_wakes_capacity_waiters() {
        let dir = tempfile::tempdir().unwrap();
        let options = StoreOptions { queue_bytes: 1, ..StoreOptions::default() };
        let files = DiskDir::new(&dir.path().join("log"), options.log_segment_bytes).unwrap();
        let (store, writer) = open(dir.path(), options, Box::new(files)).unwrap();
        let log = store.log(GroupId(1)).unwrap();
        log.append(vec![entry(1, 10)], Box::new(|_| ()));
        let called = Arc::new(AtomicBool::new(false));
        let callback = Arc::clone(&called);
        log.on_capacity(Box::new(move || callback.store(true, Ordering::Relaxed)));
        assert!(!called.load(Ordering::Relaxed));
        drop(writer);
        assert!(log.has_capacity() && called.load(Ordering::Relaxed));
    }

    #[test]
    fn when_written_fires_only_after_the_write() {
        let dir = tempfile::tempdir().unwrap();
        let options = StoreOptions { log_segment_bytes: 256 << 10, ..StoreOptions::default() };
        let files = DiskDir::new(&dir.path().join("log"), options.log_segment_bytes).unwrap();
        let (store, mut writer) = open(dir.path(), options, Box::new(files)).unwrap();
        let log = store.log(GroupId(1)).unwrap();
        log.append(vec![entry(1, 1)], Box::new(|_| ()));
        let written = Arc::new(AtomicBool::new(false));
        let sender = Arc::clone(&written);
        store.when_written(Box::new(move |outcome| sender.store(outcome.is_ok(), Ordering::Relaxed)));
        assert!(writer.take());
        assert!(!written.load(Ordering::Relaxed), "nothing is on disk yet");
        writer.finish();
        assert!(written.load(Ordering::Relaxed));
    }
}
