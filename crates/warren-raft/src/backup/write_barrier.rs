//! Briefly pauses writes to the shards that this node leads, so that snapshots of all shards are consistent.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum duration of a pause, so that writes resume even if the requesting node fails.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// A node's write barrier. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct WriteBarrier {
    /// The end of the pause of each backup that has one, by backup ID. Backups may overlap.
    pauses: watch::Sender<BTreeMap<u64, Instant>>,
}

impl WriteBarrier {
    /// Starts or extends the pause of a backup.
    pub(crate) fn begin(&self, backup: u64) {
        let until = Instant::now() + PAUSE_MAX;
        self.pauses.send_modify(|pauses| {
            pauses.insert(backup, until);
        });
        let pauses = self.pauses.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until(until).await;
            pauses.send_modify(|pauses| pauses.retain(|_, end| *end > until));
        });
    }

    /// Ends the pause of a backup. Writes resume unless another backup has paused them too.
    pub(crate) fn end(&self, backup: u64) {
        self.pauses.send_if_modified(|pauses| pauses.remove(&backup).is_some());
    }

    /// Waits until writes are not paused. Cancel safe.
    pub(crate) async fn wait(&self) {
        if self.pauses.borrow().is_empty() {
            return;
        }
        // This cannot fail, because `self` owns the sender.
        drop(self.pauses.subscribe().wait_for(BTreeMap::is_empty).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn writes_resume_when_every_pause_has_ended_or_timed_out() {
        let barrier = WriteBarrier::default();
        let is_paused = || barrier.wait().now_or_never().is_none();
        assert!(!is_paused());
        barrier.begin(1);
        barrier.begin(2);
        barrier.end(1);
        assert!(is_paused());
        barrier.end(2);
        assert!(!is_paused());
        barrier.begin(3);
        barrier.wait().await;
    }
}
