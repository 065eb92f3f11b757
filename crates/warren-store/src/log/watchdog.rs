//! Detects a hung disk. A blocked system call cannot be cancelled and its caller cannot report it, so without
//! a watchdog the node would remain leader of its groups while confirming nothing. The watchdog monitors the
//! log writer, marks the store as failed, and kills the process if it does not exit on its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::process::Signal;

use crate::{Failure, StoreError};

/// Interval between checks. The watchdog counts checks instead of measuring elapsed time, so that a pause of
/// the process or machine is not mistaken for a hung disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of consecutive checks that must find the same write in progress before the disk is considered hung.
/// This is far longer than a write takes on a busy disk, and longer than the 30 s after which Linux retries a
/// lost command.
const CHECKS_MAX: u64 = 60;

/// Number of bytes for which a write's timeout is extended by one check. Large writes need more time, because
/// a message can be 512 MiB and the disk may be slow.
const BYTES_PER_CHECK: u64 = 4 << 20;

/// Number of checks to wait after the failure before killing the process. A normal exit waits for RocksDB's
/// threads, which may be blocked on the same disk.
const CHECKS_UNTIL_KILL: u64 = 10;

/// The progress of the log writer.
#[derive(Debug, Default)]
pub(crate) struct WriteProgress {
    /// A counter that is incremented at the start and end of each write, so it is odd while a write is in
    /// progress.
    write_seq: AtomicU64,
    /// Maximum number of checks that the current write may take.
    checks_allowed: AtomicU64,
    /// The duration of recent writes.
    delay: Mutex<Delay>,
}

#[derive(Debug, Default)]
struct Delay {
    /// When the current write began.
    started_at: Option<Instant>,
    /// The duration of the slowest write that has finished since the last query.
    longest: Duration,
}

impl WriteProgress {
    /// Runs `work`, a disk write of about `bytes` bytes, and tracks its progress and duration.
    pub(crate) fn track_write<T>(&self, bytes: u64, work: impl FnOnce() -> T) -> T {
        self.checks_allowed.store(CHECKS_MAX + bytes / BYTES_PER_CHECK, Ordering::Relaxed);
        self.write_seq.fetch_add(1, Ordering::Relaxed);
        let started_at = self.begin();
        let done = work();
        {
            let mut delay = self.delay.lock();
            delay.started_at = None;
            delay.longest = delay.longest.max(started_at.elapsed());
        }
        self.write_seq.fetch_add(1, Ordering::Relaxed);
        done
    }

    /// Records that a write is pending, and returns when it started.
    pub(crate) fn begin(&self) -> Instant {
        *self.delay.lock().started_at.get_or_insert_with(Instant::now)
    }

    /// Returns the duration of the slowest write since the last call, including one in progress.
    pub(crate) fn delay(&self) -> Duration {
        let mut delay = self.delay.lock();
        let current = delay.started_at.map(|started_at| started_at.elapsed()).unwrap_or_default();
        std::mem::take(&mut delay.longest).max(current)
    }
}

/// Detects a stalled write by comparing the writer's progress between checks.
#[derive(Debug, Default)]
struct StallDetector {
    write_seq: u64,
    /// Number of consecutive checks that found the same write.
    stalled_checks: u64,
}

impl StallDetector {
    /// Performs one check, and returns whether the current write has timed out.
    fn check(&mut self, write_progress: &WriteProgress) -> bool {
        let write_seq = write_progress.write_seq.load(Ordering::Relaxed);
        let is_same = write_seq == self.write_seq && !write_seq.is_multiple_of(2);
        *self = Self { write_seq, stalled_checks: if is_same { self.stalled_checks + 1 } else { 0 } };
        is_same && self.stalled_checks >= write_progress.checks_allowed.load(Ordering::Relaxed)
    }
}

/// Monitors the log writer from a dedicated thread until it is dropped. The thread is not joined,
/// because it holds no resources of the store.
pub(crate) struct Watchdog(Arc<StopSignal>);

#[derive(Default)]
struct StopSignal {
    is_stopped: Mutex<bool>,
    changed: Condvar,
}

impl Watchdog {
    pub(crate) fn start(write_progress: Arc<WriteProgress>, failure: Failure) -> Self {
        let stop = Arc::<StopSignal>::default();
        let watched = Arc::clone(&stop);
        let watch = move || {
            if watched.watch_until_stopped(&write_progress) {
                let reason = "the disk is not responding".to_owned();
                let report =
                    move || failure.fail(&StoreError::Disk { what: "write the log", reason }.to_string());
                // Report the failure from another thread, because logging and the listeners may block on the
                // same disk.
                let _reporter = std::thread::Builder::new().name("log-failure".to_owned()).spawn(report);
                if !watched.stops_within(CHECKS_UNTIL_KILL) {
                    kill();
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("log-watchdog".to_owned()).spawn(watch) {
            tracing::warn!(%error, "failed to start the disk watchdog; a hung disk will not be detected");
        }
        Self(stop)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        *self.0.is_stopped.lock() = true;
        self.0.changed.notify_all();
    }
}

impl StopSignal {
    /// Checks the disk's progress periodically. Returns true if the disk has hung, and false when the
    /// watchdog is stopped.
    fn watch_until_stopped(&self, write_progress: &WriteProgress) -> bool {
        let mut detector = StallDetector::default();
        let mut is_stopped = self.is_stopped.lock();
        while !*is_stopped {
            self.changed.wait_for(&mut is_stopped, CHECK_INTERVAL);
            if !*is_stopped && detector.check(write_progress) {
                return true;
            }
        }
        false
    }

    /// Waits up to `checks` check intervals for the watchdog to be stopped, and returns whether it was.
    fn stops_within(&self, checks: u64) -> bool {
        let mut is_stopped = self.is_stopped.lock();
        for _ in 0..checks {
            if *is_stopped {
                break;
            }
            self.changed.wait_for(&mut is_stopped, CHECK_INTERVAL);
        }
        *is_stopped
    }
}

/// Kills this process immediately, which is safe because all confirmed data is on disk. Does not log, because
/// logging may block on the same disk and the reason has already been logged.
fn kill() -> ! {
    let _ignored = rustix::process::kill_process(rustix::process::getpid(), Signal::KILL);
    // As PID 1 in a container, the process ignores the signal above. `abort` ends in a fault, which
    // terminates even PID 1.
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_spans_many_checks_counts_as_hung() {
        let (write_progress, mut detector) = (WriteProgress::default(), StallDetector::default());
        for _ in 0..10 * CHECKS_MAX {
            assert!(!detector.check(&write_progress), "nothing is being written");
            assert!(
                !write_progress.track_write(0, || detector.check(&write_progress)),
                "each check finds another write"
            );
        }
        let mut hung_after = |bytes| {
            write_progress.track_write(bytes, || (1..1000_u64).find(|_| detector.check(&write_progress)))
        };
        assert_eq!(hung_after(0), Some(CHECKS_MAX + 1));
        assert_eq!(hung_after(100 * BYTES_PER_CHECK), Some(CHECKS_MAX + 101));
    }
}
