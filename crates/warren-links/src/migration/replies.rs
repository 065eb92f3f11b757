//! Routes replies to RPC requests that have moved to this cluster. The requester is still connected to the
//! old broker, and waits on a queue that exists only there. The request's `reply-to` is therefore rewritten
//! to a local queue, and a link forwards that queue's messages to the old broker.

use std::collections::HashSet;

use bytes::Bytes;
use serde_json::Map;
use warren_api::migrate::REPLY_QUEUE_PREFIX;
use warren_broker::admin::{AdminError, Operator};
use warren_message::amqp10::uri::queue_address;
use warren_message::amqp10::{MessageProperties, Sections, Value, decode};
use warren_message::{Properties, with_reply_to};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Message, MessageFormat, ShortStr};

use super::RECONNECT_DELAY;
use super::rollback::local_connection;
use crate::client::{ClientError, Consume, Delivery, Login};
use crate::cluster::{Cluster, Identity};
use crate::headers::sanitize_properties;
use crate::pump::{self, AckMode, Control, End, Ends, LinkContext, Reopener, Rules, Side, Unroutable};
use crate::reconnect::{AttemptOutcome, Reconnect, wait_to_reconnect};
use crate::status::Status;
use crate::uri::AmqpUri;

/// How long an unused reply queue is kept.
const EXPIRES_MS: i64 = 300_000;

/// Returns the queue that the message's `reply-to` names, if it does not exist on this cluster.
pub(super) fn foreign_reply_queue<'a>(
    admin: &Operator,
    vhost: &str,
    message: &'a Message,
) -> Option<&'a str> {
    let name = Properties::new(&message.properties).reply_to()?;
    (!name.is_empty() && !name.starts_with(REPLY_QUEUE_PREFIX) && admin.spec(vhost, name).is_none())
        .then_some(name)
}

/// Rewrites the message's `reply-to` to a local reply queue, if the queue that it refers to does not exist on
/// this cluster.
///
/// # Errors
/// Returns an [`AdminError`] if the reply queue cannot be declared.
pub(super) async fn redirect_reply(
    admin: &Operator,
    vhost: &str,
    message: &mut Message,
) -> Result<(), AdminError> {
    let Some(reply_to) = foreign_reply_queue(admin, vhost, message) else { return Ok(()) };
    let name = format!("{REPLY_QUEUE_PREFIX}{reply_to}");
    let Ok(short) = ShortStr::try_from(name.as_str()) else { return Ok(()) };
    // The reply queue may have expired or been deleted since the last request.
    if admin.spec(vhost, &name).is_none() {
        let mut arguments = FieldTable::default();
        arguments.insert("x-expires".into(), AMQPValue::LongLongInt(EXPIRES_MS));
        admin.declare_queue(vhost, &name, true, false, arguments).await?;
    }
    message.properties = with_reply_to(&message.properties, &short);
    if message.format == MessageFormat::AMQP_10
        && let Some(body) = with_reply_address(&message.body, &name)
    {
        message.body = body;
    }
    Ok(())
}

/// Replaces `reply-to` in the sections of an AMQP 1.0 message.
fn with_reply_address(body: &[u8], queue: &str) -> Option<Bytes> {
    let sections = Sections::parse(body).ok().filter(|sections| sections.properties.is_some())?;
    let reply_to = Value::String(queue_address(queue));
    let properties =
        MessageProperties { reply_to, ..sections.decode_properties().ok()? }.into_section().to_bytes();
    let mut rest = sections.from_properties;
    let before = body.get(..body.len() - rest.len())?;
    decode(&mut rest).ok()?;
    Some([before, &properties[..], rest].concat().into())
}

/// Undoes [`redirect_reply`] for a request that goes back to the old broker.
pub(super) fn with_original_reply_to(properties: Bytes) -> Bytes {
    let original =
        Properties::new(&properties).reply_to().and_then(|name| name.strip_prefix(REPLY_QUEUE_PREFIX));
    match original.and_then(|name| ShortStr::try_from(name).ok()) {
        Some(name) => with_reply_to(&properties, &name),
        None => properties,
    }
}

