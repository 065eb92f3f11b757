//! Implements openraft's network with `warren-rpc`. Entries use a pipelined stream on the bulk connection.
//! Heartbeats, votes and transfers are single calls on the urgent connection.

use std::future::Future;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{SnapshotResponse, TransferLeaderError, TransferLeaderResponse};
use openraft::{OptionalSend, alias};
use tokio::sync::watch;
use tokio::time::Instant;
use warren_rpc::{CallError, Inbound, Peers, RpcError as TransportError};
use warren_store::simulation::{self, InjectedBug};
use warren_types::{Condition, GroupId, LogIndex};

use crate::election::peer_health;
use crate::kind;
use crate::replication::append_requests::paced;
use crate::replication::commit_batching::CommitBatcher;
use crate::replication::commit_waiters::CommitWaiters;
use crate::replication::deferred_followers::DeferredFollowers;
use crate::replication::deposed::TruncationGuard;
use crate::replication::omitted_bodies;
use crate::replication::reclaimable_stream::reclaimable;
use crate::replication::wire;
use crate::runtime::HEARTBEAT_TIMEOUT;
use crate::soundness::state::{Fence, Soundness};
use crate::storage::log_store::Truncations;
use crate::storage::snapshot::{self, SnapshotData};
use crate::storage::snapshot_rate::RateLimiter;
use crate::types::{
    AppendRequest, AppendResponse, AppendResult, LogId, Member, RpcError, TransferRequest, Types, Vote,
    VoteRequest, VoteResponse, node_id, store_index,
};

/// How long a commit notification may wait to be piggybacked on a request with entries. A shard's followers
/// rarely need it urgently, because the leader serves most clients, and a new leader first applies all
/// committed entries.
const COMMIT_DELAY: Duration = Duration::from_millis(100);

/// Timeout for a vote, which includes an fsync on the other node.
const VOTE_TIMEOUT: Duration = Duration::from_millis(700);

/// Delay before a snapshot is offered again to a peer that is low on disk.
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// Creates a group's network clients, one for each peer.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) peers: Peers,
    pub(crate) group: GroupId,
    /// Limits the rate of snapshots.
    pub(crate) rate_limiter: Arc<RateLimiter>,
    pub(crate) soundness: Arc<Soundness>,
    /// The nodes that are waiting for commits.
    pub(crate) commit_waiters: Arc<CommitWaiters>,
    /// The index up to which the log will be purged, even if a follower has not reached it.
    pub(crate) purges: watch::Receiver<LogIndex>,
    /// Decides which followers are deferred. `None` if deferral is disabled.
    pub(crate) deferred_followers: Option<Arc<DeferredFollowers>>,
    pub(crate) truncations: Truncations,
}

/// The client that sends a group's Raft messages to one peer.
pub(crate) struct Network {
    peers: Peers,
    group: GroupId,
    target: u64,
    heartbeat: bool,
    rate_limiter: Arc<RateLimiter>,
    soundness: Arc<Soundness>,
    commit_waiters: Arc<CommitWaiters>,
    purges: watch::Receiver<LogIndex>,
    deferred_followers: Option<Arc<DeferredFollowers>>,
    /// openraft creates new clients for each term in which this node leads.
    truncation_guard: TruncationGuard,
}

impl NetworkFactory {
    fn client(&self, target: u64, member: &Member, heartbeat: bool) -> Network {
        // The peer's address normally comes from the catalogue. Until this node has the catalogue, use the
        // address in the membership.
        if !self.peers.table().contains_key(&node_id(target)) {
            self.peers.set(node_id(target), &member.address);
        }
        Network {
            peers: self.peers.clone(),
            group: self.group,
            target,
            heartbeat,
            rate_limiter: Arc::clone(&self.rate_limiter),
            soundness: Arc::clone(&self.soundness),
            commit_waiters: Arc::clone(&self.commit_waiters),
            purges: self.purges.clone(),
            deferred_followers: self.deferred_followers.clone(),
            truncation_guard: TruncationGuard::new(self.truncations.clone()),
        }
    }
}

impl RaftNetworkFactory<Types> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, member: &Member) -> Network {
        self.client(target, member, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, member: &Member) -> Network {
        self.client(target, member, true)
    }
}

pub(crate) fn unreachable(text: impl ToString) -> RpcError {
    RpcError::Unreachable(Unreachable::from_string(text))
}

