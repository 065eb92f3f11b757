//! Linearizable reads of the metadata group that wait for proof that this node still leads it.

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_types::LogIndex;

use crate::metadata::attempt::Tried;

type Asker = oneshot::Sender<Tried<LogIndex>>;

/// Reads that wait. One round of heartbeats serves all that came before it began.
#[derive(Default)]
pub(crate) struct Reads(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    waiting: Vec<Asker>,
    under_way: bool,
}

impl Reads {
    /// True if whoever asks has to begin a round.
    pub(crate) fn join(&self, asker: Asker) -> bool {
        let mut inner = self.0.lock();
        inner.waiting.push(asker);
        !std::mem::replace(&mut inner.under_way, true)
    }

    /// The reads that the next round serves; without any, no round takes place.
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
