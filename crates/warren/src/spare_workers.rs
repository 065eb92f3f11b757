//! Lets one worker thread of the runtime do all work while one suffices.
//!
//! A message passes through many tasks, and at nearly every step tokio wakes a second worker, which mostly finds
//! nothing to do: on a quiet node a sixth to a fifth of the CPU went there. Tokio wakes no worker that is busy, so
//! all but one are kept busy with a task that sleeps. One of these looks regularly at how much the last worker has
//! to do, and frees the others before it becomes too much.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The share of its time above which a worker that is alone gets help.
const BUSY: f64 = 0.75;
/// The share of one worker's time below which one suffices for the work of all.
const QUIET: f64 = 0.55;
/// The share below which looks are rarer: each wakes a thread.
const IDLE: f64 = 0.2;
/// How often the work of a worker that is alone is looked at.
const LOOK: Duration = Duration::from_millis(20);
const LOOK_IDLE: Duration = Duration::from_millis(100);
/// How long one worker must have sufficed before it is left alone.
const SETTLED: Duration = Duration::from_millis(500);

/// The workers of a runtime that may rest. All work again once this is dropped.
pub(crate) struct SpareWorkers(Arc<ParkedWorkers>);

impl SpareWorkers {
    /// Has the runtime's workers rest from now on whenever one suffices.
    pub(crate) fn of(runtime: &Handle) -> Self {
        let bed = Arc::new(ParkedWorkers::default());
        let workers = runtime.metrics().num_workers();
        if workers > 1 {
            runtime.spawn(send_to_rest(Arc::clone(&bed), workers));
        }
        Self(bed)
    }

    /// Whether one worker does everything.
    pub(crate) fn is_quiet(&self) -> watch::Receiver<bool> {
        self.0.is_quiet.subscribe()
    }

    /// Where a task counts the nanoseconds for which it has its worker wait for the disk: they are no reason to
    /// call another.
    pub(crate) fn waited(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.waited)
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
    /// Whether all workers but one rest.
    is_quiet: watch::Sender<bool>,
    /// Nanoseconds for which workers waited for something that is not work.
    waited: Arc<AtomicU64>,
}

#[derive(Default)]
struct State {
    /// Whether workers are to rest.
    rest: bool,
    /// Whether the runtime is about to end.
    is_closed: bool,
}

impl ParkedWorkers {
    /// Blocks this worker until it is needed. The one with a `load` decides when that is.
    fn sleep(&self, mut load: Option<Load>) {
        let mut state = self.state.lock();
        let mut look = LOOK;
        while state.rest && !state.is_closed {
            let Some(load) = &mut load else {
                self.changed.wait(&mut state);
                continue;
            };
            if !self.changed.wait_for(&mut state, look).timed_out() {
                continue;
            }
            let share = load.look();
            if share > BUSY {
                state.rest = false;
                self.is_quiet.send_replace(false);
                self.changed.notify_all();
            }
            look = if share < IDLE { LOOK_IDLE } else { LOOK };
        }
    }
}

async fn send_to_rest(bed: Arc<ParkedWorkers>, workers: usize) {
    let metrics = Handle::current().metrics();
    let waited = Arc::clone(&bed.waited);
    let mut load = Load::new(metrics.clone(), Arc::clone(&waited));
    while !bed.state.lock().is_closed {
        tokio::time::sleep(SETTLED).await;
        if load.look() > QUIET {
            continue;
        }
        bed.state.lock().rest = true;
        let mut resting = JoinSet::new();
        for spare in 1..workers {
            let load = (spare == 1).then(|| Load::new(metrics.clone(), Arc::clone(&waited)));
            resting.spawn(rest(Arc::clone(&bed), load));
        }
        bed.is_quiet.send_replace(true);
        while resting.join_next().await.is_some() {}
        // To tokio they were busy.
        load.look();
    }
}

