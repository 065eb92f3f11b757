//! Plans replica moves when nodes join and leave, and chooses the voters of the metadata group. The
//! planner is pure: the metadata leader calls it, proposes the result, waits for the moves to
//! finish, and calls it again.
//!
//! A move changes one replica of a shard, and only if a majority of the shard's replicas is alive
//! both before and after, and enough sound copies remain. Raft adds the new replica as a learner, lets it catch up, and then
//! changes the voters. The criteria are, in order: replicas on leaving nodes, missing replicas,
//! zone spread and balance. Every move improves one criterion without worsening an earlier one, so
//! the process terminates. The metadata leader combines the two moves that grow a shard from one
//! replica to three.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::catalogue::{Duty, ShardRecord};
use warren_types::{NodeId, ShardId};

/// Maximum number of voters in the metadata group. All other nodes are learners.
pub const METADATA_VOTERS_MAX: usize = 5;
/// The minimum number of voters that tolerates one failure.
const FAULT_TOLERANT_VOTERS_MIN: usize = 3;
/// The number of sound replicas that a shard keeps, unless the cluster or its replication factor is smaller.
const COPIES_MIN: usize = 2;
/// Maximum number of preferred leaders to rebalance at once.
const LEADER_CHANGES_MAX: usize = 8;

/// The placement planner's view of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The node's ID.
    pub node: NodeId,
    /// The node's availability zone.
    pub zone: Option<String>,
    /// Whether the node is active, drained or leaving.
    pub duty: Duty,
    /// Whether the node is reachable.
    pub alive: bool,
    /// Whether the node's replicas count as copies: its store is neither reverted, diverged nor corrupt.
    pub sound: bool,
    /// The shards whose replicas on this node have halted, and so do not count as copies.
    pub halted: Vec<ShardId>,
}

/// Plans the next placement changes, most important first. The result is empty if the placement is final or
/// no move is possible yet. `settled` reports whether a shard's actual members match its record, and
/// `max_concurrent` is the maximum number of concurrent moves.
#[must_use]
pub fn next_moves(
    node_views: &[NodeView],
    shards: &[ShardRecord],
    replication: u32,
    settled: impl Fn(&ShardRecord) -> bool,
    max_concurrent: usize,
) -> Vec<ShardRecord> {
    let mut plan = Plan::new(node_views, shards, replication);
    // A shard that is waiting for a lost node does not count as moving, so that it does not block
    // the others.
    let moving =
        shards.iter().filter(|shard| !settled(shard) && shard.replicas.iter().all(|node| plan.alive(*node)));
    let mut slots = max_concurrent.saturating_sub(moving.count());
    let mut changed = Vec::new();
    for shard in shards {
        let may_move = slots > 0 && (settled(shard) || shard.replicas.iter().any(|node| plan.is_lost(*node)));
        if may_move && let Some(moved) = plan.repair(shard) {
            slots -= 1;
            plan.take(shard, &moved);
            changed.push(moved);
        }
    }
    while slots > 0 {
        let is_idle = |shard: &&ShardRecord| {
            settled(shard) && !changed.iter().any(|moved: &ShardRecord| moved.shard == shard.shard)
        };
        let Some((shard, moved)) = plan.balance(shards.iter().filter(is_idle)) else { break };
        slots -= 1;
        plan.take(shard, &moved);
        changed.push(moved);
    }
    let preferred: Vec<ShardRecord> = {
        let rest = shards.iter().filter(|shard| !changed.iter().any(|moved| moved.shard == shard.shard));
        plan.balance_leaders(rest)
    };
    changed.extend(preferred);
    changed
}

/// Returns the number of shards from which `node` could not be removed now, because they would lose their majority or
/// keep too few sound copies.
#[must_use]
pub fn blocked_by_removal(
    node_views: &[NodeView],
    shards: &[ShardRecord],
    replication: u32,
    node: NodeId,
) -> usize {
    let mut after = node_views.to_vec();
    after.iter_mut().filter(|site| site.node == node).for_each(|site| site.duty = Duty::Leaving);
    let plan = Plan::new(&after, shards, replication);
    shards.iter().filter(|shard| shard.replicas.contains(&node) && plan.evict(shard, node).is_none()).count()
}

