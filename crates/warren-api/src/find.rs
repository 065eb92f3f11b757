//! The search for messages in all queues and histories of a virtual host.

use crate::history::HistoryEntry;
use crate::messages::BrowsedMessage;

objects! {
    /// A request to start or continue a search. Exactly one of `search` and `id` must be set.
    pub struct FindRequest {
        /// Selects the messages that contain this text.
        pub search?: String,
        /// Selects the messages with this message ID or correlation ID.
        pub id?: String,
        /// Whether to ignore case.
        pub ignore_case?: bool,
        /// Where to continue. Pass the `next` value of the previous response.
        pub from?: String,
        /// Maximum number of matches in the response: 50 by default, at most 1,000.
        pub count?: u64,
        /// Maximum number of bytes to return of each body.
        pub truncate?: u64,
    }

    /// The result of one request of a search. The client repeats the request until `next` is null.
    pub struct FindResult {
        /// The matches that are in a queue.
        pub queued: Vec<QueuedMatch>,
        /// The matches in histories. Each supersedes a match in `queued` whose `queue_id` is the same, and whose
        /// `position` is its `original_position`.
        pub removed: Vec<RemovedMatch>,
        /// The queues that were searched, but keep no history.
        pub without_history: Vec<String>,
        /// The queues that were left out because each is exclusive to a connection.
        pub exclusive: Vec<String>,
        /// Number of queues that were left out because the user may not read them.
        pub unreadable: u64,
        /// The queues that could not be searched to their end.
        pub failed: Vec<FailedQueue>,
        /// Number of messages and history entries examined.
        pub searched: u64,
        /// Number of queues that were searched to their end, including deleted ones.
        pub queues_searched: u64,
        /// Number of queues that later requests cover.
        pub queues_left: u64,
        /// The value to pass as `from` in the next request. Null when the search has ended.
        pub next: Option<String>,
    }

    /// A message that is in a queue. Its `state` is `ready`, `scheduled`, `retrying`, `unacked` or `dead_lettering`, or
    /// `stored` in a stream.
    pub struct QueuedMatch {
        /// The queue's name.
        pub queue: String,
        /// The ID of the queue. A queue that is declared again has another ID.
        pub queue_id: u64,
        /// The message.
        #[serde(flatten)]
        pub message: BrowsedMessage,
        /// When the message entered the queue, as Unix time in milliseconds. 0 if an earlier release stored it.
        pub arrived_at: u64,
        /// The client that holds an unacknowledged message. Null during a move, and briefly after a leader change.
        pub holder: Option<MessageHolder>,
        /// Why the message is being dead-lettered. Null in other states.
        pub reason: Option<String>,
        /// The exchange that the message is being dead-lettered to. Null in other states.
        pub dead_letter_exchange: Option<String>,
        /// The queues to which that exchange routes the dead letter. Null in other states.
        pub dead_letter_queues: Option<Vec<String>>,
    }

    /// The client that holds a message. A field is null if it is unknown. Without the `monitoring` tag, a user sees only
    /// their own connections.
    pub struct MessageHolder {
        /// The client's user.
        pub user: Option<String>,
        /// The consumer's tag.
        pub consumer: Option<String>,
        /// Whether the client fetched the message with `basic.get`.
        pub fetched: bool,
        /// The name of the connection in `/api/connections`.
        pub connection: Option<String>,
        /// The name that the client gave its connection.
        pub user_provided_name: Option<String>,
        /// The client's address.
        pub peer_host: Option<String>,
    }

    /// A message that has left a queue.
    pub struct RemovedMatch {
        /// The queue's name.
        pub queue: String,
        /// The entry in the queue's history.
        #[serde(flatten)]
        pub entry: HistoryEntry,
        /// The queues that have received its dead letter. Null if there were none or more than 32, or if an earlier
        /// release has removed the message.
        pub dead_letter_queues: Option<Vec<String>>,
    }

    /// A queue that could not be searched.
    pub struct FailedQueue {
        /// The queue's name.
        pub queue: String,
        /// The cause.
        pub reason: String,
    }
}
