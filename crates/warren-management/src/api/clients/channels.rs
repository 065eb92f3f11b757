//! Channels and consumers of the whole cluster.

use std::collections::{BTreeSet, HashMap};

use futures_util::future::join;
use warren_api::{Channel, ChannelDetails, ConnectionDetails, Consumer, QueueName};
use warren_broker::admin::{
    ChannelInfo, ConnectionInfo, ConsumerInfo, CountsTimeout, ListConnections, Partial,
};
use warren_types::{AMQPValue, QueueId, QueueSpec};

use super::connections::{detailed, in_vhost, peer_address};
use crate::api::queues::details::idle_since;
use crate::api::{ApiRequest, NodeNames, message_stats};
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn channels(
        &self,
        vhost: Option<&str>,
        connection: Option<&str>,
    ) -> Result<Reply, ApiError> {
        let Partial { value: connections, unresponsive } = match connection {
            Some(name) => {
                Partial { value: vec![self.find_connection(name).await?], unresponsive: Vec::new() }
            }
            None => self.visible_listing(detailed(in_vhost(vhost))).await,
        };
        let names = self.node_names();
        let channels = connections.iter().flat_map(|known| {
            known.opened_channels().map(|channel| describe_channel(known, channel, &names))
        });
        Ok(Reply::partial_list(channels, unresponsive))
    }

    pub(crate) async fn channel(&self, name: &str) -> Result<Reply, ApiError> {
        let (connection, _) = name.rsplit_once(" (").ok_or(ApiError::ObjectNotFound)?;
        let (connection, names) = (self.find_connection(connection).await?, self.node_names());
        let channel = connection.opened_channels().find(|channel| channel_name(&connection, channel) == name);
        let channel = channel.ok_or(ApiError::ObjectNotFound)?;
        let consumed = channel.consumers.iter().map(|one| (&*connection.vhost, &*one.queue));
        let single = self.find_single_active(consumed.collect()).await;
        let describe = |consumer| describe_consumer(&connection, channel, consumer, &single, &names);
        Ok(Reply::document(&Channel {
            consumer_details: Some(channel.consumers.iter().map(describe).collect()),
            publishes: Some(Vec::new()),
            deliveries: Some(Vec::new()),
            ..describe_channel(&connection, channel, &names)
        }))
    }

    pub(crate) async fn consumers(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let (Partial { value: mut consumers, unresponsive }, activity) =
            join(self.consumers_of(vhost, None), self.stream_activity(vhost)).await;
        consumers.extend(self.as_queue_consumers(activity.value, vhost));
        Ok(Reply::partial_list(consumers, unresponsive))
    }

    /// Returns the consumers that the caller can see, optionally only those of one vhost or queue. Consumers that
    /// use the stream protocol are not included.
    pub(crate) async fn consumers_of(
        &self,
        vhost: Option<&str>,
        queue: Option<&QueueSpec>,
    ) -> Partial<Vec<Consumer>> {
        let names = self.node_names();
        let request =
            ListConnections { queues: Vec::from_iter(queue.map(|queue| queue.id)), ..in_vhost(vhost) };
        let Partial { value: connections, unresponsive } = self.visible_listing(detailed(request)).await;
        let mut selected = Vec::new();
        for connection in &connections {
            for channel in &connection.open {
                let consumers = channel
                    .consumers
                    .iter()
                    .filter(|one| queue.is_none_or(|queue| *one.queue == *queue.name));
                selected.extend(consumers.map(|consumer| (connection, channel, consumer)));
            }
        }
        let consumed =
            selected.iter().map(|(connection, _, one)| (&*connection.vhost, &*one.queue)).collect();
        let single = self.find_single_active(consumed).await;
        let value = selected
            .into_iter()
            .map(|(connection, channel, one)| describe_consumer(connection, channel, one, &single, &names))
            .collect();
        Partial { value, unresponsive }
    }

    /// Finds the active consumer of each of `queues`, given by vhost and name, that has
    /// `x-single-active-consumer`.
    async fn find_single_active(&self, queues: BTreeSet<(&str, &str)>) -> SingleActiveConsumers {
        let mut specs: Vec<_> =
            queues.into_iter().filter_map(|(vhost, name)| self.admin.spec(vhost, name)).collect();
        specs.retain(|spec| {
            spec.arguments.inner().get("x-single-active-consumer") == Some(&AMQPValue::Boolean(true))
        });
        let name = |spec: &QueueSpec| (spec.vhost.to_string(), spec.name.to_string());
        let queues = Vec::from_iter(specs.iter().map(|spec| (spec.host, spec.id)));
        let responses = self.admin.counts_of(&queues, CountsTimeout::Long).await;
        let active: HashMap<QueueId, (u64, u64)> = responses
            .iter()
            .flat_map(|(_, counts)| counts)
            .filter_map(|counts| {
                counts.active.map(|(session, subscription)| (counts.queue, (session.0, subscription.0)))
            })
            .collect();
        specs.iter().map(|spec| (name(spec), active.get(&spec.id).copied())).collect()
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
        messages_uncommitted: channel.uncommitted_publishes,
        acks_uncommitted: channel.uncommitted_acks,
        idle_since: idle_since(channel.active_at),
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
    let held = channel.held_by(consumer);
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
        consumer_timeout: consumer.timeout_ms,
        // A node of an earlier release reports only the channel's total.
        messages_unacknowledged: (channel.unacknowledged == 0 || !channel.held.is_empty())
            .then(|| held.map_or(0, |held| held.count)),
        oldest_delivery_age_ms: held.map(|held| held.oldest_ms),
        offset: consumer.offset,
        queue: QueueName { name: consumer.queue.clone(), vhost: connection.vhost.clone() },
        channel_details: ChannelDetails {
            name: if channel.number == 0 { String::new() } else { channel_name(connection, channel) },
            number: channel.number,
            node: names.get(connection.node),
            user: connection.user.clone(),
            connection_name: connection.name.clone(),
            user_provided_name: connection.user_provided_name.clone(),
            peer_host,
            peer_port,
        },
    }
}
