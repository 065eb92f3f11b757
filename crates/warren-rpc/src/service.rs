//! The services that a node offers to its peers. They are implemented by higher-level crates.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use warren_types::{GroupId, NodeId, QueueHost};

use crate::{CallError, Inbound};

/// The Raft service, which handles requests to groups and their replication streams.
#[async_trait]
pub trait MemberService: Send + Sync + 'static {
    /// Handles a request from node `from` to a group.
    ///
    /// # Errors
    /// A returned [`CallError`] is passed to the calling node unchanged.
    async fn call(&self, from: NodeId, group: GroupId, kind: u32, payload: Bytes)
    -> Result<Bytes, CallError>;

    /// Serves an append stream until either end closes it. Returns a stream of the responses in request
    /// order, which is dropped when the peer abandons the call.
    async fn append_stream(
        &self,
        from: NodeId,
        group: GroupId,
        inbound: Inbound,
    ) -> BoxStream<'static, Bytes>;
}

/// The broker's service, which serves the sessions that home nodes open to queue hosts on this node.
#[async_trait]
pub trait SessionService: Send + Sync + 'static {
    /// Serves one session until either end is closed.
    async fn session(&self, from: NodeId, host: QueueHost, inbound: Inbound, outbound: mpsc::Sender<Bytes>);

    /// Handles a request that node `from` sent to the broker by calling [`Peers::call`](crate::Peers::call)
    /// with [`BROKER`].
    ///
    /// # Errors
    /// A returned [`CallError`] is passed to the calling node unchanged.
    async fn handle(&self, _from: NodeId, _request: Bytes) -> Result<Bytes, CallError> {
        Err(CallError::NotUnderstood("this node handles no broker requests".to_owned()))
    }
}

/// The reserved group id that addresses the broker instead of a Raft group. No shard has this id.
pub const BROKER: GroupId = GroupId(u32::MAX);

/// The services on the cluster port.
#[derive(Clone)]
pub struct Services {
    /// Serves the Raft groups.
    pub member: Arc<dyn MemberService>,
    /// Serves sessions with queue hosts. `None` if the node has no broker, as in tests.
    pub session: Option<Arc<dyn SessionService>>,
}
