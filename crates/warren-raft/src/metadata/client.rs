//! Proposes commands to the metadata group and performs linearizable reads of the catalogue, from any node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use warren_catalogue::Pattern;
use warren_proto::catalogue::{Applied, Command, Outcome};
use warren_rpc::{CallError, Peers};
use warren_types::{AmqpError, GroupId, LogIndex, NodeId, ReplyCode, Term};

use crate::ProposeError;
use crate::context::Shared;
use crate::election::leader_claims;
use crate::group::Group;
use crate::kind;
use crate::metadata::attempt::Attempt;
use crate::metadata::batching::write;
use crate::metadata::lease::CATALOGUE_LEASE;
use crate::metadata::read_index::read_index;
use crate::replication::wire::{decode_number, encode_number};

/// Timeout for one attempt, after which the leader is looked up again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(40);

/// A request to the metadata leader.
enum LeaderRequest {
    Propose { encoded: Bytes, visibility: Visibility },
    ReadIndex,
    RemainingLease(NodeId),
}

/// Specifies how soon a change must be visible on the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visibility {
    /// The change may reach other nodes slightly later. A node that has not seen a declaration yet checks
    /// with the cluster.
    Eventual,
    /// Every node must have the change before the client receives a response.
    Immediate,
}

impl From<&Command> for Visibility {
    fn from(command: &Command) -> Self {
        if matches!(command, Command::DeclareQueue(_)) { Self::Eventual } else { Self::Immediate }
    }
}

/// The metadata leader's response.
enum LeaderResponse {
    Outcome(Result<Applied, AmqpError>),
    Index(LogIndex),
    RemainingLease(Duration),
}

/// Executes a command and waits until this node's catalogue shows the result.
pub(crate) async fn propose(
    shared: &Shared,
    command: &Command,
    deadline: Duration,
) -> Result<Result<Applied, AmqpError>, ProposeError> {
    let until = Instant::now() + deadline;
    if let Err(error) = Pattern::check_command(command) {
        return Ok(Err(error));
    }
    let encoded = shared.catalogue.encode(command);
    // The decoder has limits that the encoder lacks, and such a command would stop every node at every start.
    if let Err(error) = Command::decode(&encoded) {
        let text = format!("failed to store the definition: {error}");
        return Ok(Err(AmqpError::new(ReplyCode::PreconditionFailed, text)));
    }
    let request = LeaderRequest::Propose { encoded, visibility: command.into() };
    match call_leader(shared, &request, until).await? {
        LeaderResponse::Outcome(Ok(applied)) => {
            let seen = shared.catalogue.wait_for(applied.revision);
            with_deadline(shared, until, seen).await?;
            Ok(Ok(applied))
        }
        LeaderResponse::Outcome(Err(refusal)) => Ok(Err(refusal)),
        LeaderResponse::Index(_) | LeaderResponse::RemainingLease(_) => Err(timed_out(shared)),
    }
}

/// Waits until this node's catalogue includes every change that was committed before the call, and renews its lease.
pub(crate) async fn linearize(shared: &Shared, deadline: Duration) -> Result<(), ProposeError> {
    let started = Instant::now();
    let until = started + deadline;
    let LeaderResponse::Index(index) = call_leader(shared, &LeaderRequest::ReadIndex, until).await? else {
        return Err(timed_out(shared));
    };
    shared.catalogue_lease.write().on_granted(index);
    with_deadline(shared, until, shared.catalogue.wait_applied(index)).await?;
    shared.catalogue_lease.write().on_applied(started);
    Ok(())
}

