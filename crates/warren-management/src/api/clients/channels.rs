//! Channels and consumers of the whole cluster.

use std::collections::HashMap;

use futures_util::future::join;
use warren_api::{Channel, ChannelDetails, ConnectionDetails, Consumer, QueueName};
use warren_broker::admin::{ChannelInfo, ConnectionInfo, ConsumerInfo};
use warren_types::{AMQPValue, QueueSpec};

use super::connections::peer_address;
use crate::api::{ApiRequest, NodeNames, message_stats};
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::Reply;
use crate::stats::stream_activity;

impl ApiRequest<'_> {
    pub(crate) async fn channels(
        &self,
        vhost: Option<&str>,
        connection: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let connections = self.visible_connections(true).await;
        if connection.is_some_and(|name| !connections.iter().any(|known| known.name == name)) {
            return Err(ApiError::ObjectNotFound);
        }
        let names = self.node_names();
        let selected = connections.iter().filter(|known| {
            vhost.is_none_or(|vhost| known.vhost == vhost) && connection.is_none_or(|name| known.name == name)
        });
        let channels = selected
            .flat_map(|known| known.open.iter().map(|channel| describe_channel(known, channel, &names)));
        Ok(Reply::list(channels))
    }

    pub(crate) async fn channel(&self, name: &str) -> Result<Reply, ApiError> {
        let names = self.node_names();
        for connection in self.visible_connections(true).await {
            for channel in &connection.open {
                if channel_name(&connection, channel) == name {
                    let single = self.find_single_active(Some(&connection.vhost), None).await;
                    let describe =
                        |consumer| describe_consumer(&connection, channel, consumer, &single, &names);
                    return Ok(Reply::document(&Channel {
                        consumer_details: Some(channel.consumers.iter().map(describe).collect()),
                        publishes: Some(Vec::new()),
                        deliveries: Some(Vec::new()),
                        ..describe_channel(&connection, channel, &names)
                    }));
                }
            }
        }
        Err(ApiError::ObjectNotFound)
    }

    pub(crate) async fn consumers(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let (mut consumers, activity) =
            join(self.consumers_of(vhost, None), stream_activity(self.admin, vhost)).await;
        consumers.extend(self.as_queue_consumers(activity, vhost));
        Ok(Reply::list(consumers))
    }

    /// Returns the consumers that the caller can see, optionally only those of one vhost or queue. Consumers that
    /// use the stream protocol are not included.
    pub(crate) async fn consumers_of(&self, vhost: Option<&str>, queue: Option<&str>) -> Vec<Consumer> {
        let names = self.node_names();
        let single = self.find_single_active(vhost, queue).await;
        let mut consumers = Vec::new();
        for connection in self.visible_connections(true).await {
            if vhost.is_some_and(|vhost| connection.vhost != vhost) {
                continue;
            }
            for channel in &connection.open {
                let selected =
                    channel.consumers.iter().filter(|one| queue.is_none_or(|queue| one.queue == queue));
                consumers.extend(
                    selected.map(|one| describe_consumer(&connection, channel, one, &single, &names)),
                );
            }
        }
        consumers
    }

    /// Finds the active consumer of each queue that has `x-single-active-consumer`.
    async fn find_single_active(&self, vhost: Option<&str>, queue: Option<&str>) -> SingleActiveConsumers {
        let is_single = |spec: &QueueSpec| {
            spec.arguments.inner().get("x-single-active-consumer") == Some(&AMQPValue::Boolean(true))
                && queue.is_none_or(|queue| *spec.name == *queue)
        };
        if !self.admin.queue_specs(vhost).iter().any(|spec| is_single(spec)) {
            return SingleActiveConsumers::new();
        }
        let known = match (vhost, queue) {
            (Some(vhost), Some(queue)) => self.admin.queue(vhost, queue).await.into_iter().collect(),
            (_, None) | (None, Some(_)) => self.admin.queues(vhost).await,
        };
        let single = known.into_iter().filter(|queue| is_single(&queue.spec));
        let name = |spec: &QueueSpec| (spec.vhost.to_string(), spec.name.to_string());
        single.map(|queue| (name(&queue.spec), queue.active)).collect()
    }
}

/// The session and subscription of each single active consumer, by vhost and queue. `None` if there is none or
/// the leader did not respond.
type SingleActiveConsumers = HashMap<(String, String), Option<(u64, u64)>>;

/// Returns whether the consumer is active, and RabbitMQ's name for its status.
fn activity(vhost: &str, consumer: &ConsumerInfo, single: &SingleActiveConsumers) -> (bool, &'static str) {
    match single.get(&(vhost.to_owned(), consumer.queue.clone())) {
        None => (true, "up"),
        Some(active) if *active == Some((consumer.session, consumer.subscription)) => (true, "single_active"),
        Some(_) => (false, "waiting"),
    }
}

fn channel_name(connection: &ConnectionInfo, channel: &ChannelInfo) -> String {
    format!("{} ({})", connection.name, channel.number)
}

fn describe_channel(connection: &ConnectionInfo, channel: &ChannelInfo, names: &NodeNames) -> Channel {
    let (peer_host, peer_port) = peer_address(connection);
    Channel {
        name: channel_name(connection, channel),
        number: channel.number,
        node: names.get(connection.node),
        user: connection.user.clone(),
        user_who_performed_action: connection.user.clone(),
        vhost: connection.vhost.clone(),
        state: "running".into(),
        connection_details: ConnectionDetails { name: connection.name.clone(), peer_host, peer_port },
        consumer_count: channel.consumers.len() as u64,
        confirm: channel.unconfirmed.is_some(),
        transactional: channel.transactional,
        prefetch_count: channel.prefetch.into(),
        global_prefetch_count: channel.global_prefetch.into(),
        messages_unacknowledged: channel.unacknowledged,
        messages_unconfirmed: channel.unconfirmed.unwrap_or_default(),
        message_stats: message_stats::for_channels(std::slice::from_ref(channel)),
        ..Channel::default()
    }
}

fn describe_consumer(
    connection: &ConnectionInfo,
    channel: &ChannelInfo,
    consumer: &ConsumerInfo,
    single: &SingleActiveConsumers,
    names: &NodeNames,
) -> Consumer {
    let (active, activity_status) = activity(&connection.vhost, consumer, single);
    let (peer_host, peer_port) = peer_address(connection);
    Consumer {
        consumer_tag: consumer.tag.clone(),
        ack_required: consumer.ack_required,
        active,
        activity_status: activity_status.into(),
        exclusive: consumer.exclusive,
        prefetch_count: consumer.prefetch.into(),
        arguments: field_table::to_map(&consumer.arguments),
        consumer_timeout: 0,
        queue: QueueName { name: consumer.queue.clone(), vhost: connection.vhost.clone() },
        channel_details: ChannelDetails {
            name: channel_name(connection, channel),
            number: channel.number,
            node: names.get(connection.node),
            user: connection.user.clone(),
            connection_name: connection.name.clone(),
            peer_host,
            peer_port,
        },
    }
}
