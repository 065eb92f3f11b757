//! Deletes a replica that has moved to another node, and keeps a tombstone for it.
//!
//! The `controller` stops a replica once the shard's membership no longer includes this node. The replica is
//! deleted when a leader, whose term is no lower than that of this node's last vote, reports a committed
//! membership without this node. From then on, this node's acknowledgements no longer count toward a quorum.
//!
//! The vote and the id of the last entry are kept. If the shard is moved back before all former members know
//! of the change, this node still rejects any candidate that the old replica would have rejected (Raft paper,
//! 5.4.1). The new replica does not campaign until its log has passed that entry, because until then it may
//! see an old membership in which it was a voter, perhaps the only one.

use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use tokio::sync::oneshot;
use warren_store::{Store, StoreError};
use warren_types::{Generation, GroupId, NodeId, ShardId, Term};

use crate::blocking;
use crate::context::Shared;
use crate::group::Group;
use crate::kind;
use crate::membership::tombstones::Tombstones;
use crate::replication::wire::{self, Malformed, Reader};
use crate::storage::log_store::LogStore;
use crate::types::{LogId, VoteRequest, VoteResponse, log_id, raft_index};

/// Delay between stopping a replica and deleting it, which lets its readers finish.
pub(crate) const DELETION_DELAY: Duration = Duration::from_secs(5);
/// Timeout for the request to the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The leader's response when the caller's replica is not needed.
const NOT_NEEDED: u8 = 1;

/// How a tombstone affects a vote request.
#[derive(Debug, PartialEq, Eq)]
enum TombstoneCheck {
    /// The local log has passed the tombstone, which no longer matters.
    Expired,
    /// The candidate's log has passed the tombstone, so Raft decides.
    Defer,
    Refuse,
}

fn check_tombstone(tombstone: LogId, own: Option<LogId>, candidate: Option<LogId>) -> TombstoneCheck {
    if own >= Some(tombstone) {
        TombstoneCheck::Expired
    } else if candidate >= Some(tombstone) {
        TombstoneCheck::Defer
    } else {
        TombstoneCheck::Refuse
    }
}

/// Removes the tombstone once the group's log has passed it.
pub(crate) async fn clear_expired_tombstone(shared: &Shared, group: &Group) {
    let Some(tombstone) = shared.tombstones.get(group.id) else { return };
    if check_tombstone(tombstone, last(group).await, None) == TombstoneCheck::Expired {
        shared.tombstones.0.lock().remove(&group.id);
        group.raft.runtime_config().elect(true);
    }
}

/// Returns the id of the last entry in this node's log, or `None` if the log is empty or cannot be read.
pub(crate) async fn last(group: &Group) -> Option<LogId> {
    group.log.clone().get_log_state().await.ok().and_then(|state| state.last_log_id)
}

/// Rejects a candidate that the deleted replica would have rejected. `None` leaves the decision to Raft.
pub(crate) async fn vote_rejection(
    shared: &Shared,
    group: &Group,
    request: &VoteRequest,
) -> Option<VoteResponse> {
    clear_expired_tombstone(shared, group).await;
    let tombstone = shared.tombstones.get(group.id)?;
    match check_tombstone(tombstone, last(group).await, request.last_log_id) {
        TombstoneCheck::Expired | TombstoneCheck::Defer => None,
        TombstoneCheck::Refuse => {
            let vote = group.raft.server_metrics().borrow_watched().vote;
            Some(VoteResponse { vote, vote_granted: false, last_log_id: Some(tombstone) })
        }
    }
}

/// Loads the shard's tombstone before its group starts. Blocks the calling thread.
///
/// # Errors
/// Returns an error message if the tombstone cannot be read or decoded.
pub(crate) fn load_tombstone(store: &Store, tombstones: &Tombstones, shard: ShardId) -> Result<(), String> {
    let stored = store.guard(shard).map_err(|error| error.to_string())?;
    if let Some(stored) = stored
        && let Some(tombstone) = wire::decode_log_id(stored).map_err(|error| error.to_string())?
    {
        tombstones.0.lock().insert(GroupId::from(shard), tombstone);
    }
    Ok(())
}

/// Handles a node's request to the leader about whether its replica is still needed. The response contains
/// the leader's term, and whether the committed membership excludes `from`.
pub(crate) fn handle(group: &Group, from: NodeId) -> Bytes {
    let not_needed = group.is_leader() && !group.has_lost_quorum() && {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        metrics.committed_membership_config.log_id() == metrics.membership_config.log_id()
            && membership.get_joint_config().len() == 1
            && membership.nodes().all(|(node, _)| *node != from.0)
    };
    let term = group.leader().map_or(0, |(_, term)| term.0);
    let mut out = vec![u8::from(not_needed)];
    out.extend_from_slice(&term.to_le_bytes());
    out.into()
}

