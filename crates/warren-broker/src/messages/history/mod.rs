//! Answers requests about the histories on this node's hosts. Entries are read from the replica on a blocking thread, so
//! the host handles only erasures and replayed batches.

mod entries;
pub(crate) mod pressure;
mod purge;
mod replay;
pub(crate) mod retry;
pub(crate) mod sample;
pub(super) mod search;
mod selection;
mod source;
mod unread;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_proto::operate::history::{HistoryReply, HistoryRequest, SummarizeHistory};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_queue::ControlError;
use warren_types::history::{HistoryLimits, Pressure};
use warren_types::{QueueHost, QueueId};

pub use self::purge::Purge;
use self::replay::Step;
use self::source::{HistorySource, notify};
use super::scan::Inspector;
use crate::queues::inspection::{HistoryCommand, Inspection, Uncommitted};
use crate::session::Sessions;

/// How long a request waits for a new leader to load a queue, and the pause between its attempts.
const LOADING_TIMEOUT: Duration = Duration::from_secs(10);
const LOADING_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Handles a request. Returns `None` if this node does not serve the host, or stops serving it.
pub(super) async fn handle_request(
    sessions: &Arc<Sessions>,
    request: HistoryRequest,
) -> Option<HistoryReply> {
    match request {
        HistoryRequest::List(list) => {
            let source = HistorySource::open(sessions, list.queue).await?;
            entries::list(source, list).await.map(HistoryReply::Listed)
        }
        HistoryRequest::Erase(erase) => {
            let source = HistorySource::open(sessions, erase.queue).await?;
            entries::erase(source, erase).await.map(HistoryReply::Erased)
        }
        HistoryRequest::Summarize(request) => {
            let source = HistorySource::open(sessions, request.queue).await?;
            source.read(move |history| Ok(history.summarize(&request))).await.map(HistoryReply::Summary)
        }
        HistoryRequest::Replay(request) => replay::run(sessions, request, Step::Send).await,
        HistoryRequest::Survey(request) => replay::run(sessions, request, Step::Survey).await,
        HistoryRequest::Reclaim { replay, space_bytes } => {
            replay::run(sessions, replay, Step::Reclaim { space_bytes }).await
        }
        HistoryRequest::Unpin { queue, pin } => {
            let host = sessions.cluster.catalogue().read().current_or_deleted_queue(queue)?.host;
            notify(sessions, host, HistoryCommand::Unpin { queue, pin }).await?;
            Some(HistoryReply::Unpinned)
        }
        request @ (HistoryRequest::Append(_)
        | HistoryRequest::Receipts { .. }
        | HistoryRequest::CountDuplicates(_)) => receive(sessions, &request).await,
        HistoryRequest::Park(batch) => {
            let command = |answer| HistoryCommand::Park { batch: batch.clone(), answer };
            let failure = |error| {
                HistoryReply::Failed(format!(
                    "failed to park messages: {}",
                    match error {
                        ControlError::NoQueue => "the queue has been deleted",
                        ControlError::Loading => "the leader is still loading the queue",
                        ControlError::Stream | ControlError::NotGrouped | ControlError::Unsupported =>
                            "the queue does not park",
                    }
                ))
            };
            Some(
                commit(sessions, batch.queue, command).await?.map_or_else(failure, |()| HistoryReply::Parked),
            )
        }
        HistoryRequest::Shrink { shard, keep_bytes, is_memory, keep_evictable_bytes } => {
            let pressure = if is_memory { Pressure::IndexSize } else { Pressure::Disk };
            let shrink = HistoryCommand::Shrink { queues: None, keep_bytes, pressure };
            notify(sessions, QueueHost::Shard(shard), shrink).await?;
            if let Some(keep_bytes) = keep_evictable_bytes {
                let evict = HistoryCommand::Evict { queues: None, keep_bytes, pressure };
                notify(sessions, QueueHost::Shard(shard), evict).await?;
            }
            Some(HistoryReply::Shrinking)
        }
    }
}

