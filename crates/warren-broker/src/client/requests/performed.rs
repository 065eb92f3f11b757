//! The result of a request: the reply for the client, and its effect on the connection.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use warren_api::calls::ConsumerInfo;
use warren_types::request::Reply;
use warren_types::{AmqpError, QueueHost, QueueId, QueueSpec, SubscriptionId};

/// The effect of a request on its connection.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    Nothing,
    /// The connection now owns an exclusive queue, which must be deleted when the connection closes.
    Owner,
    /// A queue may have a new binding.
    Binding,
    /// A consumer was started.
    Consumer {
        subscription: SubscriptionId,
        host: QueueHost,
        queue: QueueId,
        /// Whether the queue may be auto-deleted when its last consumer is cancelled.
        auto_delete: bool,
        /// Whether the queue is a stream.
        reads: bool,
        /// The consumer timeout in milliseconds, or 0 for no limit.
        timeout_ms: u64,
        /// The consumer's details for listings.
        info: Box<ConsumerInfo>,
    },
    /// A direct reply-to consumer was started. Its queue is on this node.
    ReplyConsumer {
        subscription: SubscriptionId,
        queue: Arc<QueueSpec>,
    },
    /// The consumer could not be started.
    NoConsumer {
        subscription: SubscriptionId,
    },
    /// The user's permissions were checked again.
    Rechecked,
}

/// The outcome of a request.
pub(crate) struct RequestResult {
    /// The reply for the client.
    pub(crate) reply: Result<Reply, AmqpError>,
    pub(crate) effect: Effect,
    /// The `basic.get` permit, which is held until the fetched message is passed to the protocol layer.
    pub(in crate::client) _permit: Option<OwnedSemaphorePermit>,
}

impl RequestResult {
    /// Whether the request was `connection.update-secret`, after which the consumers' permissions must be
    /// rechecked.
    #[must_use]
    pub(in crate::client) fn rechecks_access(&self) -> bool {
        self.effect == Effect::Rechecked
    }

    pub(crate) fn with(reply: Result<Reply, AmqpError>, effect: Effect) -> Self {
        Self { reply, effect, _permit: None }
    }
}

impl From<Result<Reply, AmqpError>> for RequestResult {
    fn from(reply: Result<Reply, AmqpError>) -> Self {
        Self::with(reply, Effect::Nothing)
    }
}
