//! A stream that its owner can take back from the reader.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;

/// Splits a stream into a handle for the reader and a guard that reclaims the stream when dropped.
///
/// A connection drops a request stream only once the peer's flow control window has space for more of it.
/// Raft opens the next stream to a follower only after the previous one is dropped, and the previous one
/// holds a lock while it waits. Without reclaiming, a follower that stopped reading for a while would never
/// receive entries again.
pub(crate) fn reclaimable<S: Stream + Unpin>(stream: S) -> (ReclaimableStream<S>, ReclaimGuard<S>) {
    let slot = Arc::new(Mutex::new(Some(stream)));
    (ReclaimableStream(Arc::clone(&slot)), ReclaimGuard(slot))
}

/// The reader's handle to a lent stream. It ends when the stream is reclaimed.
pub(crate) struct ReclaimableStream<S>(Arc<Mutex<Option<S>>>);

/// A guard that reclaims the lent stream when dropped.
pub(crate) struct ReclaimGuard<S>(Arc<Mutex<Option<S>>>);

impl<S: Stream + Unpin> Stream for ReclaimableStream<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        match &mut *self.0.lock() {
            Some(stream) => stream.poll_next_unpin(context),
            None => Poll::Ready(None),
        }
    }
}

impl<S> Drop for ReclaimGuard<S> {
    fn drop(&mut self) {
        // The stream is dropped after the lock is released.
        let _taken = self.0.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn a_reclaimed_stream_is_dropped_and_ends() {
        let held = Arc::new(());
        let inner = Arc::clone(&held);
        let numbers = stream::unfold(0, move |number| {
            let _held = &inner;
            std::future::ready(Some((number, number + 1)))
        });
        let (mut lent, lender) = reclaimable(numbers);
        assert_eq!((lent.next().await, lent.next().await), (Some(0), Some(1)));
        drop(lender);
        assert_eq!(Arc::strong_count(&held), 1, "it is dropped without being polled");
        assert_eq!(lent.next().await, None);
    }
}
