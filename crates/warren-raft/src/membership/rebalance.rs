//! Cluster management on the metadata leader. It chooses the voters of the metadata group, moves replicas
//! when nodes join and leave, and removes nodes. `warren_catalogue::next_moves` plans the moves. Each shard's
//! leader carries them out (`change`) and reports completion (`leader_gossip`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use warren_catalogue::{Duty, NodeView, blocked_by_removal, metadata_voters, next_moves};
use warren_proto::catalogue::{Command, Precondition, ShardRecord};
use warren_types::{Conditions, GroupId, NodeId, ShardId, Term};

use crate::context::Shared;
use crate::election::transfer;
use crate::group::Group;
use crate::membership::change::{self, DesiredMembers};
use crate::membership::evacuation;
use crate::metadata::leader::MetadataLeader;
use crate::types::Member;

/// Maximum number of shards that move concurrently. A move copies a shard's whole state.
const CONCURRENT_MOVES_MAX: usize = 2;
/// Interval between planning passes.
const PLAN_INTERVAL: Duration = Duration::from_millis(300);
/// Time after which a failed node is replaced as a metadata voter, and moves to it are abandoned.
const FAILED_AFTER: Duration = Duration::from_secs(30);
/// Interval between checks for stuck moves. Each check sends a request to the shard's leader.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// The metadata leader's state between passes.
#[derive(Default)]
pub(crate) struct Rebalancer {
    /// The term in which this state was collected.
    term: Option<Term>,
    last_planned: Option<Instant>,
    last_reviewed: Option<Instant>,
    down_nodes: BTreeMap<NodeId, Instant>,
    /// For each leaving node, the last logged reason why it is still a member.
    last_logged: BTreeMap<NodeId, String>,
}

struct View {
    sites: Vec<NodeView>,
    shards: Vec<ShardRecord>,
    addresses: BTreeMap<u64, Member>,
    names: BTreeMap<NodeId, String>,
    replication: u32,
}

impl View {
    /// Returns the preconditions for moving a shard: no other move has been recorded since this view was taken.
    fn same_placement(&self, shard: ShardId) -> Vec<Precondition> {
        self.shards
            .iter()
            .filter(|record| record.shard == shard)
            .cloned()
            .map(Precondition::Placement)
            .collect()
    }

    fn name(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }

    fn is_alive(&self, node: NodeId) -> bool {
        self.sites.iter().any(|site| site.node == node && site.alive)
    }

    fn has_majority<'a>(&self, nodes: impl ExactSizeIterator<Item = &'a NodeId>) -> bool {
        let all = nodes.len();
        nodes.filter(|node| self.is_alive(**node)).count() * 2 > all
    }

    /// Returns a node's name and address, which still identify the node after it has lost its data.
    fn name_and_address(&self, node: NodeId) -> Option<(&str, &str)> {
        Some((self.names.get(&node)?.as_str(), self.addresses.get(&node.0)?.address.as_str()))
    }
}

fn view(shared: &Shared) -> View {
    let catalogue = shared.catalogue.read();
    let sites = catalogue.nodes().map(|node| {
        let conditions = shared.conditions_of(node.id).map(Conditions::of_running_replicas);
        let halted = shared.halted_on(node.id).into_iter().filter_map(|group| group.shard()).collect();
        let (alive, sound) = (conditions.is_some(), conditions.is_some_and(Conditions::is_sound));
        NodeView { node: node.id, zone: node.zone.clone(), duty: node.duty, alive, sound, halted }
    });
    View {
        sites: sites.collect(),
        shards: catalogue.shards().cloned().collect(),
        addresses: catalogue
            .nodes()
            .map(|node| (node.id.0, Member { address: node.address.clone() }))
            .collect(),
        names: catalogue.nodes().map(|node| (node.id, node.name.clone())).collect(),
        replication: catalogue.cluster().map_or(1, |cluster| cluster.replication),
    }
}

