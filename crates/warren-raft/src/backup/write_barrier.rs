//! Briefly pauses writes to the shards that this node leads, so that snapshots of all shards are consistent.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum length of a pause, in case the requesting node fails.
pub(crate) const LONGEST: Duration = Duration::from_secs(3);

/// A node's write barrier. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pause {
    until: Arc<watch::Sender<Option<Instant>>>,
    /// Numbers the pauses, so that the timeout of one does not end a later one.
    number: Arc<Mutex<u64>>,
}

impl Default for Pause {
    fn default() -> Self {
        Self { until: Arc::new(watch::Sender::new(None)), number: Arc::default() }
    }
}

impl Pause {
    /// Starts or extends a pause.
    pub(crate) fn begin(&self) {
        let mine = {
            let mut number = self.number.lock();
            *number += 1;
            *number
        };
        self.until.send_replace(Some(Instant::now() + LONGEST));
        let pause = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LONGEST).await;
            if *pause.number.lock() == mine {
                pause.end();
            }
        });
    }

    /// Ends the pause.
    pub(crate) fn end(&self) {
        self.until.send_replace(None);
    }

    /// Waits until writes are not paused. Cancel safe.
    pub(crate) async fn over(&self) {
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
    async fn a_pause_ends_when_it_is_told_to_or_when_nobody_does() {
        let pause = Pause::default();
        pause.over().await;
        pause.begin();
        let waited = tokio::time::timeout(Duration::from_millis(20), pause.over()).await;
        assert!(waited.is_err());
        pause.end();
        pause.over().await;
        pause.begin();
        pause.over().await;
    }
}
