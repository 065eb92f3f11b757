//! The operator interface on which the HTTP API is built. It returns plain values, which the API converts to
//! RabbitMQ's format.

mod alterations;
mod backups;
mod census;
mod check;
mod clients;
mod compaction;
mod diagnostics;
mod figures;
mod find;
mod groups;
mod history;
mod joining;
mod links;
mod logins;
mod messages;
mod preview;
mod replay;
mod settings;
mod standby;
mod streams;
mod timelines;
mod unshipped;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use warren_types::groups::GroupBy;
use warren_types::{FieldTable, NodeId, QueueSpec, ShardId};

pub use warren_api::calls::{Attempt, NodeStatus, ProcessStats, ReplicaLag};
pub use warren_catalogue::{Pattern, RESTORED_AS, SHARD_COUNT_MAX, desired_arguments};
pub use warren_message::to_table as properties_table;
pub use warren_proto::session::{Detail, QueueCounters};

pub use self::alterations::{AlterQueue, Alteration, Alterations, OLD_DECLARATIONS_MAX, OldDeclaration};
pub use self::backups::{BackupInfo, Backups};
pub use self::census::{
    CatalogueReader, Census, Counts, CountsTimeout, DeadLetterTarget, OfflineSession, QueueChanges,
    QueueCursor,
};
pub use self::check::{check_exchange, check_policy, check_queue};
pub use self::clients::{
    AfterGet, ChannelInfo, Clients, ConnectionInfo, ConsumerInfo, FetchedMessageInfo, Flow, HeldDeliveries,
    PublishInfo, SocketStats, Traffic,
};
pub use self::compaction::{Compaction, CompactionProgress};
pub use self::diagnostics::{Diagnostics, FindingReporter, MemoryHolder};
pub use self::figures::{
    COMMIT_BOUNDS_US, ChannelCounts, CommitLatencies, ConsumerMetrics, DeathsByReason, ExchangeFlow, Metrics,
    NodeMetrics, ProtocolMetrics, QuotaStatus, SIZE_BOUNDS, Sizes, StoreMetrics, Totals, TotalsByType, Usage,
    VhostFlow, WaitTimes,
};
pub use self::find::{
    Find, FindCursor, FindScope, FindStage, Finder, Found, MessageHolder, Place, QueuedMatch, SearchedQueue,
};
pub use self::groups::Groups;
pub use self::history::{
    DeletedQueue, Deletion, EntryCounts, History, HistoryEntry, HistoryErased, HistoryFilter, HistoryListing,
    HistoryQuery, HistorySummary, Intervals, PinnedSelection, RemovalCount, ReplayCursor, ReplayProgress,
    ReplayRequest, Restorable, Undeleted,
};
pub use self::joining::Joining;
pub use self::links::{LinkReporter, Links, PlannedQueue, settings_under_policy};
pub use self::logins::{AUTH_CACHE_PARAMETER, Logins, OldPasswordInfo};
pub use self::messages::{
    Browse, Browsed, BrowsedMessage, MessageState, Messages, MoveRequest, MoveTo, Moved, Removal, RouteInfo,
};
pub use self::preview::{
    Action, ChangedQueues, Command, Effects, Explanation, Loss, PolicyChange, Preview, Previews, Risk,
    SettingChange, SettingSource, SettingValue, SourcedValue, UnappliedPolicy, binding_command,
    exchange_command, queue_command,
};
pub use self::replay::{Replay, ReplayMessage};
pub use self::settings::{
    LOG_FORMAT, LogFormats, ParameterRecord, Settings, TopicPermissionRecord, UPGRADE_HOLD, UserLimits,
    VhostLimits, VhostMetadata,
};
pub use self::standby::{
    PairingOptions, Promotion, Role, Stage, Standby, StandbyPeer, StandbyStatus, Verification,
};
pub use self::streams::{
    StreamActivity, StreamConsumerInfo, StreamInfo, StreamOwner, StreamPublisherInfo, StreamReference,
    Streams, is_stream,
};
pub use self::timelines::{Timeline, Timelines};
pub use self::unshipped::{Unshipped, UnshippedMessage, UnshippedPage};
pub use crate::client::streams::super_streams::SuperStreamError;
pub use crate::messages::history::Purge;

