//! Events that notify the broker when this node gains or loses leadership of a shard.

use tokio::sync::mpsc;
use warren_proto::shard::{AppliedRecord, OpeningState};
use warren_store::Replica;
use warren_types::{ShardId, Term};

use crate::election::term_probe::TermProbe;
use crate::replication::proposer::Proposer;

/// A change in the shards that this node leads.
pub enum Leadership {
    /// This node has become the shard's leader and must start hosting its queues.
    Elected(ShardLeadership),
    /// This node has stopped hosting the shard, because another node became the leader, quorum was lost, or a
    /// record was rejected. One term may have several pairs of `Elected` and `Lost`.
    Lost {
        /// The shard.
        shard: ShardId,
        /// The term in which this node was the leader.
        term: Term,
    },
}

/// The state and handles that a shard's leader needs to host its queues.
pub struct ShardLeadership {
    /// The shard.
    pub shard: ShardId,
    /// The leader's term.
    pub term: Term,
    /// The replica's state, with all entries of earlier terms applied.
    pub opening: OpeningState,
    /// Receives every record applied after `opening`, in order and without gaps. The channel is bounded, so a
    /// slow receiver blocks the state machine.
    pub applied: mpsc::Receiver<Vec<AppliedRecord>>,
    /// Proposes records.
    pub proposer: Proposer,
    /// Confirms that this node still leads.
    pub probe: TermProbe,
    /// The replica from which messages are loaded.
    pub replica: Replica,
}
