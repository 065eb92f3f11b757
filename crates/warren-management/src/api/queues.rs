//! Lists, declares, deletes and purges queues.

mod browse;
mod details;
mod groups;
mod messages;
mod quorum;
mod search;

use std::slice;

use futures_util::future::join;
use serde_json::Value;
use warren_api::{Consumer, Queue, Rate};
use warren_broker::admin::{QueueInfo, StreamActivity, is_internal_queue, is_stream};
use warren_types::{AMQPValue, QueueSpec};

use super::rates::MessageCounters;
use super::{ApiRequest, NodeNames, check_name, created};
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::response::listing::Listing;
use crate::response::reply::{Reply, to_value};
use crate::stats::{add_stream_consumers, queues_with_all_consumers};

struct Queues {
    queues: Vec<QueueInfo>,
    names: NodeNames,
}

impl Listing for Queues {
    fn count(&self) -> usize {
        self.queues.len()
    }

    fn name(&self, index: usize) -> &str {
        self.queues.get(index).map_or("", |queue| &queue.spec.name)
    }

    fn item(&self, index: usize) -> Value {
        self.queues.get(index).map_or(Value::Null, |queue| to_value(&describe_queue(queue, &self.names)))
    }
}

impl ApiRequest<'_> {
    pub(crate) async fn queues(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let names = self.node_names();
        let mut queues = queues_with_all_consumers(self.admin, vhost).await;
        queues.retain(|queue| self.caller.can_see(&queue.spec.vhost));
        Ok(Reply::Listing(Box::new(Queues { queues, names })))
    }

    pub(super) async fn queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let mut queue = self.admin.queue(vhost, name).await.ok_or(ApiError::ObjectNotFound)?;
        let stream_clients = async {
            if is_stream(&queue.spec.arguments) {
                self.admin.stream_activity().await
            } else {
                StreamActivity::default()
            }
        };
        let (mut consumers, mut activity) =
            join(self.consumers_of(Some(vhost), Some(name)), stream_clients).await;
        activity.consumers.retain(|consumer| consumer.stream == name);
        add_stream_consumers(self.admin, slice::from_mut(&mut queue), &activity);
        let find_tag = |is_match: fn(&&Consumer) -> bool| {
            consumers.iter().find(is_match).map(|consumer| consumer.consumer_tag.clone())
        };
        // A stream has an active consumer per group, so the stream protocol's consumers are not considered here.
        let single_active_consumer_tag = find_tag(|consumer| consumer.activity_status == "single_active");
        let exclusive_consumer_tag = find_tag(|consumer| consumer.exclusive);
        consumers.extend(self.as_queue_consumers(activity, Some(vhost)));
        Ok(Reply::document(&Queue {
            single_active_consumer_tag,
            exclusive_consumer_tag,
            consumer_details: Some(consumers),
            ..describe_queue(&queue, &self.node_names())
        }))
    }

    pub(crate) async fn put_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        check_name("queue name", name)?;
        if is_internal_queue(name) {
            return Err(reserved_queue_error(vhost, name));
        }
        // As in AMQP, a queue is not durable by default.
        let durable = self.body.boolean("durable", false)?;
        let auto_delete = self.body.boolean("auto_delete", false)?;
        let arguments = field_table::settings_from_json(self.body.get("arguments"))?;
        // As in AMQP, redeclaring a queue requires no permission on its dead-letter exchange.
        if self.require_queue(vhost, name).await.is_err() {
            let dead_letters = arguments.inner().get("x-dead-letter-exchange");
            self.caller.require_forwarding(self.admin, Target::queue(vhost, name), dead_letters).await?;
        }
        let new = self.admin.declare_queue(vhost, name, durable, auto_delete, arguments).await;
        new.map(created).map_err(|error| ApiError::from_put_error(error, "vhost_not_found"))
    }

    pub(crate) async fn delete_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        // Internal queues hold other users' retained MQTT messages or wills.
        if is_internal_queue(name) && !self.caller.is_administrator() {
            return Err(reserved_queue_error(vhost, name));
        }
        self.require_queue(vhost, name).await?;
        self.admin.delete_queue(vhost, name, self.flag("if-unused"), self.flag("if-empty")).await?;
        Ok(Reply::NoContent)
    }

    pub(crate) async fn purge_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.require_queue(vhost, name).await?;
        self.admin.purge_queue(vhost, name).await?;
        Ok(Reply::NoContent)
    }

    /// Checks access to a vhost that a PUT or POST refers to. RabbitMQ uses a different 404 body for these
    /// methods.
    pub(super) fn require_parent_vhost(&self, vhost: &str) -> Result<(), ApiError> {
        match self.caller.require_vhost(self.admin, vhost) {
            Err(ApiError::ObjectNotFound) => Err(ApiError::ParentNotFound("vhost_not_found".to_owned())),
            seen => seen,
        }
    }

    /// Returns 404 unless the queue exists. Deleting a missing queue, for example, succeeds in AMQP but not
    /// over HTTP.
    pub(super) async fn require_queue(&self, vhost: &str, name: &str) -> Result<(), ApiError> {
        self.admin.queue(vhost, name).await.map(|_| ()).ok_or(ApiError::ObjectNotFound)
    }
}

