//! Wakes the readers of a stream when the replica applies its new messages.

use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use warren_types::{Position, QueueId};

use crate::Replica;

/// A future that completes when a stream has a message at or after a position. Only committed entries are applied, so
/// it never reports a message that could still be lost.
#[derive(Debug)]
pub struct StreamWatch {
    replica: Replica,
    key: (QueueId, u64),
    position: Position,
}

impl Replica {
    /// Returns a future that waits until the stream has a message at or after `position`.
    #[must_use]
    pub fn watch_stream(&self, queue: QueueId, position: Position) -> StreamWatch {
        static NEXT_KEY: AtomicU64 = AtomicU64::new(0);
        StreamWatch {
            replica: self.clone(),
            key: (queue, NEXT_KEY.fetch_add(1, Ordering::Relaxed)),
            position,
        }
    }
}

impl Future for StreamWatch {
    type Output = ();

    fn poll(self: std::pin::Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Register first, so that an entry that is applied in between is not missed.
        self.replica.0.watchers.lock().insert(self.key, context.waker().clone());
        if self.replica.stream_bounds(self.key.0).next > self.position {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

impl Drop for StreamWatch {
    fn drop(&mut self) {
        self.replica.0.watchers.lock().remove(&self.key);
    }
}