impl Rebalancer {
    /// Resets the state. Called while this node does not lead a majority, because it cannot tell then which nodes
    /// are down.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Runs one pass. Only the metadata leader of a formed cluster calls this.
    pub(crate) async fn reconcile(&mut self, shared: &Arc<Shared>, leader: &MetadataLeader) {
        if self.term != Some(leader.term) {
            *self = Self { term: Some(leader.term), ..Self::default() };
        }
        let metadata = &leader.group;
        let view = view(shared);
        self.down_nodes.retain(|node, _| view.sites.iter().any(|site| site.node == *node && !site.alive));
        for site in view.sites.iter().filter(|site| !site.alive) {
            self.down_nodes.entry(site.node).or_insert_with(Instant::now);
        }
        let voters = self.reconcile_metadata_group(shared, metadata, &view);
        if self.last_planned.is_some_and(|last_planned| last_planned.elapsed() < PLAN_INTERVAL) {
            return;
        }
        self.last_planned = Some(Instant::now());
        if step_down(shared, metadata, &view).await {
            return;
        }
        for node in replaced_nodes(&view) {
            tracing::warn!(
                node = %shared.peers.name_of(node), "a new node has this member's name and address; removing the old member"
            );
            // The last node with [`Duty::Full`] cannot leave until there is another.
            let incarnation = shared.catalogue.read().same_incarnation(node);
            leader.propose(vec![incarnation], Command::SetDuty { node, duty: Duty::Leaving }).await;
        }
        if self.roll_back_stuck_moves(shared, leader, &view).await {
            return;
        }
        let settled = |shard: &ShardRecord| shared.leader_claims.is_settled(shard.shard, &shard.replicas);
        for moved in plan(&view, settled) {
            log_move(&view, &moved);
            if !leader.propose(view.same_placement(moved.shard), Command::SetShardReplicas(moved)).await {
                return;
            }
        }
        self.remove_leaving_nodes(shared, leader, &view, &voters).await;
    }

    /// Adjusts the voters and learners of the metadata group. Returns the current voters.
    fn reconcile_metadata_group(
        &self,
        shared: &Arc<Shared>,
        metadata: &Arc<Group>,
        view: &View,
    ) -> BTreeSet<NodeId> {
        let present = change::voters(metadata);
        let mut sites = view.sites.clone();
        for site in &mut sites {
            let down_nodes = self.down_nodes.get(&site.node);
            site.alive = down_nodes.is_none_or(|since| since.elapsed() < FAILED_AFTER);
        }
        let voters = metadata_voters(&sites, &present, view.replication);
        let member = |node: NodeId| view.addresses.get(&node.0).map(|member| (node.0, member.clone()));
        let learners = view.sites.iter().map(|site| site.node).filter(|node| !voters.contains(node));
        let wanted = DesiredMembers {
            learners: learners.filter_map(member).collect(),
            voters: voters.iter().copied().filter_map(member).collect(),
        };
        change::reconcile(shared, metadata, wanted);
        present
    }

    /// Rolls back moves to failed nodes when a shard's recorded replicas have no live majority. Returns
    /// whether any record changed.
    ///
    /// Placement would never change such a shard again, although its actual voters may be healthy, so the
    /// record is reset to those voters.
    async fn roll_back_stuck_moves(&mut self, shared: &Shared, leader: &MetadataLeader, view: &View) -> bool {
        if self.last_reviewed.is_some_and(|last_reviewed| last_reviewed.elapsed() < REVIEW_INTERVAL) {
            return false;
        }
        let stuck: Vec<&ShardRecord> =
            view.shards.iter().filter(|shard| self.is_stuck(view, shard)).collect();
        if stuck.is_empty() {
            return false;
        }
        self.last_reviewed = Some(Instant::now());
        let requests = stuck.iter().map(|shard| change::query_voters(shared, GroupId::from(shard.shard)));
        let responses = futures_util::future::join_all(requests).await;
        let mut changed = false;
        for (shard, voters) in stuck.into_iter().zip(responses) {
            if let Some(record) = record_from_voters(view, shard, &voters) {
                tracing::warn!(
                    shard = %shard.shard, from = %shared.peers.names_of(shard.replicas.iter().copied()), to = %shared.peers.names_of(record.replicas.iter().copied()),
                    "rolling back a replica move because its target nodes failed"
                );
                changed |= leader
                    .propose(view.same_placement(record.shard), Command::SetShardReplicas(record))
                    .await;
            }
        }
        changed
    }

