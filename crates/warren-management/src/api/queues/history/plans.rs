//! The plans that replay and erase a history's entries, and that restore a deleted queue.
//!
//! The token of a replay or an erasure has the time that ages are relative to, the time of the last entry, and the number
//! of the first.

use tokio::time::Instant;
use warren_broker::admin::{HistoryFilter, ReplayRequest};
use warren_types::dates::DateFormat;
use warren_types::history::{Reasons, RemovalReason};
use warren_types::{QueueId, UnixMillis};

use super::parameters::Parameters;
use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::api::queues::message_plans::{
    COUNT_TIME, INCOMPLETE_COUNT, amount, describe_selection, invalid_token,
};
use crate::error::ApiError;

impl ApiRequest<'_> {
    /// Returns the request's filter and its first entry, both limited to its plan if it has one.
    pub(super) fn planned_filter(&self) -> Result<(HistoryFilter, u64), ApiError> {
        let mut parameters = Parameters::new(self.query, self.body);
        let Some(positions) = self.planned_positions()? else { return Ok((parameters.filter()?, 0)) };
        let [now, end, from] = <[u64; 3]>::try_from(positions).map_err(|_| invalid_token())?;
        parameters.now = UnixMillis(now);
        let filter = parameters.filter()?;
        let until = UnixMillis(filter.until.map_or(end, |until| until.0.min(end)));
        Ok((HistoryFilter { until: Some(until), ..filter }, from))
    }

    pub(super) async fn plan_erasure(
        &self,
        vhost: &str,
        queue: &str,
        is_shown: bool,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan_for_queue(vhost, queue).await?;
        if !is_shown {
            return Ok(plan);
        }
        let parameters = Parameters::new(self.query, self.body);
        let (mut filter, from) = (parameters.filter()?, parameters.number("from")?.unwrap_or_default());
        let until = self.limit_to_existing(vhost, queue, &mut filter, parameters.now).await?;
        plan.positions = vec![parameters.now.0, until.0, from];
        let entries = self.count_entries(&mut plan, vhost, queue, &filter, from).await?;
        plan.preview.history_entries_removed = entries;
        describe_selection(&mut plan, ["entry", "entries"], "to erase");
        if entries > 0 {
            plan.lose(format!("{} can no longer be replayed afterwards", amount(entries, "message")));
        }
        Ok(plan)
    }

    pub(super) async fn plan_replay(
        &self,
        vhost: &str,
        queue: &str,
        is_shown: bool,
    ) -> Result<Plan, ApiError> {
        let parameters = Parameters::new(self.query, self.body);
        let (mut filter, to) = (parameters.filter()?, parameters.destination()?);
        let destination = to.as_deref().unwrap_or(queue);
        let mut plan = self.plan_for_queues(vhost, &[queue, destination]).await?;
        if !is_shown {
            return Ok(plan);
        }
        let not_found = |error| ApiError::from_put_error(error, "queue_not_found");
        let until =
            self.limit_to_existing(vhost, queue, &mut filter, parameters.now).await.map_err(not_found)?;
        plan.positions = vec![parameters.now.0, until.0, 0];
        let (user, deadline) = (self.broker_user(), Instant::now() + COUNT_TIME);
        let (mut from, mut repeated, mut skipped, mut duplicates, mut operations) = (None, 0, 0, 0, 0);
        loop {
            let request = ReplayRequest { filter: filter.clone(), to: to.clone(), from, dry_run: true };
            let part =
                self.admin.replay_history(user.as_ref(), vhost, queue, request).await.map_err(not_found)?;
            plan.preview.selected_count += part.replayed;
            (from, repeated) = (part.next, repeated + part.repeated);
            (skipped, duplicates, operations) =
                (skipped + part.skipped, duplicates + part.duplicates, operations + part.operations);
            if let Some(time) = part.complete_since {
                let time = DateFormat::Millis.format_ms(time.0);
                plan.warn(format!("the time range reaches back beyond the history, which begins at {time}"));
            }
            if from.is_none() || Instant::now() >= deadline {
                break;
            }
        }
        let details = [
            Some(if filter.parked.is_some() { "to return" } else { "to replay" }.to_owned()),
            (operations > 1).then(|| format!(" from {operations} purges or deletions")),
            (skipped > 0).then(|| format!(", {skipped} already replayed to this queue")),
            (duplicates > 0).then(|| format!(", {} skipped", amount(duplicates, "duplicate"))),
        ];
        describe_selection(
            &mut plan,
            ["message", "messages"],
            &String::from_iter(details.into_iter().flatten()),
        );
        if repeated > 0 {
            plan.warn(format!(
                "an earlier replay has already delivered {}, which consumers will receive again",
                amount(repeated, "selected message")
            ));
        }
        if from.is_some() {
            plan.warn(INCOMPLETE_COUNT);
        }
        let messages = plan.preview.selected_count;
        self.check_capacity(&mut plan, vhost, destination, messages).await;
        Ok(plan)
    }

    pub(super) async fn plan_undelete(
        &self,
        vhost: &str,
        queue: &str,
        is_shown: bool,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan_for_queue(vhost, queue).await?;
        let id = Parameters::new(self.query, self.body).number("queue_id")?.map(QueueId);
        let deleted = self.admin.find_deleted(self.broker_user().as_ref(), vhost, queue, id, None).await;
        let id = deleted.map_err(|error| ApiError::from_put_error(error, "deleted_queue_not_found"))?.spec.id;
        plan.depend_on(&id.0);
        plan.positions = vec![id.0];
        if !is_shown {
            return Ok(plan);
        }
        let reasons = Reasons::only(RemovalReason::QueueDeleted);
        let filter = HistoryFilter { reasons, operation: Some(id.0), ..HistoryFilter::default() };
        self.count_entries(&mut plan, vhost, queue, &filter, 0).await?;
        let exists = self.admin.spec(vhost, queue).is_some();
        let action = if exists {
            "to restore to the existing queue, unless it has them already"
        } else {
            "to restore"
        };
        describe_selection(&mut plan, ["message", "messages"], action);
        Ok(plan)
    }

    async fn count_entries(
        &self,
        plan: &mut Plan,
        vhost: &str,
        queue: &str,
        filter: &HistoryFilter,
        from: u64,
    ) -> Result<u64, ApiError> {
        let (user, deadline, mut next) = (self.broker_user(), Instant::now() + COUNT_TIME, Some(from));
        while let Some(from) = next.filter(|_| Instant::now() < deadline) {
            let part =
                self.admin.erase_history(user.as_ref(), vhost, queue, filter.clone(), from, true).await?;
            plan.preview.selected_count += part.erased;
            next = part.next;
        }
        if next.is_some() {
            plan.warn(INCOMPLETE_COUNT);
        }
        Ok(plan.preview.selected_count)
    }
}
