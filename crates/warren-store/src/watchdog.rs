//! Detects a hung disk. A blocked call cannot be cancelled, and its caller cannot report it, so the node
//! would keep its leaderships and confirm nothing. The watchdog checks the writer, marks the store as failed,
//! and kills the process if it does not exit on its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use rustix::process::Signal;

use crate::{Failure, StoreError};

/// Interval between checks. The watchdog counts checks instead of comparing clocks, so that a pause of the
/// process or its machine does not count.
const LOOK: Duration = Duration::from_secs(1);

/// Number of checks of the same write after which the disk counts as hung. This is far longer than a busy
/// disk takes, and longer than the 30 s after which Linux retries a lost command.
const LOOKS: u64 = 60;

/// A write gets one more check for each multiple of this size, because a message may be 512 MiB and the disk
/// may be slow.
const BYTES_PER_LOOK: u64 = 4 << 20;

/// Number of checks after the failure at which the process is killed. A normal exit waits for RocksDB's
/// threads, which may be blocked on the same disk.
const LAST_LOOKS: u64 = 10;

/// The progress of the log's writer.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// A counter that is odd while something is being written.
    beats: AtomicU64,
    /// Maximum number of checks that the current write may take.
    patience: AtomicU64,
    /// How long the writes take.
    delay: Mutex<Delay>,
}

#[derive(Debug, Default)]
struct Delay {
    /// When the current write began.
    began: Option<Instant>,
    /// The longest write that has finished since the last query.
    longest: Duration,
}

impl Pulse {
    /// Runs `work`, which writes about `bytes` to the disk.
    pub(crate) fn during<T>(&self, bytes: u64, work: impl FnOnce() -> T) -> T {
        self.patience.store(LOOKS + bytes / BYTES_PER_LOOK, Ordering::Relaxed);
        self.beats.fetch_add(1, Ordering::Relaxed);
        let began = self.begin();
        let done = work();
        {
            let mut delay = self.delay.lock();
            delay.began = None;
            delay.longest = delay.longest.max(began.elapsed());
        }
        self.beats.fetch_add(1, Ordering::Relaxed);
        done
    }

    /// Records that a write is pending, and returns the time since which one has been.
    pub(crate) fn begin(&self) -> Instant {
        *self.delay.lock().began.get_or_insert_with(Instant::now)
    }

    /// Duration of the slowest write since the last call, including one in progress.
    pub(crate) fn delay(&self) -> Duration {
        let mut delay = self.delay.lock();
        let present = delay.began.map(|began| began.elapsed()).unwrap_or_default();
        std::mem::take(&mut delay.longest).max(present)
    }
}

/// The last observed progress.
#[derive(Debug, Default)]
struct Looks {
    beats: u64,
    /// Number of consecutive checks that found the same write.
    same: u64,
}

impl Looks {
    /// Whether the current write has exceeded its limit.
    fn look(&mut self, pulse: &Pulse) -> bool {
        let beats = pulse.beats.load(Ordering::Relaxed);
        let is_same = beats == self.beats && !beats.is_multiple_of(2);
        *self = Self { beats, same: if is_same { self.same + 1 } else { 0 } };
        is_same && self.same >= pulse.patience.load(Ordering::Relaxed)
    }
}

/// Watches a writer from a thread of its own until this is dropped. The thread is not waited for, since it
/// holds nothing of the store.
pub(crate) struct Watchdog(Arc<End>);

#[derive(Default)]
struct End {
    has_come: Mutex<bool>,
    told: Condvar,
}

impl Watchdog {
    pub(crate) fn start(pulse: Arc<Pulse>, failure: Failure) -> Self {
        let end = Arc::<End>::default();
        let watched = Arc::clone(&end);
        let watch = move || {
            if watched.look_until(&pulse) {
                let reason = "the disk does not answer".to_owned();
                let tell =
                    move || failure.fail(&StoreError::Disk { what: "write its log", reason }.to_string());
                // Not called from this thread: logging and the listeners may wait for the same disk.
                let _told = std::thread::Builder::new().name("log-failure".to_owned()).spawn(tell);
                if !watched.comes_within(LAST_LOOKS) {
                    kill();
                }
            }
        };
        if let Err(error) = std::thread::Builder::new().name("log-watchdog".to_owned()).spawn(watch) {
            tracing::warn!(%error, "failed to start the disk watchdog; a hung disk will not be detected");
        }
        Self(end)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        *self.0.has_come.lock() = true;
        self.0.told.notify_all();
    }
}

impl End {
    /// Checks the disk's progress periodically. Returns true if the disk has hung, and false when the
    /// watchdog is stopped.
    fn look_until(&self, pulse: &Pulse) -> bool {
        let mut looks = Looks::default();
        let mut has_come = self.has_come.lock();
        while !*has_come {
            self.told.wait_for(&mut has_come, LOOK);
            if !*has_come && looks.look(pulse) {
                return true;
            }
        }
        false
    }

    /// Waits up to this many checks for the watchdog to be stopped, and returns whether it was.
    fn comes_within(&self, looks: u64) -> bool {
        let mut has_come = self.has_come.lock();
        for _ in 0..looks {
            if *has_come {
                break;
            }
            self.told.wait_for(&mut has_come, LOOK);
        }
        *has_come
    }
}

/// Kills this process immediately; everything confirmed is on disk. It logs nothing, because logging may
/// block on the same disk and the reason has already been logged.
fn kill() -> ! {
    let _ignored = rustix::process::kill_process(rustix::process::getpid(), Signal::KILL);
    // PID 1 of a container ignores signals from inside it, including this one, but the fault that ends an
    // abort terminates it.
    std::process::abort();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_many_looks_find_under_way_is_given_up() {
        let (pulse, mut looks) = (Pulse::default(), Looks::default());
        for _ in 0..10 * LOOKS {
            assert!(!looks.look(&pulse), "nothing is being written");
            assert!(!pulse.during(0, || looks.look(&pulse)), "each look finds another write");
        }
        let mut given_up_after = |bytes| pulse.during(bytes, || (1..1000_u64).find(|_| looks.look(&pulse)));
        assert_eq!(given_up_after(0), Some(LOOKS + 1));
        assert_eq!(given_up_after(100 * BYTES_PER_LOOK), Some(LOOKS + 101));
    }
}