    /// Whether at least half of the recorded replicas are down, and none of those is expected back.
    fn is_stuck(&self, view: &View, shard: &ShardRecord) -> bool {
        let leaves =
            |node: NodeId| view.sites.iter().any(|site| site.node == node && site.duty == Duty::Leaving);
        let has_failed =
            |node: &NodeId| self.down_nodes.get(node).is_some_and(|since| since.elapsed() >= FAILED_AFTER);
        let mut missing = shard.replicas.iter().filter(|node| !view.is_alive(**node));
        !view.has_majority(shard.replicas.iter()) && missing.all(|node| leaves(*node) || has_failed(node))
    }

    /// Removes leaving nodes from the cluster once they hold no data.
    async fn remove_leaving_nodes(
        &mut self,
        shared: &Shared,
        leader: &MetadataLeader,
        view: &View,
        voters: &BTreeSet<NodeId>,
    ) {
        let is_leaving =
            |node: &NodeId| view.sites.iter().any(|site| site.node == *node && site.duty == Duty::Leaving);
        self.last_logged.retain(|node, _| is_leaving(node));
        for site in view.sites.iter().filter(|site| site.duty == Duty::Leaving) {
            let blocker = match removal_blocker(shared, view, site, voters) {
                None => evacuation::blocker(shared, site.node, site.alive).await.map(str::to_owned),
                blocker => blocker,
            };
            if let Some(blocker) = blocker {
                let last_logged = self.last_logged.entry(site.node).or_default();
                if *last_logged != blocker {
                    tracing::info!(node = %view.name(site.node), "waiting to remove the node: {blocker}");
                    *last_logged = blocker;
                }
                continue;
            }
            let hosts = shared.catalogue.read().queue_count_of_node(site.node) > 0;
            // An operator may have cancelled the removal since the view was taken.
            let still_leaving = || vec![Precondition::Duty { node: site.node, duty: Duty::Leaving }];
            let successor =
                view.sites.iter().filter(|other| other.alive && other.node != site.node).min_by_key(
                    |other| {
                        let load = shared.catalogue.read().queue_count_of_node(other.node);
                        (other.duty, load, other.node)
                    },
                );
            if hosts
                && let Some(successor) = successor
                && !leader
                    .propose(still_leaving(), Command::MoveTransient { from: site.node, to: successor.node })
                    .await
            {
                return;
            }
            if leader.propose(still_leaving(), Command::RemoveNode { node: site.node }).await {
                tracing::info!(node = %view.name(site.node), "node removed from the cluster");
            }
        }
    }
}

/// Returns the failed nodes whose name and address are now used by another node. Such nodes have lost their
/// data and will not return.
///
/// They were marked as leaving when the new node joined, but an operator's change may have overwritten that.
/// A matching address alone is not enough, because the address may have been reassigned.
fn replaced_nodes(view: &View) -> Vec<NodeId> {
    let is_replaced = |former: &NodeView| {
        let known_as = view.name_and_address(former.node);
        let mut there = view.sites.iter().filter(|site| site.alive && site.duty != Duty::Leaving);
        known_as.is_some() && there.any(|site| view.name_and_address(site.node) == known_as)
    };
    let down_nodes = view.sites.iter().filter(|site| !site.alive && site.duty != Duty::Leaving);
    down_nodes.filter(|site| is_replaced(site)).map(|site| site.node).collect()
}

