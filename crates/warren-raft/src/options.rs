//! The options of a node's Raft groups.

use std::time::Duration;

use warren_proto::catalogue::AccessPatterns;
use warren_types::NodeId;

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
    /// This node.
    pub node: NodeId,
    /// Numbers the node's starts: milliseconds since 1970 at this one.
    pub incarnation: u64,
    /// The node's name, for people.
    pub name: String,
    /// The address at which other nodes reach the node's cluster port, `HOST:PORT`.
    pub advertise: String,
    /// Host and port of the node's HTTP API, for the catalogue.
    pub http_address: Option<String>,
    /// The node's zone.
    pub zone: Option<String>,
    /// The cluster ports of all first members, possibly including this node's. Empty: a cluster of one.
    pub seeds: Vec<String>,
    /// The number of fresh nodes that form the cluster.
    pub expect: usize,
    /// Whether peer discovery supplies the seeds ([`RaftNode::set_seeds`](crate::RaftNode::set_seeds)). Until it
    /// does, the node may join a cluster but does not form one.
    pub discovers_seeds: bool,
    /// How long a blank node waits for a greeting from an existing cluster before it may form a new one. With
    /// zero it ignores such greetings.
    pub bootstrap_wait: Duration,
    /// Shards of a new cluster.
    pub shards: u32,
    /// Replicas of each shard of a new cluster.
    pub replication: u32,
    /// The first user of a new cluster.
    pub default_user: DefaultUser,
    /// The first user's tags.
    pub default_user_tags: Vec<String>,
    /// The first user's permissions; `None` grants full access.
    pub default_permissions: Option<AccessPatterns>,
    /// The first virtual host of a new cluster.
    pub default_vhost: String,
    /// The name of a new cluster.
    pub cluster_name: String,
    /// A checkpoint is made when so many bytes of log came since the last. Default 16 MiB.
    pub checkpoint_bytes: u64,
    /// A checkpoint is made when the last is so old and something has changed. Default 60 s.
    pub checkpoint_interval: Duration,
    /// Bytes of log that a purge leaves for followers that are a little behind. Default 4 MiB for each group;
    /// sixteen times as much stays while one of them has been away for less than two minutes.
    pub keep_log_bytes: u64,
    /// Bytes of log that are kept in addition for followers that get a snapshot, of all groups together, even
    /// if the store's log is long already: without the entries that arrive while it is sent, they would need
    /// another snapshot, and so on. Each 16 MiB are an open file, or two. Default 2 GiB: enough for 10 GiB of
    /// messages, sent at 64 MiB a second, while 12 MiB a second arrive.
    pub spared_log_bytes: u64,
    /// Most bytes a second that this node sends of whole replicas, to nodes that they move to or that are
    /// rebuilt; 0 is no limit. Default 64 MiB.
    pub snapshot_bytes_per_s: u64,
    /// How much later than a majority the other replicas of a shard may get an entry, so that many travel together;
    /// zero: at once. Default 50 ms.
    pub spare_copy_delay: Duration,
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
            default_user: DefaultUser { name: "guest".to_owned(), password: "guest".to_owned() },
            default_user_tags: vec!["administrator".to_owned()],
            default_permissions: None,
            default_vhost: "/".to_owned(),
            cluster_name: "warren".to_owned(),
            checkpoint_bytes: 16 << 20,
            checkpoint_interval: Duration::from_secs(60),
            keep_log_bytes: 4 << 20,
            spared_log_bytes: 2 << 30,
            snapshot_bytes_per_s: 64 << 20,
            spare_copy_delay: Duration::from_millis(50),
        }
    }
}
