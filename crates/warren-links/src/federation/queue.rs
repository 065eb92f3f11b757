//! The link of a federated queue. It consumes from the upstream queue while the local queue is empty and has
//! a consumer.

use std::time::Duration;

use tokio::time::Instant;
use warren_message::{Properties, Property, with_header, with_property};
use warren_types::table::{AMQPValue, FieldTable, integer};
use warren_types::{Message, ShortStr};

use super::hops::{entry, take_visits};
use super::{ConnectedUpstream, Downstream, FederationLink, RECEIVED_FROM_HEADER, run_attempts};
use crate::client::{ClientError, Connection, Consume, Delivery, QueueDeclare};
use crate::cluster::{Cluster, Identity};
use crate::headers::{prepend, sanitize_properties};
use crate::json::ToLongString as _;
use crate::pump::{AckMode, Control, End, LinkContext, Rules};
use crate::status::Status;

/// The priority of a link's consumer. It is below the default, so ordinary consumers are served first.
const CONSUMER_PRIORITY: i64 = -1;
/// How long the presence of a local consumer is cached.
const CONSUMER_CACHE_TTL: Duration = Duration::from_secs(3);

/// Runs the link until it is stopped.
pub(super) async fn run(
    link: &FederationLink,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    mut context: LinkContext,
) {
    run_attempts(link, identity, cluster, status, &mut context, || open(link, identity, cluster)).await;
}

async fn open<'a>(
    link: &'a FederationLink,
    identity: &Identity,
    cluster: &'a Cluster,
) -> Result<ConnectedUpstream<QueueRules<'a>>, ClientError> {
    let (connection, uri) = cluster.connect(&link.upstream.uris, identity).await?;
    let rules = QueueRules {
        cluster,
        link,
        uri: uri.to_string(),
        is_consuming: false,
        budget: u64::MAX,
        consumer_cached_until: None,
    };
    Ok(ConnectedUpstream { source: prepare(link, connection).await?, rules, uri: uri.to_string() })
}

async fn prepare(link: &FederationLink, mut connection: Connection) -> Result<End, ClientError> {
    let Downstream::Queue { durable, auto_delete, arguments, .. } = &link.downstream else {
        return Err(ClientError::Protocol("not a queue federation link".to_owned()));
    };
    if !connection.has_capability("consumer_priorities") {
        let text = "the upstream does not support consumer priorities, which queue federation requires";
        return Err(ClientError::Protocol(text.to_owned()));
    }
    let mut channel = connection.open_channel().await?;
    match connection.declare_passive(channel, link.upstream_name()).await {
        Ok(_) => {}
        Err(error) if error.is_channel_error(404) => {
            channel = connection.open_channel().await?;
            let declare = QueueDeclare {
                name: link.upstream_name().to_owned(),
                durable: *durable,
                exclusive: false,
                auto_delete: *auto_delete,
                arguments: arguments.clone(),
            };
            connection.declare_queue(channel, declare).await?;
        }
        Err(error) => return Err(error),
    }
    if link.upstream.ack_mode != AckMode::NoAck {
        connection.prefetch(channel, link.window().count()).await?;
    }
    Ok(End { connection, channel })
}

/// The forwarding rules of a federated queue's link.
struct QueueRules<'a> {
    cluster: &'a Cluster,
    link: &'a FederationLink,
    uri: String,
    /// Whether the link has a consumer at the upstream.
    is_consuming: bool,
    /// How many messages the link may take before it checks the local queue again.
    budget: u64,
    /// The time until which a local consumer is assumed to exist. The result is cached because the check
    /// queries every node.
    consumer_cached_until: Option<Instant>,
}

