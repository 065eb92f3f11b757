//! Journals, which are replicated queues and streams in which nodes store their own state. User permissions
//! do not apply to them. [`crate::queues::internal`] prevents clients from accessing them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use warren_catalogue::no_queue;
use warren_proto::catalogue::{BindingRecord, Command, DeclareQueue, Destination};
use warren_proto::operate::{Browse, Browsed, OperatorRequest, Reply};
use warren_proto::session::{Delivery, SessionRequest, SessionResponse};
use warren_types::request::{Binding, ReturnReason};
use warren_types::{
    AMQPValue, AckMode, AmqpError, Feature, FieldTable, Message, Position, QueueHost, QueueSpec, ReplyCode,
    SessionPublish,
};

use crate::access::Principal;
use crate::audit::Protocol;
use crate::client::publishing::interceptors::Interception;
use crate::client::publishing::router::Router;
use crate::client::requests::delete::delete_queue_with;
use crate::connections::registry::Outcome;
use crate::context::{Broker, ParkedMessages};
use crate::publishing::publisher::InternalPublisher;
use crate::session::ask::{ask, unexpected};
use crate::session::handle::SessionInput;

/// Messages without their bodies, and the number at which to continue.
type Envelopes = (Vec<Message>, Option<u64>);

/// How long to wait for the confirms of one batch.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of records read per request.
const READ_MAX: u32 = 1000;
/// Maximum number of records that are fetched from a queue concurrently.
const GETS_MAX: usize = 128;

/// One record of a stream.
#[derive(Clone, Debug)]
pub struct JournalEntry {
    /// The record's position.
    pub position: Position,
    /// The record.
    pub message: Message,
}

/// A cheap handle for reading and writing the journals of one virtual host.
///
/// Unless stated otherwise, methods fail with 404 if the journal does not exist, and with 541 if the cluster
/// does not respond in time. A write that failed with 541 may still take effect.
#[derive(Clone, Debug)]
pub struct Journals {
    broker: Arc<Broker>,
    vhost: Arc<str>,
}

impl Journals {
    /// Reports how much memory the state that is built from a journal takes, so that an alarm can name it.
    pub fn report_memory(&self, name: &'static str, bytes: u64) {
        self.broker.memory_gauges.set(&self.vhost, name, bytes);
    }
}

#[allow(clippy::missing_errors_doc, reason = "described at the type")]
impl Journals {
    /// The user name for a message that was authorized while its client was connected.
    pub const AUTHORIZED_USER: &str = "";

    /// Creates a handle for a virtual host, which does not have to exist.
    #[must_use]
    pub fn new(broker: &Arc<Broker>, vhost: &str) -> Self {
        Self { broker: Arc::clone(broker), vhost: Arc::from(vhost) }
    }

    /// Returns the broker that this handle belongs to.
    #[must_use]
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Returns the ID of the migration in progress, if any.
    #[must_use]
    pub fn migration(&self) -> Option<u64> {
        let record: serde_json::Value = serde_json::from_str(
            self.broker.catalogue().read().global_parameter(warren_types::MIGRATION_PARAMETER)?,
        )
        .ok()?;
        Some(record.get("id").and_then(serde_json::Value::as_u64).unwrap_or_default())
    }

