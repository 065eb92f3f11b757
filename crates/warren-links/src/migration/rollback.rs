//! Rollback: appends the messages of a local queue to the old broker's queue.

use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde_json::Map;
use warren_amqp10::client::LinkOptions;
use warren_broker::{BacklogQueue, LinkedQueue};
use warren_message::amqp10::descriptor::{APPLICATION_PROPERTIES, MESSAGE_ANNOTATIONS};
use warren_message::amqp10::uri::queue_address;
use warren_message::amqp10::{Sections, Value, from_field};
use warren_message::{Properties, with_header};
use warren_types::table::AMQPValue;
use warren_types::{DeduplicationScope, Message, MessageFormat, ShortStr};

use super::demand::DeletionPolicy;
use super::dual::{convert_if_lossless, entries};
use super::mixed_end::MixedEnd;
use super::replies::with_original_reply_to;
use super::{QueueLink, RECONNECT_DELAY, old_queue, wait_for_local_queue};
use crate::amqp10::Amqp10End;
use crate::client::{ClientError, Consume, Delivery, Login};
use crate::cluster::{Cluster, Identity};
use crate::headers::sanitize_properties;
use crate::pump::{self, AckMode, Control, End, Ends, LinkContext, Rules, Side};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::status::{Flow, Status};
use crate::uri::AmqpUri;

const PREFETCH: u16 = 500;
/// The URI of this cluster.
const LOCAL_URI: &str = "amqp://";

pub(super) async fn run(
    link: &QueueLink,
    uri: &AmqpUri,
    cluster: &Cluster,
    status: &Status,
    mut context: LinkContext,
) {
    let identity = Identity::of_migration(link.name(), &link.vhost);
    let mut reconnect = Reconnect::new(RECONNECT_DELAY);
    loop {
        match run_once(link, uri, &identity, cluster, status, &mut context).await {
            AttemptOutcome::Stopped | AttemptOutcome::Finished => return,
            AttemptOutcome::Failed { was_stable, reason } => {
                status.set_failed(&reason);
                reconnect.record_failure(was_stable, &identity, &reason);
            }
        }
        if !wait_to_reconnect(&mut reconnect, &context.stop).await {
            return;
        }
    }
}

async fn run_once(
    link: &QueueLink,
    uri: &AmqpUri,
    identity: &Identity,
    cluster: &Cluster,
    status: &Status,
    context: &mut LinkContext,
) -> AttemptOutcome {
    let local = BacklogQueue::new(cluster.local.broker(), &link.vhost, &link.queue, link.migration);
    let login = Login::from_uri(uri, &link.vhost, &identity.name);
    let opening = async {
        let queue = wait_for_local_queue(&local, status).await;
        status.set_starting();
        let destination = open_destination(cluster, uri, &login, &local, &queue, status).await;
        let destination = destination.map_err(|error| (Side::Destination, error))?;
        let source = open_source(cluster, identity, link).await.map_err(|error| (Side::Source, error))?;
        Ok((queue, source, destination))
    };
    let (queue, source, destination) = match context.stop.run_until_cancelled(opening).await {
        None => return AttemptOutcome::Stopped,
        Some(Err((side, error))) => return AttemptOutcome::failed(None, side, &error),
        Some(Ok(opened)) => opened,
    };
    status.set_running(Map::new());
    let window =
        queue.settings.deduplication.as_ref().filter(|settings| settings.scope == DeduplicationScope::Window);
    let key_header = window.map(|settings| Arc::clone(&settings.header));
    let mut rules = RollbackRules {
        queue: ShortStr::try_from(link.queue.as_str()).unwrap_or_default(),
        local: &local,
        key_header,
        is_to_warren: destination.connection.is_warren,
    };
    let opening = open_amqp10(cluster, link, identity, destination.connection.version.starts_with("3."));
    let watchdog = async {
        match keep_alive(cluster, uri, &login, &queue).await {
            Ok(()) => pending().await,
            Err(error) => error,
        }
    };
    let ends = Ends {
        source: MixedEnd::new(source, Box::pin(pending()), Box::pin(pending())),
        window: None,
        destination: MixedEnd::new(destination, Box::pin(opening), Box::pin(watchdog)),
        // This cluster does not count a requeue, and its consumers can use the messages while the old broker is down.
        reopener: None,
    };
    pump::run(ends, AckMode::OnConfirm, &mut rules, status, context).await
}

