//! The commands in the metadata group's log, their outcomes, and the content of a snapshot. `warren-broker`
//! proposes a command and `warren-catalogue` applies it on every node. Whether a command is allowed is
//! decided when it is applied, not here.

mod alteration;
mod command;
mod copies;
mod deleted;
mod fields;
mod hashing;
mod outcome;
mod policy;
mod precondition;
mod recovery;
mod seen;
mod shared_tables;
mod snapshot;
mod subject;
mod topology;
mod wire;

use warren_types::{AmqpError, ExclusiveOwner, FieldTable, NodeId, QueueId, ReplyCode, ShardId, UnixMillis};

pub use crate::generated::catalogue::{
    AccessPatterns, OldPassword, ParameterRecord, PermissionRecord, TopicPermissionRecord, UserRecord,
    VhostLimits, VhostMetadata,
};
pub use alteration::{AlterQueue, AlteredQueue, DeclarationUse, OldDeclaration};
pub use copies::{Absence, OlderPolicy, OlderRequests, PlacementRecord, QueueCopies, ShardCopies};
pub use deleted::{DeletedQueue, Deletion};
pub use hashing::Hashing;
pub use outcome::{Applied, Outcome};
pub use policy::{ApplyTo, PolicyReach, PolicyRecord};
pub use precondition::Precondition;
pub use recovery::ShardRecovery;
pub use seen::SeenQueues;
pub use shared_tables::SharedTables;
pub use snapshot::{ClusterRecord, NodeState, Snapshot, VhostSnapshot};
pub use subject::Subject;
pub use topology::EncodedTopology;