fn decode(response: Bytes) -> Result<(bool, u64), Malformed> {
    let mut reader = Reader::new(response, "whether a replica is needed");
    let (not_needed, term) = (reader.u8()? == NOT_NEEDED, reader.u64()?);
    reader.end()?;
    Ok((not_needed, term))
}

fn flatten_error(step: Result<Result<(), StoreError>, impl ToString>) -> Result<(), String> {
    step.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Deletes a stopped replica if its leader confirms that it is not needed. Returns `false` if the leader must
/// be asked again.
///
/// # Errors
/// Returns an error message if the store fails. The node must then stop.
pub(crate) async fn delete(shared: &Shared, shard: ShardId, leader: NodeId) -> Result<bool, String> {
    let group = GroupId::from(shard);
    let response =
        shared.peers.call(leader, group, kind::IS_REPLICA_NEEDED, Bytes::new(), REQUEST_TIMEOUT).await;
    let Some((true, term)) = response.ok().and_then(|response| decode(response).ok()) else {
        return Ok(false);
    };
    let store = shared.store.clone();
    let log = blocking(move || store.log(group)).await.map_err(|error| error.to_string())?;
    let vote = log.map_err(|error| error.to_string())?.vote();
    let voted = vote.map(wire::decode_vote).transpose().map_err(|error| error.to_string())?;
    let voted = voted.map_or(0, |vote| vote.leader_id.term);
    // After an earlier leader's response, a later one may have added this node again. A leader of a later generation
    // may lack this replica's entries, which `shard_recovery` keeps.
    if voted > term || Generation::of(Term(voted)) < Generation::of(Term(term)) {
        return Ok(false);
    }
    erase(shared, shard).await?;
    tracing::info!(%shard, "replica deleted");
    Ok(true)
}

/// Stops a replica permanently.
pub(crate) async fn stop(shared: &Shared, group: &Group) {
    group.retire();
    shared.groups.remove(group.id);
    if let Err(error) = group.raft.shutdown().await {
        tracing::warn!(group = %group.id, %error, "failed to stop the group cleanly");
    }
}

/// Replaces a stopped replica with its tombstone.
///
/// # Errors
/// Returns an error message if the store fails.
pub(crate) async fn erase(shared: &Shared, shard: ShardId) -> Result<(), String> {
    let group = GroupId::from(shard);
    let _no_checkpoint = shared.checkpoint_lock.lock().await;
    let store = shared.store.clone();
    let opened = blocking(move || {
        let log = store.log(group)?;
        Ok::<_, StoreError>((log, store.progress(group)?, store.guard(shard)?))
    });
    let opened = opened.await.map_err(|error| error.to_string())?;
    let (log, place, before) = opened.map_err(|error| error.to_string())?;
    let state = LogStore::new(log.clone()).get_log_state().await.map_err(|error| error.to_string())?;
    let applied = place.and_then(|place| Some(log_id(place.term.0, raft_index(place.applied)?)));
    let before = before.map(wire::decode_log_id).transpose().map_err(|error| error.to_string())?;
    let tombstone = state.last_log_id.max(applied).max(before.flatten());
    let tombstone = wire::encode_log_id(tombstone.as_ref());
    let store = shared.store.clone();
    flatten_error(blocking(move || store.begin_replica_deletion(shard, &tombstone)).await)?;
    let (sender, receiver) = oneshot::channel();
    log.forget(Box::new(move |outcome| drop(sender.send(outcome))));
    flatten_error(receiver.await)?;
    let store = shared.store.clone();
    flatten_error(blocking(move || store.finish_replica_deletion(shard)).await)?;
    shared.tombstones.0.lock().remove(&group);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tombstone_rejects_candidates_that_the_deleted_replica_would_have_rejected() {
        let tombstone = log_id(3, 10);
        for (own, candidate, verdict) in [
            (None, None, TombstoneCheck::Refuse),
            (None, Some(log_id(3, 9)), TombstoneCheck::Refuse),
            (Some(log_id(2, 90)), Some(log_id(2, 99)), TombstoneCheck::Refuse),
            (None, Some(log_id(3, 10)), TombstoneCheck::Defer),
            (Some(log_id(3, 4)), Some(log_id(4, 2)), TombstoneCheck::Defer),
            (Some(log_id(3, 10)), None, TombstoneCheck::Expired),
            (Some(log_id(4, 1)), Some(log_id(3, 2)), TombstoneCheck::Expired),
        ] {
            assert_eq!(check_tombstone(tombstone, own, candidate), verdict, "{own:?} {candidate:?}");
        }
    }

    #[test]
    fn a_truncated_response_is_rejected() {
        assert_eq!(decode(Bytes::from_static(&[1, 5, 0, 0, 0, 0, 0, 0, 0])), Ok((true, 5)));
        assert_eq!(decode(Bytes::from_static(&[0, 5, 0, 0, 0, 0, 0, 0, 0])), Ok((false, 5)));
        assert!(decode(Bytes::from_static(&[1, 5])).is_err());
        assert!(decode(Bytes::new()).is_err());
    }
}
