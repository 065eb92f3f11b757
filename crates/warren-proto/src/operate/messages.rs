//! The request to browse a queue's messages, sent to the node that hosts the queue. Messages are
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
}

wire_enums! {
    MessageState <=> wire::State { Ready, Unacked, Delayed }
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
        let request = OperatorRequest::Browse(browse);
        assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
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
        for reply in [Reply::Browsed(Browsed { messages, next: Some(3), searched: 4 }), Reply::NotServed] {
            assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
        }
    }
}