/// One Raft entry of the metadata group. Commands are idempotent, so a proposer that does not know the
/// outcome can retry.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Forms the cluster.
    Form(Form),
    /// Records that a node has started.
    NodeUp(NodeUp),
    /// Adds a node, or updates an existing one.
    AddNode(NodeRecord),
    /// Sets the number of copies that every shard should have.
    SetCopies {
        /// The number.
        copies: u32,
    },
    /// Sets the number of copies that a durable queue asks for.
    SetQueueCopies(QueueCopies),
    /// Lets the requests for copies that predate the upgrade take effect.
    ApproveOlderRequests,
    /// Replaces the record of the metadata leader's decisions.
    RecordPlacement(PlacementRecord),
    /// Permanently removes a node. A node with this id is never admitted again.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Sets a node's role in the cluster.
    SetDuty {
        /// The node.
        node: NodeId,
        /// The node's new duty.
        duty: Duty,
    },
    /// Moves a shard's replicas, or changes its preferred leader.
    SetShardReplicas(ShardRecord),
    /// Adds shards with consecutive ids. Those that already exist are left unchanged.
    AddShards(Vec<ShardRecord>),
    /// Starts a shard's recovery, which leaves it with one replica, or records that the recovery has finished.
    SetShardRecovery(ShardRecovery),
    /// Moves the transient queues of `from` to `to`, without their messages. Exclusive queues owned by
    /// connections on `from` are deleted.
    MoveTransient {
        /// The lost node.
        from: NodeId,
        /// The node that takes over.
        to: NodeId,
    },
    /// Creates a virtual host with its predeclared exchanges.
    CreateVhost {
        /// The virtual host's name.
        name: String,
    },
    /// Deletes a virtual host and everything in it.
    DeleteVhost {
        /// The virtual host's name.
        name: String,
    },
    /// Creates or changes a user.
    PutUser(UserRecord),
    /// Records a login with a user's old password. It is ignored if the user has another old password by now.
    RecordOldPasswordLogin {
        /// The user.
        user: String,
        /// The hash of the old password.
        password_hash: String,
        /// The Unix time of the login.
        time_ms: u64,
    },
    /// Deletes a user and their permissions.
    DeleteUser {
        /// The user.
        name: String,
    },
    /// Sets or replaces a user's permissions in a virtual host.
    SetPermissions(PermissionRecord),
    /// Removes a user's permissions in a virtual host.
    ClearPermissions {
        /// The user.
        user: String,
        /// The virtual host.
        vhost: String,
    },
    /// Declares an exchange (`exchange.declare`).
    DeclareExchange {
        /// The virtual host.
        vhost: String,
        /// The exchange.
        exchange: ExchangeRecord,
    },
    /// Deletes an exchange (`exchange.delete`).
    DeleteExchange {
        /// The virtual host.
        vhost: String,
        /// The exchange.
        name: String,
        /// Delete the exchange only if it has no outgoing bindings.
        if_unused: bool,
    },
    /// Declares a queue (`queue.declare`).
    DeclareQueue(DeclareQueue),
    /// Deletes a queue, because of `queue.delete`, auto-delete or expiry.
    DeleteQueue {
        /// The queue.
        queue: QueueId,
        /// If set, the catalogue keeps the queue as a [`DeletedQueue`].
        deletion: Option<Deletion>,
    },
    /// Drops deleted queues, which can then no longer be restored.
    ForgetQueues(Vec<QueueId>),
    /// Changes a queue's arguments, type or old declarations.
    AlterQueue(AlterQueue),
    /// Records when clients have last used old declarations. Unknown declarations are ignored.
    RecordDeclarationUses(Vec<DeclarationUse>),
    /// Records when the clients of MQTT sessions were connected. Unknown queues and earlier times are ignored.
    RecordSeenQueues(SeenQueues),
    /// Records a user as the declarer of existing queues, such as those of an MQTT session that the user has resumed.
    AdoptQueues {
        /// The queues. Those that no longer exist are ignored.
        queues: Vec<QueueId>,
        /// The user.
        user: String,
    },
    /// Creates a binding (`queue.bind` or `exchange.bind`).
    Bind(BindingRecord),
    /// Removes a binding (`queue.unbind` or `exchange.unbind`).
    Unbind(BindingRecord),
    /// Creates or replaces a policy.
    SetPolicy(PolicyRecord),
    /// Creates or replaces several policies atomically.
    SetPolicies(Vec<PolicyRecord>),
    /// Deletes a policy.
    ClearPolicy {
        /// The virtual host.
        vhost: String,
        /// The policy.
        name: String,
        /// Whether it is an operator policy.
        operator: bool,
    },
    /// Sets a virtual host's metadata.
    SetVhostMetadata {
        /// The virtual host.
        vhost: String,
        /// The metadata, which replaces the previous value.
        metadata: VhostMetadata,
    },
    /// Sets a virtual host's limits.
    SetVhostLimits {
        /// The virtual host.
        vhost: String,
        /// The limits, which replace the previous ones.
        limits: VhostLimits,
    },
    /// Sets a user's limits.
    SetUserLimits {
        /// The user.
        user: String,
        /// The limits, which replace the previous ones.
        limits: UserLimits,
    },
    /// Sets or replaces the routing keys that a user may use with an exchange.
    SetTopicPermissions(TopicPermissionRecord),
    /// Removes a user's topic permissions, which allows all routing keys again.
    ClearTopicPermissions {
        /// The user.
        user: String,
        /// The virtual host.
        vhost: String,
        /// The exchange; `None` means all exchanges.
        exchange: Option<String>,
    },
    /// Creates or replaces a parameter.
    SetParameter(ParameterRecord),
    /// Deletes a parameter.
    ClearParameter {
        /// The virtual host; `None` for a global parameter.
        vhost: Option<String>,
        /// The component; empty for a global parameter.
        component: String,
        /// The parameter.
        name: String,
    },
    /// Deletes the exclusive queues of a connection that has ended.
    ReleaseOwner {
        /// The connection.
        owner: ExclusiveOwner,
    },
    /// Changes the pairing with another cluster, or applies that cluster's commands.
    Standby(Box<crate::standby::Change>),
    /// Applies a command only if the facts that it was based on still hold.
    Conditional {
        /// The facts; at least one.
        preconditions: Vec<Precondition>,
        /// The command, which is not conditional itself.
        command: Box<Command>,
    },
}

