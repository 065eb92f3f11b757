//! The restart of a shard that has lost its majority.

use warren_types::{Generation, NodeId, ShardId};

use crate::generated::catalogue as pb;

/// The restart of a shard from one node's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardRecovery {
    /// The shard.
    pub shard: ShardId,
    /// The generation that the recovery starts. Replicas of earlier ones never serve again.
    pub generation: Generation,
    /// The node whose copy is used.
    pub node: NodeId,
    /// Whether that node has stored the start of the generation.
    pub is_finished: bool,
}

wire_structs! {
    ShardRecovery <=> pb::ShardRecovery { shard, generation, node, is_finished }
}
