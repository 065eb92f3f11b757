//! The receiving half of a stream from a peer.

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tonic::Streaming;

use crate::generated::Frame;

/// The frames that a peer sends on a stream. The consumer reads them directly from the connection, which
/// saves a task wakeup per frame. Unread frames wait in HTTP/2's flow control window.
#[derive(Debug)]
pub struct Inbound {
    /// The underlying stream, or `None` once it has ended.
    frames: Option<Box<Streaming<Frame>>>,
    /// A guard that ends the request stream when dropped, so that it ends together with the responses. HTTP/2
    /// would otherwise let one direction continue alone.
    open: Option<oneshot::Sender<()>>,
}

impl Inbound {
    pub(crate) fn new(frames: Streaming<Frame>, open: Option<oneshot::Sender<()>>) -> Self {
        Self { frames: Some(Box::new(frames)), open }
    }

    /// Returns the next frame, or `None` at the end of the stream. Cancel safe.
    pub async fn recv(&mut self) -> Option<Bytes> {
        match self.frames.as_mut()?.next().await {
            Some(Ok(frame)) => return Some(frame.payload),
            Some(Err(status)) => tracing::debug!(%status, "stream ended"),
            None => {}
        }
        (self.frames, self.open) = (None, None);
        None
    }

    /// Returns the next frame if one is available, without waiting.
    pub fn try_recv(&mut self) -> Option<Bytes> {
        self.recv().now_or_never().flatten()
    }
}
