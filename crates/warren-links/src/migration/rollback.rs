//! Rollback: appends the messages of a local queue to the old broker's queue.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Map;
use tokio::time::Instant;
use warren_broker::{BacklogQueue, LinkedQueue};
use warren_message::{Properties, with_header};
use warren_types::table::AMQPValue;
use warren_types::{DeduplicationScope, Message, ShortStr};

use super::demand::DeletionPolicy;
use super::replies::with_original_reply_to;
use super::{QueueLink, RECONNECT_DELAY, old_queue, wait_for_local_queue};
use crate::client::{ClientError, Consume, Delivery, Login};
use crate::cluster::{Cluster, Identity};
use crate::headers::sanitize_properties;
use crate::pump::{self, AckMode, Control, End, Exit, LinkContext, Rules, Side};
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
    let identity = Identity { owner: String::new(), name: link.name(), vhost: link.vhost.clone() };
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
    let local = BacklogQueue::new(cluster.local.broker(), &link.vhost, &link.queue);
    let login = Login::from_uri(uri, &link.vhost, &identity.name);
    let opening = async {
        let queue = wait_for_local_queue(&local, status).await;
        status.set_starting();
        let destination = open_destination(cluster, uri, &login, &local, &queue, status).await;
        let destination = destination.map_err(|error| (Side::Destination, error))?;
        let source =
            open_source(cluster, identity, &link.queue).await.map_err(|error| (Side::Source, error))?;
        Ok((queue, source, destination))
    };
    let (queue, mut source, mut destination) = match context.stop.run_until_cancelled(opening).await {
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
    };
    let since = Instant::now();
    let ends = (&mut source, &mut destination);
    let exit = tokio::select! {
        exit = pump::run(ends, AckMode::OnConfirm, &mut rules, status, context) => exit,
        Err(error) = keep_alive(cluster, uri, &login, &queue) => Exit::Failed(Side::Destination, error),
    };
    if !context.lease.is_valid() {
        return AttemptOutcome::Stopped;
    }
    tokio::join!(source.connection.close(), destination.connection.close());
    match exit {
        Exit::Finished => AttemptOutcome::Finished,
        Exit::Stopped => AttemptOutcome::Stopped,
        Exit::Failed(side, error) => AttemptOutcome::failed(Some(since), side, &error),
    }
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

async fn open_source(cluster: &Cluster, identity: &Identity, queue: &str) -> Result<End, ClientError> {
    let mut source = local_connection(cluster, identity).await?;
    source.connection.consume(source.channel, queue, Consume::default()).await?;
    Ok(source)
}

/// Opens a connection to this cluster, with one channel.
pub(super) async fn local_connection(cluster: &Cluster, identity: &Identity) -> Result<End, ClientError> {
    let uris = [AmqpUri::parse(LOCAL_URI).map_err(|error| ClientError::Protocol(error.to_string()))?];
    let (mut connection, _) = cluster.connect(&uris, identity).await?;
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
}

impl Rules for RollbackRules<'_> {
    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let Message { exchange, routing_key, properties, body, .. } = &delivery.message;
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
        let routing_key = self.queue.clone();
        Some(Message {
            exchange: ShortStr::default(),
            routing_key,
            properties,
            body: body.clone(),
            ..delivery.message
        })
    }

    async fn poll(&mut self, _: &mut End, _: bool) -> Result<Control, ClientError> {
        Ok(Control::Continue)
    }

    async fn repair_destination(&mut self, destination: &mut End) -> Result<bool, ClientError> {
        let Some(queue) = self.local.definition() else { return Ok(false) };
        if old_queue::check(&mut destination.connection, &queue.spec.name).await?.is_none() {
            old_queue::declare(&mut destination.connection, self.local, &queue).await?;
        }
        Ok(true)
    }
}