/// Keeps the worker that runs this from all other work.
async fn rest(bed: Arc<ParkedWorkers>, load: Option<Load>) {
    // Tasks that have yielded to this worker, and the one that it would run next, are out of the others' reach. Tokio
    // moves them to the queue that all take from when a task says that it will block. It also offers this worker's
    // place to another thread, which is sometimes quick enough to take it.
    loop {
        tokio::task::block_in_place(|| ());
        if has_place() {
            break;
        }
        tokio::task::yield_now().await;
    }
    // The second task wakes a worker, which finds the others'. The first stays here, and has nothing to do.
    for _ in 0..2 {
        tokio::spawn(std::future::ready(()));
    }
    bed.sleep(load);
}

/// Whether this thread still has a worker's place. One without wakes tasks that yield at once.
fn has_place() -> bool {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let yields = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker));
    yields.is_pending() && !woken.0.load(Ordering::Relaxed)
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// How much a runtime's workers have to do.
struct Load {
    metrics: RuntimeMetrics,
    /// Nanoseconds that count as busy to the runtime, but were spent waiting.
    waited: Arc<AtomicU64>,
    at: Instant,
    busy: Duration,
    turns: u64,
}

impl Load {
    fn new(metrics: RuntimeMetrics, waited: Arc<AtomicU64>) -> Self {
        let mut load = Self { metrics, waited, at: Instant::now(), busy: Duration::ZERO, turns: 0 };
        load.look();
        load
    }

    /// The time that the workers together were busy since the last look, as a share of one worker's. One that has
    /// been in a single task all the while counts as busy.
    fn look(&mut self) -> f64 {
        let (mut busy, mut turns, mut is_any_parked) = (Duration::ZERO, 0, false);
        for worker in 0..self.metrics.num_workers() {
            busy += self.metrics.worker_total_busy_duration(worker);
            let parks = self.metrics.worker_park_unpark_count(worker);
            // Counts each time that the worker goes to sleep, and each that it wakes up.
            is_any_parked |= parks % 2 == 1;
            turns += parks;
        }
        let busy = busy.saturating_sub(Duration::from_nanos(self.waited.load(Ordering::Relaxed)));
        let now = Instant::now();
        let passed = now.duration_since(self.at);
        let worked = busy.saturating_sub(self.busy);
        let is_stuck = turns == self.turns && worked.is_zero() && !is_any_parked;
        (self.at, self.busy, self.turns) = (now, busy, turns);
        if is_stuck { 1.0 } else { worked.as_secs_f64() / passed.as_secs_f64().max(1e-9) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    /// A runtime whose spare workers rest.
    fn quiet() -> (tokio::runtime::Runtime, SpareWorkers) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(3).enable_all().build().unwrap();
        let spare = SpareWorkers::of(runtime.handle());
        while !is_one_left(&runtime) {
            thread::sleep(LOOK);
        }
        (runtime, spare)
    }

    /// Whether only one worker takes part: tokio's counter of the others stands still.
    fn is_one_left(runtime: &tokio::runtime::Runtime) -> bool {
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
    fn a_quiet_runtime_leaves_its_work_to_one_worker_whoever_brings_it() {
        let (runtime, _spare) = quiet();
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
    fn a_task_that_holds_the_last_worker_frees_the_others() {
        let (runtime, _spare) = quiet();
        let (sender, receiver) = mpsc::sync_channel(2);
        // Only another worker can end this task.
        let held = runtime.spawn(async move { receiver.recv().unwrap() });
        runtime.spawn(async move { sender.send(7).unwrap() });
        assert_eq!(runtime.block_on(held).unwrap(), 7);
    }

    #[test]
    fn nothing_stays_with_a_worker_that_goes_to_rest() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        for round in 0..2000 {
            let bed = Arc::new(ParkedWorkers::default());
            bed.state.lock().rest = true;
            let (done, is_done) = mpsc::sync_channel(3);
            let resting = runtime.spawn({
                let bed = Arc::clone(&bed);
                async move {
                    for _ in 0..round % 3 {
                        tokio::task::yield_now().await;
                    }
                    rest(bed, None).await;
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
            bed.state.lock().is_closed = true;
            bed.changed.notify_all();
            assert_eq!(run, 3, "the others wait for the worker that rests");
            runtime.block_on(resting).unwrap();
        }
    }

    #[test]
    fn resting_workers_do_not_hold_up_the_end() {
        let (runtime, spare) = quiet();
        drop(spare);
        // Waits for the workers.
        drop(runtime);
    }
}