use crate::audit::Audit;
pub use crate::cluster::requests::AdminError;
use crate::limits::alarms::AlarmSet;
pub use crate::limits::troubles::HealthReport;

pub use warren_catalogue::is_internal as is_internal_queue;
pub use warren_catalogue::routing::hash_ring_bucket;
pub use warren_catalogue::{Destination, Hashing, Resource};
pub use warren_config::Mechanisms;

/// A queue's definition and statistics.
#[derive(Clone, Debug)]
pub struct QueueInfo {
    /// The queue as declared.
    pub spec: Arc<QueueSpec>,
    /// The earlier declarations that clients may still use, oldest first.
    pub old_declarations: Vec<OldDeclaration>,
    /// The number of messages ready for delivery, or `None` if the leader did not respond in time.
    pub ready: Option<u64>,
    /// The number of messages that have been delivered but not settled.
    pub unacked: Option<u64>,
    /// Number of consumers.
    pub consumers: Option<u32>,
    /// The total body size of ready messages, in bytes.
    pub ready_bytes: Option<u64>,
    /// The total body size of unacknowledged messages, in bytes.
    pub unacked_bytes: Option<u64>,
    /// The number of delayed messages that are not due yet.
    pub delayed: Option<u64>,
    /// The queue's counters, or `None` if the leader did not respond in time.
    pub total: Option<QueueCounters>,
    /// The part of `total` that earlier leaders counted.
    pub inherited: QueueCounters,
    /// The recent increase of the counters in `total`, and the period that it covers in milliseconds.
    pub recent: (QueueCounters, u64),
    /// The single active consumer, identified by its home node's session ID and its subscription ID.
    pub active: Option<(u64, u64)>,
    /// Additional statistics for listings, or `None` if the leader did not respond in time.
    pub detail: Option<Detail>,
    /// The node that currently hosts the queue. This is its shard's leader, or the node that holds a
    /// transient queue.
    pub leader: Option<NodeId>,
    /// The nodes that hold a replica.
    pub members: Vec<NodeId>,
    /// The nodes in `members` that this node can currently reach.
    pub online: Vec<NodeId>,
    /// The policy in effect for the queue.
    pub policy: Option<String>,
    /// The operator policy in effect for the queue.
    pub operator_policy: Option<String>,
    /// The settings of both policies, merged.
    pub effective_policy: FieldTable,
    /// The reason why a policy or an argument is not in effect.
    pub policy_conflict: Option<String>,
    /// Where the group key comes from, if the queue has message groups.
    pub group_by: Option<GroupBy>,
    /// The number of failed deliveries after which a message is dropped or dead-lettered.
    pub delivery_limit: Option<u64>,
    /// The delay of returned messages.
    pub delayed_retry: Option<warren_types::DelayedRetry>,
}

impl QueueInfo {
    /// Returns the number of messages that are ready, unacknowledged or waiting for a retry, as RabbitMQ counts them.
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        Some(self.ready? + self.unacked? + self.detail.map_or(0, |detail| detail.retrying))
    }
}

/// A node of the cluster.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// The node's id.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// The node's cluster address, `host:port`.
    pub address: String,
    /// Whether the node is the local node or is connected to it.
    pub running: bool,
    /// Whether this is the local node.
    pub this: bool,
    /// The names of running nodes that this node can reach only through other nodes, because the direct link
    /// is down.
    pub partitioned_from: Vec<String>,
    /// Whether the node leads the metadata group.
    pub metadata_leader: bool,
    /// Number of shards that the node leads.
    pub shards_led: usize,
    /// The node's resource alarms.
    pub alarms: AlarmSet,
    /// The node's health issues.
    pub troubles: Vec<HealthReport>,
    /// The node's membership state: `full`, `drained` or `leaving`. Maintenance mode counts as `drained`.
    pub duty: &'static str,
    /// The node's zone.
    pub zone: Option<String>,
    /// Whether the node is a voter in the metadata group, as opposed to a learner.
    pub metadata_voter: bool,
    /// Number of replicas that the node holds or is about to hold.
    pub replicas: usize,
    /// Number of the node's replicas whose shard is being moved, or that have yet to leave the node.
    pub moving: usize,
    /// Whether the node has saved messages of transient queues at a stop, and has not returned all of them.
    pub has_saved_messages: bool,
}

