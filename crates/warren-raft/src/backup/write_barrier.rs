//! Briefly pauses writes to the shards that this node leads, so that snapshots of all shards are consistent.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum duration of a pause, so that writes resume even if the requesting node fails.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A node's write barrier. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WriteBarrier {
    until: Arc<watch::Sender<Option<Instant>>>,
    /// The sequence number of the latest pause. It prevents the timeout of an earlier pause from ending a
    /// later one.
    number: Arc<Mutex<u64>>,
}

impl Default for WriteBarrier {
    fn default() -> Self {
        Self { until: Arc::new(watch::Sender::new(None)), number: Arc::default() }
    }
}

impl WriteBarrier {
    /// Starts or extends a pause.
    pub(crate) fn begin(&self) {
        let current = {
            let mut number = self.number.lock();
            *number += 1;
            *number
        };
        self.until.send_replace(Some(Instant::now() + PAUSE_MAX));
        let pause = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(PAUSE_MAX).await;
            if *pause.number.lock() == current {
                pause.end();
            }
        });
    }

    /// Ends the pause.
    pub(crate) fn end(&self) {
        self.until.send_replace(None);
    }

    /// Waits until writes are not paused. Cancel safe.
    pub(crate) async fn wait(&self) {
        if self.until.borrow().is_none() {
            return;
        }
        let mut until = self.until.subscribe();
        // This cannot fail, because `self` owns the sender.
        drop(until.wait_for(Option::is_none).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pause_ends_on_request_or_by_timeout() {
        let pause = WriteBarrier::default();
        pause.wait().await;
        pause.begin();
        let waited = tokio::time::timeout(Duration::from_millis(20), pause.wait()).await;
        assert!(waited.is_err());
        pause.end();
        pause.wait().await;
        pause.begin();
        pause.wait().await;
    }
}
