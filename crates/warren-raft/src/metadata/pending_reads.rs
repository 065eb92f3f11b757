//! Linearizable reads that wait for this node to confirm its leadership of the metadata group.

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_types::LogIndex;

use crate::metadata::attempt::Attempt;

type Caller = oneshot::Sender<Attempt<LogIndex>>;

/// The reads that are waiting for a round of heartbeats. One round serves all reads that arrived before it
/// started.
#[derive(Default)]
pub(crate) struct PendingReads(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    waiting: Vec<Caller>,
    in_flight: bool,
}

impl PendingReads {
    /// Adds a read. Returns true if the caller must start a round.
    pub(crate) fn join(&self, caller: Caller) -> bool {
        let mut inner = self.0.lock();
        inner.waiting.push(caller);
        !std::mem::replace(&mut inner.in_flight, true)
    }

    /// Takes the reads for the next round. If there are none, no round is started.
    pub(crate) fn next(&self) -> Vec<Caller> {
        let mut inner = self.0.lock();
        inner.waiting.retain(|caller| !caller.is_closed());
        inner.in_flight = !inner.waiting.is_empty();
        std::mem::take(&mut inner.waiting)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_read_that_arrives_during_a_round_is_served_by_the_next() {
        let reads = PendingReads::default();
        let (first, _first) = oneshot::channel();
        let (second, _second) = oneshot::channel();
        assert!(reads.join(first), "no round is in progress");
        assert_eq!(reads.next().len(), 1);
        assert!(!reads.join(second));
        assert_eq!(reads.next().len(), 1);
        assert!(reads.next().is_empty());
        let (gone, _) = oneshot::channel();
        assert!(reads.join(gone));
        assert!(reads.next().is_empty(), "the caller has gone");
    }
}
