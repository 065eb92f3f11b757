//! Runs one request of a replay across the current and the deleted queues of a name.
//!
//! The first request pins and counts the selection. The cursor carries the count of the rest, and each later request
//! compares it with what it finds, so that no entry disappears unreported.

use std::sync::Arc;
use std::time::Duration;

use warren_proto::operate::history::{
    EntryCounts, HistoryReply, HistoryRequest, HistorySurvey, ReplayHistory, ReplayPin,
};
use warren_types::{Position, QueueHost, QueueId, QueueSpec, UnixMillis};

use super::Operator;
use super::admin::{AdminError, HistoryFilter, PinnedSelection, ReplayCursor, ReplayProgress, ReplayRequest};
use super::history::{Growth, refused, wrong_reply};
use crate::clock;
use crate::queues::host::TICK_INTERVAL;

/// How long the end of a replay waits for a measurement of its virtual host.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of one request.
struct Replay<'a> {
    operator: &'a Operator,
    destination: &'a QueueSpec,
    /// The queues with the name, oldest first.
    sources: Vec<Arc<QueueSpec>>,
    filter: HistoryFilter,
    from: Option<ReplayCursor>,
    dry_run: bool,
    unparks: bool,
    user_id: Option<&'a str>,
    pin: ReplayPin,
}

impl Operator {
    /// Runs one request of a replay from `sources`, oldest first. If `user_id` is set, no message may have another.
    pub(super) async fn replay_to(
        &self,
        destination: &QueueSpec,
        sources: Vec<Arc<QueueSpec>>,
        request: ReplayRequest,
        user_id: Option<&str>,
    ) -> Result<ReplayProgress, AdminError> {
        let ReplayRequest { filter, from, dry_run, to: _ } = request;
        // A transient queue must not get the only copy. A selection that ends in the future may meet a message that is
        // parked again, and take it for a duplicate.
        let is_return = sources.iter().all(|source| source.name == destination.name)
            && filter.until.is_none_or(|until| until <= clock::now());
        let unparks =
            matches!(destination.host, QueueHost::Shard(_)) && (filter.parked.is_some() || is_return);
        let growth = if unparks && filter.parked.is_some() { Growth::Temporary } else { Growth::Lasting };
        self.check_replayable(destination, if dry_run { Growth::None } else { growth })?;
        // A replayed message that is removed again must not join the same replay.
        let until = filter.until.unwrap_or_else(clock::now);
        let filter = HistoryFilter { until: Some(until), ..filter };
        // A destination that was deleted and declared again has none of the messages before the cursor.
        let from = from.filter(|from| from.destination == destination.id);
        let pin = match from.and_then(|from| from.selection) {
            Some(PinnedSelection { id, not_before, .. }) => {
                ReplayPin { id, not_before: Some(not_before), due_from: None }
            }
            None => ReplayPin { id: filter.pin_id(destination.id), not_before: None, due_from: None },
        };
        let mut replay =
            Replay { operator: self, destination, sources, filter, from, dry_run, unparks, user_id, pin };
        let mut progress = ReplayProgress { until, ..ReplayProgress::default() };
        let result = replay.run(&mut progress).await;
        // After any other failure, the caller repeats the request.
        if matches!(result, Ok(()) | Err(AdminError::Refused(_))) && !dry_run {
            let has_ended = progress.next.is_none();
            replay.reclaim(has_ended).await?;
            if has_ended {
                replay.unpin().await;
            }
        }
        result.map(|()| progress)
    }
}