/// Whether so many voters have stopped gracefully that the catalogue cannot change. Transient queues then keep working
/// without a lease. A refusal alone is not enough, because this node may be the one that a firewall isolates.
pub(crate) fn is_catalogue_frozen(shared: &Shared) -> bool {
    let Some(metadata) = shared.groups.get(GroupId::METADATA) else { return false };
    let voters =
        Vec::from_iter(metadata.raft.server_metrics().borrow_watched().membership_config.voter_ids());
    let table = shared.peers.table();
    let has_stopped = |voter: &&u64| {
        table.get(&NodeId(**voter)).is_some_and(|peer| peer.is_refusing() && leader_claims::has_exited(peer))
    };
    !voters.is_empty() && voters.iter().filter(has_stopped).count() * 2 >= voters.len()
}

/// Waits until every lease that `node` had at the time of the call has ended.
pub(crate) async fn outlast_lease(shared: &Shared, node: NodeId) {
    let mut until = Instant::now() + CATALOGUE_LEASE;
    if let Ok(LeaderResponse::RemainingLease(remaining)) =
        call_leader(shared, &LeaderRequest::RemainingLease(node), until).await
    {
        until = until.min(Instant::now() + remaining.min(CATALOGUE_LEASE));
    }
    tokio::time::sleep_until(until).await;
}

fn timed_out(shared: &Shared) -> ProposeError {
    ProposeError::TimedOut { leader: shared.leader_of(GroupId::METADATA) }
}

async fn with_deadline(
    shared: &Shared,
    until: Instant,
    wait: impl Future<Output = ()>,
) -> Result<(), ProposeError> {
    tokio::select! {
        () = wait => Ok(()),
        () = tokio::time::sleep_until(until) => Err(timed_out(shared)),
        () = shared.stop.cancelled() => Err(ProposeError::Stopping),
    }
}

/// Sends a request to the current metadata leader, retrying until the deadline.
async fn call_leader(
    shared: &Shared,
    request: &LeaderRequest,
    until: Instant,
) -> Result<LeaderResponse, ProposeError> {
    let mut leaders = shared.leaders.subscribe();
    loop {
        if shared.stop.is_cancelled() {
            return Err(ProposeError::Stopping);
        }
        let leader = leaders.borrow_and_update().get(GroupId::METADATA);
        if let (Some(leader), Some(metadata)) = (leader, shared.groups.get(GroupId::METADATA)) {
            let remaining = until.saturating_duration_since(Instant::now()).min(ATTEMPT_TIMEOUT);
            let attempt = if leader == shared.options.node {
                let response = call_local(shared, &metadata, request);
                tokio::time::timeout(remaining, response).await.unwrap_or(Attempt::Retry)
            } else {
                call_remote(shared, leader, request, remaining).await
            };
            match attempt {
                Attempt::Done(response) => return Ok(response),
                Attempt::Stopping => return Err(ProposeError::Stopping),
                Attempt::Retry => {}
            }
        }
        if Instant::now() >= until {
            return Err(ProposeError::TimedOut { leader });
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY) => {}
            _ = leaders.changed() => {}
            () = shared.stop.cancelled() => {}
        }
    }
}

async fn call_local(
    shared: &Shared,
    metadata: &Arc<Group>,
    request: &LeaderRequest,
) -> Attempt<LeaderResponse> {
    match request {
        LeaderRequest::Propose { encoded, visibility } => {
            register_waiters(metadata, *visibility);
            write(metadata, encoded.clone()).await.map(LeaderResponse::Outcome)
        }
        LeaderRequest::ReadIndex => {
            grant_lease(&shared.peers, metadata, shared.options.node).await.map(LeaderResponse::Index)
        }
        LeaderRequest::RemainingLease(node) => {
            remaining_lease(&shared.peers, metadata, *node).await.map(LeaderResponse::RemainingLease)
        }
    }
}

async fn grant_lease(peers: &Peers, metadata: &Arc<Group>, node: NodeId) -> Attempt<LogIndex> {
    metadata.grants.lock().on_request(node, Instant::now());
    read_index(peers, metadata).await
}