/// Plans the next moves. Placement changes one replica of a shard at a time, but a group of two voters
/// tolerates no failure. So a shard with one replica gets two more in a single change if there are enough
/// nodes, and a shard that is still moving to its second replica gets the third as soon as a node is
/// available.
fn plan(view: &View, settled: impl Fn(&ShardRecord) -> bool) -> Vec<ShardRecord> {
    let mut moves = next_moves(&view.sites, &view.shards, view.replication, &settled, CONCURRENT_MOVES_MAX);
    // If more shards are unsettled, their leaders have probably not reported yet.
    let are_few = view.shards.iter().filter(|shard| !settled(shard)).count() <= CONCURRENT_MOVES_MAX;
    let grows = |shard: &&ShardRecord| shard.replicas.len() == 1 || (are_few && !settled(shard));
    for shard in view.shards.iter().filter(grows) {
        match moves.iter_mut().find(|moved| moved.shard == shard.shard) {
            Some(moved) => {
                if let Some(three) = with_third_replica(view, moved) {
                    *moved = three;
                }
            }
            None => moves.extend(with_third_replica(view, shard)),
        }
    }
    moves
}

/// Returns the record of a two-replica shard extended by the third replica that placement would choose next,
/// if any.
fn with_third_replica(view: &View, pair: &ShardRecord) -> Option<ShardRecord> {
    if pair.replicas.len() != 2 {
        return None;
    }
    let substitute =
        |shard: &ShardRecord| if shard.shard == pair.shard { pair.clone() } else { shard.clone() };
    let shards: Vec<ShardRecord> = view.shards.iter().map(substitute).collect();
    let only = |shard: &ShardRecord| shard.shard == pair.shard;
    let next = next_moves(&view.sites, &shards, view.replication, only, usize::MAX);
    next.into_iter().find(|next| next.shard == pair.shard && next.replicas.len() == 3)
}

/// Builds a shard record whose replicas are the current voters. Returns `None` unless a majority of them is
/// alive.
fn record_from_voters(view: &View, record: &ShardRecord, voters: &BTreeSet<NodeId>) -> Option<ShardRecord> {
    if !view.has_majority(voters.iter()) {
        return None;
    }
    let there = |node: &NodeId| voters.contains(node) && view.is_alive(*node);
    let preferred = Some(record.preferred).filter(there);
    let preferred = preferred.or_else(|| voters.iter().copied().find(there))?;
    Some(ShardRecord { shard: record.shard, replicas: voters.iter().copied().collect(), preferred })
}

/// Transfers leadership of the metadata group away from a drained or leaving node, which may still be a voter
/// in a small cluster. Returns whether a transfer was attempted.
async fn step_down(shared: &Shared, metadata: &Group, view: &View) -> bool {
    let is_full = |node: NodeId| view.sites.iter().any(|site| site.node == node && site.duty == Duty::Full);
    if is_full(shared.options.node) {
        return false;
    }
    let mut successors = transfer::successors(shared, metadata, None);
    successors.retain(|successor| is_full(*successor));
    if successors.is_empty() {
        return false;
    }
    transfer::transfer_to(shared, metadata, &successors).await;
    true
}

/// Returns the reason why a leaving node cannot be removed yet, or `None` if it can be removed.
fn removal_blocker(
    shared: &Shared,
    view: &View,
    site: &NodeView,
    voters: &BTreeSet<NodeId>,
) -> Option<String> {
    let held = view.shards.iter().filter(|shard| shard.replicas.contains(&site.node)).count();
    if held > 0 {
        return Some(format!("{held} replicas left"));
    }
    // The node's replicas may still be moving, because the record shows only where they should be.
    let moving = view
        .shards
        .iter()
        .filter(|shard| !shared.leader_claims.is_settled(shard.shard, &shard.replicas))
        .count();
    if moving > 0 {
        return Some(format!("{moving} shards are still moving"));
    }
    voters.contains(&site.node).then(|| "it is still a voter in the metadata group".to_owned())
}

