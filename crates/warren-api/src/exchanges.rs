//! Exchanges, bindings and routing.

use crate::common::Table;
use crate::stats::MessageStats;

objects! {
    /// An exchange.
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
        /// Whether a hash exchange routes as in an earlier release, and not as in RabbitMQ. Omitted if false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub legacy_hashing: bool,
        /// The destinations of a consistent hash exchange, in the order of its ring. Omitted if there are none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub hash_ring: Vec<RingSpan>,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub user_who_performed_action: String,
        /// The name of the policy that applies.
        pub policy?: String,
        /// The `publish_in` and `publish_out` counters. Absent until the exchange has had traffic.
        pub message_stats?: MessageStats,
        /// Always empty, as in RabbitMQ's `basic` rates mode. Absent in lists.
        pub incoming?: Vec<serde_json::Value>,
        /// Always empty, as in RabbitMQ's `basic` rates mode. Absent in lists.
        pub outgoing?: Vec<serde_json::Value>,
    }

    /// An exchange declaration.
    pub struct ExchangeRequest {
        /// The exchange type. Default: `direct`.
        #[serde(rename = "type")]
        pub kind?: String,
        /// Whether the exchange survives a restart. Default: false.
        pub durable?: bool,
        /// Whether the exchange is deleted when its last binding is removed. Default: false.
        pub auto_delete?: bool,
        /// Whether the exchange is internal, so that clients cannot publish to it directly. Default: false.
        pub internal?: bool,
        /// Optional arguments, such as `alternate-exchange`.
        pub arguments?: Table,
    }

    /// A binding from an exchange to a queue or to another exchange.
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
        /// Whether the destination has left the ring of a consistent hash exchange, because another of its bindings was
        /// removed. Present only in definitions, and omitted if false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub inactive: bool,
        /// The arguments as an AMQP field table in Base64. Present only in definitions, if JSON cannot represent them.
        pub encoded_arguments?: String,
    }

    /// The consecutive buckets of one destination in the ring of a consistent hash exchange.
    pub struct RingSpan {
        /// The name of the queue or exchange.
        pub destination: String,
        /// The number of buckets.
        pub weight: u64,
    }

    /// A new binding.
    pub struct BindingRequest {
        /// The binding key. Default: empty.
        pub routing_key?: String,
        /// The binding's arguments.
        pub arguments?: Table,
    }

    /// A message to route without publishing it.
    pub struct RouteRequest {
        /// The virtual host. Default: `/`.
        pub vhost?: String,
        /// The exchange. Default: the default exchange.
        pub exchange?: String,
        /// The routing key. Default: empty.
        pub routing_key?: String,
        /// The message headers.
        pub headers?: Table,
    }

    /// How a message would be routed.
    pub struct RouteResult {
        /// The queues that would receive the message.
        pub queues: Vec<String>,
        /// The bindings that match.
        pub path: Vec<Binding>,
        /// Whether no queue would receive the message.
        pub unroutable: bool,
    }
}
