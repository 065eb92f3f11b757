//! Handles requests from other nodes, including Raft RPCs and requests from nodes that are not members yet.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use tokio::sync::OwnedRwLockReadGuard;
use warren_proto::catalogue::{Command, Duty, NodeRecord};
use warren_rpc::{CallError, Inbound, MemberService, PeerStatus, RpcError};
use warren_store::simulation::{InjectedBug, is_bug_injected};
use warren_store::{Store, StoreError};
use warren_types::{GroupId, NodeId};

use crate::apply::Machine;
use crate::backup::coordinator;
use crate::blocking;
use crate::context::Shared;
use crate::election::failover;
use crate::election::maintenance;
use crate::election::node_health;
use crate::election::placement;
use crate::election::step_down;
use crate::group::Group;
use crate::kind;
use crate::membership::bootstrap::{self, DryRun};
use crate::membership::change;
use crate::membership::check;
use crate::membership::disks;
use crate::membership::evacuation;
use crate::membership::rejoin;
use crate::membership::replica_removal;
use crate::metadata::client;
use crate::replication::follower_reads;
use crate::replication::{omitted_bodies, wire};
use crate::shard_recovery::{copies, fence};
use crate::soundness::state::Fence;
use crate::soundness::{recovery, witness};
use crate::standby;
use crate::status;
use crate::storage::settle_ahead;
use crate::storage::snapshot::{self, CHUNK_TIMEOUT, ChunkOutcome};
use crate::storage::{full_compaction, held_entries, held_ranges};
use crate::types::{AppendRequest, Types};

/// Timeout for a request to a peer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a refused append stream ends, because openraft opens the next one at once.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// The handler for requests from peers. It holds only a weak reference, so it does not keep the node alive.
pub(crate) struct Service(pub(crate) Weak<Shared>);

fn not_understood(error: wire::Malformed) -> CallError {
    CallError::NotUnderstood(error.to_string())
}

fn unsound() -> CallError {
    CallError::Refused("this replica is not known to be sound".to_owned())
}

fn stopped(_: impl std::error::Error) -> CallError {
    CallError::Stopping
}

impl Service {
    /// Looks up a group for a request. Fails if the caller was removed, or this node has no cluster yet.
    fn group(&self, from: NodeId, group: GroupId) -> Result<(Arc<Shared>, Arc<Group>), CallError> {
        let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
        if shared.catalogue.read().is_removed(from) {
            return Err(CallError::Refused(format!("node {from} was removed from the cluster")));
        }
        let running = shared.groups.get(group).filter(|_| shared.has_cluster.load(Ordering::Acquire));
        let group = running.ok_or(CallError::NoGroup(group))?;
        Ok((shared, group))
    }
}

