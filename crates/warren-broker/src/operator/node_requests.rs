//! Requests between nodes, other than replication and sessions. They query a node's connections, counters and
//! statistics, or wait until it has applied a catalogue change. Each node reports only its own state, and the
//! requesting node combines the responses.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use warren_proto::operate::{
    Attempt, ConnectionFilter, ConnectionInfo, ExchangeFlow, OperatorRequest, ProcessStats, Reply, VhostFlow,
};
use warren_types::{AmqpError, NodeId, QueueHost, QueueId, ReplyCode};

use super::admin::AdminError;
use crate::cluster::requests::{CATALOGUE_SYNC_TIMEOUT, NODE_TIMEOUT};
use crate::connections::claims::ClaimResponses;
use crate::connections::registry::ClientEvent;
use crate::context::{Broker, quota_rounds};
use crate::messages::requests;

/// How long to wait for a connection to report its channels. A connection that times out is listed without
/// channels.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Answers a request from another node or from this one.
pub(crate) async fn handle_request(broker: &Broker, question: OperatorRequest) -> Reply {
    match question {
        OperatorRequest::List { detailed, queues } => {
            Reply::Connections(list(broker, detailed, &queues).await)
        }
        OperatorRequest::Count { vhost, user } => Reply::Counts(broker.clients.count(&vhost, &user)),
        OperatorRequest::Close { name, reason } => Reply::Closed(close(broker, &name, &reason)),
        OperatorRequest::CloseAll { filter: whose, reason } => {
            Reply::Closed(close_all(broker, &whose, &reason))
        }
        OperatorRequest::Revision(revision) => {
            let mut now = broker.catalogue().revision();
            // On a timeout, respond with the current revision anyway.
            drop(tokio::time::timeout(CATALOGUE_SYNC_TIMEOUT, now.wait_for(|now| *now >= revision)).await);
            let reached = broker.catalogue().current_revision();
            broker.authenticator.apply_auth_cache_generation();
            Reply::Revision(reached)
        }
        OperatorRequest::PublishBarrier { revision, queue } => {
            broker
                .publish_barrier(revision, |catalogue| {
                    Vec::from_iter(catalogue.queue_by_id(queue).map(|spec| spec.host))
                })
                .await;
            Reply::Revision(broker.catalogue().current_revision())
        }
        OperatorRequest::TransientBarrier { revision, node } => {
            broker.publish_barrier(revision, |_| Vec::from_iter(QueueHost::all_on(NodeId(node)))).await;
            Reply::Revision(broker.catalogue().current_revision())
        }
        OperatorRequest::HoldHistory { queue, token, is_held } => {
            broker.replay_holds.set(queue, token, is_held);
            Reply::Revision(broker.catalogue().current_revision())
        }
        OperatorRequest::BeginAdoption { from } => {
            acceptance(broker, broker.begin_adoption(NodeId(from)).await)
        }
        OperatorRequest::Adopt { from, record } => {
            acceptance(broker, broker.adopt(NodeId(from), record).await)
        }
        OperatorRequest::Compact { id } => super::compaction::respond(broker, id),
        OperatorRequest::Flow => Reply::Flow(broker.clients.traffic().snapshot()),
        OperatorRequest::ProcessStats => Reply::ProcessStats(broker.process_stats()),
        OperatorRequest::Attempts { by_source, forget } => {
            let attempts = broker.audit().attempts(by_source);
            if forget {
                broker.audit().reset_attempts();
            }
            Reply::Attempts(attempts)
        }
        OperatorRequest::Exchanges => Reply::Exchanges(exchanges(broker)),
        OperatorRequest::Vhosts => Reply::Vhosts(vhosts(broker)),
        OperatorRequest::Quotas => {
            broker.quotas.sync(broker, &broker.clients);
            quota_rounds::report(&broker.hosts, &broker.quotas.all()).await
        }
        OperatorRequest::QuotaRound(round) => {
            broker.quotas.received_round.send_replace(round);
            Reply::Quotas(Vec::new())
        }
        OperatorRequest::Claims(claims) => match broker.claims.on_claims(&claims) {
            // An older release sends no user, and so gets the response that it knows.
            ClaimResponses { has_holder, guards, .. } if guards.is_empty() => Reply::Closed(has_holder),
            ClaimResponses { has_holder, guards, .. } => Reply::GuardedClaims { has_holder, guards },
        },
        OperatorRequest::OldPasswordUses => Reply::OldPasswordUses(super::passwords::local_uses(broker)),
        OperatorRequest::NodeStatus => Reply::NodeStatus(super::cluster::local_status(broker)),
        OperatorRequest::Unshipped(cursor) => crate::standby::unshipped::handle_request(broker, cursor).await,
        OperatorRequest::Links => Reply::Links(broker.links.reports()),
        OperatorRequest::Browse(_)
        | OperatorRequest::Find(_)
        | OperatorRequest::Remove { .. }
        | OperatorRequest::Move(_)
        | OperatorRequest::History(_)
        | OperatorRequest::Control { .. }
        | OperatorRequest::Groups { .. }
        | OperatorRequest::ActOnScheduled { .. }
        | OperatorRequest::Release { .. } => {
            requests::handle_request(&broker.sessions, &broker.quotas, question).await
        }
    }
}

