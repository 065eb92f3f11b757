//! The request for a page of a queue's export, and its response.

use bytes::Bytes;
use warren_types::{QueueId, UnixMillis};

use super::messages::BrowsedMessage;
use crate::generated::operate as wire;

/// A request for the next messages of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// The queue.
    pub queue: QueueId,
    /// The previous response's [`Exported::next`], or `None` to begin an export.
    pub cursor: Option<String>,
    /// The lowest message number to export. Only the first request's value is used.
    pub from: Option<u64>,
    /// Maximum number of messages in the response.
    pub count: Option<u64>,
    /// Return only messages that contain this text; empty for all.
    pub search: Bytes,
    /// Whether `search` ignores case.
    pub ignore_case: bool,
}

/// The response to [`Export`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    /// The messages as they are stored. A stream client's message is a chunk of its own.
    pub messages: Vec<BrowsedMessage>,
    /// The cursor of the next page, or `None` after the last one.
    pub next: Option<String>,
    /// Number of messages examined.
    pub examined: u64,
    /// In the first response, the number of messages in the queue, if it is known.
    pub total: Option<u64>,
    /// If set, the messages have become due since the export began and before this time. An earlier page may have them.
    pub became_due_by: Option<UnixMillis>,
}

wire_structs! {
    Export <=> wire::Export { queue, cursor, from, count, search, ignore_case }
    Exported <=> wire::Exported { messages, next, examined, total, became_due_by as became_due_by_ms }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::{OperatorRequest, Reply};

    #[test]
    fn the_request_and_the_response_round_trip() {
        let request = OperatorRequest::Export(Export {
            queue: QueueId(1),
            cursor: Some("a".to_owned()),
            from: Some(0),
            count: Some(3),
            search: Bytes::from_static(b"x"),
            ignore_case: true,
        });
        assert_eq!(OperatorRequest::decode(&request.encode()), Ok(request));
        let reply = Reply::Exported(Exported {
            messages: Vec::new(),
            next: Some("b".to_owned()),
            examined: 4,
            total: Some(0),
            became_due_by: Some(UnixMillis(5)),
        });
        assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
    }
}
