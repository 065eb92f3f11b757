//! Pauses and resumes queues, and lists and controls their message groups.

use axum::body::Bytes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use warren_api::{Group, GroupList, GroupPurgeResult, PurgeResult};
use warren_broker::admin::AdminError;
use warren_broker::admin::Purge;
use warren_broker::admin::Subject;
use warren_types::Overflow;
use warren_types::groups::{
    GROUP_KEY_MAX_BYTES, GroupInfo, GroupOrder, GroupOverrides, GroupQuery, GroupState, QueueControl, Rate,
};

use crate::api::ApiRequest;
use crate::api::plan::Plan;
use crate::error::ApiError;
use crate::request::body::integer;
use crate::response::reply::Reply;
use crate::stats::age_ms;

/// The default and the maximum number of groups per response.
const COUNT_DEFAULT: u32 = 100;
const COUNT_MAX: u32 = 1_000;
/// The largest `max_length`. JSON parsers that use doubles cannot represent every larger integer.
const MAX_LENGTH_MAX: u64 = (1 << 53) - 1;

impl ApiRequest<'_> {
    /// Pauses or resumes a whole queue.
    pub(crate) async fn control_queue(
        &self,
        vhost: &str,
        queue: &str,
        control: QueueControl,
    ) -> Result<Reply, ApiError> {
        // A request with a `key` was meant for one group, and must not stop all of them.
        self.body.deny_unknown_keys(&[])?;
        self.admin.control_queue(vhost, queue, control).await.map_err(command_error)?;
        Ok(Reply::NoContent)
    }

    pub(crate) async fn groups(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let (by, list) = self.admin.groups(vhost, queue, self.group_query()?).await?;
        Ok(Reply::document(&GroupList {
            group_by: by.to_string(),
            total: list.total,
            matching: list.matching,
            messages_ungrouped: list.ungrouped,
            items: list.groups.iter().map(describe_group).collect(),
        }))
    }

    /// Pauses or resumes the group that the body names.
    pub(crate) async fn control_group(
        &self,
        vhost: &str,
        queue: &str,
        control: fn(Bytes) -> QueueControl,
    ) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["key", "key_base64"])?;
        let key = self.group_key()?;
        self.admin.control_queue(vhost, queue, control(key.clone())).await.map_err(command_error)?;
        self.details.add(audit_name(&key));
        Ok(Reply::NoContent)
    }

    pub(crate) async fn purge_group(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["key", "key_base64", "from"])?;
        let key = self.group_key()?;
        let plan = |is_shown| self.plan_purge(vhost, queue, Some(&key), is_shown);
        self.planned_in_batches(plan, self.purge_group_batch(vhost, queue, &key)).await
    }

    async fn purge_group_batch(&self, vhost: &str, queue: &str, key: &Bytes) -> Result<Reply, ApiError> {
        let (purge, next, result) = match self.purge_planned(vhost, queue, Some(key)).await? {
            Some((purge, next)) => (purge, next, Ok(())),
            None => {
                let mut purge = Purge::default();
                let result = self.admin.purge_group(vhost, queue, key.clone(), &mut purge).await;
                (purge, None, result)
            }
        };
        let (purged, operation) = describe_purge(purge);
        if result.is_ok() || purged > 0 {
            self.details.add(format!("{}: {purged} messages purged", audit_name(key)));
        }
        result.map_err(command_error)?;
        Ok(Reply::document(&GroupPurgeResult { purged, operation, next }))
    }

    pub(crate) async fn purge_messages(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["include_delayed", "from"])?;
        let change = async {
            let (purge, next) = match self.purge_planned(vhost, queue, None).await? {
                Some(done) => done,
                None => (self.purge_all(vhost, queue).await?, None),
            };
            let (purged, operation) = describe_purge(purge);
            let delayed_left = self.admin.queue(vhost, queue).await.and_then(|queue| queue.delayed);
            Ok(Reply::document(&PurgeResult { purged, operation, delayed_left, next }))
        };
        self.planned_in_batches(|is_shown| self.plan_purge(vhost, queue, None, is_shown), change).await
    }

    async fn purge_all(&self, vhost: &str, queue: &str) -> Result<Purge, ApiError> {
        let mut purge = Purge::default();
        // Scheduled messages go first, so that none escapes by becoming due in between.
        if self.body.boolean("include_delayed", false)? {
            self.admin.purge_scheduled(vhost, queue, &mut purge).await.map_err(command_error)?;
            self.details.add(format!("{} scheduled messages purged", purge.messages));
        }
        self.admin.purge_queue(vhost, queue, &mut purge).await.map_err(command_error)?;
        Ok(purge)
    }

    pub(crate) async fn limit_group(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["key", "key_base64", "concurrency", "rate", "max_length"])?;
        let key = self.group_key()?;
        let overrides = GroupOverrides {
            concurrency: self.limit("concurrency", u32::MAX)?,
            rate: self.body.get("rate").map(parse_rate).transpose()?,
            max_length: self.limit("max_length", MAX_LENGTH_MAX)?,
        };
        let change = async {
            let control = QueueControl::LimitGroup(key.clone(), overrides);
            self.admin.control_queue(vhost, queue, control).await.map_err(command_error)?;
            let limits = serde_json::to_string(&describe_overrides(overrides)).unwrap_or_default();
            self.details.add(format!("{}: {limits}", audit_name(&key)));
            Ok(Reply::NoContent)
        };
        self.planned_if_asked(|| self.plan_group_limits(vhost, queue, key.clone(), overrides), change).await
    }

    async fn plan_group_limits(
        &self,
        vhost: &str,
        queue: &str,
        key: Bytes,
        overrides: GroupOverrides,
    ) -> Result<Plan, ApiError> {
        let mut plan = self.plan([Subject::queue(vhost, queue), Subject::Policies(vhost.to_owned())]).await?;
        let name = audit_name(&key);
        let query = GroupQuery { count: 1, key: Some(key), ..GroupQuery::default() };
        let (_, list) = self.admin.groups(vhost, queue, query).await.map_err(command_error)?;
        let settings =
            self.admin.effective_settings(vhost, queue).ok_or_else(|| command_error(AdminError::NotFound))?;
        let (ready, old) =
            list.groups.first().map(|group| (group.ready, group.overrides)).unwrap_or_default();
        plan.select([name.as_str()]);
        plan.depend_on(&describe_overrides(old));
        let replaced = replaced_overrides(old, overrides);
        if !replaced.is_empty() {
            plan.overwrite(format!("the limits of {name} ({})", replaced.join(", ")));
        }
        let max_length =
            overrides.max_length.or(settings.grouping.and_then(|grouping| grouping.limits.max_length));
        // A queue that rejects publishes keeps its excess.
        let Some(max_length) = max_length.filter(|_| settings.overflow == Overflow::DropHead) else {
            return Ok(plan);
        };
        let verb = if settings.dead_letter_exchange.is_some() { "dead-letter" } else { "drop" };
        let excess = ready.saturating_sub(max_length);
        plan.preview.messages_removed = excess;
        if list.ungrouped > 0 && ready.saturating_add(list.ungrouped) > max_length {
            plan.lose(format!(
                "{name}: the length limit may {verb} messages that are not yet assigned to groups"
            ));
        } else if excess > 0 {
            let noun = if excess == 1 { "message" } else { "messages" };
            plan.lose(format!("{name}: the length limit {verb}s {excess} {noun}"));
        }
        Ok(plan)
    }

    fn group_query(&self) -> Result<GroupQuery, ApiError> {
        let get = |name: &str| self.query_value(name).filter(|value| !value.is_empty());
        let order = match get("sort") {
            None | Some("ready") => GroupOrder::Ready,
            Some("unacked") => GroupOrder::Unacked,
            Some("age") => GroupOrder::Age,
            Some(_) => return Err(bad_request("sort must be ready, unacked or age")),
        };
        let state = match get("state") {
            None => None,
            Some("running") => Some(GroupState::Running),
            Some("paused") => Some(GroupState::Paused),
            Some("held") => Some(GroupState::Held),
            Some(_) => return Err(bad_request("state must be running, paused or held")),
        };
        let count = get("count").map_or(Some(COUNT_DEFAULT), |count| count.parse().ok());
        let count = count.filter(|count| *count <= COUNT_MAX);
        let count =
            count.ok_or_else(|| bad_request(format!("count must be an integer from 0 to {COUNT_MAX}")))?;
        // An unescaped `+` in a query has been decoded as a space.
        let encoded = self.query_value("key_base64").map(|encoded| encoded.replace(' ', "+"));
        let key = parse_key(self.query_value("key"), encoded.as_deref())?;
        let prefix = check_length("prefix", get("prefix").unwrap_or_default().as_bytes().to_vec())?;
        Ok(GroupQuery { order, count, key, prefix, state })
    }

    fn group_key(&self) -> Result<Bytes, ApiError> {
        parse_key(self.body.text("key")?, self.body.text("key_base64")?)?.ok_or_else(|| {
            bad_request("key or key_base64 is required; an empty key selects the messages without a key")
        })
    }

    /// Reads an optional integer field that is between 0 and `max`.
    fn limit<T>(&self, name: &str, max: T) -> Result<Option<T>, ApiError>
    where
        T: TryFrom<i64> + PartialOrd + std::fmt::Display,
    {
        let Some(value) = self.body.get(name) else { return Ok(None) };
        let limit = integer(value).and_then(|limit| T::try_from(limit).ok()).filter(|limit| *limit <= max);
        limit.map(Some).ok_or_else(|| bad_request(format!("{name} must be an integer from 0 to {max}")))
    }
}

