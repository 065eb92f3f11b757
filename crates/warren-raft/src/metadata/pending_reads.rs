//! Linearizable reads that wait for this node to confirm its leadership of the metadata group.

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_types::LogIndex;

use crate::metadata::attempt::Tried;

type Asker = oneshot::Sender<Tried<LogIndex>>;

/// Pending reads. One round of heartbeats serves all that arrived before it started.
#[derive(Default)]
pub(crate) struct Reads(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    waiting: Vec<Asker>,
    under_way: bool,
}

impl Reads {
    /// Adds a read. Returns true if the caller must start a round.
    pub(crate) fn join(&self, asker: Asker) -> bool {
        let mut inner = self.0.lock();
        inner.waiting.push(asker);
        !std::mem::replace(&mut inner.under_way, true)
    }

    /// Takes the reads for the next round. If there are none, no round is started.
    pub(crate) fn next(&self) -> Vec<Asker> {
        let mut inner = self.0.lock();
        inner.waiting.retain(|asker| !asker.is_closed());
        inner.under_way = !inner.waiting.is_empty();
        std::mem::take(&mut inner.waiting)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn who_comes_during_a_round_is_served_by_the_next_one() {
        let reads = Reads::default();
        let (first, _first) = oneshot::channel();
        let (second, _second) = oneshot::channel();
        assert!(reads.join(first), "nobody is asking the followers");
        assert_eq!(reads.next().len(), 1);
        assert!(!reads.join(second));
        assert_eq!(reads.next().len(), 1);
        assert!(reads.next().is_empty());
        let (gone, _) = oneshot::channel();
        assert!(reads.join(gone));
        assert!(reads.next().is_empty(), "nobody waits for the answer");
    }
}
