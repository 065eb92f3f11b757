//! Bounds the memory of API responses that clients have not read yet.
//!
//! A large response is serialized into chunks that stay here until the socket takes them. Above the limit,
//! the oldest response of the user with the most unread bytes is dropped, which aborts its connection. The
//! largest response does not count, so a single listing of any size can always be read.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write as _};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use serde_json::Value;

/// Maximum total size of unread responses, not counting the largest. This is enough for a second listing of
/// 100,000 queues.
const UNREAD_MAX_BYTES: usize = 128 * 1024 * 1024;
/// The size of a chunk. Smaller responses are not tracked, because the connection limit already bounds their
/// memory.
const CHUNK_BYTES: usize = 64 * 1024;

/// The responses of this node that clients have not finished reading.
pub(crate) struct Outbox {
    max_bytes: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// The responses by ID. IDs are assigned in order of creation.
    responses: BTreeMap<u64, UnreadResponse>,
}

#[derive(Default)]
struct UnreadResponse {
    user: String,
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// Whether serialization has finished. An incomplete response is never dropped, but `offload` limits how
    /// many there are.
    is_complete: bool,
}

impl Default for Outbox {
    fn default() -> Self {
        Self { max_bytes: UNREAD_MAX_BYTES, state: Mutex::default() }
    }
}

impl Outbox {
    /// Starts the body of a response to `user`.
    pub(crate) fn writer(self: &Arc<Self>, user: &str) -> BodyWriter {
        let mut state = self.state();
        state.next_id += 1;
        let slot = Slot { outbox: Arc::clone(self), id: state.next_id };
        BodyWriter { slot, user: user.to_owned(), buffer: Vec::new(), flushed_bytes: 0 }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the ID of the response to drop, if the limit is exceeded.
    fn victim(&self, max_bytes: usize) -> Option<u64> {
        let (largest, _) = self.responses.iter().max_by_key(|(_, response)| response.bytes)?;
        let counted = || self.responses.iter().filter(|(id, _)| *id != largest).map(|(_, response)| response);
        if counted().map(|response| response.bytes).sum::<usize>() <= max_bytes {
            return None;
        }
        let mut by_user: BTreeMap<&str, usize> = BTreeMap::new();
        for response in counted() {
            *by_user.entry(&response.user).or_default() += response.bytes;
        }
        let complete = self.responses.iter().filter(|(_, response)| response.is_complete);
        // Among equal keys, `max_by_key` returns the last, so the reversed order yields the oldest.
        complete.rev().max_by_key(|(_, response)| by_user.get(response.user.as_str())).map(|(id, _)| *id)
    }
}

/// A response's entry in the outbox, which is removed on drop.
struct Slot {
    outbox: Arc<Outbox>,
    id: u64,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.outbox.state().responses.remove(&self.id);
    }
}

/// Collects the body of one response.
pub(crate) struct BodyWriter {
    slot: Slot,
    user: String,
    buffer: Vec<u8>,
    flushed_bytes: usize,
}

impl BodyWriter {
    /// Serializes `document` as the complete response body.
    pub(crate) fn json(mut self, document: &Value) -> Body {
        self.append(document);
        self.finish()
    }

    pub(crate) fn append(&mut self, text: &dyn fmt::Display) {
        let _infallible = write!(self, "{text}");
    }

    pub(crate) fn finish(mut self) -> Body {
        if self.flushed_bytes == 0 {
            return Body::from(self.buffer);
        }
        self.flush(true);
        Body::new(Reader { slot: self.slot, remaining: self.flushed_bytes })
    }

    fn flush(&mut self, is_complete: bool) {
        let chunk = Bytes::copy_from_slice(&self.buffer);
        self.buffer.clear();
        self.flushed_bytes += chunk.len();
        let mut state = self.slot.outbox.state();
        let new = || UnreadResponse { user: self.user.clone(), ..UnreadResponse::default() };
        let response = state.responses.entry(self.slot.id).or_insert_with(new);
        response.bytes += chunk.len();
        response.chunks.push_back(chunk);
        response.is_complete = is_complete;
        while let Some(victim) = state.victim(self.slot.outbox.max_bytes) {
            state.responses.remove(&victim);
        }
    }
}

impl fmt::Write for BodyWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text.as_bytes();
        while let Some((head, tail)) = rest.split_at_checked(CHUNK_BYTES - self.buffer.len()) {
            self.buffer.extend_from_slice(head);
            self.flush(false);
            rest = tail;
        }
        self.buffer.extend_from_slice(rest);
        Ok(())
    }
}

struct Reader {
    slot: Slot,
    remaining: usize,
}

impl HttpBody for Reader {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.remaining == 0 {
            return Poll::Ready(None);
        }
        let chunk = self.slot.outbox.state().responses.get_mut(&self.slot.id).and_then(|response| {
            let chunk = response.chunks.pop_front()?;
            response.bytes -= chunk.len();
            Some(chunk)
        });
        self.remaining -= chunk.as_ref().map_or(0, Bytes::len);
        let dropped = || io::Error::other("response dropped: too many unread responses");
        Poll::Ready(Some(chunk.map(Frame::data).ok_or_else(dropped)))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining as u64)
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;

    use super::*;

    fn body(outbox: &Arc<Outbox>, user: &str, chunks: usize) -> Body {
        let mut writer = outbox.writer(user);
        writer.append(&"x".repeat(chunks * CHUNK_BYTES));
        writer.finish()
    }

    async fn is_readable(body: Body) -> bool {
        to_bytes(body, usize::MAX).await.is_ok()
    }

    #[tokio::test]
    async fn a_body_of_any_length_is_read_back_whole_and_then_freed() {
        let outbox = Arc::new(Outbox { max_bytes: 0, state: Mutex::default() });
        for length in [0, 1, CHUNK_BYTES - 3, CHUNK_BYTES - 2, CHUNK_BYTES - 1, 3 * CHUNK_BYTES + 7] {
            let document = Value::from("ü".repeat(length / 2) + &"x".repeat(length % 2));
            let body = outbox.writer("ann").json(&document);
            assert_eq!(body.size_hint().exact(), Some(length as u64 + 2));
            assert_eq!(to_bytes(body, usize::MAX).await.unwrap(), document.to_string());
            assert!(outbox.state().responses.is_empty());
        }
    }

    #[tokio::test]
    async fn a_user_who_does_not_read_loses_only_their_own_oldest_responses() {
        let outbox = Arc::new(Outbox { max_bytes: 5 * CHUNK_BYTES, state: Mutex::default() });
        let (huge, small) = (body(&outbox, "admin", 20), body(&outbox, "ann", 1));
        let unread: Vec<Body> = (0..5).map(|_| body(&outbox, "eve", 2)).collect();
        let held: usize = outbox.state().responses.values().map(|response| response.bytes).sum();
        assert_eq!(held, 25 * CHUNK_BYTES);
        let mut readable = Vec::new();
        for body in unread {
            readable.push(is_readable(body).await);
        }
        assert_eq!(readable, [false, false, false, true, true]);
        assert!(is_readable(huge).await && is_readable(small).await);
    }
}
