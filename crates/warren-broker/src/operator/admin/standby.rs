//! The operator interface for a standby cluster and its primary.

use std::time::Duration;

use warren_types::{ShardId, UnixMillis};

pub use warren_proto::standby::{Role, Stage};

/// A cluster's role and the state of its replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyStatus {
    /// This cluster's role. A cluster that was never paired is a primary.
    pub role: Role,
    /// The number of promotions so far, plus one. It is 0 if the cluster was never paired.
    pub epoch: u64,
    /// The progress of replication, as far as this cluster knows.
    pub stage: Stage,
    /// The other cluster, if there is one.
    pub peer: Option<StandbyPeer>,
    /// Whether the two clusters have been in contact during the last few seconds.
    pub is_connected: bool,
    /// The age of `last_cut`.
    pub lag: Option<Duration>,
    /// The time of the last complete cut, by the primary's clock. After a forced promotion it is the cut that was
    /// promoted, until the other cluster has rejoined.
    pub last_cut: Option<UnixMillis>,
    /// The lag above which the primary blocks publishers.
    pub max_lag: Option<Duration>,
    /// The number of groups that still need a snapshot, and the number of all groups.
    pub copying: (u32, u32),
    /// The number of shard snapshots that the standby has started in this epoch.
    pub snapshots: u64,
    /// The compressed bytes that the standby has received in this epoch.
    pub received_bytes: u64,
    /// Why the last attempt to replicate failed, until one succeeds.
    pub error: Option<String>,
}

/// The other cluster of a pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyPeer {
    /// The cluster's name.
    pub name: String,
    /// The addresses of its cluster ports.
    pub addresses: Vec<String>,
    /// An id of the pair that is the same on both clusters, whatever their names and roles.
    pub pair_id: u64,
}

/// What a cluster needs from its operator to pair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PairingOptions {
    /// The addresses at which the other cluster can reach this one. The default is the nodes' advertised addresses.
    pub addresses: Vec<String>,
    /// The lag above which the primary blocks publishers. Only the standby's offer carries it.
    pub max_lag: Option<Duration>,
}

/// The ways in which a standby can be promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// Stop the primary's clients, drain the logs, and swap roles.
    Planned,
    /// Serve from the last complete cut, without the primary.
    Forced,
}

/// The result of comparing both clusters at one cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// The time of the cut.
    pub cut: UnixMillis,
    /// The number of shards that were compared.
    pub shards: u32,
    /// The number of stored messages that were compared.
    pub messages: u64,
    /// Whether the definitions differ.
    pub definitions_differ: bool,
    /// The shards whose contents differ.
    pub differing_shards: Vec<ShardId>,
}
