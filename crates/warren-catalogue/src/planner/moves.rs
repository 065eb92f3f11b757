//! Chooses the next moves.
//!
//! A move adds, replaces or drops one replica of a shard. Raft adds a new replica as a learner, lets it catch up, and
//! only then changes the voters. The goals are, in order: the right nodes and number of copies, disk space, the spread
//! over zones, and equal numbers of replicas and leaders. No move undoes an earlier goal, so the process terminates.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use warren_proto::catalogue::{Duty, ShardRecord};
use warren_types::{NodeId, ShardId};

use super::layout::{Layout, Room};
use super::view::{ClusterView, Disk, Presence, ShardView};

/// Maximum number of preferred leaders to rebalance at once.
const LEADER_CHANGES_MAX: usize = 8;

/// Why a shard's record changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The node is being removed.
    Leaving(NodeId),
    /// The node is drained.
    Drained(NodeId),
    /// The node has been unreachable for the repair delay.
    Lost(NodeId),
    /// The node has returned before its replica was rebuilt, which cancels that move.
    Returned(NodeId),
    /// The node has failed during a move, or can no longer take the replica. That cancels the move.
    Failed(NodeId),
    /// The shard has fewer copies than it should.
    TooFew,
    /// The shard has more copies than it should.
    TooMany,
    /// The node's disk is too full.
    Space(NodeId),
    /// The replicas can be spread over more zones.
    Zones,
    /// One node has more replicas than another.
    Balance,
    /// Only the preferred leader changes.
    Leader,
}

/// A shard's next record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The record.
    pub record: ShardRecord,
    /// The reason.
    pub reason: Reason,
}

/// Plans the next changes, at most one per shard and the most urgent first. The result is empty if the placement is
/// final or no move is possible yet. At most `concurrency` shards copy data at a time, and as many
/// more for repairs, which never wait for other moves.
#[must_use]
pub fn next_moves(view: &ClusterView, concurrency: usize) -> Vec<Move> {
    let mut plan = Plan::new(view);
    let moving = view.shards.iter().filter(|shard| plan.is_moving(shard)).count();
    plan.slots = concurrency.saturating_sub(moving);
    for shard in view.shards.iter().filter(|shard| !shard.is_settled) {
        // If more shards are unsettled, their leaders have probably not reported yet.
        let extended = || plan.extend_pair(shard).filter(|_| moving <= concurrency);
        if let Some(moved) = plan.cancel(shard).or_else(extended) {
            plan.record(shard, moved);
        }
    }
    let mut by_copies: Vec<&ShardView> = view.shards.iter().collect();
    by_copies
        .sort_by_cached_key(|shard| plan.layout.sound_copies(shard.record.shard, &shard.record.replicas));
    let repairing =
        view.shards.iter().filter(|shard| plan.is_moving(shard) && plan.may_be_repair(shard)).count();
    let (repair_slots, other_slots) = (concurrency.saturating_sub(repairing), plan.slots);
    plan.slots = repair_slots;
    by_copies.iter().for_each(|shard| plan.attempt(shard, Plan::repair));
    plan.slots = other_slots.saturating_sub(repair_slots - plan.slots);
    by_copies.iter().for_each(|shard| plan.attempt(shard, Plan::correct));
    if !plan.is_held {
        plan.make_space();
        view.shards.iter().for_each(|shard| plan.attempt(shard, Plan::spread));
        while plan.slots > 0
            && let Some((shard, moved)) = plan.balance()
        {
            plan.slots -= 1;
            plan.record(shard, moved);
        }
    }
    plan.balance_leaders();
    plan.moves
}

/// Returns the number of shards from which `node` could not be removed now, because they would lose their majority or
/// keep too few sound copies.
#[must_use]
pub fn blocked_by_removal(view: &ClusterView, node: NodeId) -> usize {
    let mut after = view.clone();
    after.nodes.iter_mut().filter(|view| view.node == node).for_each(|view| view.duty = Duty::Leaving);
    // A lack of space only makes the removal wait.
    after.nodes.iter_mut().for_each(|view| view.disk = Disk::Unlimited);
    let plan = Plan::new(&after);
    let held = after.shards.iter().filter(|shard| shard.record.replicas.contains(&node));
    held.filter(|shard| plan.evict(shard, node).is_none()).count()
}

