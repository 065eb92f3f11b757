//! Shovels, federation links and migrations.

use std::collections::BTreeMap;

use crate::migration::{MigrationCounts, RetainedCopy, RetainedTopics};
use serde_json::Value;

use crate::clients::QueueName;

objects! {
    /// The status of a shovel.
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
        pub node?: String,
        /// The time of the last state change.
        pub timestamp: String,
        /// The shovel's state: `starting`, `running` or `terminated`.
        pub state: String,
        /// The flow control status: `running`, `flow` or `blocked`.
        pub blocked_status: String,
        /// Why the shovel is not running, or is blocked.
        pub reason?: String,
        /// The source's protocol.
        pub src_protocol: String,
        /// The source's URI, without credentials.
        pub src_uri?: String,
        /// The source's virtual host, if all of its URIs have the same one.
        pub src_vhost?: String,
        /// The source queue.
        pub src_queue?: String,
        /// The source exchange.
        pub src_exchange?: String,
        /// The binding key at the source exchange.
        pub src_exchange_key?: String,
        /// The destination's protocol.
        pub dest_protocol: String,
        /// The destination's URI, without credentials.
        pub dest_uri?: String,
        /// The destination's virtual host, if all of its URIs have the same one.
        pub dest_vhost?: String,
        /// The destination queue.
        pub dest_queue?: String,
        /// The destination exchange.
        pub dest_exchange?: String,
        /// The routing key at the destination exchange.
        pub dest_exchange_key?: String,
        /// Number of messages in flight.
        pub pending: u64,
        /// Number of messages left to transfer before the shovel deletes itself, or `unlimited`.
        pub remaining: Value,
        /// The same as `remaining`.
        pub remaining_unacked: Value,
        /// Messages published to the destination, except those in `unroutable`.
        pub forwarded: u64,
        /// Bytes published to the destination.
        pub octets: u64,
        /// Number of messages that could not be routed to any queue.
        pub unroutable: u64,
    }

    /// The status of a federation link.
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
        pub exchange?: String,
        /// The exchange at the upstream.
        pub upstream_exchange?: String,
        /// The federated queue.
        pub queue?: String,
        /// The queue at the upstream.
        pub upstream_queue?: String,
        /// The link's consumer tag at the upstream queue.
        pub consumer_tag?: String,
        /// The upstream's URI, without credentials.
        pub uri?: String,
        /// The node that runs the link.
        pub node?: String,
        /// The name of the link's local connection.
        pub local_connection?: String,
        /// The time of the last status change.
        pub timestamp: String,
        /// The link's status: `starting`, `running` or `error`.
        pub status: String,
        /// Why the link is not running.
        pub error?: String,
        /// Messages published locally, except those in `unroutable`.
        pub forwarded: u64,
        /// Bytes published locally.
        pub octets: u64,
        /// Number of messages that could not be routed to any queue.
        pub unroutable: u64,
    }

    /// A migration from another broker.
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
        /// The status of the copy of each virtual host's retained MQTT messages.
        pub retained: Vec<RetainedCopy>,
        /// Fingerprints of the imported definitions. Empty unless the request has `imported=true`.
        pub imported: Vec<String>,
    }

    /// How a migration reads the old broker's streams.
    #[derive(PartialEq, Eq, Hash)]
    pub struct MigrationStreamOptions {
        /// The old broker's stream protocol listener, as `HOST:PORT`. If empty or `none`, streams are read with AMQP 0-9-1.
        pub address: String,
        /// The application property that holds a message's filter value, or empty for none.
        pub filter_property: String,
    }

    /// A stream to copy from the old broker.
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
        pub node?: String,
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
        pub last_consumer?: bool,
        /// The status of the copy, if the link is running and its queue is a stream.
        pub stream?: StreamCopy,
        /// The counts since the migration started. Unlike `forwarded`, they survive a restart of the link.
        pub counts?: MigrationCounts,
        /// Messages transferred.
        pub forwarded: u64,
        /// Bytes transferred.
        pub octets: u64,
        /// Number of messages that could not be routed to any queue.
        pub unroutable: u64,
    }

    /// A request to start a migration.
    pub struct StartMigrationRequest {
        /// The old broker's AMQP URI, with credentials.
        pub uri: String,
        /// The URL of the old broker's HTTP API.
        pub http?: String,
        /// The queues to link. They must exist in this cluster.
        pub queues: Vec<QueueName>,
    }

    /// A request to update a migration. If several fields are present, only the first in the order listed here
    /// takes effect.
    pub struct UpdateMigrationRequest {
        /// A queue that should stop holding back messages for the old broker's backlog.
        pub release?: QueueName,
        /// Additional queues to link.
        pub link?: Vec<QueueName>,
        /// A stream to copy. If it is being copied already, its stored offsets and sequences are replaced.
        pub stream?: MigratingStream,
        /// How streams are read from now on.
        pub stream_options?: MigrationStreamOptions,
        /// Retained MQTT messages to copy, in addition to those of earlier requests, which are copied again.
        pub retained?: RetainedTopics,
        /// Fingerprints of imported definitions, 16 hexadecimal digits each.
        pub imported?: Vec<String>,
        /// The new mode: `following`, `finishing` or `returning`.
        pub mode?: String,
        /// With the mode `returning`, whether AMQP 1.0 messages are converted to AMQP 0-9-1.
        pub accept_conversion?: bool,
    }
}
