//! The plans that move, copy, delete and purge a queue's messages.
//!
//! A preview counts the selection and records where it ends. The execution only checks the token, and stops there.

use std::time::Duration;

use axum::body::Bytes;
use tokio::time::Instant;
use warren_broker::admin::{
    Browse, CountMessages, Counted, MessageState, Move, MoveTo, Purge, RouteInfo, Selection, Subject,
};
use warren_types::dates::unix_ms;
use warren_types::groups::GroupQuery;
use warren_types::{Feature, FieldTable, QueueId, QueueSpec, UnixMillis};

use super::groups::{audit_name, command_error};
use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::request::body::integer;
use crate::response::reply::Reply;

/// How long a preview counts. It is less than half of the commands' default timeout.
pub(super) const COUNT_TIME: Duration = Duration::from_secs(4);
pub(super) const INCOMPLETE_COUNT: &str =
    "the count is incomplete, because it takes too long; more messages may be selected";
const UNKNOWN_COUNT: &str =
    "the number of messages is unknown, because the queue's leader runs an older release";
const UNENFORCED_LIMIT: &str = "the upgrade is not finalized; if a node of release 0.4.0 leads the source or the \
    destination, the move does not stop at the length limit, and may push messages out";
/// The parameters that differ between the requests of one plan.
const BATCH_PARAMETERS: [&str; 4] = ["from", "until", "dry_run", "plan"];
/// Maximum number of destinations whose capacity a preview checks.
const DESTINATIONS_MAX: usize = 20;

/// The part of a queue that a plan covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) queue: QueueId,
    pub(super) from: u64,
    pub(super) until: UnixMillis,
    /// `None` if the leader did not report them.
    pub(super) ends: Option<Vec<u64>>,
}

impl Extent {
    fn up_to_now(queue: QueueId, from: u64) -> Self {
        Self { queue, from, until: UnixMillis(unix_ms(std::time::SystemTime::now())), ends: None }
    }

    fn encode(self) -> Vec<u64> {
        let head = [self.queue.0, self.from, self.until.0, u64::from(self.ends.is_some())];
        head.into_iter().chain(self.ends.into_iter().flatten()).collect()
    }

    fn decode(positions: &[u64]) -> Option<Self> {
        let (&[queue, from, until, has_ends], ends) = positions.split_first_chunk::<4>()?;
        Some(Self {
            queue: QueueId(queue),
            from,
            until: UnixMillis(until),
            ends: (has_ends != 0).then(|| ends.to_vec()),
        })
    }
}

