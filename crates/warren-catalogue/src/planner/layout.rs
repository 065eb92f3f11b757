//! A placement while it is being planned: each node's load and space, and the rules that every move obeys.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::catalogue::{Duty, ShardRecord};
use warren_types::{NodeId, ShardId};

use super::view::{ClusterView, Disk, DiskUsage, NodeView, Presence, ShardView};

/// The number of sound replicas that a shard keeps, unless the cluster or the shard's number of copies is smaller.
const COPIES_MIN: usize = 2;
/// A move leaves its target's disk below this use, in percent.
const TARGET_PERCENT: u64 = 80;
/// A node gives replicas away above this use of its disk, in percent. The gap to [`TARGET_PERCENT`] keeps them from
/// moving back.
pub(super) const FULL_PERCENT: u64 = 85;
/// Disks whose use differs by less than this count as equally full, in percent.
const SIMILAR_PERCENT: u64 = 1;
/// The percentage that counts as in use at the threshold of a disk alarm, so that the limits above keep clear of it.
const ALARM_PERCENT: u64 = 90;
/// The unit of a disk's use is a millionth.
const PER_PERCENT: u64 = 10_000;

/// The space that the target of a move must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    /// It stays below [`TARGET_PERCENT`].
    Required,
    /// If every disk is above the limit, as when nodes share one, it may also be as full as the emptiest of the
    /// shard's present nodes.
    RequiredIfAny,
    /// An operator has asked for the move, so the replica only has to fit. The move may wait for the end of an alarm.
    Preferred,
}

/// A reason to suspect an outage that will end, such as of a rack. Repairs would then only overload the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Over a third of the nodes that hold replicas are missing.
    Nodes { missing: Vec<NodeId>, holders: usize },
    /// All nodes of this zone that hold replicas are missing, and there are several.
    Zone(String),
}

pub(super) struct Layout<'a> {
    nodes: BTreeMap<NodeId, &'a NodeView>,
    /// The size of each shard's largest replica.
    bytes: BTreeMap<ShardId, u64>,
    loads: BTreeMap<NodeId, Load>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    replicas: usize,
    leaders: usize,
    /// The bytes of the recorded replicas that have not arrived yet.
    incoming: u64,
    /// The bytes that the node has stored of its recorded replicas.
    kept: u64,
}

impl<'a> Layout<'a> {
    pub(super) fn new(view: &'a ClusterView) -> Self {
        let mut layout = Self {
            nodes: view.nodes.iter().map(|node| (node.node, node)).collect(),
            bytes: BTreeMap::new(),
            loads: BTreeMap::new(),
        };
        for node in view.nodes.iter().filter(|node| node.is_alive()) {
            let Disk::Measured(usage) = &node.disk else { continue };
            for (shard, bytes) in &usage.replicas {
                let largest = layout.bytes.entry(*shard).or_default();
                *largest = (*largest).max(*bytes);
            }
        }
        view.shards.iter().for_each(|shard| layout.add(&shard.record));
        layout
    }

    pub(super) fn add(&mut self, shard: &ShardRecord) {
        self.count(shard, usize::saturating_add, u64::saturating_add);
    }

    pub(super) fn replace(&mut self, before: &ShardRecord, after: &ShardRecord) {
        self.count(before, usize::saturating_sub, u64::saturating_sub);
        self.add(after);
    }

    fn count(&mut self, shard: &ShardRecord, count: fn(usize, usize) -> usize, sum: fn(u64, u64) -> u64) {
        let bytes = self.bytes(shard.shard);
        for node in &shard.replicas {
            let stored = self.usage(*node).and_then(|usage| usage.replicas.get(&shard.shard));
            let stored = stored.copied().unwrap_or_default();
            // Complete replicas differ in size too, because each node compacts its store at its own time.
            let missing = if stored < bytes / 2 { bytes - stored } else { 0 };
            let load = self.loads.entry(*node).or_default();
            load.replicas = count(load.replicas, 1);
            (load.incoming, load.kept) = (sum(load.incoming, missing), sum(load.kept, stored));
        }
        let load = self.loads.entry(shard.preferred).or_default();
        load.leaders = count(load.leaders, 1);
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a NodeView> + Clone {
        self.nodes.values().copied()
    }

    pub(super) fn bytes(&self, shard: ShardId) -> u64 {
        self.bytes.get(&shard).copied().unwrap_or_default()
    }

    pub(super) fn presence(&self, node: NodeId) -> Presence {
        self.nodes.get(&node).map_or(Presence::Lost, |view| view.presence)
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|view| view.is_alive())
    }

