//! This node's aggregate metrics, whose cost is independent of the number of queues.

use async_trait::async_trait;
use warren_types::ShardId;

pub use crate::client::protocol_counts::ProtocolFigures;
pub use crate::client::sizes::{SIZE_BOUNDS, Sizes};
pub use crate::queues::commits::{COMMIT_BOUNDS_US, Commits};
pub use warren_proto::operate::{ChannelCounts, ExchangeFlow};
pub use warren_queue::{Totals, TotalsByType};
pub use warren_store::StoreMetrics;

/// Sums over what this node serves. Counters begin at 0 when it starts, and never fall.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFigures {
    /// Number of queues that this node serves.
    pub queues: u64,
    /// Sums over these queues.
    pub totals: TotalsByType,
    /// Publishes by size.
    pub published: Sizes,
    /// Channels that have published.
    pub publishers: u64,
    /// What clients of other protocols than AMQP 0-9-1 have done, which is a part of the above.
    pub protocols: Vec<ProtocolFigures>,
    /// How long records take until they are replicated, over all shards that this node led.
    pub commits: Commits,
    /// The same for each shard that it leads.
    pub shard_commits: Vec<(ShardId, Commits)>,
    /// Counters of the log of all shards.
    pub log: StoreMetrics,
}

/// The operator interface for metrics.
#[async_trait]
pub trait Figures: Send + Sync {
    /// This node's figures.
    async fn figures(&self) -> NodeFigures;
    /// What clients of all nodes that answer have published to each exchange, by virtual host and name. An
    /// exchange to which nobody has published is left out.
    async fn exchange_flows(&self) -> Vec<ExchangeFlow>;
    /// The same of this node's clients.
    fn own_exchange_flows(&self) -> Vec<ExchangeFlow>;
}
