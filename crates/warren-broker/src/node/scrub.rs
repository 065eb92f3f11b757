//! Scrubs the store in the background, at a limited rate.

use std::time::{Duration, Instant};

use tracing::{debug, warn};
use warren_raft::{blocking, pause};
use warren_store::{Store, StoreError};

/// The read rate, which is a few percent of a small cloud volume's throughput.
const BYTES_PER_S: f64 = 4.0 * 1024.0 * 1024.0;
/// The minimum pause after a step, which limits the I/O operations for many small streams.
const STEP_PAUSE_MIN: Duration = Duration::from_millis(10);
/// The delay of the first pass, during which the node catches up with its leaders.
const START_DELAY: Duration = Duration::from_secs(10);
/// The pause after a pass is this multiple of its duration, within the bounds below.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The delay before a failed step is retried once, so that a transient I/O error does not cause a rebuild.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Scrubs the store until it finds corruption. Cancel safe.
pub(super) async fn find_corruption(store: &Store) -> StoreError {
    pause(START_DELAY).await;
    loop {
        let started = Instant::now();
        match run_pass(store).await {
            Ok(()) => debug!(took = ?started.elapsed(), "scrub complete"),
            Err(error) if error.is_corruption() => return error,
            Err(error) => warn!(%error, "failed to scrub the store; retrying later"),
        }
        pause(started.elapsed().saturating_mul(PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

async fn run_pass(store: &Store) -> Result<(), StoreError> {
    let planned = store.clone();
    let mut pass = blocking(move || planned.begin_scrub()).await.map_err(|_| StoreError::ShutDown)?;
    let mut is_retry = false;
    loop {
        let store = store.clone();
        let step = blocking(move || (store.scrub(&mut pass), pass));
        let (result, rest) = step.await.map_err(|_| StoreError::ShutDown)?;
        let has_failed = result.is_err();
        let delay = match result {
            Ok(Some(bytes)) => Duration::from_secs_f64(bytes as f64 / BYTES_PER_S).max(STEP_PAUSE_MIN),
            Ok(None) => return Ok(()),
            Err(error) if is_retry => return Err(error),
            Err(_) => RETRY_DELAY,
        };
        (pass, is_retry) = (rest, has_failed);
        tokio::time::sleep(delay).await;
    }
}
