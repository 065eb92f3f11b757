//! Error types, grouped by how the caller should react.

use warren_types::{GroupId, NodeId, ShardId};

/// An error returned when a proposed command's result is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The deadline passed without a response, so the command may or may not take effect, now or later. Every
    /// command is safe to retry.
    #[error(
        "timed out waiting for the metadata group (leader: {})",
        leader.map_or("none".to_owned(), |l| l.to_string())
    )]
    TimedOut {
        /// The last known leader of the metadata group.
        leader: Option<NodeId>,
    },
    /// This node is stopping or has failed.
    #[error("this node is shutting down")]
    Stopping,
}

/// An error returned when a record is rejected because this node is no longer the leader. No part of the
/// record is in the log.
///
/// A [`Leadership::Lost`](crate::Leadership::Lost) event follows, and then an `Elected` event if Raft still
/// has this node as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no longer the leader of shard {0} in that term")]
pub struct NotLeader(pub ShardId);

/// An error that prevents a node from starting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The store failed, or its data is corrupt.
    #[error("{0}")]
    Store(String),
    /// A group failed to start from its stored state.
    #[error("failed to start group {group}: {reason}")]
    Group {
        /// The group.
        group: GroupId,
        /// The reason.
        reason: String,
    },
    /// The options are invalid.
    #[error("{0}")]
    Options(String),
}
