//! Collects client connections from all nodes, and publishes and fetches messages on behalf of operators.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use warren_api::calls::{
    ChannelCounts, CloseConnection, CloseConnections, ConnectionCounts, ConnectionFilter, CountConnections,
    Flow, GetFlow, ListConnections, Traffic,
};
use warren_catalogue::QueueKind;
use warren_message::{from_table, to_table};
use warren_proto::session::{SessionRequest, SessionResponse};
use warren_types::request::{Publish, ReturnReason};
use warren_types::{
    AckMode, AmqpError, ChannelNumber, Message, MessageFormat, Position, PublishToken, QueueId, QueueSpec,
    ReplyCode, ShortStr,
};

use super::Operator;
use super::admin::{AdminError, AfterGet, ConnectionInfo, FetchedMessageInfo, Partial, PublishInfo, Usage};
use super::node_requests::{close, list};
use super::trace::{TracedAction, is_traced, send_trace};
use crate::client::caller::{Caller, locked};
use crate::client::publishing::interceptors::Interception;
use crate::client::publishing::publisher::Publisher;
use crate::client::publishing::router::Route;
use crate::connections::delivery_counts::AMQP_091;
use crate::connections::registry::Outcome;
use crate::context::Broker;
use crate::limits::alarms::STANDBY_LAG_REASON;
use crate::mailbox::Mailbox;
use crate::publishing::publisher::InternalPublisher;
use crate::session::handle::SessionInput;

/// How long an operator's publish waits for its confirm.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum total size of the message bodies that one get request returns.
const GET_MAX_BYTES: usize = 64 * 1024 * 1024;

