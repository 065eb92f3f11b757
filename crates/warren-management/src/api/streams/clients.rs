//! The connections, publishers and consumers that use the stream protocol.

use axum::http::HeaderMap;
use warren_api::{
    ChannelDetails, Consumer, QueueName, StreamConnectionDetails, StreamConsumer, StreamPublisher,
};
use warren_broker::admin::{
    ConnectionInfo, Partial, StreamActivity, StreamConsumerInfo, StreamFilter, StreamOwner,
    StreamPublisherInfo,
};

use crate::api::ApiRequest;
use crate::api::clients::{describe_connection, in_vhost, named, peer_address_in};
use crate::error::ApiError;
use crate::response::reply::Reply;

/// The `protocol` of a stream connection.
const PROTOCOL: &str = "stream";

impl ApiRequest<'_> {
    pub(crate) async fn stream_connections(&self, vhost: Option<&str>) -> Reply {
        let Partial { value: mut connections, unresponsive } = self.visible_listing(in_vhost(vhost)).await;
        connections.retain(|one| one.protocol == PROTOCOL);
        let names = self.node_names();
        Reply::partial_list(
            connections.iter().map(|connection| describe_connection(connection, &names)),
            unresponsive,
        )
    }

    pub(crate) async fn stream_connection(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let connection = self.find_stream_connection(vhost, name).await?;
        Ok(Reply::document(&describe_connection(&connection, &self.node_names())))
    }

    pub(crate) async fn close_stream_connection(
        &self,
        vhost: &str,
        name: &str,
        headers: &HeaderMap,
    ) -> Result<Reply, ApiError> {
        self.find_stream_connection(vhost, name).await?;
        self.close_connection(name, headers).await
    }

    pub(crate) async fn stream_publishers(&self, vhost: Option<&str>) -> Reply {
        let Partial { value, unresponsive } = self.stream_activity(vhost).await;
        Reply::partial_list(self.visible_publishers(value, vhost), unresponsive)
    }

    pub(crate) async fn publishers_of_stream(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.admin.spec(vhost, name).ok_or(ApiError::ObjectNotFound)?;
        let Partial { value, unresponsive } = self.activity_of_stream(name).await;
        let publishers = self.visible_publishers(value, Some(vhost));
        Ok(Reply::partial_list(publishers.filter(|publisher| publisher.queue.name == name), unresponsive))
    }

    pub(crate) async fn publishers_of_connection(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.find_stream_connection(vhost, name).await?;
        let publishers = self.visible_publishers(self.activity_of_connection(name).await, Some(vhost));
        Ok(Reply::list(publishers.filter(|publisher| publisher.connection_details.name == name)))
    }

    pub(crate) async fn stream_consumers(&self, vhost: Option<&str>) -> Reply {
        let Partial { value, unresponsive } = self.stream_activity(vhost).await;
        Reply::partial_list(self.visible_consumers(value, vhost), unresponsive)
    }

    pub(crate) async fn consumers_of_stream(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.admin.spec(vhost, name).ok_or(ApiError::ObjectNotFound)?;
        let Partial { value, unresponsive } = self.activity_of_stream(name).await;
        let consumers = self.visible_consumers(value, Some(vhost));
        Ok(Reply::partial_list(consumers.filter(|consumer| consumer.queue.name == name), unresponsive))
    }

    pub(crate) async fn consumers_of_connection(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        self.find_stream_connection(vhost, name).await?;
        let consumers = self.visible_consumers(self.activity_of_connection(name).await, Some(vhost));
        Ok(Reply::list(consumers.filter(|consumer| consumer.connection_details.name == name)))
    }

    /// Returns the consumers in `activity` that the caller can see, in the format of `/api/consumers`.
    pub(crate) fn as_queue_consumers(&self, activity: StreamActivity, vhost: Option<&str>) -> Vec<Consumer> {
        self.visible_consumers(activity, vhost).map(to_queue_consumer).collect()
    }

    async fn find_stream_connection(&self, vhost: &str, name: &str) -> Result<ConnectionInfo, ApiError> {
        let mut connections = self.admin.list_connections(named(name)).await.value.into_iter();
        let found = connections.find(|one| one.vhost == vhost && one.protocol == PROTOCOL);
        let connection = found.ok_or(ApiError::ObjectNotFound)?;
        if !self.caller.is_monitor() && !self.caller.is_user(&connection.user) {
            return Err(ApiError::not_authorised_for_object());
        }
        Ok(connection)
    }

    /// Lists a connection's publishers and consumers. Others may be included.
    async fn activity_of_connection(&self, name: &str) -> StreamActivity {
        let filter = StreamFilter { connection: name.to_owned(), ..StreamFilter::default() };
        self.admin.stream_listing(filter).await.value
    }

    fn visible_publishers(
        &self,
        activity: StreamActivity,
        vhost: Option<&str>,
    ) -> impl Iterator<Item = StreamPublisher> {
        let publishers = activity.publishers.into_iter();
        publishers.filter(move |one| self.can_see_client(one.owner.as_ref(), vhost)).map(describe_publisher)
    }

    fn visible_consumers(
        &self,
        activity: StreamActivity,
        vhost: Option<&str>,
    ) -> impl Iterator<Item = StreamConsumer> {
        let consumers = activity.consumers.into_iter();
        consumers.filter(move |one| self.can_see_client(one.owner.as_ref(), vhost)).map(describe_consumer)
    }

    fn can_see_client(&self, owner: Option<&StreamOwner>, vhost: Option<&str>) -> bool {
        owner.is_some_and(|owner| {
            vhost.is_none_or(|vhost| owner.vhost == vhost)
                && (self.caller.is_monitor() || self.caller.is_user(&owner.user))
        })
    }
}