#[async_trait]
impl MemberService for Service {
    async fn call(
        &self,
        from: NodeId,
        group: GroupId,
        kind: u32,
        payload: Bytes,
    ) -> Result<Bytes, CallError> {
        match kind {
            kind::PROMISE => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                bootstrap::handle_promise(&shared, from, payload).await
            }
            kind::JOIN => {
                let (shared, metadata) = self.group(from, GroupId::METADATA)?;
                handle_join(&shared, &metadata, from, payload).await
            }
            kind::CHECK_PLAN => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                bootstrap::handle_check_plan(&shared, payload).await
            }
            kind::IS_REMOVED => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                Ok(check::handle(&shared, from))
            }
            kind::WITNESS => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                witness::handle(&shared, from, payload).map_err(not_understood)
            }
            kind::REPLICAS => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                Ok(recovery::report(&shared).await.ok_or_else(unsound)?.encode())
            }
            kind::IS_REPLICA_NEEDED => {
                let (_, group) = self.group(from, group)?;
                Ok(replica_removal::handle(&group, from))
            }
            kind::SHARD_COPY => {
                let (shared, _) = self.group(from, GroupId::METADATA)?;
                let shard = group.shard().ok_or(CallError::NoGroup(group))?;
                copies::respond(&shared, shard).await.map_err(CallError::Refused)
            }
            kind::VOTERS => {
                let (_, group) = self.group(from, group)?;
                Ok(change::handle_voters(&group))
            }
            kind::HAS_LOG => {
                let shared = self.0.upgrade().ok_or(CallError::Stopping)?;
                let has_log_history = blocking(move || has_log_history(&shared.store, group)).await;
                let has_log_history = has_log_history
                    .map_err(stopped)?
                    .map_err(|error| CallError::Refused(error.to_string()))?;
                Ok(Bytes::from(vec![u8::from(has_log_history)]))
            }
            kind::APPEND => {
                let (shared, group) = self.group(from, group)?;
                if shared.step_down_requests.ignores(from) {
                    return Err(CallError::Refused("the leader was asked to step down".to_owned()));
                }
                let request = wire::decode_append(payload).map_err(not_understood)?;
                if !recovery::accepts_heartbeat(&shared, &group, from, &request).await {
                    return Err(unsound());
                }
                let response = group.raft.append_entries(request).await.map_err(stopped)?;
                if response.is_success() {
                    group.on_leader_message();
                }
                Ok(wire::encode_append_response(&response))
            }
            kind::VOTE | kind::PRE_VOTE => {
                let (shared, group) = self.group(from, group)?;
                let request = wire::decode_vote_request(payload).map_err(not_understood)?;
                fence::check(&group, request.vote.leader_id.term)?;
                if let Some(rejection) = recovery::vote_rejection(&shared, &group, from, &request).await {
                    return Ok(wire::encode_vote_response(&rejection));
                }
                let candidate = request.last_log_id;
                let vote_rejection = replica_removal::vote_rejection(&shared, &group, &request).await;
                let response =
                    match vote_rejection.or_else(|| failover::vote_rejection(&shared, &group, &request)) {
                        Some(vote_rejection) => vote_rejection,
                        None if kind == kind::VOTE => group.raft.vote(request).await.map_err(stopped)?,
                        None => group.raft.pre_vote(request).await.map_err(stopped)?,
                    };
                if response.vote_granted && kind == kind::VOTE {
                    group.on_vote_granted(response.vote);
                }
                if !response.vote_granted && response.last_log_id > candidate {
                    group.on_shorter_candidate();
                }
                Ok(wire::encode_vote_response(&response))
            }
            kind::TERM => Ok(wire::encode_number(self.group(from, group)?.1.latest_term())),
            kind::TRANSFER => {
                let (shared, group) = self.group(from, group)?;
                let request = wire::decode_transfer(payload).map_err(not_understood)?;
                fence::check(&group, request.from_leader().leader_id.term)?;
                if !shared.may_campaign(group.id) {
                    return Ok(Bytes::from(vec![1]));
                }
                if *request.to_node_id() == shared.options.node.0 {
                    tracing::info!(group = %group.id, node = %shared.peers.name_of(from), "received leadership transfer");
                }
                group.release(*request.from_leader());
                let response = group.raft.handle_transfer_leader(request).await.map_err(stopped)?;
                Ok(Bytes::from(vec![u8::from(response.is_err())]))
            }
            kind::SNAPSHOT => {
                let (shared, group) = self.group(from, group)?;
                receive_snapshot_chunk(shared, group, from, payload).await
            }
            kind::PROPOSE => {
                let (_, metadata) = self.group(from, GroupId::METADATA)?;
                client::handle_propose(&metadata, from, payload).await
            }
            kind::READ_INDEX => {
                let (shared, metadata) = self.group(from, GroupId::METADATA)?;
                client::handle_read_index(&shared.peers, &metadata, from).await
            }
            kind::REMAINING_LEASE => {
                let (shared, metadata) = self.group(from, GroupId::METADATA)?;
                client::handle_remaining_lease(&shared.peers, &metadata, &payload).await
            }
            kind::STEP_DOWN => {
                let (shared, _) = self.group(from, GroupId::METADATA)?;
                Ok(step_down::handle(&shared, from).await)
            }
            request @ (kind::START_MAINTENANCE | kind::END_MAINTENANCE) => {
                let (shared, _) = self.group(from, GroupId::METADATA)?;
                maintenance::set_local(&shared, request == kind::START_MAINTENANCE);
                Ok(Bytes::new())
            }
            kind::EVACUATE => Ok(evacuation::handle(&self.group(from, GroupId::METADATA)?.0)),
            kind::DISK_USAGE => disks::handle(&self.group(from, GroupId::METADATA)?.0).await,
            kind::STEPPED_DOWN => {
                let (shared, _) = self.group(from, GroupId::METADATA)?;
                step_down::on_stepped_down(&shared, payload).map_err(not_understood)?;
                Ok(Bytes::new())
            }
            kind::LEADER_LOAD => placement::handle_load(&self.group(from, group)?.0),
            kind::OFFER_LEADERSHIP => placement::handle_offer(&self.group(from, group)?.0, group, &payload),
            kind::LIVE_SET => {
                let (_, group) = self.group(from, group)?;
                settle_ahead::respond(&group).await
            }
            kind::FOLLOW_COMMITS => {
                let (_, group) = self.group(from, group)?;
                follower_reads::respond(&group, from)
            }
            kind::HELD_RANGES => {
                let (_, group) = self.group(from, group)?;
                held_ranges::respond(group.machine.replica())
            }
            kind::HELD_ENTRIES => {
                let (shared, group) = self.group(from, group)?;
                if shared.soundness.fence(group.id) == Fence::Closed {
                    return Err(unsound());
                }
                held_entries::respond(shared, &group, payload).await
            }
            kind::LAST_INDEX => Ok(full_compaction::respond(&self.group(from, group)?.1)),
            kind::STANDBY => standby::handle(&self.group(from, group)?.0, payload).await,
            kind::BACKUP => {
                let (shared, group) = self.group(from, group)?;
                coordinator::handle(&shared, Some(&group), payload).await
            }
            other => Err(CallError::NotUnderstood(format!("unknown request kind {other}"))),
        }
    }

    async fn append_stream(
        &self,
        from: NodeId,
        group: GroupId,
        inbound: Inbound,
    ) -> BoxStream<'static, Bytes> {
        let (shared, group) = match self.group(from, group) {
            Ok(found) => found,
            Err(error) => {
                tracing::debug!(node = %from, %group, %error, "append stream refused");
                tokio::time::sleep(REFUSAL_DELAY).await;
                return stream::empty().boxed();
            }
        };
        let open = Arc::new(());
        let requests = requests(shared, Arc::downgrade(&open), from, Arc::clone(&group), inbound);
        // After an error the stream ends by itself.
        let responses = group.raft.stream_append(requests).filter_map(move |result| {
            let _open = &open;
            std::future::ready(result.ok().map(|result| wire::encode_append_result(&result)))
        });
        responses.boxed()
    }
}