/// Places new shards with the given ids on the nodes that have the fewest replicas and leaders. Returns `None` if a
/// shard would have no live majority.
pub(crate) fn place_new_shards(
    node_views: &[NodeView],
    shards: &[ShardRecord],
    replication: u32,
    ids: impl Iterator<Item = ShardId>,
) -> Option<Vec<ShardRecord>> {
    let mut plan = Plan::new(node_views, shards, replication);
    ids.map(|shard| plan.add(shard)).collect()
}

struct Plan<'a> {
    node_views: BTreeMap<NodeId, &'a NodeView>,
    /// The minimum and maximum number of replicas per shard.
    replica_bounds: (usize, usize),
    load: BTreeMap<NodeId, usize>,
    leader_counts: BTreeMap<NodeId, usize>,
}

impl<'a> Plan<'a> {
    fn new(node_views: &'a [NodeView], shards: &[ShardRecord], replication: u32) -> Self {
        let replication = usize::try_from(replication).unwrap_or(usize::MAX).max(1);
        let full = node_views.iter().filter(|site| site.duty == Duty::Full).count();
        let staying = node_views.iter().filter(|site| site.duty != Duty::Leaving).count();
        let mut plan = Self {
            node_views: node_views.iter().map(|site| (site.node, site)).collect(),
            replica_bounds: (replication.min(full), replication.min(staying).max(1)),
            load: node_views.iter().map(|site| (site.node, 0)).collect(),
            leader_counts: node_views.iter().map(|site| (site.node, 0)).collect(),
        };
        for shard in shards {
            plan.count(shard, |count| *count += 1);
        }
        plan
    }

    fn count(&mut self, shard: &ShardRecord, change: impl Fn(&mut usize)) {
        for node in &shard.replicas {
            change(self.load.entry(*node).or_default());
        }
        change(self.leader_counts.entry(shard.preferred).or_default());
    }

    fn take(&mut self, before: &ShardRecord, after: &ShardRecord) {
        self.count(before, |count| *count = count.saturating_sub(1));
        self.count(after, |count| *count += 1);
    }

    fn alive(&self, node: NodeId) -> bool {
        self.node_views.get(&node).is_some_and(|site| site.alive)
    }

    fn is_sound(&self, shard: ShardId, node: NodeId) -> bool {
        self.node_views
            .get(&node)
            .is_some_and(|site| site.alive && site.sound && !site.halted.contains(&shard))
    }

    fn duty(&self, node: NodeId) -> Duty {
        // A node that is not in the catalogue was removed.
        self.node_views.get(&node).map_or(Duty::Leaving, |site| site.duty)
    }

    fn has_full_duty(&self, node: NodeId) -> bool {
        self.duty(node) == Duty::Full
    }

    /// Whether the node is both leaving and unreachable.
    fn is_lost(&self, node: NodeId) -> bool {
        self.duty(node) == Duty::Leaving && !self.alive(node)
    }

    fn zone(&self, node: NodeId) -> Option<&str> {
        self.node_views.get(&node).and_then(|site| site.zone.as_deref())
    }

    fn load_of(&self, node: NodeId) -> usize {
        self.load.get(&node).copied().unwrap_or_default()
    }

    fn leader_count(&self, node: NodeId) -> usize {
        self.leader_counts.get(&node).copied().unwrap_or_default()
    }

    /// The number of replica pairs that share a zone.
    fn zone_conflicts(&self, replicas: &[NodeId]) -> usize {
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for zone in replicas.iter().filter_map(|node| self.zone(*node)) {
            *zones.entry(zone).or_default() += 1;
        }
        zones.values().map(|count| count * (count - 1) / 2).sum()
    }

