//! Writes the group index, from which a new leader learns the groups of a backlog without reading its messages.
//!
//! The index covers the default lane up to some position, in blocks. It lags behind the tail, so messages that are
//! consumed promptly are never indexed, and a new leader reads the few uncovered ones. A block is removed with the last
//! of its messages.

use std::collections::BTreeMap;

use warren_types::Position;

use crate::lane::LaneId;
use crate::queue::stored::{SideLane, encode_index};
use crate::scheduler::Scheduler;

/// The maximum number of messages in a block.
const BLOCK_MESSAGES: usize = 256;
/// The number and total body size of uncovered messages at which a block is written.
const LAG_MESSAGES: usize = 1024;
const LAG_BYTES: u64 = 8 << 20;

#[derive(Debug)]
struct Block {
    /// The block's position in the index lane.
    entry: Position,
    live: usize,
}

#[derive(Debug, Default)]
pub(super) struct IndexWriter {
    /// The blocks, by the position of their last message.
    blocks: BTreeMap<Position, Block>,
    covered_to: Position,
    /// The number and size of the messages that were added since the lag was last checked.
    added: (usize, u64),
}

impl IndexWriter {
    /// Records a block that an earlier leader wrote, and of whose messages `live` are left.
    pub(super) fn loaded(&mut self, entry: Position, last: Position, live: usize, lane: &mut SideLane) {
        self.covered_to = last;
        if live == 0 {
            lane.remove(entry);
        } else {
            self.blocks.insert(last, Block { entry, live });
        }
    }

    /// Counts a message that the index does not cover.
    pub(super) fn added(&mut self, size: u32) {
        self.added = (self.added.0 + 1, self.added.1 + u64::from(size));
    }

    /// Records that a message is settled.
    pub(super) fn removed(&mut self, position: Position, lane: &mut SideLane) {
        let Some((&last, block)) = self.blocks.range_mut(position..).next() else { return };
        block.live = block.live.saturating_sub(1);
        if block.live == 0 {
            lane.remove(block.entry);
            self.blocks.remove(&last);
        }
    }

    /// Writes blocks until the lag is small again. The scheduler must have all messages up to `grouped_to`.
    pub(super) fn write(&mut self, scheduler: &Scheduler, grouped_to: Position, lane: &mut SideLane) {
        if self.added.0 < BLOCK_MESSAGES && self.added.1 < LAG_BYTES / 4 {
            return;
        }
        self.added = (0, 0);
        let uncovered = scheduler.entries_from(self.covered_to.next());
        let last = grouped_to.min(LaneId::DEFAULT.all().last);
        let uncovered: Vec<_> = uncovered.take_while(|entry| entry.position <= last).collect();
        let (mut messages, mut bytes) =
            (uncovered.len(), uncovered.iter().map(|one| u64::from(one.size)).sum::<u64>());
        for block in uncovered.chunks(BLOCK_MESSAGES) {
            let Some(last) = block.last().filter(|_| messages >= LAG_MESSAGES || bytes >= LAG_BYTES) else {
                break;
            };
            let entry = lane.write(encode_index(block.iter().map(|one| (one.position, one.size, one.key))));
            self.blocks.insert(last.position, Block { entry, live: block.len() });
            self.covered_to = last.position;
            messages -= block.len();
            bytes -= block.iter().map(|one| u64::from(one.size)).sum::<u64>();
        }
    }
}
