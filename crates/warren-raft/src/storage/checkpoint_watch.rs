//! Detects a checkpoint that has stopped progressing. No log is purged meanwhile, so the disk fills.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long one step may take. A step writes a few dozen MiB at most.
const STALL_AFTER: Duration = Duration::from_secs(30);

/// The checkpoints that are in progress, or wait for another one.
#[derive(Debug, Default)]
pub(crate) struct CheckpointWatch(Mutex<Running>);

#[derive(Debug, Default)]
struct Running {
    next_id: u64,
    /// When each checkpoint began its current step.
    steps: BTreeMap<u64, Instant>,
}

/// A checkpoint, which ends when this is dropped.
pub(crate) struct WatchedCheckpoint<'a> {
    watch: &'a CheckpointWatch,
    id: u64,
}

impl CheckpointWatch {
    pub(crate) fn begin(&self) -> WatchedCheckpoint<'_> {
        let mut running = self.0.lock();
        let id = running.next_id;
        running.next_id += 1;
        running.steps.insert(id, Instant::now());
        WatchedCheckpoint { watch: self, id }
    }

    /// Returns for how long a stalled checkpoint has made no progress.
    pub(crate) fn stalled_for(&self) -> Option<Duration> {
        Some(self.longest_step()).filter(|step| *step >= STALL_AFTER)
    }

    /// Awaits work that depends on checkpoints. Drops it and returns `None` once a checkpoint is stalled.
    pub(crate) async fn unless_stalled<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            while self.stalled_for().is_none() {
                tokio::time::sleep(STALL_AFTER.saturating_sub(self.longest_step())).await;
            }
        };
        tokio::select! {
            biased;
            () = stalled => None,
            output = work => Some(output),
        }
    }

    fn longest_step(&self) -> Duration {
        self.0.lock().steps.values().min().map_or(Duration::ZERO, Instant::elapsed)
    }
}

impl WatchedCheckpoint<'_> {
    /// Records that a step has finished.
    pub(crate) fn advance(&self) {
        self.watch.0.lock().steps.insert(self.id, Instant::now());
    }
}

impl Drop for WatchedCheckpoint<'_> {
    fn drop(&mut self) {
        self.watch.0.lock().steps.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_checkpoint_is_not_stalled_while_its_steps_finish() {
        let watch = CheckpointWatch::default();
        let checkpoint = async {
            let watched = watch.begin();
            for _ in 0..10 {
                sleep(STALL_AFTER / 2).await;
                watched.advance();
            }
        };
        assert_eq!(watch.unless_stalled(checkpoint).await, Some(()));
        sleep(STALL_AFTER).await;
        assert_eq!(watch.stalled_for(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_checkpoint_is_reported_until_it_ends_although_others_progress() {
        let watch = CheckpointWatch::default();
        let stalled = watch.begin();
        assert_eq!(watch.unless_stalled(pending::<()>()).await, None);
        watch.begin().advance();
        assert_eq!(watch.stalled_for(), Some(STALL_AFTER));
        drop(stalled);
        assert_eq!(watch.stalled_for(), None);
    }
}
