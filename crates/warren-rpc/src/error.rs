//! Errors in communication between nodes, grouped by how the caller should react.

use warren_types::{GroupId, NodeId};

use crate::ClusterId;

/// An error returned when a stream or a call fails, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// There is currently no connection to the node, and one is being opened. Nothing was sent.
    #[error("node {0} is not connected")]
    NotConnected(NodeId),
    /// The connection broke or the peer refused the request, which may or may not have taken effect.
    #[error("node {node}: {reason}")]
    Broken {
        /// The peer.
        node: NodeId,
        /// The transport's error.
        reason: String,
    },
    /// The request timed out, and may or may not have taken effect.
    #[error("request to node {0} timed out")]
    TimedOut(NodeId),
    /// The peer's service returned an error.
    #[error("node {node}: {error}")]
    Remote {
        /// The peer.
        node: NodeId,
        /// The peer's error.
        error: CallError,
    },
}

/// An error that a [`MemberService`](crate::MemberService) returns to the caller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The group is not running on the node, or has not started yet.
    #[error("group {0} is not running on this node")]
    NoGroup(GroupId),
    /// The node cannot decode the payload or does not know the request kind.
    #[error("invalid request: {0}")]
    NotUnderstood(String),
    /// The node is stopping or its group has stopped.
    #[error("the node is shutting down")]
    Stopping,
    /// The node refused the request for the given reason.
    #[error("{0}")]
    Refused(String),
}

impl CallError {
    pub(crate) fn to_wire(&self) -> (u32, String) {
        match self {
            Self::NoGroup(group) => (1, group.0.to_string()),
            Self::NotUnderstood(text) => (2, text.clone()),
            Self::Stopping => (3, String::new()),
            Self::Refused(text) => (4, text.clone()),
        }
    }

    /// Decodes an error from its code and text. An unknown code, which a newer peer may send, becomes
    /// [`Self::Refused`].
    pub(crate) fn from_wire(number: u32, text: String) -> Self {
        match number {
            1 => Self::NoGroup(GroupId(text.parse().unwrap_or(u32::MAX))),
            2 => Self::NotUnderstood(text),
            3 => Self::Stopping,
            _ => Self::Refused(text),
        }
    }
}

/// An error returned when a handshake fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// Nothing is listening at the address.
    #[error("connection to {address} refused")]
    ConnectionRefused {
        /// The address.
        address: String,
    },
    /// The connection could not be established, or the peer did not respond.
    #[error("{address} is unreachable: {reason}")]
    Unreachable {
        /// The address.
        address: String,
        /// The transport's error.
        reason: String,
    },
    /// Authentication failed, because one of the two nodes does not accept the other's credentials.
    #[error("failed to authenticate with {address}: {reason}")]
    Unauthenticated {
        /// The address.
        address: String,
        /// A description of the problem with the certificate or secret.
        reason: String,
    },
    /// The peer speaks another version of this protocol.
    #[error("{address} uses protocol version {found}, but this node uses {known}")]
    Protocol {
        /// The address.
        address: String,
        /// The peer's version.
        found: u32,
        /// This node's version.
        known: u32,
    },
    /// The peer's release is too old. The text names the node and the steps for the operator.
    #[error("{0}")]
    OlderRelease(String),
    /// The peer belongs to another cluster.
    #[error("{address} belongs to cluster {found}, but this node belongs to {ours}")]
    OtherCluster {
        /// The address.
        address: String,
        /// The peer's cluster.
        found: ClusterId,
        /// This node's cluster.
        ours: ClusterId,
    },
    /// The peer rejected this node, because this node belongs to another cluster or has the id of a process
    /// that is running elsewhere.
    #[error("{address} rejected this node: {reason}")]
    Refused {
        /// The address.
        address: String,
        /// The peer's reason.
        reason: String,
    },
    /// A different node responds at the address.
    #[error("expected node {expected} at {address}, but found node {found}")]
    OtherNode {
        /// The address.
        address: String,
        /// The node that responds.
        found: NodeId,
        /// The node that was expected.
        expected: NodeId,
    },
}

/// An error that stopped the server on the cluster port.
#[derive(Debug, thiserror::Error)]
#[error("failed to serve the cluster port: {0}")]
pub struct ServeError(pub(crate) String);