impl Network {
    /// Asks for a vote or a pre-vote, if this replica may campaign.
    async fn request_vote(&self, kind: u32, request: &VoteRequest) -> Result<VoteResponse, RpcError> {
        if self.soundness.election_fence(&self.peers, node_id(self.target), self.group).await != Fence::Open {
            return Err(unreachable("this replica is not known to be sound"));
        }
        let timeout = VOTE_TIMEOUT + self.peers.extra_timeout();
        let response = self.call(kind, wire::encode_vote_request(request), timeout).await?;
        wire::decode_vote_response(response).map_err(malformed)
    }

    /// Whether the peer rejects snapshots because it is low on disk.
    fn is_out_of_space(&self) -> bool {
        let table = self.peers.table();
        let peer = table.get(&node_id(self.target));
        self.group != GroupId::METADATA
            && peer.is_some_and(|peer| peer_health::of(peer).has(Condition::RefusesEntries))
    }

    async fn call(&self, kind: u32, payload: Bytes, deadline: Duration) -> Result<Bytes, RpcError> {
        let response = self.peers.call(node_id(self.target), self.group, kind, payload, deadline).await;
        response.map_err(to_rpc_error)
    }
}

fn to_rpc_error(error: TransportError) -> RpcError {
    match &error {
        TransportError::NotConnected(_) => unreachable(error),
        // The group is not running there, so back off.
        TransportError::Remote { error: CallError::NoGroup(_) | CallError::Stopping, .. } => {
            unreachable(error)
        }
        TransportError::Remote { .. } | TransportError::Broken { .. } | TransportError::TimedOut(_) => {
            RpcError::Network(NetworkError::from_string(error))
        }
    }
}

fn malformed(error: wire::Malformed) -> RpcError {
    unreachable(error)
}

/// Receives the next response from a follower that has acknowledged entries up to `matched`. Returns `None`
/// at the end of the stream.
///
/// openraft keeps the log as long as a stream reads it, however slow the follower is. A stream that blocks a
/// purge therefore ends here with an error, after which the log is purged and the follower receives a
/// snapshot.
async fn next_response(
    responses: &mut Inbound,
    purges: &mut watch::Receiver<LogIndex>,
    matched: LogIndex,
) -> Option<Result<AppendResult, RpcError>> {
    loop {
        tokio::select! {
            biased;
            response = responses.recv() => {
                return response.map(|response| wire::decode_append_result(response).map_err(malformed));
            }
            Ok(()) = purges.changed() => {
                let up_to = *purges.borrow_and_update();
                if matched < up_to {
                    let reason = format!("the follower is at {matched}, and the log is being purged up to {up_to}");
                    return Some(Err(RpcError::Network(NetworkError::from_string(reason))));
                }
            }
        }
    }
}

/// Turns a stream that ends without any response into an error.
///
/// openraft 0.10.0-alpha.37 treats such an end as unfinished work. If the stream only carried a commit index, it then
/// resumes the follower's last replication command, however old. When those entries have been purged it tries to read
/// them forever, and the follower never receives another entry.
fn fail_if_empty<T>(
    results: impl Stream<Item = Result<T, RpcError>>,
) -> impl Stream<Item = Result<T, RpcError>> {
    let mut is_empty = true;
    results.map(Some).chain(stream::once(ready(None))).filter_map(move |result| {
        let closed = || Err(RpcError::Network(NetworkError::from_string("stream closed without a response")));
        let was_empty = std::mem::take(&mut is_empty);
        ready(result.or_else(|| was_empty.then(closed)))
    })
}

