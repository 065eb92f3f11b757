//! The requests between nodes that clients wait on (barriers, claims, quotas and adoption), and those that carry message
//! bodies. The other operator calls are JSON, with the types in `warren_api::calls`.

mod claims;
mod export;
pub mod find;
pub mod history;
mod messages;
#[cfg(test)]
mod tests;
mod unshipped;

use bytes::Bytes;
use prost::Message as _;
use warren_types::QueueId;

use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::operate as wire;
use crate::generated::operate::operator_request::Request as WireRequest;
use crate::generated::operate::reply::Reply as WireReply;

pub use self::claims::Claim;
pub use self::export::{Export, Exported};
use self::find::{Find, Found};
use self::history::{HistoryReply, HistoryRequest};
pub use self::messages::{Browse, Browsed, BrowsedMessage, MessageState};
pub use self::unshipped::{UnshippedBatch, UnshippedCursor, UnshippedMessage};
pub use crate::generated::operate::{
    ClaimGuard, ClientCounts, HostBytes, QuotaRound, QuotaUsage, Quotas as QuotaReport,
};

/// Maximum number of items in a list.
const MAX_ITEMS: usize = 1 << 20;
const REQUEST: Context = Context::new("operator request", MAX_ITEMS);
const RESPONSE: Context = Context::new("operator response", MAX_ITEMS);

/// A request that one node sends to another.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a request is encoded at once, and never stored")]
pub enum OperatorRequest {
    /// Count client connections and channels, to enforce limits.
    Count {
        /// The virtual host whose connections are counted.
        vhost: String,
        /// The user whose connections and channels are counted.
        user: String,
    },
    /// Wait briefly for the node's catalogue to reach this revision, then respond.
    Revision(u64),
    /// Wait for the node's catalogue to reach a revision, and then for the confirms of the publishes that the node has
    /// sent to a queue's host.
    PublishBarrier {
        /// The revision.
        revision: u64,
        /// The queue.
        queue: QueueId,
    },
    /// Start or end a hold on the publishes to an `x-recent-history` exchange. The response is `Revision`.
    HoldHistory {
        /// The queue that stores the exchange's history.
        queue: QueueId,
        /// Identifies the replay that needs the hold.
        token: u64,
        /// Whether the hold starts.
        is_held: bool,
    },
    /// Like `PublishBarrier`, for the transient queues on a node.
    TransientBarrier {
        /// The revision.
        revision: u64,
        /// The node's id.
        node: u64,
    },
    /// Pause the transient queues until those of a stopping node have arrived. The response is `Revision` or `NotServed`.
    BeginAdoption {
        /// The stopping node's id.
        from: u64,
    },
    /// Take a part of those queues. The response is the same.
    Adopt {
        /// The stopping node's id.
        from: u64,
        /// An encoded record, or nothing at the end.
        record: Bytes,
    },
    /// Browse the messages of a queue that the node hosts.
    Browse(Browse),
    /// Search a queue that the node hosts, and its history.
    Find(Find),
    /// Export a page of a queue that the node hosts.
    Export(Export),
    /// Get the node's usage of the virtual hosts that limit their publishers.
    Quotas,
    /// Take the responses to `Quotas` that the coordinating node has just collected.
    QuotaRound(QuotaRound),
    /// Disconnect the connections that previously held these names, which connections on the requesting node
    /// have now claimed.
    Claims(Vec<Claim>),
    /// Read unshipped messages from a fenced cluster's shard that the node leads.
    Unshipped(UnshippedCursor),
    /// Read or change a history on a host that the node serves.
    History(HistoryRequest),
}

/// The response to an [`OperatorRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Response to `Count`.
    Counts(ClientCounts),
    /// Response to `Claims`: whether a matching connection was found.
    Closed(bool),
    /// Response to `Revision` and `PublishBarrier`: the revision of the node's catalogue.
    Revision(u64),
    /// Response to `Claims` if the node has kept a holder of another user.
    GuardedClaims {
        /// Whether a holder that is being replaced is still open.
        has_holder: bool,
        /// What the holders that were kept have to lose.
        guards: Vec<ClaimGuard>,
    },
    /// Response to `Browse`.
    Browsed(Browsed),
    /// Response to `Find`.
    Found(Found),
    /// Response to `Export`.
    Exported(Exported),
    /// Response to any request about one queue if the node does not host the queue.
    NotServed,
    /// Response to `Quotas`.
    Quotas(Vec<QuotaUsage>),
    /// Response to `Unshipped`.
    Unshipped(UnshippedBatch),
    /// Response to `History`.
    History(HistoryReply),
}

impl OperatorRequest {
    /// Encodes the request.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        wire::OperatorRequest { request: Some(self.to_wire()) }.encode_to_vec().into()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt or contain a request that this version does not
    /// support.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message = wire::OperatorRequest::decode(bytes).map_err(|error| REQUEST.malformed(error))?;
        Self::from_wire(message.request.ok_or(REQUEST.unknown())?, REQUEST)
    }
}

impl Reply {
    /// Encodes the response.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        wire::Reply { reply: Some(self.to_wire()) }.encode_to_vec().into()
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are corrupt, exceed the size limit for responses, or contain a
    /// response that this version does not support.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message = wire::Reply::decode(bytes).map_err(|error| RESPONSE.malformed(error))?;
        Self::from_wire(message.reply.ok_or(RESPONSE.unknown())?, RESPONSE)
    }
}

wire_oneof! {
    OperatorRequest <=> WireRequest {
        Count { vhost, user } <=> Count(wire::Count { vhost, user }),
        Revision(revision) <=> Revision(wire::Revision { revision }),
        PublishBarrier { revision, queue } <=> PublishBarrier(wire::PublishBarrier { revision, queue }),
        TransientBarrier { revision, node } <=> TransientBarrier(wire::TransientBarrier { revision, node }),
        HoldHistory { queue, token, is_held } <=> HoldHistory(wire::HoldHistory { queue, token, is_held }),
        BeginAdoption { from } <=> BeginAdoption(wire::BeginAdoption { from }),
        Adopt { from, record } <=> Adopt(wire::Adopt { from, record }),
        Browse(browse) <=> Browse(browse),
        Find(find) <=> Find(find),
        Export(export) <=> Export(export),
        Quotas <=> Quotas(_),
        QuotaRound(round) <=> QuotaRound(round),
        Claims(claims) <=> Claims(wire::Claims { claims }),
        Unshipped(cursor) <=> Unshipped(cursor),
        History(request via Required) <=> History(wire::HistoryRequest { request }),
    }
}

wire_oneof! {
    Reply <=> WireReply {
        Counts(counts) <=> Counts(counts),
        Closed(found) <=> Closed(wire::Closed { found }),
        Revision(revision) <=> Revision(wire::Revision { revision }),
        GuardedClaims { has_holder, guards } <=> GuardedClaims(wire::GuardedClaims { has_holder, guards }),
        Browsed(browsed) <=> Browsed(browsed),
        Found(found) <=> Found(found),
        Exported(page) <=> Exported(page),
        NotServed <=> NotServed(_),
        Quotas(vhosts) <=> Quotas(wire::Quotas { vhosts }),
        Unshipped(batch) <=> Unshipped(batch),
        History(reply via Required) <=> History(wire::HistoryReply { reply }),
    }
}

wire_identity!(ClaimGuard, ClientCounts, QuotaRound, QuotaUsage);
