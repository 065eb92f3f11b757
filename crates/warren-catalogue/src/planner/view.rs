//! The facts that the planner decides from.

use std::collections::{BTreeMap, BTreeSet};

use warren_proto::catalogue::{Duty, NodeState, ShardRecord};
use warren_types::{NodeId, ShardId};

use crate::state::Catalogue;

/// Whether a node responds, and for how long it has not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// The node responds.
    Running,
    /// The node was lost, and has just come back. It may vanish again.
    Returning,
    /// The node may only be restarting.
    Unreachable,
    /// The node has been unreachable for so long that nothing waits for it, but it keeps its replicas.
    Failed,
    /// The node has been unreachable for the repair delay.
    Lost,
}

/// The use of a node's disk. Sizes are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The space in use, also by other programs.
    pub used: u64,
    /// The space that the node can still use.
    pub free: u64,
    /// The free space below which the node raises its disk alarm.
    pub reserved: u64,
    /// The size of each replica on the node.
    pub replicas: BTreeMap<ShardId, u64>,
    /// The size of the replicas that were just deleted. The store frees their space later.
    pub deleted: u64,
}

/// What is known about a node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disk {
    /// Space plays no part: the node's release does not report it, or the plan adds no data.
    Unlimited,
    /// The node has not responded.
    Unknown,
    /// The node's last report.
    Measured(DiskUsage),
}

/// The planner's view of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The node's ID.
    pub node: NodeId,
    /// The node's availability zone.
    pub zone: Option<String>,
    /// Whether the node is active, drained or leaving.
    pub duty: Duty,
    /// Whether the node is reachable.
    pub presence: Presence,
    /// Whether the node's replicas count as copies: its store is neither reverted, diverged nor corrupt.
    pub sound: bool,
    /// The shards whose replicas on this node have halted, and so do not count as copies.
    pub halted: Vec<ShardId>,
    /// The node's disk.
    pub disk: Disk,
    /// Whether the node has a disk alarm, and so refuses new replicas.
    pub has_disk_alarm: bool,
}

impl NodeView {
    /// Describes a sound node with unlimited space.
    #[must_use]
    pub fn new(node: &NodeState, is_alive: bool) -> Self {
        Self {
            node: node.id,
            zone: node.zone.clone(),
            duty: node.duty,
            presence: if is_alive { Presence::Running } else { Presence::Unreachable },
            sound: true,
            halted: Vec::new(),
            disk: Disk::Unlimited,
            has_disk_alarm: false,
        }
    }

    /// Whether the node responds.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.presence <= Presence::Returning
    }
}

/// The planner's view of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardView {
    /// Where the replicas should be.
    pub record: ShardRecord,
    /// The number of copies that the shard should have.
    pub copies: u32,
    /// Whether the shard's actual members match its record.
    pub is_settled: bool,
    /// The actual voters of a shard that is not settled. The set is empty if they are unknown.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that an operator has named for a replica.
    pub added: BTreeSet<NodeId>,
    /// The nodes that an operator has named to give up a replica.
    pub removed: BTreeSet<NodeId>,
}

impl ShardView {
    /// Describes a settled shard.
    #[must_use]
    pub fn new(record: ShardRecord, copies: u32) -> Self {
        let none = BTreeSet::new;
        Self { record, copies, is_settled: true, voters: none(), added: none(), removed: none() }
    }

    pub(super) fn wanted(&self) -> usize {
        usize::try_from(self.copies).unwrap_or(usize::MAX).max(1)
    }
}

/// The planner's view of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// The members.
    pub nodes: Vec<NodeView>,
    /// The shards.
    pub shards: Vec<ShardView>,
    /// The cluster's number of copies.
    pub copies: u32,
    /// The number of copies that the cluster was formed with.
    pub initial_copies: u32,
    /// Whether every queue's request has been read, so that no copy that is still wanted can be dropped.
    pub may_shrink: bool,
}

impl ClusterView {
    /// Describes a cluster whose shards are settled, and whose nodes are sound and have unlimited space.
    #[must_use]
    pub fn new(catalogue: &Catalogue, is_alive: impl Fn(NodeId) -> bool) -> Self {
        let shard =
            |record: &ShardRecord| ShardView::new(record.clone(), catalogue.shard_copies(record.shard));
        Self {
            nodes: catalogue.nodes().map(|node| NodeView::new(node, is_alive(node.id))).collect(),
            shards: catalogue.shards().map(shard).collect(),
            copies: catalogue.copies(),
            initial_copies: catalogue.cluster().map_or(1, |cluster| cluster.replication),
            may_shrink: true,
        }
    }

    /// Looks up a node.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|view| view.node == node)
    }

    /// Whether a node is a member and responds.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(NodeView::is_alive)
    }

    /// Whether more than half of the nodes respond.
    pub fn has_majority<'a>(&self, nodes: impl ExactSizeIterator<Item = &'a NodeId>) -> bool {
        let all = nodes.len();
        nodes.filter(|node| self.is_alive(**node)).count() * 2 > all
    }
}