fn log_move(view: &View, moved: &ShardRecord) {
    let Some(before) = view.shards.iter().find(|shard| shard.shard == moved.shard) else { return };
    let added: Vec<&NodeId> = moved.replicas.iter().filter(|node| !before.replicas.contains(node)).collect();
    let removed: Vec<&NodeId> =
        before.replicas.iter().filter(|node| !moved.replicas.contains(node)).collect();
    if added.is_empty() && removed.is_empty() {
        tracing::debug!(
            shard = %moved.shard, preferred = %view.name(moved.preferred),
            "changing a shard's preferred leader"
        );
    } else {
        let names =
            |nodes: &[&NodeId]| nodes.iter().map(|node| view.name(**node)).collect::<Vec<_>>().join(",");
        tracing::info!(shard = %moved.shard, to = %names(&added), from = %names(&removed), "moving a replica");
    }
}

/// Describes the data loss that removing a node would cause or risk, if any.
pub(crate) fn removal_hazard(shared: &Shared, node: NodeId) -> Option<String> {
    let view = view(shared);
    let site = view.sites.iter().find(|site| site.node == node)?;
    if site.alive {
        // The catalogue refuses to remove the last active node, with its own reason.
        view.sites.iter().find(|other| other.node != node && other.duty == Duty::Full)?;
        let blocked = blocked_by_removal(&view.sites, &view.shards, view.replication, node);
        return (blocked > 0).then(|| {
            format!(
                "{blocked} shards would have too few sound replicas without this node; start or repair the other \
                 nodes, or add a new one first"
            )
        });
    }
    let held: Vec<&ShardRecord> = view.shards.iter().filter(|shard| shard.replicas.contains(&node)).collect();
    let only = held.iter().filter(|shard| shard.replicas.len() == 1).count();
    if only > 0 {
        return Some(format!(
            "the node is unreachable and holds the only replica of {only} shards, whose messages would be \
             lost; start it again"
        ));
    }
    // The record lists the intended voters. If this node leads the shard, it knows the actual ones.
    let is_available = |shard: &ShardRecord| {
        let group = shared.groups.get(GroupId::from(shard.shard));
        view.has_majority(shard.replicas.iter())
            || group.is_some_and(|group| view.has_majority(change::agreed_voters(&group).iter()))
    };
    let stuck = held.iter().filter(|shard| !is_available(shard)).count();
    (stuck > 0).then(|| {
        format!(
            "the node is unreachable and {stuck} shards have no majority without it; start it, or their \
             other nodes, again"
        )
    })
}

