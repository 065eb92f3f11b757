//! The numbers of the log formats. A format covers all data that nodes store and replicate.

/// The newest format that this build supports.
pub const LOG_FORMAT: u32 = 12;

/// The oldest format in which this build serves clients, which is that of the previous release. It opens data of all
/// older formats.
pub const MINIMUM_LOG_FORMAT: u32 = 11;

/// How to upgrade a cluster that is below [`MINIMUM_LOG_FORMAT`].
pub const UPGRADE_STEPS: &str = "either run 0.4.0 on every node and `warren upgrade finalize` before you upgrade further, or \
                                 stop all nodes and start the new version on each; see docs/reference/upgrading.md";

// Stored data has the numbers below, so they must never change.

/// The format that added the policy keys for deduplication.
pub const DEDUPLICATION_POLICIES: u32 = 2;
/// The format that added the event exchange.
pub const EVENT_EXCHANGE: u32 = 6;
/// The format that added message groups, delivery rates, message keys and stored retry delays.
pub const GROUPS: u32 = 7;
/// The format that lets a running cluster add shards.
pub const ADDED_SHARDS: u32 = 8;
/// The format that added standby clusters.
pub const STANDBY: u32 = 9;
/// The format of release 0.3.0, which added RabbitMQ's routing rules, histories, publish limits and held clusters.
pub const RELEASE_0_3: u32 = 10;
/// The format of release 0.4.0, which added preconditions, slots and altered queues.
pub const RELEASE_0_4: u32 = 11;