/// Places new shards with the given ids on the nodes that have the fewest replicas and leaders. Drained and unreachable
/// nodes get a replica only if a shard would otherwise have too few. Returns `None` if a shard would have no live majority.
///
/// A standby calls this when it applies a command, so the result for a given view must never change.
pub(crate) fn place_new_shards(
    view: &ClusterView,
    ids: impl Iterator<Item = ShardId>,
) -> Option<Vec<ShardRecord>> {
    let mut layout = Layout::new(view);
    let place = |id| {
        let empty = ShardRecord { shard: id, replicas: Vec::new(), preferred: NodeId(0) };
        let (shard, mut replicas) = (ShardView::new(empty, view.copies), Vec::new());
        while replicas.len() < layout.copies_max(&shard) {
            let rest =
                layout.nodes().filter(|node| node.duty != Duty::Leaving && !replicas.contains(&node.node));
            let fallback =
                rest.min_by_key(|node| (!node.is_alive(), node.duty, layout.replica_count(node.node)));
            let best = layout.target(&shard, &replicas, Duty::Full, Room::Preferred);
            replicas.push(best.or(fallback.map(|node| node.node))?);
        }
        let record = ShardRecord { shard: id, preferred: layout.best_leader(&replicas)?, replicas };
        layout.add(&record);
        layout.has_majority(&record.replicas).then_some(record)
    };
    ids.map(place).collect()
}

/// Returns the space that a shard's next copy needs. A cluster that is still growing to its first size must do so on
/// whatever disks it has.
pub(super) fn room_to_grow(view: &ClusterView, replicas: usize) -> Room {
    let initial = usize::try_from(view.initial_copies.min(view.copies)).unwrap_or(usize::MAX);
    if replicas < initial { Room::RequiredIfAny } else { Room::Required }
}

fn without(shard: &ShardView, node: NodeId) -> Vec<NodeId> {
    shard.record.replicas.iter().copied().filter(|other| *other != node).collect()
}

struct Plan<'a> {
    view: &'a ClusterView,
    layout: Layout<'a>,
    /// Whether so many nodes are missing that replicas move only at an operator's request.
    is_held: bool,
    /// The number of moves that may still start.
    slots: usize,
    moves: Vec<Move>,
    changed: BTreeSet<ShardId>,
}

impl<'a> Plan<'a> {
    fn new(view: &'a ClusterView) -> Self {
        let layout = Layout::new(view);
        let is_held = layout.outage().is_some();
        Self { view, layout, is_held, slots: 0, moves: Vec::new(), changed: BTreeSet::new() }
    }

    fn record(&mut self, shard: &ShardView, moved: Move) {
        self.layout.replace(&shard.record, &moved.record);
        self.changed.insert(shard.record.shard);
        self.moves.push(moved);
    }

    fn attempt(&mut self, shard: &ShardView, rule: impl Fn(&Self, &ShardView) -> Option<Move>) {
        if self.slots > 0
            && !self.changed.contains(&shard.record.shard)
            && let Some(moved) = rule(self, shard)
        {
            self.slots -= 1;
            self.record(shard, moved);
        }
    }

    /// Whether a shard is copying data. One that waits for a missing node is not, so that it blocks no other move.
    fn is_moving(&self, shard: &ShardView) -> bool {
        let mut targets = shard.record.replicas.iter().filter(|node| !shard.voters.contains(node));
        !shard.is_settled
            && self.layout.has_majority(&shard.record.replicas)
            && targets.all(|node| self.layout.is_alive(*node))
    }

    /// Whether a shard's move replaces a missing node. That is assumed while its voters are unknown.
    fn may_be_repair(&self, shard: &ShardView) -> bool {
        let is_replaced =
            |node: &NodeId| !self.layout.is_alive(*node) && !shard.record.replicas.contains(node);
        shard.voters.is_empty() || shard.voters.iter().any(is_replaced)
    }

    /// Whether a shard may take a move that can wait. A shard that lacks a replica does not.
    fn is_at_rest(&self, shard: &ShardView) -> bool {
        shard.is_settled
            && !self.changed.contains(&shard.record.shard)
            && shard.record.replicas.iter().all(|node| self.layout.presence(*node) == Presence::Running)
    }

    fn is_removed_while_down(&self, node: NodeId) -> bool {
        self.layout.duty(node) == Duty::Leaving && !self.layout.is_alive(node)
    }

