//! Lists, replays and erases the histories of queues, and lists and restores deleted queues.
//!
//! A name may belong to a deleted queue, so the broker decides whether it exists. The broker also checks the
//! permissions that depend on the destination, or on the deleted queue's arguments and bindings.

pub(in crate::api) mod parameters;
mod plans;

use std::collections::HashMap;

use warren_api::{
    HistoryEraseResult, HistoryPage, HistoryRemovals, HistoryReplayResult, HistorySummary, LostBinding,
    UndeleteResult,
};
use warren_broker::admin::{
    AdminError, BindingInfo, DeletedQueue, HistoryEntry, HistoryErased, HistoryFilter, HistoryQuery,
    Intervals, RemovalCount, ReplayCursor, ReplayProgress, ReplayRequest, Restorable, Undeleted,
    is_internal_queue,
};
use warren_broker::auth::Permission;
use warren_types::history::Reasons;
use warren_types::parking::ParkCause;
use warren_types::{QueueId, UnixMillis};

use self::parameters::{FILTERS, Parameters, reason_names};
use super::browse::{body_permit, describe_message, page_size};
use crate::api::ApiRequest;
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::queue_type::queue_type;
use crate::response::reply::{Deferred, Reply, to_value};

impl ApiRequest<'_> {
    pub(crate) async fn list_history(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        let known = [&FILTERS[..], &["from", "count", "truncate", "columns"]].concat();
        parameters.deny_unknown_in_query(&known)?;
        let query = HistoryQuery {
            filter: parameters.filter()?,
            from: parameters.number("from")?.unwrap_or_default(),
            count: page_size(parameters.number("count")?),
            body_max: parameters.number("truncate")?.unwrap_or(u64::MAX),
        };
        let permit = body_permit().await?;
        let listing = self.admin.list_history(vhost, queue, query).await?;
        self.details.add(format!("{} entries", listing.entries.len()));
        let build = move || {
            let _permit = permit;
            let messages = listing.entries.iter().map(describe_entry).collect();
            to_value(&HistoryPage { messages, next: listing.next, searched: listing.searched })
        };
        Ok(Reply::DeferredDocument(Deferred::new(build)))
    }

    pub(crate) async fn summarize_history(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let intervals = Parameters::new(self.query, self.body).intervals()?;
        let limits = self.admin.history_limits(vhost, queue)?;
        let summary = self.admin.summarize_history(vhost, queue, intervals).await?;
        Ok(Reply::document(&HistorySummary {
            enabled: limits.is_some(),
            ttl: limits.map(|limits| limits.ttl_ms),
            max_bytes: limits.map(|limits| limits.max_bytes),
            messages: summary.messages,
            bytes: summary.bytes,
            oldest_at: summary.oldest.map(|time| time.0),
            newest_at: summary.newest.map(|time| time.0),
            last_purge_at: summary.last_purge.map(|time| time.0),
            since: intervals.since.0,
            interval: intervals.interval_ms,
            intervals: intervals.count.into(),
            removals: describe_removals(&summary.removals),
        }))
    }

    pub(crate) async fn erase_history(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        parameters.deny_unknown(&[&FILTERS[..], &["from", "dry_run"]].concat())?;
        parameters.deny_likely_mistakes()?;
        let plan = |is_shown| self.plan_erasure(vhost, queue, is_shown);
        self.planned_in_batches(plan, self.erase_batch(vhost, queue)).await
    }

    async fn erase_batch(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        let ((mut filter, start), dry_run) = (self.planned_filter()?, parameters.is_dry_run()?);
        let from = parameters.number("from")?.unwrap_or_default().max(start);
        let until = self.limit_to_existing(vhost, queue, &mut filter, parameters.now).await?.0;
        let selection = audit_filter(&filter);
        let user = self.broker_user();
        let result = self.admin.erase_history(user.as_ref(), vhost, queue, filter, from, dry_run).await;
        if !dry_run {
            self.audit_count(result.as_ref().map(|done| done.erased), &format!("entries erased{selection}"));
        }
        let HistoryErased { erased, searched, next } = result?;
        Ok(Reply::document(&HistoryEraseResult { erased, searched, next, until }))
    }

    pub(crate) async fn replay_history(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        parameters.deny_unknown(&[&FILTERS[..], &["to", "from", "dry_run"]].concat())?;
        let plan = |is_shown| self.plan_replay(vhost, queue, is_shown);
        self.planned_in_batches(plan, self.replay_batch(vhost, queue)).await
    }

    async fn replay_batch(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        let (mut filter, to, dry_run) =
            (self.planned_filter()?.0, parameters.destination()?, parameters.is_dry_run()?);
        let (from, not_found) =
            (parameters.cursor()?, |error| ApiError::from_put_error(error, "queue_not_found"));
        self.limit_to_existing(vhost, queue, &mut filter, parameters.now).await.map_err(not_found)?;
        let action =
            format!("messages replayed to '{}'{}", to.as_deref().unwrap_or(queue), audit_filter(&filter));
        let request = ReplayRequest { filter, to, from, dry_run };
        let result = self.admin.replay_history(self.broker_user().as_ref(), vhost, queue, request).await;
        if !dry_run {
            self.audit_count(result.as_ref().map(|done| done.replayed), &action);
        }
        let progress = result.map_err(not_found)?;
        Ok(Reply::document(&describe_replay(progress)))
    }

    pub(crate) async fn undelete_queue(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        parameters.deny_unknown(&["queue_id", "from"])?;
        let (id, from) = (parameters.number("queue_id")?.map(QueueId), parameters.cursor()?);
        let id =
            self.planned_positions()?.and_then(|positions| positions.first().copied()).map(QueueId).or(id);
        // The first request declares the queue, which ends its plan. The cursor then identifies both queues.
        if from.is_some() && !self.is_preview() {
            return self.undelete_batch(vhost, queue, id, from).await;
        }
        let plan = |is_shown| self.plan_undelete(vhost, queue, is_shown);
        self.planned_in_batches(plan, self.undelete_batch(vhost, queue, id, None)).await
    }

    async fn undelete_batch(
        &self,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        from: Option<ReplayCursor>,
    ) -> Result<Reply, ApiError> {
        let result = self.admin.undelete_queue(self.broker_user().as_ref(), vhost, queue, id, from).await;
        self.audit_count(result.as_ref().map(|done| done.messages.replayed), "messages restored");
        let Undeleted { deleted, created, bindings, lost_bindings, messages } =
            result.map_err(|error| ApiError::from_put_error(error, "deleted_queue_not_found"))?;
        let HistoryReplayResult {
            replayed,
            skipped,
            refused,
            oversized,
            superseded,
            missing,
            duplicates,
            left,
            next,
            ..
        } = describe_replay(messages);
        Ok(Reply::document(&UndeleteResult {
            queue_id: deleted.0,
            created,
            bindings,
            lost_bindings: lost_bindings.into_iter().map(describe_lost_binding).collect(),
            replayed,
            skipped,
            refused,
            oversized,
            superseded,
            missing,
            duplicates,
            left,
            next,
        }))
    }

    /// Lists the deleted queues whose messages the user may read.
    pub(crate) async fn deleted_queues(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let deleted = self.admin.deleted_queues(vhost);
        // A name can be deleted many times, and each check may be a request to an external backend.
        let (mut decisions, mut readable) = (HashMap::new(), Vec::new());
        for restorable in &deleted {
            let (vhost, name) = (&*restorable.queue.spec.vhost, &*restorable.queue.spec.name);
            if !self.caller.can_see(vhost) || is_internal_queue(name) {
                continue;
            }
            let may_read = match decisions.get(&(vhost, name)) {
                Some(known) => *known,
                None => {
                    let target = Target::queue(vhost, name);
                    self.caller.require_permission(self.admin, Permission::Read, target).await.is_ok()
                }
            };
            decisions.insert((vhost, name), may_read);
            if may_read {
                readable.push(to_value(&describe_deleted(restorable)));
            }
        }
        Ok(Reply::List(readable))
    }

    /// Ends a filter at the newest entry, so that a replayed message that is removed again cannot join the same replay.
    /// This node's time would not do, because it differs from the leader's and precedes the latest acks.
    async fn limit_to_existing(
        &self,
        vhost: &str,
        queue: &str,
        filter: &mut HistoryFilter,
        now: UnixMillis,
    ) -> Result<UnixMillis, AdminError> {
        let none = Intervals { since: UnixMillis(u64::MAX), interval_ms: 1, count: 0 };
        let newest = self.admin.summarize_history(vhost, queue, none).await?.newest.unwrap_or(now);
        Ok(*filter.until.insert(filter.until.map_or(newest, |until| until.min(newest))))
    }

    /// Adds a change to the audit log. A request that was interrupted may have taken effect, so it is logged too.
    pub(super) fn audit_count(&self, result: Result<u64, &AdminError>, action: &str) {
        match result {
            Ok(count) => self.details.add(format!("{count} {action}")),
            Err(AdminError::Unavailable(_)) => {
                self.details.add(format!("failed; unknown number of {action}"))
            }
            Err(AdminError::NotFound | AdminError::Refused(_)) => {}
        }
    }
}

