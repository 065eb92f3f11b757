//! An exchange's recent messages, for queues that are bound to it later: a stream with a limit on its length,
//! which can be browsed. The answers come in pieces, and the messages stay.

use std::collections::VecDeque;

use warren_proto::session::{Answer, Delivery};
use warren_proto::shard::StoredMessage;
use warren_types::{Position, RequestId, SessionId};

use super::Queue;
use super::stream::{READ_BYTES, READ_MESSAGES, StreamRead};

/// A look into a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Browse {
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    /// Only messages after this position are returned.
    pub(crate) after: Position,
    pub(crate) max_messages: u32,
}

/// The pending browse requests. Each bind in progress has at most one.
#[derive(Debug, Default)]
pub(crate) struct Browsing {
    waiting: VecDeque<Browse>,
    /// The request whose read is in flight, its start position, and the newest position at that time.
    reading: Option<(Browse, Position, Position)>,
    answers: Vec<(SessionId, RequestId, Answer)>,
}

impl Browsing {
    /// The next read. Everything up to `gone` has left, and `tail` is the newest message.
    pub(super) fn next(&mut self, gone: Position, tail: Position) -> Option<StreamRead> {
        loop {
            let browse = self.waiting.pop_front()?;
            let after = browse.after.max(gone);
            if after >= tail {
                self.answers.push((browse.session, browse.request, nothing(tail)));
                continue;
            }
            self.reading = Some((browse, after, tail));
            let max_messages = browse.max_messages.clamp(1, READ_MESSAGES);
            return Some(StreamRead { after, max_messages, max_bytes: READ_BYTES });
        }
    }

    /// Takes what was read.
    pub(super) fn read(&mut self, messages: Vec<StoredMessage>) {
        let Some((Browse { session, request, .. }, after, last)) = self.reading.take() else { return };
        let there = messages.into_iter().filter(|stored| stored.position > after);
        let deliveries = there
            .map(|stored| Delivery {
                position: stored.position,
                redelivered: false,
                delivery_count: 0,
                acquired_count: 0,
                message: stored.message,
            })
            .collect();
        self.answers.push((session, request, Answer::Browsed { deliveries, last }));
    }
}

fn nothing(last: Position) -> Answer {
    Answer::Browsed { deliveries: Vec::new(), last }
}

impl Queue {
    /// Begins a browse. A queue that is not a stream has nothing to browse. If this node's catalogue does not
    /// have the queue yet, it is taken for a stream, since the caller's catalogue has it.
    pub(crate) fn browse(&mut self, browse: Browse) -> Option<Answer> {
        if !self.known {
            self.stream.get_or_insert_default();
        }
        match self.stream.as_deref_mut() {
            Some(stream) => {
                stream.browsing.waiting.push_back(browse);
                None
            }
            None => Some(nothing(Position(0))),
        }
    }

    /// Takes the answers of finished browses.
    pub(crate) fn take_browsed(&mut self) -> Vec<(SessionId, RequestId, Answer)> {
        self.stream
            .as_deref_mut()
            .map(|stream| std::mem::take(&mut stream.browsing.answers))
            .unwrap_or_default()
    }

    /// Drops the session's browses: it asks again when it is back.
    pub(crate) fn stop_browsing(&mut self, session: SessionId) {
        if let Some(stream) = self.stream.as_deref_mut() {
            stream.browsing.waiting.retain(|browse| browse.session != session);
            stream.browsing.answers.retain(|(of, ..)| *of != session);
        }
    }

    /// Ends all browses because the queue was deleted, and returns the requests that need that response.
    pub(crate) fn end_browsing(&mut self) -> Vec<(SessionId, RequestId)> {
        let Some(stream) = self.stream.as_deref_mut() else { return Vec::new() };
        let reading = stream.browsing.reading.take().map(|(browse, ..)| browse);
        let waiting = stream.browsing.waiting.drain(..).chain(reading);
        waiting.map(|browse| (browse.session, browse.request)).collect()
    }
}
