//! The `Return` operation, which increments the delivery counts of messages that were requeued after a failed
//! delivery.

use warren_types::{PositionRange, QueueId};

use super::apply::ShardState;

impl ShardState {
    pub(super) fn give_back(&mut self, id: QueueId, ranges: &[PositionRange]) {
        if !self.queues.contains_key(&id) {
            return;
        }
        let queue = self.queue_mut(id);
        for range in ranges {
            for (run, queued) in Vec::from_iter(queue.queued_in(range.first.0, range.last.0)) {
                queue.touch(&run);
                for position in queued.into_iter().flat_map(|(first, last)| first..=last) {
                    let count = queue.counts.entry(position).or_default();
                    *count = count.saturating_add(1);
                }
            }
        }
    }
}
