//! A node's settings and their defaults.

use std::net::SocketAddr;
use std::path::PathBuf;

use warren_proto::catalogue::AccessPatterns;
use warren_tls::cluster::{Credentials, Encryption};
use warren_types::{DeduplicationScope, HeaderInterceptor};

use super::links::LinkLimits;

/// The cluster name that is used if none was configured when the cluster was formed.
pub const DEFAULT_CLUSTER_NAME: &str = "warren";

/// A node's settings.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// The directory for all data that must survive a restart.
    pub data_dir: PathBuf,
    /// The authentication backends. Default only the internal user database.
    pub auth: warren_auth::Backends,
    /// The node's name, shown in listings; unique in the cluster.
    pub node_name: String,
    /// The address on which the node listens for its peers. Default `[::]:25672`.
    pub cluster_listen: SocketAddr,
    /// The address at which peers reach `cluster_listen`, as `host:port`.
    pub cluster_advertise: String,
    /// This node's availability zone. A shard's replicas are spread across zones.
    pub zone: Option<String>,
    /// The credentials that nodes use to authenticate each other. Default none, in which case every client of
    /// `cluster_listen` is trusted until the cluster has generated a secret.
    pub cluster_credentials: Credentials,
    /// Whether traffic between nodes is encrypted once they have authenticated each other. Default always.
    pub cluster_encryption: Encryption,
    /// Whether `cluster_listen` is beyond loopback without credentials or `cluster_insecure`. The cluster then generates
    /// a secret.
    pub is_cluster_port_exposed: bool,
    /// The cluster addresses of the founding members. Empty for a single node.
    pub seeds: Vec<String>,
    /// The number of nodes that form the cluster at its first start.
    pub expect: usize,
    /// Whether `seeds` and `expect` come from peer discovery. If so, the node does not form a cluster until
    /// discovery has provided them.
    pub discovers_seeds: bool,
    /// How long a node without data waits to be contacted by an existing cluster before it forms a new one.
    pub bootstrap_wait_ms: u64,
    /// Whether a new cluster is held until it becomes a standby.
    pub standby: bool,
    /// The number of shards in a new cluster. Default 16.
    pub shards: u32,
    /// The number of replicas per shard in a new cluster. Default 3.
    pub replication_factor: u32,
    /// Whether a setting gives `replication_factor`, so that its user expects the cluster to have that number.
    pub is_replication_factor_explicit: bool,
    /// The time after which an unreachable node's replicas are rebuilt, in seconds. 0 turns that off. Default 900.
    pub repair_delay_s: u64,
    /// The name of the user that a new cluster is created with. Default `guest`, with password `guest`.
    pub default_user: String,
    /// The default user's password.
    pub default_password: String,
    /// The default user's tags. Default `administrator`.
    pub default_user_tags: Vec<String>,
    /// The default user's permissions in the default virtual host. Default `None`, which grants full access.
    pub default_permissions: Option<AccessPatterns>,
    /// The queue type for virtual hosts that have no default of their own. Default `None`, which means
    /// classic.
    pub default_queue_type: Option<&'static str>,
    /// Whether clients of this node may declare an existing quorum queue as a classic queue. Default false.
    pub relaxed_checks_on_redeclaration: bool,
    /// The cluster's name, unless the global parameter `cluster_name` is set. Default none.
    pub cluster_name: Option<String>,
    /// The virtual host that a new cluster is created with. Default `/`.
    pub default_vhost: String,
    /// The topic exchange of MQTT clients, whose topic permissions protect their queues. Default `amq.topic`.
    pub mqtt_exchange: String,
    /// The user name and password for SASL ANONYMOUS logins. If `None`, the mechanism is not offered. Default
    /// guest / guest.
    pub anonymous_login: Option<(String, String)>,
    /// Whether clients may log in with a certificate. Only listings use this; the gateway enforces it. Default false.
    pub certificate_login: bool,
    /// Whether `guest` may log in only from a loopback address. Default true.
    pub guest_loopback_only: bool,
    /// Whether `guest` is instead restricted to nearby addresses, and only while it has its default password. Default false.
    pub guest_private_networks: bool,
    /// Other users that may log in only from a loopback address. Default none.
    pub loopback_users: Vec<String>,
    /// The SASL mechanisms that AMQP clients may use. Default all.
    pub auth_mechanisms: Mechanisms,
    /// Maximum size of a message body. Default 16 MiB.
    pub max_message_size_bytes: u64,
    /// When an incoming message gets the time of its arrival. Default never.
    pub set_header_timestamp: HeaderInterceptor,
    /// When an incoming message gets this node's name. Default never.
    pub set_header_routing_node: HeaderInterceptor,
    /// How long a client may hold a delivery before it is requeued, in milliseconds, unless the queue sets
    /// `x-consumer-timeout`. 0 means no limit. Default 1,800,000.
    pub consumer_timeout_ms: u64,
    /// The deduplication scope of queues that are declared through this node. By default, their arguments decide.
    pub deduplication_scope: Option<DeduplicationScope>,
    /// The hosts and files that shovels and federation links on this node may access. Default all.
    pub link_limits: LinkLimits,
    /// Maximum number of client connections. Default 100,000.
    pub max_connections: usize,
    /// Maximum number of connections on the cluster port. Each peer uses two, and a third during a handshake. Default 2048.
    pub cluster_connections_max: usize,
    /// Maximum number of files that RocksDB keeps open. Default 512.
    pub store_open_files: i32,
    /// Rate limit for snapshots in each direction, in bytes per second; 0 means no limit. Default 64 MiB.
    pub snapshot_bytes_per_s: u64,
    /// Total size of the in-memory cache of ready messages for the shards that this node leads. Default 128 MiB.
    pub cache_bytes: u64,
    /// Maximum group commit delay for publishes to durable queues, in milliseconds. The delay is suspended
    /// while it slows publishers down. Default 2.
    pub commit_delay_ms: u64,
    /// Maximum replication delay for followers that are not needed for a quorum, in milliseconds. The delay
    /// lets those followers batch their writes. Default 50.
    pub spare_copy_delay_ms: u64,
    /// Whether shards' leaders move towards their traffic and are balanced by load. Default true.
    pub leader_locality: bool,
    /// How long a graceful shutdown waits for clients and leadership transfers, in milliseconds. Default 20,000.
    pub shutdown_timeout_ms: u64,
    /// Minimum free space on the data directory's disk, in bytes. Publishers are blocked below this limit,
    /// and 0 disables it. Default 50 MB.
    pub disk_free_limit_bytes: u64,
    /// The memory usage above which publishers are blocked. Default 60%.
    pub memory_high_watermark: MemoryWatermark,
    /// The amount of memory that replaces the detected one in RabbitMQ's relative limits. Default `None`.
    pub total_memory_bytes: Option<u64>,
    /// Which publishers a resource alarm on this node blocks. Default: only those affected.
    pub alarm_scope: AlarmScope,
    /// The initial settings of the event exchange. Default `None`, which disables it.
    pub event_exchange: Option<EventExchange>,
}

