//! Virtual hosts and limits.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A virtual host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Vhost {
    /// The virtual host's name.
    pub name: String,
    /// A description for operators.
    pub description: String,
    /// Tags for operators.
    pub tags: Vec<String>,
    /// The description, tags and default queue type as they were set.
    pub metadata: VhostMetadata,
    /// The type of queues that are declared without one.
    pub default_queue_type: String,
    /// Whether the firehose tracer is enabled.
    pub tracing: bool,
    /// Whether the virtual host is protected from deletion.
    pub protected_from_deletion: bool,
    /// The virtual host's state by node name. Every running node is listed as `running`.
    pub cluster_state: BTreeMap<String, String>,
    /// Ready and unacknowledged messages.
    pub messages: u64,
    /// Messages ready for delivery.
    pub messages_ready: u64,
    /// Messages delivered but not yet acknowledged.
    pub messages_unacknowledged: u64,
}

/// The metadata of a virtual host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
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
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct VhostRequest {
    /// A description for operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tags for operators. A comma-separated string is also accepted.
    #[schemars(extend("type" = ["array", "string"]))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// The default queue type: `classic`, `quorum` or `stream`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_queue_type: Option<String>,
    /// Whether the firehose tracer is enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<bool>,
    /// Whether the virtual host is protected from deletion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protected_from_deletion: Option<bool>,
}

/// Limits by name: `max-connections`, and `max-queues` for a virtual host or `max-channels` for a user.
pub type Limits = BTreeMap<String, i64>;

/// The limits of a virtual host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct VhostLimits {
    /// The virtual host.
    pub vhost: String,
    /// The limits that are set.
    pub value: Limits,
}

/// The limits of a user.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct UserLimits {
    /// The user's name.
    pub user: String,
    /// The limits that are set.
    pub value: Limits,
}

/// A new value for a limit.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct LimitRequest {
    /// The limit. A negative number removes it.
    pub value: i64,
}
