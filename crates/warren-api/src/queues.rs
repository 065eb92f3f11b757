//! Queues.

use serde_json::Value;

use crate::alterations::OldDeclaration;
use crate::clients::{ConnectionDetails, Consumer};
use crate::common::Table;
use crate::stats::{MessageStats, Rate};

objects! {
    /// A queue. Its counts are absent if its leader did not respond.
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
        /// The earlier declarations that clients may still use after an alteration, oldest first. Absent if there are none.
        pub old_declarations?: Vec<OldDeclaration>,
        /// The same as `leader`.
        pub node: Option<String>,
        /// The node that hosts the queue.
        pub leader: Option<String>,
        /// The shard that stores the queue. Null for a queue that is kept only in one node's memory.
        pub shard: Option<u32>,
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
        pub policy_conflict?: String,
        /// Where the group key comes from, such as `header:tenant`. Absent if the queue has no message groups.
        pub group_by?: String,
        /// Number of message groups. Absent if the queue has no message groups.
        pub groups?: u64,
        /// Messages that have yet to be assigned to groups, after a change of `group_by` or of the leader.
        pub messages_ungrouped?: u64,
        /// The time since the oldest ready message arrived, in milliseconds. Null if no message is ready.
        pub oldest_message_age_ms: Option<u64>,
        /// How long messages have recently waited for their first delivery. Absent without such deliveries.
        pub delivery_wait?: DeliveryWait,
        /// Number of consumers.
        pub consumers?: u64,
        /// Messages that are ready, unacknowledged or waiting for a retry.
        pub messages?: u64,
        /// The rate of change of `messages`.
        pub messages_details?: Rate,
        /// Messages ready for delivery.
        pub messages_ready?: u64,
        /// The rate of change of `messages_ready`.
        pub messages_ready_details?: Rate,
        /// Messages delivered but not yet acknowledged.
        pub messages_unacknowledged?: u64,
        /// The rate of change of `messages_unacknowledged`.
        pub messages_unacknowledged_details?: Rate,
        /// Messages that are scheduled or wait for a retry.
        pub messages_delayed?: u64,
        /// Messages that enter the queue at a later time. `messages` does not include them.
        pub messages_scheduled?: u64,
        /// Ready messages in groups that a failure has stopped.
        pub messages_held?: u64,
        /// Messages that are parked. `messages` does not include them.
        pub messages_parked?: u64,
        /// The parked messages, by cause. Absent if there are none.
        pub parked?: Vec<crate::ParkedMessages>,
        /// Parked messages that were evicted under the current leader. Absent if there are none.
        pub messages_evicted?: u64,
        /// The number of groups that a failure has stopped.
        pub groups_held?: u64,
        /// Messages stored on disk.
        pub messages_persistent?: u64,
        /// Messages cached in memory.
        pub messages_ram?: u64,
        /// The same as `messages_ram`.
        pub messages_ready_ram?: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub messages_unacknowledged_ram?: u64,
        /// Ready messages that are not in memory.
        pub messages_paged_out?: u64,
        /// Total body size of ready and unacknowledged messages, in bytes.
        pub message_bytes?: u64,
        /// Total body size of ready messages, in bytes.
        pub message_bytes_ready?: u64,
        /// Total body size of unacknowledged messages, in bytes.
        pub message_bytes_unacknowledged?: u64,
        /// Total body size of messages stored on disk, in bytes.
        pub message_bytes_persistent?: u64,
        /// Total body size of messages cached in memory, in bytes.
        pub message_bytes_ram?: u64,
        /// Total body size of ready messages that are not in memory, in bytes.
        pub message_bytes_paged_out?: u64,
        /// The same as `message_bytes_ram`.
        pub memory?: u64,
        /// Message counters. Absent until the queue has had traffic.
        pub message_stats?: MessageStats,
        /// The fraction of time in which consumers could accept a message, from 0 to 1.
        pub consumer_capacity?: f64,
        /// The same as `consumer_capacity`.
        pub consumer_utilisation?: f64,
        /// The `timestamp` property of the oldest ready or unacknowledged message. Null if there is none.
        pub head_message_timestamp?: Option<u64>,
        /// The time of the last activity, if that was over five seconds ago.
        pub idle_since?: String,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub reductions?: u64,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub reductions_details?: Rate,
        /// Erlang statistics that strict clients expect.
        pub garbage_collection?: GarbageCollection,
        /// The consumers. Absent in lists.
        pub consumer_details?: Vec<Consumer>,
        /// The nodes that did not respond, and whose consumers are missing from `consumer_details`.
        pub unresponsive_nodes?: Vec<String>,
        /// The tag of the single active consumer. Absent in lists.
        pub single_active_consumer_tag?: Option<String>,
        /// The tag of the exclusive consumer. Absent in lists.
        pub exclusive_consumer_tag?: Option<String>,
        /// The effective delivery limit. Without one, it is `unlimited` for a quorum queue and absent for others.
        pub delivery_limit?: Value,
        /// The delay of returned messages. Without one, it is `disabled` for a quorum queue and absent for others.
        pub delayed_retry?: String,
        /// A quorum queue's dead letters that their destination queues have not stored yet.
        pub messages_dlx?: u64,
        /// Whether the broker keeps its own state in the queue.
        pub internal: bool,
        /// The connection that owns an exclusive queue. Absent in lists.
        pub owner_pid_details?: ConnectionDetails,
        /// Always empty, as in RabbitMQ's `basic` rates mode. Absent in lists.
        pub incoming?: Vec<Value>,
        /// Always empty, as in RabbitMQ's `basic` rates mode. Absent in lists.
        pub deliveries?: Vec<Value>,
    }

    /// The time from a message's arrival in a queue to its first delivery, over the last one to two minutes.
    pub struct DeliveryWait {
        /// Number of first deliveries in that period.
        pub deliveries: u64,
        /// The median, in milliseconds.
        pub p50_ms: u64,
        /// The 90th percentile, in milliseconds.
        pub p90_ms: u64,
        /// The 95th percentile, in milliseconds.
        pub p95_ms: u64,
        /// The 99th percentile, in milliseconds.
        pub p99_ms: u64,
        /// The longest wait, in milliseconds.
        pub max_ms: u64,
    }

    /// Erlang's garbage collection statistics.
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
        /// Whether MQTT keeps its own state in the queue.
        pub internal: bool,
        /// The arguments that the queue was declared with.
        pub arguments: Table,
        /// The name of the policy that applies.
        pub policy: Option<String>,
        /// Whether the queue has a dead-letter exchange.
        pub dead_letters: bool,
        /// Whether an operator has paused the queue.
        pub paused: bool,
        /// Messages that enter the queue at a later time. `messages` does not include them.
        pub messages_scheduled?: u64,
        /// Ready messages in groups that a failure has stopped.
        pub messages_held?: u64,
        /// Messages that are parked. `messages` does not include them.
        pub messages_parked?: u64,
        /// The reason why a policy or an argument is not in effect. Absent if there is no conflict.
        pub policy_conflict?: String,
        /// Where the group key comes from, such as `header:tenant`. Absent if the queue has no message groups.
        pub group_by?: String,
        /// The time since the oldest ready message arrived, in milliseconds. Null if no message is ready.
        pub oldest_message_age_ms: Option<u64>,
        /// The shard that stores the queue. Null for a queue that is kept only in one node's memory.
        pub shard: Option<u32>,
        /// Number of replicas.
        pub replicas: u64,
        /// Number of replicas on running nodes.
        pub online: u64,
        /// The node that hosts the queue.
        pub leader: Option<String>,
        /// Messages that are ready, unacknowledged or waiting for a retry.
        pub messages?: u64,
        /// The rate of change of `messages`.
        pub messages_details?: Rate,
        /// Messages ready for delivery.
        pub messages_ready?: u64,
        /// Messages delivered but not yet acknowledged.
        pub messages_unacknowledged?: u64,
        /// Total body size of ready and unacknowledged messages, in bytes.
        pub message_bytes?: u64,
        /// Number of consumers.
        pub consumers?: u64,
        /// The publish, delivery and acknowledgement rates, without their counters.
        pub message_stats?: MessageStats,
    }

    /// The Raft status of one replica of a queue. Unknown log indexes are reported as empty strings.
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
        /// The index of the last entry that has been purged from the log.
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
    pub struct QueueRequest {
        /// Whether the queue survives a restart. Default: false.
        pub durable?: bool,
        /// Whether the queue is deleted when its last consumer cancels. Default: false.
        pub auto_delete?: bool,
        /// Optional arguments, such as `x-queue-type`.
        pub arguments?: Table,
    }

    /// An action on a queue.
    pub struct QueueActionRequest {
        /// The action: `sync` or `cancel_sync`. Neither has an effect, because replicas are always synchronized.
        pub action: String,
    }
}
