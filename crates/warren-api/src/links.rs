//! Shovels, federation links and migrations.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clients::QueueName;

/// The status of a shovel.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Shovel {
    /// The link's ID.
    pub id: String,
    /// The shovel's name.
    pub name: String,
    /// The virtual host.
    pub vhost: String,
    /// The shovel's type. Always `dynamic`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The node that runs the shovel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The time of the last state change.
    pub timestamp: String,
    /// The shovel's state: `starting`, `running` or `terminated`.
    pub state: String,
    /// The flow control status: `running`, `flow` or `blocked`.
    pub blocked_status: String,
    /// Why the shovel is not running, or is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The source's protocol.
    pub src_protocol: String,
    /// The source's URI, without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_uri: Option<String>,
    /// The source queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_queue: Option<String>,
    /// The source exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange: Option<String>,
    /// The binding key at the source exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange_key: Option<String>,
    /// The destination's protocol.
    pub dest_protocol: String,
    /// The destination's URI, without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_uri: Option<String>,
    /// The destination queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_queue: Option<String>,
    /// The destination exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange: Option<String>,
    /// The routing key at the destination exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange_key: Option<String>,
    /// Number of messages in flight.
    pub pending: u64,
    /// Number of messages left to transfer before the shovel deletes itself, or `unlimited`.
    pub remaining: Value,
    /// The same as `remaining`.
    pub remaining_unacked: Value,
    /// Messages published to the destination.
    pub forwarded: u64,
    /// Bytes published to the destination.
    pub octets: u64,
    /// Number of messages that could not be routed to any queue.
    pub unroutable: u64,
}

/// The status of a federation link.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FederationLink {
    /// The link's ID.
    pub id: String,
    /// The virtual host.
    pub vhost: String,
    /// The kind of object that is federated: `exchange` or `queue`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The upstream's name.
    pub upstream: String,
    /// The federated exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The exchange at the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_exchange: Option<String>,
    /// The federated queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The queue at the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_queue: Option<String>,
    /// The link's consumer tag at the upstream queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// The upstream's URI, without credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uri: Option<String>,
    /// The node that runs the link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The name of the link's local connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_connection: Option<String>,
    /// The time of the last status change.
    pub timestamp: String,
    /// The link's status: `starting`, `running` or `error`.
    pub status: String,
    /// Why the link is not running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Messages published locally.
    pub forwarded: u64,
    /// Bytes published locally.
    pub octets: u64,
    /// Number of messages that could not be routed to any queue.
    pub unroutable: u64,
}

/// A migration from another broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct Migration {
    /// The old broker's AMQP URI. It includes credentials only if the request has `credentials=true`.
    pub uri: String,
    /// The URL of the old broker's HTTP API. Empty unless the request has `credentials=true`.
    pub http: String,
    /// The migration's mode: `following`, `finishing` or `returning`.
    pub mode: String,
    /// The linked queues.
    pub queues: Vec<MigratingQueue>,
    /// How streams are read.
    pub stream_options: MigrationStreamOptions,
    /// The status of each queue's and each stream's link.
    pub links: Vec<MigrationLink>,
    /// Fingerprints of the imported definitions. Empty unless the request has `imported=true`.
    pub imported: Vec<String>,
}

/// How a migration reads the old broker's streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MigrationStreamOptions {
    /// The old broker's stream protocol listener, as `HOST:PORT`. If empty or `none`, streams are read with AMQP 0-9-1.
    pub address: String,
    /// The application property that holds a message's filter value, or empty for none.
    pub filter_property: String,
}

/// A stream to copy from the old broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MigratingStream {
    /// The virtual host.
    pub vhost: String,
    /// The stream's name.
    pub name: String,
    /// The offsets that consumers have stored on the old broker, by name.
    pub offsets: BTreeMap<String, u64>,
    /// The last publishing id of each named producer on the old broker.
    pub sequences: BTreeMap<String, u64>,
}

/// The status of a stream's copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct StreamCopy {
    /// The protocol with which the old broker is read: `stream` or `amqp091`.
    pub protocol: String,
    /// Whether no message has been copied yet.
    pub is_empty: bool,
    /// The offset from which the copy may differ from the original, because clients published here before it was complete.
    pub shifted_from: Option<u64>,
    /// The first offset whose filter value could not be recovered.
    pub unfiltered_from: Option<u64>,
    /// The fingerprint of the stored offsets and sequences that the link was given.
    pub tracking_fingerprint: String,
}

/// A queue that is linked to the old broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MigratingQueue {
    /// The virtual host.
    pub vhost: String,
    /// The queue's name.
    pub name: String,
    /// Whether messages published to this cluster are held back until the old broker's backlog has been
    /// moved.
    pub waits: bool,
}

/// The status of the link that migrates one queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MigrationLink {
    /// The link's ID.
    pub id: String,
    /// The kind of link. Always `migration`.
    pub component: String,
    /// The virtual host.
    pub vhost: String,
    /// The queue's name.
    pub queue: String,
    /// The old broker's URI, without credentials.
    pub uri: String,
    /// The migration mode that the link runs in.
    pub mode: String,
    /// The node that runs the link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The time of the last state change.
    pub timestamp: String,
    /// The link's state: `starting`, `running` or `terminated`.
    pub state: String,
    /// Why the link is not running, or is blocked.
    pub reason: Option<String>,
    /// Number of messages in flight.
    pub pending: u64,
    /// Messages left in the source queue, if known.
    pub left: Option<u64>,
    /// Whether the link is the last consumer of an auto-delete queue, which the old broker deletes if the link fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_consumer: Option<bool>,
    /// The status of the copy, if the link is running and its queue is a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<StreamCopy>,
    /// Messages transferred.
    pub forwarded: u64,
    /// Bytes transferred.
    pub octets: u64,
    /// Number of messages that could not be routed to any queue.
    pub unroutable: u64,
}

/// A request to start a migration.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct StartMigrationRequest {
    /// The old broker's AMQP URI, with credentials.
    pub uri: String,
    /// The URL of the old broker's HTTP API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<String>,
    /// The queues to link. They must exist in this cluster.
    pub queues: Vec<QueueName>,
}

/// A request to update a migration. If several fields are present, only the first in the order listed here
/// takes effect.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct UpdateMigrationRequest {
    /// A queue that should stop holding back messages for the old broker's backlog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<QueueName>,
    /// Additional queues to link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<Vec<QueueName>>,
    /// A stream to copy. If it is being copied already, its stored offsets and sequences are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream: Option<MigratingStream>,
    /// How streams are read from now on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_options: Option<MigrationStreamOptions>,
    /// Fingerprints of imported definitions, 16 hexadecimal digits each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported: Option<Vec<String>>,
    /// The new mode: `following`, `finishing` or `returning`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
}