fn acceptance(broker: &Broker, accepted: Option<()>) -> Reply {
    accepted.map_or(Reply::NotServed, |()| Reply::Revision(broker.catalogue().current_revision()))
}

/// Returns the login attempt counters of the named node.
///
/// # Errors
/// Returns an error if the node does not exist or does not respond. Nodes of an older release do not respond
/// to this request.
pub(crate) async fn attempts(
    broker: &Broker,
    node: &str,
    by_source: bool,
    forget: bool,
) -> Result<Vec<Attempt>, AdminError> {
    let named = |id| broker.catalogue().read().node(id).is_some_and(|known| known.name == node);
    let question = OperatorRequest::Attempts { by_source, forget };
    let reply = if named(broker.node()) {
        Some(handle_request(broker, question).await)
    } else {
        let found = broker.catalogue().read().nodes().find(|known| known.name == node).map(|known| known.id);
        let asked = found.ok_or(AdminError::NotFound)?;
        broker.request_node(asked, question.encode(), NODE_TIMEOUT).await
    };
    match reply {
        Some(Reply::Attempts(attempts)) => Ok(attempts),
        Some(_) | None => Err(AdminError::Unavailable(format!("node '{node}' did not respond"))),
    }
}

/// The statistics of this node and of every node that responds.
pub(crate) async fn process_stats(broker: &Broker) -> Vec<(NodeId, ProcessStats)> {
    let mut all = vec![(broker.node(), broker.process_stats())];
    let others = broker.broadcast_request(&OperatorRequest::ProcessStats, NODE_TIMEOUT).await;
    all.extend(others.into_iter().filter_map(|(node, reply)| match reply {
        Reply::ProcessStats(process_stats) => Some((node, process_stats)),
        Reply::Connections(_)
        | Reply::Counts(_)
        | Reply::Closed(_)
        | Reply::GuardedClaims { .. }
        | Reply::OldPasswordUses(_)
        | Reply::Revision(_)
        | Reply::Flow(_)
        | Reply::Attempts(_)
        | Reply::Browsed(_)
        | Reply::Found(_)
        | Reply::Removed(_)
        | Reply::Moved(_)
        | Reply::History(_)
        | Reply::Released(_)
        | Reply::NotServed
        | Reply::Links(_)
        | Reply::NodeStatus(_)
        | Reply::Controlled { .. }
        | Reply::Groups(_)
        | Reply::Refused(_)
        | Reply::Unshipped(_)
        | Reply::Vhosts(_)
        | Reply::Quotas(_)
        | Reply::Compacted { .. }
        | Reply::Exchanges(_) => None,
    }));
    all
}

/// Returns the per-exchange publish counts of this node's clients.
pub(crate) fn exchanges(broker: &Broker) -> Vec<ExchangeFlow> {
    let meters = broker.clients.exchanges().list(broker.catalogue());
    meters.into_iter().map(|(name, meter)| meter.counters.snapshot(&meter.vhost, name)).collect()
}

/// Returns the traffic of this node's clients in each virtual host.
pub(crate) fn vhosts(broker: &Broker) -> Vec<VhostFlow> {
    broker.clients.vhost_flows(&broker.clients.closed.meters(broker.catalogue()))
}

/// Lists this node's connections: all of them if `queues` is empty, and otherwise those that have consumed from one.
pub(crate) async fn list(broker: &Broker, detailed: bool, queues: &[QueueId]) -> Vec<ConnectionInfo> {
    let (mut connections, queues) = (broker.clients.all(), BTreeSet::from_iter(queues.iter().copied()));
    if !queues.is_empty() {
        connections.retain(|connection| !connection.consumed_queues.lock().is_disjoint(&queues));
    }
    let described = connections.into_iter().map(|connection| async move {
        let mut info = connection.connection_info();
        if detailed {
            let (sender, receiver) = oneshot::channel();
            if connection.mailbox.push_urgent(ClientEvent::Describe(sender))
                && let Ok(Ok(open)) = tokio::time::timeout(DESCRIBE_TIMEOUT, receiver).await
            {
                info.open = open;
            }
        }
        info
    });
    let mut infos = join_all(described).await;
    infos.sort_by_key(|info| info.id);
    infos
}

/// How long a connection may wait for its outstanding confirms after an operator closes it.
const CLOSE_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn close(broker: &Broker, name: &str, reason: &str) -> bool {
    let connections = broker.clients.all();
    let Some(connection) = connections.iter().find(|connection| connection.info.lock().name == name) else {
        return false;
    };
    let deadline = tokio::time::Instant::now() + CLOSE_DRAIN_TIMEOUT;
    connection.close_gracefully(AmqpError::new(ReplyCode::ConnectionForced, reason), deadline)
}

pub(crate) fn close_all(broker: &Broker, whose: &ConnectionFilter, reason: &str) -> bool {
    let mut any = false;
    for connection in broker.clients.all() {
        let wanted = {
            let info = connection.info.lock();
            match whose {
                ConnectionFilter::Vhost(vhost) => info.vhost == *vhost,
                ConnectionFilter::User(user) => info.user == *user,
            }
        };
        if wanted {
            let error = AmqpError::new(ReplyCode::ConnectionForced, reason);
            any |= connection.mailbox.push_urgent(ClientEvent::Close(error));
        }
    }
    any
}