fn not_ready() -> CallError {
    CallError::Refused("the cluster is not ready".to_owned())
}

/// Handles a join request from a node without data by recording it in the catalogue. The metadata leader then
/// makes it a member.
async fn handle_join(
    shared: &Shared,
    metadata: &Group,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let (dry_run, node) = bootstrap::decode_join_request(payload.clone()).map_err(not_understood)?;
    if shared.catalogue.read().cluster().is_none() || !metadata.has_majority() {
        return Err(not_ready());
    }
    if status::of(metadata).members.contains(&node.id) {
        if !metadata.is_leader() {
            // Only the leader knows whether the node has ever responded. The request is forwarded only once,
            // because the next node may no longer lead either.
            return if from == node.id { forward_to_leader(shared, payload).await } else { Err(not_ready()) };
        }
        if has_participated(shared, metadata, node.id).await? {
            // With an empty log, the node's vote could undo what a majority has stored.
            return Err(CallError::Refused(format!(
                "node {} is already a member but has lost its data; start it as a new node, with an empty data \
                 directory",
                node.id
            )));
        }
    }
    if dry_run == DryRun(true) {
        let former = replaced_members(shared, &node).await?;
        if former.is_empty() {
            let text = format!("the cluster has no member named '{}' at {}", node.name, node.address);
            return Err(CallError::Refused(text));
        }
        rejoin::check_shards(shared, &former).await.map_err(CallError::Refused)?;
        return Ok(Bytes::new());
    }
    tracing::info!(node = node.name, address = node.address, "node is joining the cluster");
    shared.peers.set(node.id, &node.address);
    let leaves = |node| Command::SetDuty { node, duty: Duty::Leaving };
    let mut deferred = Vec::new();
    // Mark the replaced members as leaving before recording the new node. The new node stops retrying once it
    // is a member, so if this node failed between the two steps, nothing else would mark them.
    for former in replaced_members(shared, &node).await? {
        tracing::warn!(
            node = %shared.peers.name_of(former),
            "a new node has this member's name and address; replacing the old member"
        );
        if propose(shared, leaves(former)).await.is_err() {
            // The last node with [`Duty::Full`] cannot leave before there is another one to take its data.
            deferred.push(former);
        }
    }
    propose(shared, Command::AddNode(node)).await?;
    for former in deferred {
        propose(shared, leaves(former)).await?;
    }
    Ok(Bytes::new())
}