    /// Resets an unfinished move to the actual voters, if it is no longer needed or cannot finish.
    fn cancel(&self, shard: &ShardView) -> Option<Move> {
        let (layout, record) = (&self.layout, &shard.record);
        let voters = Vec::from_iter(shard.voters.iter().copied());
        let is_gone =
            |node: &NodeId| layout.presence(*node) >= Presence::Failed || self.is_removed_while_down(*node);
        let missing = || record.replicas.iter().copied().filter(|node| !layout.is_alive(*node));
        let is_stuck = !layout.has_majority(&record.replicas) && missing().all(|node| is_gone(&node));
        let failed = missing().find(|node| is_gone(node) && (is_stuck || !voters.contains(node)));
        let returned = voters.iter().copied().find(|node| {
            layout.presence(*node) == Presence::Returning
                && layout.is_active(*node)
                && layout.is_sound(record.shard, *node)
                && !record.replicas.contains(node)
        });
        // An operator's move waits for the end of its target's alarm, unless another node can take the replica.
        let is_requested =
            voters.iter().any(|node| !layout.is_active(*node) && !record.replicas.contains(node));
        let other = || layout.target(shard, &voters, Duty::Full, Room::Preferred);
        let may_wait = is_requested && other().is_none_or(|node| layout.has_disk_alarm(node));
        let unfit = record.replicas.iter().copied().find(|node| {
            let refuses =
                !layout.is_sound(record.shard, *node) || (layout.has_disk_alarm(*node) && !may_wait);
            refuses && layout.is_alive(*node) && !voters.contains(node)
        });
        let reason = failed.or(unfit).map(Reason::Failed).or(returned.map(Reason::Returned))?;
        let is_kept = voters.contains(&record.preferred) && layout.is_alive(record.preferred);
        let preferred = if is_kept { record.preferred } else { layout.best_leader(&voters)? };
        layout.has_majority(&voters).then_some(Move {
            record: ShardRecord { shard: record.shard, replicas: voters, preferred },
            reason,
        })
    }

    /// Gives a shard that is still moving to its second replica the third, because two voters tolerate no failure.
    fn extend_pair(&self, shard: &ShardView) -> Option<Move> {
        self.grow(shard).filter(|_| shard.record.replicas.len() == 2)
    }

    /// Plans a move towards the right nodes and the right number of copies.
    fn correct(&self, shard: &ShardView) -> Option<Move> {
        let (layout, replicas) = (&self.layout, &shard.record.replicas);
        if !shard.is_settled && !replicas.iter().any(|node| self.is_removed_while_down(*node)) {
            return None;
        }
        // Leaving nodes come before drained ones, and dead nodes before live ones.
        let misplaced = replicas.iter().copied().filter(|node| !layout.is_active(*node));
        let misplaced =
            misplaced.min_by_key(|node| (Reverse(layout.duty(*node)), layout.is_alive(*node), *node));
        self.shrink(shard).or_else(|| self.evict(shard, misplaced?)).or_else(|| self.grow(shard))
    }

    fn move_from(&self, shard: &ShardView, node: NodeId, duty: Duty, room: Room) -> Option<ShardRecord> {
        let mut replicas = without(shard, node);
        replicas.push(self.layout.target(shard, &replicas, duty, room)?);
        self.layout.with_replicas(shard, replicas)
    }

    /// Moves a replica off a drained or leaving node.
    fn evict(&self, shard: &ShardView, node: NodeId) -> Option<Move> {
        let move_to = |duty| self.move_from(shard, node, duty, Room::Preferred);
        if self.layout.duty(node) != Duty::Leaving {
            return Some(Move { record: move_to(Duty::Full)?, reason: Reason::Drained(node) });
        }
        let rest = without(shard, node);
        // A drained node gets the replica only if the shard would otherwise have a single copy.
        let needs_any_node = rest.len() < self.layout.copies_min(shard);
        // The removal's plan has promised a copy if there is a node for it, so a full disk makes the removal wait.
        let has_spare_node = self.layout.spare_nodes(&shard.record, Duty::Full).next().is_some();
        let record = move_to(Duty::Full)
            .or_else(|| needs_any_node.then(|| move_to(Duty::Drained)).flatten())
            .or_else(|| self.layout.with_replicas(shard, rest).filter(|_| !has_spare_node))?;
        Some(Move { record, reason: Reason::Leaving(node) })
    }

