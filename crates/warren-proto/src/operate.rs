//! Requests between nodes on behalf of operators: listing, counting and closing client connections, and
//! collecting statistics. `warren-broker` sends them from the node that received the operator's request.

mod claims;
mod connections;
mod counts;
pub mod find;
mod groups;
pub mod history;
mod messages;
mod node_status;
mod process_stats;
mod tally;
#[cfg(test)]
mod tests;
mod traffic;
mod unshipped;
mod vhosts;

use bytes::Bytes;
use prost::Message as _;
use warren_types::QueueId;
use warren_types::groups::{GroupList, GroupQuery, QueueControl, ScheduledAction};

use crate::DecodeError;
use crate::convert::{Context, Required, Wire};
use crate::generated::operate as wire;
use crate::generated::operate::close_all::Filter;
use crate::generated::operate::operator_request::Request as WireRequest;
use crate::generated::operate::reply::Reply as WireReply;

pub use self::claims::Claim;
pub use self::connections::{ChannelInfo, ConnectionInfo, ConsumerInfo};
pub use self::counts::ChannelCounts;
use self::find::{Find, Found};
pub use self::groups::Refusal;
use self::history::{HistoryReply, HistoryRequest};
pub use self::messages::{Browse, Browsed, BrowsedMessage, MessageState, Move, MoveTo, Moved, Removal};
pub use self::node_status::{NodeStatus, ReplicaLag};
pub use self::process_stats::{DiskCounts, ProcessStats};
pub use self::tally::{Taken, Tally};
pub use self::traffic::{Flow, Traffic};
pub use self::unshipped::{UnshippedBatch, UnshippedCursor, UnshippedMessage};
pub use self::vhosts::VhostFlow;
pub use crate::generated::operate::{
    Attempt, ClaimGuard, ClientCounts, ExchangeFlow, HeldDeliveries, HostBytes, OldPasswordUse,
    PeerCertificate, QuotaRound, QuotaUsage, Quotas as QuotaReport, SocketStats, TlsInfo, UnroutableRoute,
};

/// Maximum number of connections, channels or consumers decoded from one response.
const MAX_ITEMS: usize = 1 << 20;
const REQUEST: Context = Context::new("operator request", MAX_ITEMS);
const RESPONSE: Context = Context::new("operator response", MAX_ITEMS);

/// A request that one node sends to another on behalf of an operator.
#[derive(Clone, Debug, PartialEq)]
pub enum OperatorRequest {
    /// List the node's client connections.
    List {
        /// Whether to include the connections' channels and consumers.
        detailed: bool,
        /// Unless this is empty, only the connections that have consumed from one of these queues are listed. A node
        /// of an older release lists all.
        queues: Vec<QueueId>,
    },
    /// Count client connections and channels, to enforce limits.
    Count {
        /// The virtual host whose connections are counted.
        vhost: String,
        /// The user whose connections and channels are counted.
        user: String,
    },
    /// Close a connection with reply code 320.
    Close {
        /// The connection's name.
        name: String,
        /// The reply text sent to the client.
        reason: String,
    },
    /// Close all connections of a virtual host or a user with reply code 320.
    CloseAll {
        /// The connections to close.
        filter: ConnectionFilter,
        /// The reply text sent to the clients.
        reason: String,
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
    /// Start a full compaction of the node's files unless it knows this id, and report the progress.
    Compact {
        /// A number that the operator's client has chosen.
        id: u64,
    },
    /// Get the traffic counters of the node's clients.
    Flow,
    /// Get the statistics of the node's process and host.
    ProcessStats,
    /// Get the node's counters of login attempts.
    Attempts {
        /// Whether to break the counts down by address and user as well as by protocol.
        by_source: bool,
        /// Whether to reset the counters after responding.
        forget: bool,
    },
    /// Get the use of old passwords by the node's clients.
    OldPasswordUses,
    /// Browse the messages of a queue that the node hosts.
    Browse(Browse),
    /// Search a queue that the node hosts, and its history.
    Find(Find),
    /// Delete a ready message from a queue that the node hosts.
    Remove {
        /// The queue.
        queue: QueueId,
        /// The message's number.
        number: u64,
        /// The operator, for the queue's history.
        user: String,
    },
    /// Move messages out of a queue that the node hosts.
    Move(Move),
    /// Get the per-exchange publish counters of the node's clients.
    Exchanges,
    /// Get the per-vhost counters of the node's clients.
    Vhosts,
    /// Get the node's usage of the virtual hosts that limit their publishers.
    Quotas,
    /// Take the responses to `Quotas` that the coordinating node has just collected.
    QuotaRound(QuotaRound),
    /// Disconnect the connections that previously held these names, which connections on the requesting node
    /// have now claimed.
    Claims(Vec<Claim>),
    /// Release the messages that a queue is holding back while its backlog is migrated from another broker.
    Release {
        /// The queue.
        queue: QueueId,
        /// Identifies the messages to release; 0 means none.
        snapshot: u64,
        /// The migration whose [`Tally`] is requested.
        migration: u64,
        /// A count to commit before the response.
        taken: Option<Taken>,
    },
    /// List the shovels and federation links that run on the node.
    Links,
    /// Get the node's listeners, and the replication lag in the groups that it leads.
    NodeStatus,
    /// Pause or resume a queue that the node hosts, or act on one of its message groups.
    Control {
        /// The queue.
        queue: QueueId,
        /// The command.
        control: QueueControl,
        /// The operator, for the queue's history.
        user: warren_types::history::Actor,
    },
    /// List the message groups of a queue that the node hosts.
    Groups {
        /// The queue.
        queue: QueueId,
        /// The groups to list.
        query: GroupQuery,
    },
    /// Delete a message that is scheduled or waits for a retry, or make it ready.
    ActOnScheduled {
        /// The queue.
        queue: QueueId,
        /// The message's number.
        number: u64,
        /// The action.
        action: ScheduledAction,
        /// The operator, for the queue's history.
        user: String,
    },
    /// Read unshipped messages from a fenced cluster's shard that the node leads.
    Unshipped(UnshippedCursor),
    /// Read or change a history on a host that the node serves.
    History(HistoryRequest),
}

/// Selects a set of connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionFilter {
    /// The connections to a virtual host.
    Vhost(String),
    /// The connections of a user.
    User(String),
}

