//! Validates an operator's request for more shards, and builds the command that adds them.
//!
//! Existing queues stay on their shards, because the catalogue stores each queue's shard and never computes it.

use warren_proto::catalogue::Command;
use warren_types::{AmqpError, NodeId, ReplyCode, ShardId};

use crate::names::amqp_error;
use crate::planner::{ClusterView, place_new_shards};
use crate::state::Catalogue;

/// Maximum number of shards that an operator can request. Every node keeps a session open with every shard.
pub const SHARD_COUNT_MAX: u32 = 1024;

impl Catalogue {
    /// Returns the number of shards, which is also the highest shard id.
    #[must_use]
    pub fn shard_count(&self) -> u32 {
        self.shards.last_key_value().map_or(0, |(shard, _)| shard.0)
    }

    /// Returns the command that raises the number of shards to `total`, or `None` if the cluster has that many.
    /// `is_alive` reports whether a node is reachable.
    ///
    /// # Errors
    /// Returns a 406 error that names the cause if `total` is below the current count or above [`SHARD_COUNT_MAX`],
    /// if a node has never started, or if too few nodes are reachable.
    pub fn plan_shards(
        &self,
        total: u32,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> Result<Option<Command>, AmqpError> {
        let count = self.shard_count();
        if total == count {
            return Ok(None);
        }
        if total < count {
            return Err(refusal(format!(
                "cannot lower the shard count from {count} to {total}: shards cannot be removed"
            )));
        }
        if total > SHARD_COUNT_MAX {
            return Err(refusal(format!("a cluster can have at most {SHARD_COUNT_MAX} shards, not {total}")));
        }
        self.check_nodes_support_new_shards()?;
        let view = ClusterView::new(self, is_alive);
        match place_new_shards(&view, (count + 1..=total).map(ShardId)) {
            Some(new) => Ok(Some(Command::AddShards(new))),
            None => {
                Err(refusal("cannot add shards: too few nodes are reachable to form a majority".to_owned()))
            }
        }
    }
}

fn refusal(text: String) -> AmqpError {
    amqp_error(ReplyCode::PreconditionFailed, text)
}