/// A membership operation that an operator requests for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// Moves leadership away from the node, and moves as many of its replicas as other nodes can take.
    Drain,
    /// Moves only leadership away from the node, until it restarts or is undrained.
    Maintenance,
    /// Makes a drained node eligible for replicas and leadership again.
    Undrain,
    /// Removes the node from the cluster permanently, after its replicas have moved or, if it is down, have
    /// been replaced.
    Remove,
    /// Like `Remove`, but refused unless another node can take over the replicas.
    Replace,
}

/// The state of a Raft group, as seen by this node.
#[derive(Clone, Debug)]
pub struct ShardInfo {
    /// The shard; `None` for the metadata group.
    pub shard: Option<ShardId>,
    /// The group's leader.
    pub leader: Option<NodeId>,
    /// The nodes with a replica.
    pub members: Vec<NodeId>,
    /// The nodes whose replica has stopped at a record that it cannot apply.
    pub halted: Vec<NodeId>,
    /// The node that should lead the group.
    pub preferred: Option<NodeId>,
    /// The group's term.
    pub term: u64,
    /// This node's last log index, if it holds a replica.
    pub last_log: Option<u64>,
    /// The last log index that this node has applied, if it holds a replica.
    pub applied: Option<u64>,
    /// The last log index that this node knows to be committed, if it holds a replica.
    pub committed: Option<u64>,
    /// The highest index that has been purged from this node's log, if it holds a replica.
    pub purged: Option<u64>,
    /// Whether the leader's membership matches `members` and no membership change is in progress. Always true
    /// for the metadata group.
    pub settled: bool,
    /// The number of entries by which each follower lags. Empty unless this node is the leader.
    pub lag: Vec<(NodeId, u64)>,
}

/// An exchange.
#[derive(Clone, Debug)]
pub struct ExchangeInfo {
    /// The exchange's virtual host.
    pub vhost: String,
    /// The exchange's name; empty for the default exchange.
    pub name: String,
    /// The exchange's type.
    pub kind: String,
    /// Whether the exchange is durable.
    pub durable: bool,
    /// Whether the exchange is deleted with its last binding.
    pub auto_delete: bool,
    /// Whether the exchange is internal. Clients cannot publish to an internal exchange.
    pub internal: bool,
    /// The exchange's arguments.
    pub arguments: FieldTable,
    /// The policy in effect for the exchange. Ignored in a declaration.
    pub policy: Option<String>,
    /// How a hash exchange routes. Only an import sets this in a declaration.
    pub hashing: Option<Hashing>,
}

/// A policy or an operator policy.
#[derive(Clone, Debug)]
pub struct PolicyInfo {
    /// The policy's virtual host.
    pub vhost: String,
    /// The policy's name.
    pub name: String,
    /// Whether this is an operator policy.
    pub operator: bool,
    /// A regular expression that matches the names of the queues or exchanges that the policy applies to.
    pub pattern: String,
    /// The objects that the policy applies to: `all`, `queues`, `exchanges`, `classic_queues`,
    /// `quorum_queues` or `streams`.
    pub apply_to: String,
    /// The policy's priority. If several policies match, the one with the highest priority applies.
    pub priority: i64,
    /// The settings that the policy applies.
    pub definition: FieldTable,
    /// Whether the policy matches the queue types that it matched in an earlier release, and not RabbitMQ's.
    pub has_legacy_reach: bool,
}

/// A binding.
#[derive(Clone, Debug)]
pub struct BindingInfo {
    /// The binding's virtual host.
    pub vhost: String,
    /// The source exchange; empty for the default exchange.
    pub source: String,
    /// The destination queue or exchange.
    pub destination: String,
    /// Whether the destination is a queue.
    pub to_queue: bool,
    /// The binding key.
    pub routing_key: String,
    /// The binding's arguments.
    pub arguments: FieldTable,
}

