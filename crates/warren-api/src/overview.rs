//! The cluster overview.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::common::Table;
use crate::stats::{ChurnRates, MessageStats, Rate};

objects! {
    /// Versions, totals and message rates of the cluster.
    pub struct Overview {
        /// The cluster's name.
        pub cluster_name: String,
        /// The product name. Always `Warren`.
        pub product_name: String,
        /// Warren's version.
        pub product_version: String,
        /// The RabbitMQ version that Warren is compatible with.
        pub rabbitmq_version: String,
        /// The same as `rabbitmq_version`.
        pub management_version: String,
        /// Included for compatibility with RabbitMQ. Always `none`.
        pub erlang_version: String,
        /// Included for compatibility with RabbitMQ. Always `none`.
        pub erlang_full_version: String,
        /// The TLS library.
        pub crypto_lib_version: String,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub cluster_tags: Table,
        /// Included for compatibility with RabbitMQ. Always empty.
        pub node_tags: Table,
        /// The mode of rate statistics. Always `basic`.
        pub rates_mode: String,
        /// The periods for which samples are kept, in seconds.
        pub sample_retention_policies: BTreeMap<String, Vec<u64>>,
        /// The supported exchange types.
        pub exchange_types: Vec<Capability>,
        /// Included for compatibility with RabbitMQ. Always false.
        pub disable_stats: bool,
        /// Included for compatibility with RabbitMQ. Always false.
        pub enable_queue_totals: bool,
        /// The cluster-wide default queue type. Always `classic`, but a vhost can have its own default.
        pub default_queue_type: String,
        /// Whether operator policies can be changed over HTTP. Always true.
        pub is_op_policy_updating_enabled: bool,
        /// Included for compatibility with RabbitMQ. Always 0.
        pub statistics_db_event_queue: u64,
        /// Message counters and rates. A counter is absent if a node did not report its share.
        pub message_stats: MessageStats,
        /// Connection, channel and queue churn. Absent if a node did not respond.
        pub churn_rates?: ChurnRates,
        /// Messages in the queues that the user can see.
        pub queue_totals: QueueTotals,
        /// Like `queue_totals`, but without streams and MQTT's internal queues, which keep their messages.
        pub backlog: QueueTotals,
        /// Counts of the objects that the user can see.
        pub object_totals: ObjectTotals,
        /// The responding node. Requires the `monitoring` tag.
        pub node?: String,
        /// The responding node's listeners. Requires the `monitoring` tag.
        pub listeners?: Vec<Listener>,
        /// The responding node's HTTP listeners. Requires the `monitoring` tag.
        pub contexts?: Vec<WebContext>,
    }

    /// Message counts, summed over queues. All are absent if a queue's leader did not respond.
    pub struct QueueTotals {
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
    }

    /// Counts of the objects in the cluster. A count is absent if a node did not report its share.
    pub struct ObjectTotals {
        /// Client connections.
        pub connections?: u64,
        /// Open channels.
        pub channels?: u64,
        /// Consumers.
        pub consumers?: u64,
        /// Exchanges.
        pub exchanges: u64,
        /// Queues.
        pub queues: u64,
    }

    /// An exchange type or a SASL mechanism.
    pub struct Capability {
        /// The name that clients use.
        pub name: String,
        /// A short description.
        pub description: String,
        /// Whether the exchange type or mechanism is available to clients.
        pub enabled: bool,
    }

    /// A listening socket.
    pub struct Listener {
        /// The node's name.
        pub node: String,
        /// RabbitMQ's name for the protocol, such as `amqp/ssl`.
        pub protocol: String,
        /// The local address.
        pub ip_address: String,
        /// The local port.
        pub port: u16,
        /// Included for compatibility with RabbitMQ. Always an empty object.
        pub socket_opts: Value,
        /// Whether the listener uses TLS.
        pub tls: bool,
    }

    /// An HTTP listener.
    pub struct WebContext {
        /// The node's name.
        pub node: String,
        /// A description of the service on this listener.
        pub description: String,
        /// The path prefix. Always `/`.
        pub path: String,
        /// The local address.
        pub ip: String,
        /// The local port, as a string.
        pub port: String,
        /// The protocol: `http`, `https` or `http/prometheus`.
        pub protocol: String,
        /// Included for compatibility with RabbitMQ. Always `[]`.
        pub cowboy_opts: String,
        /// Included for compatibility with RabbitMQ. Always an empty list.
        pub ssl_opts: Value,
    }

    /// The cluster's name.
    pub struct ClusterName {
        /// The name.
        pub name: String,
    }
}
