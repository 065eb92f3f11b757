//! Exchanges, bindings and routing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Table;
use crate::stats::MessageStats;

/// An exchange.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Exchange {
    /// The exchange's name. Empty for the default exchange.
    pub name: String,
    /// The virtual host.
    pub vhost: String,
    /// The exchange type, such as `topic`.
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
    /// Included for compatibility with RabbitMQ. Always empty.
    pub user_who_performed_action: String,
    /// The name of the policy that applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The `publish_in` and `publish_out` counters. Absent until the exchange has had traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
}

/// An exchange declaration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct ExchangeRequest {
    /// The exchange type. Default: `direct`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Whether the exchange survives a restart. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durable: Option<bool>,
    /// Whether the exchange is deleted when its last binding is removed. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_delete: Option<bool>,
    /// Whether the exchange is internal, so that clients cannot publish to it directly. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal: Option<bool>,
    /// Optional arguments, such as `alternate-exchange`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Table>,
}

/// A binding from an exchange to a queue or to another exchange.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Binding {
    /// The virtual host. Absent in routing results and in the definitions of a single vhost.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub vhost: String,
    /// The source exchange.
    pub source: String,
    /// The destination's name.
    pub destination: String,
    /// The destination's type: `queue` or `exchange`.
    pub destination_type: String,
    /// The binding key.
    pub routing_key: String,
    /// The binding's arguments.
    pub arguments: Table,
    /// Identifies the binding in a URL. Absent in routing results and in definitions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub properties_key: String,
}

/// A new binding.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct BindingRequest {
    /// The binding key. Default: empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
    /// The binding's arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Table>,
}

/// A message to route without publishing it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct RouteRequest {
    /// The virtual host. Default: `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The exchange. Default: the default exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The routing key. Default: empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
    /// The message headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Table>,
}

/// How a message would be routed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct RouteResult {
    /// The queues that would receive the message.
    pub queues: Vec<String>,
    /// The bindings that match.
    pub path: Vec<Binding>,
    /// Whether no queue would receive the message.
    pub unroutable: bool,
}
