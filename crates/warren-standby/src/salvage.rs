//! The records that complete a forced promotion.

use std::collections::BTreeSet;

use warren_proto::shard::{Op, OpeningState, Record};
use warren_types::{MessageFormat, Position, QueueId};

/// The bits of a stored queue's id below its lane.
const ID_BITS: u32 = 48;
const ID_MASK: u64 = (1 << ID_BITS) - 1;
/// The lanes from this one on hold keys, state and delayed messages, which consumers do not receive.
const FIRST_HIDDEN_LANE: u64 = 0x200;
/// The lanes of a queue's state, group index and settings. Their new entries assume the removals before them.
const DERIVED_LANES: [u64; 3] = [0x201, 0x203, 0x204];

/// Reduces a record from between a cut's two samples to its publishes. A removal or a stored offset there may depend
/// on a publish after the second sample. Queues above `last_queue` are not in the cut's metadata.
#[must_use]
pub fn salvage(mut record: Record, last_queue: u64) -> Record {
    let is_known =
        |queue: &QueueId| queue.0 & ID_MASK <= last_queue && !DERIVED_LANES.contains(&(queue.0 >> ID_BITS));
    record.ops.retain_mut(|op| {
        if let Op::Enqueue(enqueue) = op {
            enqueue.messages.retain_mut(|enqueued| {
                enqueued.queues.retain(is_known);
                !enqueued.queues.is_empty() && enqueued.message.format != MessageFormat::STORED_OFFSET
            });
            return true;
        }
        matches!(op, Op::OpenStream { queue } | Op::Reserve { queue, .. } | Op::Skip { queue, .. } if is_known(queue))
    });
    record
}

/// Returns the operations that flag the messages of all queues in use as redelivered, because the primary may have
/// delivered any of them after the cut.
#[must_use]
pub fn flag_redelivered(state: &OpeningState) -> Vec<Op> {
    let lanes = state.queues.iter().filter(|queue| queue.queue.0 >> ID_BITS < FIRST_HIDDEN_LANE);
    let in_use: BTreeSet<u64> =
        lanes.filter(|queue| queue.mark.0 > 0).map(|queue| queue.queue.0 & ID_MASK).collect();
    let streams: BTreeSet<QueueId> = state.streams.iter().map(|stream| stream.queue).collect();
    let flagged = state.queues.iter().filter(|queue| {
        let (lane, id) = (queue.queue.0 >> ID_BITS, queue.queue.0 & ID_MASK);
        let is_stream = streams.contains(&queue.queue);
        queue.live > 0 && lane < FIRST_HIDDEN_LANE && in_use.contains(&id) && !is_stream
    });
    let up_to = |next: Position| Position(next.0.saturating_sub(1));
    flagged.map(|queue| Op::Reserve { queue: queue.queue, up_to: up_to(queue.next_position) }).collect()
}

#[cfg(test)]
mod tests {
    use warren_proto::shard::{Enqueue, EnqueuedMessage, SettleReason};
    use warren_types::{Message, SessionId};

    use super::*;

    fn enqueue(messages: &[(&[u64], MessageFormat)]) -> Op {
        let message = |(queues, format): &(&[u64], MessageFormat)| EnqueuedMessage {
            seq: 1,
            queues: queues.iter().copied().map(QueueId).collect(),
            message: Message { format: *format, ..Message::default() },
        };
        Op::Enqueue(Enqueue {
            session: SessionId(1),
            last_seq: 1,
            messages: messages.iter().map(message).collect(),
        })
    }

    #[test]
    fn only_publishes_to_known_queues_remain() {
        let (plain, lane) = (MessageFormat::AMQP_091, 3 << ID_BITS | 2);
        let ops = vec![
            Op::Settle { queue: QueueId(1), reason: SettleReason::Acked, ranges: Vec::new() },
            enqueue(&[
                (&[1, 3, lane], plain),
                (&[3, 0x203 << ID_BITS | 1], plain),
                (&[1], MessageFormat::STORED_OFFSET),
            ]),
            Op::DropQueue { queue: QueueId(2) },
            Op::Reserve { queue: QueueId(0x204 << ID_BITS | 1), up_to: Position(1) },
            Op::OpenStream { queue: QueueId(3) },
        ];
        assert_eq!(salvage(Record { ops, ..Record::default() }, 2).ops, [enqueue(&[(&[1, lane], plain)])]);
    }
}
