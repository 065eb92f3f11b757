//! Handles `queue.declare` (0-9-1 §1.7.2.1). Redeclaring an equivalent queue is answered from the local
//! catalogue. All other declarations go to the metadata group, so that concurrent declarations on two nodes
//! get the same result.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_api::calls::Traffic;
use warren_api::problems::is_majority_lost;
use warren_catalogue::{
    Applied, QueueKind, Resource, adopt_equal_max_age, check_new_queue, queue_settings,
    validate_queue_arguments,
};
use warren_proto::catalogue::DeclareQueue;
use warren_proto::session::SessionRequest;
use warren_types::request::{QueueDeclare, REPLY_QUEUE, Reply, is_reply_queue};
use warren_types::{AMQPValue, AmqpError, QueueHost, QueueSpec, ReplyCode};

use super::direct_reply;
use super::performed::{Effect, RequestResult};
use crate::audit::Actor;
use crate::client::caller::Caller;
use crate::context::Broker;
use crate::limits::troubles::conditions_of;
use crate::session::ask::{LEADER_TIMEOUT, leader_counts, leader_timeout};

/// How long the declaration of a new queue waits for its leader to start the expiry timer.
const EXPIRY_START_TIMEOUT: Duration = Duration::from_secs(6);
/// How long an active declare waits for a host that is unavailable, and a declare with `no_wait` for any host.
const DECLARE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How often a waiting declare checks whether its queue's host is available.
const HOST_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a declare waits for a lost node's exclusive queue to be deleted. This is longer than the cluster
/// keeps such a queue.
const ORPHAN_DELETION_TIMEOUT: Duration = Duration::from_secs(15);
/// How often to check whether a lost node's exclusive queue has been deleted.
const ORPHAN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Declares a queue, or finds an equivalent one.
pub(in crate::client) async fn declare(
    caller: &Caller,
    declare: QueueDeclare,
    generated_name: Option<String>,
) -> RequestResult {
    if declare.name == REPLY_QUEUE || is_reply_queue(&declare.name) {
        // Declaring a reply queue only checks whether its requester is still connected.
        let alive = direct_reply::check_alive(caller, &declare.name).await;
        return alive.map(|()| Reply::QueueDeclared { name: declare.name, messages: 0, consumers: 1 }).into();
    }
    let exclusive = declare.exclusive && !declare.passive;
    let reply = match declare.passive {
        true => passive(caller, &declare).await,
        false => {
            let name = declare.name.clone();
            super::exchange::keeping_exchanges(
                caller,
                &name,
                Box::pin(declare_active(caller, declare, generated_name)),
            )
            .await
        }
    };
    // The connection counts as an owner even after an error, since the queue may have been created.
    RequestResult::with(reply, if exclusive { Effect::Owner } else { Effect::Nothing })
}

async fn passive(caller: &Caller, declare: &QueueDeclare) -> Result<Reply, AmqpError> {
    let spec = caller.queue(&declare.name).await?;
    // As in RabbitMQ, a passive declare restarts the expiry timer only for classic queues.
    let counts_as_use = caller.broker.catalogue().read().serves_classic_clients(&spec);
    let request = SessionRequest::Declare {
        queue: spec.id,
        uses: counts_as_use,
        after_deliveries: true,
        declarer: None,
    };
    let reply = if declare.no_wait {
        no_wait_reply(caller, &spec, request).await
    } else {
        counts_reply(&spec, leader_counts(&caller.broker.sessions, &spec, request, LEADER_TIMEOUT).await)?
    };
    if let Some(reply) = reply {
        return Ok(reply);
    }
    caller.broker.wait_for_deletion(spec.id).await;
    let spec = caller.queue(&declare.name).await?;
    Ok(empty_queue_reply(spec.name.to_string()))
}

