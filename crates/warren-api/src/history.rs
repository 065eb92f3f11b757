//! Queue history: listing, replaying and erasing removed messages, and restoring deleted queues.

use crate::common::Table;
use crate::messages::{BrowsedMessage, MoveTarget};

objects! {
    /// A page of a queue's history.
    pub struct HistoryPage {
        /// The entries, in the order of their removal. A page may be empty although `next` is set.
        pub messages: Vec<HistoryEntry>,
        /// The value to pass as `from` in the next request. Null at the end of the history.
        pub next: Option<u64>,
        /// Number of entries examined.
        pub searched: u64,
    }

    /// A message that has left its queue. Its `position` is the entry's number, and its `state` is `removed`.
    pub struct HistoryEntry {
        /// The message.
        #[serde(flatten)]
        pub message: BrowsedMessage,
        /// `acked`, `rejected`, `expired`, `maxlen`, `delivery_limit`, `purged`, `deleted`, `moved`, `replaced` or
        /// `returned`.
        pub reason: String,
        /// Why the message is parked. Null if it is an ordinary entry.
        pub parked: Option<String>,
        /// When the message entered the queue, as Unix time in milliseconds. 0 if an earlier release stored it.
        pub arrived_at: u64,
        /// When the message left the queue, as Unix time in milliseconds.
        pub removed_at: u64,
        /// Number of times that the message was delivered.
        pub deliveries: u64,
        /// The user that removed the message. Null if there is none, or if it is unknown.
        pub user: Option<String>,
        /// The tag of the consumer that removed the message. Null if there is none, or if it is unknown.
        pub consumer: Option<String>,
        /// The name of the connection that removed the message. Null if there is none, or if it is unknown.
        pub connection: Option<String>,
        /// The name that the client gave its connection, or its client identifier. Null if there is none.
        pub client_name: Option<String>,
        /// The IP address of the client that removed the message. Null if there is none, or if it is unknown.
        pub host: Option<String>,
        /// The ID of the purge, or of the deleted queue, that removed the message. Null for other reasons.
        pub operation: Option<u64>,
        /// The exchange that the message was dead-lettered to. Null if it was not dead-lettered.
        pub dead_letter_exchange: Option<String>,
        /// The position that the message had in the queue.
        pub original_position: u64,
        /// The ID of the queue. A queue that is declared again has another ID.
        pub queue_id: u64,
    }

    /// The size of a queue's history, and its entries by time and reason.
    pub struct HistorySummary {
        /// Whether the queue keeps a history.
        pub enabled: bool,
        /// The effective `history-ttl`, in milliseconds. Null if the queue keeps no history.
        pub ttl: Option<u64>,
        /// The effective `history-max-bytes`. Null if the queue keeps no history.
        pub max_bytes: Option<u64>,
        /// Number of entries.
        pub messages: u64,
        /// The total size of their bodies.
        pub bytes: u64,
        /// When the oldest entry left the queue, as Unix time in milliseconds. Null if there are no entries.
        pub oldest_at: Option<u64>,
        /// No entry left the queue later than this, as Unix time in milliseconds. Null if there are no entries.
        pub newest_at: Option<u64>,
        /// The time of the last purge that still has entries, as Unix time in milliseconds. Null if there is none.
        pub last_purge_at: Option<u64>,
        /// The start of the first interval, as Unix time in milliseconds.
        pub since: u64,
        /// The length of an interval, in milliseconds.
        pub interval: u64,
        /// Number of intervals.
        pub intervals: u64,
        /// The counts that are not 0, ordered by time.
        pub removals: Vec<HistoryRemovals>,
    }

    /// The entries of one interval and reason.
    pub struct HistoryRemovals {
        /// The start of the interval, as Unix time in milliseconds.
        pub time: u64,
        /// Why the messages left the queue.
        pub reason: String,
        /// Number of entries.
        pub messages: u64,
    }

    /// The progress of an erasure. The client repeats the request until `next` is null.
    pub struct HistoryEraseResult {
        /// Entries erased, or counted in a dry run.
        pub erased: u64,
        /// Entries examined.
        pub searched: u64,
        /// The value to pass as `from` in the next request. Null when the erasure is complete.
        pub next: Option<u64>,
        /// The value to pass as `until` in the next request, as Unix time in milliseconds.
        pub until: u64,
    }

    /// A request to replay the messages of history entries. Each field may also be a query parameter.
    pub struct HistoryReplayRequest {
        /// Selects only messages that contain this text.
        pub search?: String,
        /// Whether `search` ignores case.
        pub ignore_case?: bool,
        /// The earliest time of removal.
        pub since?: HistoryTime,
        /// The latest time of removal. Default: that of the newest entry. To continue, pass the `until` value of the previous response.
        pub until?: HistoryTime,
        /// Selects only entries with one of these reasons.
        pub reason?: HistoryReasons,
        /// Selects only parked messages: `true` for all, or comma-separated causes. Those that the destination stores are no longer parked.
        pub parked?: String,
        /// Selects only the entry with this `position`.
        pub entry?: u64,
        /// Selects only the entries of this purge or deletion.
        pub operation?: u64,
        /// Selects only messages that this user removed.
        pub user?: String,
        /// Selects only messages that a consumer with this tag removed.
        pub consumer?: String,
        /// Selects only messages that were removed through a connection with this `connection` or `client_name`.
        pub connection?: String,
        /// Selects only messages that a client with this IP address removed.
        pub host?: String,
        /// The destination, in the same virtual host. Default: the queue itself. For another queue, another user's `user_id` needs the `impersonator` or `administrator` tag.
        pub to?: ReplayDestination,
        /// Whether to only count the messages.
        pub dry_run?: bool,
        /// Where to continue. Pass the `next` value of the previous response.
        pub from?: String,
    }

    /// The progress of a replay. The client repeats the request until `next` is null.
    pub struct HistoryReplayResult {
        /// Messages appended to the destination, or counted in a dry run.
        pub replayed: u64,
        /// Messages that the destination had already received from a replay.
        pub skipped: u64,
        /// Entries that were not replayed because the destination is at its length limit.
        pub refused: u64,
        /// Messages that were left out because each exceeds the queue's `max-length-bytes`.
        pub oversized: u64,
        /// Messages that were left out because the queue had a newer one with their `x-message-key`.
        pub superseded: u64,
        /// A lower bound on the selected messages that the history has already dropped or erased.
        pub missing: u64,
        /// The part of `missing` that makes the replay incomplete: entries that existed at its start, or that `entry` or `operation` names.
        pub lost: u64,
        /// Entries that were left out because the queue has a copy of the same original message.
        pub duplicates: u64,
        /// The part of `replayed` that is delivered again: an earlier replay has made a copy, which has left the queue.
        pub repeated: u64,
        /// Number of purges and deletions whose entries the replay covers. Only the first response counts them.
        pub operations: u64,
        /// The time before which the history may lack messages, as Unix time in milliseconds. Only the first response has it, if the range reaches back further.
        pub complete_since: Option<u64>,
        /// Entries that have not been examined yet.
        pub left: u64,
        /// The value to pass as `from` in the next request. Null when the replay has ended.
        pub next: Option<String>,
        /// The value to pass as `until` in the next request, as Unix time in milliseconds.
        pub until: u64,
    }

    /// A request to restore a deleted queue.
    pub struct UndeleteRequest {
        /// The ID of the deleted queue. Default: the last deleted queue with this name.
        pub queue_id?: u64,
        /// Where to continue. Pass the `next` value of the previous response.
        pub from?: String,
    }

    /// The progress of restoring a queue. The client repeats the request, with `queue_id` and `from`, until `next` is null.
    pub struct UndeleteResult {
        /// The ID of the deleted queue.
        pub queue_id: u64,
        /// Whether this request declared the queue. Otherwise it already existed.
        pub created: bool,
        /// Number of bindings that this request added.
        pub bindings: u64,
        /// The bindings that cannot be restored, because their exchange no longer exists or refuses them.
        pub lost_bindings: Vec<LostBinding>,
        /// Messages that this request returned to the queue.
        pub replayed: u64,
        /// Messages that an earlier restoration had returned.
        pub skipped: u64,
        /// Messages that were not returned because the queue is at its length limit.
        pub refused: u64,
        /// Messages that were left out because each exceeds the queue's `max-length-bytes`.
        pub oversized: u64,
        /// Messages that were left out because the queue had a newer one with their `x-message-key`.
        pub superseded: u64,
        /// A lower bound on the selected messages that the history has already dropped or erased.
        pub missing: u64,
        /// Messages that were left out because the queue still has a copy from another replay.
        pub duplicates: u64,
        /// Messages that have not been examined yet.
        pub left: u64,
        /// The value to pass as `from` in the next request. Null when no further request is needed.
        pub next: Option<String>,
    }

    /// A binding of a deleted queue that cannot be restored.
    pub struct LostBinding {
        /// The exchange.
        pub source: String,
        /// The routing key.
        pub routing_key: String,
        /// The binding's arguments.
        pub arguments: Table,
    }

    /// A deleted queue that can be restored.
    pub struct DeletedQueue {
        /// The virtual host.
        pub vhost: String,
        /// The queue's name.
        pub name: String,
        /// The queue's ID, which distinguishes deleted queues with the same name.
        pub queue_id: u64,
        /// `classic` or `quorum`.
        #[serde(rename = "type")]
        pub kind: String,
        /// The queue's arguments.
        pub arguments: Table,
        /// Number of bindings that the queue had.
        pub bindings: u64,
        /// When the queue was deleted, as Unix time in milliseconds.
        pub deleted_at: u64,
        /// The user that deleted the queue. Null for the broker itself and for the local operator.
        pub deleted_by: Option<String>,
        /// The time until which the queue can be restored, as Unix time in milliseconds.
        pub expires_at: u64,
    }
}

