//! The services that a node offers to others: two traits, which the crates above implement.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use warren_types::{GroupId, NodeId, QueueHost};

use crate::{CallError, Inbound};

/// The Raft service: requests to a group, and its replication stream.
#[async_trait]
pub trait MemberService: Send + Sync + 'static {
    /// Handles one request from `from` to a group.
    ///
    /// # Errors
    /// [`CallError`], which is passed to the caller unchanged.
    async fn call(&self, from: NodeId, group: GroupId, kind: u32, payload: Bytes)
    -> Result<Bytes, CallError>;

    /// Serves one stream of appends until either end is closed, and returns the answers in the order of the
    /// requests. They are dropped when the peer has given the stream up.
    async fn append_stream(
        &self,
        from: NodeId,
        group: GroupId,
        inbound: Inbound,
    ) -> BoxStream<'static, Bytes>;
}

/// The broker's service: sessions of home nodes.
#[async_trait]
pub trait SessionService: Send + Sync + 'static {
    /// Serves one session until either end is closed.
    async fn session(&self, from: NodeId, host: QueueHost, inbound: Inbound, outbound: mpsc::Sender<Bytes>);

    /// Handles one request from `from` to the broker: [`Peers::call`](crate::Peers::call) with [`BROKER`].
    ///
    /// # Errors
    /// [`CallError`], which is passed to the caller unchanged.
    async fn answer(&self, _from: NodeId, _question: Bytes) -> Result<Bytes, CallError> {
        Err(CallError::NotUnderstood("no questions are answered here".to_owned()))
    }
}

/// The group id that addresses the broker instead of Raft. No shard has it.
pub const BROKER: GroupId = GroupId(u32::MAX);

/// The services on the cluster port.
#[derive(Clone)]
pub struct Services {
    /// Serves the Raft groups.
    pub member: Arc<dyn MemberService>,
    /// Serves sessions with hosts of queues; `None` for a node without a broker (tests).
    pub session: Option<Arc<dyn SessionService>>,
}
