//! Transfers a group's leadership to another member.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use warren_types::NodeId;

use crate::context::Shared;
use crate::election::handover::{self, HANDOVER_TIMEOUT};
use crate::election::leader_claims;
use crate::election::peer_health;
use crate::group::Group;
use crate::kind;
use crate::replication::wire;
use crate::status::CAUGHT_UP_LAG_MAX;
use crate::types::{TransferRequest, log_id};
use crate::{GroupStatus, status};

/// Time that the chosen member has to take over before another is asked.
const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for a request to another successor.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for transferring leadership of all groups that a node leads.
const TRANSFER_ALL_TIMEOUT: Duration = HANDOVER_TIMEOUT.saturating_add(Duration::from_secs(3));
/// Interval at which a node that is shutting down checks whether it has become a leader again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Transfers leadership of every group that this node leads to a live, up-to-date member, if the group has
/// one.
pub(crate) async fn transfer_all(shared: &Shared) {
    transfer_all_to(shared, |_, _| true).await;
}

/// Like [`transfer_all`], but only to the members that `is_eligible` accepts.
pub(crate) async fn transfer_all_to(shared: &Shared, is_eligible: fn(&Group, NodeId) -> bool) {
    // Concurrent transfers could produce two competing candidates.
    let _one_at_a_time = shared.transfer_lock.lock().await;
    let led: Vec<Arc<Group>> = shared.groups.all().into_iter().filter(|group| group.is_leader()).collect();
    let transfers = led.iter().map(|group| async move {
        let mut successors = successors(shared, group, None);
        successors.retain(|node| is_eligible(group, *node));
        hand_over(shared, group, &successors).await
    });
    let all = futures_util::future::join_all(transfers);
    if tokio::time::timeout(TRANSFER_ALL_TIMEOUT, all).await.is_err() {
        tracing::warn!("timed out transferring leadership");
    }
}

/// Keeps transferring leadership away while this node shuts down. Peers may still transfer leadership to it
/// if they have not seen its shutdown announcement yet, or run a release that does not support the
/// announcement.
pub(crate) async fn keep_transferring(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
        transfer_all(&shared).await;
    }
}

/// Returns the possible successors, which are the other live voters that are not shutting down. Healthy nodes
/// are sorted first. Ties are broken in favor of `first`, and then of the longest log.
pub(crate) fn successors(shared: &Shared, group: &Group, first: Option<NodeId>) -> Vec<NodeId> {
    let status = status::of(group);
    let table = shared.peers.table();
    let mut successors: Vec<(bool, bool, u64, u64, NodeId)> = status
        .replicas
        .iter()
        .filter(|replica| status.members.contains(&replica.node))
        .filter(|replica| {
            table
                .get(&replica.node)
                .is_some_and(|peer| peer.is_connected() && !leader_claims::is_stopping(peer))
        })
        // Break ties differently for each group.
        .map(|replica| {
            let tiebreak = replica.node.0.rotate_left(group.id.0 % 64);
            let is_healthy = table.get(&replica.node).is_some_and(|peer| peer_health::of(peer).is_healthy());
            (!is_healthy, Some(replica.node) != first, replica.lag, tiebreak, replica.node)
        })
        .collect();
    successors.sort_unstable();
    successors.into_iter().map(|(.., node)| node).collect()
}

/// Whether a follower has caught up and responds in time, so that clients barely notice a transfer to it.
pub(crate) fn can_take_over(group: &Group, status: &GroupStatus, node: NodeId) -> bool {
    group.responds_in_time(node)
        && status.members.contains(&node)
        && status.replicas.iter().any(|replica| replica.node == node && replica.lag <= CAUGHT_UP_LAG_MAX)
}

/// Like [`transfer_to`], for a planned transfer: the shard's host first finishes its work.
pub(crate) async fn hand_over(shared: &Shared, group: &Group, wanted: &[NodeId]) -> bool {
    if wanted.is_empty() {
        return false;
    }
    let _one_at_a_time = group.host.transfer_lock.lock().await;
    // The successor can catch up in the meantime.
    group.deferred_followers.disable_temporarily(Instant::now());
    let _prepared = handover::prepare(&[&group.host]).await;
    let available = successors(shared, group, None);
    let wanted = Vec::from_iter(wanted.iter().copied().filter(|node| available.contains(node)));
    transfer_to(shared, group, &wanted).await
}

/// Transfers leadership to the first of `successors`, and tries the next if it does not take over. Returns
/// whether a new term has begun.
///
/// Once a transfer has started, this node accepts no more writes in this term, so without the retry the group
/// would stall for an election timeout.
pub(crate) async fn transfer_to(shared: &Shared, group: &Group, successors: &[NodeId]) -> bool {
    let Some(first) = successors.first() else { return false };
    let (vote, is_leader) = {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote, metrics.state.is_leader())
    };
    if !is_leader {
        return true;
    }
    tracing::debug!(group = %group.id, node = %shared.peers.name_of(*first), "transferring leadership");
    group.deferred_followers.disable_temporarily(Instant::now());
    group.release(vote);
    if group.raft.trigger().transfer_leader(first.0).await.is_err() {
        return false;
    }
    // The request and the election each take a round trip. Asking a second candidate too early splits the vote.
    let timeout = TAKEOVER_TIMEOUT + 3 * shared.peers.network_latency();
    let mut next = successors.iter().skip(1);
    loop {
        if wait_for_new_term(group, vote.leader_id.term, Instant::now() + timeout).await {
            return true;
        }
        let Some(successor) = next.next() else { return false };
        tracing::info!(
            group = %group.id, node = %shared.peers.name_of(*successor),
            "leadership transfer timed out; trying another member"
        );
        let last =
            status::of(group).last_log.0.checked_sub(1).map(|index| log_id(vote.leader_id.term, index));
        let request = TransferRequest::new(vote, successor.0, last);
        let payload = wire::encode_transfer(&request);
        if let Err(error) =
            shared.peers.call(*successor, group.id, kind::TRANSFER, payload, REQUEST_TIMEOUT).await
        {
            tracing::debug!(group = %group.id, node = %shared.peers.name_of(*successor), %error, "leadership transfer request failed");
        }
    }
}

/// Waits for the term to end. Returns `false` if it has not ended by `until`.
async fn wait_for_new_term(group: &Group, term: u64, until: Instant) -> bool {
    let mut metrics = group.raft.server_metrics();
    loop {
        let over = {
            let metrics = metrics.borrow_watched();
            metrics.vote.leader_id.term > term || !metrics.state.is_leader()
        };
        if over {
            return true;
        }
        match tokio::time::timeout_at(until, metrics.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return false,
        }
    }
}
