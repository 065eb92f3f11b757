//! The export and import of a queue's messages. Both carry JSON Lines, so that a client only copies bytes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::UnshippedMessage;

objects! {
    /// A request for the next page of an export.
    pub struct ExportRequest {
        /// The `next` value of the previous page. Omit it to begin an export.
        pub cursor?: String,
        /// Omits the messages with a lower position.
        pub from?: u64,
        /// Maximum number of messages in this page.
        pub count?: u64,
        /// Selects only messages that contain this text.
        pub search?: String,
        /// Whether `search` ignores case.
        pub ignore_case?: bool,
    }
}

/// One line of an export's page.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum ExportLine {
    /// Every line but the last.
    Message(Box<UnshippedMessage>),
    /// The last line.
    Summary(ExportSummary),
}

/// The last line of an export's page.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportSummary {
    /// Number of messages in the page. It can be 0 even if more pages follow.
    pub messages: u64,
    /// Number of messages examined.
    pub examined: u64,
    /// In the first page, the number of messages in the queue. Null in later pages, and in a held or fenced cluster.
    pub total: Option<u64>,
    /// The value to pass as `cursor` in the next request. Null after the last page.
    pub next: Option<String>,
    /// If the page's messages are scheduled, the fingerprint of each.
    pub scheduled: Vec<ExportFingerprint>,
    /// If the page's messages have become due during the export, the fingerprint of each. A message is a duplicate if an
    /// entry of an earlier `scheduled` has the same hash and is not due later.
    pub became_due: Vec<ExportFingerprint>,
}

/// Identifies a scheduled message, which gets another position when it becomes due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ExportFingerprint {
    /// A hash of the message.
    pub hash: u64,
    /// The time by which the message is due, as Unix time in milliseconds.
    pub due_at: u64,
}

/// The result of appending messages to a queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueueImportResult {
    /// Number of messages that the queue has confirmed, from the request's first one and without a gap. Unless `stopped`
    /// is set, send the others again.
    pub imported: u64,
    /// Why the next message was not imported. Null if it was only not attempted.
    pub stopped: Option<String>,
    /// Number of messages after the imported ones of which some may be stored nevertheless.
    pub uncertain: u64,
    /// The maximum size of a request to this node, in bytes.
    pub request_max_bytes: u64,
}
