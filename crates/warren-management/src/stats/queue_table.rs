//! The full counts of many queues, from which a [`QueueInfo`] is built only on demand.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join;
use warren_broker::admin::{CatalogueReader, Counts, CountsTimeout, Operator, QueueInfo};
use warren_types::{QueueHost, QueueId};

use super::directory::{Directory, Entry};
use super::id_map::IdMap;
use super::stream_consumers::{count_by_stream, stream_activity};

/// The hosts' responses, which have yet to be indexed.
pub(crate) struct QueueResponses {
    reader: Arc<CatalogueReader>,
    responses: Vec<(QueueHost, Vec<Counts>)>,
    /// The only queues whose counts were requested, in order; `None` for all queues of the hosts.
    requested: Option<Vec<QueueId>>,
    stream_consumers: HashMap<QueueId, u32>,
}

impl QueueResponses {
    /// Requests the counts of the queues on `hosts`, and the stream protocol's consumers in `vhost`.
    pub(crate) async fn request(
        admin: &Operator,
        directory: &Directory,
        hosts: &[QueueHost],
        vhost: Option<&str>,
    ) -> Self {
        let (responses, activity) =
            join(admin.counts(hosts, CountsTimeout::Long), stream_activity(admin, directory, vhost)).await;
        Self {
            reader: admin.reader(),
            responses,
            requested: None,
            stream_consumers: count_by_stream(admin, &activity),
        }
    }

    /// Requests the counts of some queues, with the stream protocol's consumers.
    pub(crate) async fn request_some(admin: &Operator, queues: &[Entry<'_>]) -> Self {
        let has_streams = queues.iter().any(|entry| entry.class.is_stream());
        let activity = async { if has_streams { admin.stream_activity().await } else { Default::default() } };
        let (counts, activity) =
            join(Self::request_counts(admin, queues, CountsTimeout::Long), activity).await;
        Self { stream_consumers: count_by_stream(admin, &activity), ..counts }
    }

    /// Like [`Self::request_some`], without the stream protocol's consumers.
    pub(super) async fn request_counts(
        admin: &Operator,
        queues: &[Entry<'_>],
        timeout: CountsTimeout,
    ) -> Self {
        let hosted = Vec::from_iter(queues.iter().map(|entry| (entry.class.host, entry.id)));
        let mut requested = Vec::from_iter(queues.iter().map(|entry| entry.id));
        requested.sort_unstable();
        let responses = admin.counts_of(&hosted, timeout).await;
        Self {
            reader: admin.reader(),
            responses,
            requested: Some(requested),
            stream_consumers: HashMap::new(),
        }
    }

    /// Indexes the counts by queue. Call this on a blocking thread.
    pub(crate) fn into_table(self) -> QueueTable {
        let Self { reader, responses, requested, stream_consumers } = self;
        let responded = responses.iter().map(|(host, _)| *host).collect();
        let mut counts = IdMap::default();
        counts.reserve(responses.iter().map(|(_, counts)| counts.len()).sum());
        counts.extend(responses.into_iter().flat_map(|(_, counts)| counts).map(|one| (one.queue, one)));
        QueueTable { reader, responded, requested, counts, stream_consumers }
    }
}

/// The counts of the queues on some hosts. Consumer counts include the stream protocol.
pub(crate) struct QueueTable {
    reader: Arc<CatalogueReader>,
    responded: BTreeSet<QueueHost>,
    requested: Option<Vec<QueueId>>,
    counts: IdMap<Counts>,
    stream_consumers: HashMap<QueueId, u32>,
}

impl QueueTable {
    /// Returns a queue's counts, or `None` if they were not requested or its host did not respond.
    pub(crate) fn counts(&self, entry: &Entry<'_>) -> Option<Counts> {
        if self.requested.as_ref().is_some_and(|requested| requested.binary_search(&entry.id).is_err()) {
            return None;
        }
        let empty = || Counts { queue: entry.id, ..Counts::default() };
        let listed = self.counts.get(&entry.id).copied();
        let mut counts = listed.or_else(|| self.responded.contains(&entry.class.host).then(empty))?;
        if entry.class.is_stream() {
            counts.consumers += self.stream_consumers.get(&entry.id).copied().unwrap_or_default();
        }
        Some(counts)
    }

    /// Describes a queue, or returns `None` if it has been deleted in the meantime.
    pub(crate) fn info(&self, entry: &Entry<'_>) -> Option<QueueInfo> {
        Some(self.reader.queue_info(self.reader.spec_by_id(entry.id)?, self.counts(entry)))
    }
}
