//! Policies and runtime parameters.

use serde_json::Value;

use crate::common::Table;

objects! {
    /// A policy or an operator policy.
    pub struct Policy {
        /// The virtual host. Absent in the definitions of a single vhost.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub vhost: String,
        /// The policy's name.
        pub name: String,
        /// A regular expression that matches the names of queues and exchanges.
        pub pattern: String,
        /// The kind of object that the policy applies to, such as `queues` or `all`.
        #[serde(rename = "apply-to")]
        pub apply_to: String,
        /// The policy's priority. If several policies match, the one with the highest priority applies.
        pub priority: i64,
        /// The policy's settings.
        pub definition: Table,
        /// Whether the policy still matches the queue types that it matched in an earlier release, and not those that it
        /// would match in RabbitMQ. Setting it again changes that. Omitted if false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub legacy_reach: bool,
    }

    /// A request to create or update a policy.
    pub struct PolicyRequest {
        /// A regular expression that matches the names of queues and exchanges.
        pub pattern: String,
        /// The policy's settings.
        pub definition: Table,
        /// The kind of object that the policy applies to. Default: `all`, or `queues` for an operator policy.
        #[serde(rename = "apply-to")]
        pub apply_to?: String,
        /// The priority. Default: 0.
        pub priority?: i64,
    }

    /// A pattern to match against the names in a virtual host.
    pub struct MatchRequest {
        /// A regular expression.
        pub pattern: String,
        /// The `apply-to` of a policy. Without it, the pattern is that of a permission.
        #[serde(rename = "apply-to")]
        pub apply_to?: String,
        /// The policy's settings, whose keys can exclude queue types. An invalid definition is ignored.
        pub definition?: Table,
        /// Whether it is an operator policy. Default: false.
        pub operator?: bool,
    }

    /// The queues and exchanges that a pattern matches.
    pub struct MatchResult {
        /// The number of queues that match.
        pub queues: u64,
        /// The number of queues in the virtual host.
        pub total_queues: u64,
        /// The number of exchanges that match.
        pub exchanges: u64,
        /// The first five names, with the queues before the exchanges.
        pub names: Vec<String>,
    }

    /// A runtime parameter of a virtual host.
    pub struct Parameter {
        /// The virtual host. Absent in the definitions of a single vhost.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub vhost: String,
        /// The component, such as `shovel` or `federation-upstream`.
        pub component: String,
        /// The parameter's name.
        pub name: String,
        /// The value, whose format depends on the component.
        pub value: Value,
        /// The user whose permissions the shovel or federation link runs with. Present only in definitions, and
        /// omitted if that user is an internal administrator.
        pub owner?: String,
        /// The permissions that an external owner has passed to the link. Present only in definitions.
        pub delegation?: Value,
        /// Whether the operator policy still matches the queue types that it matched in an earlier release, and not those that it
        /// would match in RabbitMQ. Setting it again changes that. Omitted if false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub legacy_reach: bool,
    }

    /// A runtime parameter of the cluster.
    pub struct GlobalParameter {
        /// The parameter's name.
        pub name: String,
        /// The parameter's value, which can be any JSON.
        pub value: Value,
    }

    /// A new value for a runtime parameter.
    pub struct ParameterRequest {
        /// The value.
        pub value: Value,
    }
}