/// Forms the cluster: its nodes, its shards, the first virtual host, and the first user, who has full
/// permissions there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Form {
    /// The cluster id, chosen at random by the proposer.
    pub cluster_id: u64,
    /// The cluster's name.
    pub name: String,
    /// The cluster's initial nodes; at least one.
    pub nodes: Vec<NodeRecord>,
    /// Number of shards, at least one; they are numbered from 1.
    pub shards: u32,
    /// The replication factor; at least one. Shards have fewer replicas while the cluster has fewer
    /// nodes.
    pub replication: u32,
    /// The first user; the password is hashed and salted by the proposer.
    pub default_user: UserRecord,
    /// The first user's permissions in the first virtual host; `None` grants full access.
    pub default_permissions: Option<AccessPatterns>,
    /// The default virtual host. An empty name, as in the logs of early releases, means `/`.
    pub default_vhost: String,
    /// Whether the cluster starts held, so that it serves no clients before it becomes a standby.
    pub is_held: bool,
    /// The proposer's wall-clock time.
    pub time: UnixMillis,
}

/// A node's id, name and location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRecord {
    /// The node's identity.
    pub id: NodeId,
    /// The node's name.
    pub name: String,
    /// Host and port at which the node serves other nodes.
    pub address: String,
    /// The node's availability zone. The replicas of a shard are spread across zones.
    pub zone: Option<String>,
}

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Duty {
    /// The node hosts replicas, leads shards and votes.
    #[default]
    Full,
    /// The node serves clients, but replicas and leaders are moved off it where possible.
    Drained,
    /// The node's replicas are moved to other nodes, and then the node is removed from the cluster.
    Leaving,
}

impl Duty {
    /// All duties. A duty's index in this list is its wire value.
    pub const ALL: [Self; 3] = [Self::Full, Self::Drained, Self::Leaving];

    /// Returns the name that is shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Drained => "drained",
            Self::Leaving => "leaving",
        }
    }
}

/// Announces that a node has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeUp {
    /// The node.
    pub node: NodeId,
    /// A number that identifies this run of the node and increases with every restart. The proposer uses its
    /// clock (Unix milliseconds), or the recorded value plus one if that is greater.
    pub incarnation: u64,
    /// Host and port at which the node serves other nodes.
    pub address: String,
    /// The node's name.
    pub name: String,
    /// Host and port of the node's HTTP API.
    pub http_address: Option<String>,
    /// The nodes that this node is in contact with, each with its incarnation.
    pub alive: Vec<(NodeId, u64)>,
    /// The metadata log format that the node supports: 0 for one command per entry, 1 for several.
    pub log_format: u32,
}

/// The placement of a shard's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRecord {
    /// The shard.
    pub shard: ShardId,
    /// The nodes that hold a replica; at least one, without duplicates.
    pub replicas: Vec<NodeId>,
    /// The replica that should lead the shard.
    pub preferred: NodeId,
}

/// A user's limits. `None` means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct UserLimits {
    /// Maximum number of connections across the cluster.
    pub max_connections: Option<u64>,
    /// Maximum number of channels across the cluster.
    pub max_channels: Option<u64>,
}

/// An exchange type. Adding a type requires a new command version: a replica that does not know the
/// type must stop instead of rejecting the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExchangeKind {
    /// Routes to the bindings whose key equals the routing key.
    Direct,
    /// Routes to every binding.
    Fanout,
    /// Routes by patterns of words with `*` and `#`.
    Topic,
    /// Routes by the message's headers.
    Headers,
    /// Routes to one destination, chosen by hashing the routing key, a header or a property; binding keys are
    /// weights.
    ConsistentHash,
    /// Routes to one destination: the hash of the routing key modulo the number of destinations.
    ModulusHash,
    /// Routes to one destination at random.
    Random,
    /// Routes to one destination at random, among those that the publisher's node hosts.
    LocalRandom,
    /// Routes like the type in the `x-delayed-type` argument, and enqueues messages after their
    /// `x-delay`.
    DelayedMessage,
    /// Routes to every binding; queues that are bound later get the exchange's last messages.
    RecentHistory,
}

