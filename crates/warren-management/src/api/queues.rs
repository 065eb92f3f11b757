//! Describes, declares, deletes and purges queues.

pub(super) mod alter;
mod browse;
mod describe;
pub(super) mod details;
mod explain;
mod export;
mod find;
mod groups;
pub(super) mod history;
mod import;
mod list;
mod message_plans;
mod messages;
mod parked;
mod quorum;
mod search;

use std::slice;

use futures_util::future::join;
use warren_api::{Consumer, Queue};
use warren_broker::admin::{Partial, StreamActivity, is_internal_queue, is_stream};

pub(super) use self::browse::body_permit;
use self::describe::describe_queue;
use super::{ApiRequest, check_name, created};
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::Reply;
use crate::stats::add_stream_consumers;

impl ApiRequest<'_> {
    pub(super) async fn queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let mut queue = self.admin.queue(vhost, name).await.ok_or(ApiError::ObjectNotFound)?;
        let stream_clients = async {
            if is_stream(&queue.spec.arguments) {
                self.activity_of_stream(name).await.value
            } else {
                StreamActivity::default()
            }
        };
        let (Partial { value: mut consumers, unresponsive }, mut activity) =
            join(self.consumers_of(Some(vhost), Some(&queue.spec)), stream_clients).await;
        activity.consumers.retain(|consumer| consumer.stream == name);
        add_stream_consumers(self.admin, slice::from_mut(&mut queue), &activity);
        let find_tag = |is_match: fn(&&Consumer) -> bool| {
            consumers.iter().find(is_match).map(|consumer| consumer.consumer_tag.clone())
        };
        // A stream has an active consumer per group, so the stream protocol's consumers are not considered here.
        let single_active_consumer_tag = find_tag(|consumer| consumer.activity_status == "single_active");
        let exclusive_consumer_tag = find_tag(|consumer| consumer.exclusive);
        consumers.extend(self.as_queue_consumers(activity, Some(vhost)));
        let owner_pid_details = self.owner_of(&queue.spec).await;
        Ok(Reply::document(&Queue {
            single_active_consumer_tag: Some(single_active_consumer_tag),
            exclusive_consumer_tag: Some(exclusive_consumer_tag),
            owner_pid_details,
            incoming: Some(Vec::new()),
            deliveries: Some(Vec::new()),
            consumer_details: Some(consumers),
            unresponsive_nodes: (!unresponsive.is_empty()).then_some(unresponsive),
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

    pub(super) fn check_queue_deletable(&self, vhost: &str, name: &str) -> Result<(), ApiError> {
        // Internal queues hold other users' retained MQTT messages or wills.
        if is_internal_queue(name) && !self.caller.is_administrator() {
            return Err(reserved_queue_error(vhost, name));
        }
        Ok(())
    }

    pub(crate) async fn delete_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.check_queue_deletable(vhost, name)?;
        self.require_queue(vhost, name).await?;
        self.admin.delete_queue(vhost, name, self.flag("if-unused"), self.flag("if-empty")).await?;
        Ok(Reply::NoContent)
    }

    pub(crate) async fn purge_queue(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.require_queue(vhost, name).await?;
        self.admin.purge_queue(vhost, name, &mut warren_broker::admin::Purge::default()).await?;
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
