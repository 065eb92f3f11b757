//! Replication to a standby cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The largest lag that is not reported as a problem, in milliseconds. It is well above the pause that a leader
/// election causes.
pub const NORMAL_STANDBY_LAG_MAX_MS: u64 = 30_000;

use crate::common::Table;

objects! {
    /// A cluster's role and the state of its replication.
    #[derive(PartialEq, Eq)]
    pub struct StandbyStatus {
        /// `primary` or `standby`. A cluster that was never paired is a primary.
        pub role: String,
        /// `primary`, `standby`, `yielding` (a primary during a planned promotion), `fenced` (a former primary that has
        /// learned of a higher epoch) or `held` (waiting to be paired or released). Only `primary` serves clients.
        pub state: String,
        /// `unpaired`, `copying`, `following`, `draining`, `promoting` or `awaiting_rejoin`.
        pub stage: String,
        /// The number of promotions so far, plus one. It is 0 if the cluster was never paired.
        pub epoch: u64,
        /// The age of `last_cut`, in milliseconds. Null if it is unknown.
        pub lag_ms: Option<u64>,
        /// The time of the last complete cut by the primary's clock, in RFC 3339 with milliseconds. The standby has every
        /// message that was confirmed before it. Null if there is no cut.
        pub last_cut: Option<String>,
        /// Whether the two clusters have been in contact during the last few seconds.
        pub connected: bool,
        /// The other cluster. Null if there is none.
        pub peer: Option<StandbyPeer>,
        /// The lag above which the primary blocks publishers, in milliseconds. Null if there is no limit.
        pub max_lag_ms: Option<u64>,
        /// The progress of the copy.
        pub copy: StandbyCopy,
        /// Number of shard snapshots that the standby has started in this epoch.
        pub snapshots: u64,
        /// Compressed bytes that the standby has received in this epoch.
        pub received_bytes: u64,
        /// Why the last attempt to replicate failed. Null after a successful attempt.
        pub error: Option<String>,
    }

    /// The other cluster of a pair.
    #[derive(PartialEq, Eq)]
    pub struct StandbyPeer {
        /// The cluster's name.
        pub name: String,
        /// The addresses of its cluster ports.
        pub addresses: Vec<String>,
    }

    /// The progress of the copy of the primary's Raft groups.
    #[derive(Copy, PartialEq, Eq)]
    pub struct StandbyCopy {
        /// Number of groups that still need a snapshot.
        pub remaining: u32,
        /// Number of groups.
        pub total: u32,
    }

    /// A request for the offer with which an empty cluster, or a former primary, becomes a standby.
    pub struct StandbyOfferRequest {
        /// The cluster ports of this cluster, as `HOST:PORT`. Default: the nodes' advertised addresses.
        pub addresses?: Vec<String>,
        /// The lag above which the primary blocks publishers, in milliseconds. Default: no limit.
        pub max_lag_ms?: u64,
        /// Whether this cluster is a former primary, whose data will be discarded.
        pub rejoin?: bool,
    }

    /// A request to pair a primary with the cluster that made an offer.
    pub struct StandbyAcceptRequest {
        /// The offer.
        pub token: String,
        /// The cluster ports of the primary, as `HOST:PORT`. Default: the nodes' advertised addresses.
        pub addresses?: Vec<String>,
    }

    /// An offer or an acceptance. It contains a cluster's certificate and addresses, and no secret.
    pub struct StandbyToken {
        /// The token in base64.
        pub token: String,
    }

    /// A request to promote a standby.
    pub struct StandbyPromoteRequest {
        /// Whether to serve from the last complete cut, without the primary.
        pub force?: bool,
        /// A unique ID of up to 64 bytes. A retry with the same ID on the same node returns the first request's result, or
        /// 409 while that request is running.
        pub request_id?: String,
    }

    /// A request to abort a planned promotion.
    pub struct StandbyAbortRequest {
        /// Required on the primary, which cannot know whether the standby has completed the promotion.
        pub force?: bool,
    }

    /// A request to compare a standby with its primary.
    pub struct StandbyVerifyRequest {
        /// A unique ID of up to 64 bytes. A retry with the same ID on the same node returns the first request's result, or
        /// 409 while that request is running.
        pub request_id?: String,
    }

    /// The result of comparing a standby with its primary at one cut.
    pub struct StandbyVerification {
        /// Whether the definitions and all shards are equal.
        pub equal: bool,
        /// The time of the cut, in RFC 3339 with milliseconds.
        pub cut: String,
        /// Number of shards that were compared.
        pub shards: u32,
        /// Number of stored messages that were compared.
        pub messages: u64,
        /// Whether the definitions differ.
        pub definitions_differ: bool,
        /// The shards whose contents differ.
        pub differing_shards: Vec<u32>,
    }
}

/// One page of the messages that a former primary may not have shipped.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnshippedPage {
    /// The messages. A page can be empty even if more pages follow.
    pub messages: Vec<UnshippedMessage>,
    /// The value to pass as `cursor` in the next request. Null after the last page.
    pub next: Option<String>,
}

/// A saved message. It is one line of the files that `warren queues export`, `warren standby export` and
/// `warren standby rejoin` write.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UnshippedMessage {
    /// The queue's virtual host.
    pub vhost: String,
    /// The queue or stream that held the message.
    pub queue: String,
    /// The message's position in that queue. Only the export of a queue has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key.
    pub routing_key: String,
    /// The exact routing key in base64, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routing_key_base64: Option<String>,
    /// The message properties in readable form. They are not loaded, because JSON loses the types of headers.
    #[serde(default)]
    pub properties: Table,
    /// The exact AMQP 0-9-1 encoding of the properties, in base64.
    pub properties_base64: String,
    /// The body.
    pub payload: String,
    /// The encoding of `payload`: `string` or `base64`.
    pub payload_encoding: String,
    /// When a delayed message becomes ready, as Unix time in milliseconds. Null for other messages.
    pub due_at: Option<u64>,
    /// The stored form of a message that was not published in AMQP 0-9-1 form. A replay uses it instead of the properties
    /// and the payload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<OriginalMessage>,
}

/// A message exactly as it was stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OriginalMessage {
    /// The encoding of the body: 1 for AMQP 1.0, 2 for a stream client's entry, or 4 for an MQTT request or response.
    pub format: u8,
    /// The properties, in base64.
    pub properties_base64: String,
    /// The body, in base64. In a sub-entry batch, the first message has the whole batch, and the others have no body.
    pub body_base64: String,
    /// The offset from which a replay searches a stream for entries that their producer has resent.
    pub cut_offset: u64,
}

/// A request to append saved messages to their queues.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayRequest {
    /// The messages, in order.
    pub messages: Vec<UnshippedMessage>,
}

/// The result of a replay.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayResult {
    /// The messages that were not confirmed. All others are stored.
    pub failed: Vec<ReplayFailure>,
}

/// A message that was not replayed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayFailure {
    /// The message's index in the request, starting at 0.
    pub index: usize,
    /// The cause.
    pub reason: String,
}
