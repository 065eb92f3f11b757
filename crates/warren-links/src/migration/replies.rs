//! Replies to requests that have moved here. The requester is still connected to the old broker, and waits on a queue
//! that exists only there. The request's `reply-to` is changed to a queue here, whose messages a link sends back.

use std::collections::HashSet;

use bytes::Bytes;
use serde_json::Map;
use tokio::time::Instant;
use warren_broker::admin::{Admin, AdminError};
use warren_message::{Properties, with_reply_to};
use warren_types::table::{AMQPValue, FieldTable};
use warren_types::{Message, ShortStr};

use super::RECONNECT_DELAY;
use super::back::local_connection;
use crate::client::{ClientError, Consume, Delivery, Login};
use crate::cluster::{Cluster, Identity};
use crate::headers::passed_on;
use crate::link::{Attempt, Ended, again};
use crate::pump::{self, AckMode, Around, End, Ending, Goes, Rules, Side};
use crate::status::Status;
use crate::uri::AmqpUri;

/// The name prefix of reply queues. The name of the old broker's queue follows it.
pub const REPLY_QUEUE_PREFIX: &str = "migration.reply.";
/// How long an unused reply queue is kept.
const EXPIRES_MS: i64 = 300_000;
/// Maximum number of remembered queues. A forgotten one is declared again, which is harmless.
const KNOWN_MAX: usize = 10_000;

/// The reply queues that a link has declared.
#[derive(Default)]
pub(super) struct ReplyQueues(HashSet<String>);

impl ReplyQueues {
    /// Points the message's `reply-to` at a reply queue, if its queue exists only on the old broker.
    ///
    /// # Errors
    /// [`AdminError`] when the reply queue cannot be declared.
    pub(super) async fn redirect(
        &mut self,
        admin: &dyn Admin,
        vhost: &str,
        message: &mut Message,
    ) -> Result<(), AdminError> {
        let Some(reply_to) = Properties::new(&message.properties).reply_to() else { return Ok(()) };
        let name = format!("{REPLY_QUEUE_PREFIX}{reply_to}");
        let Ok(short) = ShortStr::try_from(name.as_str()) else { return Ok(()) };
        if reply_to.is_empty()
            || reply_to.starts_with(REPLY_QUEUE_PREFIX)
            || admin.spec(vhost, reply_to).is_some()
        {
            return Ok(());
        }
        if !self.0.contains(&name) {
            let mut arguments = FieldTable::default();
            arguments.insert("x-expires".into(), AMQPValue::LongLongInt(EXPIRES_MS));
            admin.declare_queue(vhost, &name, true, false, arguments).await?;
            if self.0.len() >= KNOWN_MAX {
                self.0.clear();
            }
            self.0.insert(name);
        }
        message.properties = with_reply_to(&message.properties, &short);
        Ok(())
    }
}

/// Undoes [`ReplyQueues::redirect`] for a request that goes back to the old broker.
pub(super) fn with_original_reply_to(properties: Bytes) -> Bytes {
    let original =
        Properties::new(&properties).reply_to().and_then(|name| name.strip_prefix(REPLY_QUEUE_PREFIX));
    match original.and_then(|name| ShortStr::try_from(name).ok()) {
        Some(name) => with_reply_to(&properties, &name),
        None => properties,
    }
}

/// The link that sends the replies of a virtual host back.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReplyLink {
    pub(crate) vhost: String,
    pub(super) uri: String,
}

impl ReplyLink {
    /// Runs the link until it is stopped.
    pub(crate) async fn run(self, cluster: &Cluster, status: &Status, mut around: Around) {
        let name = format!("Migration of replies in {}", self.vhost);
        let identity = Identity { owner: String::new(), name, vhost: self.vhost.clone() };
        let mut attempt = Attempt::new(RECONNECT_DELAY);
        loop {
            match self.once(&identity, cluster, status, &mut around).await {
                Ended::Stopped | Ended::Finished => return,
                Ended::Broke { ran, reason } => {
                    status.fails(&reason);
                    attempt.note(ran, &identity, &reason);
                }
            }
            if !again(&mut attempt, &around.stop).await {
                return;
            }
        }
    }

    async fn once(
        &self,
        identity: &Identity,
        cluster: &Cluster,
        status: &Status,
        around: &mut Around,
    ) -> Ended {
        status.starts();
        let opened = match around.stop.run_until_cancelled(self.open(identity, cluster)).await {
            None => return Ended::Stopped,
            Some(Err((side, error))) => return Ended::broke(None, side, &error),
            Some(Ok(opened)) => opened,
        };
        let (mut source, mut destination) = opened;
        status.runs(Map::new());
        let mut rules = Return { cluster, vhost: &self.vhost, consumed: HashSet::new() };
        let since = Instant::now();
        let ends = (&mut source, &mut destination);
        let ending = pump::run(ends, AckMode::OnConfirm, &mut rules, status, around).await;
        if !around.lease.is_valid() {
            return Ended::Stopped;
        }
        tokio::join!(source.connection.close(), destination.connection.close());
        match ending {
            Ending::Finished => Ended::Finished,
            Ending::Stopped => Ended::Stopped,
            Ending::Broke(side, error) => Ended::broke(Some(since), side, &error),
        }
    }

    async fn open(&self, identity: &Identity, cluster: &Cluster) -> Result<(End, End), (Side, ClientError)> {
        let at = |side: Side| move |error: ClientError| (side, error);
        let mut uri = AmqpUri::parse(&self.uri)
            .map_err(|error| at(Side::Destination)(ClientError::Protocol(error.to_string())))?;
        uri.vhost = Some(self.vhost.clone());
        let login = Login::of(&uri, &self.vhost, &identity.name);
        let mut there = cluster.dial(&uri, &login).await.map_err(at(Side::Destination))?;
        let channel = there.open_channel().await.map_err(at(Side::Destination))?;
        there.select_confirms(channel).await.map_err(at(Side::Destination))?;
        let source = local_connection(cluster, identity).await.map_err(at(Side::Source))?;
        Ok((source, End { connection: there, channel }))
    }
}

/// Sends a reply to the queue that its reply queue is named after. That queue may no longer exist.
struct Return<'a> {
    cluster: &'a Cluster,
    vhost: &'a str,
    consumed: HashSet<String>,
}

impl Rules for Return<'_> {
    fn needs_queue(&self) -> bool {
        false
    }

    fn forward(&mut self, delivery: &Delivery) -> Option<Message> {
        let tag = delivery.consumer_tag.to_text();
        let routing_key = ShortStr::try_from(tag.strip_prefix(REPLY_QUEUE_PREFIX)?).ok()?;
        let Message { properties, body, .. } = delivery.message.clone();
        Some(Message { exchange: ShortStr::default(), routing_key, properties: passed_on(&properties), body })
    }

    async fn tend(&mut self, source: &mut End, _: bool) -> Result<Goes, ClientError> {
        for spec in self.cluster.admin.queue_specs(Some(self.vhost)) {
            if spec.name.starts_with(REPLY_QUEUE_PREFIX) && !self.consumed.contains(&*spec.name) {
                let consume = Consume { tag: spec.name.to_string(), ..Consume::default() };
                source.connection.consume(source.channel, &spec.name, consume).await?;
                self.consumed.insert(spec.name.to_string());
            }
        }
        Ok(Goes::On)
    }
}