    /// Rebuilds a lost node's replica. Without a target the replica stays, because its node may return.
    fn repair(&self, shard: &ShardView) -> Option<Move> {
        let replicas = &shard.record.replicas;
        let is_lost =
            |node: &NodeId| self.layout.presence(*node) == Presence::Lost && self.layout.is_active(*node);
        let lost = replicas.iter().copied().find(is_lost).filter(|_| shard.is_settled && !self.is_held)?;
        // A shard with a replica to spare drops the lost one instead.
        self.shrink(shard).or_else(|| {
            let record = self.move_from(shard, lost, Duty::Full, Room::Required)?;
            Some(Move { record, reason: Reason::Lost(lost) })
        })
    }

    /// Adds a replica. A single replica gets two at once, because two voters tolerate no failure.
    fn grow(&self, shard: &ShardView) -> Option<Move> {
        let mut replicas = shard.record.replicas.clone();
        // In an outage, only an operator's number counts, and not a client's request.
        let wanted =
            if self.is_held { usize::try_from(self.view.copies).unwrap_or(1) } else { shard.wanted() };
        let goal = (replicas.len() + 1).max(3).min(wanted);
        while replicas.len() < goal
            && let Some(target) =
                self.layout.target(shard, &replicas, Duty::Full, room_to_grow(self.view, replicas.len()))
        {
            replicas.push(target);
        }
        let has_grown = replicas.len() > shard.record.replicas.len();
        let record = has_grown.then(|| self.layout.with_replicas(shard, replicas))??;
        Some(Move { record, reason: Reason::TooFew })
    }

    /// Drops the least useful replica.
    fn shrink(&self, shard: &ShardView) -> Option<Move> {
        let (layout, replicas) = (&self.layout, &shard.record.replicas);
        // Dropping the replica of a node that has just returned would look like an unfinished repair.
        let is_returning = |node: &NodeId| layout.presence(*node) == Presence::Returning;
        if replicas.len() <= shard.wanted()
            || !self.view.may_shrink
            || self.is_held
            || replicas.iter().any(is_returning)
        {
            return None;
        }
        let spare = replicas.iter().copied().min_by_key(|node| {
            (
                layout.duty(*node) != Duty::Leaving,
                layout.is_sound(shard.record.shard, *node),
                layout.is_active(*node),
                !layout.is_too_full(*node),
                layout.zone_conflicts(&without(shard, *node)),
                (!shard.removed.contains(node), shard.added.contains(node)),
                Reverse(layout.replica_count(*node)),
                *node == shard.record.preferred,
                *node,
            )
        })?;
        Some(Move { record: layout.with_replicas(shard, without(shard, spare))?, reason: Reason::TooMany })
    }

    /// Moves replicas off the nodes that are too full: first those that keep their spread over zones, and of these the
    /// largest. A shard gives its spread up only if that frees a noticeable part of the disk.
    fn make_space(&mut self) {
        let view = self.view;
        for node in view.nodes.iter().map(|node| node.node) {
            while self.slots > 0 && self.layout.is_too_full(node) {
                let held = view.shards.iter().filter(|shard| shard.record.replicas.contains(&node));
                let moves = held.filter(|shard| self.is_at_rest(shard)).filter_map(|shard| {
                    Some((shard, self.move_from(shard, node, Duty::Full, Room::Required)?))
                });
                let conflicts = |record: &ShardRecord| self.layout.zone_conflicts(&record.replicas);
                let narrows =
                    |shard: &ShardView, moved: &ShardRecord| conflicts(moved) > conflicts(&shard.record);
                let best = moves
                    .filter(|(shard, moved)| {
                        !narrows(shard, moved) || self.layout.is_large_on(moved.shard, node)
                    })
                    .min_by_key(|(shard, moved)| {
                        (narrows(shard, moved), Reverse(self.layout.bytes(moved.shard)))
                    });
                let Some((shard, record)) = best else { break };
                self.slots -= 1;
                self.record(shard, Move { record, reason: Reason::Space(node) });
            }
        }
    }

