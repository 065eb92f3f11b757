//! Browses, deletes and moves a queue's messages, and explains routing.

use async_trait::async_trait;
pub use warren_api::calls::{MoveTo, Moved, Removal};
pub use warren_proto::operate::{Browse, Browsed, BrowsedMessage, MessageState};
use warren_types::{FieldTable, QueueId, UnixMillis};

use super::{AdminError, BindingInfo};
use crate::access::Principal;

/// An operator's request to move or copy messages out of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRequest {
    /// The sequence numbers of the messages to move. If empty, all ready messages are selected.
    pub numbers: Vec<u64>,
    /// The sequence number to start from, if `numbers` is empty.
    pub from: u64,
    /// If set, selects only messages that were enqueued up to this time.
    pub until: Option<UnixMillis>,
    /// Selects only messages that contain this text. An empty string matches all messages.
    pub search: String,
    /// Whether `search` ignores case.
    pub ignore_case: bool,
    /// Whether to copy the messages instead of moving them.
    pub copy: bool,
    /// Whether to include the messages that are scheduled or wait for a retry.
    pub include_delayed: bool,
    /// The destination.
    pub to: MoveTo,
}

/// How a message would be routed.
#[derive(Clone, Debug, Default)]
pub struct RouteInfo {
    /// The names of the queues that the message would reach.
    pub queues: Vec<String>,
    /// The bindings that the message follows, in order. A step to an alternate exchange has no routing key.
    pub path: Vec<BindingInfo>,
}

/// The operator interface for individual messages. The caller must have checked the user's read permission on the
/// queue. Positions restart in a queue that is declared again, so a method with an `id` fails with
/// [`AdminError::NotFound`] if the queue has another one.
#[async_trait]
pub trait Messages: Send + Sync {
    /// Reads a queue's messages without changing them. The method sets [`Browse::queue`] itself.
    async fn look(&self, vhost: &str, queue: &str, look: Browse) -> Result<Browsed, AdminError>;
    /// Deletes one ready message.
    async fn remove_message(
        &self,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        number: u64,
    ) -> Result<Removal, AdminError>;
    /// Moves messages. The user needs write permission on the destination.
    async fn move_messages(
        &self,
        user: Option<&Principal>,
        vhost: &str,
        queue: &str,
        id: Option<QueueId>,
        request: MoveRequest,
    ) -> Result<Moved, AdminError>;
    /// Explains how a message with this key and these headers would be routed.
    fn route(
        &self,
        vhost: &str,
        exchange: &str,
        routing_key: &str,
        headers: &FieldTable,
    ) -> Result<RouteInfo, AdminError>;
}