impl Operator {
    /// Lists the connections that pass the request's filters, grouped by node and ordered by connection ID. A node of
    /// release 0.4.0 may add connections that have not consumed from the request's `queues`.
    pub fn list_connections(&self, request: ListConnections) -> BoxFuture<'_, Partial<Vec<ConnectionInfo>>> {
        Box::pin(async move {
            let add = |all: &mut Vec<ConnectionInfo>, listed: Vec<ConnectionInfo>| {
                all.extend(listed.into_iter().filter(|connection| request.includes(connection)));
            };
            self.gather(request.clone(), add).await
        })
    }

    /// Counts the connections and channels of one user, or of all.
    pub fn count_connections(&self, user: Option<&str>) -> BoxFuture<'_, Partial<ConnectionCounts>> {
        let add = |sum: &mut ConnectionCounts, one: ConnectionCounts| {
            sum.connections += one.connections;
            sum.channels += one.channels;
        };
        Box::pin(self.gather(CountConnections { user: user.map(str::to_owned) }, add))
    }

    /// Lists the connections that have consumed from one of `queues`, with their channels and consumers.
    pub fn consuming_connections<'a>(&'a self, queues: &'a [QueueId]) -> BoxFuture<'a, Vec<ConnectionInfo>> {
        let request =
            ListConnections { detailed: true, queues: queues.to_vec(), ..ListConnections::default() };
        Box::pin(async move {
            if queues.is_empty() { Vec::new() } else { self.list_connections(request).await.value }
        })
    }

    /// Lists this node's connections. If `detailed` is true, their channels and consumers are included.
    pub fn local_connections(&self, detailed: bool) -> BoxFuture<'_, Vec<ConnectionInfo>> {
        Box::pin(async move {
            list(&self.broker, &ListConnections { detailed, ..ListConnections::default() }).await
        })
    }

    /// The number of this node's connections.
    pub fn local_connection_count(&self) -> usize {
        self.broker.clients.len()
    }

    /// The traffic counters of this node's clients.
    pub fn local_traffic(&self) -> Flow {
        self.broker.clients.traffic().snapshot()
    }

    /// Returns the client traffic counters, summed over all nodes that respond.
    pub fn flow(&self) -> BoxFuture<'_, Partial<Flow>> {
        Box::pin(self.gather(GetFlow {}, |sum: &mut Flow, one: Flow| sum.add_node(&one)))
    }

    /// Closes the named connection, on any node, with reply code 320 and the given reason. Returns false if
    /// the connection does not exist.
    pub fn close_connection<'a>(&'a self, name: &'a str, reason: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if close(&self.broker, name, reason) {
                return true;
            }
            let request = CloseConnection { name: name.to_owned(), reason: reason.to_owned() };
            self.call_all(request).await.iter().any(|(_, is_found)| *is_found)
        })
    }

    /// Fetches up to `count` messages from a queue, one at a time. The caller must already have checked the
    /// user's permissions.
    pub fn get_messages<'a>(
        &'a self,
        user: &'a str,
        vhost: &'a str,
        queue: &'a str,
        count: u32,
        after: AfterGet,
    ) -> BoxFuture<'a, Result<Vec<FetchedMessageInfo>, AdminError>> {
        Box::pin(async move {
            let spec = self.find(vhost, queue)?;
            check_gettable(&spec)?;
            self.broker.check_admitting()?;
            let mut got = Vec::new();
            let mut positions = Vec::new();
            let mut bytes = 0;
            let mut failed = None;
            let mut counts = ChannelCounts::default();
            let traced = is_traced(&self.broker.catalogue().read(), vhost);
            let mut traced_messages = Vec::new();
            let ack_mode = if after == AfterGet::Ack { AckMode::Automatic } else { AckMode::Manual };
            while got.len() < count as usize && bytes < GET_MAX_BYTES {
                match self
                    .ask(
                        spec.host,
                        SessionRequest::Get {
                            queue: spec.id,
                            ack_mode,
                            user: crate::audit::Actor::for_history(user.into()),
                        },
                    )
                    .await
                {
                    Some(SessionResponse::Got { delivery: Some(delivery), remaining }) => {
                        let mut message = delivery.message;
                        warren_message::amqp10::to_amqp_091(&mut message);
                        bytes += message.body.len();
                        if after == AfterGet::Ack {
                            // An unsettled message would hold back the next one of its group.
                            self.finish_get(&spec, vec![delivery.position], after).await;
                        } else {
                            positions.push(delivery.position);
                        }
                        match ack_mode {
                            AckMode::Automatic => counts.get_no_ack += 1,
                            AckMode::Manual => counts.get += 1,
                        }
                        counts.redeliver += u64::from(delivery.redelivered);
                        if traced {
                            traced_messages.push((delivery.redelivered, message.clone()));
                        }
                        got.push(FetchedMessageInfo {
                            redelivered: delivery.redelivered,
                            exchange: message.exchange.to_string_lossy().into_owned(),
                            routing_key: message.routing_key.to_string_lossy().into_owned(),
                            remaining,
                            properties: to_table(&message.properties),
                            payload: message.body,
                        });
                    }
                    Some(SessionResponse::Got { delivery: None, .. }) => {
                        counts.get_empty = 1;
                        break;
                    }
                    Some(SessionResponse::NoQueue) => {
                        failed = Some(AdminError::NotFound);
                        break;
                    }
                    Some(_) | None => {
                        failed = Some(AdminError::Unavailable(String::from(
                            "timed out waiting for the queue's leader",
                        )));
                        break;
                    }
                }
            }
            send_trace(&self.broker, user, vhost, TracedAction::Got(queue, &traced_messages)).await;
            // RabbitMQ fetches through an AMQP 0-9-1 channel.
            self.broker.clients.deliveries.of(AMQP_091).add(QueueKind::of(&spec.arguments), counts);
            // Fetched messages must be settled or requeued even if an error occurred.
            self.finish_get(&spec, positions, after).await;
            match failed {
                Some(error) if got.is_empty() => Err(error),
                Some(_) | None => Ok(got),
            }
        })
    }

    /// Publishes a message and waits until it is stored. Returns false if it was not routed to any queue.
    pub fn publish(&self, publish: PublishInfo) -> BoxFuture<'_, Result<bool, AdminError>> {
        Box::pin(async move {
            let PublishInfo { user, vhost, exchange, routing_key, properties, payload } = publish;
            let mut message = Message {
                exchange: to_short_str("exchange", &exchange)?,
                routing_key: to_short_str("routing key", &routing_key)?,
                properties: from_table(&properties)?,
                body: checked_size(&self.broker, payload)?,
                format: MessageFormat::AMQP_091,
            };
            Interception::new(&self.broker, crate::audit::Protocol::Http).apply(&self.broker, &mut message);
            let connections = &self.broker.clients;
            let caller = Caller {
                client_id: Arc::from(""),
                is_link: false,
                broker: Arc::clone(&self.broker),
                connection: connections.next_id(),
                user: Arc::from(user.name()),
                principal: user,
                vhost: Arc::from(vhost),
                mailbox: Arc::new(Mailbox::new()),
                redeclared_exchanges: Arc::default(),
            };
            let mut publisher = Publisher::new(&caller, crate::audit::Protocol::Http);
            let published = publish_as(&caller, &mut publisher, message).await;
            if let Some((messages, _)) = publisher.channels.take_totals() {
                connections.closed.add(caller.vhost_meter().as_ref(), Usage { messages, ..Usage::default() });
            }
            published
        })
    }
}

