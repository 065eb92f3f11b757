//! Counts each queue's messages from a replica's state, without a leader.

use std::collections::BTreeMap;

use warren_proto::history::{HistoryStore, queue_of};
use warren_proto::session::Counts;
use warren_proto::shard::OpeningState;
use warren_types::QueueId;

use crate::lane::LaneId;

/// Returns the counts of the queues that have messages, ordered by id. A replica does not know about deliveries, so it
/// counts unacknowledged messages as ready.
#[must_use]
pub fn stored_counts(state: &OpeningState, histories: &dyn HistoryStore) -> Vec<Counts> {
    let lanes = state.queues.iter().map(|lane| (lane.queue, lane.live, lane.live_bytes));
    let streams = state.streams.iter().map(|stream| {
        let (head, tail) = (stream.head, stream.tail);
        (stream.queue, tail.messages.saturating_sub(head.messages), tail.bytes.saturating_sub(head.bytes))
    });
    let mut by_queue: BTreeMap<QueueId, Counts> = BTreeMap::new();
    for (stored, messages, bytes) in lanes.chain(streams) {
        let (queue, lane) = LaneId::split(stored);
        if messages == 0 || !lane.holds_messages() {
            continue;
        }
        let counts = by_queue.entry(queue).or_insert_with(|| Counts { queue, ..Counts::default() });
        if lane.is_bucket() {
            counts.delayed += messages;
        } else {
            counts.ready += messages;
            counts.ready_bytes += bytes;
        }
    }
    for queue in state.archived.iter().copied().map(queue_of) {
        let parked = histories.parked(queue);
        if !parked.is_empty() {
            by_queue.entry(queue).or_insert_with(|| Counts { queue, ..Counts::default() }).detail.parked =
                parked;
        }
    }
    by_queue.into_values().collect()
}
