//! Browses messages without consuming them, deletes, delivers and moves them, and shows how a message would be routed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use warren_api::{BrowseResult, MoveResult, RouteResult, Table};
use warren_broker::Principal;
use warren_broker::admin::{
    Browse, BrowsedMessage, MessageState, Move, MoveTo, Moved, Removal, properties_table,
};
use warren_types::groups::ScheduledAction;
use warren_types::{QueueId, UnixMillis};

use super::message_plans::Extent;
use crate::api::ApiRequest;
use crate::api::bindings::describe_route;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::integer;
use crate::response::reply::{Deferred, Reply, to_value};

/// The default and the maximum number of messages per response.
const COUNT_DEFAULT: u64 = 50;
const COUNT_MAX: u64 = 10_000;
/// The number of messages that one request of a plan moves. A cancellation takes effect between requests.
const PLAN_STEP: u64 = 2_000;

/// Limits the number of concurrent requests that hold message bodies in memory while waiting for
/// serialization.
static BODY_READERS: Semaphore = Semaphore::const_new(8);

/// Acquires a permit to read message bodies. Hold it until the bodies have been converted to JSON.
pub(crate) async fn body_permit() -> Result<SemaphorePermit<'static>, ApiError> {
    BODY_READERS.acquire().await.map_err(|_| ApiError::stopping())
}