    /// Returns whether all nodes can read the records of a feature.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.broker.catalogue().read().supports(feature)
    }

    /// The virtual host.
    #[must_use]
    pub fn vhost(&self) -> &Arc<str> {
        &self.vhost
    }

    /// Returns the journals in this node's catalogue whose names begin with `prefix`. The cost does not
    /// depend on the number of other queues.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> Vec<Arc<QueueSpec>> {
        self.broker.internal_queues.with_prefix(&self.broker.catalogue().read(), &self.vhost, prefix)
    }

    /// Looks up a queue by name in this node's catalogue.
    pub fn find(&self, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
        let found = self.broker.catalogue().read().queue(&self.vhost, name).cloned();
        found.ok_or_else(|| no_queue(&self.vhost, name))
    }

    /// Whether this node is the queue's leader.
    #[must_use]
    pub fn is_led_here(&self, queue: &QueueSpec) -> bool {
        self.broker.serves(queue.host)
    }

    /// Brings this node's view of queues and bindings up to date.
    pub async fn refresh(&self) -> Result<(), AmqpError> {
        self.broker.linearize_miss().await
    }

    /// Creates a stream, and waits until all connected nodes have applied the change.
    pub fn create_stream<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move { self.declare(name, "stream", &[]).await })
    }

    /// Creates a queue with the given integer arguments, and waits until all connected nodes have applied the
    /// change.
    pub fn create_queue<'a>(
        &'a self,
        name: &'a str,
        arguments: &'a [(&'a str, Option<u64>)],
    ) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move { self.declare(name, "classic", arguments).await })
    }

    async fn declare(
        &self,
        name: &str,
        kind: &str,
        numbers: &[(&str, Option<u64>)],
    ) -> Result<(), AmqpError> {
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
        for (key, value) in numbers {
            if let Some(value) = value {
                arguments.insert((*key).into(), AMQPValue::LongLongInt(value.cast_signed()));
            }
        }
        let declare = DeclareQueue {
            vhost: self.vhost.to_string(),
            name: name.to_owned(),
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments,
            home: self.broker.node(),
            slot: Default::default(),
            avoid: Vec::new(),
            user: String::new(),
        };
        self.broker.change(Command::DeclareQueue(declare)).await?;
        self.broker.wait_for_catalogue_sync().await;
        Ok(())
    }

    /// Deletes a queue, and waits until all connected nodes have applied the change.
    pub fn delete<'a>(&'a self, queue: &'a QueueSpec) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move {
            self.broker.change(Command::DeleteQueue { queue: queue.id, deletion: None }).await?;
            self.broker.wait_for_catalogue_sync().await;
            Ok(())
        })
    }

    /// Deletes a queue that has expired, or fails if it has consumers. Its parked messages stay.
    pub fn delete_if_unused<'a>(&'a self, queue: &'a Arc<QueueSpec>) -> BoxFuture<'a, Result<(), AmqpError>> {
        Box::pin(async move {
            delete_queue_with(&self.broker, queue, true, false, ParkedMessages::Keep).await.map(drop)
        })
    }

    /// Returns whether a migration links the queue to another broker.
    #[must_use]
    pub fn is_migrating(&self, queue: &QueueSpec) -> bool {
        self.broker.catalogue().read().awaits_backlog(queue).is_some()
    }

    /// Creates a binding.
    pub async fn bind(&self, binding: &Binding) -> Result<(), AmqpError> {
        self.broker.change(Command::Bind(self.binding_record(binding))).await.map(drop)
    }

    /// Removes a binding.
    pub async fn unbind(&self, binding: &Binding) -> Result<(), AmqpError> {
        self.broker.change(Command::Unbind(self.binding_record(binding))).await.map(drop)
    }

    fn binding_record(&self, binding: &Binding) -> BindingRecord {
        let Binding { queue, exchange: source, routing_key, arguments } = binding.clone();
        let (vhost, destination) = (self.vhost.to_string(), Destination::Queue(queue));
        BindingRecord { vhost, source, destination, routing_key, arguments }
    }

    /// Reads a queue's records, starting at number `from`, without removing them. Also returns the number at
    /// which to continue.
    pub fn records<'a>(
        &'a self,
        name: &'a str,
        mut from: u64,
    ) -> BoxFuture<'a, Result<(Vec<Message>, u64), AmqpError>> {
        Box::pin(async move {
            let spec = self.find(name)?;
            let mut records = Vec::new();
            loop {
                let looked = self.browse(&spec, from, u64::MAX).await?;
                from = looked.next.or(looked.messages.last().map(|last| last.number + 1)).unwrap_or(from);
                records.extend(looked.messages.into_iter().map(|seen| seen.message));
                if looked.next.is_none() {
                    return Ok((records, from));
                }
            }
        })
    }

    /// Reads some of a queue's messages without their bodies, starting at number `from`. Also returns the number at
    /// which to continue, unless there are no more.
    pub fn envelopes<'a>(
        &'a self,
        queue: &'a Arc<QueueSpec>,
        from: u64,
    ) -> BoxFuture<'a, Result<Envelopes, AmqpError>> {
        Box::pin(async move {
            let Browsed { messages, next, .. } = self.browse(queue, from, 0).await?;
            Ok((messages.into_iter().map(|seen| seen.message).collect(), next))
        })
    }

    async fn browse(&self, queue: &Arc<QueueSpec>, from: u64, body_max: u64) -> Result<Browsed, AmqpError> {
        let request = Browse {
            queue: queue.id,
            from,
            from_time: None,
            count: READ_MAX,
            search: Bytes::new(),
            ignore_case: false,
            body_max,
            scheduled_only: false,
        };
        match self.broker.ask_server(queue, OperatorRequest::Browse(request)).await {
            Ok(Reply::Browsed(browsed)) => Ok(browsed),
            failed => {
                // The queue may have been deleted in the meantime.
                self.find(&queue.name)?;
                let cause =
                    failed.err().map_or_else(|| "unexpected response".to_owned(), |error| error.to_string());
                let text = format!("failed to read queue '{}': {cause}", queue.name);
                Err(AmqpError::new(ReplyCode::InternalError, text))
            }
        }
    }

    /// Reads a stream's records after a position. Also returns the position of its last record.
    pub fn read<'a>(
        &'a self,
        stream: &'a QueueSpec,
        after: Position,
    ) -> BoxFuture<'a, Result<(Vec<JournalEntry>, Position), AmqpError>> {
        Box::pin(async move {
            match ask(
                &self.broker.sessions,
                stream,
                SessionRequest::Browse { queue: stream.id, after, max_messages: READ_MAX },
            )
            .await?
            {
                SessionResponse::Browsed { deliveries, last } => {
                    let entry = |Delivery { position, message, .. }| JournalEntry { position, message };
                    Ok((deliveries.into_iter().map(entry).collect(), last))
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Restarts a queue's `x-expires` timer, and returns the queue's number of consumers. Appending records
    /// does not restart the timer.
    pub async fn renew(&self, name: &str) -> Result<u32, AmqpError> {
        let spec = self.find(name)?;
        match ask(
            &self.broker.sessions,
            &spec,
            SessionRequest::Info { queue: spec.id, uses: true, after_deaths: false },
        )
        .await?
        {
            SessionResponse::Info(counts) => Ok(counts.consumers),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the number of messages in a queue, including unacknowledged and delayed ones.
    pub fn length<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<u64, AmqpError>> {
        Box::pin(async move {
            let spec = self.find(name)?;
            let request = SessionRequest::Info { queue: spec.id, uses: false, after_deaths: false };
            match ask(&self.broker.sessions, &spec, request).await? {
                SessionResponse::Info(counts) => Ok(counts.ready + counts.unacked + counts.delayed),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Appends records in order and waits until they are stored. Returns false if the queue rejected any of
    /// them or has been deleted.
    pub fn append<'a>(
        &'a self,
        name: &'a str,
        records: Vec<Message>,
    ) -> BoxFuture<'a, Result<bool, AmqpError>> {
        Box::pin(async move {
            let spec = self.find(name)?;
            let publish = |message| {
                (spec.host, SessionPublish { queues: vec![spec.id], message, ..SessionPublish::default() })
            };
            self.send(records.into_iter().map(publish).collect()).await
        })
    }

    /// Replaces a queue's records. The old ones are removed only after the new ones are stored.
    pub fn replace<'a>(
        &'a self,
        name: &'a str,
        records: Vec<Message>,
    ) -> BoxFuture<'a, Result<bool, AmqpError>> {
        Box::pin(async move {
            let spec = self.find(name)?;
            let (queue, mut positions, mut is_complete) = (spec.id, Vec::new(), false);
            while !is_complete {
                let gets = (0..GETS_MAX).map(|_| {
                    ask(
                        &self.broker.sessions,
                        &spec,
                        SessionRequest::Get { queue, ack_mode: AckMode::Manual, user: Default::default() },
                    )
                });
                for answer in join_all(gets).await {
                    match answer {
                        Ok(SessionResponse::Got { delivery: Some(delivery), .. }) => {
                            positions.push(delivery.position)
                        }
                        // Any records that were not fetched are newer than the fetched ones, so they can stay
                        // until the next replacement.
                        Ok(_) | Err(_) => is_complete = true,
                    }
                }
            }
            positions.sort_unstable();
            let appended = self.append(name, records).await;
            let input = match appended {
                Ok(true) => SessionInput::Settle { queue, positions, rejected: false },
                Ok(false) | Err(_) => {
                    SessionInput::Return { queue, positions, reason: ReturnReason::NeverDelivered }
                }
            };
            let _stopping = self.broker.session(spec.host).inputs().send(input).await;
            appended
        })
    }

    /// Checks that a user may publish a message. Fails with 403 otherwise.
    pub fn authorize(&self, user: &str, client_id: &str, message: &Message) -> Result<(), AmqpError> {
        self.router(user, client_id).resolve(&self.broker.catalogue().read(), message, &[]).map(drop)
    }

    /// Publishes a message on behalf of a disconnected client, using its user's current permissions. Returns
    /// false if a queue rejected the message.
    pub fn publish_as<'a>(
        &'a self,
        user: &'a str,
        client_id: &'a str,
        mut message: Message,
    ) -> BoxFuture<'a, Result<bool, AmqpError>> {
        Box::pin(async move {
            Interception::new(&self.broker, Protocol::Mqtt).apply(&self.broker, &mut message);
            let route =
                self.router(user, client_id).resolve_mqtt(&self.broker.catalogue().read(), &message)?;
            self.send(route.publishes_with_id(message, true).collect()).await
        })
    }

    fn router(&self, user: &str, client_id: &str) -> Router {
        let broker = Arc::clone(&self.broker);
        let principal = match user {
            Self::AUTHORIZED_USER => Principal::authorized(),
            user => Principal::internal(user).with_client_id(Some(client_id)),
        };
        Router::new(self.broker.catalogue().clone(), Arc::clone(&self.vhost), principal, move |host| {
            broker.serves(host)
        })
    }

    async fn send(&self, publishes: Vec<(QueueHost, SessionPublish)>) -> Result<bool, AmqpError> {
        if publishes.is_empty() {
            return Ok(true);
        }
        let publisher = InternalPublisher::new(&self.broker.sessions);
        let outcome = publisher.publish(vec![publishes], CONFIRM_TIMEOUT).await.pop().flatten();
        outcome.map(|outcome| outcome == Outcome::Stored).ok_or_else(|| {
            let text = format!("a queue in vhost '{}' did not confirm in time", self.vhost);
            AmqpError::new(ReplyCode::InternalError, text)
        })
    }
}