    fn has_majority(&self, replicas: &[NodeId]) -> bool {
        replicas.iter().filter(|node| self.alive(**node)).count() * 2 > replicas.len()
    }

    fn copies_min(&self) -> usize {
        COPIES_MIN.min(self.replica_bounds.1)
    }

    /// Whether a change loses no sound replica, or leaves a sound majority of at least [`COPIES_MIN`] replicas.
    fn keeps_copies(&self, shard: ShardId, before: &[NodeId], after: &[NodeId]) -> bool {
        let sound = |replicas: &[NodeId]| replicas.iter().filter(|node| self.is_sound(shard, **node)).count();
        sound(after) >= sound(before).min(self.copies_min().max(after.len() / 2 + 1))
    }

    /// Returns the shard's record with the given replicas, or `None` unless a majority is alive both before
    /// and after the change, and enough copies remain.
    fn with_replicas(&self, shard: &ShardRecord, replicas: Vec<NodeId>) -> Option<ShardRecord> {
        if replicas.is_empty() || !self.has_majority(&shard.replicas) || !self.has_majority(&replicas) {
            return None;
        }
        if !self.keeps_copies(shard.shard, &shard.replicas, &replicas) {
            return None;
        }
        let mut record = ShardRecord { replicas, ..shard.clone() };
        if !record.replicas.contains(&record.preferred) || !self.has_full_duty(record.preferred) {
            record.preferred = self.best_leader(&record.replicas)?;
        }
        Some(record)
    }

    fn best_leader(&self, replicas: &[NodeId]) -> Option<NodeId> {
        replicas.iter().copied().min_by_key(|node| {
            (!self.has_full_duty(*node), !self.alive(*node), self.leader_count(*node), *node)
        })
    }

    /// Chooses the best node to add to the replicas in `rest`, excluding the nodes in `taken`.
    fn candidate(&self, shard: ShardId, rest: &[NodeId], taken: &[NodeId]) -> Option<NodeId> {
        self.candidate_with(shard, Duty::Full, rest, taken)
    }

    fn candidate_with(
        &self,
        shard: ShardId,
        duty: Duty,
        rest: &[NodeId],
        taken: &[NodeId],
    ) -> Option<NodeId> {
        let free = self.node_views.values().filter(|site| {
            site.duty == duty && self.is_sound(shard, site.node) && !taken.contains(&site.node)
        });
        free.map(|site| site.node).min_by_key(|node| {
            let mut all = rest.to_vec();
            all.push(*node);
            (self.zone_conflicts(&all), self.load_of(*node), *node)
        })
    }

    /// Places a new shard. Drained and unreachable nodes get a replica only if the shard would otherwise have too few.
    fn add(&mut self, shard: ShardId) -> Option<ShardRecord> {
        let mut replicas = Vec::new();
        while replicas.len() < self.replica_bounds.1 {
            let rest = self.node_views.values().filter(|site| site.duty != Duty::Leaving);
            let fallback = rest
                .filter(|site| !replicas.contains(&site.node))
                .min_by_key(|site| (!site.alive, site.duty, self.load_of(site.node)))
                .map(|site| site.node);
            replicas.push(self.candidate(shard, &replicas, &replicas).or(fallback)?);
        }
        let record = ShardRecord { shard, preferred: self.best_leader(&replicas)?, replicas };
        self.count(&record, |count| *count += 1);
        self.has_majority(&record.replicas).then_some(record)
    }

    /// Plans the move of a replica off a drained or leaving node.
    fn evict(&self, shard: &ShardRecord, node: NodeId) -> Option<ShardRecord> {
        let rest: Vec<NodeId> = shard.replicas.iter().copied().filter(|other| *other != node).collect();
        let move_to = |duty| {
            let target = self.candidate_with(shard.shard, duty, &rest, &shard.replicas)?;
            self.with_replicas(shard, [rest.as_slice(), &[target]].concat())
        };
        if self.duty(node) != Duty::Leaving {
            return move_to(Duty::Full);
        }
        // A drained node gets the replica only if the shard would otherwise have a single copy.
        move_to(Duty::Full)
            .or_else(|| (rest.len() < self.copies_min()).then(|| move_to(Duty::Drained)).flatten())
            .or_else(|| self.with_replicas(shard, rest.clone()))
    }