/// The link that forwards a virtual host's replies to the old broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReplyLink {
    pub(crate) vhost: String,
    pub(super) uri: String,
}

impl ReplyLink {
    /// Runs the link until it is stopped.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Status, mut context: LinkContext) {
        let name = format!("Migration of replies in {}", self.vhost);
        let identity = Identity::of_migration(name, &self.vhost);
        let mut reconnect = Reconnect::new(RECONNECT_DELAY);
        loop {
            match self.run_once(&identity, cluster, status, &mut context).await {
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
        &self,
        identity: &Identity,
        cluster: &Cluster,
        status: &Status,
        context: &mut LinkContext,
    ) -> AttemptOutcome {
        status.set_starting();
        let opened = match context.stop.run_until_cancelled(self.open(identity, cluster)).await {
            None => return AttemptOutcome::Stopped,
            Some(Err((side, error))) => return AttemptOutcome::failed(None, side, &error),
            Some(Ok(opened)) => opened,
        };
        let (source, destination) = opened;
        status.set_running(Map::new());
        let mut rules = ReplyRules { cluster, vhost: &self.vhost, consumed: HashSet::new() };
        let reopener = Reopener::new(identity, RECONNECT_DELAY, || self.open_destination(identity, cluster));
        let ends = Ends { source, window: None, destination, reopener };
        pump::run(ends, AckMode::OnConfirm, &mut rules, status, context).await
    }

    async fn open(&self, identity: &Identity, cluster: &Cluster) -> Result<(End, End), (Side, ClientError)> {
        let at = |side: Side| move |error: ClientError| (side, error);
        let destination = self.open_destination(identity, cluster).await.map_err(at(Side::Destination))?;
        Ok((local_connection(cluster, identity, false).await.map_err(at(Side::Source))?, destination))
    }

    async fn open_destination(&self, identity: &Identity, cluster: &Cluster) -> Result<End, ClientError> {
        let mut uri = AmqpUri::parse(&self.uri).map_err(|error| ClientError::Protocol(error.to_string()))?;
        uri.vhost = Some(self.vhost.clone());
        let mut connection = cluster.dial(&uri, &Login::from_uri(&uri, &self.vhost, &identity.name)).await?;
        let channel = connection.open_channel().await?;
        connection.select_confirms(channel).await?;
        Ok(End { connection, channel })
    }
}

/// The forwarding rules of a reply link. Each reply goes to the old broker's queue that its reply queue is
/// named after, which may no longer exist.
struct ReplyRules<'a> {
    cluster: &'a Cluster,
    vhost: &'a str,
    consumed: HashSet<String>,
}

impl Rules for ReplyRules<'_> {
    fn unroutable(&self) -> Unroutable {
        Unroutable::Drop
    }

    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let tag = delivery.consumer_tag.to_string_lossy();
        let routing_key = ShortStr::try_from(tag.strip_prefix(REPLY_QUEUE_PREFIX)?).ok()?;
        let Message { properties, body, format, .. } = delivery.message.clone();
        Some(Message {
            exchange: ShortStr::default(),
            routing_key,
            properties: sanitize_properties(&properties),
            body,
            format,
        })
    }

    async fn poll(&mut self, source: &mut End, _: bool) -> Result<Control, ClientError> {
        let (reader, vhost) = (self.cluster.admin.reader(), self.vhost.to_owned());
        let reply_queues = tokio::task::spawn_blocking(move || {
            let mut specs = reader.queue_specs(Some(&vhost));
            // Consuming from a client's exclusive queue would fail, and block all other replies.
            specs.retain(|spec| spec.name.starts_with(REPLY_QUEUE_PREFIX) && spec.exclusive.is_none());
            specs
        });
        for spec in reply_queues.await.unwrap_or_default() {
            if !self.consumed.contains(&*spec.name) {
                let consume = Consume { tag: spec.name.to_string(), ..Consume::default() };
                source.connection.consume(source.channel, &spec.name, consume).await?;
                self.consumed.insert(spec.name.to_string());
            }
        }
        Ok(Control::Continue)
    }
}
