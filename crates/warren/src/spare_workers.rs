//! Parks all but one of the runtime's worker threads while a single worker can handle the load.
//!
//! A message passes through many tasks, and at nearly every step tokio wakes a second worker, which usually
//! finds no work. On a lightly loaded node, this costs a sixth to a fifth of the CPU time. Tokio does not
//! wake a busy worker, so all workers but one run a task that blocks. One of the blocked workers samples the
//! active worker's utilization, and releases the others before it is saturated.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// The utilization of the only active worker above which the others are released.
const BUSY_THRESHOLD: f64 = 0.75;
/// The total utilization, relative to one worker, below which the others are parked.
const PARK_THRESHOLD: f64 = 0.55;
/// The utilization below which samples are taken less often, because each one wakes a thread.
const IDLE_THRESHOLD: f64 = 0.2;
/// The interval between samples while only one worker is active.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
const IDLE_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// How long the utilization must be low before workers are parked.
const PARK_DELAY: Duration = Duration::from_millis(500);

/// Controls the parking of a runtime's workers. Dropping it releases all of them.
pub(crate) struct SpareWorkers(Arc<ParkedWorkers>);

impl SpareWorkers {
    /// Starts parking the runtime's spare workers whenever the load is low.
    pub(crate) fn start(runtime: &Handle) -> Self {
        let parked = Arc::new(ParkedWorkers::default());
        let workers = runtime.metrics().num_workers();
        if workers > 1 {
            runtime.spawn(park_while_quiet(Arc::clone(&parked), workers));
        }
        Self(parked)
    }

    /// Returns a receiver that reports whether only one worker is active.
    pub(crate) fn is_quiet(&self) -> watch::Receiver<bool> {
        self.0.is_quiet.subscribe()
    }

    /// Returns the counter to which tasks add the time, in nanoseconds, that they block a worker on disk I/O.
    /// That time does not count as load.
    pub(crate) fn blocked_nanos(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.blocked_nanos)
    }
}

