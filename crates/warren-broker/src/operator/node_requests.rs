//! Answers other nodes' Protobuf requests, and implements the operator calls about this node's clients.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use warren_api::calls::{
    Attempt, ConnectionFilter, ConnectionInfo, ExchangeFlow, GetAttempts, ListConnections, VhostFlow,
};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_types::{AmqpError, NodeId, QueueHost, ReplyCode};

use crate::cluster::requests::CATALOGUE_SYNC_TIMEOUT;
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
        OperatorRequest::Count { vhost, user } => Reply::Counts(broker.clients.count(&vhost, &user)),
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
        OperatorRequest::Unshipped(cursor) => crate::standby::unshipped::handle_request(broker, cursor).await,
        OperatorRequest::Browse(_)
        | OperatorRequest::Find(_)
        | OperatorRequest::Export(_)
        | OperatorRequest::History(_) => requests::handle_request(&broker.sessions, question).await,
    }
}

fn acceptance(broker: &Broker, accepted: Option<()>) -> Reply {
    accepted.map_or(Reply::NotServed, |()| Reply::Revision(broker.catalogue().current_revision()))
}

/// Returns this node's counters of login attempts.
pub(crate) fn attempts(broker: &Broker, request: &GetAttempts) -> Vec<Attempt> {
    let attempts = broker.audit().attempts(request.by_source);
    if request.forget {
        broker.audit().reset_attempts();
    }
    attempts
}

/// Returns the publish counts of this node's clients for each exchange, or for the one with this virtual host and name.
pub(crate) fn exchanges(broker: &Broker, only: Option<(String, String)>) -> Vec<ExchangeFlow> {
    let (all, catalogue) = (broker.clients.exchanges(), broker.catalogue());
    let meters = match only {
        Some((vhost, name)) => Vec::from_iter(all.find(catalogue, &vhost, &name).map(|meter| (name, meter))),
        None => all.list(catalogue),
    };
    meters.into_iter().map(|(name, meter)| meter.counters.snapshot(&meter.vhost, name)).collect()
}

/// Returns the traffic of this node's clients in each virtual host, or in one.
pub(crate) fn vhosts(broker: &Broker, only: Option<&str>) -> Vec<VhostFlow> {
    let (clients, catalogue) = (&broker.clients, broker.catalogue());
    let Some(vhost) = only else { return clients.vhost_flows(&clients.closed.meters(catalogue)) };
    clients
        .closed
        .vhosts
        .find(catalogue, vhost, "")
        .map(|meter| clients.flow_of_vhost(meter))
        .unwrap_or_default()
}

/// Lists this node's connections that pass the request's filters.
pub(crate) async fn list(broker: &Broker, request: &ListConnections) -> Vec<ConnectionInfo> {
    let (connections, detailed) = (broker.clients.select(request), request.detailed);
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
    let named = ListConnections { name: Some(name.to_owned()), ..ListConnections::default() };
    let Some(connection) = broker.clients.select(&named).into_iter().next() else { return false };
    let deadline = tokio::time::Instant::now() + CLOSE_DRAIN_TIMEOUT;
    connection.close_gracefully(AmqpError::new(ReplyCode::ConnectionForced, reason), deadline)
}

pub(crate) fn close_all(broker: &Broker, whose: &ConnectionFilter, reason: &str) -> bool {
    let request = match whose.clone() {
        ConnectionFilter::Vhost(vhost) => {
            ListConnections { vhost: Some(vhost), ..ListConnections::default() }
        }
        ConnectionFilter::User(user) => ListConnections { user: Some(user), ..ListConnections::default() },
    };
    let mut any = false;
    for connection in broker.clients.select(&request) {
        let error = AmqpError::new(ReplyCode::ConnectionForced, reason);
        any |= connection.mailbox.push_urgent(ClientEvent::Close(error));
    }
    any
}
