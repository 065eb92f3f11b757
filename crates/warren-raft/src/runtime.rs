//! The tokio runtime for openraft, with timer coalescing: the timers of all groups fire at the same moments.

use std::sync::OnceLock;
use std::time::Duration;

use openraft::{AsyncRuntime, Instant as _, TokioRuntime};
use warren_store::simulation;

/// The interval to which timer deadlines are rounded up, so that one wakeup serves all groups.
const TIMER_GRANULARITY: Duration = Duration::from_millis(60);
/// The minimum duration of a sleep whose deadline is rounded.
const ROUNDING_MIN: Duration = Duration::from_millis(5);
/// The period to which periodic checks and heartbeats are aligned, because wakeups are most of an idle node's
/// cost.
const WAKEUP_PERIOD: Duration = Duration::from_millis(300);
/// How much earlier a pause may end to align with the cycle.
const EARLY_WAKEUP_MAX: Duration = Duration::from_millis(180);
/// The minimum duration of a pause that is aligned to the cycle.
pub(crate) const ALIGNED_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The duration below which a timer expires immediately. tokio sleeps for at least a millisecond, so the 1 us
/// sleep that openraft requests between two flush notifications would delay the second by that much.
const IMMEDIATE_THRESHOLD: Duration = Duration::from_micros(100);

/// The heartbeat interval that openraft is configured with.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);
/// Timeout for the response to a heartbeat. This is the longest time for which a response can still renew the
/// leader's lease.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1300);

/// The shortest election timeout that openraft is configured with.
pub(crate) const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(900);
/// An upper bound of the timeout that `network` gives a vote request on the slowest network.
const VOTE_TIMEOUT_MAX: Duration = Duration::from_secs(6);

type Instant = <TokioRuntime as AsyncRuntime>::Instant;

/// The async runtime that openraft uses, which wraps tokio and coalesces timers. See
/// [`openraft::RaftTypeConfig`].
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

/// Returns the time at which to wake a task that sleeps until `at`.
fn wake_at(at: Instant, now: Instant, timer_epoch: Instant) -> Instant {
    let ahead = at.saturating_duration_since(now);
    if ahead < IMMEDIATE_THRESHOLD {
        return timer_epoch;
    }
    if ahead < ROUNDING_MIN { at } else { rounded_up(at, timer_epoch, TIMER_GRANULARITY) }
}

fn rounded_up(at: Instant, timer_epoch: Instant, grid: Duration) -> Instant {
    let since = at.saturating_duration_since(timer_epoch);
    let beyond = Duration::from_nanos(u64::try_from(since.as_nanos() % grid.as_nanos()).unwrap_or_default());
    if beyond.is_zero() { at } else { at + (grid - beyond) }
}

/// Returns the time at which a pause of `duration` ends.
fn pause_deadline(duration: Duration, now: Instant, timer_epoch: Instant) -> Instant {
    if duration < ALIGNED_PAUSE_MIN {
        wake_at(now + duration, now, timer_epoch)
    } else {
        rounded_up(now + (duration - EARLY_WAKEUP_MAX), timer_epoch, WAKEUP_PERIOD)
    }
}

/// Returns the instant to which the timer grid and the cycle are aligned.
fn timer_epoch(now: Instant) -> Instant {
    static TIMER_EPOCH: OnceLock<Instant> = OnceLock::new();
    *TIMER_EPOCH.get_or_init(|| now)
}

/// Sleeps for approximately `duration`, so that periodic checks share wakeups.
///
/// A pause below 200 ms ends up to 60 ms late. A longer one ends on a boundary of the 300 ms cycle, up to 180
/// ms early or 120 ms late, so a loop that pauses for 200 to 480 ms runs once per cycle.
pub fn pause(duration: Duration) -> tokio::time::Sleep {
    let now = Instant::now();
    if simulation::is_on() {
        return TokioRuntime::sleep_until(now + duration);
    }
    TokioRuntime::sleep_until(pause_deadline(duration, now, timer_epoch(now)))
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Self::Sleep {
        if simulation::is_on() {
            // One process runs several simulations in turn, and the same seed must give the same run.
            return TokioRuntime::sleep_until(deadline);
        }
        let now = Instant::now();
        TokioRuntime::sleep_until(wake_at(deadline, now, timer_epoch(now)))
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        // openraft has no settings for these timeouts, and reuses other durations. On a slow network it would discard
        // every response, so a leader could never renew an expired lease, and no candidate could win.
        let duration = match duration {
            HEARTBEAT_INTERVAL => HEARTBEAT_TIMEOUT,
            ELECTION_TIMEOUT_MIN => VOTE_TIMEOUT_MAX,
            other => other,
        };
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn timers_are_coalesced_and_never_fire_early() {
        let timer_epoch = Instant::now();
        let now = timer_epoch + Duration::from_millis(1234);
        let times: Vec<Instant> = (30..90).map(|ms| now + Duration::from_millis(ms)).collect();
        let mut woken: Vec<Instant> = times.iter().map(|at| wake_at(*at, now, timer_epoch)).collect();
        assert!(times.iter().zip(&woken).all(|(at, woken)| woken >= at && *woken - *at < TIMER_GRANULARITY));
        woken.dedup();
        assert_eq!(woken.len(), 2);
    }

    #[test]
    fn checks_with_different_periods_share_a_cycle() {
        let timer_epoch = Instant::now();
        let late = Duration::from_millis(1);
        for period_ms in [200, 250, 300, 400] {
            let (mut now, mut rounds) = (timer_epoch + Duration::from_millis(77), Vec::new());
            for _ in 0..5 {
                now = pause_deadline(Duration::from_millis(period_ms), now, timer_epoch) + late;
                rounds.push((now - timer_epoch).as_millis());
            }
            let whole: Vec<u128> = (0..5).map(|round| rounds[0] + round * 300).collect();
            assert_eq!((rounds[0] % 300, rounds), (1, whole), "every {period_ms} ms");
        }
        let long = pause_deadline(Duration::from_secs(1), timer_epoch + late, timer_epoch);
        assert_eq!(long - timer_epoch, Duration::from_millis(900));
    }

    #[tokio::test]
    async fn a_microsecond_sleep_completes_immediately() {
        // The process's first sleep initializes the epoch that timers are aligned to.
        Runtime::sleep_until(Instant::now()).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        for _ in 0..3 {
            assert!(Runtime::sleep_until(Instant::now() + Duration::from_micros(1)).now_or_never().is_some());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let at = Instant::now() + Duration::from_millis(5);
        Runtime::sleep_until(at).await;
        assert!(Instant::now() >= at);
    }
}
