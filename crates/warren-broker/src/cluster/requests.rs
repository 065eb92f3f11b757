//! Sends requests to one node, to all nodes, or to the node that serves a host's queues.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_rpc::{CallError, RpcError};
use warren_types::{AmqpError, NodeId, QueueHost};

use super::Cluster;

/// Timeout for a leader's response. It is longer than the time limit for one request to search or move
/// messages.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between retries while a queue has no leader, and the maximum number of attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const ATTEMPTS_MAX: u32 = 20;

/// Timeout for another node's response. A node that times out is omitted from the result.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connected node has to apply a catalogue change, before the end of its lease is awaited too.
pub(crate) const CATALOGUE_SYNC_TIMEOUT: Duration = Duration::from_millis(300);
const SYNC_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Why an operator's request failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The broker refused the change, with the same error that a client would get.
    #[error("{0}")]
    Refused(#[from] AmqpError),
    /// The object does not exist.
    #[error("not found")]
    NotFound,
    /// The cluster did not carry out the change in time.
    #[error("{0}")]
    Unavailable(String),
}

/// Why a request to another node has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Rpc(#[from] RpcError),
    #[error("invalid response: {0}")]
    InvalidResponse(String),
}

impl RequestError {
    /// Whether the node's release does not know the request, and so has not carried it out.
    pub(crate) fn is_not_understood(&self) -> bool {
        matches!(self, Self::Rpc(RpcError::Remote { error: CallError::NotUnderstood(_), .. }))
    }
}

impl Cluster {
    /// Sends a request to the node that serves a host's queues, or calls `local` if that is this node.
    pub(crate) async fn ask_host<F: Future<Output = Reply>>(
        &self,
        host: QueueHost,
        question: &OperatorRequest,
        local: impl Fn() -> F,
    ) -> Result<Reply, AdminError> {
        let reads_replica = || {
            matches!(question, OperatorRequest::Unshipped(_))
                || (matches!(
                    question,
                    OperatorRequest::Browse(_)
                        | OperatorRequest::Find(_)
                        | OperatorRequest::Export(_)
                        | OperatorRequest::History(_)
                ) && self.is_read_only())
        };
        let local = &local;
        let attempt = move |node: NodeId| async move {
            let reply = if node == self.node() {
                local().await
            } else {
                self.exchange(node, question.encode(), LEADER_TIMEOUT).await?
            };
            Ok::<_, RequestError>((!matches!(reply, Reply::NotServed)).then_some(reply))
        };
        self.on_leader(host, reads_replica, attempt).await
    }

    /// Calls `attempt` with the node that serves a host's queues, until that node confirms that it does by responding.
    /// A request that may have been carried out is not retried.
    pub(crate) async fn on_leader<T, F: Future<Output = Result<Option<T>, RequestError>>>(
        &self,
        host: QueueHost,
        reads_replica: impl Fn() -> bool,
        attempt: impl Fn(NodeId) -> F,
    ) -> Result<T, AdminError> {
        let period = self.serving_period();
        for _ in 0..ATTEMPTS_MAX {
            // In the next period, the queue's id may belong to another queue. Replicas are read while
            // the cluster does not serve.
            if period.has_ended() && !reads_replica() {
                self.check_admitting()?;
                break;
            }
            if let Some(node) = self.queue_leader(host) {
                match attempt(node).await {
                    Ok(Some(response)) => return Ok(response),
                    Ok(None) | Err(RequestError::Rpc(RpcError::NotConnected(_))) => {}
                    Err(error) => return Err(self.leader_failure(node, &error)),
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(AdminError::Unavailable("the queue currently has no leader".to_owned()))
    }

    fn leader_failure(&self, node: NodeId, error: &RequestError) -> AdminError {
        let name =
            self.catalogue().read().node(node).map_or_else(|| node.to_string(), |node| node.name.clone());
        AdminError::Unavailable(if error.is_not_understood() {
            format!(
                "node '{name}', which serves the queue, runs an older release that does not support this; \
                 upgrade node '{name}'"
            )
        } else {
            format!("request to the queue's node '{name}' failed: {error}")
        })
    }

    /// Waits until no node can route with an older catalogue than this node's, because each has caught up, has exited
    /// or has lost its lease. A binding then applies to all publishes that follow the client's response.
    pub(crate) fn wait_for_catalogue_sync(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let revision = self.catalogue().current_revision();
            if self.synced_revision.load(Ordering::Acquire) == revision {
                return;
            }
            let others = Vec::from_iter(
                self.catalogue().read().nodes().map(|node| node.id).filter(|node| *node != self.node()),
            );
            join_all(others.into_iter().map(|node| self.sync_node(node, revision))).await;
            self.synced_revision.store(revision, Ordering::Release);
        })
    }

    async fn sync_node(&self, node: NodeId, revision: u64) {
        let caught_up = async {
            while !self.raft().has_exited(node) {
                let reply =
                    self.request_node(node, OperatorRequest::Revision(revision).encode(), NODE_TIMEOUT).await;
                if matches!(reply, Some(Reply::Revision(reached)) if reached >= revision) {
                    return;
                }
                tokio::time::sleep(SYNC_RETRY_DELAY).await;
            }
        };
        let fenced = async {
            if self.is_reachable(node) {
                tokio::time::sleep(CATALOGUE_SYNC_TIMEOUT).await;
            }
            self.raft().outlast_catalogue_lease(node).await;
        };
        tokio::select! {
            biased;
            () = caught_up => {}
            () = fenced => {}
        }
    }

    /// Sends a request to every other node. Nodes that do not respond in time are omitted.
    pub(crate) async fn broadcast_request(
        &self,
        question: &OperatorRequest,
        deadline: Duration,
    ) -> Vec<(NodeId, Reply)> {
        let payload = question.encode();
        let asked = self.connected_nodes().into_iter().map(|node| {
            let asking = self.request_node(node, payload.clone(), deadline);
            async move { asking.await.map(|reply| (node, reply)) }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The other nodes that this node is connected to.
    pub(crate) fn connected_nodes(&self) -> Vec<NodeId> {
        self.peers().table().iter().filter(|(_, peer)| peer.is_connected()).map(|(node, _)| *node).collect()
    }

    /// Sends an encoded [`OperatorRequest`] to one other node.
    pub(crate) async fn request_node(
        &self,
        node: NodeId,
        question: Bytes,
        deadline: Duration,
    ) -> Option<Reply> {
        let reply = self.exchange(node, question, deadline).await;
        reply.inspect_err(|error| tracing::debug!(%error, "request to another node failed")).ok()
    }

    async fn exchange(
        &self,
        node: NodeId,
        question: Bytes,
        deadline: Duration,
    ) -> Result<Reply, RequestError> {
        let reply = self.send_request(node, question, deadline).await?;
        Reply::decode(&reply).map_err(|error| RequestError::InvalidResponse(error.to_string()))
    }

    /// Sends a request of any encoding to another node's broker.
    pub(crate) async fn send_request(
        &self,
        node: NodeId,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, RequestError> {
        Ok(self.peers().call(node, warren_rpc::BROKER, 0, payload, deadline).await?)
    }
}