impl Replay<'_> {
    async fn run(&mut self, all: &mut ReplayProgress) -> Result<(), AdminError> {
        let from = self.from;
        let pending = self.sources.iter().filter(|source| from.is_none_or(|from| source.id >= from.source));
        let pending = Vec::from_iter(pending.cloned());
        let (mut expected, counts) = self.survey(&pending, all).await?;
        for source in &pending {
            if all.replayed > 0 {
                all.next = Some(self.cursor(source.id, None, expected));
                return Ok(());
            }
            let request = HistoryRequest::Replay(self.request(source.id));
            let HistoryReply::Replayed(done) = self.operator.ask_about_history(source, request).await? else {
                return Err(wrong_reply());
            };
            // A request that has had an effect reports it, and the next one is refused.
            let has_effect = done.replayed + done.superseded + all.superseded > 0;
            if let Some((other, user)) = done.forbidden_user_id.zip(self.user_id).filter(|_| !has_effect) {
                return Err(refused(format!(
                    "a message has the user_id '{other}', but the user is '{user}'; replaying it to another queue needs \
                     the impersonator or administrator tag"
                )));
            }
            let later = counts.iter().filter(|(id, _)| *id > source.id).map(|(_, counts)| *counts);
            let later = later.fold(EntryCounts::default(), EntryCounts::saturating_add);
            self.count_lost(all, done.vanished + done.before.saturating_add(later).lost_since(expected));
            expected = done.after.saturating_add(later);
            *all = ReplayProgress {
                replayed: done.replayed,
                skipped: all.skipped + done.skipped,
                oversized: all.oversized + done.oversized,
                superseded: all.superseded + done.superseded,
                duplicates: all.duplicates + done.duplicates,
                repeated: all.repeated + done.repeated,
                missing: all.missing + done.missing,
                left: done.left,
                is_full: done.is_full,
                next: done
                    .next
                    .map(|position| self.cursor(source.id, Some((position, done.next_due)), expected)),
                ..*all
            };
            if all.is_full || all.next.is_some() {
                return Ok(());
            }
        }
        // This is not 0 only if the catalogue has dropped the remaining queues.
        self.count_lost(all, expected.present);
        Ok(())
    }

    /// Pins and counts the selection. Returns the size that its rest should have, and the size in each queue that this
    /// request has yet to start.
    async fn survey(
        &mut self,
        pending: &[Arc<QueueSpec>],
        all: &mut ReplayProgress,
    ) -> Result<(EntryCounts, Vec<(QueueId, EntryCounts)>), AdminError> {
        let begun = self.from.and_then(|from| Some((from.source, from.selection?)));
        let sources = pending.iter().filter(|source| begun.is_none_or(|(current, _)| source.id != current));
        let sources = Vec::from_iter(sources.cloned());
        let replies =
            self.operator.ask_all(sources.clone(), |id| HistoryRequest::Survey(self.request(id))).await?;
        let mut surveys = Vec::new();
        for (source, reply) in sources.iter().zip(replies) {
            let HistoryReply::Surveyed(survey) = reply else { return Err(wrong_reply()) };
            surveys.push((source.id, survey));
        }
        let counts = Vec::from_iter(surveys.iter().map(|(id, survey)| (*id, survey.counts)));
        if let Some((_, selection)) = begun {
            return Ok((selection.rest, counts));
        }
        let not_before = surveys.iter().map(|(_, survey)| survey.not_before).min().unwrap_or_default();
        self.pin.not_before = Some(not_before);
        if self.from.is_none() {
            self.report_start(&surveys, all)?;
        }
        let total = counts
            .iter()
            .map(|(_, counts)| *counts)
            .fold(EntryCounts::default(), EntryCounts::saturating_add);
        Ok((total, counts))
    }

    /// Reports what the selection lacks at the start, and refuses a filter that names something unknown.
    fn report_start(
        &self,
        surveys: &[(QueueId, HistorySurvey)],
        all: &mut ReplayProgress,
    ) -> Result<(), AdminError> {
        let sum =
            |field: fn(&HistorySurvey) -> u64| surveys.iter().map(|(_, survey)| field(survey)).sum::<u64>();
        let HistoryFilter { entry, operation, since, until, .. } = self.filter;
        let catalogue = self.operator.broker.catalogue().read();
        let deleted_at = |id: QueueId| catalogue.deleted_queue(id).map(|deleted| deleted.deletion.time);
        // A queue may have been empty when it was deleted.
        let is_deletion = surveys.iter().any(|(id, _)| Some(id.0) == operation && deleted_at(*id).is_some());
        match (entry, operation, sum(|survey| survey.recorded)) {
            (Some(entry), _, 0) => return Err(refused(format!("the history has no matching entry {entry}"))),
            (Some(entry), _, 2..) => {
                return Err(refused(format!(
                    "several queues with this name have an entry {entry}; select it by its time or reason too"
                )));
            }
            (None, Some(operation), 0) if !is_deletion => {
                return Err(refused(format!(
                    "the history has no matching entries of operation {operation}; they may have expired or been erased"
                )));
            }
            _ => {}
        }
        (all.missing, all.operations) = (sum(|survey| survey.missing), sum(|survey| survey.operations));
        if entry.or(operation).is_some() {
            all.lost = all.missing;
            return Ok(());
        }
        // Nothing has left a queue after its deletion.
        let start = |(id, survey): &(QueueId, HistorySurvey)| {
            deleted_at(*id).map_or(survey.complete_since, |time| time.min(survey.complete_since))
        };
        // Without `since`, the range starts with the history, unless it ends before that.
        let earliest = since.or(until.filter(|_| sum(|survey| survey.counts.present) == 0));
        let start = surveys.iter().map(start).max();
        all.complete_since = start.filter(|start| earliest.is_some_and(|earliest| earliest < *start));
        Ok(())
    }

    /// A dry run pins nothing, so its entries expire as usual.
    fn count_lost(&self, all: &mut ReplayProgress, lost: u64) {
        if !self.dry_run {
            (all.lost, all.missing) = (all.lost.saturating_add(lost), all.missing.saturating_add(lost));
        }
    }

    /// Lets the copies displace their own entries if `max-bytes` has no space for both. Otherwise the histories of the
    /// virtual host would lose entries that have no copy.
    async fn reclaim(&self, has_ended: bool) -> Result<(), AdminError> {
        let quota = self.operator.broker.quotas.get(&self.destination.vhost);
        let Some((max_bytes, quota)) = quota.and_then(|quota| Some((quota.status().max_bytes?, quota)))
        else {
            return Ok(());
        };
        let mut history_bytes = quota.history_bytes.subscribe();
        if has_ended {
            // The other histories of the virtual host may have just grown, and their hosts measure that at a tick, which may be late.
            tokio::time::sleep(2 * TICK_INTERVAL).await;
            history_bytes.mark_unchanged();
            // The first round may have begun before that.
            let two_rounds = async {
                history_bytes.changed().await?;
                history_bytes.changed().await
            };
            let _outdated = tokio::time::timeout(MEASUREMENT_TIMEOUT, two_rounds).await;
        }
        let unpinned_bytes = *history_bytes.borrow();
        let mut space_bytes =
            max_bytes.saturating_sub(quota.status().used_bytes).saturating_sub(unpinned_bytes);
        for source in &self.sources {
            let request = HistoryRequest::Reclaim { replay: self.request(source.id), space_bytes };
            let HistoryReply::Reclaimed { kept_bytes } =
                self.operator.ask_about_history(source, request).await?
            else {
                return Err(wrong_reply());
            };
            space_bytes = space_bytes.saturating_sub(kept_bytes);
        }
        Ok(())
    }

    async fn unpin(&self) {
        let pin = self.pin.id;
        // A pin that is not ended expires.
        let _failed =
            self.operator.ask_all(self.sources.clone(), |queue| HistoryRequest::Unpin { queue, pin }).await;
    }

    fn request(&self, source: QueueId) -> ReplayHistory {
        let from = self.from.filter(|from| from.source == source);
        let due_from = from.and_then(|from| from.selection?.due_from);
        ReplayHistory {
            queue: source,
            filter: self.filter.clone(),
            from: from.and_then(|from| from.position),
            to: self.destination.id,
            dry_run: self.dry_run,
            unparks: self.unparks,
            user_id: self.user_id.map(str::to_owned),
            pin: Some(ReplayPin { due_from, ..self.pin }),
        }
    }

    fn cursor(
        &self,
        source: QueueId,
        next: Option<(Position, Option<UnixMillis>)>,
        rest: EntryCounts,
    ) -> ReplayCursor {
        let selection = Some(PinnedSelection {
            id: self.pin.id,
            not_before: self.pin.not_before.unwrap_or_default(),
            due_from: next.and_then(|(_, due)| due),
            rest,
        });
        let position = next.map(|(position, _)| position);
        ReplayCursor { source, position, destination: self.destination.id, selection }
    }
}