async fn forward_to_leader(shared: &Shared, join_request: Bytes) -> Result<Bytes, CallError> {
    let leader = shared.leader_of(GroupId::METADATA).ok_or_else(not_ready)?;
    match shared.peers.call(leader, GroupId::METADATA, kind::JOIN, join_request, REQUEST_TIMEOUT * 2).await {
        Ok(response) => Ok(response),
        Err(RpcError::Remote { error, .. }) => Err(error),
        Err(RpcError::NotConnected(_) | RpcError::Broken { .. } | RpcError::TimedOut(_)) => Err(not_ready()),
    }
}

/// Whether a member that returns without data may have voted or acknowledged an entry. Must be called on the
/// metadata leader.
///
/// A member that was down when the cluster formed has no recorded start and has never responded to its
/// leader, so it remains a voter. A node that loses its store does not normally reuse its id, so this check
/// guards against an operator forcing it to.
///
/// # Errors
/// Returns [`CallError::Refused`] if this cannot be determined yet.
async fn has_participated(shared: &Shared, metadata: &Group, node: NodeId) -> Result<bool, CallError> {
    client::linearize(shared, REQUEST_TIMEOUT).await.map_err(|_| not_ready())?;
    let has_started = shared.catalogue.read().node(node).is_none_or(|known| known.incarnation > 0);
    let replicas = status::of(metadata).replicas;
    Ok(has_started || replicas.iter().any(|replica| replica.node == node && replica.matched.0 > 0))
}

async fn propose(shared: &Shared, command: Command) -> Result<(), CallError> {
    match client::propose(shared, &command, REQUEST_TIMEOUT * 2).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(CallError::Refused(error.to_string())),
        Err(error) => Err(CallError::Refused(error.to_string())),
    }
}

/// Returns the members that `newcomer` replaces. These are the unreachable members with the same name and
/// address, which represent the same node before it lost its data.
///
/// The new node starts as a non-voter and takes over their replicas. A member with another name is a
/// different node whose address was reassigned, and may return at a new address.
///
/// # Errors
/// Returns [`CallError::Refused`] if a member at that address may still be running.
async fn replaced_members(shared: &Shared, newcomer: &NodeRecord) -> Result<Vec<NodeId>, CallError> {
    let at_address: Vec<(NodeId, bool)> = {
        let catalogue = shared.catalogue.read();
        let at_address = catalogue.nodes().filter(|node| {
            node.address == newcomer.address
                && node.id != newcomer.id
                && node.id != shared.options.node
                && node.duty != Duty::Leaving
        });
        at_address.map(|node| (node.id, node.name == newcomer.name)).collect()
    };
    let table = shared.peers.table();
    if at_address.iter().any(|(node, _)| table.get(node).is_some_and(PeerStatus::is_connected)) {
        // A power failure takes a while to detect, and the machine may be back sooner. So check which node
        // responds at the address now.
        let responses = shared.peers.hello(&newcomer.address).await;
        if !responses.is_ok_and(|hello| hello.node == newcomer.id) {
            let text = format!("another node is running at {}", newcomer.address);
            return Err(CallError::Refused(text));
        }
    }
    Ok(at_address.into_iter().filter_map(|(node, has_its_name)| has_its_name.then_some(node)).collect())
}

/// Whether this node stores or has ever stored a log for the group, even if the group is not running. Blocks
/// the calling thread.
fn has_log_history(store: &Store, group: GroupId) -> Result<bool, StoreError> {
    let was = group.shard().map(|shard| store.guard(shard)).transpose()?.flatten();
    Ok(was.is_some() || has_log(store, group)?)
}

/// Whether this node stores a log for the group, even if the group is not running. Blocks the calling thread.
pub(crate) fn has_log(store: &Store, group: GroupId) -> Result<bool, StoreError> {
    let log = store.log(group)?;
    Ok(log.first_last().is_some() || log.purged().is_some())
}

