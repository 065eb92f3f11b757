//! Requests to browse, delete or move a queue's messages, sent to the node that hosts the queue. Messages are
//! identified by the message numbers shown to operators.

use bytes::Bytes;
use warren_types::{Message, QueueId, ShortStr, UnixMillis};

use crate::DecodeError;
use crate::convert::{Context, Wire};
use crate::generated::operate as wire;

const MESSAGE_NAME: &str = "browsed message";

/// A request to browse messages without consuming them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Browse {
    /// The queue.
    pub queue: QueueId,
    /// The number of the first message to examine.
    pub from: u64,
    /// If set, a stream is browsed from the first message at or after this time, instead of from `from`.
    pub from_time: Option<UnixMillis>,
    /// Maximum number of messages in the response.
    pub count: u32,
    /// Return only messages that contain this text; empty for all.
    pub search: Bytes,
    /// Whether `search` ignores case.
    pub ignore_case: bool,
    /// Maximum number of bytes of each body in the response.
    pub body_max: u64,
    /// Whether to return only scheduled messages.
    pub scheduled_only: bool,
}

/// The response to [`Browse`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Browsed {
    /// The messages, ordered by number.
    pub messages: Vec<BrowsedMessage>,
    /// The message number to continue from; `None` at the end of the queue.
    pub next: Option<u64>,
    /// Number of messages examined.
    pub searched: u64,
}

/// A message in a [`Browsed`] response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrowsedMessage {
    /// The message's number in its queue.
    pub number: u64,
    /// The message's state in the queue.
    pub state: MessageState,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The message; its body may be truncated.
    pub message: Message,
    /// Size of the whole body.
    pub body_bytes: u64,
    /// When a delayed message becomes ready.
    pub due_at: Option<UnixMillis>,
}

/// The state of a message in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    /// The message is ready for delivery.
    Ready,
    /// The message is delivered and not yet acknowledged.
    Unacked,
    /// The message is delayed.
    Delayed,
}

/// The result of deleting a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The message was deleted.
    Done,
    /// The message was not deleted, because it is unacknowledged or delayed.
    Held,
    /// There is no such message.
    Gone,
}

/// A request to republish ready messages, and to delete them once the copies are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The queue.
    pub queue: QueueId,
    /// The messages to move, by message number; empty for all ready messages.
    pub numbers: Vec<u64>,
    /// The message number to start from when all messages are moved.
    pub from: u64,
    /// Move only messages that arrived before this time. The response reports the value used.
    pub until: Option<UnixMillis>,
    /// Move only messages that contain this text; empty for all.
    pub search: Bytes,
    /// Whether `search` ignores case.
    pub ignore_case: bool,
    /// Whether the originals stay in the queue.
    pub copy: bool,
    /// Whether to include the messages that are scheduled or wait for a retry.
    pub include_delayed: bool,
    /// The destination.
    pub to: MoveTo,
    /// The operator, for the queue's history.
    pub user: String,
}

/// The destination of moved messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTo {
    /// An exchange, with this routing key.
    Exchange {
        /// The exchange's name.
        name: String,
        /// The routing key.
        routing_key: String,
    },
    /// The queue from which each message was first dead-lettered.
    Origin,
}

/// The response to [`Move`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// Messages moved or copied.
    pub moved: u64,
    /// Messages that were skipped because they were no longer ready.
    pub held: u64,
    /// Messages that were left in the source queue because no destination queue accepted them.
    pub refused: u64,
    /// Messages that have not been examined yet.
    pub left: u64,
    /// Messages in the source queue that are scheduled or wait for a retry.
    pub delayed_left: u64,
    /// The message number to continue from; `None` when the move is complete.
    pub next: Option<u64>,
    /// The cutoff time. Messages that arrived later are not moved.
    pub until: UnixMillis,
    /// The virtual host's `max-bytes`, if the message at `next` would exceed it.
    pub reached_max_bytes: Option<u64>,
}

impl Wire<wire::Message> for BrowsedMessage {
    fn to_wire(&self) -> wire::Message {
        wire::Message {
            number: self.number,
            state: self.state.to_wire(),
            redelivered: self.redelivered,
            exchange: self.message.exchange.bytes().clone(),
            routing_key: self.message.routing_key.bytes().clone(),
            properties: self.message.properties.clone(),
            body: self.message.body.clone(),
            body_bytes: self.body_bytes,
            format: self.message.format.0.into(),
            due_at_ms: self.due_at.map(|time| time.0),
        }
    }