impl ExchangeKind {
    /// All types.
    pub const ALL: [Self; 10] = [
        Self::Direct,
        Self::Fanout,
        Self::Topic,
        Self::Headers,
        Self::ConsistentHash,
        Self::ModulusHash,
        Self::Random,
        Self::LocalRandom,
        Self::DelayedMessage,
        Self::RecentHistory,
    ];

    /// Returns the type's name as used in `exchange.declare`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
            Self::ConsistentHash => "x-consistent-hash",
            Self::ModulusHash => "x-modulus-hash",
            Self::Random => "x-random",
            Self::LocalRandom => "x-local-random",
            Self::DelayedMessage => "x-delayed-message",
            Self::RecentHistory => "x-recent-history",
        }
    }

    /// Parses an exchange type. `x-federation-upstream`, which RabbitMQ's federation declares on its
    /// upstreams, is treated as a fanout, because the other end of the link drops messages that would form a
    /// cycle.
    ///
    /// # Errors
    /// Returns a 406 channel error (`unknown exchange type '…'`) if the type is unknown.
    pub fn parse(name: &str) -> Result<Self, AmqpError> {
        if name == "x-federation-upstream" {
            return Ok(Self::Fanout);
        }
        Self::ALL.into_iter().find(|kind| kind.as_str() == name).ok_or_else(|| {
            // RabbitMQ words the error differently for an empty type and an unknown one.
            let how = if name.is_empty() { "invalid" } else { "unknown" };
            AmqpError::new(ReplyCode::PreconditionFailed, format!("{how} exchange type '{name}'"))
        })
    }
}

/// An exchange.
#[derive(Clone, Debug, PartialEq)]
pub struct ExchangeRecord {
    /// The exchange's name; empty for the default exchange.
    pub name: String,
    /// The exchange's type.
    pub kind: ExchangeKind,
    /// Whether the exchange was declared durable.
    pub durable: bool,
    /// Whether the exchange is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// Whether the exchange is internal, so that clients cannot publish to it.
    pub internal: bool,
    /// The exchange's arguments as declared.
    pub arguments: FieldTable,
    /// How the exchange hashes. Types that do not hash have the default.
    pub hashing: Hashing,
}

/// The parameters of a `queue.declare`.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclareQueue {
    /// The virtual host.
    pub vhost: String,
    /// The queue's name. Never empty: the proposer generates the names of server-named queues.
    pub name: String,
    /// Whether the queue is durable. Durable queues are replicated unless they are exclusive.
    pub durable: bool,
    /// The connection that owns the queue, if it is exclusive.
    pub exclusive: Option<ExclusiveOwner>,
    /// Whether the queue is deleted when its last consumer unsubscribes.
    pub auto_delete: bool,
    /// The queue's arguments as declared.
    pub arguments: FieldTable,
    /// The node that hosts the queue if it is not replicated: the home node of the declaring connection.
    pub home: NodeId,
    /// Which of that node's hosts.
    pub slot: warren_types::Slot,
    /// Shards that the proposer believes to have no leader. The queue is placed on another shard if possible.
    pub avoid: Vec<ShardId>,
    /// The user who declares the queue; empty for the broker itself.
    pub user: String,
}

/// A binding's destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// A queue.
    Queue(String),
    /// An exchange.
    Exchange(String),
}

/// A binding. It is identified by all of its fields together.
#[derive(Clone, Debug, PartialEq)]
pub struct BindingRecord {
    /// The virtual host.
    pub vhost: String,
    /// The exchange that messages come from.
    pub source: String,
    /// The queue or exchange that messages go to.
    pub destination: Destination,
    /// The binding key.
    pub routing_key: String,
    /// The binding's arguments.
    pub arguments: FieldTable,
}
