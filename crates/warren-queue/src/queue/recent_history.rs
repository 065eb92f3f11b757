//! An exchange's recent message history, which is replayed to newly bound queues. The history is a stream
//! with a length limit. Browsing it returns the messages in pages and does not remove them.

use std::collections::VecDeque;

use warren_proto::session::{Delivery, SessionResponse};
use warren_proto::shard::StoredMessage;
use warren_types::{Position, RequestId, SessionId};

use super::Queue;
use super::stream::{READ_BYTES, READ_MESSAGES, StreamRead};

/// A request to browse a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Browse {
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    /// The position after which to return messages.
    pub(crate) after: Position,
    pub(crate) max_messages: u32,
}

/// The pending browse requests of a stream. There is at most one for each bind in progress.
#[derive(Debug, Default)]
pub(crate) struct BrowseRequests {
    waiting: VecDeque<Browse>,
    /// The request whose read is in flight, its start position, and the newest position at that time.
    reading: Option<(Browse, Position, Position)>,
    responses: Vec<(SessionId, RequestId, SessionResponse)>,
}

impl BrowseRequests {
    /// Starts the next read. Messages up to `gone` have been removed, and `tail` is the newest
    /// message.
    pub(super) fn next(&mut self, gone: Position, tail: Position) -> Option<StreamRead> {
        loop {
            let browse = self.waiting.pop_front()?;
            let after = browse.after.max(gone);
            if after >= tail {
                self.responses.push((browse.session, browse.request, empty_response(tail)));
                continue;
            }
            self.reading = Some((browse, after, tail));
            let max_messages = browse.max_messages.clamp(1, READ_MESSAGES);
            return Some(StreamRead { after, max_messages, max_bytes: READ_BYTES });
        }
    }

    /// Accepts the result of a read.
    pub(super) fn read(&mut self, messages: Vec<StoredMessage>) {
        let Some((Browse { session, request, .. }, after, last)) = self.reading.take() else { return };
        let newer = messages.into_iter().filter(|stored| stored.position > after);
        let deliveries = newer
            .map(|stored| Delivery {
                position: stored.position,
                redelivered: false,
                delivery_count: 0,
                acquired_count: 0,
                message: stored.message,
            })
            .collect();
        self.responses.push((session, request, SessionResponse::Browsed { deliveries, last }));
    }
}

fn empty_response(last: Position) -> SessionResponse {
    SessionResponse::Browsed { deliveries: Vec::new(), last }
}

impl Queue {
    /// Starts a browse. A queue that is not a stream returns no messages. If the queue is not in
    /// this node's catalogue yet, it is assumed to be a stream, as it is in the caller's catalogue.
    pub(crate) fn browse(&mut self, browse: Browse) -> Option<SessionResponse> {
        if !self.settings.is_known() {
            self.schedule.make_stream();
        }
        let tail = self.lanes.default_lane().tail();
        match self.schedule.stream_mut() {
            // This needs no read, so it does not wait for busy readers.
            Some(stream) if browse.after >= tail => {
                stream.browsing.responses.push((browse.session, browse.request, empty_response(tail)));
                None
            }
            Some(stream) => {
                stream.browsing.waiting.push_back(browse);
                None
            }
            None => Some(empty_response(Position(0))),
        }
    }

    /// Takes the responses of completed browses.
    pub(crate) fn take_browsed(&mut self) -> Vec<(SessionId, RequestId, SessionResponse)> {
        self.schedule
            .stream_mut()
            .map(|stream| std::mem::take(&mut stream.browsing.responses))
            .unwrap_or_default()
    }

    /// Drops the session's browse requests. The session resends them when it reattaches.
    pub(crate) fn stop_browsing(&mut self, session: SessionId) {
        if let Some(stream) = self.schedule.stream_mut() {
            stream.browsing.waiting.retain(|browse| browse.session != session);
            stream.browsing.responses.retain(|(of, ..)| *of != session);
        }
    }

    /// Ends all browses because the queue was deleted, and returns the requests that still need a response.
    pub(crate) fn end_browsing(&mut self) -> Vec<(SessionId, RequestId)> {
        let Some(stream) = self.schedule.stream_mut() else { return Vec::new() };
        let reading = stream.browsing.reading.take().map(|(browse, ..)| browse);
        let waiting = stream.browsing.waiting.drain(..).chain(reading);
        let unsent = stream.browsing.responses.drain(..).map(|(session, request, _)| (session, request));
        waiting.map(|browse| (browse.session, browse.request)).chain(unsent).collect()
    }
}