fn describe_publisher(publisher: StreamPublisherInfo) -> StreamPublisher {
    let StreamPublisherInfo { owner, id, stream, reference, published, confirmed, errored } = publisher;
    let (connection_details, queue) = describe_endpoints(owner, stream);
    StreamPublisher { connection_details, queue, publisher_id: id, reference, published, confirmed, errored }
}

fn describe_consumer(consumer: StreamConsumerInfo) -> StreamConsumer {
    let (connection_details, queue) = describe_endpoints(consumer.owner, consumer.stream);
    let (active, status) = match (consumer.group, consumer.is_active) {
        (None, _) => (true, "up"),
        (Some(_), true) => (true, "single_active"),
        (Some(_), false) => (false, "waiting"),
    };
    StreamConsumer {
        connection_details,
        queue,
        subscription_id: consumer.id,
        active,
        activity_status: status.into(),
        credits: consumer.credit,
        consumed: consumer.consumed,
        offset: consumer.offset,
        offset_lag: consumer.lag,
        properties: consumer.properties.into_iter().map(|one| (one.key, one.value.into())).collect(),
    }
}

fn describe_endpoints(owner: Option<StreamOwner>, stream: String) -> (StreamConnectionDetails, QueueName) {
    let StreamOwner { connection, node, user, vhost, user_provided_name } = owner.unwrap_or_default();
    let (peer_host, peer_port) = peer_address_in(&connection);
    let details =
        StreamConnectionDetails { name: connection, user_provided_name, node, user, peer_host, peer_port };
    (details, QueueName { vhost, name: stream })
}

/// The protocol has no channels or consumer tags. RabbitMQ reports the same placeholders for them.
fn to_queue_consumer(consumer: StreamConsumer) -> Consumer {
    let StreamConnectionDetails { name, user_provided_name, node, user, peer_host, peer_port } =
        consumer.connection_details;
    Consumer {
        consumer_tag: format!("stream.subid-{}", consumer.subscription_id),
        queue: consumer.queue,
        channel_details: ChannelDetails {
            name: String::new(),
            number: 0,
            node,
            user,
            connection_name: name,
            user_provided_name,
            peer_host,
            peer_port,
        },
        active: consumer.active,
        activity_status: consumer.activity_status,
        arguments: consumer.properties,
        ..Consumer::default()
    }
}