impl Operator {
    /// Closes the connections of a deleted virtual host or user. A node that does not respond keeps its connections,
    /// but they can no longer access anything.
    pub(super) async fn close_deleted(&self, whose: ConnectionFilter) {
        let reason = match &whose {
            ConnectionFilter::Vhost(vhost) => format!("vhost '{vhost}' is deleted"),
            ConnectionFilter::User(user) => format!("user '{user}' is deleted"),
        };
        self.call_all(CloseConnections { filter: whose, reason }).await;
    }

    async fn finish_get(&self, spec: &QueueSpec, positions: Vec<Position>, after: AfterGet) {
        if positions.is_empty() {
            return;
        }
        let queue = spec.id;
        let input = match after {
            AfterGet::Ack => SessionInput::Settle { queue, positions, rejected: false },
            AfterGet::Requeue => SessionInput::Return { queue, positions, reason: ReturnReason::Requeued },
            AfterGet::RequeueFailed => {
                SessionInput::Return { queue, positions, reason: ReturnReason::Failed }
            }
            AfterGet::Reject => SessionInput::Settle { queue, positions, rejected: true },
        };
        // If the node is stopping, its deliveries are requeued anyway.
        let _stopping = self.broker.session(spec.host).inputs().send(input).await;
    }
}

/// Refuses access to an exclusive queue, which belongs to one connection.
pub(super) fn check_not_locked(spec: &QueueSpec) -> Result<(), AdminError> {
    if spec.exclusive.is_none() {
        return Ok(());
    }
    Err(locked(&spec.name, &spec.vhost).into())
}

fn check_gettable(spec: &QueueSpec) -> Result<(), AdminError> {
    check_not_locked(spec)?;
    crate::queues::internal::check_not_internal(&spec.vhost, &spec.name)?;
    let stream = warren_types::AMQPValue::LongString("stream".into());
    if spec.arguments.inner().get("x-queue-type") == Some(&stream) {
        let text = format!(
            "basic.get not supported by stream queues queue '{}' in vhost '{}'",
            spec.name, spec.vhost
        );
        return Err(AmqpError::new(ReplyCode::NotImplemented, text).into());
    }
    Ok(())
}

fn to_short_str(what: &str, text: &str) -> Result<ShortStr, AdminError> {
    ShortStr::try_from(text).map_err(|_| {
        AmqpError::new(ReplyCode::PreconditionFailed, format!("the {what} is longer than 255 bytes")).into()
    })
}

pub(super) fn checked_size(broker: &Broker, payload: Bytes) -> Result<Bytes, AdminError> {
    let limit = broker.config().max_message_size_bytes;
    if payload.len() as u64 > limit {
        let text = format!("message size {} is larger than configured max size {limit}", payload.len());
        return Err(AmqpError::new(ReplyCode::PreconditionFailed, text).into());
    }
    Ok(payload)
}