    /// Moves a replica to another zone.
    fn spread(&self, shard: &ShardView) -> Option<Move> {
        let conflicts = |record: &ShardRecord| self.layout.zone_conflicts(&record.replicas);
        let now = conflicts(&shard.record);
        if now == 0 || !self.is_at_rest(shard) {
            return None;
        }
        let replicas = shard.record.replicas.iter();
        let moves = replicas.filter_map(|node| self.move_from(shard, *node, Duty::Full, Room::RequiredIfAny));
        let is_steady = |record: &ShardRecord| {
            record.replicas.iter().all(|node| self.layout.presence(*node) == Presence::Running)
        };
        let record =
            moves.filter(|record| conflicts(record) < now && is_steady(record)).min_by_key(conflicts)?;
        Some(Move { record, reason: Reason::Zones })
    }

    /// Plans a move from a node with many replicas to a node with few, without worsening the shard's spread over zones.
    fn balance(&self) -> Option<(&'a ShardView, Move)> {
        let layout = &self.layout;
        let nodes =
            layout.nodes().filter(|node| node.duty == Duty::Full && node.presence == Presence::Running);
        let mut nodes: Vec<NodeId> = nodes.map(|node| node.node).collect();
        nodes.sort_unstable_by_key(|node| (layout.replica_count(*node), *node));
        nodes.iter().find_map(|emptiest| {
            let is_fuller =
                |node: &&NodeId| layout.replica_count(**node) >= layout.replica_count(*emptiest) + 2;
            nodes.iter().rev().take_while(is_fuller).find_map(|fullest| self.shift(*fullest, *emptiest))
        })
    }

    fn shift(&self, from: NodeId, to: NodeId) -> Option<(&'a ShardView, Move)> {
        let layout = &self.layout;
        let is_movable = |shard: &&ShardView| {
            let replicas = &shard.record.replicas;
            replicas.contains(&from)
                && !replicas.contains(&to)
                && !shard.added.contains(&from)
                && !shard.removed.contains(&to)
                && replicas.len() <= shard.wanted()
                && self.is_at_rest(shard)
                && layout.is_sound(shard.record.shard, to)
                && layout.has_room(&shard.record, to, Room::RequiredIfAny)
        };
        let mut movable: Vec<&ShardView> = self.view.shards.iter().filter(is_movable).collect();
        // Prefer a shard that is led by another node, so that no leader has to move.
        movable.sort_by_key(|shard| shard.record.preferred == from);
        movable.into_iter().find_map(|shard| {
            let before = &shard.record.replicas;
            let after = Vec::from_iter(before.iter().map(|node| if *node == from { to } else { *node }));
            let keeps_spread = layout.zone_conflicts(&after) <= layout.zone_conflicts(before);
            let record = keeps_spread.then(|| layout.with_replicas(shard, after))??;
            Some((shard, Move { record, reason: Reason::Balance }))
        })
    }

    /// Moves preferred leaders off nodes that should not lead, and balances them across the others.
    fn balance_leaders(&mut self) {
        let (view, limit) = (self.view, self.moves.len().saturating_add(LEADER_CHANGES_MAX));
        for shard in &view.shards {
            let record = &shard.record;
            if !self.changed.contains(&record.shard)
                && !self.layout.is_active(record.preferred)
                && let Some(best) = self.layout.best_leader(&record.replicas)
                && self.layout.is_active(best)
            {
                self.prefer(shard, best);
            }
        }
        while self.moves.len() < limit {
            let layout = &self.layout;
            let open = view.shards.iter().filter(|shard| !self.changed.contains(&shard.record.shard));
            let gains = open.filter(|shard| layout.is_active(shard.record.preferred)).filter_map(|shard| {
                let replicas = shard.record.replicas.iter().copied();
                let fit = replicas.filter(|node| layout.is_active(*node) && layout.is_alive(*node));
                let to = fit.min_by_key(|node| (layout.leader_count(*node), *node))?;
                let gain =
                    layout.leader_count(shard.record.preferred).checked_sub(layout.leader_count(to) + 2)?;
                Some((gain, shard, to))
            });
            let best = gains.max_by_key(|(gain, shard, _)| (*gain, Reverse(shard.record.shard)));
            let Some((_, shard, to)) = best else { break };
            self.prefer(shard, to);
        }
    }

    fn prefer(&mut self, shard: &ShardView, leader: NodeId) {
        let record = ShardRecord { preferred: leader, ..shard.record.clone() };
        self.record(shard, Move { record, reason: Reason::Leader });
    }
}
