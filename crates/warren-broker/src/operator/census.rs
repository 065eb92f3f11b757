//! Requests the counts of many queues from their hosts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::{QueueHost, QueueId, QueueSpec};

use super::admin::{Counts, CountsTimeout};
use super::{CatalogueReader, Operator};

const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// A request for one queue costs about as much as this many queues in a host's list.
const QUEUES_PER_REQUEST: usize = 8;
/// A host with no more queues than this always sends its list, which needs no confirmation of its leadership.
const SHORT_LIST_MAX: usize = 128;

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
        Box::pin(self.request_counts(hosts.iter().map(|host| (*host, None)).collect(), timeout))
    }

    /// Like [`Self::counts`] for the hosts of these queues, at a cost that depends only on their number. The counts of
    /// other queues may be included or omitted.
    pub fn counts_of<'a>(
        &'a self,
        queues: &[(QueueHost, QueueId)],
        timeout: CountsTimeout,
    ) -> BoxFuture<'a, Vec<(QueueHost, Vec<Counts>)>> {
        let mut by_host = BTreeMap::<QueueHost, Vec<QueueId>>::new();
        queues.iter().for_each(|(host, queue)| by_host.entry(*host).or_default().push(*queue));
        let catalogue = self.broker.catalogue().read();
        let requests = by_host.into_iter().map(|(host, queues)| {
            let are_few =
                catalogue.queue_count_of_host(host) > SHORT_LIST_MAX.max(queues.len() * QUEUES_PER_REQUEST);
            // Only the list has the parked messages of deleted queues.
            let is_selective = are_few && queues.iter().all(|queue| catalogue.queue_by_id(*queue).is_some());
            (host, is_selective.then_some(queues))
        });
        Box::pin(self.request_counts(requests.collect(), timeout))
    }

    /// Asks each host for the counts of some queues, or of all.
    async fn request_counts(
        &self,
        requests: Vec<(QueueHost, Option<Vec<QueueId>>)>,
        timeout: CountsTimeout,
    ) -> Vec<(QueueHost, Vec<Counts>)> {
        let timeout = match timeout {
            CountsTimeout::Short => SHORT_TIMEOUT,
            CountsTimeout::Long => self.leader_timeout(),
        };
        let request = |(host, queues): (QueueHost, Option<Vec<QueueId>>)| async move {
            if !self.broker.is_admitting_clients() {
                return Some((host, self.replica_counts(host).await?));
            }
            Some((host, tokio::time::timeout(timeout, self.ask_host(host, queues)).await.ok()??))
        };
        join_all(requests.into_iter().map(request)).await.into_iter().flatten().collect()
    }

    async fn ask_host(&self, host: QueueHost, queues: Option<Vec<QueueId>>) -> Option<Vec<Counts>> {
        let session = self.broker.session(host);
        let Some(queues) = queues else {
            let SessionResponse::List(counts) = session.ask(SessionRequest::List).await? else { return None };
            return Some(counts);
        };
        let ask = |queue| session.ask(SessionRequest::Info { queue, uses: false, after_deaths: false });
        let mut all = Vec::with_capacity(queues.len());
        for response in join_all(queues.into_iter().map(ask)).await {
            match response {
                Some(SessionResponse::Info(counts)) => all.push(*counts),
                Some(SessionResponse::NoQueue) => {}
                Some(_) | None => return None,
            }
        }
        Some(all)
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