/// Routes a message with the caller's permissions, sends it and waits until all of its queues have stored it.
async fn publish_as(
    caller: &Caller,
    publisher: &mut Publisher,
    message: Message,
) -> Result<bool, AdminError> {
    let channel = ChannelNumber(0);
    let mut publish =
        Publish { channel, opening: 0, number: 1, mandatory: true, is_transactional: false, message };
    if !caller.broker.may_route() {
        caller.broker.linearize().await?;
    }
    let mut route = route_authorized(publisher, caller, &mut publish).await;
    if !route.as_ref().is_ok_and(|route| !route.unroutable) {
        // This node's catalogue may not have the queue yet.
        caller.broker.linearize().await?;
        route = route_authorized(publisher, caller, &mut publish).await;
    }
    let route = route?;
    let queues = Vec::from_iter(route.queues());
    await_quota(caller, publish.message.size() as u64, &queues).await?;
    caller.broker.check_admitting()?;
    if route.targets.iter().any(|(host, _)| caller.broker.alarms.blocks(*host)) {
        let reason = caller.broker.alarms.blocked().and_then(|blocked| blocked.all_publishers.clone());
        return Err(AdminError::Unavailable(match reason.as_deref() {
            Some(STANDBY_LAG_REASON) => format!("publishers are blocked: {STANDBY_LAG_REASON}"),
            Some(_) | None => "publishers are blocked by a resource alarm".to_owned(),
        }));
    }

    let published = TracedAction::Published(&publish.message, queues);
    send_trace(&caller.broker, &caller.user, &caller.vhost, published).await;
    let token = PublishToken { connection: caller.connection, channel, opening: 0, number: 1 };
    publisher.count(&route, &publish);
    publisher.count_confirm(&route, token);
    publisher.add_to_totals(caller, None);
    if route.targets.is_empty() {
        return Ok(false);
    }
    let messages = vec![route.publishes(publish.message).collect()];
    match InternalPublisher::new(&caller.broker.sessions)
        .publish(messages, CONFIRM_TIMEOUT)
        .await
        .pop()
        .flatten()
    {
        Some(Outcome::Stored) => {
            publisher.channels.resolve(&[token], true);
            caller.broker.clients.traffic().add(Traffic { confirm: 1, ..Traffic::default() });
            Ok(!route.unroutable)
        }
        Some(Outcome::Refused | Outcome::QueueGone) => {
            let text = "Unable to publish message. Check queue limits.";
            Err(AmqpError::new(ReplyCode::PreconditionFailed, text).into())
        }
        None => {
            Err(AdminError::Unavailable(String::from("timed out waiting for the message to be confirmed")))
        }
    }
}

/// Waits until the limits of the virtual host admit a message that adds `bytes` to each of its queues.
async fn await_quota(caller: &Caller, bytes: u64, queues: &[QueueId]) -> Result<(), AdminError> {
    /// A waiting request occupies one of the HTTP connections that all virtual hosts share.
    const BACKLOG_MAX: std::time::Duration = std::time::Duration::from_secs(5);
    let Some(quota) = caller.broker.quotas.get(&caller.vhost) else { return Ok(()) };
    if quota.backlog() > BACKLOG_MAX {
        return Err(AdminError::Unavailable("vhost limit max-publish-rate is reached".to_owned()));
    }
    let is_refused = || quota.refuses_all() || quota.refuses(queues.iter().map(|queue| (*queue, bytes)));
    if !is_refused()
        && let Some(admitted) = quota.admit(1)
    {
        admitted.await;
    }
    if let Some(reason) = quota.blocking_reason().filter(|_| is_refused()) {
        return Err(AdminError::Unavailable(format!("publishers are blocked: {reason}")));
    }
    quota.with(|machine, _| machine.record_sent(bytes * queues.len() as u64));
    Ok(())
}

/// Routes a message, and waits for a backend wherever a permission check needs one.
async fn route_authorized(
    publisher: &mut Publisher,
    caller: &Caller,
    publish: &mut Publish,
) -> Result<Arc<Route>, AmqpError> {
    // Routing may change the message, so each attempt starts from the original.
    let original = publish.message.clone();
    loop {
        publisher.refresh(caller);
        let route = publisher.route_one(caller, publish);
        let Some(request) = publisher.gate().ask() else { return route };
        let decision = request.await;
        publisher.gate().record(decision);
        publish.message = original.clone();
    }
}