/// Describes a filter for the audit log. It omits the search text, which may be personal data.
fn audit_filter(filter: &HistoryFilter) -> String {
    let HistoryFilter {
        since,
        until,
        reasons,
        parked,
        search,
        entry,
        operation,
        user,
        consumer,
        connection,
        host,
        ignore_case: _,
    } = filter;
    let name = |key, name: &Option<String>| name.as_ref().map(|name| format!("; {key} {name:?}"));
    let parts = [
        (*reasons != Reasons::ALL).then(|| format!("; reason {}", reason_names(*reasons).join(","))),
        parked.map(|causes| {
            let named = ParkCause::ALL.into_iter().filter(|cause| causes.contains(*cause));
            format!("; parked {}", Vec::from_iter(named.map(ParkCause::as_str)).join(","))
        }),
        since.map(|time| format!("; since {}", time.0)),
        until.map(|time| format!("; until {}", time.0)),
        entry.map(|entry| format!("; entry {entry}")),
        operation.map(|operation| format!("; operation {operation}")),
        name("removed by", user),
        name("consumer", consumer),
        name("connection", connection),
        name("host", host),
        (!search.is_empty()).then(|| "; with a search".to_owned()),
    ];
    parts.into_iter().flatten().collect()
}

pub(super) fn describe_entry(entry: &HistoryEntry) -> warren_api::HistoryEntry {
    let HistoryEntry { number, queue, message, cause, arrived_at, removed_at } = entry;
    let connection = cause.actor.connection.as_deref();
    warren_api::HistoryEntry {
        message: warren_api::BrowsedMessage {
            position: *number,
            state: "removed".to_owned(),
            ..describe_message(message)
        },
        reason: cause.reason.as_str().to_owned(),
        parked: cause.parked.map(|cause| cause.as_str().to_owned()),
        arrived_at: arrived_at.0,
        removed_at: removed_at.0,
        deliveries: cause.deliveries.into(),
        user: non_empty(&cause.actor.user),
        consumer: non_empty(&cause.actor.consumer),
        connection: connection.and_then(|connection| non_empty(&connection.name)),
        client_name: connection.and_then(|connection| non_empty(&connection.client_name)),
        host: connection.and_then(|connection| non_empty(&connection.host)),
        operation: cause.operation_id(*queue, *removed_at),
        dead_letter_exchange: cause.dead_letter_exchange.as_deref().map(str::to_owned),
        original_position: message.number,
        queue_id: queue.0,
    }
}