impl ApiRequest<'_> {
    pub(crate) async fn browse(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.require_declared_queue(vhost, queue)?;
        self.read_messages(vhost, queue, self.browse_options()?).await
    }

    pub(crate) async fn scheduled(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let options = Browse { from_time: None, scheduled_only: true, ..self.browse_options()? };
        self.read_messages(vhost, queue, options).await
    }

    pub(crate) async fn act_on_scheduled(
        &self,
        vhost: &str,
        queue: &str,
        number: &str,
        action: ScheduledAction,
    ) -> Result<Reply, ApiError> {
        let number = number.parse().map_err(|_| ApiError::ObjectNotFound)?;
        let change = async {
            self.admin.act_on_scheduled(vhost, queue, self.queue_id()?, number, action).await?;
            Ok(Reply::NoContent)
        };
        if matches!(action, ScheduledAction::DeliverNow) {
            return change.await;
        }
        self.planned_if_asked(|| self.plan_deletion(vhost, queue, number, MessageState::Delayed), change)
            .await
    }

    fn browse_options(&self) -> Result<Browse, ApiError> {
        Ok(Browse {
            queue: QueueId(0),
            from: self.query_number("from")?.unwrap_or_default(),
            from_time: self.query_number("from_time")?.map(|time| UnixMillis(time.saturating_mul(1000))),
            count: page_size(self.query_number("count")?),
            search: self.query_value("search").unwrap_or_default().as_bytes().to_vec().into(),
            ignore_case: self.flag("ignore_case"),
            body_max: self.query_number("truncate")?.unwrap_or(u64::MAX),
            scheduled_only: false,
        })
    }

    async fn read_messages(&self, vhost: &str, queue: &str, options: Browse) -> Result<Reply, ApiError> {
        let permit = body_permit().await?;
        let queue_id = self.admin.spec(vhost, queue).map(|spec| spec.id.0);
        let browsed = self.admin.look(vhost, queue, options).await?;
        self.details.add(format!("{} messages", browsed.messages.len()));
        let build = move || {
            let _permit = permit;
            let messages = browsed.messages.iter().map(describe_message).collect();
            let queue_id = queue_id.filter(|_| !browsed.messages.is_empty());
            to_value(&BrowseResult { messages, next: browsed.next, searched: browsed.searched, queue_id })
        };
        Ok(Reply::DeferredDocument(Deferred::new(build)))
    }

    pub(crate) async fn remove_message(
        &self,
        vhost: &str,
        queue: &str,
        number: &str,
    ) -> Result<Reply, ApiError> {
        self.require_declared_queue(vhost, queue)?;
        let number = number.parse().map_err(|_| ApiError::ObjectNotFound)?;
        let plan = || self.plan_deletion(vhost, queue, number, MessageState::Ready);
        self.planned_if_asked(plan, self.delete_message(vhost, queue, number)).await
    }

    async fn delete_message(&self, vhost: &str, queue: &str, number: u64) -> Result<Reply, ApiError> {
        let removal = self.admin.remove_message(vhost, queue, self.queue_id()?, number).await;
        if matches!(removal, Ok(Removal::Done) | Err(_)) {
            self.audit_count(removal.as_ref().map(|_| 1), "messages deleted");
        }
        match removal? {
            Removal::Done => Ok(Reply::NoContent),
            Removal::Held => {
                Err(ApiError::Conflict(format!("message {number} has been delivered to a consumer")))
            }
            Removal::Gone => Err(ApiError::ObjectNotFound),
        }
    }

    pub(crate) async fn move_messages(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.require_declared_queue(vhost, queue)?;
        let Some(request) = self.move_request()? else {
            let nothing = async { Ok(Reply::document(&MoveResult::default())) };
            return self.planned_if_asked(|| self.plan_for_queue(vhost, queue), nothing).await;
        };
        let plan = |is_shown| self.plan_move(vhost, queue, &request, is_shown);
        self.planned_in_batches(plan, self.move_batch(vhost, queue, request.clone())).await
    }

    /// Returns `None` if the request has an empty list of positions, which selects nothing.
    fn move_request(&self) -> Result<Option<Move>, ApiError> {
        let number = |value: &Value| {
            let number = integer(value).and_then(|number| u64::try_from(number).ok());
            number.ok_or_else(|| ApiError::term("not_integer", &value.to_string()))
        };
        let optional =
            |key: &str| self.body.get(key).filter(|value| !value.is_null()).map(number).transpose();
        let numbers = match self.body.get("positions") {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(list)) if list.is_empty() => return Ok(None),
            Some(Value::Array(list)) => list.iter().map(number).collect::<Result<_, _>>()?,
            Some(other) => return Err(ApiError::term("not_list", &other.to_string())),
        };
        let to = match (self.body.boolean("to_origin", false)?, self.body.get("to")) {
            (true, None | Some(Value::Null)) => MoveTo::Origin,
            (false, Some(Value::Object(to))) => {
                let text = |key: &str| match to.get(key) {
                    None | Some(Value::Null) => Ok(String::new()),
                    Some(Value::String(text)) => Ok(text.clone()),
                    Some(other) => Err(ApiError::term("not_string", &other.to_string())),
                };
                let name = text("exchange")?;
                let name = if name == "amq.default" { String::new() } else { name };
                MoveTo::Exchange { name, routing_key: text("routing_key")? }
            }
            (true, Some(_)) | (false, _) => {
                return Err(ApiError::BadRequest(
                    "exactly one of 'to' and 'to_origin' is required".to_owned(),
                ));
            }
        };
        Ok(Some(Move {
            numbers,
            from: optional("from")?.unwrap_or_default(),
            until: optional("until")?.map(UnixMillis),
            search: self.body.text("search")?.unwrap_or_default().to_owned().into(),
            ignore_case: self.body.boolean("ignore_case", false)?,
            copy: self.body.boolean("copy", false)?,
            include_delayed: self.body.boolean("include_delayed", false)?,
            origin: self.body.text("original_queue")?.map(str::to_owned),
            to,
            ..Move::default()
        }))
    }

    async fn move_batch(&self, vhost: &str, queue: &str, mut request: Move) -> Result<Reply, ApiError> {
        if let Some(Extent { from, until, ends, .. }) = self.planned_extent()? {
            request = Move {
                from: request.from.max(from),
                until: Some(until),
                ends,
                step: Some(PLAN_STEP),
                ..request
            };
        }
        let (user, action) = (self.broker_user(), audit_action(&request));
        let moved = self.admin.move_messages(user.as_ref(), vhost, queue, self.queue_id()?, request).await;
        self.audit_count(moved.as_ref().map(|done| done.moved), &action);
        let moved = moved.map_err(|error| ApiError::from_put_error(error, "queue_not_found"))?;
        let Moved { moved, held, refused, full, unconfirmed, left, delayed_left, next, until, .. } = moved;
        let until = until.0;
        Ok(Reply::document(&MoveResult {
            moved,
            held,
            refused,
            full,
            unconfirmed,
            left,
            delayed_left,
            next,
            until,
        }))
    }

    pub(crate) fn route(&self) -> Result<Reply, ApiError> {
        let vhost = self.body.text("vhost")?.unwrap_or("/");
        self.require_parent_vhost(vhost)?;
        let exchange = self.body.text("exchange")?.unwrap_or_default();
        let exchange = if exchange == "amq.default" { "" } else { exchange };
        let key = self.body.text("routing_key")?.unwrap_or_default();
        let headers = field_table::from_json(self.body.get("headers"))?;
        let route = self.admin.route(vhost, exchange, key, &headers);
        let route = route.map_err(|error| ApiError::from_put_error(error, "exchange_not_found"))?;
        Ok(Reply::document(&RouteResult {
            unroutable: route.queues.is_empty(),
            path: route.path.iter().map(describe_route).collect(),
            queues: route.queues,
        }))
    }

    /// Returns the user whose permissions the broker checks, or `None` for the local operator.
    pub(super) fn broker_user(&self) -> Option<Principal> {
        (!self.caller.is_operator).then(|| self.caller.principal())
    }

    /// Returns the ID of the queue that the client has listed or previewed.
    fn queue_id(&self) -> Result<Option<QueueId>, ApiError> {
        let planned = self.planned_extent()?.map(|extent| extent.queue);
        Ok(self.query_number("queue_id")?.map(QueueId).or(planned))
    }

    fn require_declared_queue(&self, vhost: &str, queue: &str) -> Result<(), ApiError> {
        self.admin.spec(vhost, queue).map(drop).ok_or(ApiError::ObjectNotFound)
    }

    pub(super) fn query_value(&self, key: &str) -> Option<&str> {
        self.query.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    fn query_number(&self, key: &str) -> Result<Option<u64>, ApiError> {
        let Some(value) = self.query_value(key).filter(|value| !value.is_empty()) else { return Ok(None) };
        value.parse().map(Some).map_err(|_| ApiError::term("not_integer", value))
    }
}

