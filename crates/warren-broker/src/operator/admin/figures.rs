//! This node's aggregate metrics, whose cost is independent of the number of queues.

use warren_types::{QueueHost, ShardId};

pub use crate::connections::delivery_counts::ConsumerMetrics;
pub use crate::connections::protocol_counts::ProtocolMetrics;
pub use crate::connections::sizes::{SIZE_BOUNDS, Sizes};
pub use crate::connections::vhost_counts::Usage;
pub use crate::limits::quota::QuotaStatus;
pub use crate::queues::commits::{COMMIT_BOUNDS_US, CommitLatencies};
pub use warren_api::calls::{ChannelCounts, ExchangeFlow, VhostFlow};
pub use warren_queue::{DeathsByReason, Totals, TotalsByType, WaitTimes};
pub use warren_store::StoreMetrics;

/// Totals for the queues and clients that this node serves. Counters are 0 when the node starts and never
/// decrease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeMetrics {
    /// The hosts that run on this node.
    pub hosts: Vec<QueueHost>,
    /// Totals for the queues that this node serves, by queue type.
    pub totals: TotalsByType,
    /// The histogram of published message sizes.
    pub published: Sizes,
    /// Number of channels that have published.
    pub publishers: u64,
    /// The client traffic of each protocol other than AMQP 0-9-1.
    pub protocols: Vec<ProtocolMetrics>,
    /// The consumers and deliveries of each protocol. Those of the stream protocol are not counted here.
    pub consumers: Vec<ConsumerMetrics>,
    /// Number of messages delivered over the stream protocol.
    pub stream_delivered: u64,
    /// The commit latency across all shards that this node has led.
    pub commits: CommitLatencies,
    /// The commit latency of each shard that this node currently leads.
    pub shard_commits: Vec<(ShardId, CommitLatencies)>,
    /// The time from arrival to first delivery, across all queues that this node has served.
    pub waits: WaitTimes,
    /// Metrics for the log that all shards share.
    pub log: StoreMetrics,
    /// The number of shards whose leadership this node has moved away, by reason.
    pub leader_moves: Vec<(&'static str, u64)>,
    /// The traffic of this node's connections, including closed ones.
    pub usage: Usage,
    /// The part of `totals` that belongs to transient queues.
    pub transient: Totals,
}
