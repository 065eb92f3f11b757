//! Virtual hosts and limits.

use std::collections::BTreeMap;

use crate::stats::{MessageStats, Rate};

objects! {
    /// A virtual host. A figure is absent if a node did not report its share.
    pub struct Vhost {
        /// The virtual host's name.
        pub name: String,
        /// A description for operators.
        pub description: String,
        /// Tags for operators.
        pub tags: Vec<String>,
        /// The description, tags and default queue type.
        pub metadata: VhostMetadata,
        /// The type of queues that are declared without one.
        pub default_queue_type: String,
        /// Whether the firehose tracer is enabled.
        pub tracing: bool,
        /// Whether the virtual host is protected from deletion.
        pub protected_from_deletion: bool,
        /// The virtual host's state by node name. Every running node is listed as `running`.
        pub cluster_state: BTreeMap<String, String>,
        /// Messages that are ready, unacknowledged or waiting for a retry.
        pub messages?: u64,
        /// Messages ready for delivery.
        pub messages_ready?: u64,
        /// Messages delivered but not yet acknowledged.
        pub messages_unacknowledged?: u64,
        /// The rate of change of `messages`.
        pub messages_details?: Rate,
        /// The rate of change of `messages_ready`.
        pub messages_ready_details?: Rate,
        /// The rate of change of `messages_unacknowledged`.
        pub messages_unacknowledged_details?: Rate,
        /// Bytes received from clients.
        pub recv_oct?: u64,
        /// The rate of change of `recv_oct`.
        pub recv_oct_details?: Rate,
        /// Bytes sent to clients.
        pub send_oct?: u64,
        /// The rate of change of `send_oct`.
        pub send_oct_details?: Rate,
        /// Message counters. Absent until the virtual host has had traffic.
        pub message_stats?: MessageStats,
    }

    /// The metadata of a virtual host.
    pub struct VhostMetadata {
        /// A description for operators.
        pub description: String,
        /// Tags for operators.
        pub tags: Vec<String>,
        /// The default queue type, if one was set.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub default_queue_type: String,
    }

    /// A request to create or update a virtual host. Omitted fields keep their current values.
    pub struct VhostRequest {
        /// A description for operators.
        pub description?: String,
        /// Tags for operators. A comma-separated string is also accepted.
        #[schemars(extend("type" = ["array", "string"]))]
        pub tags?: Vec<String>,
        /// The default queue type: `classic`, `quorum` or `stream`.
        pub default_queue_type?: String,
        /// Whether the firehose tracer is enabled.
        pub tracing?: bool,
        /// Whether the virtual host is protected from deletion.
        pub protected_from_deletion?: bool,
    }

    /// The limits of a virtual host.
    pub struct VhostLimits {
        /// The virtual host.
        pub vhost: String,
        /// The limits that are set.
        pub value: Limits,
        /// What the virtual host uses. Present if `max-bytes` or `max-publish-rate` is set.
        pub usage?: VhostUsage,
    }

    /// What a virtual host uses of its publish limits.
    pub struct VhostUsage {
        /// The bytes that count towards `max-bytes`.
        pub bytes: u64,
        /// The limit that blocks the publishers.
        pub blocked_by?: String,
        /// Whether `max-publish-rate` is slowing down the publishers on the responding node.
        pub throttled: bool,
    }

    /// What the virtual hosts and users have of the resources that limits count.
    pub struct LimitUsage {
        /// By virtual host, the usage of `max-queues` and `max-connections`. Counts of zero are omitted.
        pub vhosts: BTreeMap<String, Limits>,
        /// By user, the usage of `max-connections` and `max-channels`. Without the `monitoring` tag, only the caller's.
        pub users: BTreeMap<String, Limits>,
        /// Whether all nodes have reported their connections. If not, connections and channels are unknown, and omitted.
        pub has_connections: bool,
    }

    /// The limits of a user.
    pub struct UserLimits {
        /// The user's name.
        pub user: String,
        /// The limits that are set.
        pub value: Limits,
    }

    /// A new value for a limit.
    pub struct LimitRequest {
        /// The limit. A negative number removes it.
        pub value: i64,
    }
}

/// Limits by name: `max-connections`, and `max-queues`, `max-bytes` and `max-publish-rate` for a virtual host
/// or `max-channels` for a user.
pub type Limits = BTreeMap<String, i64>;