/// A time in a history filter.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum HistoryTime {
    /// Unix time in milliseconds.
    Millis(u64),
    /// An RFC 3339 time, or an age such as `45s`, `30m`, `2h` or `7d`.
    Text(String),
}

/// The reasons in a history filter.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum HistoryReasons {
    /// A list of names.
    List(Vec<String>),
    /// Comma-separated names.
    Text(String),
}

/// The destination of a replay.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum ReplayDestination {
    /// A queue's name.
    Queue(String),
    /// The default exchange, with the queue's name as the routing key.
    Routed(MoveTarget),
}

/// Parses an age such as `45s`, `30m`, `2h` or `7d`, and returns it in milliseconds.
#[must_use]
pub fn parse_age(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit())?);
    let unit_ms = match unit {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit_ms)
}

/// Returns a Unix time in milliseconds. A number that would be before 1974 is taken for seconds if that is after 2001.
#[must_use]
pub fn unix_time_ms(number: u64) -> u64 {
    if (1_000_000_000..100_000_000_000).contains(&number) { number * 1000 } else { number }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_a_whole_number_with_a_unit() {
        for (text, ms) in [("45s", 45_000), ("30m", 1_800_000), ("2h", 7_200_000), ("7d", 604_800_000)] {
            assert_eq!(parse_age(text), Some(ms), "{text}");
        }
        for text in ["", "5", "h", "-2h", "1.5h", "2 h", "2w", "2é", "99999999999999999d"] {
            assert_eq!(parse_age(text), None, "{text}");
        }
    }
}
