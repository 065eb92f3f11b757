//! Keeps new messages from taking the positions of those that a shard's recovery has lost.
//!
//! Other shards refer to messages by position, for example in the receipts of a replay. The recovery itself advances the
//! default lanes, and the ready lanes that its copy knows. Any other lane that holds messages starts at its generation's
//! own positions once it is used, because a queue has too many possible lanes to create them all.

use warren_proto::shard::Op;
use warren_types::{Generation, Position, QueueId};

use super::HostLeader;
use crate::lane::{GENERATION_POSITIONS, LaneId};

impl HostLeader {
    /// Adds the operations that advance the lanes of a record's messages. Their positions must not be predicted yet.
    pub(super) fn skip_lost_positions(&mut self, ops: &mut Vec<Op>) {
        let Generation(generation @ 1..) = Generation::of(self.config.term) else { return };
        let up_to = Position(generation.saturating_mul(GENERATION_POSITIONS));
        for op in std::mem::take(ops) {
            if let Op::Enqueue(enqueue) = &op {
                let mut last = None;
                for &lane in enqueue.messages.iter().flat_map(|message| &message.queues) {
                    if last.replace(lane) != Some(lane) {
                        self.skip_lane(lane, up_to, ops);
                    }
                }
            }
            ops.push(op);
        }
    }

    fn skip_lane(&mut self, stored: QueueId, up_to: Position, ops: &mut Vec<Op>) {
        let (id, lane) = LaneId::split(stored);
        let skip = Op::Skip { queue: stored, up_to };
        if lane == LaneId::PARKED {
            // Only the store knows this lane's positions, and it ignores a repeated skip.
            return ops.push(skip);
        }
        let Some(queue) = self.queues.get_mut(&id) else { return };
        let last = lane.position(up_to);
        if lane.is_bucket() {
            let predicted = queue.inventory.scheduled_or_default().predicted(lane);
            if *predicted <= last {
                *predicted = last.next();
                ops.push(skip);
            }
        } else if lane.is_ready() && lane != LaneId::DEFAULT && queue.lanes.get_mut(lane).start_after(last) {
            ops.extend([Op::Reserve { queue: stored, up_to }, skip]);
        }
    }
}