impl Drop for SpareWorkers {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

#[derive(Default)]
struct ParkedWorkers {
    state: Mutex<State>,
    changed: Condvar,
    /// Whether all workers but one are parked.
    is_quiet: watch::Sender<bool>,
    /// Nanoseconds that workers spent blocked on the disk.
    blocked_nanos: Arc<AtomicU64>,
}

#[derive(Default)]
struct State {
    /// Whether spare workers should be parked.
    should_park: bool,
    /// Whether the runtime is shutting down.
    is_closed: bool,
}

impl ParkedWorkers {
    /// Blocks this worker until it is needed. The one worker that is given a `load` samples it and decides
    /// when to release all of them.
    fn sleep(&self, mut load: Option<Load>) {
        let last_queued = wake_another_worker();
        let mut state = self.state.lock();
        let mut interval = SAMPLE_INTERVAL;
        while state.should_park && !state.is_closed {
            if load.is_none() && last_queued.is_finished() {
                self.changed.wait(&mut state);
                continue;
            }
            if !self.changed.wait_for(&mut state, interval).timed_out() {
                continue;
            }
            // A worker that is just going to sleep misses the wakeup, and may not check the queues again.
            if !last_queued.is_finished() {
                wake_another_worker();
            }
            let Some(load) = &mut load else { continue };
            let utilization = load.sample();
            if utilization > BUSY_THRESHOLD {
                state.should_park = false;
                self.is_quiet.send_replace(false);
                self.changed.notify_all();
            }
            interval = if utilization < IDLE_THRESHOLD { IDLE_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL };
        }
    }
}

async fn park_while_quiet(parked: Arc<ParkedWorkers>, workers: usize) {
    let metrics = Handle::current().metrics();
    let blocked_nanos = Arc::clone(&parked.blocked_nanos);
    let mut load = Load::new(metrics.clone(), Arc::clone(&blocked_nanos));
    while !parked.state.lock().is_closed {
        tokio::time::sleep(PARK_DELAY).await;
        if load.sample() > PARK_THRESHOLD {
            continue;
        }
        parked.state.lock().should_park = true;
        let mut parking = JoinSet::new();
        for spare in 1..workers {
            let load = (spare == 1).then(|| Load::new(metrics.clone(), Arc::clone(&blocked_nanos)));
            parking.spawn(park(Arc::clone(&parked), load));
        }
        parked.is_quiet.send_replace(true);
        while parking.join_next().await.is_some() {}
        // Tokio counted the parked workers as busy, so this sample is discarded.
        load.sample();
    }
}

/// Parks the worker that runs this task.
async fn park(parked: Arc<ParkedWorkers>, load: Option<Load>) {
    // Other workers cannot steal this worker's deferred tasks or the task in its LIFO slot. `block_in_place` moves
    // them to a queue that they can steal from. It also offers this worker's core to another thread, which
    // sometimes takes it; then this task tries again.
    loop {
        tokio::task::block_in_place(|| ());
        if has_core() {
            break;
        }
        tokio::task::yield_now().await;
    }
    parked.sleep(load);
}

/// Wakes a sleeping worker, so that it steals this worker's tasks. Returns an empty task that is queued behind
/// them. Once it has finished, the wakeup is known to have worked.
fn wake_another_worker() -> JoinHandle<()> {
    let last_queued = tokio::spawn(std::future::ready(()));
    // This task displaces the first one from the LIFO slot, which makes tokio wake a worker.
    tokio::spawn(std::future::ready(()));
    last_queued
}

/// Whether this thread still owns a worker's core. Without one, `yield_now` wakes the task immediately.
fn has_core() -> bool {
    let woken = Arc::new(WakeFlag::default());
    let waker = Waker::from(Arc::clone(&woken));
    let yields = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
    yields.is_pending() && !woken.0.load(Ordering::Relaxed)
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Measures the utilization of a runtime's workers.
struct Load {
    metrics: RuntimeMetrics,
    /// Nanoseconds that the runtime counts as busy time, but that workers spent blocked on disk I/O.
    blocked_nanos: Arc<AtomicU64>,
    at: Instant,
    busy: Duration,
    park_events: u64,
}

impl Load {
    fn new(metrics: RuntimeMetrics, blocked_nanos: Arc<AtomicU64>) -> Self {
        let mut load =
            Self { metrics, blocked_nanos, at: Instant::now(), busy: Duration::ZERO, park_events: 0 };
        load.sample();
        load
    }

    /// Returns the workers' total busy time since the last sample, as a fraction of the elapsed time. A worker that
    /// has been in a single task for the whole interval counts as busy.
    fn sample(&mut self) -> f64 {
        let (mut busy, mut park_events, mut is_any_parked) = (Duration::ZERO, 0, false);
        for worker in 0..self.metrics.num_workers() {
            busy += self.metrics.worker_total_busy_duration(worker);
            let parks = self.metrics.worker_park_unpark_count(worker);
            // The counter increases on both park and unpark.
            is_any_parked |= parks % 2 == 1;
            park_events += parks;
        }
        let busy = busy.saturating_sub(Duration::from_nanos(self.blocked_nanos.load(Ordering::Relaxed)));
        let now = Instant::now();
        let elapsed = now.duration_since(self.at);
        let worked = busy.saturating_sub(self.busy);
        let is_stuck = park_events == self.park_events && worked.is_zero() && !is_any_parked;
        (self.at, self.busy, self.park_events) = (now, busy, park_events);
        if is_stuck { 1.0 } else { worked.as_secs_f64() / elapsed.as_secs_f64().max(1e-9) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    /// Returns a runtime whose spare workers are parked.
    fn parked_runtime() -> (tokio::runtime::Runtime, SpareWorkers) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build().unwrap();
        let spare = SpareWorkers::start(runtime.handle());
        while !has_one_active_worker(&runtime) {
            thread::sleep(SAMPLE_INTERVAL);
        }
        (runtime, spare)
    }

    /// Whether only one worker is active, so that the others' park counters do not change.
    fn has_one_active_worker(runtime: &tokio::runtime::Runtime) -> bool {
        let metrics = runtime.metrics();
        let parks = || (0..3).map(|worker| metrics.worker_park_count(worker)).collect::<Vec<_>>();
        let before = parks();
        for _ in 0..50 {
            let (done, is_done) = mpsc::sync_channel(1);
            runtime.spawn(async move {
                let others: Vec<_> = (0..4).map(|_| tokio::spawn(tokio::task::yield_now())).collect();
                for other in others {
                    other.await.unwrap();
                }
                done.send(()).unwrap();
            });
            is_done.recv().unwrap();
        }
        parks().iter().zip(&before).filter(|(now, before)| now != before).count() == 1
    }

    #[test]
    fn the_last_worker_runs_tasks_from_every_source() {
        let (runtime, _spare) = parked_runtime();
        let (sender, receiver) = mpsc::sync_channel(2);
        let from_outside = sender.clone();
        runtime.spawn(async move { from_outside.send("spawned outside").unwrap() });
        assert_eq!(receiver.recv().unwrap(), "spawned outside");
        runtime.spawn(async move {
            tokio::task::spawn_blocking(|| ()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            sender.send("woken by a thread and a timer").unwrap();
        });
        assert_eq!(receiver.recv().unwrap(), "woken by a thread and a timer");
    }

    #[test]
    fn blocking_the_last_worker_releases_the_others() {
        let (runtime, _spare) = parked_runtime();
        let (sender, receiver) = mpsc::sync_channel(2);
        // Only another worker can end this task.
        let held = runtime.spawn(async move { receiver.recv().unwrap() });
        runtime.spawn(async move { sender.send(7).unwrap() });
        assert_eq!(runtime.block_on(held).unwrap(), 7);
    }

    #[test]
    fn no_task_is_stranded_on_a_parked_worker() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        for round in 0..2000 {
            let parked = Arc::new(ParkedWorkers::default());
            parked.state.lock().should_park = true;
            let (done, is_done) = mpsc::sync_channel(3);
            let parking = runtime.spawn({
                let parked = Arc::clone(&parked);
                async move {
                    for _ in 0..round % 3 {
                        tokio::task::yield_now().await;
                    }
                    park(parked, None).await;
                }
            });
            for _ in 0..3 {
                let done = done.clone();
                runtime.spawn(async move {
                    for _ in 0..round % 7 {
                        tokio::task::yield_now().await;
                    }
                    tokio::spawn(tokio::task::yield_now()).await.unwrap();
                    done.send(()).unwrap();
                });
            }
            let run = (0..3).filter(|_| is_done.recv_timeout(Duration::from_secs(10)).is_ok()).count();
            parked.state.lock().is_closed = true;
            parked.changed.notify_all();
            assert_eq!(run, 3, "a task is stranded on the parked worker");
            runtime.block_on(parking).unwrap();
        }
    }

    /// Returns a runtime with two idle workers that are about to sleep. Each one continues when its sender is
    /// dropped. Tokio lets only one of them search for work, usually the first.
    fn runtime_about_to_sleep() -> (tokio::runtime::Runtime, [mpsc::SyncSender<()>; 2]) {
        let (arrived, arrivals) = mpsc::sync_channel(0);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .on_thread_park(move || {
                let (gate, opened) = mpsc::sync_channel(0);
                if arrived.send(gate).is_ok() {
                    opened.recv().unwrap_err();
                }
            })
            .build()
            .unwrap();
        (runtime, [arrivals.recv().unwrap(), arrivals.recv().unwrap()])
    }

    #[test]
    fn a_worker_that_misses_the_wakeup_still_takes_the_parked_workers_tasks() {
        let is_second_delayed = || {
            let (runtime, [first, second]) = runtime_about_to_sleep();
            let spare = SpareWorkers(Arc::new(ParkedWorkers::default()));
            spare.0.state.lock().should_park = true;
            let (report, reports) = mpsc::sync_channel(2);
            let parked = Arc::clone(&spare.0);
            runtime.spawn(async move {
                let mut parking = pin!(park(parked, None));
                // A retry of `park` runs the queued task, so each attempt queues one.
                std::future::poll_fn(|context| {
                    let queued = report.clone();
                    tokio::spawn(async move { queued.send("ran").is_ok() });
                    report.send("parking").ok();
                    parking.as_mut().poll(context)
                })
                .await;
            });
            drop(first);
            let is_parking = reports.recv_timeout(Duration::from_secs(1)) == Ok("parking");
            let is_parked = is_parking && reports.recv_timeout(5 * SAMPLE_INTERVAL).is_err();
            drop(second);
            let mut later = std::iter::from_fn(|| reports.recv_timeout(Duration::from_secs(10)).ok());
            assert!(!is_parked || later.any(|report| report == "ran"), "the task is stranded");
            is_parked
        };
        assert!((0..100).any(|_| is_second_delayed()), "no worker was parked while the other was delayed");
    }

    #[test]
    fn parked_workers_do_not_block_shutdown() {
        let (runtime, spare) = parked_runtime();
        drop(spare);
        // Waits for the workers.
        drop(runtime);
    }
}
