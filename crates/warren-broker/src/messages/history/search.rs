//! Searches a history in small steps, so that the caller can pause between them.

use warren_message::Matcher;
use warren_proto::operate::history::{HistoryFilter, HistoryListing, ListHistory, SummarizeHistory};
use warren_types::{QueueId, UnixMillis};

use super::entries::list_entries;
use super::source::HistorySource;
use crate::messages::browse::WORK_LIMIT;
use crate::messages::scan::{CHUNK_BYTES, CHUNK_MESSAGES, WorkLimit};
use crate::session::Sessions;

const STEP: WorkLimit = WorkLimit { messages: CHUNK_MESSAGES as u64, bytes: CHUNK_BYTES, ..WORK_LIMIT };

/// A search in the entries up to a fixed time. Every method returns `None` if this node no longer serves the history.
pub(in crate::messages) struct HistorySearch {
    source: HistorySource,
    /// The latest time of removal that the search covers.
    pub(in crate::messages) until: UnixMillis,
}

impl HistorySearch {
    /// Without `until`, the search covers the entries that exist now.
    pub(in crate::messages) async fn open(
        sessions: &Sessions,
        queue: QueueId,
        until: Option<UnixMillis>,
    ) -> Option<Self> {
        let source = HistorySource::open(sessions, queue).await?;
        let totals = SummarizeHistory::totals(queue);
        let until = match until {
            Some(until) => until,
            None => {
                source.read(move |history| Ok(history.summarize(&totals).newest)).await?.unwrap_or_default()
            }
        };
        Some(Self { source, until })
    }

    /// Examines a chunk of entries from number `from`, and returns up to `count` matches.
    pub(in crate::messages) async fn step(
        &self,
        matcher: Matcher,
        from: u64,
        count: u32,
        body_max: u64,
    ) -> Option<HistoryListing> {
        let filter = HistoryFilter { until: Some(self.until), ..HistoryFilter::default() };
        let request = ListHistory { queue: self.source.history.queue, filter, from, count, body_max };
        self.source.read(move |history| list_entries(history, &request, &matcher, STEP)).await
    }
}