async fn remaining_lease(peers: &Peers, metadata: &Arc<Group>, node: NodeId) -> Attempt<Duration> {
    // A deposed leader does not know its successor's grants.
    let confirmed = read_index(peers, metadata).await;
    if !metadata.is_leader() {
        return Attempt::Retry;
    }
    let term = Term(metadata.vote().leader_id.term);
    confirmed.map(|_| metadata.grants.lock().remaining(node, term, Instant::now()))
}

fn register_waiters(metadata: &Group, visibility: Visibility) {
    if visibility == Visibility::Immediate {
        metadata.commit_waiters.register_all();
    }
}

async fn call_remote(
    shared: &Shared,
    leader: NodeId,
    request: &LeaderRequest,
    remaining: Duration,
) -> Attempt<LeaderResponse> {
    let (kind, payload) = match request {
        LeaderRequest::Propose { encoded, .. } => (kind::PROPOSE, encoded.clone()),
        LeaderRequest::ReadIndex => (kind::READ_INDEX, Bytes::new()),
        LeaderRequest::RemainingLease(node) => (kind::REMAINING_LEASE, encode_number(node.0)),
    };
    let response = match shared.peers.call(leader, GroupId::METADATA, kind, payload, remaining).await {
        Ok(response) => response,
        Err(error) => {
            tracing::debug!(node = %shared.peers.name_of(leader), %error, "request to the metadata leader failed; retrying");
            return Attempt::Retry;
        }
    };
    let decoded = match request {
        LeaderRequest::Propose { .. } => {
            Outcome::decode(&response).ok().map(|Outcome(outcome)| LeaderResponse::Outcome(outcome))
        }
        LeaderRequest::ReadIndex => decode_number(&response).map(LogIndex).map(LeaderResponse::Index),
        LeaderRequest::RemainingLease(_) => {
            decode_number(&response).map(Duration::from_millis).map(LeaderResponse::RemainingLease)
        }
    };
    match decoded {
        Some(response) => Attempt::Done(response),
        None => {
            tracing::warn!(node = %shared.peers.name_of(leader), "failed to decode the metadata leader's response");
            Attempt::Retry
        }
    }
}

fn into_result<T>(attempt: Attempt<T>) -> Result<T, CallError> {
    match attempt {
        Attempt::Done(response) => Ok(response),
        Attempt::Retry => Err(CallError::Refused("this node is not the metadata leader".to_owned())),
        Attempt::Stopping => Err(CallError::Stopping),
    }
}

/// Handles a [`propose`] request on the metadata leader.
pub(crate) async fn handle_propose(
    metadata: &Arc<Group>,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    // Validate the command before appending it to the log, where a malformed command would stop every node.
    let decoded = Command::decode(&payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    metadata.commit_waiters.register(from.0);
    register_waiters(metadata, Visibility::from(&decoded));
    // Copy the command, because the log retains it for a while and a slice would keep the whole receive
    // buffer alive.
    let command = Bytes::copy_from_slice(&payload);
    into_result(write(metadata, command).await).map(|outcome| Outcome(outcome).encode())
}

/// Handles a [`linearize`] request on the metadata leader.
pub(crate) async fn handle_read_index(
    peers: &Peers,
    metadata: &Arc<Group>,
    from: NodeId,
) -> Result<Bytes, CallError> {
    metadata.commit_waiters.register(from.0);
    let index = into_result(grant_lease(peers, metadata, from).await)?;
    Ok(encode_number(index.0))
}

/// Handles an [`outlast_lease`] request on the metadata leader.
pub(crate) async fn handle_remaining_lease(
    peers: &Peers,
    metadata: &Arc<Group>,
    payload: &[u8],
) -> Result<Bytes, CallError> {
    let node = decode_number(payload).ok_or_else(|| CallError::Refused("malformed node id".to_owned()))?;
    let remaining = into_result(remaining_lease(peers, metadata, NodeId(node)).await)?;
    Ok(encode_number(u64::try_from(remaining.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)))
}
