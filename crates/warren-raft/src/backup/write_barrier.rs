//! Holds back new records of the shards that this node leads, for a moment: copies of all shards that are taken
//! meanwhile show one moment of the cluster.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// Longest pause. Whoever asked for it may be gone.
pub(crate) const LONGEST: Duration = Duration::from_secs(3);

/// A node's pause. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pause {
    until: Arc<watch::Sender<Option<Instant>>>,
    /// Counts the pauses, so that none ends a later one.
    number: Arc<Mutex<u64>>,
}

impl Default for Pause {
    fn default() -> Self {
        Self { until: Arc::new(watch::Sender::new(None)), number: Arc::default() }
    }
}

impl Pause {
    /// Begins a pause, or prolongs it.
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

    /// Ends it.
    pub(crate) fn end(&self) {
        self.until.send_replace(None);
    }

    /// Waits until there is none. Cancel safe.
    pub(crate) async fn over(&self) {
        if self.until.borrow().is_none() {
            return;
        }
        let mut until = self.until.subscribe();
        // The sender is alive as long as this is.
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
