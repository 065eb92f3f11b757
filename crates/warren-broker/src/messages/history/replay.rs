//! Replays entries of a history, on the node that leads its shard. It sends the messages to the destination's leader in
//! batches, and reads the next batch meanwhile. The destination's receipts make every step safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use tokio::time::Instant;
use warren_proto::operate::history::{
    AppendReplayed, Appended, CountDuplicates, HistoryReplayed, HistoryReply, HistoryRequest, ReplayHistory,
    ReplayedMessage,
};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_store::StoreError;
use warren_types::QueueHost;

use super::selection::Selection;
use super::source::{History, HistorySource};
use super::unread::{Batch, Unread};
use crate::session::Sessions;

/// The fewest messages that are offered to a queue that is nearly full.
const OFFER_MIN: usize = 16;
/// The limits of one request. Alarms are checked between requests.
const REQUEST_TIME: Duration = Duration::from_secs(1);
const REQUEST_BYTES: usize = 128 << 20;
/// How often, and at which interval, a batch is offered to a full queue that takes none of it.
const FULL_ATTEMPTS: u32 = 10;
const FULL_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a request does with the entries that it selects.
pub(super) enum Step {
    /// Counts them.
    Survey,
    /// Replays as many as one request may.
    Send,
    /// Erases the restored ones, if the history takes more than this.
    Reclaim { space_bytes: u64 },
}

pub(super) async fn run(
    sessions: &Arc<Sessions>,
    request: ReplayHistory,
    step: Step,
) -> Option<HistoryReply> {
    let source = HistorySource::for_replay(sessions, &request).await?;
    let (host, names) = {
        let catalogue = sessions.cluster.catalogue().read();
        // This node's catalogue may not have the destination yet.
        let (from, to) =
            (catalogue.current_or_deleted_queue(request.queue)?, catalogue.queue_by_id(request.to)?);
        (to.host, [Arc::clone(&from.name), Arc::clone(&to.name)])
    };
    let replay = Replay { sessions, source, host, request };
    let reply = match step {
        Step::Survey => {
            let survey = replay.select(|history, request, selection| selection.survey(history, request));
            survey.await.map(HistoryReply::Surveyed)
        }
        Step::Send => replay.run(names).await.map(HistoryReply::Replayed),
        Step::Reclaim { space_bytes } => replay.reclaim(space_bytes).await,
    };
    match reply {
        Ok(reply) => Some(reply),
        Err(Stop::Failed(reason)) => Some(HistoryReply::Failed(reason)),
        Err(Stop::NotServed) => None,
    }
}

enum Stop {
    NotServed,
    Failed(String),
}

struct Replay<'a> {
    sessions: &'a Arc<Sessions>,
    source: HistorySource,
    /// The destination's host.
    host: QueueHost,
    request: ReplayHistory,
}