/// Returns the error for an attempt to access one of MQTT's internal queues.
fn reserved_queue_error(vhost: &str, name: &str) -> ApiError {
    ApiError::NotAuthorised(format!("queue '{name}' in vhost '{vhost}' is reserved for MQTT"))
}

fn describe_queue(queue: &QueueInfo, names: &NodeNames) -> Queue {
    let spec = &queue.spec;
    let leader = queue.leader.map(|node| names.get(node));
    let counters = MessageCounters::of(queue);
    let (ready_rate, unacked_rate) = counters.growth();
    let messages = queue.ready.zip(queue.unacked).map(|(ready, unacked)| ready + unacked);
    // Omit unknown counts rather than report a misleading 0, as RabbitMQ does for a queue that is down.
    let mut described = Queue {
        name: spec.name.to_string(),
        vhost: spec.vhost.to_string(),
        kind: queue_type(spec),
        durable: spec.durable,
        auto_delete: spec.auto_delete,
        exclusive: spec.exclusive.is_some(),
        arguments: field_table::to_map(&spec.arguments),
        node: leader.clone(),
        leader,
        members: names.all(&queue.members),
        online: names.all(&queue.online),
        state: state(queue).into(),
        policy: queue.policy.clone(),
        operator_policy: queue.operator_policy.clone(),
        effective_policy_definition: field_table::to_map(&queue.effective_policy),
        policy_conflict: queue.policy_conflict.clone(),
        group_by: queue.group_by.as_ref().map(ToString::to_string),
        consumers: queue.consumers.map(u64::from),
        messages,
        messages_details: messages.map(|_| Rate::new(ready_rate + unacked_rate)),
        messages_ready: queue.ready,
        messages_ready_details: queue.ready.map(|_| Rate::new(ready_rate)),
        messages_unacknowledged: queue.unacked,
        messages_unacknowledged_details: queue.unacked.map(|_| Rate::new(unacked_rate)),
        messages_delayed: queue.delayed,
        message_bytes: queue.unacked_bytes.map(|bytes| bytes.saturating_add(queue.ready_bytes.unwrap_or(0))),
        message_bytes_ready: queue.ready_bytes,
        message_bytes_unacknowledged: queue.unacked_bytes,
        message_stats: (!counters.is_zero()).then(|| counters.message_stats()),
        ..Queue::default()
    };
    details::add(&mut described, queue);
    described
}

/// Returns the declared queue type, which defaults to `classic`. All types use the same storage engine.
pub(crate) fn queue_type(spec: &QueueSpec) -> String {
    match spec.arguments.inner().get("x-queue-type") {
        // Older clients send these two values for the default.
        Some(AMQPValue::LongString(kind)) if !matches!(kind.as_bytes(), b"" | b"undefined") => {
            String::from_utf8_lossy(kind.as_bytes()).into_owned()
        }
        Some(_) | None => "classic".to_owned(),
    }
}

fn state(queue: &QueueInfo) -> &'static str {
    let majority = queue.online.len() * 2 > queue.members.len();
    match queue.leader {
        _ if !majority => "minority",
        Some(_) if queue.detail.is_some_and(|detail| detail.is_paused) => "paused",
        Some(_) => "running",
        None => "down",
    }
}