/// Parses a group key. A client may send both forms, as the group list has them, if they agree.
fn parse_key(text: Option<&str>, encoded: Option<&str>) -> Result<Option<Bytes>, ApiError> {
    let key = match (text, encoded) {
        (None, None) => return Ok(None),
        (Some(text), None) => text.as_bytes().to_vec(),
        (_, Some(encoded)) => {
            STANDARD.decode(encoded).map_err(|_| bad_request("key_base64 is not valid base64"))?
        }
    };
    if text.is_some_and(|text| text != String::from_utf8_lossy(&key)) {
        return Err(bad_request("key and key_base64 name different groups"));
    }
    check_length("key", key).map(Some)
}

fn check_length(name: &str, key: Vec<u8>) -> Result<Bytes, ApiError> {
    match key.len() {
        0..=GROUP_KEY_MAX_BYTES => Ok(key.into()),
        length => Err(bad_request(format!(
            "the {name} is {length} bytes long; the maximum is {GROUP_KEY_MAX_BYTES}, and the group list shows \
             longer keys in their shortened form"
        ))),
    }
}

fn parse_rate(value: &Value) -> Result<Rate, ApiError> {
    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
    number
        .and_then(Rate::from_per_second)
        .ok_or_else(|| bad_request("rate must be a number from 0.000001 to 1000000000"))
}

