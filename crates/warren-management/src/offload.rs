//! Runs long computations, such as serializing 100,000 queues, on blocking threads, where they do not delay
//! client connections. Only a few run at a time, because JSON takes many times the memory of the data.

use tokio::sync::Semaphore;

use crate::error::ApiError;

/// Permits for general jobs. There are two, so that one long job does not delay the short ones.
static GENERAL_PERMITS: Semaphore = Semaphore::const_new(2);
/// The permit for regular expression searches. They share one core and have their own queue, because the user
/// controls their cost.
static REGEX_SEARCH_PERMITS: Semaphore = Semaphore::const_new(1);

/// Runs a job when a permit is free. A job that has started keeps its permit until it finishes, even if the
/// client has disconnected.
///
/// # Errors
/// Returns 503 if the node is stopping.
pub(crate) async fn offload<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&GENERAL_PERMITS, job).await
}

/// Like [`offload`], but for a job that evaluates a user-supplied regular expression.
pub(crate) async fn offload_regex_search<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    run(&REGEX_SEARCH_PERMITS, job).await
}

async fn run<T: Send + 'static>(
    permits: &'static Semaphore,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let permit = permits.acquire().await.map_err(|_| ApiError::stopping())?;
    let running = tokio::task::spawn_blocking(move || {
        let result = job();
        drop(permit);
        result
    });
    running.await.map_err(|_| ApiError::stopping())
}