impl BrokerConfig {
    /// Returns the maximum frame size before a login. An external backend may take a token as the password, and a token
    /// that lists a user's groups can be far larger than the usual limit.
    #[must_use]
    pub fn login_frame_max(&self, usual: u32) -> u32 {
        const TOKEN_FRAME_MAX_BYTES: u32 = 64 << 10;
        match self.auth.is_internal_only(warren_auth::Chain::Messaging) {
            true => usual,
            false => usual.max(TOKEN_FRAME_MAX_BYTES),
        }
    }

    /// Whether the user may log in only from a loopback address, with any protocol.
    #[must_use]
    pub fn is_loopback_only(&self, user: &str) -> bool {
        let restricts_guest = self.guest_loopback_only && !self.guest_private_networks;
        (restricts_guest && user == "guest") || self.loopback_users.iter().any(|name| name == user)
    }
}

/// A set of SASL mechanisms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mechanisms {
    /// `PLAIN`.
    pub plain: bool,
    /// `AMQPLAIN`.
    pub amqplain: bool,
    /// `EXTERNAL`, for clients that present a certificate.
    pub external: bool,
    /// `ANONYMOUS`.
    pub anonymous: bool,
}

impl Mechanisms {
    /// All mechanisms that Warren supports.
    pub const ALL: Self = Self { plain: true, amqplain: true, external: true, anonymous: true };
}

/// The settings of the event exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventExchange {
    /// The virtual host that contains the exchange.
    pub vhost: String,
    /// The format of the messages.
    pub protocol: EventProtocol,
}

/// The format of event messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventProtocol {
    /// AMQP 0-9-1, with the event's details in headers.
    Amqp091,
    /// AMQP 1.0, with the event's details in message annotations.
    Amqp10,
}

/// Which publishers a resource alarm blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AlarmScope {
    /// Only publishers whose messages must be stored on this node, or that are filling its memory.
    #[default]
    Affected,
    /// All publishers in the cluster, as in RabbitMQ.
    Cluster,
}

/// The memory usage at which a node blocks publishers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryWatermark {
    /// A percentage of the machine's memory or of the cgroup's memory limit. 0 disables the alarm.
    Percent(u8),
    /// A number of bytes. 0 turns the alarm off.
    Bytes(u64),
}

/// The files that hold the default user's name and password, if these were configured by file.
#[derive(Clone, Debug, Default)]
pub struct CredentialFiles {
    /// The file that contains the user name.
    pub user: Option<PathBuf>,
    /// The file that contains the password.
    pub password: Option<PathBuf>,
}
