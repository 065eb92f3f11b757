//! Reads one queue's history from the replica of its shard's leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use warren_proto::history::HistoryUsage;
use warren_proto::operate::history::{HistoryFilter, HistorySummary, ReplayHistory, SummarizeHistory};
use warren_proto::shard::StoredMessage;
use warren_queue::{HistoryView, PositionSet, QueueLane, Selected, has_unrecorded, stored_ranges};
use warren_raft::blocking;
use warren_store::{Replica, StoreError};
use warren_types::parking::ParkCauses;
use warren_types::{GroupId, Position, QueueHost, QueueId, UnixMillis};

use crate::clock;
use crate::messages::scan::{Inspector, ScannedMessage};
use crate::queues::hosts::HostInput;
use crate::queues::inspection::{HistoryCommand, Inspection, Uncommitted};
use crate::session::Sessions;

/// Maximum number of ranges whose parking one record ends.
const UNPARKED_RANGES_MAX: usize = 4096;
/// How long a listing waits for a shard. One that does not respond must not hold up the others.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

/// The entries that a history had when a request began.
pub(super) struct History {
    pub(super) queue: QueueId,
    pub(super) ttl_ms: u64,
    replica: Replica,
    pub(super) view: HistoryView,
    /// Earlier entries have expired, although the leader may not have erased them yet.
    pub(super) unexpired_from: UnixMillis,
}

impl History {
    /// Returns the entries from number `from` that match a filter, apart from its search.
    pub(super) fn select(&self, filter: &HistoryFilter, from: u64) -> impl Iterator<Item = Selected<'_>> {
        self.view.select(filter, from)
    }

    pub(super) fn summarize(&self, request: &SummarizeHistory) -> HistorySummary {
        self.view.summarize(request)
    }

    /// Returns the time before which the history may lack messages that have left the queue.
    pub(super) fn complete_since(&self) -> UnixMillis {
        if !self.replica.with_histories(|store| has_unrecorded(store, self.queue)) {
            return if self.ttl_ms > 0 { self.unexpired_from } else { UnixMillis(0) };
        }
        let oldest = self.select(&HistoryFilter::default(), 0).find(|entries| entries.cause.parked.is_none());
        oldest.map_or_else(clock::now, |entries| entries.time)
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

    pub(super) fn unexpired(&self, filter: &HistoryFilter) -> HistoryFilter {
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
        Self::open_pinned(sessions, queue, None, None).await
    }

    /// Like [`Self::open`], but first pins the history. The view includes the entries that have expired since the
    /// replay began.
    pub(super) async fn for_replay(sessions: &Sessions, replay: &ReplayHistory) -> Option<Self> {
        let pin = replay.pin.filter(|_| !replay.dry_run).map(|pin| pin.id);
        Self::open_pinned(sessions, replay.queue, pin, replay.pin.and_then(|pin| pin.not_before)).await
    }

    async fn open_pinned(
        sessions: &Sessions,
        queue: QueueId,
        pin: Option<u64>,
        not_before: Option<UnixMillis>,
    ) -> Option<Self> {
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
            if let Some(pin) = pin {
                notify(sessions, host, HistoryCommand::Pin { queue, pin }).await?;
            }
            erase(&inspector, queue, PositionSet::new()).await?;
            Some(inspector)
        };
        let (replica, now) = (cluster.raft().replica(shard)?, clock::now());
        let open = move || {
            let mut view = replica.with_histories(|store| HistoryView::new(store, queue));
            let limits = limits.or(view.limits());
            if limits.is_none() {
                view.retain_parked();
            }
            let ttl_ms = limits.map_or(0, |limits| limits.ttl_ms);
            let unexpired_from =
                not_before.unwrap_or(UnixMillis(now.0.saturating_add(1).saturating_sub(ttl_ms)));
            view.expire_before(unexpired_from);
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

    /// Ends the parking of messages that a queue has stored, and waits until that is committed. None of them has an entry
    /// number below `from`.
    pub(super) async fn unpark(&self, positions: PositionSet, from: u64) -> Option<()> {
        let describe = move |history: &History| {
            let parked = HistoryFilter { parked: Some(ParkCauses::ALL), ..HistoryFilter::default() };
            let (mut selected, mut described, mut missing) =
                (history.select(&parked, from), Vec::new(), positions.count());
            while let Some(entries) = selected.next().filter(|_| missing > 0) {
                for range in positions.within(entries.range) {
                    missing = missing.saturating_sub(range.count());
                    described.push((entries.cause.clone(), range));
                }
            }
            Ok(described)
        };
        let (queue, mut rest) = (self.history.queue, self.read(describe).await?.into_iter().peekable());
        while rest.peek().is_some() {
            let entries = rest.by_ref().take(UNPARKED_RANGES_MAX).collect();
            let command = |answer| Inspection::History(HistoryCommand::Unpark { queue, entries, answer });
            self.inspector.as_ref()?.request(command).await?;
        }
        Some(())
    }

    /// Erases the entries that a replay has restored, if the history takes more than `space_bytes`. Returns the space
    /// that it takes afterwards.
    pub(super) async fn reclaim(&self, pin: u64, restored: PositionSet, space_bytes: u64) -> Option<u64> {
        let (queue, usage) = (self.history.queue, self.history.view.usage());
        let kept = usage.messages.saturating_sub(restored.count());
        let command = |answer| HistoryCommand::Reclaim { queue, pin, restored, space_bytes, answer };
        let Uncommitted { result: (is_erased, bytes), committed } =
            self.inspector.as_ref()?.request(|answer| Inspection::History(command(answer))).await?;
        committed.await.ok()?;
        Some(if is_erased {
            HistoryUsage { bytes, ..usage }.scaled(kept, usage.messages).bytes
        } else {
            bytes
        })
    }
}

/// Returns the queues that the shards which this node leads list for a command, in ascending order.
pub(super) async fn list_queues(
    sessions: &Sessions,
    command: fn(oneshot::Sender<Vec<QueueId>>) -> HistoryCommand,
) -> Vec<QueueId> {
    let shards = sessions.hosts.entries().into_iter().filter(|(host, _)| matches!(host, QueueHost::Shard(_)));
    let requests = shards.map(|(_, handle)| async move {
        let (answer, response) = oneshot::channel();
        handle.inputs().send(HostInput::Inspect(Inspection::History(command(answer)))).await.ok()?;
        response.await.ok()
    });
    let responses = join_all(requests.map(|request| tokio::time::timeout(LISTING_TIMEOUT, request))).await;
    let mut queues = Vec::from_iter(responses.into_iter().flatten().flatten().flatten());
    queues.sort_unstable();
    queues
}

/// Sends a command that has no response.
pub(super) async fn notify(sessions: &Sessions, host: QueueHost, command: HistoryCommand) -> Option<()> {
    sessions.hosts.get(host)?.inputs().send(HostInput::Inspect(Inspection::History(command))).await.ok()
}

async fn erase(inspector: &Inspector, queue: QueueId, positions: PositionSet) -> Option<()> {
    inspector.request(|answer| Inspection::History(HistoryCommand::Erase { queue, positions, answer })).await
}
