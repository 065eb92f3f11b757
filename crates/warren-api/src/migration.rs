//! The checks before a migration, and the results by which it is verified.

use serde_json::{Map, Value};

objects! {
    /// The counts of one queue's migration.
    #[derive(Copy)]
    pub struct MigrationCounts {
        /// Messages that the link has taken from the old broker.
        pub taken: u64,
        /// Messages from the old broker that the queue has stored, including duplicates.
        pub stored: u64,
        /// Stored messages that a TTL, a length limit or retention has removed.
        pub dropped: u64,
    }

    /// The retained MQTT messages to copy from one virtual host.
    pub struct RetainedTopics {
        /// The virtual host.
        pub vhost: String,
        /// The old broker's MQTT listener, as `HOST:PORT`.
        pub address: String,
        /// Topics or topic filters.
        pub filters: Vec<String>,
    }

    /// The status of the copy of a virtual host's retained MQTT messages.
    pub struct RetainedCopy {
        /// The virtual host.
        pub vhost: String,
        /// The old broker's MQTT listener.
        pub address: String,
        /// The number of messages, once the latest request is complete.
        pub copied: Option<u64>,
        /// Why the latest request has failed.
        pub reason: Option<String>,
    }

    /// A request to compare the effective settings of queues on the old broker and on this cluster.
    pub struct MigrationCheckRequest {
        /// The old broker's AMQP URI, with credentials. Streams with retention are read from it.
        pub uri: String,
        /// The old broker's stream protocol listener, or `none`.
        pub stream_address: String,
        /// The RabbitMQ version that the old broker reports.
        pub version: String,
        /// A definitions document with the policies and operator policies that would be imported.
        pub definitions: Map<String, Value>,
        /// The queues and streams to check.
        pub queues: Vec<OldQueue>,
    }

    /// A queue or stream on the old broker.
    pub struct OldQueue {
        /// The virtual host.
        pub vhost: String,
        /// The queue's name.
        pub name: String,
        /// Whether the queue is deleted with its last consumer.
        pub auto_delete: bool,
        /// The arguments, including `x-queue-type`.
        pub arguments: Map<String, Value>,
        /// The policy keys that are in effect.
        pub effective_policy_definition: Map<String, Value>,
        /// The number of messages, if known.
        pub messages: Option<u64>,
        /// The number of ready messages, if known.
        pub messages_ready: Option<u64>,
        /// The size of all messages' bodies, if known.
        pub message_bytes: Option<u64>,
        /// The size of the ready messages' bodies, if known.
        pub message_bytes_ready: Option<u64>,
        /// Whether the stream is already being copied, in which case only stricter retention is checked.
        pub is_copied: bool,
    }

    /// The result of comparing the effective settings of queues.
    pub struct MigrationCheck {
        /// One result for each queue, in the order of the request.
        pub queues: Vec<QueueCheck>,
    }

    /// The result of comparing one queue's effective settings.
    pub struct QueueCheck {
        /// The settings that differ between the brokers.
        pub differences: Vec<String>,
        /// The settings that would remove messages that the old broker still has.
        pub losses: Vec<String>,
        /// Whether the result depends on the old broker's statistics being current.
        pub uses_statistics: bool,
        /// Whether the queue's AMQP 1.0 messages would be converted to AMQP 0-9-1.
        pub converts_amqp10: bool,
    }
}