async fn declare_active(
    caller: &Caller,
    declare: QueueDeclare,
    generated_name: Option<String>,
) -> Result<Reply, AmqpError> {
    let (broker, vhost) = (&caller.broker, &caller.vhost);
    let generated = declare.name.is_empty();
    let owner = declare.exclusive.then(|| caller.owner());
    let mut command = DeclareQueue {
        vhost: vhost.to_string(),
        name: declare.name,
        durable: declare.durable,
        exclusive: owner,
        auto_delete: declare.auto_delete,
        arguments: declare.arguments,
        home: broker.node(),
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    };
    broker.store_default_queue_type(vhost).await?;
    broker.catalogue().read().adapt_to_default_type(&mut command);
    let stored = |command: &DeclareQueue| {
        let DeclareQueue { name, durable, auto_delete, arguments, .. } = command;
        let catalogue = broker.catalogue().read();
        catalogue.stored_arguments(vhost, name, *durable, owner, *auto_delete, arguments)
    };
    if generated {
        match QueueKind::of(&stored(&command)) {
            QueueKind::Classic => {}
            kind @ (QueueKind::Quorum | QueueKind::Stream) => {
                let text = format!("Cannot declare a server-named queue for type {}", kind.module());
                return Err(AmqpError::new(ReplyCode::PreconditionFailed, text));
            }
        }
    }
    if let Some(name) = generated_name {
        command.name = name;
    }
    let name = command.name.clone();
    let mut local = caller.local_queue(&name);
    if let Some(spec) = &local {
        adopt_equal_max_age(&spec.arguments, &mut command.arguments);
    }
    broker.clients.traffic().add(Traffic { queue_declared: 1, ..Traffic::default() });
    let known = |applied: &Applied| {
        applied.queue.and_then(|queue| broker.catalogue().read().queue_by_id(queue).cloned())
    };
    if let Some(spec) = &local
        && broker.check_redeclaration(spec, &command).is_ok()
    {
        if let Some(reply) = redeclare(caller, spec, declare.no_wait).await? {
            return Ok(reply);
        }
        broker.wait_for_deletion(spec.id).await;
        local = caller.local_queue(&name);
    }
    if local.is_none() {
        // Adapt the command again, because a queue with this name and a different type may have just been
        // deleted.
        broker.catalogue().read().adapt_to_default_type(&mut command);
        let arguments = stored(&command);
        if let Some(AMQPValue::LongString(exchange)) = arguments.inner().get("x-dead-letter-exchange") {
            caller.authorize_forwarding(Resource::Queue(&name), &exchange.to_string()).await?;
        }
        check_new_queue(&command, &arguments)?;
        validate_queue_arguments(vhost, &name, &arguments)?;
    }
    let mut applied = change(broker, &command).await?;
    let until = Instant::now() + LEADER_TIMEOUT;
    while let (false, Some(spec)) = (applied.created, known(&applied)) {
        if let Some(reply) = redeclare(caller, &spec, declare.no_wait).await? {
            return Ok(reply);
        }
        if until <= Instant::now() {
            return Err(leader_timeout(&spec));
        }
        // The queue is being deleted, because a client on another node has just released it.
        broker.wait_for_deletion(spec.id).await;
        applied = change(broker, &command).await?;
    }
    let created = Traffic { queue_created: u64::from(applied.created), ..Traffic::default() };
    broker.clients.traffic().add(created);
    if applied.created {
        // The expiry timer must start now, but the leader does not know about the queue until it gets a
        // request for it.
        if let Some(spec) = known(&applied)
            && expires(broker, &spec)
        {
            let request = SessionRequest::Declare {
                queue: spec.id,
                uses: true,
                after_deliveries: false,
                declarer: None,
            };
            let _begins_later = leader_counts(&broker.sessions, &spec, request, EXPIRY_START_TIMEOUT).await;
        }
    }
    // The queue is new, or it was deleted again immediately.
    Ok(empty_queue_reply(name))
}

