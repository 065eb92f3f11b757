//! Streams, and the publishers and consumers that use the stream protocol.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::clients::QueueName;
use crate::common::Table;

objects! {
    /// A publisher that uses the stream protocol.
    pub struct StreamPublisher {
        /// The publisher's connection.
        pub connection_details: StreamConnectionDetails,
        /// The stream.
        pub queue: QueueName,
        /// The publisher's ID within its connection.
        pub publisher_id: u32,
        /// The name used for deduplication. Empty if the publisher has none.
        pub reference: String,
        /// Number of messages published.
        pub published: u64,
        /// Number of messages confirmed.
        pub confirmed: u64,
        /// Number of messages rejected.
        pub errored: u64,
    }

    /// A consumer that uses the stream protocol.
    pub struct StreamConsumer {
        /// The consumer's connection.
        pub connection_details: StreamConnectionDetails,
        /// The stream.
        pub queue: QueueName,
        /// The subscription's ID within its connection.
        pub subscription_id: u32,
        /// Whether the consumer is active. False while it is waiting to become the single active consumer.
        pub active: bool,
        /// The consumer's status: `up`, `single_active` or `waiting`.
        pub activity_status: String,
        /// Number of chunks that the consumer is ready to receive.
        pub credits: u64,
        /// Number of messages delivered.
        pub consumed: u64,
        /// The offset of the last message delivered, or 0 before the first delivery.
        pub offset: u64,
        /// Number of messages in the stream that the consumer has not reached yet. 0 while it is waiting.
        pub offset_lag: u64,
        /// The properties that the client subscribed with.
        pub properties: Table,
    }

    /// The connection of a stream publisher or consumer.
    pub struct StreamConnectionDetails {
        /// The connection's name.
        pub name: String,
        /// The name that the client gave its connection.
        pub user_provided_name?: String,
        /// The node that the client is connected to.
        pub node: String,
        /// The authenticated user.
        pub user: String,
        /// The client's address.
        pub peer_host: String,
        /// The client's port.
        pub peer_port: u16,
    }

    /// The values that a stream stores for its consumers and publishers.
    pub struct StreamTracking {
        /// The stored offsets, by consumer name. Absent with `type=writer`.
        pub offsets?: BTreeMap<String, u64>,
        /// The last publishing ID, by publisher reference. Absent with `type=offset`.
        pub writers?: BTreeMap<String, u64>,
    }

    /// A stream's offsets and size. The offsets are null if the stream is empty.
    pub struct StreamStatus {
        /// The offset of the oldest message.
        pub first_offset: Option<u64>,
        /// The offset of the newest committed message.
        pub last_offset: Option<u64>,
        /// The first offset of the newest chunk, where a consumer that asks for `last` starts.
        pub last_chunk_offset: Option<u64>,
        /// The stream's size in bytes.
        pub bytes: u64,
        /// Number of segment files on the leader.
        pub segments: u64,
    }
}

/// The request to create a super stream. Exactly one of `partitions` and `binding-keys` is required.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SuperStreamRequest {
    /// Number of partitions. Their binding keys are 0, 1 and so on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// Comma-separated binding keys, one for each partition.
    #[serde(rename = "binding-keys", skip_serializing_if = "Option::is_none")]
    pub binding_keys: Option<String>,
    /// The arguments of each partition, without the prefix `x-`: `max-age`, `max-length-bytes`,
    /// `stream-max-segment-size-bytes`, `stream-filter-size-bytes`, `initial-cluster-size` and
    /// `queue-leader-locator`. Others are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Table>,
}
