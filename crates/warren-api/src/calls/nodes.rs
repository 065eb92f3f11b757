//! Calls about a node's process, status and files.

use warren_types::{NodeId, ShardId};

use super::counters::{DiskCounts, Traffic};

call_types! {
    /// Gets the statistics of a node's process and host.
    pub struct GetProcessStats {}

    /// Statistics of a node's process and host; 0 where the system does not report a value.
    #[derive(Copy, Eq)]
    pub struct ProcessStats {
        /// The process id.
        pub process_id: u32,
        /// Milliseconds since the node started.
        pub uptime_ms: u64,
        /// Memory in use, in bytes.
        pub resident_bytes: u64,
        /// Total memory of the machine or the cgroup, in bytes.
        pub memory_bytes: u64,
        /// Memory usage at which publishers are blocked.
        pub memory_limit: u64,
        /// Open files and sockets.
        pub open_files: u64,
        /// The limit on open files and sockets.
        pub open_files_max: u64,
        /// Number of CPUs.
        pub processors: u32,
        /// Free bytes on the disk of the data directory.
        pub disk_free: u64,
        /// Free disk space at which publishers are blocked, in bytes.
        pub disk_limit: u64,
        /// Number of client connections.
        pub connections: u64,
        /// Disk activity since the process started.
        pub disk: DiskCounts,
        /// The traffic of the node's clients since it started.
        pub traffic: Traffic,
    }

    /// Gets a node's status.
    pub struct GetNodeStatus {}

    /// A node's open listeners, and the replication lag in the groups that it leads.
    #[derive(Eq)]
    pub struct NodeStatus {
        /// The protocols of the open listeners, as RabbitMQ names them.
        pub protocols: Vec<String>,
        /// The lag of each replica.
        pub lags: Vec<ReplicaLag>,
        /// Whether the node refuses clients because of its cluster's role.
        pub refuses_clients: bool,
        /// The problems that only this node can detect, each as JSON.
        pub findings: Vec<String>,
        /// Where the node's clients have recently published unroutable messages.
        pub unroutable: Vec<UnroutableRoute>,
    }

    /// How far a replica is behind its leader.
    #[derive(Copy, Eq)]
    pub struct ReplicaLag {
        /// The shard, or `None` for the metadata group.
        pub shard: Option<ShardId>,
        /// The replica's node.
        pub node: NodeId,
        /// The lag in log entries.
        pub entries: u64,
    }

    /// Lists a node's replicas of shards.
    pub struct GetReplicaReports {
        /// Whether to estimate their sizes.
        pub with_sizes: bool,
    }

    /// A node's replica of a shard.
    pub struct ReplicaReport {
        /// The shard's number.
        pub shard: u32,
        /// Whether the replica leads the shard.
        pub is_leader: bool,
        /// The replica's term.
        pub term: u64,
        /// The replica's last log index.
        pub last_log: u64,
        /// The voters, according to the replica's log.
        pub voters: Vec<NodeId>,
        /// The replica's estimated size, if it was requested and the store responded.
        pub bytes: Option<u64>,
        /// The bytes that the replica has received of its latest snapshot.
        pub snapshot_bytes: u64,
        /// The publishes and deliveries per [`PERIOD_MS`](warren_types::rates::PERIOD_MS), if the node serves the shard.
        pub load: Option<u64>,
    }

    /// An exchange and a routing key with which the node's clients have recently published unroutable messages.
    #[derive(Eq)]
    pub struct UnroutableRoute {
        /// The exchange's virtual host.
        pub vhost: String,
        /// The exchange's name; empty for the default exchange.
        pub exchange: String,
        /// The routing key.
        pub routing_key: String,
        /// The number of messages.
        pub messages: u64,
        /// The name of a connection that has published them; empty for the HTTP API.
        pub connection: String,
        /// The name that the client has given to that connection.
        pub user_provided_name: Option<String>,
        /// The connection's user.
        pub user: String,
    }

    /// Lists the shovels and federation links that run on a node. Each is a JSON document in the format of `warren-links`.
    pub struct GetLinkReports {}

    /// Starts a full compaction of a node's files unless the node knows this id, and reports the progress.
    pub struct Compact {
        /// A number that the operator's client has chosen.
        pub id: u64,
    }

    /// The response to [`Compact`].
    pub struct Compacted {
        /// Whether the compaction has ended.
        pub is_finished: bool,
        /// Why it has failed, or nothing.
        pub failure: String,
    }
}