/// Proposes the declaration to the metadata group. Retries while the name is taken by a lost node's exclusive
/// queue, which will be deleted soon.
async fn change(broker: &Broker, command: &DeclareQueue) -> Result<Applied, AmqpError> {
    let until = Instant::now() + ORPHAN_DELETION_TIMEOUT;
    loop {
        match broker.declare_queue(command).await {
            Err(error)
                if error.code == ReplyCode::ResourceLocked
                    && Instant::now() < until
                    && is_orphan(broker, command) =>
            {
                tokio::time::sleep(ORPHAN_POLL_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

/// Returns whether the existing queue with this name is exclusive to a connection on an unreachable node.
fn is_orphan(broker: &Broker, command: &DeclareQueue) -> bool {
    let catalogue = broker.catalogue().read();
    match catalogue.queue(&command.vhost, &command.name) {
        // A queue is not an orphan if it is not exclusive or its owner's node is still running.
        Some(spec) => {
            spec.exclusive.is_some_and(|owner| !broker.is_incarnation_running(owner.node, owner.incarnation))
        }
        // The queue was deleted a moment ago.
        None => true,
    }
}

fn empty_queue_reply(name: String) -> Reply {
    Reply::QueueDeclared { name, messages: 0, consumers: 0 }
}

/// Whether the queue expires when unused.
fn expires(broker: &Broker, spec: &QueueSpec) -> bool {
    queue_settings(&broker.catalogue().read().effective_arguments(spec)).expires_ms.is_some()
}

/// Builds the response to an active declare of an existing queue. Returns `None` if the queue is being deleted.
///
/// As in RabbitMQ, the declare of an unavailable queue succeeds without counts, so that its client can still start and use
/// other queues. An auto-delete queue needs its leader's response. Its last consumer may have left, and a leader that takes
/// over would then delete the queue under the client that has declared it.
///
/// # Errors
/// Returns 541 if the leader does not respond in time.
async fn redeclare(
    caller: &Caller,
    spec: &Arc<QueueSpec>,
    no_wait: bool,
) -> Result<Option<Reply>, AmqpError> {
    // A client that consumes may rely on receiving its own earlier publishes before the response.
    let after_deliveries =
        caller.broker.clients.get(caller.connection).is_none_or(|client| client.has_consumers());
    // The connection's consumers carry the same name.
    let connection = spec.auto_delete.then(|| Actor::for_history(Arc::clone(&caller.user)).connection);
    let declarer = connection.flatten().map(|connection| Arc::clone(&connection.name));
    let request = SessionRequest::Declare { queue: spec.id, uses: true, after_deliveries, declarer };
    if no_wait && !spec.auto_delete {
        return Ok(no_wait_reply(caller, spec, request).await);
    }
    counts_reply(spec, counts_unless_unavailable(&caller.broker, spec, request).await)
}

/// Returns the counts for an active declaration. They are 0 if the queue is unavailable, unless it is auto-delete.
///
/// # Errors
/// Returns 541 if the leader does not respond in time, or 404 if the queue has been deleted.
pub(super) async fn counts_unless_unavailable(
    broker: &Broker,
    spec: &QueueSpec,
    request: SessionRequest,
) -> Result<(u64, u32), AmqpError> {
    tokio::select! {
        biased;
        counts = leader_counts(&broker.sessions, spec, request, LEADER_TIMEOUT) => counts,
        () = wait_for_outage(broker, spec.host), if !spec.auto_delete => Ok((0, 0)),
    }
}

/// Waits until a host has been unavailable for [`DECLARE_TIMEOUT`]. Cancel safe.
async fn wait_for_outage(broker: &Broker, host: QueueHost) {
    let mut available_at = Instant::now();
    while available_at.elapsed() < DECLARE_TIMEOUT {
        tokio::time::sleep(HOST_POLL_INTERVAL).await;
        if is_available(broker, host) {
            available_at = Instant::now();
        }
    }
}

/// Whether a host can respond, at the latest after an election. An alarm may hold up the publishes that a count waits for.
fn is_available(broker: &Broker, host: QueueHost) -> bool {
    let is_running = match host {
        QueueHost::Node(node, _) => broker.is_reachable(node),
        QueueHost::Shard(shard) => {
            let replicas = broker.catalogue().read().shard(shard).map(|shard| shard.replicas.clone());
            let replicas = replicas.unwrap_or_default();
            let running = replicas.iter().filter(|node| {
                broker.is_reachable(**node)
                    && !broker.raft().halted_shards(**node).contains(&shard)
                    && conditions_of(broker, &broker.alarms, **node).of_running_replicas().is_sound()
            });
            !is_majority_lost(running.count(), replicas.len())
        }
    };
    is_running && !broker.alarms.blocks(host)
}

/// Builds the response to a declare with `no_wait`, whose counts no client sees. Returns `None` if the queue is being
/// deleted. A request that uses the queue still restarts its expiry timer, because applications redeclare their delay
/// queue before each publish.
async fn no_wait_reply(caller: &Caller, spec: &QueueSpec, request: SessionRequest) -> Option<Reply> {
    if matches!(request, SessionRequest::Declare { uses: true, .. }) && expires(&caller.broker, spec) {
        let counts = leader_counts(&caller.broker.sessions, spec, request, DECLARE_TIMEOUT).await;
        if counts.is_err_and(|error| error.code == ReplyCode::NotFound) {
            return None;
        }
    }
    Some(empty_queue_reply(spec.name.to_string()))
}

fn counts_reply(spec: &QueueSpec, counts: Result<(u64, u32), AmqpError>) -> Result<Option<Reply>, AmqpError> {
    let (messages, consumers) = match counts {
        Err(error) if error.code == ReplyCode::NotFound => return Ok(None),
        counts => counts?,
    };
    // RabbitMQ does not count the readers of a stream as consumers.
    let consumers = match QueueKind::of(&spec.arguments) {
        QueueKind::Stream => 0,
        QueueKind::Classic | QueueKind::Quorum => consumers.into(),
    };
    Ok(Some(Reply::QueueDeclared { name: spec.name.to_string(), messages, consumers }))
}