impl RaftNetworkV2<Types> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _option: RPCOption,
    ) -> Result<AppendResponse, RpcError> {
        // This method is only called for heartbeats. Entries are sent on a stream.
        let payload = wire::encode_append(&request).into();
        let (node, deadline) = (node_id(self.target), HEARTBEAT_TIMEOUT);
        let response = self.peers.call_batched(node, self.group, kind::APPEND, payload, deadline).await;
        let response = response.map_err(to_rpc_error)?;
        wire::decode_append_response(response).map_err(malformed)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let mut input = self.truncation_guard.clone().watch(input);
            // Take the first request here, because openraft applies its backoff after errors only inside the request
            // stream.
            let Some(first) = input.next().await else {
                let nothing: BoxStream<'s, _> = Box::pin(stream::empty());
                return Ok(nothing);
            };
            if simulation::is_bug_injected(InjectedBug::CountUntaken) && self.is_out_of_space() {
                let sent = stream::iter([first]).chain(input);
                let last = |sent: AppendRequest| {
                    sent.entries.last().map_or(sent.prev_log_id, |entry| Some(entry.log_id))
                };
                return Ok(sent.map(move |sent| Ok(Ok(last(sent)))).boxed());
            }
            let matched_before = first.prev_log_id;
            let (commit_waiters, target) = (Arc::clone(&self.commit_waiters), self.target);
            let commit_delay = {
                let (commit_waiters, is_shard) = (Arc::clone(&commit_waiters), self.group.shard().is_some());
                move || match commit_waiters.commit_delay(target) {
                    delay if is_shard && !delay.is_zero() => COMMIT_DELAY,
                    delay => delay,
                }
            };
            let follower_stream =
                self.deferred_followers.as_ref().map(|copies| Arc::new(copies.open(target)));
            let mut steps = self.group.shard().map(|_| CommitBatcher::default());
            let bodies = Arc::clone(self.peers.bodies());
            let requests =
                paced(first, input, commit_delay, follower_stream.clone()).map(move |mut request| {
                    if let Some(steps) = &mut steps {
                        if commit_waiters.is_waiting(target) {
                            *steps = CommitBatcher::default();
                        }
                        steps.apply(&mut request, Instant::now());
                    }
                    if steps.is_some() && bodies.is_active() {
                        return omitted_bodies::encode(request, bodies.references(node_id(target)));
                    }
                    wire::encode_append(&request)
                });
            let (requests, lender) = reclaimable(Box::pin(requests));
            let opened = self.peers.append_stream(node_id(self.target), self.group, requests).await;
            let responses = opened.map_err(unreachable)?;
            let index =
                |log_id: Option<LogId>| log_id.map_or(LogIndex(0), |log_id| store_index(log_id.index));
            let matched = index(matched_before);
            let mut purges = self.purges.clone();
            purges.mark_unchanged();
            let results = stream::unfold(Some((responses, purges, matched, lender)), move |state| {
                let follower_stream = follower_stream.clone();
                async move {
                    let (mut responses, mut purges, matched, lender) = state?;
                    match next_response(&mut responses, &mut purges, matched).await? {
                        Ok(Ok(log_id)) => {
                            if let (Some(follower_stream), Some(log_id)) = (&follower_stream, log_id) {
                                follower_stream.on_response(log_id.index, Instant::now());
                            }
                            let matched = matched.max(index(log_id));
                            Some((Ok(Ok(log_id)), Some((responses, purges, matched, lender))))
                        }
                        // A conflict, a higher vote or a connection error ends the stream.
                        last => Some((last, None)),
                    }
                }
            });
            let results: BoxStream<'s, _> = Box::pin(fail_if_empty(results));
            Ok(results)
        })
    }

    async fn vote(&mut self, request: VoteRequest, _option: RPCOption) -> Result<VoteResponse, RpcError> {
        self.request_vote(kind::VOTE, &request).await
    }

    async fn pre_vote(&mut self, request: VoteRequest, _option: RPCOption) -> Result<VoteResponse, RpcError> {
        self.request_vote(kind::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: alias::SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut cancel: Pin<Box<dyn Future<Output = ReplicationClosed> + Send>> = Box::pin(cancel);
        let target = node_id(self.target);
        let sending = snapshot::send(&self.peers, target, self.group, &vote, snapshot, &self.rate_limiter);
        let sent = tokio::select! {
            closed = &mut cancel => return Err(StreamingError::Closed(closed)),
            sent = sending => sent,
        };
        if sent.is_err() && self.is_out_of_space() {
            // The snapshot has been dropped by now, so it no longer keeps consumed messages on this node's
            // disk.
            tokio::select! {
                closed = &mut cancel => return Err(StreamingError::Closed(closed)),
                () = tokio::time::sleep(SNAPSHOT_RETRY_DELAY) => {}
            }
        }
        sent
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let response = self.call(kind::TRANSFER, wire::encode_transfer(&request), option.hard_ttl()).await?;
        // The target logs the reason for refusing. openraft only needs to know that the transfer was refused.
        Ok(if response.first() == Some(&0) {
            Ok(())
        } else {
            Err(TransferLeaderError::LogNotFlushed { expected: request.last_log_id().copied(), actual: None })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stream_without_responses_ends_with_an_error() {
        for (responses, expected) in [(0, vec![false]), (2, vec![true, true])] {
            let results = fail_if_empty(stream::iter(0..responses).map(Ok));
            assert_eq!(results.map(|result| result.is_ok()).collect::<Vec<_>>().await, expected);
        }
    }
}