/// The response to an [`OperatorRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// Response to `List`.
    Connections(Vec<ConnectionInfo>),
    /// Response to `Count`.
    Counts(ClientCounts),
    /// Response to `Close`, `CloseAll` and `Claims`: whether a matching connection was found.
    Closed(bool),
    /// Response to `Revision` and `PublishBarrier`: the revision of the node's catalogue.
    Revision(u64),
    /// Response to `Flow`.
    Flow(Flow),
    /// Response to `ProcessStats`.
    ProcessStats(ProcessStats),
    /// Response to `Attempts`.
    Attempts(Vec<Attempt>),
    /// Response to `OldPasswordUses`.
    OldPasswordUses(Vec<OldPasswordUse>),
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
    /// Response to `Remove` and `ActOnScheduled`.
    Removed(Removal),
    /// Response to `Move`.
    Moved(Moved),
    /// Response to `Compact`.
    Compacted {
        /// Whether the compaction has ended.
        is_finished: bool,
        /// Why it has failed, or nothing.
        failure: String,
    },
    /// Response to any request about one queue if the node does not host the queue.
    NotServed,
    /// Response to `Exchanges`.
    Exchanges(Vec<ExchangeFlow>),
    /// The response to [`OperatorRequest::Vhosts`].
    Vhosts(Vec<VhostFlow>),
    /// Response to `Quotas`.
    Quotas(Vec<QuotaUsage>),
    /// Response to `Release`.
    Released(Released),
    /// Response to `Links`: one JSON document per link, in the format of `warren-links`.
    Links(Vec<String>),
    /// Response to `NodeStatus`.
    NodeStatus(NodeStatus),
    /// Response to `Control`, once the command is committed.
    Controlled {
        /// The number of messages that a purge removed.
        purged: u64,
        /// Whether the purge is incomplete and must be repeated.
        has_more: bool,
    },
    /// Response to `Groups`.
    Groups(GroupList),
    /// Response to `Control` and `Groups` if the queue's leader cannot execute the request.
    Refused(Refusal),
    /// Response to `Unshipped`.
    Unshipped(UnshippedBatch),
    /// Response to `History`.
    History(HistoryReply),
}

