//! Writes the log on the async runtime while the load is low. A single worker then handles all the work, and
//! handing writes to the log writer thread would only add latency.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use warren_store::InlineWriter;

/// How long to wait before writing inline again after the log writer thread has taken over.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Writes the log inline whenever `is_quiet` is true and the disk is fast, until the store stops accepting
/// writes. `waited` accumulates the nanoseconds that a worker spends waiting for the disk.
pub(super) async fn write(log: InlineWriter, mut is_quiet: watch::Receiver<bool>, waited: Arc<AtomicU64>) {
    while is_quiet.wait_for(|is_quiet| *is_quiet).await.is_ok() {
        if log.is_fast() && !write_while_quiet(&log, &is_quiet, &waited).await {
            return;
        }
        log.release();
        sleep(RETRY_DELAY).await;
    }
}

/// Writes the log inline while the load is low and the disk is fast. Returns true if the log writer thread
/// should take over, or false if the store has stopped.
async fn write_while_quiet(log: &InlineWriter, is_quiet: &watch::Receiver<bool>, waited: &AtomicU64) -> bool {
    let mut is_unsealed = false;
    loop {
        let called = poll_fn(|context| log.poll_pending(context));
        let is_called = if is_unsealed {
            timeout(InlineWriter::SEAL_IDLE_TIMEOUT, called).await
        } else {
            Ok(called.await)
        };
        match is_called {
            Ok(true) => {}
            Ok(false) => return false,
            Err(_) => {
                log.seal();
                is_unsealed = false;
                continue;
            }
        }
        // Let other tasks run first, so that a leader's entries are in flight to its followers while this
        // task waits for the disk.
        tokio::task::yield_now().await;
        if !*is_quiet.borrow() || !log.is_fast() {
            return true;
        }
        let took = log.write().as_nanos();
        waited.fetch_add(u64::try_from(took).unwrap_or(u64::MAX), Ordering::Relaxed);
        is_unsealed = true;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::thread;

    use tokio::sync::oneshot;
    use warren_store::{Store, StoreOptions};
    use warren_types::GroupId;

    use super::*;

    /// Returns whether the next write is performed by the log writer thread.
    async fn uses_writer_thread(store: &Store) -> bool {
        let (sender, receiver) = oneshot::channel();
        let done = move |_| sender.send(thread::current().name() == Some("log-writer")).unwrap();
        store.log(GroupId(1)).unwrap().save_vote(bytes::Bytes::new(), Box::new(done));
        timeout(Duration::from_secs(30), receiver).await.unwrap().unwrap()
    }

    #[tokio::test]
    async fn the_runtime_writes_the_log_while_it_is_quiet() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), StoreOptions::default()).unwrap();
        let (is_quiet, waited) = (watch::Sender::new(false), Arc::new(AtomicU64::new(0)));
        let writes = tokio::spawn(write(store.inline_writer(), is_quiet.subscribe(), Arc::clone(&waited)));
        assert!(uses_writer_thread(&store).await);
        assert_eq!(waited.load(Ordering::Relaxed), 0);
        is_quiet.send_replace(true);
        while uses_writer_thread(&store).await {
            sleep(Duration::from_millis(5)).await;
        }
        assert!(waited.load(Ordering::Relaxed) > 0);
        is_quiet.send_replace(false);
        assert!(uses_writer_thread(&store).await);
        is_quiet.send_replace(true);
        store.shutdown();
        timeout(Duration::from_secs(30), writes).await.expect("it ends with the store").unwrap();
    }
}
