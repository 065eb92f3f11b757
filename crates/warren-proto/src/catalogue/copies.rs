//! The numbers of copies that queues ask for, and what the metadata leader has decided about placement.

use warren_types::{NodeId, QueueId, ShardId};

use crate::generated::catalogue as pb;

/// The metadata leader's decisions that its successors continue from, and that every node reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementRecord {
    /// The shards that have more copies than the cluster's number, ordered by id.
    pub copies: Vec<ShardCopies>,
    /// The nodes that have been unreachable for long, ordered by id.
    pub absences: Vec<Absence>,
    /// The nodes whose disks are too full for new queues, ordered by id.
    pub full_nodes: Vec<NodeId>,
    /// The shards that have lost their majority, ordered by id.
    pub unavailable: Vec<ShardId>,
}

/// A shard's number of copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCopies {
    /// The shard.
    pub shard: ShardId,
    /// The number.
    pub copies: u32,
}

/// How long a node has been unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    /// The node.
    pub node: NodeId,
    /// The time in which a metadata leader with a majority could not reach it, in milliseconds.
    pub absent_ms: u64,
}

/// An operator's number of copies for a queue. It replaces the initial size in the queue's arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueCopies {
    /// The queue.
    pub queue: QueueId,
    /// The number.
    pub copies: u32,
    /// The nodes that should get a replica when the queue's shard grows.
    pub added: Vec<NodeId>,
    /// The nodes that should give up a replica when the queue's shard shrinks.
    pub removed: Vec<NodeId>,
}

/// The requests for copies that a release has accepted and ignored. They wait for an operator's approval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OlderRequests {
    /// The highest id of a queue whose arguments wait.
    pub last_queue: QueueId,
    /// The policies that wait.
    pub policies: Vec<OlderPolicy>,
}

/// A policy's request for copies. Another number makes it a new request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OlderPolicy {
    /// The policy's virtual host.
    pub vhost: String,
    /// The policy's name.
    pub name: String,
    /// Whether it is an operator policy.
    pub operator: bool,
    /// The number.
    pub copies: u32,
}

wire_structs! {
    PlacementRecord <=> pb::Placement { copies, absences, full_nodes, unavailable }
    ShardCopies <=> pb::ShardCopies { shard, copies }
    Absence <=> pb::Absence { node, absent_ms }
    QueueCopies <=> pb::QueueCopies { queue, copies, added, removed }
    OlderRequests <=> pb::OlderRequests { last_queue, policies }
    OlderPolicy <=> pb::OlderPolicy { vhost, name, operator, copies }
}
