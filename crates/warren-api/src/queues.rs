//! Queues.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clients::Consumer;
use crate::common::Table;
use crate::stats::{MessageStats, Rate};

/// A queue. Its counts are absent if its leader did not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Queue {
    /// The queue's name.
    pub name: String,
    /// The virtual host.
    pub vhost: String,
    /// The queue type: `classic`, `quorum` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the queue survives a restart.
    pub durable: bool,
    /// Whether the queue is deleted when its last consumer cancels.
    pub auto_delete: bool,
    /// Whether the queue is exclusive to the connection that declared it.
    pub exclusive: bool,
    /// The arguments that the queue was declared with.
    pub arguments: Table,
    /// The same as `leader`.
    pub node: Option<String>,
    /// The node that hosts the queue.
    pub leader: Option<String>,
    /// The nodes that have a replica.
    pub members: Vec<String>,
    /// The members that are running.
    pub online: Vec<String>,
    /// The queue's state: `running`, `paused`, `minority` or `down`.
    pub state: String,
    /// The name of the policy that applies.
    pub policy: Option<String>,
    /// The name of the operator policy that applies.
    pub operator_policy: Option<String>,
    /// The merged definition of the policy and the operator policy.
    pub effective_policy_definition: Table,
    /// The reason why a policy or an argument is not in effect. Absent if there is no conflict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_conflict: Option<String>,
    /// Where the group key comes from, such as `header:tenant`. Absent if the queue has no message groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_by: Option<String>,
    /// Number of message groups. Absent if the queue has no message groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<u64>,
    /// Messages that have yet to be assigned to groups, after a change of `group_by` or of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ungrouped: Option<u64>,
    /// The time since the oldest ready message arrived, in milliseconds. Null if no message is ready.
    pub oldest_message_age_ms: Option<u64>,
    /// Number of consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumers: Option<u64>,
    /// Ready and unacknowledged messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// The rate of change of `messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_details: Option<Rate>,
    /// Messages ready for delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready: Option<u64>,
    /// The rate of change of `messages_ready`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready_details: Option<Rate>,
    /// Messages delivered but not yet acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged: Option<u64>,
    /// The rate of change of `messages_unacknowledged`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged_details: Option<Rate>,
    /// Delayed messages that are not due yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_delayed: Option<u64>,
    /// Messages stored on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_persistent: Option<u64>,
    /// Messages cached in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ram: Option<u64>,
    /// The same as `messages_ram`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready_ram: Option<u64>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged_ram: Option<u64>,
    /// Ready messages that are not in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_paged_out: Option<u64>,
    /// Total body size of ready and unacknowledged messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes: Option<u64>,
    /// Total body size of ready messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_ready: Option<u64>,
    /// Total body size of unacknowledged messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_unacknowledged: Option<u64>,
    /// Total body size of messages stored on disk, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_persistent: Option<u64>,
    /// Total body size of messages cached in memory, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_ram: Option<u64>,
    /// Total body size of ready messages that are not in memory, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_paged_out: Option<u64>,
    /// The same as `message_bytes_ram`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u64>,
    /// Message counters. Absent until the queue has had traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// The fraction of time in which consumers could accept a message, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_capacity: Option<f64>,
    /// The same as `consumer_capacity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_utilisation: Option<f64>,
    /// The `timestamp` property of the first message. Null if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head_message_timestamp: Option<Option<u64>>,
    /// The time of the last activity, if that was over a minute ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<String>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reductions: Option<u64>,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reductions_details: Option<Rate>,
    /// Erlang statistics that strict clients expect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub garbage_collection: Option<GarbageCollection>,
    /// The consumers. Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_details: Option<Vec<Consumer>>,
    /// The tag of the single active consumer. Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub single_active_consumer_tag: Option<String>,
    /// The tag of the exclusive consumer. Absent in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclusive_consumer_tag: Option<String>,
}

/// Erlang's garbage collection statistics.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct GarbageCollection {
    /// Included for compatibility with RabbitMQ. Always 0.
    pub fullsweep_after: u64,
    /// Included for compatibility with RabbitMQ. Always 0.
    pub max_heap_size: u64,
    /// Included for compatibility with RabbitMQ. Always 0.
    pub min_bin_vheap_size: u64,
    /// Included for compatibility with RabbitMQ. Always 0.
    pub min_heap_size: u64,
    /// Included for compatibility with RabbitMQ. Always 0.
    pub minor_gcs: u64,
}

