//! [`Operator`], on which the HTTP API is built, and the plain values that it takes and returns. The API converts them
//! to RabbitMQ's format.

mod backups;
mod census;
mod check;
mod clients;
mod figures;
mod find;
mod history;
mod links;
mod logins;
mod messages;
mod partial;
mod preview;
mod replay;
mod settings;
mod shard_details;
mod standby;

use std::sync::Arc;

use warren_types::groups::GroupBy;
use warren_types::{FieldTable, NodeId, QueueHost, QueueSpec, ShardId};

pub use warren_api::calls::{Attempt, NodeStatus, ProcessStats, ReplicaLag};
pub use warren_catalogue::is_stream;
pub use warren_catalogue::{Alteration, OLD_DECLARATIONS_MAX};
pub use warren_catalogue::{
    Pattern, PolicyScope, RESTORED_AS, SHARD_COUNT_MAX, desired_arguments, hash_password,
    is_default_password, owning_exchange,
};
pub use warren_message::to_table as properties_table;
pub use warren_proto::catalogue::{AlterQueue, OldDeclaration, Subject};
pub use warren_proto::operate::{Export, Exported, UnshippedMessage};
pub use warren_proto::session::{DeliveryWaits, Detail, QueueCounters};
pub use warren_proto::stream::{
    Activity as StreamActivity, ActivityRequest as StreamFilter, Consumer as StreamConsumerInfo,
    Owner as StreamOwner, Publisher as StreamPublisherInfo, Reference as StreamReference,
    Status as StreamInfo,
};
pub use warren_raft::{CompactionProgress, RecoveryPlan};

pub use self::backups::BackupInfo;
pub use self::census::{Counts, CountsTimeout, DeadLetterTarget, OfflineSession, QueueChanges, QueueCursor};
pub use self::check::{check_exchange, check_policy, check_queue};
pub use self::clients::{
    AfterGet, ChannelInfo, ConnectionCounts, ConnectionInfo, ConsumerInfo, FetchedMessageInfo, Flow,
    HeldDeliveries, ListConnections, PublishInfo, SocketStats, Traffic,
};
pub use self::figures::{
    COMMIT_BOUNDS_US, ChannelCounts, CommitLatencies, ConsumerMetrics, DeathsByReason, ExchangeFlow,
    NodeMetrics, ProtocolMetrics, QuotaStatus, SIZE_BOUNDS, Sizes, StoreMetrics, Totals, TotalsByType, Usage,
    VhostFlow, WaitTimes,
};
pub use self::find::{
    Find, FindCursor, FindScope, FindStage, Found, MessageHolder, Place, QueuedMatch, SearchedQueue,
};
pub use self::history::{
    DeletedQueue, Deletion, EntryCounts, HistoryEntry, HistoryErased, HistoryFilter, HistoryListing,
    HistoryQuery, HistorySummary, Intervals, PinnedSelection, RemovalCount, ReplayCursor, ReplayProgress,
    ReplayRequest, Restorable, Undeleted,
};
pub use self::links::{LinkReporter, PlannedQueue, settings_under_policy};
pub use self::logins::{AUTH_CACHE_PARAMETER, OldPasswordInfo};
pub use self::messages::{
    Browse, Browsed, BrowsedMessage, CountMessages, Counted, MessageState, Move, MoveTo, Moved, Removal,
    RouteInfo, Selection,
};
pub use self::partial::Partial;
pub use self::preview::{
    Action, ChangedQueues, Command, Effects, Explanation, FederationEnd, Loss, PolicyChange, Preview, Risk,
    SettingChange, SettingSource, SettingValue, SkipCause, SourcedValue, UnappliedPolicy, binding_command,
    exchange_command, queue_command, unbinding_command,
};
pub use self::replay::{Imported, ReplayMessage, describe_exported};
pub use self::settings::{
    LOG_FORMAT, LogFormats, ParameterRecord, TopicPermissionRecord, UPGRADE_HOLD, UserLimits, VhostLimits,
    VhostMetadata,
};
pub use self::shard_details::{MoveInfo, ShardDetails};
pub use self::standby::{PairingOptions, Promotion, Role, Stage, StandbyPeer, StandbyStatus, Verification};
pub use super::{CatalogueReader, CopiesForecast, Operator, Pinned, QueueCopiesChange};
pub use crate::client::streams::super_streams::SuperStreamError;
pub use crate::context::FindingReporter;
pub use crate::context::memory_account::MemoryHolder;
pub use crate::messages::history::Purge;
pub use crate::messages::saved::readable_body;
pub use crate::standby::unshipped::UnshippedPage;
pub use crate::timeline::Timeline;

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
    /// The current rates of the counters in `total`, and their period in milliseconds.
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
    /// Returns the shard that stores the queue, or `None` if one node keeps it in memory.
    #[must_use]
    pub fn shard(&self) -> Option<ShardId> {
        match self.spec.host {
            QueueHost::Shard(shard) => Some(shard),
            QueueHost::Node(..) => None,
        }
    }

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
