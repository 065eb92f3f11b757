//! Remembers which queues the latest changes of policies may have affected, so that leaders need not check all others.
//!
//! The list is not stored, and replicas need not agree on it: without it, a reader checks every queue.

use std::collections::VecDeque;

use warren_types::QueueId;

/// Maximum number of queues in the list. A leader checks them in one step.
pub(crate) const QUEUES_MAX: usize = 1024;

/// The queues whose settings may have changed after the settings revision `from`, and up to `to`.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingsChanges {
    from: u64,
    to: u64,
    /// Each queue with the revision of its change, oldest first.
    queues: VecDeque<(u64, QueueId)>,
}

impl SettingsChanges {
    /// Records that the settings revision went from `before` to `now`. `queues` is `None` if any queue may be affected.
    pub(crate) fn record(&mut self, before: u64, now: u64, queues: Option<Vec<QueueId>>) {
        if queues.is_none() || self.to != before {
            self.from = if queues.is_some() { before } else { now };
            self.queues.clear();
        }
        self.to = now;
        self.queues.extend(queues.into_iter().flatten().map(|queue| (now, queue)));
        while self.queues.len() > QUEUES_MAX
            && let Some((revision, _)) = self.queues.pop_front()
        {
            self.from = revision;
        }
    }

    /// Returns the sorted queues that may have changed between two settings revisions, if they are known.
    pub(crate) fn between(&self, earlier: u64, current: u64) -> Option<Vec<QueueId>> {
        if current != self.to || !(self.from..=self.to).contains(&earlier) {
            return None;
        }
        let later = self.queues.iter().rev().take_while(|(revision, _)| *revision > earlier);
        let mut queues: Vec<QueueId> = later.map(|(_, queue)| *queue).collect();
        queues.sort_unstable();
        queues.dedup();
        Some(queues)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(range: std::ops::Range<u64>) -> Option<Vec<QueueId>> {
        Some(range.map(QueueId).collect())
    }

    #[test]
    fn changes_are_known_only_if_none_is_missing() {
        let mut changes = SettingsChanges::default();
        changes.record(5, 7, ids(0..2));
        changes.record(7, 9, ids(1..3));
        assert_eq!(
            [4, 5, 7, 9, 10].map(|earlier| changes.between(earlier, 9)),
            [None, ids(0..3), ids(1..3), ids(0..0), None]
        );
        assert_eq!(changes.between(9, 10), None);
        changes.record(9, 10, ids(10..QUEUES_MAX as u64 + 7));
        assert_eq!([5, 7].map(|earlier| changes.between(earlier, 10).is_some()), [false, true]);
        changes.record(11, 12, ids(0..1));
        assert_eq!([10, 11].map(|earlier| changes.between(earlier, 12)), [None, ids(0..1)]);
        changes.record(12, 13, None);
        assert_eq!([12, 13].map(|earlier| changes.between(earlier, 13)), [None, ids(0..0)]);
    }
}