/// Whether a node votes in the metadata group, as far as this node knows.
pub(crate) fn votes_in_metadata(shared: &Shared, node: NodeId) -> bool {
    shared.groups.get(GroupId::METADATA).is_some_and(|metadata| change::voters(&metadata).contains(&node))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(node: u64, alive: bool, duty: Duty) -> NodeView {
        NodeView { node: NodeId(node), zone: None, duty, alive, sound: true, halted: Vec::new() }
    }

    fn shard(number: u32, replicas: &[u64]) -> ShardRecord {
        let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        ShardRecord { shard: ShardId(number), preferred: replicas[0], replicas }
    }

    /// Builds a view. `known_as` lists the nodes as `NAME@ADDRESS`, ordered by id.
    fn view(sites: Vec<NodeView>, known_as: &[&str], shards: Vec<ShardRecord>) -> View {
        let known = (1..).zip(known_as.iter().map(|known| known.split_once('@').unwrap()));
        let address = |address: &str| Member { address: address.to_owned() };
        View {
            sites,
            shards,
            addresses: known.clone().map(|(node, (_, place))| (node, address(place))).collect(),
            names: known.map(|(node, (name, _))| (NodeId(node), name.to_owned())).collect(),
            replication: 3,
        }
    }

    #[test]
    fn a_failed_node_is_replaced_by_one_with_its_name_and_address() {
        let others = || vec![site(2, false, Duty::Full), site(3, true, Duty::Full)];
        let with =
            |first: NodeView| view([vec![first], others()].concat(), &["x@a", "y@b", "x@a"], Vec::new());
        assert_eq!(replaced_nodes(&with(site(1, false, Duty::Full))), [NodeId(1)]);
        assert_eq!(replaced_nodes(&with(site(1, false, Duty::Drained))), [NodeId(1)]);
        assert_eq!(replaced_nodes(&with(site(1, false, Duty::Leaving))), [], "it does already");
        assert_eq!(replaced_nodes(&with(site(1, true, Duty::Full))), [], "it is there");
    }

    #[test]
    fn address_reuse_does_not_remove_a_down_node() {
        let sites = vec![site(1, true, Duty::Full), site(2, false, Duty::Full)];
        assert_eq!(replaced_nodes(&view(sites, &["n1@b", "n2@b"], Vec::new())), []);
    }

    #[test]
    fn shard_grows_from_one_replica_to_three_in_one_step() {
        let world = |nodes: u64, shards: Vec<ShardRecord>| {
            let sites = (1..=nodes).map(|node| site(node, true, Duty::Full)).collect();
            view(sites, &["n1@a", "n2@b", "n3@c"], shards)
        };
        let on = |moved: &ShardRecord, nodes: &[u64]| {
            let replicas: BTreeSet<u64> = moved.replicas.iter().map(|node| node.0).collect();
            replicas.iter().eq(nodes)
        };
        let alone = || (1..=4).map(|number| shard(number, &[1])).collect::<Vec<_>>();
        let grown = plan(&world(3, alone()), |_| true);
        assert_eq!(
            grown.iter().filter(|moved| on(moved, &[1, 2, 3])).count(),
            CONCURRENT_MOVES_MAX,
            "{grown:?}"
        );
        assert!(!grown.iter().any(|moved| moved.replicas.len() == 2), "{grown:?}");
        let pairs = plan(&world(2, alone()), |_| true);
        assert_eq!(
            pairs.iter().filter(|moved| on(moved, &[1, 2])).count(),
            CONCURRENT_MOVES_MAX,
            "there is no third"
        );
        // The third node joined shortly after the second.
        let late = world(3, vec![shard(1, &[1, 2]), shard(2, &[1])]);
        let late = plan(&late, |shard| shard.shard != ShardId(1));
        assert!(late.iter().all(|moved| on(moved, &[1, 2, 3])) && late.len() == 2, "{late:?}");
        // Right after a restart, no leader has reported the state of its shard yet.
        let unheard = world(3, (1..=4).map(|number| shard(number, &[1, 2])).collect());
        assert!(plan(&unheard, |_| false).iter().all(|moved| on(moved, &[1, 2])));
    }

    #[test]
    fn a_move_to_a_failed_node_is_rolled_back_to_the_current_voters() {
        let sites = vec![site(1, true, Duty::Full), site(2, false, Duty::Leaving), site(3, true, Duty::Full)];
        let view = view(sites, &["n1@a", "n2@b", "n3@c"], vec![shard(1, &[1, 2])]);
        let rebalancer = Rebalancer::default();
        assert!(rebalancer.is_stuck(&view, &view.shards[0]));
        assert!(!rebalancer.is_stuck(&view, &shard(1, &[1, 2, 3])), "two of three are there");
        let back = |voters: &[u64]| {
            let voters: BTreeSet<NodeId> = voters.iter().copied().map(NodeId).collect();
            record_from_voters(&view, &view.shards[0], &voters)
        };
        assert_eq!(back(&[1]), Some(shard(1, &[1])));
        assert_eq!(back(&[1, 2]), None, "the lost one has a vote: without it nothing can be changed");
        assert_eq!(back(&[]), None, "no leader has said who votes");
    }
}
