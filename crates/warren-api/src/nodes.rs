//! Nodes and shards.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::overview::{Capability, WebContext};
use crate::stats::{ChurnRates, Rate};

objects! {
    /// A cluster member. The process statistics of an unreachable node are 0.
    pub struct Node {
        /// The node's name.
        pub name: String,
        /// The node's ID in hexadecimal.
        pub node_id: String,
        /// The address for inter-node traffic.
        pub address: String,
        /// The node type. Always `disc`.
        #[serde(rename = "type")]
        pub kind: String,
        /// Whether the responding node is connected to this one.
        pub running: bool,
        /// Whether `duty` is anything other than `full`.
        pub being_drained: bool,
        /// The node's role: `full` in normal operation, `drained`, or `leaving` while it is being removed.
        pub duty: String,
        /// The availability zone.
        pub zone: Option<String>,
        /// Whether the node leads the metadata group.
        pub metadata_leader: bool,
        /// Whether the node votes in the metadata group.
        pub metadata_voter: bool,
        /// Number of shards that the node leads.
        pub shards_led: u64,
        /// Number of shard replicas on the node.
        pub replicas: u64,
        /// Number of the node's shards whose membership is changing, or that have yet to leave the node.
        pub moving: u64,
        /// Whether the node has saved messages of transient queues at a stop, and has not returned all of them.
        pub has_saved_messages: bool,
        /// The node's current health issues.
        pub troubles: Vec<HealthIssue>,
        /// Running nodes that this node cannot reach.
        pub partitions: Vec<String>,
        /// The process ID.
        pub os_pid: String,
        /// Milliseconds since the node started, capped at 2^32 - 1.
        pub uptime: u64,
        /// Number of CPU cores.
        pub processors: u64,
        /// Open file descriptors.
        pub fd_used: u64,
        /// The rate of change of `fd_used`, and its history if requested.
        pub fd_used_details?: Rate,
        /// Maximum number of file descriptors.
        pub fd_total: u64,
        /// Number of client connections.
        pub sockets_used: u64,
        /// The rate of change of `sockets_used`, and its history if requested.
        pub sockets_used_details?: Rate,
        /// The same as `fd_total`.
        pub sockets_total: u64,
        /// Resident memory in bytes.
        pub mem_used: u64,
        /// The rate of change of `mem_used`, and its history if requested.
        pub mem_used_details?: Rate,
        /// The memory alarm threshold in bytes.
        pub mem_limit: u64,
        /// Whether the memory alarm is in effect.
        pub mem_alarm: bool,
        /// How memory usage is measured. Always `rss`.
        pub mem_calculation_strategy: String,
        /// Free disk space in bytes.
        pub disk_free: u64,
        /// The rate of change of `disk_free`, and its history if requested.
        pub disk_free_details?: Rate,
        /// The disk alarm threshold in bytes.
        pub disk_free_limit: u64,
        /// Whether the disk alarm is in effect.
        pub disk_free_alarm: bool,
        /// The RabbitMQ plugins whose features the node provides.
        pub enabled_plugins: Vec<String>,
        /// The supported exchange types.
        pub exchange_types: Vec<Capability>,
        /// The SASL mechanisms.
        pub auth_mechanisms: Vec<Capability>,
        /// The node's HTTP listeners. Reported only for the responding node.
        pub contexts: Vec<WebContext>,
        /// The RabbitMQ version that Warren is compatible with.
        pub rabbitmq_version: String,
        /// A list with a single entry, from which older clients read the version.
        pub applications: Vec<Application>,
        /// The TLS library.
        pub crypto_lib_version: String,
        /// Included for compatibility with RabbitMQ. Always `none`.
        pub erlang_version: String,
        /// Included for compatibility with RabbitMQ. Always `none`.
        pub erlang_full_version: String,
        /// The mode of rate statistics. Always `basic`.
        pub rates_mode: String,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub run_queue: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub proc_used: u64,
        /// RabbitMQ's default limit on Erlang processes, which strict clients expect.
        pub proc_total: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub net_ticktime: u64,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub log_files: Vec<String>,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub config_files: Vec<String>,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub cluster_links: Vec<Value>,
        /// Reads from files, including those that the page cache served.
        pub io_read_count: u64,
        /// The rate of change of `io_read_count`.
        pub io_read_count_details: Rate,
        /// Bytes read from the disk.
        pub io_read_bytes: u64,
        /// The rate of change of `io_read_bytes`.
        pub io_read_bytes_details: Rate,
        /// Writes to the write-ahead log.
        pub io_write_count: u64,
        /// The rate of change of `io_write_count`.
        pub io_write_count_details: Rate,
        /// Bytes written to the disk.
        pub io_write_bytes: u64,
        /// The rate of change of `io_write_bytes`.
        pub io_write_bytes_details: Rate,
        /// Syncs of the write-ahead log.
        pub io_sync_count: u64,
        /// The rate of change of `io_sync_count`.
        pub io_sync_count_details: Rate,
        /// The mean duration of recent log writes including their syncs, rounded to whole milliseconds.
        pub io_sync_avg_time: f64,
        /// Always 0, because Warren has no garbage collector.
        pub gc_num: u64,
        /// The rate of change of `gc_num`.
        pub gc_num_details: Rate,
        /// Always 0, because Warren has no garbage collector.
        pub gc_bytes_reclaimed: u64,
        /// The rate of change of `gc_bytes_reclaimed`.
        pub gc_bytes_reclaimed_details: Rate,
        /// The node's connection, channel and queue churn.
        #[serde(flatten)]
        pub churn: ChurnRates,
    }

    /// A health issue of a node.
    pub struct HealthIssue {
        /// The kind of issue, such as `low_disk`, `low_memory`, `slow_disk`, `slow_node` or `cut_off`.
        pub kind: String,
        /// When the issue began, as Unix time in milliseconds.
        pub since: u64,
        /// Whether the issue blocks publishers.
        pub stops_publishers: bool,
        /// A description for operators.
        pub text: String,
    }

    /// An Erlang application, as RabbitMQ lists it.
    pub struct Application {
        /// The application's name.
        pub name: String,
        /// A short description.
        pub description: String,
        /// The application's version.
        pub version: String,
    }

    /// A Raft group: a shard or the metadata group.
    pub struct Shard {
        /// The shard's number, or `metadata`.
        pub name: String,
        /// The shard's number. Null for the metadata group.
        pub shard: Option<u32>,
        /// The leader, if there is one.
        pub leader: Option<String>,
        /// The nodes that have a replica, or will have one when the current move ends.
        pub members: Vec<String>,
        /// The preferred leader.
        pub preferred: Option<String>,
        /// The Raft term of the responding node's replica, or 0 if it has none.
        pub term: u64,
        /// The last log index of the responding node's replica.
        pub last_log: Option<u64>,
        /// The last applied index of the responding node's replica.
        pub applied: Option<u64>,
        /// Whether the group's membership is stable. False during a membership change.
        pub settled: bool,
        /// The replication lag in log entries, by node. Empty if the leader did not report it.
        pub lag: BTreeMap<String, u64>,
        /// Number of queues in the shard. Null for the metadata group.
        pub queues: Option<u64>,
        /// The estimated disk space of one copy, in bytes. Null for the metadata group, or if no replica reported it.
        pub bytes: Option<u64>,
        /// Publishes and deliveries per second. Null for the metadata group, or if the leader did not report it.
        pub load: Option<f64>,
        /// Number of voters that are running and sound.
        pub copies: u64,
        /// The number of copies that the group should have, as far as there are nodes.
        pub wanted_copies: u64,
        /// The nodes that vote now. During a move, they differ from `members`.
        pub voters: Vec<String>,
        /// The voters that do not count as copies, because they are unreachable or unsound.
        pub unsound: Vec<String>,
        /// The replica move in progress, if there is one.
        #[serde(rename = "move")]
        pub replica_move: Option<ReplicaMove>,
    }

    /// A change of the nodes that store a shard.
    pub struct ReplicaMove {
        /// The nodes that lose their replica. Empty if the shard only gains copies.
        pub from: Vec<String>,
        /// The nodes that receive a replica. Empty if the shard only loses copies.
        pub to: Vec<String>,
        /// The estimated share of the shard that the slowest node in `to` has received, from 0 to 99. Null if it is unknown,
        /// or if `to` is empty.
        pub progress_percent: Option<u64>,
    }

    /// Settings that replace a node's configured ones until it restarts. Absent fields stay unchanged.
    pub struct NodeSettings {
        /// The log level: `error`, `warn`, `info`, `debug`, `trace`, or one of RabbitMQ's.
        pub log_level?: String,
        /// The memory watermark in bytes. 0 raises the alarm.
        pub memory_high_watermark?: u64,
        /// The memory watermark as a fraction of the host's or cgroup's memory. 0 raises the alarm.
        pub memory_high_watermark_relative?: f64,
        /// The disk limit in bytes. 0 disables the alarm.
        pub disk_free_limit?: u64,
        /// The disk limit as a multiple of the host's or cgroup's memory.
        pub disk_free_limit_relative?: f64,
    }

    /// The secret that a cluster without credentials has generated.
    pub struct ClusterSecret {
        /// The content of a new node's `cluster_secret_file`.
        pub secret: String,
    }

    /// A host that a node's certificate may name, besides the seeds and members.
    pub struct AdmittedHost {
        /// The host name or IP address.
        pub host: String,
    }

    /// A request for more shards.
    pub struct ShardCount {
        /// The total number of shards that the cluster should have. It cannot be lowered.
        pub count: u32,
    }

    /// A request for another number of replicas.
    pub struct ReplicaCount {
        /// The number of replicas that every shard should have, from 1 to 9.
        pub count: u32,
    }

    /// A change of the number of replicas that a queue asks for. It has exactly one of these fields.
    pub struct QueueReplicasRequest {
        /// The queue asks for at least this many.
        pub count?: u32,
        /// The queue asks for one more, which this node gets if the placement allows.
        pub add?: String,
        /// The queue asks for one fewer, which this node gives up if the placement allows.
        pub remove?: String,
    }

    /// Login counters for one protocol, or for one protocol, address and user.
    pub struct AuthAttempts {
        /// The protocol.
        pub protocol: String,
        /// Total number of login attempts.
        pub auth_attempts: u64,
        /// Failed attempts.
        pub auth_attempts_failed: u64,
        /// Successful attempts.
        pub auth_attempts_succeeded: u64,
        /// The client's address.
        pub remote_address?: String,
        /// The user name that the client sent.
        pub username?: String,
    }
}

/// A node's memory usage.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeMemory {
    /// The usage by category.
    pub memory: Memory,
}

/// Memory usage, if the node responded.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Memory {
    /// The usage in each of RabbitMQ's categories, in bytes or percent. Warren reports all memory as
    /// `other_proc`.
    Breakdown {
        /// The sum of all categories.
        total: MemoryTotal,
        /// How memory is measured. Absent for percentages.
        #[serde(skip_serializing_if = "Option::is_none")]
        strategy: Option<String>,
        /// The usage by category.
        #[serde(flatten)]
        categories: BTreeMap<String, u64>,
    },
    /// The string `not_available`, if the node did not respond.
    NotAvailable(String),
}

/// A node's total memory usage.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum MemoryTotal {
    /// The total in bytes.
    Bytes {
        /// Resident memory.
        rss: u64,
        /// The same as `rss`.
        erlang: u64,
        /// The same as `rss`.
        allocated: u64,
    },
    /// The total in percent. Always 100.
    Percent(u64),
}
