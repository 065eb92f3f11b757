//! Requests the counts of all queues from their hosts.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{QueueHost, QueueSpec};

use super::admin::{Counts, CountsTimeout};
use super::{CatalogueReader, Operator};

const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Counts all queues without building a `QueueInfo` for each.
impl Operator {
    /// Returns the catalogue's revision. Queue names and settings do not change unless the revision changes.
    pub fn revision(&self) -> u64 {
        self.broker.catalogue().current_revision()
    }

    /// Returns the counts from each of `hosts` that responds in time. A queue that its host omits is empty.
    pub fn counts<'a>(
        &'a self,
        hosts: &'a [QueueHost],
        timeout: CountsTimeout,
    ) -> BoxFuture<'a, Vec<(QueueHost, Vec<Counts>)>> {
        Box::pin(async move {
            let timeout = match timeout {
                CountsTimeout::Short => SHORT_TIMEOUT,
                CountsTimeout::Long => self.leader_timeout(),
            };
            let request = |host: QueueHost| async move {
                if !self.broker.is_admitting_clients() {
                    return Some((host, self.replica_counts(host).await?));
                }
                match tokio::time::timeout(timeout, self.broker.session(host).ask(SessionRequest::List)).await
                {
                    Ok(Some(SessionResponse::List(counts))) => Some((host, counts)),
                    Ok(_) | Err(_) => None,
                }
            };
            join_all(hosts.iter().copied().map(request)).await.into_iter().flatten().collect()
        })
    }

    /// Looks up a queue's definition by name.
    pub fn spec(&self, vhost: &str, name: &str) -> Option<Arc<QueueSpec>> {
        self.find(vhost, name).ok()
    }

    /// Returns a handle to the catalogue that can be moved to a blocking thread.
    pub fn reader(&self) -> Arc<CatalogueReader> {
        Arc::clone(&self.reader)
    }
}
