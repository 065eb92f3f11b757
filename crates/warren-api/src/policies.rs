//! Policies and runtime parameters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::Table;

/// A policy or an operator policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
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
}

/// A request to create or update a policy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct PolicyRequest {
    /// A regular expression that matches the names of queues and exchanges.
    pub pattern: String,
    /// The policy's settings.
    pub definition: Table,
    /// The kind of object that the policy applies to. Default: `all`, or `queues` for an operator policy.
    #[serde(rename = "apply-to", skip_serializing_if = "Option::is_none")]
    pub apply_to: Option<String>,
    /// The priority. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i64>,
}

/// A runtime parameter of a virtual host.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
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
    /// omitted if that user is an administrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A runtime parameter of the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct GlobalParameter {
    /// The parameter's name.
    pub name: String,
    /// The parameter's value, which can be any JSON.
    pub value: Value,
}

/// A new value for a runtime parameter.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ParameterRequest {
    /// The value.
    pub value: Value,
}
