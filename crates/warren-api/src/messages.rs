//! Publishing, fetching, browsing and moving messages.

use crate::common::Table;

objects! {
    /// A message to publish.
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
    pub struct PublishResult {
        /// Whether at least one queue received the message.
        pub routed: bool,
    }

    /// A request to fetch messages from a queue.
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
        pub truncate?: u64,
    }

    /// A message fetched from a queue.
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
    pub struct BrowseResult {
        /// The messages, in queue order.
        pub messages: Vec<BrowsedMessage>,
        /// The value to pass as `from` in the next request. Null at the end of the queue.
        pub next: Option<u64>,
        /// Number of messages examined.
        pub searched: u64,
        /// Identifies the queue that the positions refer to; a queue that is declared again has another ID. Absent
        /// if there are no messages.
        pub queue_id?: u64,
    }

    /// A message that was read without consuming it.
    pub struct BrowsedMessage {
        /// The message's position in the queue.
        pub position: u64,
        /// `ready`, `unacked` or `delayed`; `removed` in a history.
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
    pub struct MoveRequest {
        /// Where to publish the messages.
        pub to?: MoveTarget,
        /// Whether to return dead letters to the queues that dead-lettered them.
        pub to_origin?: bool,
        /// The positions of the messages. Default: all messages.
        pub positions?: Vec<u64>,
        /// Selects only messages that contain this text.
        pub search?: String,
        /// Whether `search` ignores case.
        pub ignore_case?: bool,
        /// Selects only the dead letters that were first dead-lettered from this queue.
        pub original_queue?: String,
        /// Whether to keep the messages in the source queue.
        pub copy?: bool,
        /// Whether to include the messages that are scheduled or wait for a retry.
        pub include_delayed?: bool,
        /// The position to resume from. Pass the `next` value of the previous response.
        pub from?: u64,
        /// The cutoff time. Pass the `until` value of the previous response.
        pub until?: u64,
    }

    /// A request to remove the messages that are ready or wait for a retry.
    pub struct PurgeRequest {
        /// Whether to remove the scheduled messages too.
        pub include_delayed?: bool,
        /// The position to resume a plan from. Pass the `next` value of the previous response.
        pub from?: u64,
    }

    /// The result of a purge.
    pub struct PurgeResult {
        /// Number of messages removed.
        pub purged: u64,
        /// The purge's ID in the queue's history, which a replay takes as `operation`. Absent if it has no entries.
        pub operation?: u64,
        /// Scheduled messages that are still in the queue. Null if the leader did not report them.
        pub delayed_left: Option<u64>,
        /// The value to pass as `from` in the next request of a plan. Absent when the purge is complete.
        pub next?: u64,
    }

    /// The destination of moved messages.
    pub struct MoveTarget {
        /// The exchange. Default: the default exchange.
        pub exchange?: String,
        /// The routing key. Default: empty.
        pub routing_key?: String,
    }

    /// The progress of a move. The client repeats the request until `next` is null.
    pub struct MoveResult {
        /// Messages moved or copied.
        pub moved: u64,
        /// Messages that were skipped because a consumer holds them.
        pub held: u64,
        /// Messages that the destination did not accept.
        pub refused: u64,
        /// The part of `refused` whose destination is at its length limit. That ends a move, except with `to_origin`.
        pub full: u64,
        /// Messages that may be in both queues, because of a failure or because only some destinations took them.
        pub unconfirmed: u64,
        /// Messages that have not been examined yet.
        pub left: u64,
        /// Messages that are still in the source queue, and are scheduled or wait for a retry.
        pub delayed_left: u64,
        /// The value to pass as `from` in the next request. Null when the move is complete.
        pub next: Option<u64>,
        /// The cutoff time, as Unix time in milliseconds. Messages that arrive later are not moved.
        pub until: u64,
    }
}
