//! Tells the broker which shards this node leads.

use tokio::sync::mpsc;
use warren_proto::shard::{AppliedRecord, OpeningState};
use warren_store::Replica;
use warren_types::{ShardId, Term};

use crate::replication::proposer::Proposer;

/// A change in the shards that this node leads.
pub enum Leadership {
    /// This node hosts the shard's queues from now on.
    Elected(ShardLeadership),
    /// This node has stopped hosting the shard, because another node leads, the majority is gone, or a record
    /// was rejected. One term may have several pairs of `Elected` and `Lost`.
    Lost {
        /// The shard.
        shard: ShardId,
        /// The leadership's term.
        term: Term,
    },
}

/// What the leader of a shard needs to host its queues.
pub struct ShardLeadership {
    /// The shard.
    pub shard: ShardId,
    /// The leader's term.
    pub term: Term,
    /// The replica's state, with all entries of earlier terms applied.
    pub opening: OpeningState,
    /// Every record applied after `opening`, in order and without a gap. Bounded: applying waits for the
    /// consumer.
    pub applied: mpsc::Receiver<Vec<AppliedRecord>>,
    /// Proposes records.
    pub proposer: Proposer,
    /// The replica from which messages are loaded.
    pub replica: Replica,
}