impl ApiRequest<'_> {
    /// Serves a change that may take many requests. `plan` gets whether the client will see it, and counts only then.
    pub(super) async fn planned_in_batches<P>(
        &self,
        plan: impl Fn(bool) -> P,
        change: impl Future<Output = Result<Reply, ApiError>>,
    ) -> Result<Reply, ApiError>
    where
        P: Future<Output = Result<Plan, ApiError>>,
    {
        match Box::pin(self.planned_if_asked(|| plan(self.is_preview()), change)).await {
            Err(changed @ ApiError::PlanChanged(_)) => {
                Box::pin(self.planned_if_asked(|| plan(true), async { Err(changed) })).await
            }
            result => result,
        }
    }

    /// Starts a plan that is valid for all batches of the request, until one of the queues is redefined or replaced.
    pub(super) async fn plan_for_queues(&self, vhost: &str, queues: &[&str]) -> Result<Plan, ApiError> {
        let subject = |name: &&str| Subject::Queue { vhost: vhost.to_owned(), name: (*name).to_owned() };
        let mut plan = self.plan(Vec::from_iter(queues.iter().map(subject))).await?;
        let is_shared = |key: &str| !BATCH_PARAMETERS.contains(&key);
        let mut query = Vec::from_iter(self.query.iter().filter(|(key, _)| is_shared(key)));
        query.sort();
        let body = Vec::from_iter(
            self.body.keys().filter(|key| is_shared(key)).map(|key| (key, self.body.get(key))),
        );
        plan.identify_request(&(query, body));
        Ok(plan)
    }

    pub(super) async fn plan_for_queue(&self, vhost: &str, queue: &str) -> Result<Plan, ApiError> {
        self.plan_for_queues(vhost, &[queue]).await
    }

    /// Returns what the request's plan covers, or `None` without a token.
    pub(super) fn planned_extent(&self) -> Result<Option<Extent>, ApiError> {
        self.planned_positions()?
            .map(|positions| Extent::decode(&positions).ok_or_else(invalid_token))
            .transpose()
    }

    pub(super) async fn plan_move(
        &self,
        vhost: &str,
        queue: &str,
        request: &Move,
        is_shown: bool,
    ) -> Result<Plan, ApiError> {
        let not_found = |error| ApiError::from_put_error(error, "queue_not_found");
        let spec = self
            .admin
            .check_move(self.broker_user().as_ref(), vhost, queue, request)
            .await
            .map_err(not_found)?;
        let (targets, pinned) = match &request.to {
            MoveTo::Exchange { name, routing_key } => {
                let route =
                    self.admin.route(vhost, name, routing_key, &FieldTable::default()).map_err(not_found)?;
                let pinned = if name.is_empty() {
                    route.queues.clone()
                } else {
                    self.fixed_destinations(vhost, &route)
                };
                (route.queues, pinned)
            }
            MoveTo::Origin => (Vec::new(), Vec::new()),
        };
        let named = Vec::from_iter(pinned.iter().map(String::as_str).chain([queue]));
        let mut plan = self.plan_for_queues(vhost, &named).await?;
        if !is_shown {
            return Ok(plan);
        }
        let by_origin = request.to == MoveTo::Origin;
        let Counted { messages, origins, .. } =
            self.count_selection(&mut plan, &spec, request.selection(), by_origin).await?;
        let mut destinations = Vec::from_iter(targets.into_iter().map(|name| (name, messages)));
        if by_origin {
            destinations = Vec::from_iter(origins);
            plan.preview.selected_count = destinations.iter().map(|(_, count)| count).sum();
            let others = messages.saturating_sub(plan.preview.selected_count);
            if others > 0 {
                plan.warn(format!("the queue keeps {} without an original queue", amount(others, "message")));
            }
        } else if destinations.is_empty() && messages > 0 {
            plan.warn("the routing key reaches no queue; an unroutable message stays in this queue");
        }
        let named = destinations.iter().take(DESTINATIONS_MAX).map(|(name, count)| match by_origin {
            true => format!("{count} to queue '{name}'"),
            false => format!("queue '{name}'"),
        });
        let mut list = Vec::from_iter(named).join(", ");
        list.extend((destinations.len() > DESTINATIONS_MAX).then_some(", and more"));
        let action = match (list.is_empty(), by_origin, if request.copy { "copy" } else { "move" }) {
            (true, _, verb) => format!("to {verb}"),
            (false, true, _) => format!("to return: {list}"),
            (false, false, verb) => format!("to {verb} to {list}"),
        };
        describe_selection(&mut plan, ["message", "messages"], &action);
        for (name, count) in destinations.iter().take(DESTINATIONS_MAX) {
            self.check_capacity(&mut plan, vhost, name, *count).await;
        }
        let is_limited = |name: &str| {
            let settings = self.admin.effective_settings(vhost, name);
            settings
                .is_some_and(|settings| settings.max_length.is_some() || settings.max_length_bytes.is_some())
        };
        if self.admin.log_formats().enabled < Feature::Plans.log_format()
            && destinations.iter().any(|(name, _)| is_limited(name))
        {
            plan.warn(UNENFORCED_LIMIT);
        }
        Ok(plan)
    }

    /// Returns the destinations of a route that traffic does not change. Temporary queues come and go,
    /// and some exchanges choose a queue for each message.
    fn fixed_destinations(&self, vhost: &str, route: &RouteInfo) -> Vec<String> {
        let has_choice = self.admin.exchanges(Some(vhost)).iter().any(|exchange| {
            !matches!(exchange.kind.as_str(), "direct" | "fanout" | "topic" | "headers")
                && route.path.iter().any(|step| step.source == exchange.name)
        });
        let is_lasting = |name: &str| {
            self.admin.spec(vhost, name).is_some_and(|spec| spec.exclusive.is_none() && !spec.auto_delete)
        };
        let mut names = route.queues.clone();
        names.retain(|name| !has_choice && is_lasting(name));
        names
    }

    /// Warns if a destination cannot take all of its messages.
    pub(super) async fn check_capacity(&self, plan: &mut Plan, vhost: &str, queue: &str, messages: u64) {
        if self.admin.spec(vhost, queue).is_none() {
            plan.warn(format!(
                "queue '{queue}' does not exist, so it takes none of its {}",
                amount(messages, "message")
            ));
        } else if let Some(free) =
            self.admin.free_capacity(vhost, queue).await.filter(|free| *free < messages)
        {
            plan.warn(format!(
                "queue '{queue}' has capacity for {free} of {}; the rest is left once it reaches its length limit",
                amount(messages, "message")
            ));
        }
    }

    /// Plans the deletion of one message, which must be in `state`.
    pub(super) async fn plan_deletion(
        &self,
        vhost: &str,
        queue: &str,
        number: u64,
        state: MessageState,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan_for_queue(vhost, queue).await?;
        let id = self.admin.spec(vhost, queue).ok_or(ApiError::ObjectNotFound)?.id;
        plan.depend_on(&self.admin.has_history(id));
        plan.positions = Extent::up_to_now(id, number).encode();
        // The query's `search` must not apply, because the caller may lack the permission to read the message.
        let one = Browse {
            queue: id,
            from: number,
            from_time: None,
            count: 1,
            search: Bytes::new(),
            ignore_case: false,
            body_max: 0,
            scheduled_only: false,
        };
        let found = self.admin.look(vhost, queue, one).await?.messages;
        match found.iter().find(|found| found.number == number) {
            Some(found) if found.state == state => {
                plan.select([format!("message #{number}")]);
                self.describe_removal(&mut plan, id);
            }
            Some(_) => plan.warn(format!("message #{number} cannot be deleted in its current state")),
            None => plan.warn(format!("message #{number} is no longer in the queue")),
        }
        Ok(plan)
    }

    /// Plans the purge of a queue, or of one of its groups.
    pub(super) async fn plan_purge(
        &self,
        vhost: &str,
        queue: &str,
        group: Option<&Bytes>,
        is_shown: bool,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan_for_queue(vhost, queue).await?;
        let spec = self.admin.check_removal(vhost, queue, "queue.purge").map_err(command_error)?;
        let selection = self.purge_selection(vhost, queue, group).await?;
        plan.depend_on(&(&selection.group, self.admin.has_history(spec.id)));
        if is_shown {
            self.count_selection(&mut plan, &spec, selection, false).await?;
            let scope = group.map(|key| format!(" from {}", audit_name(key))).unwrap_or_default();
            describe_selection(&mut plan, ["message", "messages"], &format!("to purge{scope}"));
            self.describe_removal(&mut plan, spec.id);
            if is_uncounted(&plan) {
                plan.lose("the purge removes an unknown number of messages, also those that arrive after this preview");
            }
        }
        Ok(plan)
    }

    /// Purges the next batch of the request's plan, and returns where to continue. Returns `None` if no plan limits the
    /// purge.
    pub(super) async fn purge_planned(
        &self,
        vhost: &str,
        queue: &str,
        group: Option<&Bytes>,
    ) -> Result<Option<(Purge, Option<u64>)>, ApiError> {
        let from = self.body.get("from").map(|value| {
            let number = integer(value).and_then(|number| u64::try_from(number).ok());
            number.ok_or_else(|| ApiError::term("not_integer", &value.to_string()))
        });
        let from = from.transpose()?;
        let Some(Extent { queue: id, until, ends: Some(ends), .. }) = self.planned_extent()? else {
            return from.map_or(Ok(None), |_| Err(ApiError::BadRequest("from requires a plan".to_owned())));
        };
        let selection = Selection {
            queue: id,
            from: from.unwrap_or_default(),
            until: Some(until),
            ends: Some(ends),
            ..self.purge_selection(vhost, queue, group).await?
        };
        self.admin.purge_selection(vhost, queue, selection).await.map(Some).map_err(command_error)
    }

    async fn purge_selection(
        &self,
        vhost: &str,
        queue: &str,
        group: Option<&Bytes>,
    ) -> Result<Selection, ApiError> {
        let scheduled = self.body.boolean("include_delayed", false)?;
        let mut selection = Selection { retrying: true, scheduled, ..Selection::default() };
        if let Some(key) = group {
            let query = GroupQuery { count: 1, key: Some(key.clone()), ..GroupQuery::default() };
            let (by, _) = self.admin.groups(vhost, queue, query).await.map_err(command_error)?;
            selection.group = Some((by.to_string(), key.to_vec()));
        }
        Ok(selection)
    }

    fn describe_removal(&self, plan: &mut Plan, queue: QueueId) {
        let messages = plan.preview.selected_count;
        plan.preview.messages_removed = messages;
        if messages > 0 && !self.admin.has_history(queue) {
            plan.lose(format!(
                "the queue keeps no history, so {} cannot be restored",
                amount(messages, "message")
            ));
        }
    }

    /// Counts a selection, and ends the plan at the queue's last message.
    async fn count_selection(
        &self,
        plan: &mut Plan,
        spec: &QueueSpec,
        selection: Selection,
        by_origin: bool,
    ) -> Result<Counted, ApiError> {
        let (from, deadline) = (selection.from, Instant::now() + COUNT_TIME);
        let mut request = CountMessages { selection: Selection { queue: spec.id, ..selection }, by_origin };
        let Some(mut all) = self.admin.count_messages(spec, &request).await? else {
            plan.positions = Extent::up_to_now(spec.id, from).encode();
            plan.warn(UNKNOWN_COUNT);
            return Ok(Counted::default());
        };
        (request.selection.until, request.selection.ends) = (Some(all.until), Some(all.ends.clone()));
        while let Some(next) = all.next.filter(|_| Instant::now() < deadline) {
            request.selection.from = next;
            let Some(part) = self.admin.count_messages(spec, &request).await? else { break };
            (all.messages, all.next) = (all.messages + part.messages, part.next);
            for (name, count) in part.origins {
                *all.origins.entry(name).or_default() += count;
            }
        }
        if all.next.is_some() {
            plan.warn(INCOMPLETE_COUNT);
        }
        plan.positions =
            Extent { queue: spec.id, from, until: all.until, ends: request.selection.ends }.encode();
        plan.preview.selected_count = all.messages;
        Ok(all)
    }
}

/// Describes the messages that a plan has counted. A plan that could not count them has a warning instead.
pub(super) fn describe_selection(plan: &mut Plan, [one, many]: [&str; 2], action: &str) {
    if !is_uncounted(plan) {
        let noun = if plan.preview.selected_count == 1 { one } else { many };
        plan.preview.selected_description = Some(format!("{noun} {action}"));
    }
}

fn is_uncounted(plan: &Plan) -> bool {
    plan.preview.warnings.iter().any(|warning| warning == UNKNOWN_COUNT)
}

pub(super) fn invalid_token() -> ApiError {
    ApiError::BadRequest("plan is not the token of this request's preview".to_owned())
}

pub(super) fn amount(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_queue_and_an_unknown_end_stay_distinct_in_a_token() {
        for ends in [None, Some(Vec::new()), Some(vec![7, 1 << 52])] {
            let extent = Extent { queue: QueueId(3), from: 2, until: UnixMillis(9), ends };
            assert_eq!(Extent::decode(&extent.clone().encode()), Some(extent));
        }
        assert_eq!(Extent::decode(&[3, 2, 9]), None);
    }
}
