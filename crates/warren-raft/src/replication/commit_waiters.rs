//! Which nodes wait for news of the metadata group's commits.
//!
//! Each node sees a change of the catalogue when the leader tells it of the commit. When queues are declared
//! one after the other, that news can travel with the next declaration; alone it would cost each node as much
//! again. But a node may wait for it: one whose client made the change, one that asked for the present
//! revision, and every node if the change must be in effect everywhere before it is answered (all but
//! declarations).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long news that no node waits for may wait for entries to travel with.
pub(crate) const PATIENCE: Duration = Duration::from_millis(2);
/// For how long a node that waited once is expected to wait again.
const MEMORY: Duration = Duration::from_millis(100);

/// The leader's record of the nodes that wait for news of commits.
#[derive(Debug, Default)]
pub(crate) struct News(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    all: Option<Instant>,
    nodes: BTreeMap<u64, Instant>,
}

impl News {
    /// Notes that a node waits for news, or soon will.
    pub(crate) fn awaited_by(&self, node: u64) {
        self.0.lock().nodes.insert(node, Instant::now());
    }

    /// Notes that every node waits for news.
    pub(crate) fn awaited_by_all(&self) {
        self.0.lock().all = Some(Instant::now());
    }

    /// How long news for a node may wait.
    pub(crate) fn patience(&self, node: u64) -> Duration {
        if self.is_awaited_by(node) { Duration::ZERO } else { PATIENCE }
    }

    /// Whether a node waits for news, or soon will.
    pub(crate) fn is_awaited_by(&self, node: u64) -> bool {
        let waiting = self.0.lock();
        [waiting.all, waiting.nodes.get(&node).copied()]
            .into_iter()
            .flatten()
            .any(|since| since.elapsed() < MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn news_waits_for_nobody_who_waits_for_it() {
        let news = News::default();
        assert_eq!(news.patience(1), PATIENCE);
        news.awaited_by(1);
        assert_eq!((news.patience(1), news.patience(2)), (Duration::ZERO, PATIENCE));
        news.awaited_by_all();
        assert_eq!(news.patience(2), Duration::ZERO);
    }
}
