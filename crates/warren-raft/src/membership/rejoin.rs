//! Checks that the cluster would let a node rejoin, before the node discards its corrupt data.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::Instant;
use warren_proto::catalogue::NodeRecord;
use warren_rpc::{ClusterId, Peers};
use warren_types::{Condition, Conditions, GroupId, NodeId, ShardId};

use crate::context::Shared;
use crate::kind;
use crate::membership::{bootstrap, change};

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay after a rejection.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Asks the `seeds` until one confirms that `cluster` would accept `newcomer` in place of the node with the
/// same address, and that every group has a majority without that node. This is a dry run, which changes
/// nothing.
///
/// `peers` must identify itself as the new node, which has no data and no cluster.
///
/// # Errors
/// Returns a human-readable reason if no seed has confirmed within `timeout`.
pub fn check_rejoin<'a>(
    peers: &'a Peers,
    seeds: &'a [String],
    newcomer: &'a NodeRecord,
    cluster: ClusterId,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        let since = Instant::now();
        let mut reason = "no seed node responded".to_owned();
        loop {
            for seed in seeds.iter().filter(|seed| **seed != newcomer.address) {
                match query_seed(peers, seed, newcomer, cluster).await {
                    Ok(()) => return Ok(()),
                    // A rejection is more informative than a silent seed, so it is kept.
                    Err(Some(refusal)) => reason = refusal,
                    Err(None) => {}
                }
            }
            if since.elapsed() >= timeout {
                return Err(reason);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    })
}

/// Sends a dry-run join request to one seed. Returns `Err(None)` if the seed has not responded yet.
async fn query_seed(
    peers: &Peers,
    seed: &str,
    newcomer: &NodeRecord,
    cluster: ClusterId,
) -> Result<(), Option<String>> {
    let Ok(Ok(hello)) = tokio::time::timeout(REQUEST_TIMEOUT, peers.hello(seed)).await else {
        return Err(None);
    };
    match hello.cluster {
        Some(theirs) if theirs == cluster && !hello.fresh => {}
        Some(_) | None => {
            return Err(Some(format!("{seed} belongs to a different cluster than this node's data")));
        }
    }
    peers.set(hello.node, &hello.address);
    let request = bootstrap::join_request(newcomer, bootstrap::DryRun(true));
    match peers.call(hello.node, GroupId::METADATA, kind::JOIN, request, REQUEST_TIMEOUT).await {
        Ok(_) => Ok(()),
        Err(warren_rpc::RpcError::Remote { error, .. }) => Err(Some(error.to_string())),
        // The connection is not open yet.
        Err(_) => Err(None),
    }
}

/// Checks that every shard has a leader and a running majority without the `former` members. Only then do
/// the other nodes hold all committed entries, and only then can they replace a voter.
///
/// The leaders report their actual voters. The catalogue lists the intended ones, and during a move those
/// include nodes that have no data yet and omit nodes that do.
///
/// # Errors
/// Returns a message for the operator that names the other shards.
pub(crate) async fn check_shards(shared: &Shared, former: &[NodeId]) -> Result<(), String> {
    check_shards_counting(shared, former, CorruptVoters::All).await
}

/// The running corrupt replicas that count toward a majority. A corrupt replica still votes correctly.
#[derive(Clone, Copy)]
enum CorruptVoters {
    /// For a node that has already stopped. It may be unable to run, so it cannot wait for another node's rebuild.
    All,
    /// For a running node, so that two corrupt nodes do not stop for their rebuilds at the same time.
    WithHigherId,
}

async fn check_shards_counting(
    shared: &Shared,
    former: &[NodeId],
    corrupt: CorruptVoters,
) -> Result<(), String> {
    let shards: Vec<ShardId> = shared.catalogue.read().shards().map(|record| record.shard).collect();
    let voters =
        join_all(shards.iter().map(|shard| change::query_voters(shared, GroupId::from(*shard)))).await;
    let at_risk: Vec<String> = shards
        .iter()
        .zip(voters)
        .filter(|(shard, voters)| !can_spare(shared, GroupId::from(**shard), voters, former, corrupt))
        .map(|(shard, _)| shard.to_string())
        .collect();
    if at_risk.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these shards have no majority without this node, which may hold the only copy of their messages: {}. \
         Keep its data directory. If other nodes are down, start them and then restart this node. If none \
         are down or they are lost, run `warren shards recover` for each of these shards, or restore the \
         cluster from a backup",
        at_risk.join(", ")
    ))
}