/// Describes a move for the audit log. The search text is omitted, because it may be personal data.
fn audit_action(request: &Move) -> String {
    let verb = if request.copy { "copied" } else { "moved" };
    match &request.to {
        MoveTo::Origin => format!("messages {verb} to their origin"),
        MoveTo::Exchange { name, routing_key } => {
            format!("messages {verb} to exchange '{name}' with routing key '{routing_key}'")
        }
    }
}

/// Returns the maximum number of messages in a response, given the `count` parameter.
pub(super) fn page_size(count: Option<u64>) -> u32 {
    u32::try_from(count.unwrap_or(COUNT_DEFAULT).min(COUNT_MAX)).unwrap_or_default()
}

pub(super) fn describe_message(browsed: &BrowsedMessage) -> warren_api::BrowsedMessage {
    let body = &browsed.message.body;
    // Text that was truncated in the middle of a character is still shown as text.
    let text = match std::str::from_utf8(body) {
        Ok(text) => Some(text),
        Err(error) if error.error_len().is_none() && browsed.body_bytes > body.len() as u64 => {
            body.get(..error.valid_up_to()).and_then(|text| std::str::from_utf8(text).ok())
        }
        Err(_) => None,
    };
    let (payload, encoding) = match text {
        Some(text) => (text.to_owned(), "string"),
        None => (STANDARD.encode(body), "base64"),
    };
    let mut properties = field_table::to_map(&properties_table(&browsed.message.properties));
    properties.entry("headers").or_insert_with(|| Table::new().into());
    let key = properties.get("headers").and_then(|headers| headers.get("x-message-key"));
    let message_key = key
        .filter(|key| !key.is_null())
        .map(|key| key.as_str().map_or_else(|| key.to_string(), str::to_owned));
    let state = match browsed.state {
        MessageState::Ready => "ready",
        MessageState::Unacked => "unacked",
        MessageState::Delayed => "delayed",
    };
    warren_api::BrowsedMessage {
        position: browsed.number,
        state: state.into(),
        exchange: browsed.message.exchange.to_string_lossy().into(),
        routing_key: browsed.message.routing_key.to_string_lossy().into(),
        redelivered: browsed.redelivered,
        properties,
        payload,
        payload_encoding: encoding.into(),
        payload_bytes: browsed.body_bytes,
        truncated: browsed.body_bytes > body.len() as u64,
        due_at: browsed.due_at.map(|time| time.0),
        message_key,
    }
}
