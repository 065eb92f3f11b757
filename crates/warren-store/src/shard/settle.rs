//! The `Settle` operation, which permanently removes messages from their queue. It takes O(log n) time, plus
//! time for each run that the ranges touch.

use warren_types::{PositionRange, QueueId};

use super::apply::ShardState;
use super::history::to_range;
use super::journal::Journal;
use super::queue::Queue;

impl ShardState {
    /// Removes the messages that are not archived.
    pub(super) fn settle(&mut self, id: QueueId, ranges: &[PositionRange]) {
        let Some(queue) = self.queues.get(&id).filter(|queue| queue.archived.messages() > 0) else {
            return self.remove(id, ranges);
        };
        let gaps = |range: &PositionRange| queue.archived.positions().gaps_in(range.first.0, range.last.0);
        self.remove(id, &Vec::from_iter(ranges.iter().flat_map(gaps).map(to_range)));
    }

    /// Removes messages, whether or not they are archived.
    pub(crate) fn remove(&mut self, id: QueueId, ranges: &[PositionRange]) {
        if !self.queues.contains_key(&id) {
            return;
        }
        self.queue_mut(id);
        if let Some(queue) = self.queues.get_mut(&id) {
            for range in ranges {
                queue.remove(range.first.0, range.last.0, &mut self.journal);
            }
        }
    }
}

impl Queue {
    /// Removes the live messages of `first..=last`; other positions are ignored.
    fn remove(&mut self, first: u64, last: u64, journal: &mut Journal) {
        let mut at = first;
        while at <= last
            && let Some(mut run) = self.runs.next_from(at)
            && run.first <= last
        {
            let (from, to) = (run.first.max(first), run.last().min(last));
            at = run.last().saturating_add(1);
            let already = self.settled.count_in(from, to);
            let Ok(now) = u32::try_from(to - from + 1 - already) else {
                continue;
            };
            if now == 0 {
                continue;
            }
            let bytes = run.live_bytes();
            run.live = run.live.saturating_sub(now);
            self.live = self.live.saturating_sub(u64::from(now));
            let bytes = bytes - run.live_bytes();
            self.live_bytes = self.live_bytes.saturating_sub(bytes);
            if journal.release(run.entry, now, bytes) {
                self.changed.freed.insert(from, to);
            }
            self.clear_delivery_counts(from, to);
            self.archived.remove(&run, from, to);
            if run.live == 0 {
                self.runs.remove(run.first);
                self.settled.remove(run.first, run.last());
                if run.first < self.changed.saved_next {
                    self.changed.dirty.remove(&run.first);
                    self.changed.removed.insert(&run);
                }
            } else {
                self.settled.insert(from, to);
                self.runs.set(run);
                self.touch(&run);
            }
        }
    }

    fn clear_delivery_counts(&mut self, from: u64, to: u64) {
        while let Some((&position, _)) = self.counts.range(from..=to).next() {
            self.counts.remove(&position);
        }
    }
}