/// Whether the other nodes could rebuild this one now.
pub(crate) async fn can_rebuild(shared: &Shared) -> bool {
    let (me, corrupt) = ([shared.options.node], CorruptVoters::WithHigherId);
    let voters = change::query_voters(shared, GroupId::METADATA).await;
    can_spare(shared, GroupId::METADATA, &voters, &me, corrupt)
        && check_shards_counting(shared, &me, corrupt).await.is_ok()
}

fn can_spare(
    shared: &Shared,
    group: GroupId,
    voters: &BTreeSet<NodeId>,
    former: &[NodeId],
    corrupt: CorruptVoters,
) -> bool {
    has_majority_without(voters, shared.leader_claims.leader(group), former, corrupt, |node| {
        Some(shared.conditions_of(node)?.set(Condition::HaltedShard, shared.halted_on(node).contains(&group)))
    })
}

/// Whether a group has a running majority without the `former` members, and a sound leader to rebuild them from.
fn has_majority_without(
    voters: &BTreeSet<NodeId>,
    leader: Option<NodeId>,
    former: &[NodeId],
    corrupt: CorruptVoters,
    conditions_of: impl Fn(NodeId) -> Option<Conditions>,
) -> bool {
    let is_member = former.iter().any(|node| voters.contains(node));
    let is_sound =
        |node: NodeId| !former.contains(&node) && conditions_of(node).is_some_and(Conditions::is_sound);
    let waits_its_turn = |node: NodeId| {
        let counts = match corrupt {
            CorruptVoters::All => !former.contains(&node),
            CorruptVoters::WithHigherId => former.iter().all(|former| *former < node),
        };
        counts && conditions_of(node).is_some_and(|own| own.set(Condition::Corrupt, false).is_sound())
    };
    let remains = |node: &&NodeId| {
        if is_member { is_sound(**node) || waits_its_turn(**node) } else { conditions_of(**node).is_some() }
    };
    voters.iter().filter(remains).count() * 2 > voters.len() && (!is_member || leader.is_some_and(is_sound))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether node `former` may be rebuilt. `None` stands for a node that is down.
    fn may_rebuild(former: u64, leader: u64, nodes: [Option<&[Condition]>; 3]) -> bool {
        has_majority(former, leader, nodes, CorruptVoters::WithHigherId)
    }

    fn has_majority(
        former: u64,
        leader: u64,
        nodes: [Option<&[Condition]>; 3],
        corrupt: CorruptVoters,
    ) -> bool {
        let conditions_of = |node: NodeId| {
            let own = nodes[usize::try_from(node.0).unwrap()]?;
            Some(own.iter().fold(Conditions::default(), |all, one| all.set(*one, true)))
        };
        has_majority_without(
            &(0..3).map(NodeId).collect(),
            Some(NodeId(leader)),
            &[NodeId(former)],
            corrupt,
            conditions_of,
        )
    }

    #[test]
    fn a_store_is_discarded_only_while_a_sound_leader_has_a_majority() {
        let [sound, corrupt, reverted] = [&[][..], &[Condition::Corrupt], &[Condition::Reverted]].map(Some);
        assert!(may_rebuild(0, 1, [corrupt, sound, sound]));
        assert!(!may_rebuild(0, 0, [corrupt, sound, sound]), "it still leads");
        assert!(!may_rebuild(0, 1, [corrupt, sound, None]) && !may_rebuild(0, 1, [corrupt, sound, reverted]));
        assert!(
            may_rebuild(0, 2, [corrupt, corrupt, sound]) && !may_rebuild(1, 2, [corrupt, corrupt, sound])
        );
        assert!(!may_rebuild(0, 1, [corrupt; 3]));
    }

    #[test]
    fn a_stopped_node_counts_a_running_corrupt_node_with_any_id() {
        let [sound, corrupt] = [&[][..], &[Condition::Corrupt]].map(Some);
        assert!(has_majority(2, 0, [sound, corrupt, None], CorruptVoters::All));
        assert!(!has_majority(2, 1, [sound, corrupt, None], CorruptVoters::All), "the leader is corrupt");
        assert!(!has_majority(2, 0, [sound, None, corrupt], CorruptVoters::All), "it never counts itself");
    }
}