/// Connects to the old broker, and waits until its queue is ready to receive messages. A missing queue is
/// declared once there are messages for it.
async fn open_destination(
    cluster: &Cluster,
    uri: &AmqpUri,
    login: &Login,
    local: &BacklogQueue,
    queue: &LinkedQueue,
    status: &Status,
) -> Result<End, ClientError> {
    let mut old = cluster.dial(uri, login).await?;
    let mut found = old_queue::check(&mut old, &queue.spec.name).await?;
    status.set_running(Map::new());
    loop {
        // While the local queue is unavailable, there is nothing to send.
        let state = local.release(0).await.unwrap_or_default();
        if found.is_some() || state.ready > 0 {
            found = old_queue::check(&mut old, &queue.spec.name).await?;
        }
        // The old broker's queue would expire with its messages while its consumers are still connected to
        // this cluster.
        let awaits_consumer = old_queue::deletion_policy(queue) == DeletionPolicy::Expires
            && state.is_used
            && found.as_ref().is_none_or(|found| found.consumers == 0);
        if !awaits_consumer && (found.is_some() || state.ready > 0) {
            break;
        }
        let reason =
            awaits_consumer.then_some("the queue can expire; waiting for its consumers to move back");
        status.set_flow(Flow::Running, 0, None, reason);
        old_queue::idle(&mut old, old_queue::check_interval(queue).max(Duration::from_millis(100))).await?;
    }
    if found.is_none() {
        old_queue::declare(&mut old, local, queue).await?;
    }
    let channel = old.open_channel().await?;
    old.select_confirms(channel).await?;
    Ok(End { connection: old, channel })
}

/// Attaches an AMQP 1.0 sender to the old broker's queue.
async fn open_amqp10(
    cluster: &Cluster,
    link: &QueueLink,
    identity: &Identity,
    is_rabbitmq_3: bool,
) -> Result<Amqp10End, ClientError> {
    let refused = |cause: &dyn Display| {
        ClientError::Protocol(format!(
            "failed to return an AMQP 1.0 message unchanged: {cause}; `warren migrate back --accept-conversion` converts it"
        ))
    };
    if is_rabbitmq_3 {
        return Err(refused(&"that needs RabbitMQ 4"));
    }
    let mut uri = AmqpUri::parse_amqp10(&link.uri).map_err(|error| refused(&error))?;
    uri.vhost = Some(link.vhost.clone());
    let mut connection = cluster.connect_amqp10(&[uri], identity).await.map_err(|error| refused(&error))?.0;
    let options =
        LinkOptions { name: link.name(), address: queue_address(&link.queue), ..LinkOptions::default() };
    connection.attach(options, None).await?;
    Ok(Amqp10End::new(connection, true))
}

/// Renews the lease of an expiring queue on the old broker. Fails if the old broker has deleted the queue
/// automatically, which makes the link declare it again.
async fn keep_alive(
    cluster: &Cluster,
    uri: &AmqpUri,
    login: &Login,
    queue: &LinkedQueue,
) -> Result<(), ClientError> {
    if old_queue::deletion_policy(queue) == DeletionPolicy::Never {
        return Ok(());
    }
    let mut old = cluster.dial(uri, login).await?;
    let channel = old.open_channel().await?;
    loop {
        old.declare_passive(channel, &queue.spec.name).await?;
        old_queue::idle(&mut old, old_queue::check_interval(queue)).await?;
    }
}

async fn open_source(cluster: &Cluster, identity: &Identity, link: &QueueLink) -> Result<End, ClientError> {
    let mut source = local_connection(cluster, identity, !link.converts).await?;
    source.connection.consume(source.channel, &link.queue, Consume::default()).await?;
    Ok(source)
}

/// Opens a connection to this cluster, with one channel.
pub(super) async fn local_connection(
    cluster: &Cluster,
    identity: &Identity,
    keeps_amqp10: bool,
) -> Result<End, ClientError> {
    let uri = AmqpUri::parse(LOCAL_URI).map_err(|error| ClientError::Protocol(error.to_string()))?;
    let mut connection = cluster.connect_local(&uri, identity, keeps_amqp10).await?;
    let channel = connection.open_channel().await?;
    connection.prefetch(channel, PREFETCH).await?;
    Ok(End { connection, channel })
}

