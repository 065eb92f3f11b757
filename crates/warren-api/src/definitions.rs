//! Exported and imported definitions.

use std::collections::BTreeMap;

use crate::alterations::OldDeclaration;
use crate::common::Table;
use crate::exchanges::Binding;
use crate::policies::{GlobalParameter, Parameter, Policy};
use crate::preview::Preview;
use crate::users::{Permission, TopicPermission, User};
use crate::vhosts::{Limits, VhostMetadata};

objects! {
    /// Exported definitions. The export of a single vhost omits the cluster-wide lists.
    pub struct Definitions {
        /// The same as `rabbitmq_version`.
        pub rabbit_version: String,
        /// The RabbitMQ version that Warren is compatible with.
        pub rabbitmq_version: String,
        /// The product name. Always `Warren`.
        pub product_name: String,
        /// Warren's version.
        pub product_version: String,
        /// The scope of the export: `cluster` or `single_virtual_host`.
        pub rabbitmq_definition_format: String,
        /// A sentence that names the exported cluster or virtual host.
        pub explanation: String,
        /// The cluster's name, in the export of a cluster.
        pub original_cluster_name?: String,
        /// The name of the single exported vhost.
        pub original_vhost_name?: String,
        /// The description of the single exported vhost.
        pub description?: String,
        /// The metadata of the single exported vhost.
        pub metadata?: VhostMetadata,
        /// The limits of the single exported vhost.
        pub limits?: Limits,
        /// Users.
        pub users?: Vec<User>,
        /// Virtual hosts.
        pub vhosts?: Vec<VhostDefinition>,
        /// Permissions.
        pub permissions?: Vec<Permission>,
        /// Topic permissions.
        pub topic_permissions?: Vec<TopicPermission>,
        /// Global parameters.
        pub global_parameters?: Vec<GlobalParameter>,
        /// Runtime parameters, including operator policies and vhost limits.
        pub parameters: Vec<Parameter>,
        /// Policies.
        pub policies: Vec<Policy>,
        /// Queues, except exclusive ones.
        pub queues: Vec<QueueDefinition>,
        /// Exchanges, except predeclared ones.
        pub exchanges: Vec<ExchangeDefinition>,
        /// Bindings, except those of the default exchange and of exclusive queues.
        pub bindings: Vec<Binding>,
    }

    /// An exported virtual host.
    pub struct VhostDefinition {
        /// The virtual host's name.
        pub name: String,
        /// A description for operators.
        pub description: String,
        /// Tags for operators.
        pub tags: Vec<String>,
        /// The description, tags and default queue type.
        pub metadata: VhostMetadata,
        /// Whether the virtual host has no default queue type of its own, although `metadata` shows `classic`. Omitted if
        /// false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub inherits_queue_type: bool,
        /// The virtual host's limits.
        pub limits: Limits,
        /// Whether the virtual host is protected from deletion.
        pub protected_from_deletion: bool,
        /// Whether the firehose tracer is enabled.
        pub tracing: bool,
    }

    /// An exported queue.
    pub struct QueueDefinition {
        /// The virtual host. Absent in the definitions of a single vhost.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub vhost: String,
        /// The queue's name.
        pub name: String,
        /// The queue type: `classic`, `quorum` or `stream`.
        #[serde(rename = "type")]
        pub kind: String,
        /// Whether the queue survives a restart.
        pub durable: bool,
        /// Whether the queue is deleted when its last consumer cancels.
        pub auto_delete: bool,
        /// The arguments that the queue was declared with.
        pub arguments: Table,
        /// The earlier declarations that clients may still use after an alteration. Absent if there are none.
        pub old_declarations?: Vec<OldDeclaration>,
    }

    /// An exported exchange.
    pub struct ExchangeDefinition {
        /// The virtual host. Absent in the definitions of a single vhost.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub vhost: String,
        /// The exchange's name.
        pub name: String,
        /// The exchange type.
        #[serde(rename = "type")]
        pub kind: String,
        /// Whether the exchange survives a restart.
        pub durable: bool,
        /// Whether the exchange is deleted when its last binding is removed.
        pub auto_delete: bool,
        /// Whether the exchange is internal, so that clients cannot publish to it directly.
        pub internal: bool,
        /// The arguments that the exchange was declared with.
        pub arguments: Table,
        /// For a hash exchange with legacy hashing, the ID that is hashed for each bound queue.
        pub legacy_queue_ids?: BTreeMap<String, u64>,
    }

    /// Definitions to import. Objects have the format of an export, but may omit fields that have defaults.
    pub struct ImportRequest {
        /// Users.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub users: Vec<Table>,
        /// Virtual hosts.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub vhosts: Vec<Table>,
        /// Permissions.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub permissions: Vec<Table>,
        /// Topic permissions.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub topic_permissions: Vec<Table>,
        /// Global parameters.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub global_parameters: Vec<Table>,
        /// Runtime parameters.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub parameters: Vec<Table>,
        /// Policies.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub policies: Vec<Table>,
        /// Queues.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub queues: Vec<Table>,
        /// Exchanges.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub exchanges: Vec<Table>,
        /// Bindings.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub bindings: Vec<Table>,
    }

    /// The result of validating definitions without importing them.
    pub struct DryRunResult {
        /// Indicates that nothing was imported. Always true.
        pub dry_run: bool,
        /// Number of objects that an import would process.
        pub objects: u64,
    }
}

/// The response to an import that has a body.
#[derive(Clone, Debug, serde::Serialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum ImportResult {
    /// The response with `dry_run`.
    DryRun(DryRunResult),
    /// The response with `report`.
    Report(Box<Preview>),
}
