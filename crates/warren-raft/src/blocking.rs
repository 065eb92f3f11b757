//! Runs blocking work off the runtime's threads. The simulator has only one thread, so there it runs inline.

use tokio::task::JoinError;
use warren_store::simulation;

/// Runs `work` on a blocking thread. Once polled, it runs to completion even if this future is dropped.
///
/// # Errors
/// Fails if the runtime is shutting down or `work` panicked.
pub async fn blocking<T, F>(work: F) -> Result<T, JoinError>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    if simulation::is_on() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