/// One page of a queue search.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct QueueSearchResult {
    /// The queues on this page.
    pub items: Vec<QueueSummary>,
    /// Number of queues on this page.
    pub item_count: u64,
    /// Number of queues that match the filters.
    pub filtered_count: u64,
    /// Number of queues that the user can see.
    pub total_count: u64,
    /// The page number, starting at 1.
    pub page: u64,
    /// Number of pages.
    pub page_count: u64,
    /// Maximum number of queues per page.
    pub page_size: u64,
    /// Messages in all matching queues.
    pub messages: u64,
    /// The virtual hosts that have queues and that the user can see.
    pub vhosts: Vec<String>,
}

/// A queue in a search result. Its counts are absent if its leader did not respond.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct QueueSummary {
    /// The queue's name.
    pub name: String,
    /// The virtual host.
    pub vhost: String,
    /// The queue type: `classic`, `quorum` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the queue survives a restart.
    pub durable: bool,
    /// Whether the queue is deleted when its last consumer cancels.
    pub auto_delete: bool,
    /// Whether the queue is exclusive to the connection that declared it.
    pub exclusive: bool,
    /// The arguments that the queue was declared with.
    pub arguments: Table,
    /// The name of the policy that applies.
    pub policy: Option<String>,
    /// Whether the queue has a dead-letter exchange.
    pub dead_letters: bool,
    /// Whether an operator has paused the queue.
    pub paused: bool,
    /// The reason why a policy or an argument is not in effect. Absent if there is no conflict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_conflict: Option<String>,
    /// Where the group key comes from, such as `header:tenant`. Absent if the queue has no message groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_by: Option<String>,
    /// The time since the oldest ready message arrived, in milliseconds. Null if no message is ready.
    pub oldest_message_age_ms: Option<u64>,
    /// Number of replicas.
    pub replicas: u64,
    /// Number of replicas on running nodes.
    pub online: u64,
    /// The node that hosts the queue.
    pub leader: Option<String>,
    /// Ready and unacknowledged messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// The rate of change of `messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_details: Option<Rate>,
    /// Messages ready for delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready: Option<u64>,
    /// Messages delivered but not yet acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged: Option<u64>,
    /// Total body size of ready and unacknowledged messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes: Option<u64>,
    /// Number of consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumers: Option<u64>,
    /// The publish, delivery and acknowledgement rates, without their counters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
}

/// The Raft status of one replica of a queue. Unknown log indexes are reported as empty strings.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ReplicaStatus {
    /// The node's name.
    #[serde(rename = "Node Name")]
    pub node: String,
    /// The replica's Raft state: `leader`, `follower` or `noproc`.
    #[serde(rename = "Raft State")]
    pub state: String,
    /// The replica's membership type. Always `voter`.
    #[serde(rename = "Membership")]
    pub membership: String,
    /// The last log index.
    #[serde(rename = "Last Log Index")]
    pub last_log_index: Value,
    /// The same as `Last Log Index`.
    #[serde(rename = "Last Written")]
    pub last_written: Value,
    /// The last applied index.
    #[serde(rename = "Last Applied")]
    pub last_applied: Value,
    /// The same as `Last Applied`.
    #[serde(rename = "Commit Index")]
    pub commit_index: Value,
    /// Included for compatibility with RabbitMQ. Always null.
    #[serde(rename = "Snapshot Index")]
    pub snapshot_index: Value,
    /// The Raft term.
    #[serde(rename = "Term")]
    pub term: u64,
    /// Included for compatibility with RabbitMQ. Always 0.
    #[serde(rename = "Machine Version")]
    pub machine_version: u64,
}

/// A queue declaration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct QueueRequest {
    /// Whether the queue survives a restart. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durable: Option<bool>,
    /// Whether the queue is deleted when its last consumer cancels. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_delete: Option<bool>,
    /// Optional arguments, such as `x-queue-type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Table>,
}

/// An action on a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct QueueActionRequest {
    /// The action: `sync` or `cancel_sync`. Neither has an effect, because replicas are always synchronized.
    pub action: String,
}