impl Replay<'_> {
    /// Selects the entries, and passes them to `read` on a blocking thread.
    async fn select<T: Send + 'static>(
        &self,
        read: impl FnOnce(&History, &ReplayHistory, Selection) -> T + Send + 'static,
    ) -> Result<T, Stop> {
        let request = self.request.clone();
        let HistoryReply::Receipts(received) =
            self.ask(HistoryRequest::Receipts { queue: request.to, source: request.queue }).await?
        else {
            return Err(unexpected());
        };
        let select = move |history: &History| -> Result<T, StoreError> {
            Ok(read(history, &request, Selection::new(history, &request, received)))
        };
        self.source.read(select).await.ok_or(Stop::NotServed)
    }

    async fn reclaim(&self, space_bytes: u64) -> Result<HistoryReply, Stop> {
        let pin = self.request.pin.map_or(0, |pin| pin.id);
        let restored = self.select(|_, _, selection| selection.restored()).await?;
        let kept_bytes = self.source.reclaim(pin, restored, space_bytes).await.ok_or(Stop::NotServed)?;
        Ok(HistoryReply::Reclaimed { kept_bytes })
    }

    async fn run(&self, names: [Arc<str>; 2]) -> Result<HistoryReplayed, Stop> {
        let key = (self.request.queue, self.request.pin.map_or(0, |pin| pin.id));
        let due_times = self.sessions.due_times.take(key);
        let start = self.select(move |history, request, selection| {
            let mut progress =
                HistoryReplayed { before: selection.counts(request.from), ..HistoryReplayed::default() };
            // Later requests would count the same entries again.
            if request.from.is_none() && request.filter.search.is_empty() {
                progress.skipped = progress.before.present - selection.outstanding(None).count();
                if request.pin.is_none() {
                    progress.missing = selection.missing(history, &request.filter);
                }
            }
            (Unread::new(history, request, selection, due_times, names), progress)
        });
        let (mut unread, mut progress) = start.await?;
        let ReplayHistory { dry_run, filter, user_id, pin, .. } = &self.request;
        if *dry_run && filter.search.is_empty() && user_id.is_none() && pin.is_none() {
            return Ok(HistoryReplayed { replayed: unread.count(), ..progress });
        }
        let (mut batch, mut bytes, deadline) = (Batch::default(), 0, Instant::now() + REQUEST_TIME);
        let unsent = loop {
            let is_last = unread.first().is_none()
                || (bytes > 0 && (bytes >= REQUEST_BYTES || Instant::now() >= deadline));
            let request = self.request.clone();
            let read = self.source.read(move |history| {
                let next = if is_last { Batch::default() } else { unread.read(history, &request)? };
                Ok((unread, next))
            });
            let (unsent, read) = join(self.send(batch.messages, &mut progress, deadline), read).await;
            (unread, batch) = read.ok_or(Stop::NotServed)?;
            let mut unsent = unsent?;
            bytes += batch.read_bytes;
            if unsent.is_empty() {
                progress.forbidden_user_id = batch.forbidden_user_id.take();
            }
            if is_last || !unsent.is_empty() || progress.forbidden_user_id.is_some() {
                unsent.append(&mut batch.messages);
                break unsent;
            }
        };
        let request = self.request.clone();
        let finish = self.source.read(move |_| {
            (progress.left, progress.vanished) = (unread.count() + unsent.len() as u64, unread.vanished);
            let next = unsent.first().map(|entry| entry.position).or_else(|| unread.first());
            let Some(next) = next.filter(|_| !progress.is_full) else { return Ok((progress, None)) };
            let (next, next_due) = unread.cursor(&request, next);
            let after = unread.selection.counts(Some(next));
            Ok((HistoryReplayed { next: Some(next), next_due, after, ..progress }, Some(unread.due_times)))
        });
        let (progress, due_times) = finish.await.ok_or(Stop::NotServed)?;
        self.sessions.due_times.put(key, due_times.unwrap_or_default());
        if self.request.unparks && !*dry_run && self.source.history.view.has_parked() {
            // The receipts also cover an earlier request that has failed before this step.
            let returned = self.select(|_, _, selection| selection.returned()).await?;
            self.source.unpark(returned, 0).await.ok_or(Stop::NotServed)?;
        }
        Ok(progress)
    }

    /// Counts the messages of a dry run's batch that need no copy, and those that would be delivered again.
    async fn count_duplicates(&self, messages: &[ReplayedMessage]) -> Result<Appended, Stop> {
        let Some(selection) = self.request.selection().filter(|_| !messages.is_empty()) else {
            return Ok(Appended::default());
        };
        let origins = messages.iter().map(|entry| entry.origin_in(self.request.queue)).collect();
        // The time differs for each run.
        let run = self.source.history.unexpired_from.0;
        let batch = CountDuplicates { queue: self.request.to, selection, run, origins };
        match self.ask(HistoryRequest::CountDuplicates(batch)).await? {
            HistoryReply::Appended(counts) => Ok(counts),
            _ => Err(unexpected()),
        }
    }

    /// Appends a batch. Returns the messages that a full queue has not taken in time.
    async fn send(
        &self,
        mut messages: Vec<ReplayedMessage>,
        progress: &mut HistoryReplayed,
        deadline: Instant,
    ) -> Result<Vec<ReplayedMessage>, Stop> {
        if self.request.dry_run {
            let Appended { duplicates, repeated, .. } = self.count_duplicates(&messages).await?;
            progress.repeated += repeated;
            progress.replayed += (messages.len() as u64).saturating_sub(duplicates);
            progress.duplicates += duplicates;
            return Ok(Vec::new());
        }
        let (queue, source, ttl_ms) = (self.request.to, self.request.queue, self.source.history.ttl_ms);
        let (mut refusals, mut offer) = (0, messages.len());
        while !messages.is_empty() {
            let batch = AppendReplayed {
                queue,
                source,
                ttl_ms,
                messages: messages.iter().take(offer).cloned().collect(),
                selection: self.request.selection(),
            };
            let HistoryReply::Appended(Appended {
                appended,
                skipped,
                oversized,
                superseded,
                duplicates,
                repeated,
            }) = self.ask(HistoryRequest::Append(batch)).await?
            else {
                return Err(unexpected());
            };
            (progress.replayed, progress.skipped) =
                (progress.replayed + appended, progress.skipped + skipped);
            progress.oversized += oversized;
            progress.repeated += repeated;
            progress.superseded += superseded;
            progress.duplicates += duplicates;
            let taken = usize::try_from(appended + skipped + oversized + superseded + duplicates)
                .unwrap_or(usize::MAX);
            messages.drain(..taken.min(messages.len()));
            offer = taken.saturating_mul(2).max(OFFER_MIN);
            refusals = if taken == 0 { refusals + 1 } else { 0 };
            progress.is_full = refusals >= FULL_ATTEMPTS;
            if progress.is_full || (refusals == 0 && Instant::now() >= deadline) {
                break;
            }
            if refusals > 0 {
                // Consumers may make room.
                tokio::time::sleep(FULL_RETRY_DELAY).await;
            }
        }
        Ok(messages)
    }

    /// Sends a request to the destination's leader.
    async fn ask(&self, request: HistoryRequest) -> Result<HistoryReply, Stop> {
        let remote = OperatorRequest::History(request.clone());
        let local = || async {
            super::receive(self.sessions, &request).await.map_or(Reply::NotServed, Reply::History)
        };
        match self.sessions.cluster.ask_host(self.host, &remote, local).await {
            Ok(Reply::History(HistoryReply::Failed(reason))) => Err(Stop::Failed(reason)),
            Ok(Reply::History(reply)) => Ok(reply),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(Stop::Failed(error.to_string())),
        }
    }
}

fn unexpected() -> Stop {
    Stop::Failed("unexpected response from the destination queue's node".to_owned())
}
