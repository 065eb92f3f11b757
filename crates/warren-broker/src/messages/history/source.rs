//! Reads one queue's history from the replica of its shard's leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use warren_proto::operate::history::{HistoryFilter, HistorySummary, SummarizeHistory};
use warren_proto::shard::StoredMessage;
use warren_queue::{HistoryView, PositionSet, QueueLane, Selected, stored_ranges};
use warren_raft::blocking;
use warren_store::{Replica, StoreError};
use warren_types::{GroupId, Position, QueueHost, QueueId, UnixMillis};

use crate::clock;
use crate::messages::scan::{Inspector, ScannedMessage};
use crate::queues::inspection::{HistoryCommand, Inspection};
use crate::session::Sessions;

/// The entries that a history had when a request began.
pub(super) struct History {
    pub(super) queue: QueueId,
    pub(super) ttl_ms: u64,
    replica: Replica,
    view: HistoryView,
    /// Earlier entries have expired, although the leader may not have erased them yet.
    unexpired_from: UnixMillis,
}

impl History {
    /// Returns the entries from number `from` that match a filter's times and reasons.
    pub(super) fn select(&self, filter: &HistoryFilter, from: u64) -> impl Iterator<Item = Selected<'_>> {
        self.view.select(&self.unexpired(filter), from)
    }

    pub(super) fn summarize(&self, request: &SummarizeHistory) -> HistorySummary {
        self.view.summarize(&self.unexpired(&HistoryFilter::default()), request)
    }

    /// See [`HistoryView::count_recorded`].
    pub(super) fn count_recorded(&self, filter: &HistoryFilter) -> u64 {
        self.view.count_recorded(&self.unexpired(filter))
    }

    /// Reads messages by their positions in the queue, lane by lane, and skips those that have been erased. If they
    /// exceed `max_bytes`, it returns the first ones, at least one, and false.
    pub(super) fn load(
        &self,
        positions: &PositionSet,
        mut max_bytes: usize,
    ) -> Result<(BTreeMap<Position, ScannedMessage>, bool), StoreError> {
        let mut found = BTreeMap::new();
        for (stored, ranges) in stored_ranges(self.queue, positions) {
            let lane = QueueLane { stored, last: Position(0), is_stream: false };
            let (messages, is_complete) =
                self.replica.load_archived(stored, &ranges, usize::MAX, max_bytes)?;
            for read in messages {
                max_bytes = max_bytes.saturating_sub(read.message.size());
                let (number, due_at, position) =
                    (lane.number(read.position), lane.due_time(&read), lane.position(read.position));
                found.insert(
                    position,
                    ScannedMessage { number, due_at, stored: StoredMessage { position, ..read } },
                );
            }
            if !is_complete {
                return Ok((found, false));
            }
        }
        Ok((found, true))
    }

    fn unexpired(&self, filter: &HistoryFilter) -> HistoryFilter {
        HistoryFilter { since: filter.since.max(Some(self.unexpired_from)), ..filter.clone() }
    }
}

/// A handle to a history on a shard that this node leads. Every method returns `None` once that has ended.
#[derive(Clone)]
pub(super) struct HistorySource {
    pub(super) history: Arc<History>,
    /// `None` in a held or fenced cluster, which runs no hosts.
    inspector: Option<Inspector>,
}

impl HistorySource {
    /// Takes a view of the history that includes every removal which the leader has decided so far.
    pub(super) async fn open(sessions: &Sessions, queue: QueueId) -> Option<Self> {
        let cluster = &sessions.cluster;
        if !cluster.is_read_only() {
            // A leader that has not applied the queue's deletion yet would leave out the deleted messages.
            cluster.linearize().await.ok()?;
        }
        let (host, limits) = {
            let catalogue = cluster.catalogue().read();
            (catalogue.current_or_deleted_queue(queue)?.host, catalogue.history_limits(queue))
        };
        let QueueHost::Shard(shard) = host else { return None };
        let inspector = if cluster.is_read_only() {
            cluster.raft().standby().led_groups().iter().find(|(led, _)| *led == GroupId::from(shard))?;
            None
        } else {
            let inspector = Inspector::on_host(sessions, host, queue)?;
            erase(&inspector, queue, PositionSet::new()).await?;
            Some(inspector)
        };
        let (replica, ttl_ms) = (cluster.raft().replica(shard)?, limits.map_or(0, |limits| limits.ttl_ms));
        let unexpired_from = UnixMillis(clock::now().0.saturating_add(1).saturating_sub(ttl_ms));
        let open = move || {
            let view = limits
                .map(|_| replica.with_histories(|store| HistoryView::new(store, queue)))
                .unwrap_or_default();
            History { queue, ttl_ms, replica, view, unexpired_from }
        };
        Some(Self { history: Arc::new(blocking(open).await.ok()?), inspector })
    }

    /// Runs `read` on a blocking thread.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&History) -> Result<T, StoreError> + Send + 'static,
    ) -> Option<T> {
        let history = Arc::clone(&self.history);
        let result = blocking(move || read(&history)).await.ok()?;
        result
            .inspect_err(
                |error| tracing::warn!(queue = %self.history.queue, %error, "failed to read a history"),
            )
            .ok()
    }

    /// Erases entries, and waits until that is committed.
    pub(super) async fn erase(&self, positions: PositionSet) -> Option<()> {
        erase(self.inspector.as_ref()?, self.history.queue, positions).await
    }
}

async fn erase(inspector: &Inspector, queue: QueueId, positions: PositionSet) -> Option<()> {
    inspector.request(|answer| Inspection::History(HistoryCommand::Erase { queue, positions, answer })).await
}
