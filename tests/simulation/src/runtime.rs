//! A machine's tokio runtime. All runtimes share the simulation's only thread, and each runs until it is idle.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use tokio::runtime::{Builder, Runtime};

/// Number of idle rounds after which a runtime's turn ends. Timers are checked between rounds, so this is one
/// round more than a due timer needs to fire.
const IDLE_ROUNDS: u32 = 3;
/// The maximum number of rounds in which to wait for the runtime to report its next timer.
const MAX_ROUNDS: u32 = IDLE_ROUNDS + 4;
/// The interval of a background timer, which ensures that the runtime always has a pending timer.
const BACKGROUND_TIMER_INTERVAL: Duration = Duration::from_secs(3600);

#[expect(unsafe_code, reason = "numbers from world.c")]
mod c {
    unsafe extern "C" {
        /// Returns the duration of the main thread's last requested wait in nanoseconds, or 0 if it did not
        /// wait.
        pub(super) safe fn simulation_wanted_ns() -> u64;
        pub(super) safe fn simulation_forget_wanted();
        /// Sets how long the monotonic clock has been suspended.
        pub(super) safe fn simulation_set_suspended_ns(ns: u64);
        pub(super) safe fn simulation_set_skew_s(seconds: i64);
    }
}

/// Runs `act` with a wall clock that is `skew_s` seconds ahead.
pub(crate) fn with_clock_skew(skew_s: i64, act: impl FnOnce()) {
    c::simulation_set_skew_s(skew_s);
    act();
    c::simulation_set_skew_s(0);
}

#[derive(Default)]
struct Idle {
    rounds: AtomicU32,
    waker: AtomicWaker,
}

/// A runtime whose clock is frozen while it runs. The simulated clock advances only when the main thread sleeps.
pub(crate) struct NodeRuntime {
    runtime: Runtime,
    idle: Arc<Idle>,
    /// When the next timer fires.
    next_timer_ms: u64,
    /// How long the machine has been suspended since its start.
    suspended_ms: u64,
}

impl NodeRuntime {
    pub(crate) fn new() -> io::Result<Self> {
        c::simulation_set_suspended_ns(0);
        let idle = Arc::new(Idle::default());
        let parked = Arc::clone(&idle);
        let runtime = Builder::new_current_thread()
            .enable_time()
            .on_thread_park(move || {
                let rounds = parked.rounds.fetch_add(1, Ordering::Relaxed) + 1;
                // Without a wakeup the runtime would block. world.c makes that call return immediately.
                if rounds < IDLE_ROUNDS || c::simulation_wanted_ns() > 0 || rounds >= MAX_ROUNDS {
                    parked.waker.wake();
                }
            })
            .build()?;
        drop(runtime.spawn(async {
            loop {
                tokio::time::sleep(BACKGROUND_TIMER_INTERVAL).await;
            }
        }));
        Ok(Self { runtime, idle, next_timer_ms: 0, suspended_ms: 0 })
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // The task ends with the runtime.
        drop(self.runtime.spawn(task));
    }

    /// Records that the machine and its monotonic clock were suspended for `duration_ms`.
    pub(crate) fn record_suspension(&mut self, duration_ms: u64) {
        self.suspended_ms += duration_ms;
    }

    /// Whether a task was woken from outside, or a timer is due.
    pub(crate) fn has_work(&self, now_ms: u64) -> bool {
        self.next_timer_ms <= now_ms || self.runtime.metrics().global_queue_depth() > 0
    }

    /// Runs all ready tasks until the runtime is idle.
    pub(crate) fn run_until_idle(&mut self, now_ms: u64) {
        self.idle.rounds.store(0, Ordering::Relaxed);
        c::simulation_set_suspended_ns(self.suspended_ms * 1_000_000);
        c::simulation_forget_wanted();
        self.runtime.block_on(poll_fn(|context| {
            self.idle.waker.register(context.waker());
            if self.idle.rounds.load(Ordering::Relaxed) >= IDLE_ROUNDS {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }));
        // If the runtime reported no timer, the machine gets its next turn immediately.
        self.next_timer_ms = now_ms + c::simulation_wanted_ns() / 1_000_000;
    }

    /// Runs `act` in the runtime's context, so that it can start tasks and timers.
    pub(crate) fn enter<T>(&self, act: impl FnOnce() -> T) -> T {
        c::simulation_set_suspended_ns(self.suspended_ms * 1_000_000);
        let _guard = self.runtime.enter();
        act()
    }
}
