//! Publishing, fetching, browsing and moving messages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Table;

/// A message to publish.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct PublishRequest {
    /// The routing key.
    pub routing_key: String,
    /// The message properties, such as `delivery_mode` and `headers`.
    pub properties: Table,
    /// The body.
    pub payload: String,
    /// The encoding of `payload`: `string` or `base64`.
    pub payload_encoding: String,
}

/// The result of a publish.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct PublishResult {
    /// Whether at least one queue received the message.
    pub routed: bool,
}

/// A request to fetch messages from a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct GetRequest {
    /// Maximum number of messages, capped at 10,000.
    pub count: u64,
    /// How to acknowledge the messages: `ack_requeue_true`, `ack_requeue_false`, `reject_requeue_true` or
    /// `reject_requeue_false`.
    pub ackmode: String,
    /// How to encode the bodies. `auto` returns UTF-8 bodies as text and others in base64. `base64` encodes
    /// every body.
    pub encoding: String,
    /// Maximum number of bytes to return of each body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncate: Option<u64>,
}

/// A message fetched from a queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FetchedMessage {
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// Ready messages left in the queue.
    pub message_count: u64,
    /// The message properties.
    pub properties: Table,
    /// The body.
    pub payload: String,
    /// The encoding of `payload`: `string` or `base64`.
    pub payload_encoding: String,
    /// The size of the whole body, in bytes.
    pub payload_bytes: u64,
}

/// Messages that were read without consuming them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct BrowseResult {
    /// The messages, in queue order.
    pub messages: Vec<BrowsedMessage>,
    /// The value to pass as `from` in the next request. Null at the end of the queue.
    pub next: Option<u64>,
    /// Number of messages examined.
    pub searched: u64,
}

/// A message that is still in its queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct BrowsedMessage {
    /// The message's position in the queue.
    pub position: u64,
    /// `ready`, `unacked` or `delayed`.
    pub state: String,
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The message properties.
    pub properties: Table,
    /// The body.
    pub payload: String,
    /// The encoding of `payload`: `string` or `base64`.
    pub payload_encoding: String,
    /// The size of the whole body, in bytes.
    pub payload_bytes: u64,
    /// Whether `payload` is only the start of the body.
    pub truncated: bool,
    /// When a delayed message becomes ready, as Unix time in milliseconds. Null for other messages.
    pub due_at: Option<u64>,
    /// The value of the `x-message-key` header. Null if there is none.
    pub message_key: Option<String>,
}

/// A request to move or copy messages. Exactly one of `to` and `to_origin` must be set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MoveRequest {
    /// Where to publish the messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<MoveTarget>,
    /// Whether to return dead letters to the queues that dead-lettered them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_origin: Option<bool>,
    /// The positions of the messages. Default: all messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub positions: Option<Vec<u64>>,
    /// Selects only messages that contain this text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// Whether to keep the messages in the source queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<bool>,
    /// The position to resume from. Pass the `next` value of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The cutoff time. Pass the `until` value of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

/// The destination of moved messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MoveTarget {
    /// The exchange. Default: the default exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The routing key. Default: empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
}

/// The progress of a move. The client repeats the request until `next` is null.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct MoveResult {
    /// Messages moved or copied.
    pub moved: u64,
    /// Messages that were skipped because a consumer holds them.
    pub held: u64,
    /// Messages that the destination did not accept.
    pub refused: u64,
    /// Messages that have not been examined yet.
    pub left: u64,
    /// The value to pass as `from` in the next request. Null when the move is complete.
    pub next: Option<u64>,
    /// The cutoff time, as Unix time in milliseconds. Messages that arrive later are not moved.
    pub until: u64,
}
