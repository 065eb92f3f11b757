//! Caches the directory of queues and the latest snapshot of their counts, and refreshes both on a blocking
//! thread.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use warren_broker::admin::{CountsTimeout, Operator, StreamActivity};
use warren_types::QueueHost;

use super::census::{COUNTED_PER_REQUEST_MAX, Snapshot, Totals};
use super::directory::Directory;
use super::queue_table::QueueResponses;
use super::stream_consumers::count_by_stream;
use crate::error::ApiError;

/// How long a snapshot waits for other nodes' stream consumers. It waits as long for the queue counts.
const STREAM_CONSUMERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Each lock is held during a refresh, so that concurrent callers share its result. A refresh does not use
/// `offload`, where it would wait behind long listings.
#[derive(Default)]
pub(crate) struct QueueCache {
    directory: Arc<Mutex<Arc<Directory>>>,
    snapshot: Mutex<Option<Arc<Snapshot>>>,
}

impl QueueCache {
    /// Returns a directory that includes every change that this node has applied.
    ///
    /// # Errors
    /// Returns 503 if the node is stopping.
    pub(crate) async fn directory(&self, admin: &Operator) -> Result<Arc<Directory>, ApiError> {
        let revision = admin.revision();
        let mut directory = Arc::clone(&self.directory).lock_owned().await;
        // The revision can decrease when the catalogue is replaced.
        if directory.cursor().is_some_and(|cursor| (revision..=admin.revision()).contains(&cursor.revision)) {
            return Ok(Arc::clone(&directory));
        }
        let reader = admin.reader();
        // The job owns the guard, so its result is kept even if the client disconnects.
        let update = move || {
            *directory = Arc::new(directory.updated(&reader.queue_changes(directory.cursor())));
            Arc::clone(&directory)
        };
        spawn_blocking(update).await.map_err(|_| ApiError::stopping())
    }

    /// Returns a snapshot that is at most `age` old.
    ///
    /// # Errors
    /// Returns 503 if the node is stopping.
    pub(crate) async fn snapshot(&self, admin: &Operator, age: Duration) -> Result<Arc<Snapshot>, ApiError> {
        self.recent_snapshot(admin, |_| age).await
    }

    /// Like [`Self::snapshot`], for a caller that shows only sums. If many queues are in use, callers share a snapshot for
    /// up to [`SNAPSHOT_MAX_AGE`](super::SNAPSHOT_MAX_AGE).
    ///
    /// # Errors
    /// Returns 503 if the node is stopping.
    pub(crate) async fn totals(&self, admin: &Operator, age: Duration) -> Result<Arc<Snapshot>, ApiError> {
        self.recent_snapshot(admin, |last| last.max_age_for_totals(age)).await
    }

    /// Like [`Self::totals`], for one virtual host. If it has few queues, no others are counted.
    ///
    /// # Errors
    /// Returns 503 if the node is stopping.
    pub(crate) async fn vhost_totals(
        &self,
        admin: &Operator,
        vhost: &str,
        age: Duration,
    ) -> Result<Totals, ApiError> {
        let directory = self.directory(admin).await?;
        let queues = Vec::from_iter(directory.queues(vhost).take(COUNTED_PER_REQUEST_MAX + 1));
        if queues.len() > COUNTED_PER_REQUEST_MAX || !age.is_zero() {
            return Ok(self.totals(admin, age).await?.totals.get(vhost).copied().unwrap_or_default());
        }
        let table = QueueResponses::request_counts(admin, &queues, CountsTimeout::Short).await.into_table();
        Ok(Totals::of(queues.iter().map(|entry| (entry.name, table.counts(entry)))))
    }

    async fn recent_snapshot(
        &self,
        admin: &Operator,
        max_age: impl Fn(&Snapshot) -> Duration,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let requested = Instant::now();
        let mut last = self.snapshot.lock().await;
        if let Some(last) = last.as_ref().filter(|last| last.taken_at + max_age(last) >= requested) {
            return Ok(Arc::clone(last));
        }
        let snapshot = self.take_snapshot(admin, CountsTimeout::Short).await?;
        *last = Some(Arc::clone(&snapshot));
        Ok(snapshot)
    }

    /// Takes a snapshot without caching it, and without delaying other callers.
    pub(crate) async fn take_snapshot(
        &self,
        admin: &Operator,
        timeout: CountsTimeout,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let taken_at = Instant::now();
        let directory = self.directory(admin).await?;
        let stream_activity = async {
            if !directory.has_streams(None) {
                return StreamActivity::default();
            }
            let activity = tokio::time::timeout(STREAM_CONSUMERS_TIMEOUT, admin.stream_activity()).await;
            activity.unwrap_or_else(|_| admin.local_stream_activity())
        };
        // A shard without queues may still have the parked messages of deleted ones.
        let shards = admin.shards().into_iter().filter_map(|shard| shard.shard).map(QueueHost::Shard);
        let hosts = Vec::from_iter(BTreeSet::from_iter(directory.hosts(None).into_iter().chain(shards)));
        let (responses, activity) = join(admin.counts(&hosts, timeout), stream_activity).await;
        let stream_consumers = count_by_stream(admin, &activity);
        let build = move || Arc::new(Snapshot::new(taken_at, directory, &responses, &stream_consumers));
        spawn_blocking(build).await.map_err(|_| ApiError::stopping())
    }
}