/// The forwarding rules of a rollback link. It publishes directly to the queue, and saves the original
/// exchange and routing key in headers.
struct RollbackRules<'a> {
    queue: ShortStr,
    local: &'a BacklogQueue,
    /// The header with the deduplication key, if the queue remembers the keys of consumed messages.
    key_header: Option<Arc<str>>,
    is_to_warren: bool,
}

impl RollbackRules<'_> {
    /// Applies the changes in `properties` to the sections of an AMQP 1.0 message.
    fn rewrite_sections(&self, message: &Message, properties: &Bytes) -> Option<Bytes> {
        let (sections, properties) = (Sections::parse(&message.body).ok()?, Properties::new(properties));
        let is_key = |(key, _): &(Value, Value)| {
            self.key_header.is_some() && key.as_str() == self.key_header.as_deref()
        };
        let mut annotations = entries(sections.annotations)?;
        annotations.retain(|entry| !is_key(entry));
        for (name, value) in
            properties.ordered_headers().iter().filter(|(name, _)| name.starts_with("x-original-"))
        {
            if Properties::new(&message.properties).header(name).as_ref() != Some(value) {
                annotations.retain(|(key, _)| key.as_str() != Some(name.as_str()));
                annotations.push((Value::symbol(name.as_str()), from_field(value)));
            }
        }
        let mut body = BytesMut::new();
        Value::described(MESSAGE_ANNOTATIONS, Value::Map(annotations)).encode(&mut body);
        let (mut fields, mut application) =
            (sections.decode_properties().ok()?, entries(sections.application_properties)?);
        let reply_to = properties
            .reply_to()
            .filter(|name| Properties::new(&message.properties).reply_to() != Some(name));
        if reply_to.is_none() && fields.user_id == Value::Null && !application.iter().any(is_key) {
            body.extend_from_slice(sections.from_properties);
            return Some(body.freeze());
        }
        fields.user_id = Value::Null;
        fields.reply_to = reply_to.map_or(fields.reply_to, |name| Value::String(queue_address(name)));
        fields.into_section().encode(&mut body);
        application.retain(|entry| !is_key(entry));
        Value::described(APPLICATION_PROPERTIES, Value::Map(application)).encode(&mut body);
        body.extend_from_slice(sections.from_body);
        Some(body.freeze())
    }
}

impl<'a> Rules<MixedEnd<'a>> for RollbackRules<'_> {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let message = convert_if_lossless(&delivery.message, self.is_to_warren);
        let Message { exchange, routing_key, properties, .. } = &message;
        let mut properties = with_original_reply_to(sanitize_properties(properties));
        // The old broker still remembers the key of a message that came from there, and would drop it.
        if let Some(header) = &self.key_header
            && let Some(key) = Properties::new(&properties).header(header)
        {
            properties = with_header(&properties, header, None);
            properties = with_header(&properties, "x-original-deduplication-key", Some(&key));
        }
        if !exchange.is_empty() {
            for (key, value) in [("x-original-exchange", exchange), ("x-original-routing-key", routing_key)] {
                let value = AMQPValue::LongString(value.to_string_lossy().as_ref().into());
                properties = with_header(&properties, key, Some(&value));
            }
        }
        let rewritten =
            (message.format == MessageFormat::AMQP_10).then(|| self.rewrite_sections(&message, &properties));
        let (routing_key, body) = (self.queue.clone(), rewritten.flatten().unwrap_or(message.body));
        Some(Message { exchange: ShortStr::default(), routing_key, properties, body, format: message.format })
    }

    async fn poll(&mut self, _: &mut MixedEnd<'a>, _: bool) -> Result<Control, ClientError> {
        Ok(Control::Continue)
    }

    async fn repair_destination(&mut self, destination: &mut MixedEnd<'a>) -> Result<bool, ClientError> {
        let Some(queue) = self.local.definition() else { return Ok(false) };
        if old_queue::check(&mut destination.plain.connection, &queue.spec.name).await?.is_none() {
            old_queue::declare(&mut destination.plain.connection, self.local, &queue).await?;
        }
        Ok(true)
    }
}