impl QueueRules<'_> {
    /// Whether the local queue is empty and has a consumer that is not a link.
    async fn has_demand(&mut self) -> bool {
        let (vhost, name) = (self.link.vhost.as_str(), self.link.downstream.name());
        let Some(queue) = self.cluster.admin.queue(vhost, name).await else { return false };
        if queue.ready != Some(0) || queue.consumers.unwrap_or_default() == 0 {
            return false;
        }
        if self.consumer_cached_until.is_some_and(|until| Instant::now() < until) {
            return true;
        }
        let connections = self.cluster.admin.consuming_connections(&[queue.spec.id]).await;
        let mut consumers = connections
            .iter()
            .flat_map(|connection| &connection.open)
            .flat_map(|channel| &channel.consumers)
            .filter(|consumer| consumer.queue == name);
        let priority = |arguments: &FieldTable| arguments.inner().get("x-priority").and_then(integer);
        let is_consumed = consumers.any(|consumer| priority(&consumer.arguments).unwrap_or_default() >= 0);
        self.consumer_cached_until = is_consumed.then(|| Instant::now() + CONSUMER_CACHE_TTL);
        is_consumed
    }
}

impl Rules for QueueRules<'_> {
    fn is_paused(&self) -> bool {
        self.budget == 0
    }

    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        self.budget = self.budget.saturating_sub(1);
        let Message { exchange, routing_key, properties, body, .. } = &delivery.message;
        let name = self.link.downstream.name();
        let parsed = Properties::new(properties);
        let before = parsed.header(RECEIVED_FROM_HEADER);
        let is_first = !matches!(before, Some(AMQPValue::FieldArray(_)));
        let (path, count) = take_visits(before, &self.uri, name);
        let mut entry = entry(&self.uri, ("queue", name), delivery.redelivered);
        entry.insert("visit-count".into(), AMQPValue::LongLongInt(count.saturating_add(1)));
        let path = prepend(AMQPValue::FieldTable(entry), path);
        let user = properties.clone();
        let mut changed = with_header(&sanitize_properties(properties), RECEIVED_FROM_HEADER, Some(&path));
        if self.link.upstream.trust_user_id
            && let Some(user) = Properties::new(&user).user_id()
            && let Ok(user) = ShortStr::try_from(user)
        {
            let value = warren_message::PropertyValue::Text(&user);
            changed = with_property(&changed, Property::UserId, Some(value));
        }
        if is_first {
            // Save the original exchange and routing key, because later hops always use the default exchange
            // and the queue's name.
            for (key, value) in [("x-original-exchange", exchange), ("x-original-routing-key", routing_key)] {
                changed =
                    with_header(&changed, key, Some(&value.to_string_lossy().as_ref().to_long_string()));
            }
        }
        let routing_key = ShortStr::try_from(name).unwrap_or_default();
        Some(Message {
            exchange: ShortStr::default(),
            routing_key,
            properties: changed,
            body: body.clone(),
            ..delivery.message
        })
    }

    async fn repair_destination(&mut self, _: &mut End) -> Result<bool, ClientError> {
        Ok(self.cluster.admin.spec(&self.link.vhost, self.link.downstream.name()).is_some())
    }

    async fn poll(&mut self, source: &mut End, _: bool) -> Result<Control, ClientError> {
        let should_consume = self.has_demand().await;
        let tag = &self.link.upstream.consumer_tag;
        if should_consume && !self.is_consuming {
            let mut arguments = FieldTable::default();
            arguments.insert("x-priority".into(), AMQPValue::LongLongInt(CONSUMER_PRIORITY));
            let no_ack = self.link.upstream.ack_mode == AckMode::NoAck;
            let consume = Consume { tag: tag.clone(), no_ack, arguments };
            source.connection.consume(source.channel, self.link.upstream_name(), consume).await?;
        } else if !should_consume && self.is_consuming {
            source.connection.cancel_all(source.channel).await?;
        }
        self.is_consuming = should_consume;
        // Deliveries that arrive after the cancel are already assigned to this link, so it takes them all.
        self.budget = if should_consume { u64::from(self.link.upstream.prefetch).max(1) } else { u64::MAX };
        Ok(Control::Continue)
    }
}