    /// Plans a move that fixes one problem of a shard: a replica on a node without [`Duty::Full`], too few or
    /// too many replicas, or two replicas in one zone.
    fn repair(&self, shard: &ShardRecord) -> Option<ShardRecord> {
        let replicas = &shard.replicas;
        // Leaving nodes come before drained ones, and dead nodes before live ones.
        let misplaced = replicas
            .iter()
            .copied()
            .filter(|node| !self.has_full_duty(*node))
            .min_by_key(|node| (self.duty(*node) != Duty::Leaving, self.alive(*node), *node));
        if let Some(record) = misplaced.and_then(|node| self.evict(shard, node)) {
            return Some(record);
        }
        if replicas.len() < self.replica_bounds.0
            && let Some(target) = self.candidate(shard.shard, replicas, replicas)
        {
            let mut more = replicas.clone();
            more.push(target);
            return self.with_replicas(shard, more);
        }
        let without = |node: &NodeId| -> Vec<NodeId> {
            replicas.iter().copied().filter(|other| other != node).collect()
        };
        // The replica of a leaving node that must wait is not a reason to drop another one.
        let staying = replicas.iter().filter(|node| self.duty(**node) != Duty::Leaving);
        if staying.count() > self.replica_bounds.1 {
            let spare = replicas.iter().copied().min_by_key(|node| {
                let load = usize::MAX - self.load_of(*node);
                (
                    self.has_full_duty(*node),
                    self.alive(*node),
                    self.zone_conflicts(&without(node)),
                    load,
                    *node,
                )
            })?;
            return self.with_replicas(shard, without(&spare));
        }
        let now = self.zone_conflicts(replicas);
        if now == 0 {
            return None;
        }
        let better = replicas.iter().filter_map(|node| {
            let mut moved = without(node);
            moved.push(self.candidate(shard.shard, &moved, replicas)?);
            let zone_conflicts = self.zone_conflicts(&moved);
            (zone_conflicts < now).then_some((zone_conflicts, moved))
        });
        let (_, moved) = better.min_by_key(|(zone_conflicts, _)| *zone_conflicts)?;
        self.with_replicas(shard, moved)
    }

