//! The options of a node's Raft groups.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use warren_proto::catalogue::AccessPatterns;
use warren_types::{NodeId, QueueId};

/// The first user of a new cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct DefaultUser {
    /// The user's name.
    pub name: String,
    /// The user's password; only its salted hash is proposed.
    pub password: String,
}

impl std::fmt::Debug for DefaultUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DefaultUser").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The options of a node's Raft groups.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// This node's id.
    pub node: NodeId,
    /// The node's incarnation: its start time in Unix milliseconds.
    pub incarnation: u64,
    /// The node's human-readable name.
    pub name: String,
    /// The address at which other nodes reach the node's cluster port, `HOST:PORT`.
    pub advertise: String,
    /// Host and port of the node's HTTP API, for the catalogue.
    pub http_address: Option<String>,
    /// The node's zone.
    pub zone: Option<String>,
    /// The cluster addresses of all founding members, possibly including this node's own. Empty for a
    /// single-node cluster.
    pub seeds: Vec<String>,
    /// The number of fresh nodes that form the cluster.
    pub expect: usize,
    /// Whether peer discovery supplies the seeds ([`RaftNode::set_seeds`](crate::RaftNode::set_seeds)). Until it
    /// does, the node may join a cluster but does not form one.
    pub discovers_seeds: bool,
    /// How long a fresh node waits for a handshake from an existing cluster before it may form a new one. If
    /// zero, the node ignores such handshakes.
    pub bootstrap_wait: Duration,
    /// The number of shards in a new cluster.
    pub shards: u32,
    /// The number of replicas per shard in a new cluster.
    pub replication: u32,
    /// The time after which an unreachable node's replicas are rebuilt. Zero turns that off. Default 15 minutes.
    pub repair_delay: Duration,
    /// The first user of a new cluster.
    pub default_user: DefaultUser,
    /// The first user's tags.
    pub default_user_tags: Vec<String>,
    /// The first user's permissions; `None` grants full access.
    pub default_permissions: Option<AccessPatterns>,
    /// Whether a new cluster starts held.
    pub forms_held: bool,
    /// Whether an earlier run has saved messages of transient queues.
    pub has_saved_messages: bool,
    /// The queues of those messages. This node's start keeps them even if they are auto-delete queues.
    pub saved_queues: BTreeSet<QueueId>,
    /// The directory that keeps this node's replicas from before a shard's recovery.
    pub salvage_directory: PathBuf,
    /// The first virtual host of a new cluster.
    pub default_vhost: String,
    /// The name of a new cluster.
    pub cluster_name: String,
    /// The amount of log data, in bytes, that triggers a checkpoint. Default 16 MiB.
    pub checkpoint_bytes: u64,
    /// Maximum age of the last checkpoint, if anything has changed since. Default 60 s.
    pub checkpoint_interval: Duration,
    /// The interval between full compactions, which remove deleted data from all files. Default 12 hours.
    pub full_compaction_interval: Duration,
    /// The size from which the catalogue is checkpointed in pieces, in the background. Default 4 MiB.
    pub large_catalogue_bytes: u64,
    /// Bytes of log that each group retains for followers that lag slightly. Sixteen times as much is retained for a
    /// follower that has been down for less than two minutes. Default 4 MiB.
    pub keep_log_bytes: u64,
    /// Additional bytes of log, across all groups, that are retained for followers that are receiving a
    /// snapshot, even if the log is already long. Without the entries that arrive during the transfer, those
    /// followers would need one snapshot after another. Each 16 MiB costs one or two open files.
    ///
    /// Default 2 GiB, which is enough to send 10 GiB of messages at 64 MiB per second while 12 MiB per second
    /// arrive.
    pub snapshot_log_retention_bytes: u64,
    /// Rate limit for the outgoing and for the incoming snapshots, in bytes per second; 0 means no limit. Default 64 MiB.
    pub snapshot_bytes_per_s: u64,
    /// Maximum time for which entries are held back from followers that are not needed for a majority, so
    /// that they can be sent in batches. Zero disables the delay. Default 50 ms.
    pub spare_copy_delay: Duration,
    /// Whether this node moves and accepts shards' leadership because of traffic. Default true.
    pub leader_locality: bool,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            node: NodeId(1),
            incarnation: 1,
            name: "warren".to_owned(),
            advertise: "127.0.0.1:25672".to_owned(),
            http_address: None,
            zone: None,
            seeds: Vec::new(),
            expect: 1,
            discovers_seeds: false,
            bootstrap_wait: Duration::ZERO,
            shards: 16,
            replication: 3,
            repair_delay: warren_catalogue::planner::DEFAULT_REPAIR_DELAY,
            default_user: DefaultUser { name: "guest".to_owned(), password: "guest".to_owned() },
            default_user_tags: vec!["administrator".to_owned()],
            default_permissions: None,
            forms_held: false,
            has_saved_messages: false,
            saved_queues: BTreeSet::new(),
            salvage_directory: PathBuf::from("salvage"),
            default_vhost: "/".to_owned(),
            cluster_name: "warren".to_owned(),
            checkpoint_bytes: 16 << 20,
            large_catalogue_bytes: 4 << 20,
            checkpoint_interval: Duration::from_secs(60),
            full_compaction_interval: Duration::from_secs(12 * 3600),
            keep_log_bytes: 4 << 20,
            snapshot_log_retention_bytes: 2 << 30,
            snapshot_bytes_per_s: 64 << 20,
            spare_copy_delay: Duration::from_millis(50),
            leader_locality: true,
        }
    }
}