/// Returns the limits of the entries that a queue still has, although it has lost its policy.
pub(crate) async fn recorded_limits(sessions: &Arc<Sessions>, queue: QueueId) -> Option<HistoryLimits> {
    let host = sessions.cluster.catalogue().read().queue_by_id(queue)?.host;
    let QueueHost::Shard(shard) = host else { return None };
    if let Some(replica) = sessions.cluster.raft().replica(shard) {
        return replica.with_histories(|store| store.index(queue)?.limits());
    }
    let request = OperatorRequest::History(HistoryRequest::Summarize(SummarizeHistory::totals(queue)));
    // A node without a replica is not the leader.
    match sessions.cluster.ask_host(host, &request, || async { Reply::NotServed }).await {
        Ok(Reply::History(HistoryReply::Summary(summary))) => summary.limits,
        _ => None,
    }
}

/// Returns whether this node's replica shows that a replay has pinned a queue's history.
pub(crate) fn is_pinned(sessions: &Sessions, queue: QueueId) -> bool {
    let host = sessions.cluster.catalogue().read().current_or_deleted_queue(queue).map(|spec| spec.host);
    let Some(QueueHost::Shard(shard)) = host else { return false };
    let replica = sessions.cluster.raft().replica(shard);
    replica.is_some_and(|replica| replica.with_histories(|store| warren_queue::is_pinned(store, queue)))
}

/// Returns those deleted queues of a shard that this node leads which have no parked messages, and will get none.
pub(crate) async fn without_parked(
    sessions: &Sessions,
    host: QueueHost,
    mut queues: Vec<QueueId>,
) -> Option<Vec<QueueId>> {
    let QueueHost::Shard(shard) = host else { return Some(queues) };
    let replica = sessions.cluster.raft().replica(shard)?;
    let has_none = |queue: &QueueId| replica.with_histories(|store| store.parked(*queue).is_empty());
    queues.retain(has_none);
    if !queues.is_empty() {
        let (answer, closed) = tokio::sync::oneshot::channel();
        notify(sessions, host, HistoryCommand::Close { queues: queues.clone(), answer }).await?;
        closed.await.ok()?;
        queues.retain(has_none);
    }
    Some(queues)
}

/// Handles the requests to the destination of a replay.
async fn receive(sessions: &Sessions, request: &HistoryRequest) -> Option<HistoryReply> {
    if let HistoryRequest::Append(batch) = request {
        let command = |answer| HistoryCommand::Append { batch: batch.clone(), answer };
        return Some(
            commit(sessions, batch.queue, command).await?.map_or_else(failure, HistoryReply::Appended),
        );
    }
    if let HistoryRequest::CountDuplicates(batch) = request {
        let command = |answer| HistoryCommand::CountDuplicates { batch: batch.clone(), answer };
        return Some(
            commit(sessions, batch.queue, command).await?.map_or_else(failure, HistoryReply::Appended),
        );
    }
    let &HistoryRequest::Receipts { queue, source } = request else { return None };
    let command = |answer| HistoryCommand::Receipts { queue, source, answer };
    Some(commit(sessions, queue, command).await?.map_or_else(failure, HistoryReply::Receipts))
}

/// Executes a command once the queue is loaded, and waits until it is committed.
async fn commit<T>(
    sessions: &Sessions,
    queue: QueueId,
    command: impl Fn(tokio::sync::oneshot::Sender<Uncommitted<Result<T, ControlError>>>) -> HistoryCommand,
) -> Option<Result<T, ControlError>> {
    let (inspector, deadline) = (Inspector::new(sessions, queue)?, Instant::now() + LOADING_TIMEOUT);
    loop {
        let Uncommitted { result, committed } =
            inspector.request(|answer| Inspection::History(command(answer))).await?;
        committed.await.ok()?;
        if !matches!(result, Err(ControlError::Loading)) || Instant::now() >= deadline {
            return Some(result);
        }
        tokio::time::sleep(LOADING_RETRY_DELAY).await;
    }
}

fn failure(error: ControlError) -> HistoryReply {
    let reason = match error {
        ControlError::NoQueue => "the destination queue has been deleted",
        ControlError::Stream => "the destination is a stream",
        ControlError::Loading | ControlError::NotGrouped | ControlError::Unsupported => {
            "the leader is still loading the destination queue"
        }
    };
    HistoryReply::Failed(reason.to_owned())
}