    /// Plans a move from a node with many replicas to a node with few, without worsening the shard's zone
    /// spread.
    fn balance<'s>(
        &self,
        shards: impl Iterator<Item = &'s ShardRecord> + Clone,
    ) -> Option<(&'s ShardRecord, ShardRecord)> {
        let mut nodes: Vec<NodeId> = self
            .node_views
            .values()
            .filter(|site| site.duty == Duty::Full && site.alive)
            .map(|site| site.node)
            .collect();
        nodes.sort_unstable_by_key(|node| (self.load_of(*node), *node));
        for emptiest in &nodes {
            for fullest in nodes.iter().rev() {
                if self.load_of(*fullest) < self.load_of(*emptiest) + 2 {
                    break;
                }
                let movable = shards
                    .clone()
                    .filter(|shard| shard.replicas.contains(fullest) && !shard.replicas.contains(emptiest));
                // Prefer a shard that is led by another node, so that no leader has to move.
                let mut movable: Vec<&ShardRecord> = movable.collect();
                movable.sort_by_key(|shard| (shard.preferred == *fullest, shard.shard));
                for shard in movable {
                    let replicas: Vec<NodeId> = shard
                        .replicas
                        .iter()
                        .map(|node| if node == fullest { *emptiest } else { *node })
                        .collect();
                    if self.zone_conflicts(&replicas) <= self.zone_conflicts(&shard.replicas)
                        && let Some(moved) = self.with_replicas(shard, replicas)
                    {
                        return Some((shard, moved));
                    }
                }
            }
        }
        None
    }

    /// Moves preferred leaders off nodes that should not lead, and balances them across the others.
    fn balance_leaders<'s>(
        &mut self,
        shards: impl Iterator<Item = &'s ShardRecord> + Clone,
    ) -> Vec<ShardRecord> {
        let mut changed: Vec<ShardRecord> = Vec::new();
        for shard in shards.clone() {
            let fits = shard.replicas.contains(&shard.preferred) && self.has_full_duty(shard.preferred);
            if !fits
                && let Some(best) = self.best_leader(&shard.replicas).filter(|best| self.has_full_duty(*best))
            {
                let record = ShardRecord { preferred: best, ..shard.clone() };
                self.take(shard, &record);
                changed.push(record);
            }
        }
        while changed.len() < LEADER_CHANGES_MAX {
            let open = |shard: &&ShardRecord| !changed.iter().any(|done| done.shard == shard.shard);
            let best = shards
                .clone()
                .filter(open)
                .filter(|shard| self.has_full_duty(shard.preferred))
                .filter_map(|shard| {
                    let to = shard
                        .replicas
                        .iter()
                        .copied()
                        .filter(|node| self.has_full_duty(*node) && self.alive(*node));
                    let to = to.min_by_key(|node| (self.leader_count(*node), *node))?;
                    let gain = self.leader_count(shard.preferred).checked_sub(self.leader_count(to) + 2)?;
                    Some((gain, shard, to))
                });
            let Some((_, shard, to)) =
                best.max_by_key(|(gain, shard, _)| (*gain, std::cmp::Reverse(shard.shard)))
            else {
                break;
            };
            let record = ShardRecord { preferred: to, ..shard.clone() };
            self.take(shard, &record);
            changed.push(record);
        }
        changed
    }
}

/// Chooses the voters of the metadata group: an odd number of at most [`METADATA_VOTERS_MAX`]
/// nodes, or both nodes of a two-node cluster. They are spread across as many zones as possible,
/// and current voters are preferred. Drained nodes vote while there are fewer than three others, because
/// two voters tolerate no failure and one keeps no second copy. An unreplicated cluster prefers one voter to two, so
/// that its drained node can be stopped. The result is empty only if `current` is.
#[must_use]
pub fn metadata_voters(
    node_views: &[NodeView],
    current: &BTreeSet<NodeId>,
    replication: u32,
) -> BTreeSet<NodeId> {
    let of_duty = |duty| node_views.iter().filter(move |site| site.duty == duty);
    let mut eligible: Vec<&NodeView> = of_duty(Duty::Full).collect();
    let missing = FAULT_TOLERANT_VOTERS_MIN.saturating_sub(eligible.len());
    let mut drained: Vec<&NodeView> = of_duty(Duty::Drained).collect();
    if !eligible.is_empty() && (replication > 1 || drained.len() >= missing) {
        drained.sort_unstable_by_key(|site| (!site.alive, !current.contains(&site.node), site.node));
        eligible.extend(drained.into_iter().take(missing));
    }
    let count = match eligible.len() {
        0 => return current.clone(),
        few @ (1 | 2) => few,
        many => {
            let count = many.min(METADATA_VOTERS_MAX);
            count - (1 - count % 2)
        }
    };
    let mut chosen: BTreeSet<NodeId> = BTreeSet::new();
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    while chosen.len() < count {
        let next = eligible.iter().filter(|site| !chosen.contains(&site.node)).min_by_key(|site| {
            let in_zone = site.zone.as_deref().and_then(|zone| zones.get(zone)).copied().unwrap_or_default();
            (!site.alive, in_zone, !current.contains(&site.node), site.node)
        });
        let Some(site) = next else { break };
        chosen.insert(site.node);
        if let Some(zone) = site.zone.as_deref() {
            *zones.entry(zone).or_default() += 1;
        }
    }
    chosen
}