    pub(super) fn is_sound(&self, shard: ShardId, node: NodeId) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|view| view.is_alive() && view.sound && !view.halted.contains(&shard))
    }

    pub(super) fn sound_copies(&self, shard: ShardId, replicas: &[NodeId]) -> usize {
        replicas.iter().filter(|node| self.is_sound(shard, **node)).count()
    }

    pub(super) fn duty(&self, node: NodeId) -> Duty {
        // A node that is not in the catalogue was removed.
        self.nodes.get(&node).map_or(Duty::Leaving, |view| view.duty)
    }

    pub(super) fn is_active(&self, node: NodeId) -> bool {
        self.duty(node) == Duty::Full
    }

    pub(super) fn replica_count(&self, node: NodeId) -> usize {
        self.loads.get(&node).map_or(0, |load| load.replicas)
    }

    pub(super) fn leader_count(&self, node: NodeId) -> usize {
        self.loads.get(&node).map_or(0, |load| load.leaders)
    }

    /// The number of replica pairs that share a zone.
    pub(super) fn zone_conflicts(&self, replicas: &[NodeId]) -> usize {
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for zone in replicas.iter().filter_map(|node| self.nodes.get(node)?.zone.as_deref()) {
            *zones.entry(zone).or_default() += 1;
        }
        zones.values().map(|count| count * (count - 1) / 2).sum()
    }

    pub(super) fn has_majority(&self, replicas: &[NodeId]) -> bool {
        replicas.iter().filter(|node| self.is_alive(**node)).count() * 2 > replicas.len()
    }

    /// Returns the outage that the missing nodes suggest. Nodes whose replicas were rebuilt do not count.
    pub(super) fn outage(&self) -> Option<Outage> {
        let holders = || self.nodes().filter(|node| self.replica_count(node.node) > 0);
        let missing: Vec<NodeId> = holders().filter(|node| !node.is_alive()).map(|node| node.node).collect();
        let zones: BTreeSet<&str> = holders().filter_map(|node| node.zone.as_deref()).collect();
        let is_missing = |zone: &&str| {
            let members = || holders().filter(|node| node.zone.as_deref() == Some(*zone));
            members().count() > 1 && members().all(|node| !node.is_alive())
        };
        if let Some(zone) = zones.into_iter().find(is_missing) {
            return Some(Outage::Zone(zone.to_owned()));
        }
        let holders = holders().count();
        (missing.len() * 3 > holders).then_some(Outage::Nodes { missing, holders })
    }

    fn usage(&self, node: NodeId) -> Option<&'a DiskUsage> {
        match &self.nodes.get(&node)?.disk {
            Disk::Measured(usage) => Some(usage),
            Disk::Unlimited | Disk::Unknown => None,
        }
    }

    pub(super) fn has_disk_alarm(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|view| view.has_disk_alarm)
    }

    /// Whether a shard takes a noticeable part of a node's disk.
    pub(super) fn is_large_on(&self, shard: ShardId, node: NodeId) -> bool {
        self.usage(node).is_some_and(|usage| usage.share(self.bytes(shard)) >= SIMILAR_PERCENT * PER_PERCENT)
    }

    pub(super) fn is_disk_unknown(&self, node: NodeId) -> bool {
        self.peak_use(node, 0).is_none()
    }

    /// Returns the use of a node's disk once the planned replicas and `bytes` more have arrived. The replicas that
    /// leave still count, because they stay until their moves have finished.
    fn peak_use(&self, node: NodeId, bytes: u64) -> Option<u64> {
        let incoming = self.loads.get(&node).map_or(0, |load| load.incoming);
        match &self.nodes.get(&node)?.disk {
            Disk::Unlimited => Some(0),
            Disk::Unknown => None,
            Disk::Measured(usage) => {
                Some(usage.share(usage.used.saturating_add(incoming).saturating_add(bytes)))
            }
        }
    }

    /// Whether a node's disk is too full even after the planned moves.
    pub(super) fn is_too_full(&self, node: NodeId) -> bool {
        self.usage(node).is_some_and(|usage| {
            let stored = usage.replicas.values().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
            let leaving = stored.saturating_sub(self.loads.get(&node).map_or(0, |load| load.kept));
            let used = usage.used.saturating_sub(leaving).saturating_sub(usage.deleted);
            usage.share(used) > FULL_PERCENT * PER_PERCENT
        })
    }

    pub(super) fn has_room(&self, shard: &ShardRecord, node: NodeId, room: Room) -> bool {
        if self.has_disk_alarm(node) && room != Room::Preferred {
            return false;
        }
        let after = self.peak_use(node, self.bytes(shard.shard));
        let is_below_limit = |share: u64| share < TARGET_PERCENT * PER_PERCENT;
        after.is_some_and(is_below_limit)
            || match room {
                Room::Required => false,
                Room::Preferred => after.is_none_or(|after| after < 100 * PER_PERCENT),
                Room::RequiredIfAny => {
                    let now = |node: &NodeId| self.usage(*node).map(|usage| usage.share(usage.used));
                    let mut active = self.nodes().filter(|view| view.is_alive() && view.duty == Duty::Full);
                    let present = shard.replicas.iter().filter_map(now).min();
                    active.all(|view| now(&view.node).is_some_and(|share| !is_below_limit(share)))
                        && after
                            .zip(present)
                            .is_some_and(|(after, present)| after <= present + SIMILAR_PERCENT * PER_PERCENT)
                }
            }
    }

    /// Returns the sound nodes of a duty that have no replica of the shard.
    pub(super) fn spare_nodes(&self, shard: &ShardRecord, duty: Duty) -> impl Iterator<Item = NodeId> {
        let spare = self.nodes().filter(move |view| view.duty == duty).map(|view| view.node);
        spare.filter(|node| self.is_sound(shard.shard, *node) && !shard.replicas.contains(node))
    }

    /// Chooses the best of the spare nodes to join the replicas in `rest`.
    pub(super) fn target(
        &self,
        shard: &ShardView,
        rest: &[NodeId],
        duty: Duty,
        room: Room,
    ) -> Option<NodeId> {
        let spare = self.spare_nodes(&shard.record, duty).filter(|node| !rest.contains(node));
        spare.filter(|node| self.has_room(&shard.record, *node, room)).min_by_key(|node| {
            (
                (self.has_disk_alarm(*node), !self.has_room(&shard.record, *node, Room::Required)),
                self.zone_conflicts(&[rest, &[*node]].concat()),
                (!shard.added.contains(node), shard.removed.contains(node)),
                self.presence(*node),
                self.replica_count(*node),
                *node,
            )
        })
    }

    /// Returns the most replicas that a shard can have on the nodes that stay.
    pub(super) fn copies_max(&self, shard: &ShardView) -> usize {
        shard.wanted().min(self.nodes().filter(|view| view.duty != Duty::Leaving).count()).max(1)
    }

    pub(super) fn copies_min(&self, shard: &ShardView) -> usize {
        COPIES_MIN.min(self.copies_max(shard))
    }

    /// Returns the shard's record with the given replicas, or `None` if the change is not safe. A majority must be alive
    /// before and after it. It must lose no sound replica, or leave a sound majority of at least [`COPIES_MIN`].
    pub(super) fn with_replicas(&self, shard: &ShardView, replicas: Vec<NodeId>) -> Option<ShardRecord> {
        let before = &shard.record;
        if !self.has_majority(&before.replicas) || !self.has_majority(&replicas) {
            return None;
        }
        let enough = self.copies_min(shard).max(replicas.len() / 2 + 1);
        let sound = |replicas: &[NodeId]| self.sound_copies(before.shard, replicas);
        if sound(&replicas) < sound(&before.replicas).min(enough) {
            return None;
        }
        let is_kept = replicas.contains(&before.preferred) && self.is_active(before.preferred);
        let preferred = if is_kept { before.preferred } else { self.best_leader(&replicas)? };
        Some(ShardRecord { shard: before.shard, replicas, preferred })
    }

    pub(super) fn best_leader(&self, replicas: &[NodeId]) -> Option<NodeId> {
        let rank =
            |node: &NodeId| (!self.is_active(*node), !self.is_alive(*node), self.leader_count(*node), *node);
        replicas.iter().copied().min_by_key(rank)
    }
}

impl DiskUsage {
    /// Returns the share of the disk that `bytes` take, in millionths. Like `df`, it leaves out the blocks of the superuser.
    /// A disk with a high alarm threshold counts as fuller than it is.
    fn share(&self, bytes: u64) -> u64 {
        let (capacity, reserved) = (u128::from(self.used) + u128::from(self.free), u128::from(self.reserved));
        let scaled = |percent: u64, whole: u128| {
            (u128::from(bytes) * u128::from(percent * PER_PERCENT)).checked_div(whole)
        };
        // A threshold of most of the disk is an operator's way to stop publishers, and says nothing about space.
        let until_alarm =
            (reserved < capacity / 2).then(|| scaled(ALARM_PERCENT, capacity - reserved)).flatten();
        u64::try_from(scaled(100, capacity).max(until_alarm).unwrap_or_default()).unwrap_or(u64::MAX)
    }

    /// Whether more than `percent` of the disk is in use.
    pub(super) fn exceeds(&self, percent: u64) -> bool {
        self.share(self.used) > percent * PER_PERCENT
    }
}
