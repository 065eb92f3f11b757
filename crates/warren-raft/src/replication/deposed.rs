//! Ends the replication streams of a deposed leader.

use std::task::Poll;

use futures_util::{Stream, StreamExt, stream};

use crate::storage::log_store::Truncations;

/// Detects that a leader's log was truncated, which only its successor can cause.
#[derive(Clone)]
pub(crate) struct TruncationGuard {
    truncations: Truncations,
    count: u64,
}

impl TruncationGuard {
    /// Must be called while this node leads.
    pub(crate) fn new(truncations: Truncations) -> Self {
        Self { count: truncations.count(), truncations }
    }

    /// Ends openraft's request stream after a truncation, without polling it again.
    ///
    /// openraft 0.10.0-alpha.37 computes the next range of entries before it checks that it still leads. A successor's
    /// shorter log reverses that range, which fails a debug assertion. A release build discards the request.
    pub(crate) fn watch<S: Stream + Unpin>(self, mut requests: S) -> impl Stream<Item = S::Item> + Unpin {
        stream::poll_fn(move |context| {
            if self.truncations.count() == self.count {
                requests.poll_next_unpin(context)
            } else {
                Poll::Ready(None)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stream_is_not_polled_after_a_truncation_of_its_leaders_log() {
        let truncations = Truncations::default();
        truncations.add();
        let guard = TruncationGuard::new(truncations.clone());
        let mut requests = stream::iter(1..);
        let mut open = guard.clone().watch(&mut requests);
        assert_eq!(open.next().await, Some(1), "a truncation before the election does not count");
        truncations.add();
        assert_eq!(open.next().await, None);
        drop(open);
        assert_eq!(guard.watch(&mut requests).next().await, None, "a stream that opens later");
        assert_eq!(requests.next().await, Some(2));
    }
}
