//! The request for the messages that a former primary did not ship, and its response.

use warren_types::{Position, QueueId, ShardId};

use super::messages::BrowsedMessage;
use crate::convert::Required;
use crate::generated::operate as wire;

/// The place at which a read of unshipped messages starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnshippedCursor {
    /// The shard.
    pub shard: ShardId,
    /// The first lane to read, by its id in the store.
    pub lane: QueueId,
    /// The last position of that lane that has been read, or `Position(0)`.
    pub after: Position,
    /// Whether all messages count as unshipped, because the cluster's disks were reverted.
    pub ignores_cut: bool,
}

/// A message that the new primary may not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnshippedMessage {
    /// The queue's virtual host.
    pub vhost: String,
    /// The name of the queue or stream that holds the message.
    pub queue: String,
    /// The message in AMQP 0-9-1 form, with its whole body.
    pub message: BrowsedMessage,
    /// The message as it was stored, if that is another form. A stream client's entry is a chunk of its own. If the entry
    /// is a batch, its first message has the chunk, and the others have an empty body.
    pub original: Option<BrowsedMessage>,
    /// The first offset of the stream that the new primary did not have.
    pub cut_offset: u64,
}

/// Some unshipped messages of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnshippedBatch {
    /// The messages.
    pub messages: Vec<UnshippedMessage>,
    /// The place to continue from; `None` at the end of the shard.
    pub next: Option<UnshippedCursor>,
}

wire_structs! {
    UnshippedCursor <=> wire::UnshippedCursor { shard, lane, after, ignores_cut }
    UnshippedMessage <=> wire::UnshippedMessage { vhost, queue, message via Required, original, cut_offset }
    UnshippedBatch <=> wire::UnshippedBatch { messages, next }
}

#[cfg(test)]
mod tests {
    use warren_types::Message;

    use super::*;
    use crate::operate::{MessageState, OperatorRequest, Reply};

    #[test]
    fn the_request_and_the_response_round_trip() {
        let cursor = UnshippedCursor {
            shard: ShardId(3),
            lane: QueueId(0x8001 << 48 | 7),
            after: Position(9),
            ignores_cut: true,
        };
        let request = OperatorRequest::Unshipped(cursor);
        assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
        let message = BrowsedMessage {
            number: 10,
            state: MessageState::Ready,
            redelivered: false,
            message: Message { body: "body".into(), ..Message::default() },
            body_bytes: 4,
            due_at: None,
        };
        let messages = vec![UnshippedMessage {
            vhost: "/".into(),
            queue: "orders".into(),
            original: Some(message.clone()),
            message,
            cut_offset: 3,
        }];
        let reply = Reply::Unshipped(UnshippedBatch { messages, next: Some(cursor) });
        assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
    }
}