/// Adds up the counts of an interval whose reasons have the same name. `counts` is ordered by time.
fn describe_removals(counts: &[RemovalCount]) -> Vec<HistoryRemovals> {
    let mut removals: Vec<HistoryRemovals> = Vec::new();
    for count in counts {
        let (time, reason, messages) = (count.time.0, count.reason.as_str(), count.messages);
        match removals.iter_mut().rev().take_while(|one| one.time == time).find(|one| one.reason == reason) {
            Some(known) => known.messages += messages,
            None => removals.push(HistoryRemovals { time, reason: reason.to_owned(), messages }),
        }
    }
    removals
}

fn describe_replay(progress: ReplayProgress) -> HistoryReplayResult {
    let ReplayProgress {
        replayed, skipped, oversized, superseded, missing, left, is_full, next, until, ..
    } = progress;
    let (refused, left) = if is_full { (left, 0) } else { (0, left) };
    let next = next.map(|cursor| cursor.to_string());
    HistoryReplayResult {
        replayed,
        skipped,
        refused,
        oversized,
        superseded,
        missing,
        lost: progress.lost,
        duplicates: progress.duplicates,
        repeated: progress.repeated,
        operations: progress.operations,
        complete_since: progress.complete_since.map(|time| time.0),
        left,
        next,
        until: until.0,
    }
}

fn describe_lost_binding(binding: BindingInfo) -> LostBinding {
    let arguments = field_table::to_map(&binding.arguments);
    LostBinding { source: binding.source, routing_key: binding.routing_key, arguments }
}

fn describe_deleted(restorable: &Restorable) -> warren_api::DeletedQueue {
    let DeletedQueue { spec, bindings, deletion } = &*restorable.queue;
    warren_api::DeletedQueue {
        vhost: spec.vhost.to_string(),
        name: spec.name.to_string(),
        queue_id: spec.id.0,
        kind: queue_type(spec),
        arguments: field_table::to_map(&spec.arguments),
        bindings: bindings.len() as u64,
        deleted_at: deletion.time.0,
        deleted_by: non_empty(&deletion.user),
        expires_at: restorable.until.0,
    }
}

pub(super) fn non_empty(name: &str) -> Option<String> {
    (!name.is_empty()).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use warren_types::history::RemovalReason;

    use super::*;

    #[test]
    fn a_summary_counts_each_reason_once_per_interval() {
        let count = |time, reason| RemovalCount { time: UnixMillis(time), reason, messages: 2 };
        let counts = Vec::from_iter(
            [100, 110].into_iter().flat_map(|time| RemovalReason::ALL.map(|reason| count(time, reason))),
        );
        let (removals, names) = (describe_removals(&counts), reason_names(Reasons::ALL));
        assert!(names.len() < RemovalReason::ALL.len(), "some reasons share a name");
        assert_eq!(Vec::from_iter(removals.iter().map(|one| one.reason.as_str())), names.repeat(2));
        assert_eq!(removals.iter().map(|one| one.messages).sum::<u64>(), 2 * counts.len() as u64);
    }
}