/// The response to `Release`: the state of a queue whose backlog is being migrated from another broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Released {
    /// Identifies the latest snapshot of the messages that the queue holds back.
    pub snapshot: u64,
    /// Whether the queue is holding back any messages.
    pub holds: bool,
    /// Number of ready messages that came from the migrated backlog.
    pub waiting: u64,
    /// Whether the queue has a consumer or is being polled.
    pub is_used: bool,
    /// Total number of ready messages.
    pub ready: u64,
    /// Messages delivered and not settled.
    pub unacked: u64,
    /// The migration's counts, unless the leader is still loading them or runs an older release.
    pub tally: Option<Tally>,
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
        List { detailed, queues } <=> List(wire::List { detailed, queues }),
        Count { vhost, user } <=> Count(wire::Count { vhost, user }),
        Close { name, reason } <=> Close(wire::Close { name, reason }),
        CloseAll { filter via Required, reason } <=> CloseAll(wire::CloseAll { filter, reason }),
        Revision(revision) <=> Revision(wire::Revision { revision }),
        PublishBarrier { revision, queue } <=> PublishBarrier(wire::PublishBarrier { revision, queue }),
        TransientBarrier { revision, node } <=> TransientBarrier(wire::TransientBarrier { revision, node }),
        HoldHistory { queue, token, is_held } <=> HoldHistory(wire::HoldHistory { queue, token, is_held }),
        BeginAdoption { from } <=> BeginAdoption(wire::BeginAdoption { from }),
        Adopt { from, record } <=> Adopt(wire::Adopt { from, record }),
        Compact { id } <=> Compact(wire::Compact { id }),
        Flow <=> Flow(_),
        ProcessStats <=> ProcessStats(_),
        Attempts { by_source, forget } <=> Attempts(wire::GetAttempts { by_source, forget }),
        OldPasswordUses <=> OldPasswordUses(_),
        Browse(browse) <=> Browse(browse),
        Find(find) <=> Find(find),
        Remove { queue, number, user } <=> Remove(wire::Remove { queue, number, user }),
        Move(request) <=> Move(request),
        Vhosts <=> Vhosts(_),
        Quotas <=> Quotas(_),
        QuotaRound(round) <=> QuotaRound(round),
        Exchanges <=> Exchanges(_),
        Claims(claims) <=> Claims(wire::Claims { claims }),
        Release { queue, snapshot, migration, taken }
            <=> Release(wire::Release { queue, snapshot, migration, taken }),
        NodeStatus <=> NodeStatus(_),
        Unshipped(cursor) <=> Unshipped(cursor),
        Links <=> Links(_),
        ActOnScheduled { queue, number, action, user }
            <=> ActOnScheduled(wire::ActOnScheduled { queue, number, deliver: action, user }),
        History(request via Required) <=> History(wire::HistoryRequest { request }),
    }
    to_wire {
        Self::Control { queue, control, user } => WireRequest::Control(groups::control_to_wire(*queue, control, user)),
        Self::Groups { queue, query } => WireRequest::ListGroups(groups::query_to_wire(*queue, query)),
    }
    from_wire {
        WireRequest::Control(control) => {
            let (queue, user) = (QueueId(control.queue), groups::operator_from_wire(&control)?);
            Self::Control { queue, user, control: groups::control_from_wire(control)? }
        }
        WireRequest::ListGroups(list) => {
            Self::Groups { queue: QueueId(list.queue), query: groups::query_from_wire(list)? }
        }
    }
}

wire_oneof! {
    ConnectionFilter <=> Filter {
        Vhost(name) <=> Vhost(name),
        User(name) <=> User(name),
    }
}

wire_oneof! {
    Reply <=> WireReply {
        Connections(connections) <=> Connections(wire::Connections { connections }),
        Counts(counts) <=> Counts(counts),
        Closed(found) <=> Closed(wire::Closed { found }),
        Revision(revision) <=> Revision(wire::Revision { revision }),
        Flow(flow) <=> Flow(flow),
        ProcessStats(stats) <=> ProcessStats(stats),
        Attempts(attempts) <=> Attempts(wire::Attempts { attempts }),
        OldPasswordUses(uses) <=> OldPasswordUses(wire::OldPasswordUses { uses }),
        GuardedClaims { has_holder, guards } <=> GuardedClaims(wire::GuardedClaims { has_holder, guards }),
        Browsed(browsed) <=> Browsed(browsed),
        Found(found) <=> Found(found),
        Removed(removal) <=> Removed(wire::Removed { removal }),
        Moved(moved) <=> Moved(moved),
        Compacted { is_finished, failure } <=> Compacted(wire::Compacted { is_finished, failure }),
        NotServed <=> NotServed(_),
        Vhosts(vhosts) <=> Vhosts(wire::Vhosts { vhosts }),
        Quotas(vhosts) <=> Quotas(wire::Quotas { vhosts }),
        Exchanges(exchanges) <=> Exchanges(wire::Exchanges { exchanges }),
        Released(released) <=> Released(released),
        NodeStatus(status) <=> NodeStatus(status),
        Links(reports) <=> Links(wire::Links { reports }),
        Controlled { purged, has_more } <=> Controlled(wire::Controlled { purged, has_more }),
        Groups(list) <=> Groups(list),
        Unshipped(batch) <=> Unshipped(batch),
        History(reply via Required) <=> History(wire::HistoryReply { reply }),
        Refused(refusal) <=> Refused(wire::Refused { refusal }),
    }
}

wire_structs! { Released <=> wire::Released { snapshot, holds, waiting, is_used, ready, unacked, tally } }
wire_identity!(Attempt, ClientCounts, ExchangeFlow, QuotaRound, QuotaUsage, SocketStats, TlsInfo);
wire_identity!(ClaimGuard, HeldDeliveries, OldPasswordUse, UnroutableRoute);
