//! Browses, deletes and moves a queue's messages, and explains routing.

pub use warren_api::calls::{CountMessages, Counted, Move, MoveTo, Moved, Removal, Selection};
pub use warren_proto::operate::{Browse, Browsed, BrowsedMessage, MessageState};

use super::BindingInfo;

/// How a message would be routed.
#[derive(Clone, Debug, Default)]
pub struct RouteInfo {
    /// The names of the queues that the message would reach.
    pub queues: Vec<String>,
    /// The bindings that the message follows, in order. A step to an alternate exchange has no routing key.
    pub path: Vec<BindingInfo>,
}