    fn from_wire(browsed: wire::Message, at: Context) -> Result<Self, DecodeError> {
        let field = |field| DecodeError::Field { what: MESSAGE_NAME, field };
        let state = Wire::from_wire(browsed.state, at.field("state"))?;
        let message = Message {
            exchange: ShortStr::from_raw(browsed.exchange).map_err(|_| field("exchange"))?,
            routing_key: ShortStr::from_raw(browsed.routing_key).map_err(|_| field("routing_key"))?,
            properties: browsed.properties,
            body: browsed.body,
            format: crate::error::message_format(MESSAGE_NAME, browsed.format)?,
        };
        let (number, redelivered, body_bytes) = (browsed.number, browsed.redelivered, browsed.body_bytes);
        Ok(Self {
            number,
            state,
            redelivered,
            message,
            body_bytes,
            due_at: browsed.due_at_ms.map(UnixMillis),
        })
    }
}

wire_structs! {
    Browse <=> wire::Browse {
        queue, from, from_time as from_time_ms, count, search, ignore_case, body_max, scheduled_only
    }
    Browsed <=> wire::Browsed { messages, next, searched }
    Move <=> wire::Move {
        queue, numbers, from, until as until_ms, search, ignore_case, copy, include_delayed, to, user
    }
    Moved <=> wire::Moved { moved, held, refused, left, delayed_left, next, until as until_ms, reached_max_bytes }
}

wire_enums! {
    MessageState <=> wire::State { Ready, Unacked, Delayed }
    Removal <=> wire::Removal { Done, Held, Gone }
}

impl Wire<Option<wire::Destination>> for MoveTo {
    fn to_wire(&self) -> Option<wire::Destination> {
        match self.clone() {
            Self::Exchange { name, routing_key } => Some(wire::Destination { exchange: name, routing_key }),
            Self::Origin => None,
        }
    }

    fn from_wire(wire: Option<wire::Destination>, _: Context) -> Result<Self, DecodeError> {
        Ok(wire.map_or(Self::Origin, |to| Self::Exchange { name: to.exchange, routing_key: to.routing_key }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::{OperatorRequest, Reply};

    #[test]
    fn message_requests_round_trip() {
        let browse = Browse {
            queue: QueueId(1),
            from: 2,
            from_time: Some(UnixMillis(3)),
            count: 4,
            search: Bytes::from_static(b"x"),
            ignore_case: true,
            body_max: u64::MAX,
            scheduled_only: true,
        };
        let to = MoveTo::Exchange { name: String::new(), routing_key: "q".to_owned() };
        let moving = |to| Move {
            queue: QueueId(1),
            numbers: vec![5, 6],
            from: 7,
            until: None,
            search: Bytes::new(),
            ignore_case: true,
            copy: true,
            include_delayed: true,
            to,
            user: "ops".to_owned(),
        };
        for request in [
            OperatorRequest::Browse(browse),
            OperatorRequest::Remove { queue: QueueId(1), number: 8, user: "ops".to_owned() },
            OperatorRequest::Move(moving(to)),
            OperatorRequest::Move(moving(MoveTo::Origin)),
        ] {
            assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
        }
        let browsed = |state| BrowsedMessage {
            number: 1,
            state,
            redelivered: true,
            message: Message { body: Bytes::from_static(b"b"), ..Message::default() },
            body_bytes: 9,
            due_at: (state == MessageState::Delayed).then_some(UnixMillis(10)),
        };
        let messages =
            [MessageState::Ready, MessageState::Unacked, MessageState::Delayed].map(browsed).to_vec();
        let moved = Moved {
            moved: 1,
            held: 2,
            refused: 3,
            left: 4,
            delayed_left: 7,
            next: Some(5),
            until: UnixMillis(6),
            reached_max_bytes: Some(8),
        };
        for reply in [
            Reply::Browsed(Browsed { messages, next: Some(3), searched: 4 }),
            Reply::Removed(Removal::Done),
            Reply::Removed(Removal::Held),
            Reply::Removed(Removal::Gone),
            Reply::Moved(moved),
            Reply::NotServed,
        ] {
            assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
        }
    }
}