fn describe_group(group: &GroupInfo) -> Group {
    let state = match group.state {
        GroupState::Running => "running",
        GroupState::Paused => "paused",
        GroupState::Held => "held",
    };
    Group {
        key: String::from_utf8_lossy(&group.key).into_owned(),
        key_base64: STANDARD.encode(&group.key),
        state: state.to_owned(),
        messages_ready: group.ready,
        messages_unacknowledged: group.unacked,
        messages_delayed: group.delayed,
        oldest_message_age_ms: group.oldest_ready_at.and_then(|time| age_ms(time.0)),
        concurrency: group.limits.concurrency,
        rate: group.limits.rate.map(Rate::per_second),
        max_length: group.limits.max_length,
        overrides: describe_overrides(group.overrides),
    }
}

fn describe_overrides(overrides: GroupOverrides) -> warren_api::GroupOverrides {
    let GroupOverrides { concurrency, rate, max_length } = overrides;
    warren_api::GroupOverrides { concurrency, rate: rate.map(Rate::per_second), max_length }
}

/// Lists the overrides that change or end.
fn replaced_overrides(old: GroupOverrides, new: GroupOverrides) -> Vec<String> {
    let values = |overrides| {
        let warren_api::GroupOverrides { concurrency, rate, max_length } = describe_overrides(overrides);
        [Value::from(concurrency), Value::from(rate), Value::from(max_length)]
    };
    let pairs =
        ["concurrency", "rate", "max-length"].into_iter().zip(values(old).into_iter().zip(values(new)));
    let replaced = pairs.filter(|(_, (before, after))| !before.is_null() && before != after);
    let describe = |(name, (before, after)): (&str, (Value, Value))| {
        warren_api::SettingChange { name: name.to_owned(), before, after }.to_string()
    };
    replaced.map(describe).collect()
}

/// Names a group in the audit log. Quotes, control characters and non-ASCII bytes are escaped.
pub(super) fn audit_name(key: &[u8]) -> String {
    format!("group '{}'", key.escape_ascii())
}

pub(super) fn command_error(error: AdminError) -> ApiError {
    ApiError::from_put_error(error, "queue_not_found")
}

fn bad_request(reason: impl Into<String>) -> ApiError {
    ApiError::BadRequest(reason.into())
}

/// Returns the number of purged messages, and the ID that their entries have in the history.
fn describe_purge(purge: Purge) -> (u64, Option<u64>) {
    (purge.messages, purge.operation.filter(|_| purge.messages > 0))
}