/// Decodes a stream's requests until it ends or one is malformed. `open` is dropped when the leader closes
/// the stream.
fn requests(
    shared: Arc<Shared>,
    open: Weak<()>,
    from: NodeId,
    group: Arc<Group>,
    inbound: Inbound,
) -> impl Stream<Item = AppendRequest> + Send + 'static {
    stream::unfold(
        (inbound, None),
        move |(mut inbound, previous): (Inbound, Option<OwnedRwLockReadGuard<()>>)| {
            let (shared, group, open) = (Arc::clone(&shared), Arc::clone(&group), open.clone());
            async move {
                // openraft asks for the next request only after it has queued the previous one. Releasing the lock any
                // earlier would let those entries slip in between a snapshot's check of the log and its installation.
                drop(previous);
                let bytes = inbound.recv_rope().await?;
                if shared.step_down_requests.ignores(from) {
                    step_down::delay_ignored_leader(&shared).await;
                    return None;
                }
                match omitted_bodies::decode(bytes) {
                    Ok((mut request, gaps)) => {
                        if !gaps.is_empty() {
                            let bodies =
                                shared.peers.bodies().resolve(from, gaps.iter().map(|gap| gap.body)).await?;
                            omitted_bodies::fill(&mut request, &gaps, &bodies).ok()?;
                        }
                        if !recovery::accepts(&shared, &group, from, &request).await {
                            tokio::time::sleep(REFUSAL_DELAY).await;
                            return None;
                        }
                        if is_bug_injected(InjectedBug::ServeUncommitted)
                            && matches!(group.machine, Machine::Shard(_))
                        {
                            let last = request.entries.last().map(|entry| entry.log_id);
                            request.leader_commit = request.leader_commit.max(last);
                        }
                        group.on_leader_message();
                        let mut no_snapshot = None;
                        if !request.entries.is_empty() {
                            group.log.wait_for_capacity().await;
                            let is_closed = || open.strong_count() == 0;
                            if !node_health::wait_until_accepting(&shared, &group, is_closed).await {
                                return None;
                            }
                            no_snapshot = Some(Arc::clone(&group.install_lock).read_owned().await);
                        }
                        Some((request, (inbound, no_snapshot)))
                    }
                    Err(error) => {
                        tracing::warn!(node = %shared.peers.name_of(from), group = %group.id, %error, "closing an append stream: malformed request");
                        None
                    }
                }
            }
        },
    )
}

async fn receive_snapshot_chunk(
    shared: Arc<Shared>,
    group: Arc<Group>,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    if shared.soundness.fence(group.id) == Fence::Closed {
        return Err(unsound());
    }
    fence::check(&group, snapshot::sender_term(payload.clone()).map_err(not_understood)?)?;
    if node_health::refuses_entries(&shared, &group) {
        // The chunks received so far use disk space too.
        shared.incoming.discard(group.id);
        group.set_snapshot_bytes(0);
        return Err(CallError::Refused("this node is low on disk".to_owned()));
    }
    if group.id != GroupId::METADATA {
        // Several leaders may send at once. The response must still arrive before their timeout.
        let _overdue =
            tokio::time::timeout(CHUNK_TIMEOUT / 2, shared.incoming_rate.acquire(payload.len())).await;
    }
    let (id, machine, receiver) = (group.id, group.machine.clone(), Arc::clone(&shared));
    let taken = blocking(move || {
        receiver.incoming.take(id, payload, || match &machine {
            Machine::Catalogue(_) => Ok(None),
            Machine::Shard(machine) => machine.replica().snapshot_writer().map(Some),
        })
    });
    let taken = taken.await.map_err(stopped)?.map_err(|error| CallError::Refused(error.to_string()))?;
    let vote = match taken {
        // The vote in this response is only used to make a deposed leader stop sending.
        ChunkOutcome::More { received_bytes } => {
            group.set_snapshot_bytes(received_bytes);
            let metrics = group.raft.server_metrics();
            openraft::async_runtime::WatchReceiver::borrow_watched(&metrics).vote
        }
        ChunkOutcome::Complete { vote, meta, data } => {
            // Entries that were in flight may have arrived since the leader chose to send a snapshot, and openraft must
            // not install a snapshot that ends before the log does. If the log matches the leader's at that entry, as
            // in any append request, the snapshot is not needed.
            let _no_entries = group.install_lock.write().await;
            let last = meta.last_log_id;
            let known = AppendRequest { vote, prev_log_id: last, leader_commit: last, entries: Vec::new() };
            if !recovery::accepts(&shared, &group, from, &known).await {
                return Err(unsound());
            }
            if group.raft.append_entries(known).await.map_err(stopped)?.is_success() {
                tracing::info!(group = %id, %meta, "skipping a snapshot that the log already covers");
                return Ok(wire::encode_vote(&vote));
            }
            tracing::info!(group = %id, %meta, "installing a snapshot");
            let snapshot = openraft::alias::SnapshotOf::<Types, _> { meta, snapshot: data };
            group.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.vote
        }
    };
    Ok(wire::encode_vote(&vote))
}