/// The password to set for a user.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// A password in plain text, which is salted and hashed before it is stored.
    Plain(String),
    /// A salted hash in Base64. With an empty hash the user cannot log in with a password.
    Hash(String),
}

/// A user.
#[derive(Clone, Debug)]
pub struct UserInfo {
    /// The user name.
    pub name: String,
    /// The salt and the salted SHA-256 hash of the password, in base64.
    pub password_hash: String,
    /// The user's tags, such as `administrator`.
    pub tags: Vec<String>,
}

/// A user's permissions in a virtual host, as three regular expressions.
#[derive(Clone, Debug)]
pub struct PermissionInfo {
    /// The user.
    pub user: String,
    /// The vhost.
    pub vhost: String,
    /// A pattern for the resources that the user may configure.
    pub configure: String,
    /// A pattern for the resources that the user may write to.
    pub write: String,
    /// A pattern for the resources that the user may read from.
    pub read: String,
}

/// The operator interface of a node.
#[async_trait]
pub trait Admin:
    Settings
    + Alterations
    + Clients
    + Messages
    + Finder
    + Groups
    + History
    + Metrics
    + Backups
    + Census
    + Compaction
    + Diagnostics
    + Joining
    + Links
    + Logins
    + Previews
    + Standby
    + Streams
    + Timelines
    + Unshipped
    + Replay
    + Send
    + Sync
    + 'static
{
    /// This node's name.
    fn node_name(&self) -> String;
    /// The cluster's name.
    fn cluster_name(&self) -> String;
    /// Returns the Warren version.
    fn version(&self) -> &'static str {
        env!("CARGO_PKG_VERSION")
    }
    /// Waits until every connected node has caught up with this node's catalogue, so that an operator who
    /// queries another node next sees the change.
    async fn wait_for_catalogue_sync(&self) {}
    /// Checks that this node can serve clients and can reach a quorum.
    fn ready(&self) -> Result<(), String>;
    /// Checks an internal user's password, and returns the user's tags if it is correct.
    fn login(&self, user: &str, password: &[u8]) -> Option<Vec<String>>;
    /// This node's audit log.
    fn audit(&self) -> &Audit;
    /// Returns the login attempt counters of the named node. If `forget` is true, the counters are then
    /// reset.
    async fn login_attempts(
        &self,
        node: &str,
        by_source: bool,
        forget: bool,
    ) -> Result<Vec<Attempt>, AdminError>;
    /// Statistics of this node's process and machine.
    fn local_process_stats(&self) -> ProcessStats;
    /// Replaces this node's memory watermark and disk limit, in bytes, until it restarts.
    fn set_alarm_limits(&self, memory: Option<u64>, disk: Option<u64>);
    /// The statistics of this node and of every node that responds.
    async fn process_stats(&self) -> Vec<(NodeId, ProcessStats)>;
    /// Maximum number of client connections on this node.
    fn connections_max(&self) -> usize;
    /// The SASL mechanisms that this node offers.
    fn mechanisms(&self) -> Mechanisms;
    /// Lists the nodes of the cluster.
    fn nodes(&self) -> Vec<NodeInfo>;
    /// Lists the Raft groups, including the metadata group.
    fn shards(&self) -> Vec<ShardInfo>;
    /// The status of every node that responds, including this one. Nodes of release 0.1.0 do not respond.
    async fn node_statuses(&self) -> HashMap<NodeId, NodeStatus>;
    /// Sets the protocols that this node reports in its status.
    fn set_listener_protocols(&self, protocols: Vec<String>);
    /// This node's connections.
    fn connections(&self) -> Vec<ConnectionInfo>;
    /// Returns one queue with its statistics.
    async fn queue(&self, vhost: &str, name: &str) -> Option<QueueInfo>;
    /// Lists the queue definitions of one virtual host, or of all. Sorted by virtual host and name.
    fn queue_specs(&self, vhost: Option<&str>) -> Vec<Arc<QueueSpec>> {
        self.reader().queue_specs(vhost)
    }
    /// Lists the names of all virtual hosts.
    fn vhosts(&self) -> Vec<String>;
    /// Lists the exchanges of one virtual host, or of all.
    fn exchanges(&self, vhost: Option<&str>) -> Vec<ExchangeInfo>;
    /// Lists all users.
    fn users(&self) -> Vec<UserInfo>;
    /// Lists the permissions of all users.
    fn permissions(&self) -> Vec<PermissionInfo>;
    /// Creates a virtual host and grants `user`, if any, full permissions in it. Returns whether the virtual
    /// host is new.
    async fn create_vhost(&self, name: &str, user: Option<&str>) -> Result<bool, AdminError>;
    /// Deletes a virtual host with everything in it.
    async fn delete_vhost(&self, name: &str) -> Result<(), AdminError>;
    /// Creates or updates a user, and returns whether the user is new.
    async fn put_user(&self, name: &str, password: Password, tags: Vec<String>) -> Result<bool, AdminError>;
    /// Deletes a user.
    async fn delete_user(&self, name: &str) -> Result<(), AdminError>;
    /// Sets a user's permissions in a virtual host. Returns true if the user had none there before.
    async fn set_permissions(&self, permission: PermissionInfo) -> Result<bool, AdminError>;
    /// Removes the user's permissions in the virtual host.
    async fn clear_permissions(&self, vhost: &str, user: &str) -> Result<(), AdminError>;
    /// Declares a queue, and returns whether it is new.
    async fn declare_queue(
        &self,
        vhost: &str,
        name: &str,
        durable: bool,
        auto_delete: bool,
        arguments: FieldTable,
    ) -> Result<bool, AdminError>;
    /// Deletes a queue.
    async fn delete_queue(
        &self,
        vhost: &str,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<(), AdminError>;
    /// Deletes a queue that a set of definitions lacks, but keeps its parked messages. If `is_conditional`, the queue must
    /// be unused and empty.
    async fn prune_queue(&self, vhost: &str, name: &str, is_conditional: bool) -> Result<(), AdminError>;
    /// Removes a queue's ready messages, as a part of `purge`.
    async fn purge_queue(&self, vhost: &str, name: &str, purge: &mut Purge) -> Result<(), AdminError>;
    /// Declares an exchange, and returns whether it is new.
    async fn declare_exchange(&self, exchange: ExchangeInfo) -> Result<bool, AdminError>;
    /// Deletes an exchange.
    async fn delete_exchange(&self, vhost: &str, name: &str, if_unused: bool) -> Result<(), AdminError>;
    /// Creates a binding, and returns whether it is new.
    async fn bind(&self, binding: BindingInfo) -> Result<bool, AdminError>;
    /// Removes a binding.
    async fn unbind(&self, binding: BindingInfo) -> Result<(), AdminError>;
    /// Lists the policies or operator policies of one virtual host, or of all.
    fn policies(&self, vhost: Option<&str>, operator: bool) -> Vec<PolicyInfo>;
    /// Lists the sorted names of all user policies that match an object. Returns `None` if the queue does not exist.
    fn matching_policies(&self, vhost: &str, object: Resource<'_>) -> Option<Vec<String>>;
    /// Creates or updates a policy, and returns whether it is new.
    async fn put_policy(&self, policy: PolicyInfo) -> Result<bool, AdminError>;
    /// Creates or updates several policies. Those of one virtual host take effect together.
    async fn put_policies(&self, policies: Vec<PolicyInfo>) -> Result<(), AdminError>;
    /// Deletes a policy.
    async fn delete_policy(&self, vhost: &str, name: &str, operator: bool) -> Result<(), AdminError>;
    /// Drains, undrains, removes or replaces the node with this name or ID. Replicas and leaders move
    /// asynchronously. The node's `duty`, `replicas` and `moving` fields show the progress.
    async fn change_node(&self, node: &str, change: NodeChange) -> Result<(), AdminError>;
    /// Adds shards until the cluster has `total`. The new shards start asynchronously.
    async fn set_shard_count(&self, total: u32) -> Result<(), AdminError>;
}
